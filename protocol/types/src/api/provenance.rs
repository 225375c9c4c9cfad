//! The facts about a workload's program and run that the CLI and the console both show.

use std::time::{Duration, SystemTime};

use super::{Metadata, WorkloadObject, WorkloadStatus};
use crate::workload::{AwaitedOutcome, SpecChanges};

/// The annotation with the git commit of a workload's code. It ends with `-dirty` if the code differs from that commit.
pub const COMMIT_ANNOTATION: &str = "tidewater.dev/git-commit";

impl Metadata {
    /// Records the commit of new code. That of the earlier code no longer holds.
    pub fn note_commit(&mut self, changes: &SpecChanges) {
        if changes.code.is_some() {
            self.set_commit(changes.commit.as_deref());
        }
    }

    /// Sets or removes [`COMMIT_ANNOTATION`].
    pub fn set_commit(&mut self, commit: Option<&str>) {
        match commit {
            Some(commit) => self.annotations.insert(COMMIT_ANNOTATION.into(), commit.into()),
            None => self.annotations.remove(COMMIT_ANNOTATION),
        };
    }
}

impl WorkloadObject {
    /// Returns headings such as `Command` and `Variables`, each with at least one value.
    pub fn provenance(&self) -> Vec<(&'static str, Vec<String>)> {
        let mut spec = self.spec.clone();
        let task = self.status.as_ref().and_then(|status| status.task_of.as_ref());
        if let Some(task) = task {
            spec.set_parameters(&task.parameters);
        }
        let pair = |(name, value): (&String, &String)| format!("{name}={value}");
        let mut commands = vec![];
        let mut images = vec![];
        let mut variables = Vec::from_iter(spec.env.iter().map(pair));
        for program in spec.programs() {
            commands.extend(Some(program.command).filter(|command| !command.is_empty()));
            images.extend(program.image);
            variables.extend(program.variables);
        }
        commands.dedup();
        images.dedup();
        variables.sort();
        variables.dedup();
        let commit = match task {
            Some(task) => task.commit.as_ref(),
            None => self.metadata.annotations.get(COMMIT_ANNOTATION),
        };
        let dependencies = spec.depends_on.iter().map(|dependency| match dependency.outcome {
            AwaitedOutcome::Success => dependency.workload.to_string(),
            AwaitedOutcome::Any => format!("{} (any outcome)", dependency.workload),
        });
        let mut facts = vec![
            ("User", Vec::from_iter(self.status.as_ref().and_then(|status| status.submitted_by.clone()))),
            ("Command", commands),
            ("Setup", Vec::from_iter(spec.setup)),
            ("Image", images),
            ("Code", Vec::from_iter(spec.code)),
            ("Commit", Vec::from_iter(commit.map(|commit| commit.replace("-dirty", " with uncommitted changes")))),
            ("Directory", Vec::from_iter(spec.working_dir)),
            ("Variables", variables),
            ("Labels", self.metadata.labels.iter().map(pair).collect()),
            ("Depends on", dependencies.collect()),
        ];
        facts.retain(|(_, values)| !values.is_empty());
        facts
    }
}

impl WorkloadStatus {
    /// Returns how long its attempts have run together, or for an array the time since its first task started. `None`
    /// if nothing has run.
    pub fn run_time(&self, now: SystemTime) -> Option<Duration> {
        let between = |start: Option<&String>, end: Option<&String>| {
            let start = humantime::parse_rfc3339(start?).ok()?;
            let end = end.map_or(Ok(now), |end| humantime::parse_rfc3339(end)).ok()?;
            Some(end.duration_since(start).unwrap_or_default())
        };
        if let Some(tasks) = &self.tasks {
            let start = self.timeline.iter().find(|moment| moment.phase == "Running")?;
            let end = self.timeline.last().filter(|_| tasks.queued + tasks.running == 0);
            return between(Some(&start.at), end.map(|moment| &moment.at));
        }
        let runs = self.attempts.iter().filter_map(|attempt| {
            // A short program can exit before its agent has seen it running.
            let start = attempt.running_at.as_ref().or(attempt.exit_code.and(attempt.ended_at.as_ref()));
            between(start, attempt.ended_at.as_ref())
        });
        runs.reduce(Duration::saturating_add)
    }
}
