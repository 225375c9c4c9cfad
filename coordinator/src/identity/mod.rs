//! Identities: the certificate authority, the renewal of certificates, and the tokens with which
//! workloads prove their identity to others.

pub mod ca;
pub mod renewal;
pub mod successor;
pub mod workload_tokens;
