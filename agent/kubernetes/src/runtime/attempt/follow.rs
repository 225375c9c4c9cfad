//! Follows an attempt whose objects exist until it ends, and reports its progress.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use protocol::control::AttemptState;
use tokio::sync::watch;
use tokio::time::Instant;

use super::super::defined::waits::Observed;
use super::super::defined::{self, Defined};
use super::super::departed::DepartedPod;
use super::super::gang::{Gang, MemberRole};
use super::super::kinds::Manifest;
use super::super::manifests::Manifests;
use super::super::nodes::{INTERRUPTION_INTERVAL, NodeTroubles};
use super::super::observed::{AttemptObjects, ObservedObject};
use super::super::pod_wait::Patience;
use super::super::pods::{group_of, has_ended, node_of, phase};
use super::super::progress::{self, Progress};
use super::super::refusal::{self, RefusalClock};
use super::super::run_policy::{self, slots};
use super::super::verdict::{Evidence, Verdict};
use super::super::waits::{self, Wait};
use super::context::AttemptContext;
use super::job_progress;
use super::lineage::own_objects;
use super::objects::{deleted_by_others, find};
use super::obstacles::PodObstacles;
use super::wait_clock::WaitClock;
use crate::kube::NodeHealth;

/// The shortest time between two reports on what an attempt waits for. The pods of a gang of
/// thousands start one by one.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The time between two requests for objects that no watch has reported. The watches of a busy API
/// server lag by seconds for all attempts that are being launched, and requests for each of them
/// would slow it down further.
const FIND_INTERVAL: Duration = Duration::from_secs(5);
/// The time between two checks whether all guards have their leases.
const GUARD_INTERVAL: Duration = Duration::from_secs(1);
/// Changes within this time are handled together.
const SETTLE_TIME: Duration = Duration::from_millis(20);
/// How long after its launch an incomplete gang has no work to lose. A Spark driver may do much before it asks for
/// executors.
const FRESH_TIME: Duration = Duration::from_secs(120);

/// Follows an attempt until it ends.
pub(super) async fn follow(context: &AttemptContext, manifests: &Manifests, gang: &Gang) -> Verdict {
    let settings = &context.shared.settings;
    let mut follower = Follower {
        context,
        manifests,
        gang,
        changes: context.shared.seen.changes(context.attempt),
        was_up: false,
        began: Instant::now(),
        refusals: RefusalClock::default(),
        clock: WaitClock::default(),
        last_report: None,
        last_find: Instant::now(),
        obstacles: PodObstacles::new(settings.look_every),
    };
    loop {
        let pause = match follower.check().await {
            Ok(pause) => pause,
            Err(verdict) => return verdict,
        };
        let _ = tokio::time::timeout(pause, follower.changes.changed()).await;
        tokio::time::sleep(SETTLE_TIME).await;
    }
}

struct Follower<'a> {
    context: &'a AttemptContext,
    manifests: &'a Manifests,
    gang: &'a Gang,
    changes: watch::Receiver<u64>,
    /// True once all members were up.
    was_up: bool,
    began: Instant,
    refusals: RefusalClock,
    clock: WaitClock,
    last_report: Option<Instant>,
    last_find: Instant,
    obstacles: PodObstacles,
}

impl Follower<'_> {
    /// Checks and reports the progress. Returns when to check again if nothing changes. The error
    /// is the verdict on an attempt that has ended.
    async fn check(&mut self) -> Result<Duration, Verdict> {
        let context = self.context;
        let settings = &context.shared.settings;
        self.changes.borrow_and_update();
        let mut pause = settings.look_every;
        let objects = self.objects(&mut pause).await?;
        let progress = self.progress(&objects);
        if let Progress::Ended(state) = &progress
            && (*state == AttemptState::Succeeded || progress::has_exceeded_deadline(&objects))
        {
            return Err(state.clone().into());
        }
        let nodes = self.node_troubles(&objects).await;
        if nodes.values().any(|health| *health == NodeHealth::Draining) {
            pause = pause.min(INTERRUPTION_INTERVAL);
        }
        let evidence =
            Evidence { gang: self.gang, objects: &objects, nodes: &nodes, max_age: settings.verdict_patience };
        if let Some(state) = evidence.interruption() {
            return Err(state.into());
        }
        if !self.was_up {
            pause = pause.min(self.check_refusals(&objects)?);
        }
        match progress {
            Progress::Ended(failure) => {
                if let Some(rules) = self.gang.independent_job() {
                    return Err(Box::pin(job_progress::judge(context, self.manifests, rules, &failure)).await.into());
                }
                // A Job can't replace a pod that its kubelet has rejected, but the next attempt can avoid that node.
                let mut rejected = refusal::refused_pods(&objects, &[]);
                rejected.retain(|pod| self.gang.is_batch && pod.is_final());
                let refusal = rejected.first().map(|first| refusal::failure(first, &rejected).into());
                return Err(refusal.unwrap_or_else(|| evidence.judge(&failure)));
            }
            Progress::Running if !self.was_up => match guards_without_lease(context, self.manifests, &objects) {
                Some(waiting_for) => {
                    context.report_waiting(waiting_for).await;
                    pause = GUARD_INTERVAL;
                }
                None => self.was_up = true,
            },
            Progress::Running | Progress::Starting => {}
        }
        Ok(pause.min(self.wait(&evidence).await?))
    }

    fn progress(&self, objects: &AttemptObjects) -> Progress {
        let Some(defined) = self.manifests.defined.as_deref() else { return progress::of(self.manifests, objects) };
        match defined::outcome::of(defined, self.manifests, objects, self.context.shared.settings.verdict_patience) {
            Some(state) => Progress::Ended(state),
            None if self.was_up
                || self
                    .waits_of_defined(defined, objects, &NodeTroubles::new())
                    .iter()
                    .all(|wait| self.can_skip(wait)) =>
            {
                Progress::Running
            }
            None => Progress::Starting,
        }
    }

    /// Returns true for a wait that an attempt which was running under an earlier agent would not report.
    fn can_skip(&self, wait: &Wait) -> bool {
        wait.is_start_only && self.context.was_taken_over()
    }

    fn waits_of_defined(&self, defined: &Defined, objects: &AttemptObjects, nodes: &NodeTroubles) -> Vec<Wait> {
        let is_established = self.was_up || self.context.was_taken_over();
        let has_unconfirmed_pods = !self.unconfirmed_predecessors(objects).is_empty();
        Observed { defined, manifests: self.manifests, objects, nodes, is_established, has_unconfirmed_pods }.waits()
    }

    /// Returns true if withdrawing the gang could lose work.
    fn may_have_worked(&self, objects: &AttemptObjects) -> bool {
        self.was_up
            || self.context.was_taken_over()
            || self.began.elapsed() > FRESH_TIME
            || objects.pods.values().any(|pod| phase(pod) == "Succeeded")
    }

    /// Returns the time until a refused member ends the attempt. The error is the verdict once one does.
    fn check_refusals(&mut self, objects: &AttemptObjects) -> Result<Duration, Verdict> {
        let mut refused = refusal::refused_pods(objects, &self.manifests.unpinned);
        if self.may_have_worked(objects) {
            // The gate recreates the others.
            refused.retain(|refused| group_of(refused.pod).is_some_and(|group| !self.gang.gets_later_pods(group)));
        }
        let times_left =
            self.refusals.update(&refused, self.context.shared.settings.refusal_patience(), Instant::now());
        match refused.iter().zip(times_left).min_by_key(|(_, left)| *left) {
            Some((first, Duration::ZERO)) => {
                Err(Verdict { was_stuck: true, ..refusal::failure(first, &refused).into() })
            }
            Some((_, left)) => Ok(left),
            None => Ok(Duration::MAX),
        }
    }

    /// Returns the troubles of the nodes whose members are at work, or have just ended the attempt.
    async fn node_troubles(&self, objects: &AttemptObjects) -> NodeTroubles {
        let matters = |pod: &&Pod| match self.gang.role_of(pod) {
            Some(MemberRole::Essential) if self.gang.independent_job().is_none() => phase(pod) != "Succeeded",
            Some(_) => !has_ended(pod),
            None => false,
        };
        let shared = &self.context.shared;
        let predecessors = self.unconfirmed_predecessors(objects);
        let names = objects.pods.values().filter(matters).filter_map(node_of);
        let names = names.chain(predecessors.iter().map(|pod| pod.node.as_str())).collect();
        shared.nodes.troubles(&shared.api, names).await
    }

    /// Returns the pods whose replacements the gate holds back.
    fn unconfirmed_predecessors(&self, objects: &AttemptObjects) -> Vec<DepartedPod> {
        let is_defined_job = self.manifests.defined.as_ref().is_some_and(|defined| !defined.is_serving());
        match is_defined_job || self.gang.independent_job().is_some() {
            true => slots::unconfirmed(objects.pods.values(), self.context.shared.seen.departed(self.context.attempt)),
            false => vec![],
        }
    }

    /// Returns the attempt's objects. Requests those that no watch has reported now and then.
    async fn objects(&mut self, pause: &mut Duration) -> Result<AttemptObjects, AttemptState> {
        let (seen, attempt) = (&self.context.shared.seen, self.context.attempt);
        let context = self.context;
        let manifests = self.manifests;
        let own_objects = || context.read("reading the owners of its pods", || own_objects(context, manifests));
        let objects = own_objects().await?;
        let unseen: Vec<&Manifest> = self.manifests.owners().filter(|m| !objects.has(m.kind, &m.name)).collect();
        if unseen.is_empty() {
            return Ok(objects);
        }
        *pause = FIND_INTERVAL.min(*pause);
        if self.last_find.elapsed() < FIND_INTERVAL {
            return Ok(objects);
        }
        self.last_find = Instant::now();
        for manifest in unseen {
            let found = find(self.context, self.manifests, manifest).await?;
            let found = found.ok_or_else(|| {
                self.context.note_deletion();
                deleted_by_others(manifest)
            })?;
            if let Some(thing) = ObservedObject::looked_at(manifest.kind, found) {
                seen.put(attempt, thing);
            }
        }
        own_objects().await
    }

    /// Reports what the attempt waits for, or that it runs. The error is the verdict on an attempt that was stuck
    /// for too long.
    async fn wait(&mut self, evidence: &Evidence<'_>) -> Result<Duration, Verdict> {
        let context = self.context;
        let settings = &context.shared.settings;
        let independent = self.gang.independent_job();
        let defined = self.manifests.defined.as_deref();
        let mut waits = match (independent, defined) {
            (Some(rules), _) => {
                let predecessors = self.unconfirmed_predecessors(evidence.objects);
                run_policy::waits::of(rules, self.manifests, evidence.objects, evidence.nodes, &predecessors)
            }
            (None, Some(defined)) => self.waits_of_defined(defined, evidence.objects, evidence.nodes),
            (None, None) => waits::of(self.manifests, self.gang, evidence.objects, evidence.nodes),
        };
        if let Some(rules) = &self.gang.job {
            run_policy::waits::allow_restarts(&mut waits, rules);
        }
        if self.was_up {
            waits::retain_later_waits(&mut waits);
        }
        self.obstacles.explain(context, self.manifests, evidence.objects, &mut waits).await;
        if !self.may_have_worked(evidence.objects) {
            waits::limit_partial_start(&mut waits, self.gang, evidence.objects);
        }
        // An attempt that was taken over may have been running for days.
        if defined.is_none() && (self.was_up || context.was_taken_over()) {
            match independent {
                Some(rules) => run_policy::waits::weigh_limits(&mut waits, rules, evidence.objects, evidence.nodes),
                None => waits::lift_needless_limits(&mut waits, self.gang, evidence.objects),
            }
        }
        if self.was_up && self.gang.has_idle_timeout {
            // Reporting these would suspend the only limit that they have.
            waits.retain(|wait| wait.limit.is_some());
        }
        let now = Instant::now();
        self.clock.update(&waits, now);
        let mut pause = match self.clock.next_overdue(&waits, settings, now) {
            Some((overdue, Duration::ZERO)) if overdue.is_member_failure() && independent.is_none() => {
                return Err(evidence.judge(&overdue.failure()));
            }
            Some((overdue, Duration::ZERO)) => return Err(Verdict { was_stuck: true, ..overdue.failure().into() }),
            Some((_, left)) => left,
            None => Duration::MAX,
        };
        // Pods come and go in a healthy attempt too, so waits without an error are shown only once they last.
        let is_notable =
            |wait: &Wait| wait.patience() == Some(Patience::Error) || self.clock.age(wait, now) >= settings.look_every;
        if self.was_up && !waits.iter().any(is_notable) {
            context.report_change(AttemptState::Running).await;
        } else if self.last_report.is_some_and(|at| at.elapsed() < REPORT_INTERVAL) {
            pause = pause.min(REPORT_INTERVAL);
        } else if !waits.is_empty() {
            self.last_report = Some(now);
            context.report_waiting(waits::summary(&waits)).await;
        }
        Ok(pause)
    }
}

/// Returns what an attempt waits for whose guards run without a lease. A guard that can't reach the
/// agent does not start its program.
fn guards_without_lease(context: &AttemptContext, manifests: &Manifests, objects: &AttemptObjects) -> Option<String> {
    let with_lease = context.shared.guard_leases.count(context.attempt)?;
    let running = progress::running_guards(manifests, objects);
    (with_lease < running).then(|| format!("permission to start: {with_lease} of {running} guards in its pods have it"))
}
