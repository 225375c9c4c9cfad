//! Plays the script of one case on one side.

use std::collections::BTreeSet;
use std::sync::mpsc::{self, Sender};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::case::{Case, Side, Step};
use super::pods::{PodRecord, State};
use super::stage::{Stage, rack_of};
use crate::api::text;
use crate::environment::{TIMEOUT, wait_for};
use crate::landing::objects::{items, merged};

/// All runs poll at the same time, which takes CPU time from the clusters.
const STATUS_PAUSE: Duration = Duration::from_millis(700);
/// How often a run that waits for pods checks whether its Job has ended instead.
const END_CHECK_INTERVAL: Duration = Duration::from_secs(4);
/// The time in which a replacement must not start on Tidewater. It is within the grace period.
const SLOW_SHUTDOWN: Duration = Duration::from_secs(15);

/// A request to let a pod exit while the agents are down.
pub struct UnseenExit {
    pub pod: PodRecord,
    pub code: i32,
    pub done: Sender<()>,
}

pub struct Run<'a> {
    stage: &'a Stage<'a>,
    case: &'a Case,
    side: Side,
    node_group: String,
    /// The agents are not restarted as long as a run has this.
    outage: Option<Sender<UnseenExit>>,
}

impl<'a> Run<'a> {
    pub fn new(stage: &'a Stage<'a>, case: &'a Case, side: Side, outage: Option<Sender<UnseenExit>>) -> Self {
        Self { stage, case, side, node_group: case.node_group(side), outage }
    }

    /// Runs the Job to its end. Returns all that is compared.
    pub fn finish(mut self) -> anyhow::Result<Value> {
        let case = self.case;
        self.stage.submit(self.side, case, &self.node_group)?;
        for (number, step) in case.script.iter().enumerate() {
            self.play(step).with_context(|| format!("step {number}, {step:?}"))?;
        }
        let status = self.until_status("the Job's end", |_| false)?;
        let pods = self.pods();
        ensure!(self.side == Side::Kubernetes || !pods.iter().any(PodRecord::is_alive), "pods outlive their Job");
        Ok(merged(status.as_ref().map_or(json!({"isDeleted": true}), summary), work(&pods)))
    }

    fn play(&mut self, step: &Step) -> anyhow::Result<()> {
        let stage = self.stage;
        let name = self.case.name.as_str();
        match *step {
            Step::Exit(index, code) => self.running_pod(index)?.map_or(Ok(()), |pod| stage.exit(&pod, code)),
            Step::ExitUnseen(index, code) => self.running_pod(index)?.map_or(Ok(()), |pod| self.exit_unseen(pod, code)),
            Step::Evict(index) => {
                let pods = Vec::from_iter(self.running_pod(index)?);
                pods.iter().try_for_each(|pod| stage.evict(pod))?;
                self.until_ended(&pods)
            }
            Step::EvictSlowly(index) => self.evict_slowly(index),
            Step::Settle { running, succeeded } => self.settle(running, succeeded),
            Step::SetSuspend(suspend) => stage.patch(self.side, name, json!({"spec": {"suspend": suspend}})),
            Step::Suspended => self.until_suspended(),
            Step::Run(ref other) => self.run_other(other),
            Step::Expire => wait_for("its deletion", TIMEOUT, || Ok(self.next_status()?.is_none().then_some(()))),
            Step::Preempt | Step::Hold | Step::Move if self.side == Side::Kubernetes => Ok(()),
            Step::Preempt => {
                let priority = json!({"metadata": {"annotations": {"tidewater.dev/priority": "10"}}});
                self.run_other(&Case::new(&format!("urgent-{name}")).with(priority).gpus(8).succeed([0]))
            }
            Step::Hold => {
                stage.tidewater(&["hold", name])?;
                self.until_suspended()?;
                stage.tidewater(&["release", name]).map(drop)
            }
            Step::Move => {
                let pods = self.pods();
                stage.move_node(&self.node_group)?;
                self.until_ended(&pods)?;
                let has_moved = |pods: Vec<PodRecord>| pods.into_iter().find(|pod| pod.cluster == 1);
                self.until_pods("a pod in the second cluster", has_moved).map(drop)
            }
        }
    }

    fn exit_unseen(&mut self, pod: PodRecord, code: i32) -> anyhow::Result<()> {
        let Some(outage) = self.outage.take() else { return self.stage.exit(&pod, code) };
        let (done, restarted) = mpsc::channel();
        outage.send(UnseenExit { pod, code, done })?;
        drop(outage);
        Ok(restarted.recv()?)
    }

    fn evict_slowly(&self, index: u32) -> anyhow::Result<()> {
        let pods = &self.stage.pods;
        let pod = self.running_pod(index)?.context("the Job has ended")?;
        pods.change(&pod.uid, State::Running, |pod| pod.ignores_sigterm = true);
        self.stage.evict(&pod)?;
        wait_for("its deletion", TIMEOUT, || Ok(pods.get(&pod.uid).filter(|pod| pod.state == State::Terminating)))?;
        match self.side {
            Side::Kubernetes => drop(self.running_pod(index)?),
            Side::Tidewater => std::thread::sleep(SLOW_SHUTDOWN),
        }
        pods.change(&pod.uid, State::Terminating, |pod| pod.ignores_sigterm = false);
        Ok(())
    }

    fn settle(&self, running: u32, succeeded: u32) -> anyhow::Result<()> {
        self.until_pods("its pods", |pods| {
            let states = pods.iter().filter(|pod| pod.is_alive()).map(|pod| pod.state);
            states.eq((0..running).map(|_| State::Running)).then_some(())
        })?;
        let counts = [("active", running), ("ready", running), ("succeeded", succeeded)];
        let agrees = |status: &Value| counts.iter().all(|&(field, wanted)| count(status, field) == u64::from(wanted));
        self.until_status("its status", agrees).map(drop)
    }

    fn run_other(&self, case: &Case) -> anyhow::Result<()> {
        let run = Run { node_group: self.node_group.clone(), ..Run::new(self.stage, case, self.side, None) };
        let result = run.finish().with_context(|| self.stage.diagnose(case))?;
        ensure!(result["hasCompletionTime"] == true, "{} did not complete: {result}", case.name);
        Ok(())
    }

    fn until_suspended(&self) -> anyhow::Result<()> {
        self.until_status("its suspension", |status| is_true(status, "Suspended") && count(status, "active") == 0)?;
        self.until_ended(&self.pods())
    }

    fn pods(&self) -> Vec<PodRecord> {
        self.stage.pods.of(self.side, &self.case.name)
    }

    fn running_pod(&self, index: u32) -> anyhow::Result<Option<PodRecord>> {
        let matches = |pod: &PodRecord| pod.state == State::Running && pod.index.is_none_or(|own| own == index);
        self.until_pods("its pod", |pods| pods.into_iter().find(matches))
    }

    fn until_ended(&self, pods: &[PodRecord]) -> anyhow::Result<()> {
        let has_ended = |pod: &PodRecord| self.stage.pods.get(&pod.uid).is_some_and(|pod| !pod.is_alive());
        wait_for("the end of its pods", TIMEOUT, || Ok(pods.iter().all(has_ended).then_some(())))
    }

    /// Waits until `find` returns a value. Returns `None` if the Job ends first.
    fn until_pods<T>(&self, what: &str, find: impl Fn(Vec<PodRecord>) -> Option<T>) -> anyhow::Result<Option<T>> {
        let mut checked = Instant::now();
        wait_for(what, TIMEOUT, || match find(self.pods()) {
            Some(found) => Ok(Some(Some(found))),
            None if checked.elapsed() < END_CHECK_INTERVAL => Ok(None),
            None => {
                checked = Instant::now();
                Ok(self.stage.status(self.side, &self.case.name)?.as_ref().is_none_or(has_ended).then_some(None))
            }
        })
    }

    /// Waits until the status is as wanted, or the Job has ended.
    fn until_status(&self, what: &str, is_wanted: impl Fn(&Value) -> bool) -> anyhow::Result<Option<Value>> {
        let mut last = None;
        wait_for(what, TIMEOUT, || {
            last = self.next_status()?;
            Ok(last.as_ref().is_none_or(|status| has_ended(status) || is_wanted(status)).then_some(()))
        })
        .with_context(|| format!("the status is {}", json!(last)))?;
        Ok(last)
    }

    fn next_status(&self) -> anyhow::Result<Option<Value>> {
        std::thread::sleep(STATUS_PAUSE);
        self.stage.status(self.side, &self.case.name)
    }
}

pub fn count(status: &Value, field: &str) -> u64 {
    status[field].as_u64().unwrap_or(0)
}

fn is_true(status: &Value, name: &str) -> bool {
    items(&status["conditions"]).iter().any(|condition| condition["type"] == name && condition["status"] == "True")
}

fn has_ended(status: &Value) -> bool {
    is_true(status, "Complete") || is_true(status, "Failed")
}

/// Returns a final status without its messages and the values of its times.
fn summary(status: &Value) -> Value {
    let describe = |condition: &Value| {
        format!("{}={} {}", text(&condition["type"]), text(&condition["status"]), text(&condition["reason"]))
    };
    let mut summary = json!({
        "conditions": BTreeSet::from_iter(items(&status["conditions"]).iter().map(describe)),
        "completedIndexes": status["completedIndexes"],
        "failedIndexes": status["failedIndexes"],
        "hasStartTime": status["startTime"].is_string(),
        "hasCompletionTime": status["completionTime"].is_string(),
    });
    for field in ["active", "ready", "terminating", "succeeded", "failed"] {
        summary[field] = json!(count(status, field));
    }
    summary
}

/// Returns what the kubelets saw. An index is listed each time that it has succeeded.
fn work(pods: &[PodRecord]) -> Value {
    let succeeded = || pods.iter().filter(|pod| pod.state == State::Exited(0));
    let mut finished: Vec<_> = succeeded().map(|pod| &pod.identity).collect();
    finished.sort();
    let crashes = pods.iter().map(|pod| pod.restarts + u32::from(matches!(pod.state, State::Exited(1..))));
    json!({
        "finished": finished,
        "crashes": crashes.sum::<u32>(),
        "racks": BTreeSet::from_iter(succeeded().map(|pod| rack_of(&pod.node))).len(),
        "hasOverlap": pods.iter().any(|pod| pod.overlapped),
    })
}
