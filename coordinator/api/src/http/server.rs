//! Connections of HTTP clients, with limits so that none of them can use up the coordinator's files
//! and memory: idle connections and slow requests are closed, and there is a maximum for all
//! clients and for each address.

use std::collections::HashMap;
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use access::tls::{CertificateOwner, ServerTls};
use axum::Router;
use axum::http::Request;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The other end of a request's connection.
#[derive(Debug, Clone)]
pub struct Peer {
    /// Its address.
    pub address: IpAddr,
    /// True if the connection uses a loopback address.
    pub on_loopback: bool,
    /// True if the connection is encrypted.
    pub is_tls: bool,
    /// The owner of its certificate.
    pub owner: Option<Arc<CertificateOwner>>,
}

/// Limits on connections.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionLimits {
    /// The maximum number of connections. Further ones wait in the system's queue.
    pub all: usize,
    /// The maximum number of connections from one address. Further ones are closed. Many clients
    /// may share the address of a proxy.
    pub per_address: usize,
    /// How long a connection may be idle, or take to send the head of a request.
    pub idle: Duration,
}

impl Default for ConnectionLimits {
    fn default() -> Self {
        Self { all: 8192, per_address: 2048, idle: Duration::from_secs(75) }
    }
}

/// The first byte of a TLS handshake. No HTTP method begins with it.
const HANDSHAKE: u8 = 0x16;
/// The time that short requests have to end when the server stops.
const GRACE: Duration = Duration::from_secs(2);
/// The pause after a connection that could not be accepted, for example because there are too many
/// open files.
const PAUSE: Duration = Duration::from_millis(200);

/// Serves until `stop` is cancelled. Then it accepts no more connections, gives short requests time
/// to end, and returns. `settings.stopping` of the router should be `stop` or a child of it, so
/// that long-lived responses end too.
///
/// # Errors
/// The listener can't be set up.
pub fn serve(
    listener: TcpListener,
    tls: Option<Arc<ServerTls>>,
    router: Router,
    limits: ConnectionLimits,
    stop: CancellationToken,
) -> BoxFuture<'static, std::io::Result<()>> {
    // A boxed future is compiled here, instead of in each crate that awaits it.
    Box::pin(accept_connections(listener, tls, router, limits, stop))
}

async fn accept_connections(
    listener: TcpListener,
    tls: Option<Arc<ServerTls>>,
    router: Router,
    limits: ConnectionLimits,
    stop: CancellationToken,
) -> std::io::Result<()> {
    set_options(&listener)?;
    // Many clients connect at once after a failover, and each that finds the backlog full waits for a second.
    rustix::net::listen(&listener, i32::try_from(limits.all).unwrap_or(i32::MAX))?;
    let slots = Arc::new(Semaphore::new(limits.all));
    let clients = Arc::<Clients>::default();
    let connections = TaskTracker::new();
    while let Some(slot) = stop.run_until_cancelled(slots.clone().acquire_owned()).await {
        let slot = slot.expect("the semaphore is never closed");
        let Some(accepted) = stop.run_until_cancelled(listener.accept()).await else { break };
        let (socket, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "can't accept an HTTP connection");
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };
        let Some(place) = clients.admit(address, limits.per_address) else {
            tracing::debug!(%address, "closed an HTTP connection: there are too many from this address");
            continue;
        };
        connections.spawn(handle(socket, tls.clone(), router.clone(), limits.idle, stop.clone(), (slot, place)));
    }
    drop(listener);
    connections.close();
    // A client that keeps its connection busy must not keep the process alive.
    let _ = tokio::time::timeout(GRACE, connections.wait()).await;
    Ok(())
}

async fn handle(
    socket: TcpStream,
    tls: Option<Arc<ServerTls>>,
    router: Router,
    idle: Duration,
    stop: CancellationToken,
    places: (OwnedSemaphorePermit, CountedConnection),
) {
    let on_loopback = socket.local_addr().is_ok_and(|at| at.ip().to_canonical().is_loopback());
    let peer = Peer { address: places.1.address, on_loopback, is_tls: false, owner: None };
    let socket = CountedSocket { socket, _places: places };
    let Some(tls) = tls else { return speak_http(socket, peer, router, idle, stop).await };
    // The port also takes plain HTTP, for loopback and to tell others to use HTTPS.
    let mut first = [0];
    let peeking = tokio::time::timeout(idle, socket.socket.peek(&mut first));
    let Some(Ok(Ok(_))) = stop.run_until_cancelled(peeking).await else { return };
    if first != [HANDSHAKE] {
        return speak_http(socket, peer, router, idle, stop).await;
    }
    let handshake = Box::pin(tokio::time::timeout(idle, tls.acceptor().accept(socket)));
    let Some(Ok(Ok(stream))) = stop.run_until_cancelled(handshake).await else { return };
    let owner = stream.get_ref().1.peer_certificates().and_then(|chain| tls.owner_of(chain)).map(Arc::new);
    Box::pin(speak_http(stream, Peer { is_tls: true, owner, ..peer }, router, idle, stop)).await;
}

async fn speak_http(
    socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    peer: Peer,
    router: Router,
    idle: Duration,
    stop: CancellationToken,
) {
    let routes = TowerToHyperService::new(router);
    // A layer would cost every request a copy of the routes and a heap allocation.
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(peer.clone());
        routes.call(request)
    });
    let mut http = http1::Builder::new();
    let connection = http
        .timer(TokioTimer::new())
        .header_read_timeout(idle)
        .serve_connection(TokioIo::new(socket), service)
        .with_upgrades();
    let mut connection = std::pin::pin!(connection);
    // Errors are the client's: it closed the connection, was too slow, or sent no HTTP.
    if stop.run_until_cancelled(connection.as_mut()).await.is_none() {
        connection.as_mut().graceful_shutdown();
        let _ = connection.await;
    }
}

/// Sets options that all accepted connections inherit: data is sent without delay, and clients that
/// are silent for 30 seconds are probed. Otherwise a client that vanished would hold its connection
/// forever if nothing is written to it, as for an idle dashboard.
fn set_options(listener: &TcpListener) -> std::io::Result<()> {
    use rustix::net::sockopt;
    sockopt::set_tcp_nodelay(listener, true)?;
    sockopt::set_tcp_keepidle(listener, Duration::from_secs(30))?;
    sockopt::set_tcp_keepintvl(listener, Duration::from_secs(10))?;
    sockopt::set_tcp_keepcnt(listener, 3)?;
    Ok(sockopt::set_socket_keepalive(listener, true)?)
}

/// A socket that counts against the limits until it is closed. After an upgrade it outlives its HTTP connection.
struct CountedSocket {
    socket: TcpStream,
    _places: (OwnedSemaphorePermit, CountedConnection),
}

impl AsyncRead for CountedSocket {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(context, into)
    }
}

impl AsyncWrite for CountedSocket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

/// The number of connections from each address.
#[derive(Debug, Default)]
struct Clients(Mutex<HashMap<IpAddr, usize>>);

/// A connection that counts until this is dropped.
struct CountedConnection {
    clients: Arc<Clients>,
    address: IpAddr,
}

impl Clients {
    fn admit(self: &Arc<Self>, address: SocketAddr, limit: usize) -> Option<CountedConnection> {
        let address = address.ip().to_canonical();
        let mut counts = self.0.lock().expect("no holder of this lock panics");
        let count = counts.entry(address).or_default();
        if *count >= limit {
            return None;
        }
        *count += 1;
        Some(CountedConnection { clients: self.clone(), address })
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        let mut counts = self.clients.0.lock().expect("no holder of this lock panics");
        if let Some(count) = counts.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n";

    async fn start(limits: ConnectionLimits) -> (SocketAddr, CancellationToken, tokio::task::JoinHandle<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, stop) = (listener.local_addr().unwrap(), CancellationToken::new());
        let router = Router::new().route("/", get(|| async { "hello" })).route("/upgrade", get(upgrade));
        let stopping = stop.clone();
        let task = tokio::spawn(async move { serve(listener, None, router, limits, stopping).await.unwrap() });
        (address, stop, task)
    }

    /// Switches to a protocol that reads until the client leaves.
    async fn upgrade(request: axum::extract::Request) -> axum::http::StatusCode {
        tokio::spawn(async { TokioIo::new(hyper::upgrade::on(request).await.unwrap()).read_to_end(&mut vec![]).await });
        axum::http::StatusCode::SWITCHING_PROTOCOLS
    }

    #[tokio::test]
    async fn upgraded_connection_still_counts() {
        let (address, stop, task) = start(ConnectionLimits { per_address: 1, ..ConnectionLimits::default() }).await;
        let mut first = TcpStream::connect(address).await.unwrap();
        first
            .write_all(b"GET /upgrade HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: x\r\n\r\n")
            .await
            .unwrap();
        let mut head = [0; 12];
        first.read_exact(&mut head).await.unwrap();
        assert_eq!(&head, b"HTTP/1.1 101");
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert_eq!(response(&mut TcpStream::connect(address).await.unwrap()).await, "");
        stop.cancel();
        task.await.unwrap();
    }

    /// Returns the response to a request, which is empty if the connection was closed.
    async fn response(client: &mut TcpStream) -> String {
        let mut read = vec![0; 1024];
        let length = match client.write_all(REQUEST).await {
            Ok(()) => client.read(&mut read).await.unwrap_or_default(),
            Err(_) => 0,
        };
        String::from_utf8_lossy(&read[..length]).into_owned()
    }

    #[tokio::test]
    async fn one_address_cannot_exhaust_connections() {
        let (address, stop, task) = start(ConnectionLimits { per_address: 2, ..ConnectionLimits::default() }).await;
        let mut clients = vec![];
        for _ in 0..3 {
            let mut client = TcpStream::connect(address).await.unwrap();
            let answered = response(&mut client).await.ends_with("hello");
            clients.push((client, answered));
        }
        assert_eq!(clients.iter().map(|(_, answered)| *answered).collect::<Vec<_>>(), [true, true, false]);
        drop(clients.remove(0));
        for _ in 0..100 {
            if response(&mut TcpStream::connect(address).await.unwrap()).await.ends_with("hello") {
                stop.cancel();
                return task.await.unwrap();
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("a closed connection still counts");
    }

    #[tokio::test]
    async fn many_clients_connect_while_the_server_is_busy() {
        let (address, stop, task) = start(ConnectionLimits::default()).await;
        assert!(response(&mut TcpStream::connect(address).await.unwrap()).await.ends_with("hello"));
        // These calls block the server's thread, so it accepts none of them.
        let connect = |_| std::net::TcpStream::connect_timeout(&address, Duration::from_secs(5));
        (0..300).map(connect).collect::<Result<Vec<_>, _>>().unwrap();
        stop.cancel();
        task.await.unwrap();
    }

    #[tokio::test]
    async fn idle_connections_and_slow_requests_are_closed() {
        let idle = Duration::from_secs(3);
        let (address, stop, task) = start(ConnectionLimits { idle, ..ConnectionLimits::default() }).await;
        let mut served = TcpStream::connect(address).await.unwrap();
        assert!(response(&mut served).await.ends_with("hello"));
        let (silent, mut slow) =
            (TcpStream::connect(address).await.unwrap(), TcpStream::connect(address).await.unwrap());
        slow.write_all(&REQUEST[..20]).await.unwrap();
        for mut client in [served, silent, slow] {
            let end = tokio::time::timeout(Duration::from_secs(20), client.read_to_end(&mut vec![])).await;
            assert!(end.is_ok(), "it stays open");
        }
        stop.cancel();
        task.await.unwrap();
    }
}
