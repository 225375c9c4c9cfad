//! Users who hold and release workloads, and rerun and cancel tasks. They read from any replica and repeat requests that
//! get no response, so many requests are outdated or arrive twice.

use engine::commands::Command;
use engine::state::Workload;
use protocol::ids::Uid;

use crate::simulation::clients::ClientAction;
use crate::simulation::federation::Simulation;
use crate::simulation::random::Random;

// The probabilities of requests for a workload each time that its user looks, per thousand.
const HOLDS: u64 = 80;
const RELEASES: u64 = 600;
const RERUNS: u64 = 500;
const CANCELLATIONS: u64 = 80;

/// Draws a request. After the last fault there are only releases, so that all work ends.
fn request(workload: &Workload, is_calm: bool, random: &mut Random) -> Option<Command> {
    let key = workload.key.clone();
    let uid = workload.uid;
    let is_held = workload.spec.hold;
    let toggles = if is_calm { is_held } else { random.chance(if is_held { RELEASES } else { HOLDS }) };
    if toggles && !workload.phase.is_terminal() {
        return Some(Command::SetHold { key, uid, hold: !is_held });
    }
    let all = &workload.spec.array.as_ref().filter(|_| !is_calm)?.indexes;
    let tasks = workload.tasks.as_ref()?;
    if tasks.failed.len() + tasks.cancelled.len() > 0 && random.chance(RERUNS) {
        // Naming an index that has succeeded must not repeat it.
        let indexes = random.chance(600).then(|| all.clone());
        return Some(Command::Rerun { key, uid, indexes, request: Some(Uid(random.number().into())), changes: None });
    }
    random.chance(CANCELLATIONS).then(|| {
        let indexes = all.iter().filter(|_| random.chance(400)).collect();
        Command::CancelTasks { key, uid, indexes, user: String::new(), is_immediate: random.chance(300) }
    })
}

impl Simulation {
    /// Lets users act on the workloads in a replica's state.
    pub(crate) fn users_intervene(&mut self, replica: usize) {
        let Some(core) = self.replicas[replica].core.as_ref() else { return };
        let submitted = core.state().workloads().filter(|workload| workload.task.is_none());
        let requests: Vec<_> = submitted.filter_map(|w| request(w, self.calm, &mut self.dice.edits)).collect();
        for command in requests {
            self.begin(ClientAction::Intervene(Box::new(command)), None);
        }
    }
}
