//! Detection of restarted listeners, so that connections of the previous process end at once.
//!
//! Packets of such connections match none of the new process. It responds with a token that only
//! this listener can know, and the other end drops the connection without waiting for the idle
//! timeout (RFC 9000, section 10.3). The key of the tokens must therefore survive the process, so
//! it is derived from the private key of the certificate. The new process must also respond for
//! connection IDs that it never issued, which quinn's own generator would reject.

use std::sync::Arc;
use std::time::Duration;

use quinn::{ConnectionId, ConnectionIdGenerator, EndpointConfig};
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};

use super::Credentials;

/// The size of a connection ID in bytes.
const ID_BYTES: usize = 8;

/// Returns the settings of an endpoint that listens with these credentials. They are the same after
/// a restart.
pub fn endpoint_config(credentials: &Credentials) -> EndpointConfig {
    let key = hmac::Key::new(hmac::HMAC_SHA256, credentials.secret());
    // A derived key, so that the key for one purpose is useless for others.
    let reset = hmac::sign(&key, b"tidewater: stateless reset");
    let mut config = EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, reset.as_ref())));
    config.cid_generator(|| Box::new(RandomIds(SystemRandom::new())));
    config
}

/// A generator of random connection IDs. Any ID may be one of a previous process.
struct RandomIds(SystemRandom);

impl ConnectionIdGenerator for RandomIds {
    fn generate_cid(&mut self) -> ConnectionId {
        let mut id = [0; ID_BYTES];
        self.0.fill(&mut id).expect("the system gives random bytes");
        ConnectionId::new(&id)
    }

    fn cid_len(&self) -> usize {
        ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}
