//! Serves the connections of a local port that is forwarded into a workload.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::net::{TcpListener, TcpStream};

/// Forwards connections for ever, at most `limit` at once. If one can't be accepted, for example because there are too
/// many open files, that is reported and the next try comes after `pause`.
pub async fn accept_each<F: Future<Output = ()>>(
    listener: &TcpListener,
    limit: usize,
    pause: Duration,
    forward: impl Fn(TcpStream) -> F,
    report: impl Fn(String),
) {
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < limit => match accepted {
                Ok((connection, _)) => {
                    // Small messages are forwarded without delay.
                    let _ = connection.set_nodelay(true);
                    connections.push(Box::pin(forward(connection)));
                }
                Err(error) => {
                    report(format!("can't accept a connection: {error}"));
                    tokio::time::sleep(pause).await;
                }
            },
            Some(()) = connections.next() => {}
        }
    }
}
