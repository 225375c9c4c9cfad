//! Looks at an attempt whenever its objects change, has it judged, and reports its progress.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use protocol::control::AttemptState;
use tokio::sync::watch;
use tokio::time::Instant;

use super::job_progress;
use super::obstacles::PodObstacles;
use super::own_pods::own_objects;
use crate::kube::NodeHealth;
use crate::runtime::attempt::launch::create::{deleted_by_others, find};
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::judge::observation::Observation;
use crate::runtime::judge::progress::{self, Progress, judge_progress};
use crate::runtime::judge::verdict::{Evidence, Verdict};
use crate::runtime::judge::wait_clock::WaitClock;
use crate::runtime::judge::waits::{self, Wait};
use crate::runtime::kinds;
use crate::runtime::kinds::hook::Hook;
use crate::runtime::layout::gang::{Gang, MemberRole};
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::departed::DepartedPod;
use crate::runtime::objects::kind::Manifest;
use crate::runtime::objects::pod_wait::Patience;
use crate::runtime::objects::pods::{group_of, has_ended, is_terminating, node_of, phase};
use crate::runtime::observe::node_health::{INTERRUPTION_INTERVAL, NodeTroubles};
use crate::runtime::observe::refusal::{self, RefusalClock};
use crate::runtime::observe::store::{AttemptObjects, ObservedObject};
use crate::runtime::run_policy::slots;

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
pub(crate) async fn follow(context: &AttemptContext, manifests: &Manifests) -> Verdict {
    let settings = &context.shared.settings;
    let mut follower = Follower {
        context,
        manifests,
        gang: &manifests.gang,
        hook: kinds::hook_named(manifests.hook_name),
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
            Err(verdict) => {
                tracing::debug!(?verdict, "judged that the attempt has ended");
                return verdict;
            }
        };
        let _ = tokio::time::timeout(pause, follower.changes.changed()).await;
        tokio::time::sleep(SETTLE_TIME).await;
    }
}

struct Follower<'a> {
    context: &'a AttemptContext,
    manifests: &'a Manifests,
    gang: &'a Gang,
    hook: &'static dyn Hook,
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
        let mut objects = self.objects(&mut pause).await?;
        if self.may_be_cleaning_up(&objects) {
            Box::pin(self.refresh_statuses(&mut objects)).await?;
        }

        // A success or a deadline is final, whatever has happened to the nodes.
        let unconfirmed = self.unconfirmed_predecessors(&objects);
        let progress = judge_progress(self.hook, &self.observation(&objects, &NodeTroubles::new(), &unconfirmed));
        if let Progress::Ended(state) = &progress
            && (*state == AttemptState::Succeeded || progress::has_exceeded_deadline(&objects))
        {
            return Err(state.clone().into());
        }

        // An eviction or a node's notice ends the attempt before any of its objects has failed.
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
                tracing::debug!(?failure, troubled_nodes = ?nodes, "looking for the cause of a failure");
                if let Some(rules) = self.gang.independent_job() {
                    return Err(Box::pin(job_progress::judge(context, self.manifests, rules, &failure)).await.into());
                }
                // A Job can't replace a pod that its kubelet has rejected, but the next attempt can avoid that node.
                let mut rejected = refusal::refused_pods(&objects, &[]);
                rejected.retain(|pod| self.gang.keeps_its_members && pod.is_final());
                let refusal = rejected.first().map(|first| refusal::failure(first, &rejected).into());
                return Err(refusal.unwrap_or_else(|| evidence.judge(&failure)));
            }
            Progress::Running if !self.was_up => match guards_without_lease(context, self.manifests, &objects) {
                Some(waiting_for) => {
                    context.report_waiting(waiting_for).await;
                    pause = GUARD_INTERVAL;
                }
                None => {
                    tracing::debug!("all members are up");
                    self.was_up = true;
                }
            },
            Progress::Running | Progress::Starting => {}
        }
        Ok(pause.min(self.wait(&evidence).await?))
    }

    fn observation<'o>(
        &'o self,
        objects: &'o AttemptObjects,
        nodes: &'o NodeTroubles,
        unconfirmed_pods: &'o [DepartedPod],
    ) -> Observation<'o> {
        Observation {
            manifests: self.manifests,
            objects,
            nodes,
            unconfirmed_pods,
            was_up: self.was_up,
            was_taken_over: self.context.was_taken_over(),
            max_incident_age: self.context.shared.settings.verdict_patience,
        }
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
                tracing::debug!(node = first.node, refused_pods = refused.len(), "withdrawing the gang for a new plan");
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
        if is_defined_job || self.gang.independent_job().is_some() {
            slots::unconfirmed(objects.pods.values(), self.context.shared.seen.departed(self.context.attempt))
        } else {
            vec![]
        }
    }

    /// Returns the attempt's objects. Requests those that no watch has reported now and then.
    async fn objects(&mut self, pause: &mut Duration) -> Result<AttemptObjects, AttemptState> {
        let seen = &self.context.shared.seen;
        let attempt = self.context.attempt;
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

    /// Returns true if a head or driver was deleted and has failed. Its operator also deletes it after a success.
    fn may_be_cleaning_up(&self, objects: &AttemptObjects) -> bool {
        if self.gang.keeps_its_members || self.manifests.defined.is_some() {
            return false;
        }
        let mut deleted = objects.pods.values().filter(|pod| is_terminating(pod) && phase(pod) == "Failed");
        deleted.any(|pod| self.gang.role_of(pod) == Some(MemberRole::Essential))
    }

    /// Reads the owners' statuses from the API server. Their watch may lag behind that of pods, and a job whose success
    /// is missed would run again.
    async fn refresh_statuses(&self, objects: &mut AttemptObjects) -> Result<(), AttemptState> {
        for manifest in self.manifests.owners() {
            if let Some(owner) = objects.owners.get_mut(&(manifest.kind, manifest.name.clone()))
                && let Some(current) = find(self.context, self.manifests, manifest).await?
            {
                owner["status"] = current.data["status"].clone();
            }
        }
        Ok(())
    }

    /// Reports what the attempt waits for, or that it runs. The error is the verdict on an attempt that was stuck
    /// for too long.
    async fn wait(&mut self, evidence: &Evidence<'_>) -> Result<Duration, Verdict> {
        let context = self.context;
        let settings = &context.shared.settings;
        let independent = self.gang.independent_job();
        let unconfirmed = self.unconfirmed_predecessors(evidence.objects);
        let mut waits = self.hook.waits(&self.observation(evidence.objects, evidence.nodes, &unconfirmed));
        if self.was_up {
            waits::retain_later_waits(&mut waits);
        }
        self.obstacles.explain(context, self.manifests, evidence.objects, &mut waits).await;
        if !self.may_have_worked(evidence.objects) {
            waits::limit_partial_start(&mut waits, self.gang, evidence.objects);
        }
        // An attempt that was taken over may have been running for days.
        let observation = self.observation(evidence.objects, evidence.nodes, &unconfirmed);
        if observation.is_established() {
            self.hook.relax_limits(&observation, &mut waits);
        }
        if self.was_up && self.gang.has_idle_timeout {
            // Reporting these would suspend the only limit that they have.
            waits.retain(|wait| wait.limit.is_some());
        }

        // The first wait that reaches its limit ends the attempt.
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
    (with_lease < running).then(|| format!("permission to start: {with_lease} of {running} containers have it"))
}
