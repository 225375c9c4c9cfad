//! Identifies a node by the service account token of its pod. The API server reviews the token
//! (TokenReview), so it is valid only while that pod exists, and the node's name is the one that
//! the API server knows.
//!
//! Tokens that are obviously invalid here cause no request. The number of concurrent reviews, and
//! of reviews per second, is limited, whoever connects.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use k8s_openapi::ByteString;
use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec, TokenReviewStatus};
use kube::Client;
use kube::core::Request;
use kube::core::params::PostParams;
use protocol::ids::NodeName;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, sleep_until, timeout};

use super::http::{json as read_json, send};

const PATH: &str = "/apis/authentication.k8s.io/v1/tokenreviews";
/// The field of a review with the node of the token's pod (Kubernetes 1.32 and later).
const NODE_NAME: &str = "authentication.kubernetes.io/node-name";
/// The number of concurrent reviews.
const CONCURRENT: usize = 16;
/// The minimum time between two reviews, on average.
const INTERVAL: Duration = Duration::from_millis(5);
/// The number of reviews that may start at once after a pause.
const BURST: u32 = 100;
/// How long a review may wait for its start.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// How long the API server's response may take.
const RESPONSE: Duration = Duration::from_secs(10);

/// The requirements for the tokens of nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeTokens {
    /// The audience that tokens must be for. So nobody can use a token here that was shown to them
    /// for another purpose.
    pub audience: String,
    /// The service account of the node roles' pods, as the API server names it:
    /// `system:serviceaccount:NAMESPACE:NAME`.
    pub account: String,
}

/// A node that the API server has identified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reviewed {
    /// Its name.
    pub node: NodeName,
    /// When its token expires.
    pub until: Instant,
}

/// The reason why a node is not identified.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReviewError {
    /// The token is not that of a node.
    #[error("{0}")]
    Refused(String),
    /// Another attempt may succeed.
    #[error("the token can't be reviewed at the moment: {0}")]
    NotNow(String),
}

/// Has tokens reviewed by the API server.
pub struct Reviewer {
    client: Client,
    tokens: NodeTokens,
    concurrent: Semaphore,
    /// The earliest start of the next review.
    next_start: Mutex<Instant>,
}

impl Reviewer {
    /// Returns a reviewer that uses this client.
    pub fn new(client: Client, tokens: NodeTokens) -> Self {
        let now = Instant::now();
        let next_start = Mutex::new(now.checked_sub(INTERVAL * BURST).unwrap_or(now));
        Self { client, tokens, concurrent: Semaphore::new(CONCURRENT), next_start }
    }

    /// Returns the node that has this token.
    pub async fn review(&self, token: &str) -> Result<Reviewed, ReviewError> {
        let until = claims(token)
            .and_then(|claims| self.tokens.check_claims(&claims, unix_now()))
            .map_err(ReviewError::Refused)?;
        let until = Instant::now() + until;
        self.wait_for_start().await?;
        // Never closed.
        let _permit = timeout(MAX_WAIT, self.concurrent.acquire()).await.map_err(|_| busy())?;
        let response = timeout(RESPONSE, self.request(token)).await;
        let status = response.map_err(|_| not_now(format!("no response within {} s", RESPONSE.as_secs())))??;
        let node = self.tokens.check_status(&status).map_err(ReviewError::Refused)?;
        Ok(Reviewed { node, until })
    }

    /// Waits until another review may start. Fails at once if that takes too long.
    async fn wait_for_start(&self) -> Result<(), ReviewError> {
        sleep_until(self.reserve_start(Instant::now()).await?).await;
        Ok(())
    }

    /// Reserves the next start time, which is in the past during a burst.
    async fn reserve_start(&self, now: Instant) -> Result<Instant, ReviewError> {
        let mut next_start = self.next_start.lock().await;
        let at = (*next_start).max(now.checked_sub(INTERVAL * BURST).unwrap_or(now));
        if at > now + MAX_WAIT {
            return Err(busy());
        }
        *next_start = at + INTERVAL;
        Ok(at)
    }

    async fn request(&self, token: &str) -> Result<TokenReviewStatus, ReviewError> {
        let spec =
            TokenReviewSpec { audiences: Some(vec![self.tokens.audience.clone()]), token: Some(token.to_owned()) };
        let review = TokenReview { spec, ..TokenReview::default() };
        let body = serde_json::to_vec(&review).map_err(not_now)?;
        let request = Request::new(PATH).create(&PostParams::default(), body).map_err(not_now)?;
        let response = send(&self.client, request).await.map_err(not_now)?;
        let review: TokenReview = read_json(response).await.map_err(not_now)?;
        review.status.ok_or_else(|| not_now("the API server's response has no status"))
    }
}

fn not_now(cause: impl ToString) -> ReviewError {
    ReviewError::NotNow(cause.to_string())
}

fn busy() -> ReviewError {
    not_now("too many nodes connect at the same time")
}

fn unix_now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// The claims of a token. They prove nothing before the API server has confirmed the token.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
struct Claims {
    sub: String,
    aud: Audiences,
    /// The Unix time at which it expires.
    exp: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(untagged)]
enum Audiences {
    Many(Vec<String>),
    One(String),
}

impl Audiences {
    fn all(&self) -> &[String] {
        match self {
            Audiences::Many(all) => all,
            Audiences::One(one) => std::slice::from_ref(one),
        }
    }
}

/// Reads the middle part of a JSON Web Token (RFC 7519).
fn claims(token: &str) -> Result<Claims, String> {
    let wrong = || "it did not send a service account token".to_owned();
    let mut parts = token.split('.');
    let (Some(_), Some(body), Some(_), None) = (parts.next(), parts.next(), parts.next(), parts.next()) else {
        return Err(wrong());
    };
    // Base64 with the URL-safe alphabet and without padding.
    let mut text = body.replace('-', "+").replace('_', "/");
    text.extend(std::iter::repeat_n('=', (4 - text.len() % 4) % 4));
    let ByteString(bytes) = serde_json::from_value(json!(text)).map_err(|_| wrong())?;
    serde_json::from_slice::<Claims>(&bytes).map_err(|_| wrong())
}

impl NodeTokens {
    /// Returns how long a token with these claims stays valid.
    fn check_claims(&self, claims: &Claims, now: u64) -> Result<Duration, String> {
        let NodeTokens { audience, account } = self;
        if !claims.aud.all().contains(audience) {
            let others = Value::from(claims.aud.all().to_vec());
            return Err(format!("its token is for the audience {others:.200}, and must be for {audience:?}"));
        }
        if claims.sub != *account {
            return Err(format!("its token is that of {:.200}, and must be that of {account}", claims.sub));
        }
        match claims.exp.checked_sub(now) {
            Some(left) if left > 0 => Ok(Duration::from_secs(left)),
            _ => Err("its token has expired; does its kubelet renew it, and are the clocks right?".to_owned()),
        }
    }

    /// Returns the node that the API server's response names.
    fn check_status(&self, status: &TokenReviewStatus) -> Result<NodeName, String> {
        if status.authenticated != Some(true) {
            let reason = status.error.as_deref().unwrap_or("no reason given");
            return Err(format!("the API server rejects its token: {reason:.500}"));
        }
        let NodeTokens { audience, account } = self;
        if !status.audiences.iter().flatten().any(|one| one == audience) {
            return Err(format!("the API server does not confirm that its token is for the audience {audience:?}"));
        }
        let user = status.user.as_ref();
        let name = user.and_then(|user| user.username.as_deref()).unwrap_or_default();
        if name != account {
            return Err(format!("its token is that of {name:.200}, and must be that of {account}"));
        }
        let node = user.and_then(|user| user.extra.as_ref()?.get(NODE_NAME)).map(Vec::as_slice).unwrap_or_default();
        match node {
            [node] => NodeName::new(node.as_str()).map_err(|e| format!("the node of its token: {e}")),
            _ => {
                Err("its token names no node: it must be projected into a pod, by Kubernetes 1.32 or later".to_owned())
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::kube::tests::node_tokens::{claimed, genuine, token, tokens};

    fn refused(claims: Value) -> String {
        tokens().check_claims(&super::claims(&token(&claims)).unwrap(), 1_000).unwrap_err()
    }

    #[test]
    fn token_claims_are_checked_before_review() {
        let read = claims(&token(&claimed(1_060))).unwrap();
        assert_eq!(tokens().check_claims(&read, 1_000), Ok(Duration::from_secs(60)));
        let with = |field: &str, value: Value| {
            let mut claims = claimed(1_060);
            claims[field] = value;
            claims
        };
        // A single audience needs no list.
        assert!(tokens().check_claims(&claims(&token(&with("aud", "tidewater-agent".into()))).unwrap(), 1_000).is_ok());
        assert!(
            refused(with("aud", json!(["https://kubernetes.default.svc"]))).contains("https://kubernetes.default.svc")
        );
        assert!(refused(with("sub", "system:serviceaccount:tidewater:agent".into())).contains("tidewater:agent,"));
        assert!(refused(with("exp", 1_000.into())).contains("expired"));
        for wrong in ["", "a", "a.b", "a.b.c", "a.e30.c", "a.e30.c.d", "é.é.é"] {
            assert!(claims(wrong).unwrap_err().contains("did not send a service account token"), "{wrong}");
        }
    }

    #[test]
    fn node_identity_requires_complete_token_review() {
        let judge = |status: Value| tokens().check_status(&serde_json::from_value(status).unwrap());
        assert_eq!(judge(genuine("gpu-1")), Ok(NodeName::new("gpu-1").unwrap()));
        let without = |change: &dyn Fn(&mut Value)| {
            let mut status = genuine("gpu-1");
            change(&mut status);
            judge(status).unwrap_err()
        };
        assert!(without(&|s| s["authenticated"] = false.into()).contains("rejects its token"));
        let revoked = &|s: &mut Value| *s = json!({"error": "pod not found"});
        assert!(without(revoked).contains("pod not found"));
        assert!(without(&|s| s["audiences"] = json!(["other"])).contains("audience"));
        assert!(without(&|s| s["audiences"] = Value::Null).contains("audience"));
        assert!(without(&|s| s["user"]["username"] = "admin".into()).contains("that of admin"));
        assert!(without(&|s| s["user"]["extra"] = Value::Null).contains("1.32"));
        assert!(without(&|s| s["user"]["extra"][NODE_NAME] = json!(["a", "b"])).contains("names no node"));
        assert!(without(&|s| s["user"]["extra"][NODE_NAME] = json!(["UPPER"])).contains("UPPER"));
    }

    fn reviewer() -> Reviewer {
        let client = Client::new(
            tower::service_fn(|_: http::Request<kube::client::Body>| async {
                Ok::<_, std::io::Error>(http::Response::new(kube::client::Body::empty()))
            }),
            "default",
        );
        Reviewer::new(client, tokens())
    }

    #[tokio::test]
    async fn token_reviews_are_rate_limited() {
        let reviewer = reviewer();
        let began = Instant::now();
        for _ in 0..BURST + 200 {
            reviewer.wait_for_start().await.unwrap();
        }
        assert!(began.elapsed() >= INTERVAL * 199, "{:?}", began.elapsed());
    }

    #[tokio::test]
    async fn reviews_after_burst_queue_up_to_max_wait() {
        let reviewer = reviewer();
        let now = Instant::now();
        for _ in 0..BURST {
            assert!(reviewer.reserve_start(now).await.unwrap() <= now);
        }
        for wait in (0..).map(|n| INTERVAL * n).take_while(|wait| *wait <= MAX_WAIT) {
            assert_eq!(reviewer.reserve_start(now).await, Ok(now + wait));
        }
        assert_eq!(reviewer.reserve_start(now).await, Err(busy()));
        let later = now + INTERVAL;
        assert_eq!(reviewer.reserve_start(later).await, Ok(later + MAX_WAIT), "a refusal reserves nothing");
    }
}
