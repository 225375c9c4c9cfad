//! Workload tokens: short-lived proofs of which workload an attempt belongs to. Object stores,
//! vaults and other services that trust the coordinators' keys accept them. A workload names the
//! audience of each token. The text of a token is never part of a specification, the log or a
//! record.

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::WorkloadSpec;
use super::secrets::{path_problem, shown};
use crate::resources::Span;

/// The largest number of tokens of one workload.
pub const MAX_TOKENS: usize = 16;
/// The shortest lifetime of a token. It is refreshed after four fifths of it, and a kubelet takes
/// up to two minutes to pass a new one on.
pub const MIN_TOKEN_LIFE: Span = Span(600_000);
/// The longest lifetime of a token.
pub const MAX_TOKEN_LIFE: Span = Span(24 * 3_600_000);
/// The default lifetime of a token.
pub const TOKEN_LIFE: Span = Span(3_600_000);
/// The longest audience, in bytes.
const MAX_AUDIENCE: usize = 256;
/// The name of the token's file in the folder where it is mounted.
pub const TOKEN_FILE: &str = "token";

/// A token that all members of a workload get as a file. It is refreshed before it expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TokenUse {
    /// The audience, as the service expects it in the claim `aud`.
    pub audience: String,
    /// The folder that has the file `token`. With the process runtime the folder is another one,
    /// and `TIDEWATER_TOKEN_FILE` has the path of the file.
    pub mount_path: String,
    /// The lifetime of a token. By default an hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiration: Option<Span>,
}

impl TokenUse {
    /// Returns the lifetime of a token.
    pub fn life(&self) -> Span {
        self.expiration.unwrap_or(TOKEN_LIFE)
    }
}

/// Returns the environment variable with the path of a token's file, by the token's index in the
/// specification: `TIDEWATER_TOKEN_FILE` for the first, `TIDEWATER_TOKEN_FILE_2` for the second.
pub fn token_variable(index: usize) -> String {
    match index {
        0 => "TIDEWATER_TOKEN_FILE".to_owned(),
        later => format!("TIDEWATER_TOKEN_FILE_{}", later + 1),
    }
}

impl WorkloadSpec {
    pub(super) fn check_tokens(&self, bad: &mut impl FnMut(String, String)) {
        let all = &self.tokens;
        if all.len() > MAX_TOKENS {
            bad("spec.tokens".into(), format!("{} tokens; at most {MAX_TOKENS} are allowed", all.len()));
        }
        for (i, token) in all.iter().enumerate() {
            let at = |field: &str| format!("spec.tokens[{i}].{field}");
            let audience = &token.audience;
            if let Some(problem) = audience_problem(audience) {
                bad(at("audience"), format!("{:?} {problem}", shown(audience)));
            } else if all[..i].iter().any(|other| other.audience == *audience) {
                bad(at("audience"), format!("{audience} is listed twice: one token is enough"));
            }
            let path = &token.mount_path;
            let secrets = self.secrets.iter().filter_map(|secret| secret.mount_path.as_ref());
            let mut others = secrets.chain(all[..i].iter().map(|other| &other.mount_path));
            if let Some(problem) = path_problem(path) {
                bad(at("mountPath"), format!("{:?} {problem}", shown(path)));
            } else if let Some(other) = others.find(|other| overlap(path, other)) {
                let (path, other) = (shown(path), shown(other));
                bad(at("mountPath"), format!("{path} and {other} overlap: each mount needs its own folder"));
            }
            match token.expiration {
                Some(short) if short < MIN_TOKEN_LIFE => {
                    bad(at("expiration"), format!("{short} is too short: at least {MIN_TOKEN_LIFE}"));
                }
                Some(long) if long > MAX_TOKEN_LIFE => {
                    bad(at("expiration"), format!("{long} is too long: at most {MAX_TOKEN_LIFE}"));
                }
                _ => {}
            }
        }
    }
}

fn audience_problem(text: &str) -> Option<&'static str> {
    match text {
        "" => Some("is empty: set the service that the token is for, such as sts.amazonaws.com"),
        _ if text.len() > MAX_AUDIENCE => Some("is too long: at most 256 bytes are allowed"),
        _ if !text.bytes().all(|c| c.is_ascii_graphic()) => {
            Some("has a space or a character that is not printable ASCII: write it as the service expects it")
        }
        _ => None,
    }
}

/// Returns true if two folders are the same, or one contains the other. A read-only mount can't
/// contain another one.
fn overlap(one: &str, other: &str) -> bool {
    fn parts(path: &str) -> impl Iterator<Item = &str> {
        path.split('/').filter(|part| !matches!(*part, "" | "."))
    }
    parts(one).zip(parts(other)).all(|(a, b)| a == b)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the errors of a specification with these tokens.
    fn problems(tokens: Value) -> Vec<String> {
        let group = json!({"count": 1, "cpu": "1", "memory": "1Gi"});
        let batch = json!({"command": ["c"], "groups": [group]});
        let secrets = json!([{"name": "hf", "mountPath": "/run/hf"}]);
        let spec: WorkloadSpec =
            serde_json::from_value(json!({"batch": batch, "secrets": secrets, "tokens": tokens})).unwrap();
        spec.problems().into_iter().map(|problem| problem.to_string()).collect()
    }

    fn token(audience: &str, path: &str) -> Value {
        json!({"audience": audience, "mountPath": path})
    }

    #[test]
    fn multiple_audiences_are_accepted() {
        let mut day = token("https://vault.example:8200/v1?a=b", "/var/run/secrets/vault/");
        day["expiration"] = json!("24h");
        assert_eq!(problems(json!([token("sts.amazonaws.com", "/var/run/secrets/aws"), day])), Vec::<String>::new());
    }

    #[test]
    fn invalid_tokens_name_their_field() {
        let one = |token: Value| problems(json!([token]));
        assert_eq!(
            one(token("", "/a")),
            [
                "spec.tokens[0].audience: \"\" is empty: set the service that the token is for, such as sts.amazonaws.com"
            ]
        );
        for audience in ["a b", "ä", "a\n", &"a".repeat(257)] {
            assert!(one(token(audience, "/a"))[0].starts_with("spec.tokens[0].audience: "), "{audience}");
        }
        for path in ["", "a", "/", "//", "/a/../b", "/a:b"] {
            assert!(one(token("a", path))[0].starts_with("spec.tokens[0].mountPath: "), "{path}");
        }
        let lives = |life: &str| one(json!({"audience": "a", "mountPath": "/a", "expiration": life}));
        assert_eq!(lives("9m"), ["spec.tokens[0].expiration: 9m is too short: at least 10m"]);
        assert_eq!(lives("25h"), ["spec.tokens[0].expiration: 1day 1h is too long: at most 1day"]);
        assert!(lives("10m").is_empty() && lives("24h").is_empty());
        let many: Vec<Value> = (0..17).map(|i| token(&format!("a{i}"), &format!("/{i}"))).collect();
        assert_eq!(problems(json!(many)), ["spec.tokens: 17 tokens; at most 16 are allowed"]);
    }

    #[test]
    fn audiences_and_mount_paths_must_be_distinct() {
        let twice = problems(json!([token("a", "/a"), token("a", "/b")]));
        assert_eq!(twice, ["spec.tokens[1].audience: a is listed twice: one token is enough"]);
        for path in ["/run/hf", "/run/hf/", "/run//hf", "/run/./hf", "/run/hf/tokens", "/run"] {
            let clash = problems(json!([token("a", path)]));
            let message = format!("spec.tokens[0].mountPath: {path} and /run/hf overlap");
            assert!(clash.len() == 1 && clash[0].starts_with(&message), "{clash:?}");
        }
        assert!(problems(json!([token("a", "/run/hf2"), token("b", "/run/hf3")])).is_empty());
        assert_eq!(problems(json!([token("a", "/a"), token("b", "/a/")])).len(), 1);
    }

    #[test]
    fn first_token_variable_has_no_suffix() {
        assert_eq!(
            [0, 1, 15].map(token_variable),
            ["TIDEWATER_TOKEN_FILE", "TIDEWATER_TOKEN_FILE_2", "TIDEWATER_TOKEN_FILE_16"]
        );
    }
}
