//! The judge: it tells the story of a seed, and checks the invariants by what the containers did and
//! which requests were sent. It shares no code with the agent, and reads none of its reports.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use protocol::ids::{AttemptId, Uid};

use super::kubelets::ContainerEvent;
use super::store::{Creator, Key};
use crate::simulation::Violation;
use crate::simulation::judge::Digest;

/// The number of lines of the story that are kept for a violation.
const STORY_LINES: usize = 80;

const ONE_LIVE: &str = "at most one attempt of a workload is alive";
const LAUNCHED_ONCE: &str = "a launch is carried out once";
const ONE_ACTS: &str = "only one replica of an agent acts, and none after another one did";
const OTHERS: &str = "nothing that belongs to others is touched";
const TRUE_END: &str = "a workload succeeds only if all its members did";
pub(super) const OWN_FAILURES: &str = "only a program's own failures count against its retries";
pub(super) const BOUGHT_ONCE: &str = "no node is bought twice";
pub(super) const DONE_IN_TIME: &str = "once faults stop, all work ends and leaves nothing behind";

/// The judge of one seed.
pub(super) struct Judge {
    trace: bool,
    story: VecDeque<String>,
    pub digest: Digest,
    pub violation: Option<Violation>,
    /// The pods with live containers, by attempt.
    live: BTreeMap<AttemptId, BTreeSet<String>>,
    /// The members whose containers have started.
    started: BTreeSet<(AttemptId, String)>,
    /// The number of members that succeeded.
    succeeded: BTreeMap<AttemptId, u32>,
    /// The replica that acted last, by federation, and those that must not act any more. A replica is
    /// its process's place and life.
    acting: BTreeMap<usize, (usize, u64)>,
    replaced: BTreeSet<(usize, u64)>,
}

/// An attempt as the story names it. The workloads of a seed have small numbers.
pub(super) fn short(attempt: AttemptId) -> String {
    format!("w{}-{}", attempt.workload.0, attempt.number)
}

impl Judge {
    pub fn new(trace: bool) -> Self {
        Self {
            trace,
            story: VecDeque::new(),
            digest: Digest::default(),
            violation: None,
            live: BTreeMap::new(),
            started: BTreeSet::new(),
            succeeded: BTreeMap::new(),
            acting: BTreeMap::new(),
            replaced: BTreeSet::new(),
        }
    }

    /// Adds a line to the story.
    pub fn tell(&mut self, now_us: u64, text: &str) {
        self.digest.number(now_us);
        self.digest.bytes(text.as_bytes());
        let line = format!("{:>11.3} s  {text}", now_us as f64 / 1_000_000.0);
        if self.trace {
            println!("{line}");
        }
        if self.story.len() == STORY_LINES {
            self.story.pop_front();
        }
        self.story.push_back(line);
    }

    /// Records a violation. The first one counts.
    pub fn fail(&mut self, now_us: u64, invariant: &'static str, what: String) {
        if self.violation.is_none() {
            let story = self.story.iter().cloned().collect();
            self.violation = Some(Violation { invariant, what, at_us: now_us, story });
        }
    }

    /// Takes in what happened to a container.
    pub fn container(&mut self, now_us: u64, node: &str, event: &ContainerEvent) {
        match event {
            ContainerEvent::Started { attempt, pod } => {
                self.tell(now_us, &format!("{} runs on {node} as {pod}", short(*attempt)));
                let others = self
                    .live
                    .iter()
                    .find(|(other, pods)| other.workload == attempt.workload && *other != attempt && !pods.is_empty());
                if let Some((other, pods)) = others {
                    let what = format!("{} starts while {} is alive ({pods:?})", short(*attempt), short(*other));
                    self.fail(now_us, ONE_LIVE, what);
                }
                // The end of a pod's name is different each time that its controller creates it.
                let member = pod.rsplit_once('-').map_or(pod.as_str(), |(member, _)| member).to_owned();
                if !self.started.insert((*attempt, member)) {
                    self.fail(now_us, LAUNCHED_ONCE, format!("{} starts again as {pod}", short(*attempt)));
                }
                self.live.entry(*attempt).or_default().insert(pod.clone());
            }
            ContainerEvent::Ended { attempt, pod, exit_code } => {
                self.tell(now_us, &format!("{} ends on {node} as {pod} with {exit_code}", short(*attempt)));
                if let Some(pods) = self.live.get_mut(attempt) {
                    pods.remove(pod);
                }
                *self.succeeded.entry(*attempt).or_default() += u32::from(*exit_code == 0);
            }
        }
    }

    /// Takes in that the API server lost everything about an attempt of which no coordinator has heard.
    /// Nobody can know that it was launched before.
    pub fn forget_launch(&mut self, attempt: AttemptId) {
        self.started.retain(|(started, _)| *started != attempt);
    }

    /// Returns true if the attempt has live containers.
    pub fn is_live(&self, attempt: AttemptId) -> bool {
        self.live.get(&attempt).is_some_and(|pods| !pods.is_empty())
    }

    /// Returns the attempts with live containers.
    pub fn live(&self) -> Vec<String> {
        self.live.iter().filter(|(_, pods)| !pods.is_empty()).map(|(attempt, _)| short(*attempt)).collect()
    }

    /// Takes in that a replica sends a request that changes something.
    pub fn acts(&mut self, now_us: u64, federation: usize, replica: (usize, u64), what: &str) {
        if self.replaced.contains(&replica) {
            self.fail(now_us, ONE_ACTS, format!("agent {} acts after it was replaced: {what}", replica.0 + 1));
        }
        if let Some(before) = self.acting.insert(federation, replica).filter(|before| *before != replica) {
            self.replaced.insert(before);
        }
    }

    /// Takes in that an agent changes an existing object.
    pub fn touches(&mut self, now_us: u64, federation: usize, key: &Key, creator: Creator) {
        if creator != Creator::Federation(federation) {
            let (plural, namespace, name) = key;
            let what = format!("an agent of federation {} changes {plural} {namespace}/{name}", federation + 1);
            self.fail(now_us, OTHERS, what);
        }
    }

    /// Checks a workload that has succeeded, by its number of members.
    pub fn succeeds(&mut self, now_us: u64, workload: Uid, members: u32) {
        let mut attempts = self.succeeded.iter().filter(|(attempt, _)| attempt.workload == workload);
        if !attempts.any(|(_, succeeded)| *succeeded >= members) {
            self.fail(now_us, TRUE_END, format!("w{} counts as succeeded, and its program did not", workload.0));
        }
    }
}
