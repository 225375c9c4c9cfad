//! Follows an attempt whose objects exist until it ends, and reports its progress.

use std::time::Duration;

use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use tokio::sync::watch;
use tokio::time::Instant;

use super::super::failure::{failed, names_missing_object};
use super::super::kinds::Manifest;
use super::super::manifests::Manifests;
use super::super::ownership::retain_own_pods;
use super::super::progress::{self, Progress};
use super::super::seen::{AttemptObjects, ObservedObject};
use super::context::AttemptContext;
use super::objects::{deleted_by_others, find};
use super::obstacles::PodObstacles;

/// The shortest time between two reports on what an attempt waits for. The pods of a gang of
/// thousands start one by one.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The time between two requests for objects that no watch has reported. The watches of a busy API
/// server lag by seconds for all attempts that are being launched, and requests for each of them
/// would slow it down further.
const FIND_INTERVAL: Duration = Duration::from_secs(5);
/// The time between two checks whether all guards have their leases.
const GUARD_INTERVAL: Duration = Duration::from_secs(1);
/// How long an attempt waits for an object that its pods use, such as a Secret. Somebody may be creating it.
const MISSING_OBJECT_PATIENCE: Duration = Duration::from_secs(60);
/// Changes within this time are handled together.
const SETTLE_TIME: Duration = Duration::from_millis(20);

/// Follows an attempt until it ends. Returns its final state.
pub(super) async fn follow(context: &AttemptContext, manifests: &Manifests) -> AttemptState {
    let settings = &context.shared.settings;
    let mut follower = Follower {
        context,
        manifests,
        changes: context.shared.seen.changes(context.attempt),
        was_up: false,
        stuck: None,
        last_report: None,
        last_find: Instant::now(),
        obstacles: PodObstacles::new(settings.look_every),
    };
    loop {
        let pause = match follower.check().await {
            Ok(pause) => pause,
            Err(state) => return state,
        };
        let _ = tokio::time::timeout(pause, follower.changes.changed()).await;
        tokio::time::sleep(SETTLE_TIME).await;
    }
}

struct Follower<'a> {
    context: &'a AttemptContext,
    manifests: &'a Manifests,
    changes: watch::Receiver<u64>,
    /// True once all members were up.
    was_up: bool,
    /// The class and the start of a wait that may never end.
    stuck: Option<(FailureClass, Instant)>,
    last_report: Option<Instant>,
    last_find: Instant,
    obstacles: PodObstacles,
}

impl Follower<'_> {
    /// Checks and reports the progress. Returns when to check again if nothing changes. The error
    /// is the final state.
    async fn check(&mut self) -> Result<Duration, AttemptState> {
        let (context, manifests) = (self.context, self.manifests);
        self.changes.borrow_and_update();
        let mut pause = context.shared.settings.look_every;
        let objects = self.objects(&mut pause).await?;
        match progress::of(manifests, &objects) {
            Progress::Ended(state) => return Err(state),
            Progress::Running => match guards_without_lease(context, manifests, &objects) {
                Some(waiting_for) if !self.was_up => {
                    pause = GUARD_INTERVAL;
                    context.report_waiting(waiting_for).await;
                }
                _ => {
                    self.was_up = true;
                    context.report_change(AttemptState::Running).await;
                }
            },
            // The framework replaces members that are lost later, or ends.
            Progress::Starting { .. } if self.was_up => {}
            Progress::Starting { waiting_for, stuck } => {
                let wait = self.wait(waiting_for, stuck, &objects).await?;
                pause = pause.min(wait);
            }
        }
        Ok(pause)
    }

    /// Returns the attempt's objects. Requests those that no watch has reported now and then.
    async fn objects(&mut self, pause: &mut Duration) -> Result<AttemptObjects, AttemptState> {
        let (seen, attempt) = (&self.context.shared.seen, self.context.attempt);
        let own_objects = || {
            let mut objects = seen.objects(attempt);
            retain_own_pods(self.manifests, &mut objects);
            objects
        };
        let objects = own_objects();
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
            let found = find(self.context, &self.manifests.namespace, manifest).await?;
            let found = found.ok_or_else(|| {
                self.context.note_deletion();
                deleted_by_others(manifest)
            })?;
            if let Some(thing) = ObservedObject::looked_at(manifest.kind, found) {
                seen.put(attempt, thing);
            }
        }
        Ok(own_objects())
    }

    /// Reports what the attempt waits for. The error is the final state of an attempt that was
    /// stuck for too long.
    async fn wait(
        &mut self,
        mut waiting_for: String,
        mut stuck: Option<FailureClass>,
        objects: &AttemptObjects,
    ) -> Result<Duration, AttemptState> {
        for obstacle in self.obstacles.find(self.context, self.manifests, objects).await {
            waiting_for = format!("{waiting_for}: {}", obstacle.message);
            stuck = Some(obstacle.class);
        }
        self.stuck = stuck.map(|class| match self.stuck {
            Some((before, since)) if before == class => (class, since),
            _ => (class, Instant::now()),
        });
        let (mut patience, is_missing) =
            (self.context.shared.settings.start_patience, names_missing_object(&waiting_for));
        if is_missing {
            patience = patience.min(MISSING_OBJECT_PATIENCE);
        }
        let mut pause = Duration::MAX;
        if let Some((class, since)) = self.stuck {
            if since.elapsed() >= patience {
                let message = format!("was stuck for {} s: {waiting_for}", patience.as_secs());
                return Err(if is_missing { AttemptState::missing_object(&message) } else { failed(class, message) });
            }
            pause = patience.saturating_sub(since.elapsed());
        }
        if self.last_report.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
            self.last_report = Some(Instant::now());
            self.context.report_waiting(waiting_for).await;
        } else {
            pause = pause.min(REPORT_INTERVAL);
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
