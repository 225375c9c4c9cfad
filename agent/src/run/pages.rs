//! The tunnels into attempts that coordinators request. Their number is limited, and
//! each ends with either end, its attempt or the coordinator's connection.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use protocol::control::{PageAnswer, PageRequest};
use protocol::ids::AttemptId;
use protocol::quic::{BytesBothWays, relay, write_frame};
use quinn::{Connection, RecvStream, SendStream};

use crate::runtime::any::AnyRuntime;

/// The maximum number of tunnels into one attempt. A browser opens six.
const MAX_PER_ATTEMPT: usize = 32;
/// The same for admins, so that they get in however many connections the attempt's own user has.
const MAX_PER_ATTEMPT_OF_ADMINS: usize = 64;
/// The maximum number of all tunnels. It suffices for three coordinators, which give each user a share of theirs.
const MAX_TOTAL: usize = 1_536;
/// The maximum number of characters in a reason. That many always fit into a response.
const MAX_REASON_CHARS: usize = 900;

/// The open connections over all coordinator connections.
#[derive(Clone, Default)]
pub struct Pages(Arc<Mutex<BTreeMap<AttemptId, usize>>>);

/// The permission for one connection. Dropping it releases the slot.
struct ConnectionSlot {
    pages: Pages,
    attempt: AttemptId,
}

impl Pages {
    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<AttemptId, usize>> {
        self.0.lock().expect("no holder of this lock panics")
    }

    /// Returns true if any tunnel is open.
    pub(super) fn has_open(&self) -> bool {
        !self.lock().is_empty()
    }

    fn acquire(&self, attempt: AttemptId, is_of_admin: bool) -> Result<ConnectionSlot, String> {
        let mut taken = self.lock();
        let of_attempt = taken.get(&attempt).copied().unwrap_or(0);
        if of_attempt >= if is_of_admin { MAX_PER_ATTEMPT_OF_ADMINS } else { MAX_PER_ATTEMPT } {
            return Err(format!("{of_attempt} connections to it are open, which is the maximum: close some of them"));
        }
        if taken.values().sum::<usize>() >= MAX_TOTAL {
            return Err(format!(
                "{MAX_TOTAL} connections into jobs of this cluster are open, which is the maximum: try again later"
            ));
        }
        taken.insert(attempt, of_attempt + 1);
        Ok(ConnectionSlot { pages: self.clone(), attempt })
    }

    /// Responds to one request and forwards data until the connection ends.
    pub(super) async fn serve(
        self,
        runtime: AnyRuntime,
        connection: Connection,
        request: PageRequest,
        mut send: SendStream,
        receive: RecvStream,
    ) {
        let attempt = request.attempt;
        let opened = async {
            let slot = self.acquire(attempt, request.is_of_admin)?;
            let page = runtime.tunnel(attempt, request.target).await.map_err(|error| error.to_string())?;
            Ok::<_, String>((slot, page))
        };
        let opened = tokio::select! {
            opened = opened => opened,
            // The coordinator stopped waiting.
            _ = send.stopped() => return,
            _ = connection.closed() => return,
        };
        let (_slot, mut page) = match opened {
            Ok(opened) => opened,
            Err(reason) => {
                tracing::debug!(%attempt, reason, "no tunnel");
                let reason = reason.chars().take(MAX_REASON_CHARS).collect();
                if write_frame(&mut send, &PageAnswer::Refused { reason }).await.is_ok() {
                    let _ = send.finish();
                    let _ = send.stopped().await;
                }
                return;
            }
        };
        if write_frame(&mut send, &PageAnswer::Opened { token: page.token.take(), protocol: page.protocol.take() })
            .await
            .is_err()
        {
            return;
        }
        let linger = page.linger;
        let relayed = tokio::select! {
            relayed = relay(BytesBothWays::new(send, receive), page, linger) => relayed,
            () = runtime.ended(attempt) => Err(std::io::Error::other("the attempt has ended")),
        };
        if let Err(error) = relayed {
            tracing::debug!(%attempt, %error, "a tunnel broke off");
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut taken = self.pages.lock();
        if let Some(count) = taken.get_mut(&self.attempt) {
            *count -= 1;
            if *count == 0 {
                taken.remove(&self.attempt);
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_limited_per_attempt_and_overall() {
        let attempt =
            |number: u32| format!("00000000-0000-0000-0000-000000000001-{number}").parse::<AttemptId>().unwrap();
        let pages = Pages::default();
        let mut first: Vec<ConnectionSlot> =
            (0..MAX_PER_ATTEMPT).map(|_| pages.acquire(attempt(1), false).unwrap()).collect();
        assert!(pages.acquire(attempt(1), false).err().unwrap().starts_with("32 connections to it"));
        drop(pages.acquire(attempt(1), true).unwrap());
        let second: Vec<ConnectionSlot> =
            (0..MAX_TOTAL - MAX_PER_ATTEMPT).map(|n| pages.acquire(attempt(10 + n as u32), false).unwrap()).collect();
        assert!(
            pages.acquire(attempt(3), false).err().unwrap().starts_with("1536 connections into jobs of this cluster")
        );
        first.pop();
        let third = pages.acquire(attempt(3), false).unwrap();
        drop((first, second, third));
        assert!(pages.lock().is_empty(), "nothing is kept of attempts that nobody looks at");
    }
}
