//! A relay for datagrams between an agent and a coordinator. While it is cut, both ends run but get
//! no packets, as in a network failure.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

/// The interval at which the relay checks whether it must end.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A relay. It ends when it is dropped.
pub struct Relay {
    port: u16,
    /// The port of the coordinator.
    to: u16,
    state: Arc<State>,
    threads: Vec<JoinHandle<()>>,
}

struct State {
    cut: AtomicBool,
    over: AtomicBool,
    /// The last sender, since an agent has a single socket.
    visitor: Mutex<Option<SocketAddr>>,
    /// The socket from which the coordinator gets packets.
    back: Mutex<Arc<UdpSocket>>,
}

/// Returns a new socket that is connected to this port on loopback.
fn connected(port: u16) -> io::Result<Arc<UdpSocket>> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.connect(("127.0.0.1", port))?;
    socket.set_read_timeout(Some(POLL_INTERVAL))?;
    Ok(Arc::new(socket))
}

impl Relay {
    /// Starts a relay to this port on loopback.
    pub fn to(port: u16) -> io::Result<Self> {
        let front = UdpSocket::bind("127.0.0.1:0")?;
        front.set_read_timeout(Some(POLL_INTERVAL))?;
        let own = front.local_addr()?.port();
        let state = Arc::new(State {
            cut: AtomicBool::new(false),
            over: AtomicBool::new(false),
            visitor: Mutex::default(),
            back: Mutex::new(connected(port)?),
        });
        let front = Arc::new(front);
        let forth = {
            let (state, front) = (state.clone(), front.clone());
            move || {
                let mut datagram = vec![0; 65_536];
                while !state.over.load(Ordering::Relaxed) {
                    // Errors are timeouts, or a receiver that isn't running now. Both are
                    // temporary.
                    let Ok((length, from)) = front.recv_from(&mut datagram) else { continue };
                    *state.visitor.lock().expect("no holder panics") = Some(from);
                    if !state.cut.load(Ordering::Relaxed) {
                        let _ = state.back().send(&datagram[..length]);
                    }
                }
            }
        };
        let returning = {
            let state = state.clone();
            move || {
                let mut datagram = vec![0; 65_536];
                while !state.over.load(Ordering::Relaxed) {
                    let Ok(length) = state.back().recv(&mut datagram) else { continue };
                    let visitor = *state.visitor.lock().expect("no holder panics");
                    if let Some(to) = visitor.filter(|_| !state.cut.load(Ordering::Relaxed)) {
                        let _ = front.send_to(&datagram[..length], to);
                    }
                }
            }
        };
        let threads = vec![std::thread::spawn(forth), std::thread::spawn(returning)];
        Ok(Self { port: own, to: port, state, threads })
    }

    /// Returns the relay's port on loopback.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Starts or stops to drop all packets.
    pub fn cut(&self, cut: bool) {
        self.state.cut.store(cut, Ordering::Relaxed);
    }

    /// Changes the address from which the coordinator gets packets, like a NAT that has forgotten
    /// the connection.
    pub fn change_address(&self) -> io::Result<()> {
        *self.state.back.lock().expect("no holder panics") = connected(self.to)?;
        Ok(())
    }
}

impl State {
    fn back(&self) -> Arc<UdpSocket> {
        self.back.lock().expect("no holder panics").clone()
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.state.over.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}
