//! `GET /agents/quic/{name}`: a WebSocket that carries an agent's QUIC connection to a replica. It needs no sign-in,
//! because the mutual TLS inside proves who the agent is.

use std::net::Ipv4Addr;

use axum::extract::{Path, Request};
use axum::response::Response;
use coordinator::transport::RelayClient;
use futures_util::{StreamExt, stream};
use protocol::ids::ReplicaId;
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::Message;

use crate::Api;
use crate::errors::ApiError;
use crate::http::websocket::WebSocket;
use crate::server::Peer;

/// The messages that may wait in each direction. Further packets wait in the sockets' buffers.
const QUEUE: usize = 32;

/// `GET /agents/quic/{name}`
pub async fn get(api: Api, Path(name): Path<String>, mut request: Request) -> Result<Response, ApiError> {
    let found = name.parse().ok().map(ReplicaId).zip(api.settings().relay.clone());
    let (replica, relay) = found
        .filter(|(replica, relay)| relay.knows(*replica))
        .ok_or_else(|| ApiError::NotFound("there is no such replica: correct the agent's --coordinator".into()))?;
    let address = request.extensions().get::<Peer>().map_or(Ipv4Addr::UNSPECIFIED.into(), |peer| peer.address);
    let socket = WebSocket::of(&mut request).ok_or_else(|| {
        ApiError::Malformed("this address takes only WebSockets: let proxies pass the header Upgrade on".into())
    })?;
    Ok(socket.run(api, move |socket| async move {
        let (sink, mut messages) = socket.split();
        let (received, incoming) = mpsc::channel(QUEUE);
        let (outgoing, mut to_send) = mpsc::channel::<Vec<u8>>(QUEUE);
        let read = async {
            while let Some(Ok(message)) = messages.next().await {
                if received.send(message.into_data()).await.is_err() {
                    return;
                }
            }
        };
        let write = stream::poll_fn(|context| to_send.poll_recv(context)).map(|bytes| Ok(Message::binary(bytes)));
        tokio::select! {
            () = read => {}
            _ = write.forward(sink) => {}
            ended = relay.serve(replica, RelayClient { address, incoming, outgoing }) => {
                tracing::debug!(%address, %replica, ?ended, "closed the WebSocket of an agent");
            }
        }
    }))
}
