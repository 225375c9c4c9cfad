//! The integration tests of the encoding. They are one program, because each program is compiled and linked by itself.

mod positional;
#[cfg(feature = "files")]
mod rewrite;
mod schema;
mod versions;
