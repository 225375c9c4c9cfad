//! Accepts a WebSocket, and sends a stream of text over one.

use std::pin::pin;
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use futures_util::{SinkExt, Stream, StreamExt, TryStreamExt};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use crate::Api;
use crate::workloads::tunnel::Upgrade;

/// The largest message of a client, in bytes. They only send pings and QUIC's packets.
const MAX_RECEIVED: usize = 4096;
/// The time between pings, which keep proxies from closing a silent connection.
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// The time that a client has to confirm the end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// An open WebSocket.
pub(crate) type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// A request for a WebSocket.
pub(crate) struct WebSocket {
    upgrade: Upgrade,
    accept: String,
}

impl WebSocket {
    /// Returns `None` unless the request asks for one.
    pub fn of(request: &mut Request) -> Option<Self> {
        let accept = derive_accept_key(request.headers().get("sec-websocket-key")?.as_bytes());
        Some(Self { upgrade: Upgrade::of(request, "websocket")?, accept })
    }

    /// Responds with status 101, and sends the messages. Only their end closes the connection normally. It breaks off
    /// after an error, or if the replica stops or the session ends, so that no client takes a part for the whole.
    pub fn send<E: Send + 'static>(
        self,
        api: Api,
        messages: impl Stream<Item = Result<String, E>> + Send + 'static,
    ) -> Response {
        let user = api.clone();
        let messages = messages.inspect_ok(move |text| user.count_sent(text.len()));
        self.run(api, |socket| async {
            if let Err(error) = forward(socket, messages).await {
                tracing::debug!(%error, "a WebSocket broke off");
            }
        })
    }

    /// Responds with status 101, and uses the WebSocket until the replica stops or the session ends.
    pub fn run<F: Future<Output = ()> + Send>(
        self,
        api: Api,
        speak: impl FnOnce(Socket) -> F + Send + 'static,
    ) -> Response {
        self.upgrade.run(api, &[("sec-websocket-accept", Some(self.accept))], |connection| async {
            let config = WebSocketConfig::default()
                .read_buffer_size(MAX_RECEIVED)
                .max_frame_size(Some(MAX_RECEIVED))
                .max_message_size(Some(MAX_RECEIVED));
            speak(WebSocketStream::from_raw_socket(connection, Role::Server, Some(config)).await).await;
        })
    }
}

async fn forward<E>(mut socket: Socket, messages: impl Stream<Item = Result<String, E>>) -> Result<(), Error> {
    let mut messages = pin!(messages);
    let mut pings = tokio::time::interval_at(tokio::time::Instant::now() + PING_INTERVAL, PING_INTERVAL);
    loop {
        let message = tokio::select! {
            next = messages.next() => match next {
                Some(Ok(text)) => Message::text(text),
                Some(Err(_)) => return Ok(()),
                None => break,
            },
            _ = pings.tick() => Message::Ping(Default::default()),
            // Reading answers pings, and notices a client that has left.
            received = socket.next() => match received.transpose()? {
                Some(_) => continue,
                None => return Ok(()),
            },
        };
        socket.send(message).await?;
    }
    socket.close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() })).await?;
    // Closing a socket with unread data would reset it, and the client could lose the last messages.
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, async { while let Some(Ok(_)) = socket.next().await {} }).await;
    Ok(())
}
