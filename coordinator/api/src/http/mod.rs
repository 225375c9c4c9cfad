//! What all requests share: connections, parameters, bodies and errors.

pub mod body;
pub mod client;
pub mod dry_run;
pub mod errors;
pub(crate) mod offload;
pub mod origin;
pub mod paging;
pub mod params;
pub(crate) mod parse;
pub mod server;
pub(crate) mod websocket;
