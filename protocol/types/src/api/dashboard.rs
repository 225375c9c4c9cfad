//! The HTTP upgrade that connects a client to the dashboard of a workload.

/// The protocol to which the connection is upgraded.
pub const PROTOCOL: &str = "tidewater-bytes";
/// The response header with the number of the attempt.
pub const ATTEMPT: &str = "tidewater-attempt";
/// The response header with the framework of the dashboard.
pub const FRAMEWORK: &str = "tidewater-framework";
/// The response header with the token that the dashboard requires, if it does.
pub const TOKEN: &str = "tidewater-token";
