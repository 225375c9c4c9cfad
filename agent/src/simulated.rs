//! Runs a whole agent process inside a simulation. Only test builds have this file.
//!
//! Everything that [`crate::run`] connects is the real code. Only its surroundings are replaced:
//! requests to the API server and the connections to coordinators go to the simulation, the core
//! shares the process's only thread, and the end of the process ends just its tasks.

use std::cell::RefCell;
use std::sync::{Arc, Mutex, MutexGuard};

use agent_kubernetes::simulated::SimulatedClient;
pub(crate) use agent_kubernetes::simulated::end;
pub use agent_kubernetes::simulated::{ApiBody, ApiRequest, ApiResponse, BrokenConnection};
use protocol::control::{AgentMessage, CoordinatorMessage};
use protocol::ids::ReplicaId;
use tokio::sync::mpsc;

use crate::cluster::Input;
use crate::run::core::CoreEvent;

/// The maximum number of queued messages to a coordinator, as in production.
const QUEUE: usize = 1024;

/// A simulated process, as the simulation sees it.
#[derive(Default)]
pub struct SimulatedProcess {
    client: Arc<SimulatedClient>,
    inbox: Mutex<Option<mpsc::Sender<CoreEvent>>>,
}

thread_local! {
    /// The process whose tasks run on this thread now.
    static CURRENT: RefCell<Option<Arc<SimulatedProcess>>> = const { RefCell::new(None) };
}

/// Makes all code that this thread runs from now on that of a process, or of none.
pub fn enter(process: Option<Arc<SimulatedProcess>>) {
    agent_kubernetes::simulated::enter(process.as_ref().map(|process| process.client.clone()));
    CURRENT.set(process);
}

/// Returns true if this thread runs a simulated process.
pub(crate) fn is_current() -> bool {
    CURRENT.with_borrow(Option::is_some)
}

/// Lets the simulation connect the core of the current process to coordinators.
pub(crate) fn offer_inbox(inbox: &mpsc::Sender<CoreEvent>) {
    if let Some(process) = CURRENT.with_borrow(Clone::clone) {
        *process.inbox() = Some(inbox.clone());
    }
}

impl SimulatedProcess {
    fn inbox(&self) -> MutexGuard<'_, Option<mpsc::Sender<CoreEvent>>> {
        self.inbox.lock().expect("no holder of this lock panics")
    }

    /// Takes the requests that were sent since the last call.
    pub fn take_requests(&self) -> Vec<ApiRequest> {
        self.client.take_requests()
    }

    /// Returns why the process has ended, if it has.
    pub fn ended(&self) -> Option<String> {
        self.client.ended()
    }

    /// Returns true once its core takes messages of coordinators.
    pub fn has_core(&self) -> bool {
        self.inbox().is_some()
    }

    fn tell(&self, event: CoreEvent) -> bool {
        self.inbox().as_ref().is_some_and(|inbox| inbox.try_send(event).is_ok())
    }

    /// Opens a connection to a coordinator replica. Returns the messages to it, which end if the
    /// process closes the connection.
    pub fn connect(&self, replica: ReplicaId) -> Option<mpsc::Receiver<AgentMessage>> {
        let (queue, messages) = mpsc::channel(QUEUE);
        self.tell(CoreEvent::LinkUp(replica, queue)).then_some(messages)
    }

    /// Delivers a message of a coordinator. Returns false if the process can't take it.
    pub fn deliver(&self, replica: ReplicaId, message: CoordinatorMessage) -> bool {
        self.tell(CoreEvent::Input(Input::FromCoordinator { replica, message }))
    }

    /// Closes the connection to a coordinator replica.
    pub fn disconnect(&self, replica: ReplicaId) -> bool {
        self.tell(CoreEvent::Input(Input::Disconnected { replica }))
    }
}
