//! The socket and the congestion window of a QUIC endpoint whose packets travel as messages of a WebSocket.

use std::any::Any;
use std::io::{self, IoSliceMut};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Instant;

use bytes::Bytes;
use protocol::quic::websocket::Message;
use quinn::congestion::{Controller, ControllerFactory};
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use tokio::sync::mpsc;

/// Stand for the relaying replica, and for the requested one. No packet is sent to these addresses.
pub(super) const RELAY: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 1));
pub(super) const PEER: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 2));
/// The most unacknowledged bytes.
const WINDOW: u64 = 256 * 1024;
/// The messages that may wait in each direction. They hold more than a window of full packets.
pub(super) const QUEUE: usize = 512;

#[derive(Debug)]
pub(super) struct Socket {
    pub outgoing: mpsc::Sender<Vec<u8>>,
    pub incoming: Mutex<mpsc::Receiver<Bytes>>,
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let packet = transmit.contents;
        let message = if transmit.destination == PEER { Message::OfPeer(packet) } else { Message::OfRelay(packet) };
        // A full queue loses the packet, as a network would.
        let _ = self.outgoing.try_send(message.encode());
        Ok(())
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut incoming = self.incoming.lock().expect("no holder of this lock panics");
        while let Poll::Ready(Some(message)) = incoming.poll_recv(context) {
            let (addr, packet) = match Message::decode(&message) {
                Some(Message::OfRelay(packet)) => (RELAY, packet),
                Some(Message::OfPeer(packet)) => (PEER, packet),
                _ => continue,
            };
            let Some(buffer) = buffers[0].get_mut(..packet.len()).filter(|_| !packet.is_empty()) else { continue };
            buffer.copy_from_slice(packet);
            meta[0] = RecvMeta { addr, len: packet.len(), stride: packet.len(), ..RecvMeta::default() };
            return Poll::Ready(Ok(1));
        }
        Poll::Pending
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok((Ipv4Addr::LOCALHOST, 0).into())
    }
}

#[derive(Debug)]
struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// TCP below controls congestion, and hides losses. A window that grows until a loss would fill the buffers of all proxies
/// with logs, and leases would wait behind them.
#[derive(Debug, Clone, Copy)]
pub(super) struct FixedWindow;

impl ControllerFactory for FixedWindow {
    fn build(self: Arc<Self>, _: Instant, _: u16) -> Box<dyn Controller> {
        Box::new(Self)
    }
}

impl Controller for FixedWindow {
    fn on_congestion_event(&mut self, _: Instant, _: Instant, _: bool, _: u64) {}

    fn on_mtu_update(&mut self, _: u16) {}

    fn window(&self) -> u64 {
        WINDOW
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self)
    }

    fn initial_window(&self) -> u64 {
        WINDOW
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
