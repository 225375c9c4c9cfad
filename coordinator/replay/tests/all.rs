//! The integration tests of the replays. They are one program, because each program is compiled and linked by itself.

mod saturation;
mod traces;
mod waits;
