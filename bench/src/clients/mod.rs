//! Minimal clients, so that the load generator takes little CPU from the measured programs on the
//! same machine. A request is one write, and a response is parsed only as far as necessary.

pub mod connection;
pub mod etcd;
pub mod tidewater;
