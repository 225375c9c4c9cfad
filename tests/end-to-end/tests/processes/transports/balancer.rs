//! A mock of a cloud's UDP load balancer with one target, after AWS's description of its Network Load Balancer. A flow
//! stays with the target that it first had, and a new target gets packets only once it is registered.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::net::UdpSocket;
use tokio::runtime::Runtime;
use tokio::task::{JoinHandle, JoinSet};

/// A load balancer. It ends when it is dropped.
pub struct Balancer {
    pub port: u16,
    state: Arc<Mutex<State>>,
    task: JoinHandle<()>,
}

#[derive(Debug, Clone, Copy)]
struct State {
    /// The number of the registered pod, if there is one.
    registered: Option<u32>,
    /// The number of the pod that runs. All pods have the same port, so this decides which flows lead anywhere.
    running: u32,
    /// Every packet with a multiple of this number is lost.
    loses_every: Option<u32>,
    packets: u32,
}

impl State {
    fn passes(&mut self, pod: Option<u32>) -> bool {
        self.packets += 1;
        pod == Some(self.running) && self.loses_every.is_none_or(|every| !self.packets.is_multiple_of(every))
    }
}

impl Balancer {
    pub fn to(runtime: &Runtime, target: u16) -> std::io::Result<Self> {
        let front = runtime.block_on(UdpSocket::bind("127.0.0.1:0"))?;
        let port = front.local_addr()?.port();
        let state = Arc::new(Mutex::new(State { registered: Some(0), running: 0, loses_every: None, packets: 0 }));
        Ok(Self { port, state: state.clone(), task: runtime.spawn(forward(Arc::new(front), target, state)) })
    }

    /// Replaces the pod. Its flows lead nowhere from now on, and so do new ones until [`Self::register`].
    pub fn replace_pod(&self) {
        let mut state = self.state.lock().expect("no holder panics");
        state.running += 1;
        state.registered = None;
    }

    pub fn register(&self) {
        let mut state = self.state.lock().expect("no holder panics");
        state.registered = Some(state.running);
    }

    pub fn lose_every(&self, packet: u32) {
        self.state.lock().expect("no holder panics").loses_every = Some(packet);
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn forward(front: Arc<UdpSocket>, target: u16, state: Arc<Mutex<State>>) {
    let mut flows: BTreeMap<SocketAddr, (Option<u32>, Arc<UdpSocket>)> = BTreeMap::new();
    let mut answers = JoinSet::new();
    let mut packet = [0; 2_048];
    loop {
        let Ok((length, from)) = front.recv_from(&mut packet).await else { continue };
        if !flows.contains_key(&from) {
            let back = Arc::new(UdpSocket::bind("127.0.0.1:0").await.expect("a socket on loopback"));
            let pod = state.lock().expect("no holder panics").registered;
            answers.spawn(answer(back.clone(), front.clone(), from, pod, state.clone()));
            flows.entry(from).or_insert((pod, back));
        }
        let (pod, back) = &flows[&from];
        if state.lock().expect("no holder panics").passes(*pod) {
            let _ = back.send_to(&packet[..length], ("127.0.0.1", target)).await;
        }
    }
}

async fn answer(
    back: Arc<UdpSocket>,
    front: Arc<UdpSocket>,
    to: SocketAddr,
    pod: Option<u32>,
    state: Arc<Mutex<State>>,
) {
    let mut packet = [0; 2_048];
    while let Ok(length) = back.recv(&mut packet).await {
        if state.lock().expect("no holder panics").passes(pod) {
            let _ = front.send_to(&packet[..length], to).await;
        }
    }
}
