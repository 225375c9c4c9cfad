//! Validation of specifications.

use std::collections::BTreeSet;
use std::fmt::{self, Display};

use super::{
    GroupSpec, HeadSpec, MAX_DATA, MAX_DEPENDENCIES, MAX_GRACE_PERIOD, MAX_GROUPS, MAX_MEMBERS, MAX_TEXT,
    MIN_FAILOVER_AFTER, MIN_IDLE_TIMEOUT, OnClusterLoss, SpecError, WorkloadSpec, is_fixed,
};
use crate::resources::Span;

impl WorkloadSpec {
    /// Returns all errors, each with its field. A specification without errors can be accepted.
    pub fn problems(&self) -> Vec<SpecError> {
        let mut found = Vec::new();
        let mut bad = |field: String, problem: String| found.push(SpecError { field, problem });
        if let Err(e) = self.framework() {
            // A manifest reports all its errors, not only the first.
            let native =
                self.manifest.as_ref().map(|manifest| manifest.problems_with(&self.objects)).unwrap_or_default();
            if native.contains(&e) {
                return native;
            }
            bad(e.field, e.problem);
            return found;
        }
        self.check_texts(&mut bad);
        let leaves_code = |folder: &str| folder.starts_with('/') || folder.split('/').any(|step| step == "..");
        if self.folder_in_code().is_some_and(leaves_code) {
            bad("spec.workingDir".into(), "with spec.code, write a relative path within the code, such as src".into());
        }
        self.check_setup(&mut bad);
        if self.code.as_deref() == Some("") {
            bad("spec.code".into(), "it is empty: name a directory, such as .".into());
        }
        for name in self.env.keys() {
            if name.is_empty() || name.contains(['=', '\0']) {
                bad(format!("spec.env[{name:?}]"), "the name of a variable must not be empty or contain '='".into());
            }
        }
        self.check_times(&mut bad);
        self.check_dependencies(&mut bad);
        self.check_array(&mut bad);
        self.check_schedule(&mut bad);
        self.check_data(&mut bad);
        self.check_companions(&mut bad);
        self.check_clusters(&mut bad);
        self.check_topology(&mut bad);
        self.check_secrets(&mut bad);
        self.check_tokens(&mut bad);
        self.check_volumes(&mut bad);
        self.check_pod_template(&mut bad);
        let Some((hook, section)) = self.section_hook().zip(self.section()) else {
            self.check_native(&mut bad);
            return found;
        };
        hook.check_section(self, &mut bad);
        if let Some((name, head)) = section.head {
            check_head(format_args!("{}.{name}", section.field), head, &mut bad);
        }
        let groups = section.groups;
        let at = section.groups_field.path;
        if groups.len() > MAX_GROUPS {
            bad(at.into(), format!("{} groups; at most {MAX_GROUPS} are allowed", groups.len()));
        }
        let mut names = BTreeSet::new();
        let mut members = 0u64;
        for (i, group) in groups.iter().enumerate() {
            let place = section.groups_field.entry(i);
            members += u64::from(group.most());
            if !names.insert(&group.name) || is_fixed(&group.name) {
                bad(
                    format!("{place}.name"),
                    format!("the name {} is already used: each group needs its own", group.name),
                );
            }
            check_group(&place, group, &mut bad);
            if group.is_elastic() {
                check_elastic(&place, group, section.why_not_elastic, &mut bad);
            }
        }
        if members > u64::from(MAX_MEMBERS) {
            bad(at.into(), format!("{members} members in total; at most {MAX_MEMBERS} are allowed"));
        }
        found
    }

    /// Validates a manifest. Its content was already parsed; the limits on its size are those of
    /// all workloads.
    fn check_native(&self, bad: &mut impl FnMut(String, String)) {
        let Some(manifest) = &self.manifest else { return };
        for SpecError { field, problem } in manifest.problems() {
            bad(field, problem);
        }
        let groups = manifest.gang().map(|gang| gang.groups.as_slice()).unwrap_or_default();
        let members: u64 = groups.iter().map(|group| u64::from(group.count)).sum();
        if groups.len() > MAX_GROUPS {
            bad("spec.manifest".into(), format!("{} groups; at most {MAX_GROUPS} are allowed", groups.len()));
        }
        if members > u64::from(MAX_MEMBERS) {
            bad("spec.manifest".into(), format!("{members} members in total; at most {MAX_MEMBERS} are allowed"));
        }
    }

    fn check_times(&self, bad: &mut impl FnMut(String, String)) {
        if self.expected_duration == Some(Span(0)) {
            bad(
                "spec.expectedDuration".into(),
                "it is 0: set the expected run time, such as 6h, or leave it out".into(),
            );
        }
        if let Some(short) = self.time_limit.filter(|limit| *limit < Span(1_000)) {
            bad(
                "spec.timeLimit".into(),
                format!("{short} is too short: set at least 1s, or leave it out for no limit"),
            );
        }
        if self.checkpoint_interval == Some(Span(0)) {
            let problem = "it is 0: set the time between checkpoints, such as 30m, or leave it out";
            bad("spec.checkpointInterval".into(), problem.into());
        }
        if let Some(long) = self.grace_period.filter(|period| *period > MAX_GRACE_PERIOD) {
            bad("spec.gracePeriod".into(), format!("{long} is too long: set at most {MAX_GRACE_PERIOD}"));
        }
        if let Some(short) = self.idle_timeout.filter(|t| *t < MIN_IDLE_TIMEOUT) {
            let problem = format!(
                "{short} is too short: set at least {MIN_IDLE_TIMEOUT}, because a program that loads its data is idle too"
            );
            bad("spec.idleTimeout".into(), problem);
        }
        let Some(after) = self.failover_after else { return };
        if self.on_cluster_loss == OnClusterLoss::Wait {
            let problem = "it applies only to failover: set onClusterLoss to failover, or leave it out";
            bad("spec.failoverAfter".into(), problem.into());
        } else if after < MIN_FAILOVER_AFTER {
            let problem = format!(
                "{after} is too short: set at least {MIN_FAILOVER_AFTER}, because an agent may restart in that time"
            );
            bad("spec.failoverAfter".into(), problem);
        }
    }

    fn check_dependencies(&self, bad: &mut impl FnMut(String, String)) {
        let all = &self.depends_on;
        if all.len() > MAX_DEPENDENCIES {
            bad("spec.dependsOn".into(), format!("{} workloads; at most {MAX_DEPENDENCIES} are allowed", all.len()));
        }
        for (i, dependency) in all.iter().enumerate() {
            if all[..i].iter().any(|other| other.workload == dependency.workload) {
                bad(format!("spec.dependsOn[{i}]"), format!("{} is listed twice: once is enough", dependency.workload));
            }
        }
    }

    fn check_data(&self, bad: &mut impl FnMut(String, String)) {
        let all = &self.data;
        if all.len() > MAX_DATA {
            bad("spec.data".into(), format!("{} data locations; at most {MAX_DATA} are allowed", all.len()));
        }
        for (i, need) in all.iter().enumerate() {
            if all[..i].iter().any(|other| other.data == need.data) {
                bad(format!("spec.data[{i}]"), format!("{} is listed twice: once is enough", need.data));
            }
        }
    }

    fn check_texts(&self, bad: &mut impl FnMut(String, String)) {
        let mut check = |field: fmt::Arguments<'_>, text: &str| {
            if text.len() > MAX_TEXT {
                bad(field.to_string(), format!("it has {} bytes; at most {MAX_TEXT} are allowed", text.len()));
            } else if text.contains('\0') {
                bad(field.to_string(), "it contains a NUL character, which a command line can't have".into());
            }
        };
        self.env.iter().for_each(|(name, value)| check(format_args!("spec.env[{name:?}]"), value));
        self.working_dir.iter().for_each(|dir| check(format_args!("spec.workingDir"), dir));
        self.setup.iter().for_each(|setup| check(format_args!("spec.setup"), setup));
        self.code.iter().for_each(|code| check(format_args!("spec.code"), code));
        if let Some(hook) = self.section_hook() {
            hook.visit_texts(self, &mut check);
        }
    }
}

fn check_head(place: impl Display, head: &HeadSpec, bad: &mut impl FnMut(String, String)) {
    if head.cpu.0 == 0 {
        bad(format!("{place}.cpu"), "it is 0: request at least 1m".into());
    }
    if head.memory.0 == 0 {
        bad(format!("{place}.memory"), "it is 0: request at least 1Mi".into());
    }
}

fn check_group(place: impl Display, group: &GroupSpec, bad: &mut impl FnMut(String, String)) {
    check_head(&place, &HeadSpec { cpu: group.cpu, memory: group.memory }, bad);
    if group.count == Some(0) {
        bad(format!("{place}.count"), "it is 0: a group has at least one member".into());
    }
    if group.gpus.0 > 1000 && !group.gpus.0.is_multiple_of(1000) {
        let problem =
            format!("{} is not a whole number of GPUs: request a whole number, or a share below 1", group.gpus);
        bad(format!("{place}.gpus"), problem);
    }
    if group.gpus.0 == 0 && !group.gpu.is_empty() {
        bad(format!("{place}.gpu"), "it lists models, but gpus is 0: set gpus, or leave gpu out".into());
    }
}

fn check_elastic(place: impl Display, group: &GroupSpec, never: Option<&str>, bad: &mut impl FnMut(String, String)) {
    if let Some(why) = never {
        return bad(
            format!("{place}.{}", if group.min.is_some() { "min" } else { "max" }),
            format!("only Ray workers can be elastic, because {why}: set count instead"),
        );
    }
    match (group.count, group.min, group.max) {
        (Some(_), ..) => {
            bad(format!("{place}.count"), "it can't be combined with min and max: leave it out, or them".into());
        }
        (None, Some(0), _) => bad(
            format!("{place}.min"),
            "it is 0: at least one member must start with the gang, to determine the GPU model".into(),
        ),
        (None, Some(min), Some(max)) if min > max => {
            bad(format!("{place}.min"), format!("it is {min}, above the max of {max}"));
        }
        (None, Some(_), Some(_)) => {}
        (None, Some(_), None) => {
            bad(format!("{place}.min"), "max is required too: the largest number of members".into())
        }
        (None, None, _) => {
            bad(format!("{place}.max"), "min is required too: the number of members that start together".into())
        }
    }
}
