//! The messages between a guard and its agent: a line of text over TCP as the request, and one as
//! the response.
//!
//! ```text
//! may ATTEMPT NONCE ASKED [FIELD...] MAC     the guard's request at the time ASKED, in ms of its own clock
//! may NONCE ASKED TTL_MS [FIELD...] MAC      the agent's permission for TTL_MS from that time
//! ```
//! Both have a message authentication code (HMAC-SHA256) with a key that only the attempt's pods
//! and the agent have. So no other server at the agent's address can give a permission, and a
//! response is of no use to another guard or for another request. The nonce distinguishes guards.
//! Lines are not encrypted. An attacker who holds them back causes only what the guard is there
//! for.
//!
//! A pod with uploaded code first sends `code ATTEMPT MAC`. The response is the length of the code's index in four bytes,
//! the index, and its chunks. The pod checks all of them against the digest in its own environment.
//!
//! # Versions
//!
//! A guard lives as long as its pod, so agents of later and earlier releases talk to it.
//!
//! | version | release | lines |
//! |---|---|---|
//! | 1 | 0.1.0 | have no fields. A line with fields is rejected |
//! | 2 | 0.2.0 | may have fields such as `name=value`. Unknown ones are skipped |
//!
//! A guard of version 2 has a nonce that begins with `2-`, which an agent of version 1 merely
//! repeats. An agent of version 2 responds to such a guard with the field `version=2`. So each end
//! knows whether the other one accepts fields before it sends any. Lines without fields are the
//! same in both versions, and their words never change.

use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};

/// The maximum length of a line, in bytes. Version 1 accepts 256.
pub const LONGEST: usize = 512;
/// The start of the nonce of a guard that accepts fields.
const ACCEPTS_FIELDS: &str = "2-";
/// The field with which an agent says that it accepts fields.
const VERSION: &str = "version=2";
/// The length of a key, in bytes. As text it is hexadecimal.
const KEY: usize = 32;

/// The key that an attempt's pods share with the agent.
#[derive(Clone)]
pub struct Key(hmac::Key);

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Key")
    }
}

impl Key {
    /// Returns the text of a new key.
    pub fn new_text() -> std::io::Result<String> {
        let mut bytes = [0; KEY];
        SystemRandom::new().fill(&mut bytes).map_err(|_| std::io::Error::other("no random bytes"))?;
        Ok(hex(&bytes))
    }

    /// Returns `None` if the text is not a key.
    pub fn read(text: &str) -> Option<Self> {
        let bytes = unhex(text)?;
        (bytes.len() == KEY).then(|| Self(hmac::Key::new(hmac::HMAC_SHA256, &bytes)))
    }

    fn sign(&self, text: &str) -> String {
        hex(hmac::sign(&self.0, text.as_bytes()).as_ref())
    }

    fn verifies(&self, text: &str, mac: &str) -> bool {
        unhex(mac).is_some_and(|mac| hmac::verify(&self.0, text.as_bytes(), &mac).is_ok())
    }
}

/// Returns a random text that distinguishes a guard from others, and shows its version.
pub fn nonce() -> std::io::Result<String> {
    Key::new_text().map(|text| format!("{ACCEPTS_FIELDS}{}", &text[..16]))
}

/// The parts of a line after its first word.
struct Line<'a> {
    words: [&'a str; 3],
    /// Separated by spaces, each with a space before it. Empty in version 1.
    fields: String,
    mac: &'a str,
}

impl<'a> Line<'a> {
    /// Returns `None` if the line is not a message.
    fn read(line: &'a str) -> Option<Self> {
        let mut words = line.trim_end().split(' ');
        let (Some("may"), Some(mac)) = (words.next(), words.next_back()) else { return None };
        let [Some(first), Some(second), Some(third)] = [(); 3].map(|()| words.next()) else { return None };
        let mut fields = String::new();
        for field in words {
            if !field.contains('=') {
                return None;
            }
            fields.extend([" ", field]);
        }
        Some(Self { words: [first, second, third], fields, mac })
    }
}

/// A guard's request for permission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PermissionRequest {
    /// The attempt.
    pub attempt: String,
    /// The guard's [`nonce`].
    pub nonce: String,
    /// The time of the request, in ms of the guard's clock.
    pub asked: u64,
}

/// A request whose authentication code has not been checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnverifiedRequest {
    question: PermissionRequest,
    fields: String,
    mac: String,
}

impl UnverifiedRequest {
    /// Returns `None` if the line is not a request.
    pub fn read(line: &str) -> Option<Self> {
        let Line { words: [attempt, nonce, asked], fields, mac } = Line::read(line)?;
        let question =
            PermissionRequest { attempt: attempt.to_owned(), nonce: nonce.to_owned(), asked: asked.parse().ok()? };
        Some(Self { question, fields, mac: mac.to_owned() })
    }

    /// Returns the attempt that the request claims to be from.
    pub fn attempt(&self) -> &str {
        &self.question.attempt
    }

    /// Returns the request if its sender has this key.
    pub fn verified_by(self, key: &Key) -> Option<PermissionRequest> {
        key.verifies(&self.question.signed_text(&self.fields), &self.mac).then_some(self.question)
    }
}

impl PermissionRequest {
    fn signed_text(&self, fields: &str) -> String {
        format!("guard asks {} {} {}{fields}", self.attempt, self.nonce, self.asked)
    }

    fn signed_answer(&self, ttl_ms: u64, fields: &str) -> String {
        format!("agent answers {} {} {} {ttl_ms}{fields}", self.attempt, self.nonce, self.asked)
    }

    /// Returns the line to send.
    pub fn line(&self, key: &Key) -> String {
        format!("may {} {} {} {}\n", self.attempt, self.nonce, self.asked, key.sign(&self.signed_text("")))
    }

    /// Returns the line that permits the attempt to run for `ttl_ms` from the time of this request.
    pub fn answer(&self, key: &Key, ttl_ms: u64) -> String {
        let fields = if self.nonce.starts_with(ACCEPTS_FIELDS) { format!(" {VERSION}") } else { String::new() };
        let mac = key.sign(&self.signed_answer(ttl_ms, &fields));
        format!("may {} {} {ttl_ms}{fields} {mac}\n", self.nonce, self.asked)
    }

    /// Returns how long a response permits the attempt to run, or `None` if it is not a response to
    /// this request.
    pub fn grant(&self, key: &Key, line: &str) -> Option<u64> {
        let Line { words: [nonce, asked, ttl_ms], fields, mac } = Line::read(line)?;
        let ttl_ms: u64 = ttl_ms.parse().ok()?;
        let matches = nonce == self.nonce && asked == self.asked.to_string();
        (matches && key.verifies(&self.signed_answer(ttl_ms, &fields), mac)).then_some(ttl_ms)
    }
}

/// A pod's request for the code of its attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CodeRequest<'a> {
    /// The attempt that it claims to be from.
    pub attempt: &'a str,
    mac: &'a str,
}

impl<'a> CodeRequest<'a> {
    /// Returns the line to send.
    pub fn line(attempt: &str, key: &Key) -> String {
        format!("code {attempt} {}\n", key.sign(&Self::signed_text(attempt)))
    }

    /// Returns `None` if the line is not such a request.
    pub fn read(line: &'a str) -> Option<Self> {
        let (attempt, mac) = line.trim_end().strip_prefix("code ")?.split_once(' ')?;
        Some(Self { attempt, mac })
    }

    /// Returns true if its sender has this key.
    pub fn is_signed_with(&self, key: &Key) -> bool {
        key.verifies(&Self::signed_text(self.attempt), self.mac)
    }

    fn signed_text(attempt: &str) -> String {
        format!("pod wants code {attempt}")
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Option<Vec<u8>> {
    if !text.is_ascii() || text.len() % 2 == 1 {
        return None;
    }
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).ok()).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn question(asked: u64) -> PermissionRequest {
        PermissionRequest { attempt: "01j-1".into(), nonce: nonce().unwrap(), asked }
    }

    #[test]
    fn request_and_grant_round_trip() {
        let key = Key::read(&Key::new_text().unwrap()).unwrap();
        let question = question(7_000);
        let heard = UnverifiedRequest::read(&question.line(&key)).unwrap();
        assert_eq!(heard.attempt(), "01j-1");
        let heard = heard.verified_by(&key).unwrap();
        assert_eq!(heard, question);
        assert_eq!(question.grant(&key, &heard.answer(&key, 42)), Some(42));
        assert!(question.line(&key).len() < 256, "an agent of version 1 accepts no longer line");
    }

    /// The lines of both versions, as guards that run now send and expect them. They must never
    /// change: an agent that does not answer its guards ends their attempts.
    #[test]
    fn wire_format_is_stable_across_versions() {
        const ATTEMPT: &str = "00000000-0000-0000-0000-00000000000a-1";
        let key = Key::read("000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f").unwrap();
        let lines = [
            (
                "0123456789abcdef",
                "41eff30c6f0f80b4d423085ca06d8f9959a6f48a7aa10c1ec6d4ca529bb7e73c",
                "",
                "48c065790887b473e6dfe37a8a5a005eda0939eeed5f8b34115166549ccf1dfe",
            ),
            (
                "2-0123456789abcdef",
                "220d3e4b2491fc95dbf2a9cfb3d3c303128ecce579f6cd2d483869bf56ca4761",
                " version=2",
                "7bd0cb5f8a8b792f1307e914ed81d488160449e6a8e530b4ae26fec028aa0c9c",
            ),
        ];
        for (nonce, request_mac, fields, answer_mac) in lines {
            let request = format!("may {ATTEMPT} {nonce} 7000 {request_mac}\n");
            let answer = format!("may {nonce} 7000 42000{fields} {answer_mac}\n");
            let asked = PermissionRequest { attempt: ATTEMPT.into(), nonce: nonce.into(), asked: 7_000 };
            assert_eq!(asked.line(&key), request);
            let heard = UnverifiedRequest::read(&request).unwrap().verified_by(&key).unwrap();
            assert_eq!((heard.answer(&key, 42_000), &heard), (answer.clone(), &asked));
            assert_eq!(asked.grant(&key, &answer), Some(42_000));
        }
        // An agent of version 1 repeats the nonce of a later guard, and sends no fields.
        let asked = PermissionRequest { attempt: ATTEMPT.into(), nonce: "2-0123456789abcdef".into(), asked: 7_000 };
        let mac = "c82df3a9f9f8f04f863a2aa0ca1ef353cfc09c3d2548f107bdff312020b35778";
        assert_eq!(asked.grant(&key, &format!("may 2-0123456789abcdef 7000 42000 {mac}\n")), Some(42_000));
    }

    #[test]
    fn unknown_fields_are_skipped_but_signed() {
        const ATTEMPT: &str = "00000000-0000-0000-0000-00000000000a-1";
        let key = Key::read("000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f").unwrap();
        let asked = PermissionRequest { attempt: ATTEMPT.into(), nonce: "2-0123456789abcdef".into(), asked: 7_000 };
        let mac = "89e2c48e18e16494865cb35c9c212bba038edbd8713d3eb07042ca64d61fe1b4";
        let request = format!("may {ATTEMPT} 2-0123456789abcdef 7000 colour=red {mac}\n");
        let heard = |line: &str| UnverifiedRequest::read(line).and_then(|request| request.verified_by(&key));
        assert_eq!(heard(&request), Some(asked.clone()));
        assert_eq!(heard(&request.replace("red", "blue")), None);
        assert_eq!(heard(&request.replace(" colour=red", "")), None);
        let mac = "ba7fb865c183667df3f7682779d4e277fc425d1f580eaa2add6547f8344403f8";
        let answer = format!("may 2-0123456789abcdef 7000 42000 version=3 colour=red {mac}\n");
        assert_eq!(asked.grant(&key, &answer), Some(42_000));
        assert_eq!(asked.grant(&key, &answer.replace("red", "blue")), None);
    }

    #[test]
    fn forged_or_mismatched_messages_are_rejected() {
        let [key, other] = [(); 2].map(|()| Key::read(&Key::new_text().unwrap()).unwrap());
        let (asked, earlier) = (question(7_000), question(6_000));
        assert_eq!(UnverifiedRequest::read(&asked.line(&other)).unwrap().verified_by(&key), None);
        assert_eq!(asked.grant(&key, &asked.answer(&other, 42)), None, "by another key");
        assert_eq!(asked.grant(&key, &earlier.answer(&key, 42)), None, "to another question");
        let twin = PermissionRequest { nonce: nonce().unwrap(), ..asked.clone() };
        assert_eq!(asked.grant(&key, &twin.answer(&key, 42)), None, "to another guard");
        let more = asked.answer(&key, 42).replace(" 42 ", " 420 ");
        assert_eq!(asked.grant(&key, &more), None, "for longer than was said");
        // An answer is no question.
        assert_eq!(UnverifiedRequest::read(&asked.answer(&key, 42)).and_then(|line| line.verified_by(&key)), None);
    }

    #[test]
    fn malformed_lines_and_keys_are_rejected() {
        let key = Key::read(&Key::new_text().unwrap()).unwrap();
        for line in ["", "may", "may a b c d", "may a b 1 2 3", "may  a b 1 zz", "must a b 1 00", "may a b 1 0é"] {
            assert!(UnverifiedRequest::read(line).and_then(|line| line.verified_by(&key)).is_none(), "{line:?}");
            assert_eq!(question(1).grant(&key, line), None);
        }
        assert!(Key::read("00").is_none() && Key::read(&"é".repeat(32)).is_none());
    }
}
