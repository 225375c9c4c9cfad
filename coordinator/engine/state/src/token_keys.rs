//! The public keys with which coordinator replicas sign workload tokens.
//!
//! This module has the keys of the state ([`TokenKeys`]). Only the command `SetTokenKey` changes
//! them, and each replica sends it for its own key. A private key never leaves its replica. A
//! replica signs with a key only once it is committed, so every replica publishes the key before
//! anybody needs it. A key is published until the last token that was signed with it has expired.

use protocol::ids::{ReplicaId, UnixMs};
use protocol::workload::MAX_TOKEN_LIFE;
use record::Record;

const DAY_MS: u64 = 24 * 3_600_000;
/// The time after which a replica replaces its key, in ms.
pub const KEY_LIFE_MS: u64 = 30 * DAY_MS;
/// How much longer a replica may sign with a key while the next one is not committed yet, in ms.
pub const KEY_GRACE_MS: u64 = DAY_MS;
/// How long a key is published after its last token was signed, in ms: the longest life of a token,
/// and an hour for differences between clocks.
pub const SERVED_MS: u64 = MAX_TOKEN_LIFE.0 + 3_600_000;
/// The most keys. A replica has one, and earlier ones for a day, so only a malfunction creates this
/// many.
pub const MOST: usize = 64;

/// A public ECDSA key over P-256. The coordinates of its point are big-endian.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Record)]
pub struct PublicKey {
    /// The x coordinate.
    pub x: [u8; 32],
    /// The y coordinate.
    pub y: [u8; 32],
}

/// A replica's key.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct TokenKey {
    /// The replica that signs with it.
    pub replica: ReplicaId,
    /// The public key.
    pub key: PublicKey,
    /// When the replica started to use it.
    pub since: UnixMs,
    /// When it was replaced, or the replica stopped issuing tokens. `None` if it is in use.
    pub until: Option<UnixMs>,
}

impl TokenKey {
    /// Returns the time after which nothing is signed with it in any case.
    fn last(&self) -> UnixMs {
        let at_most = UnixMs(self.since.0.saturating_add(KEY_LIFE_MS + KEY_GRACE_MS));
        self.until.map_or(at_most, |until| until.min(at_most))
    }

    /// Returns whether its replica may sign with it now.
    pub fn signs(&self, now: UnixMs) -> bool {
        self.until.is_none() && now < self.last()
    }

    /// Returns whether a token that was signed with it may still be valid.
    pub fn is_served(&self, now: UnixMs) -> bool {
        now.0 < self.last().0.saturating_add(SERVED_MS)
    }
}

/// All keys, the oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct TokenKeys(Vec<TokenKey>);

impl TokenKeys {
    /// Returns the keys with which a token can be verified now.
    pub fn served(&self, now: UnixMs) -> impl Iterator<Item = &TokenKey> {
        self.0.iter().filter(move |key| key.is_served(now))
    }

    /// Returns the key that a replica uses, even if it is too old to sign with.
    pub fn of(&self, replica: ReplicaId) -> Option<&TokenKey> {
        self.0.iter().find(|key| key.replica == replica && key.until.is_none())
    }

    /// Returns whether a key was ever committed, as far as is remembered.
    pub fn knows(&self, key: &PublicKey) -> bool {
        self.0.iter().any(|known| known.key == *key)
    }

    /// Returns whether any replica issues tokens.
    pub fn are_issued(&self, now: UnixMs) -> bool {
        self.0.iter().any(|key| key.signs(now))
    }

    /// Sets the key with which a replica signs, or `None` if it stops. Repeating this changes
    /// nothing.
    pub(crate) fn set(&mut self, replica: ReplicaId, key: Option<PublicKey>, now: UnixMs) -> Result<(), KeyRefusal> {
        let known = key.and_then(|key| self.0.iter().find(|known| known.key == key));
        match known {
            Some(known) if known.replica != replica => return Err(KeyRefusal::OfOtherReplica),
            Some(TokenKey { until: Some(_), .. }) => return Err(KeyRefusal::Replaced),
            Some(_) => return Ok(()),
            None => {}
        }
        self.0.retain(|known| known.is_served(now));
        if key.is_some() && self.0.len() >= MOST {
            return Err(KeyRefusal::TooMany);
        }
        if let Some(before) = self.0.iter_mut().find(|known| known.replica == replica && known.until.is_none()) {
            before.until = Some(now);
        }
        self.0.extend(key.map(|key| TokenKey { replica, key, since: now, until: None }));
        Ok(())
    }
}

/// Why a replica may not sign with a key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum KeyRefusal {
    #[error("another replica has it")]
    OfOtherReplica,
    #[error("it was replaced before: generate a new one")]
    Replaced,
    #[error("the limit of {MOST} keys is reached: old ones are deleted a day after they signed their last token")]
    TooMany,
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const ONE: ReplicaId = ReplicaId(1);
    const TWO: ReplicaId = ReplicaId(2);

    fn key(n: u8) -> PublicKey {
        PublicKey { x: [n; 32], y: [n; 32] }
    }

    fn served(keys: &TokenKeys, now: u64) -> Vec<u8> {
        keys.served(UnixMs(now)).map(|served| served.key.x[0]).collect()
    }

    #[test]
    fn replaced_key_is_served_until_tokens_expire() {
        let mut keys = TokenKeys::default();
        keys.set(ONE, Some(key(1)), UnixMs(0)).unwrap();
        keys.set(TWO, Some(key(2)), UnixMs(10)).unwrap();
        keys.set(ONE, Some(key(1)), UnixMs(20)).unwrap();
        assert_eq!(keys.of(ONE).unwrap().since, UnixMs(0), "repeating it changes nothing");
        keys.set(ONE, Some(key(3)), UnixMs(KEY_LIFE_MS)).unwrap();
        assert_eq!(keys.of(ONE).unwrap().key, key(3));
        assert_eq!(served(&keys, KEY_LIFE_MS + SERVED_MS - 1), [1, 2, 3]);
        assert_eq!(served(&keys, KEY_LIFE_MS + SERVED_MS), [2, 3]);
        assert!(keys.knows(&key(1)));
        keys.set(ONE, Some(key(4)), UnixMs(KEY_LIFE_MS + SERVED_MS)).unwrap();
        assert!(!keys.knows(&key(1)), "an expired key is deleted");
    }

    #[test]
    fn unrotated_key_stops_signing_after_grace_period() {
        let mut keys = TokenKeys::default();
        assert!(!keys.are_issued(UnixMs(0)));
        keys.set(ONE, Some(key(1)), UnixMs(5)).unwrap();
        let last = 5 + KEY_LIFE_MS + KEY_GRACE_MS;
        assert!(keys.are_issued(UnixMs(last - 1)) && !keys.are_issued(UnixMs(last)));
        assert_eq!(served(&keys, last + SERVED_MS - 1), [1]);
        assert_eq!(served(&keys, last + SERVED_MS), [0u8; 0]);
    }

    #[test]
    fn key_cannot_be_reused_or_shared() {
        let mut keys = TokenKeys::default();
        keys.set(ONE, Some(key(1)), UnixMs(0)).unwrap();
        assert_eq!(keys.set(TWO, Some(key(1)), UnixMs(1)).unwrap_err().to_string(), "another replica has it");
        keys.set(ONE, None, UnixMs(2)).unwrap();
        keys.set(ONE, None, UnixMs(3)).unwrap();
        assert!(keys.of(ONE).is_none() && !keys.are_issued(UnixMs(3)));
        assert_eq!(served(&keys, 3), [1], "earlier tokens stay valid");
        assert!(keys.set(ONE, Some(key(1)), UnixMs(4)).unwrap_err().to_string().contains("generate a new one"));
    }

    #[test]
    fn key_count_is_limited() {
        let mut keys = TokenKeys::default();
        for n in 0..MOST {
            keys.set(ReplicaId(n as u64 + 1), Some(key(n as u8)), UnixMs(0)).unwrap();
        }
        let full = keys.clone();
        assert!(keys.set(ReplicaId(99), Some(key(255)), UnixMs(1)).unwrap_err().to_string().contains("limit of 64"));
        assert_eq!(keys, full);
        let later = UnixMs(KEY_LIFE_MS + KEY_GRACE_MS + SERVED_MS);
        keys.set(ReplicaId(99), Some(key(255)), later).unwrap();
        assert_eq!(served(&keys, later.0), [255]);
    }
}
