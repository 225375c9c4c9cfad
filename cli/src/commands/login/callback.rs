//! Receives the browser when the issuer redirects it to this machine (RFC 8252, 7.3).

use std::collections::HashMap;
use std::io;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tidewater_client::Url;
use tokio::net::{TcpListener, TcpStream};

use crate::local_http::{HEAD_LIMITS, read_head, response};

/// Browsers open spare connections and leave them idle, so several are served at once.
const MAX_CONNECTIONS: usize = 64;

/// Waits for a request of `/callback` with this `state`, and returns its query.
pub async fn receive(listener: TcpListener, state: &str) -> io::Result<HashMap<String, String>> {
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((connection, _)) => connections.push(serve(connection, state)),
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => return Err(error),
            },
            Some(served) = connections.next() => {
                if let Some(query) = served {
                    return Ok(query);
                }
            }
        }
    }
}

async fn serve(mut connection: TcpStream, state: &str) -> Option<HashMap<String, String>> {
    let head = tokio::time::timeout(HEAD_LIMITS.1, read_head(&mut connection)).await.ok()?.ok()?;
    let (status, text, query) = match query(&String::from_utf8_lossy(&head)) {
        Some(query) if query.get("state").is_some_and(|given| given == state) => {
            ("200 OK", "You can close this page, and return to your terminal.", Some(query))
        }
        Some(_) => ("200 OK", "This page belongs to another sign-in.", None),
        None => ("404 Not Found", "There is no such page.", None),
    };
    // The code is valid even if the browser has gone.
    let _ = response(connection, status, text).await;
    query
}

fn query(head: &str) -> Option<HashMap<String, String>> {
    let (target, _) = head.strip_prefix("GET /")?.split_once(' ')?;
    let url = Url::parse(&format!("http://localhost/{target}")).ok()?;
    (url.path() == "/callback").then(|| url.query_pairs().into_owned().collect())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn callback_accepts_only_its_own_state() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let received = tokio::spawn(receive(listener, "ours"));
        let _idle = TcpStream::connect(address).await.unwrap();
        for (target, expected) in [
            ("/favicon.ico?state=ours", "404"),
            ("/callback?code=x", "another sign-in"),
            ("/callback?state=other&code=x", "another sign-in"),
            ("/callback?state=ours&code=a%2Fb", "close this page"),
        ] {
            let mut browser = TcpStream::connect(address).await.unwrap();
            browser.write_all(format!("GET {target} HTTP/1.1\r\n\r\n").as_bytes()).await.unwrap();
            let mut page = String::new();
            browser.read_to_string(&mut page).await.unwrap();
            assert!(page.contains(expected), "{target}: {page}");
        }
        assert_eq!(received.await.unwrap().unwrap()["code"], "a/b");
    }

    #[tokio::test]
    async fn connection_above_limit_waits_for_free_slot() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut received = tokio::spawn(receive(listener, "ours"));
        let mut idle = vec![];
        for _ in 0..MAX_CONNECTIONS {
            idle.push(TcpStream::connect(address).await.unwrap());
        }
        let mut browser = TcpStream::connect(address).await.unwrap();
        browser.write_all(b"GET /callback?state=ours&code=x HTTP/1.1\r\n\r\n").await.unwrap();
        assert!(timeout(Duration::from_millis(200), &mut received).await.is_err());
        idle.pop();
        // The other connections have not timed out by then.
        let query = timeout(HEAD_LIMITS.1 / 2, received).await.unwrap();
        assert_eq!(query.unwrap().unwrap()["code"], "x");
    }
}
