//! The options of `submit` that apply to files and to commands alike, and win over a manifest.

use protocol::kubernetes::{is_label_key, is_label_value};
use protocol::resources::Span;
use protocol::workload::{ArraySpec, Concurrency, MAX_GRACE_PERIOD, ScheduleSpec, SpecError};
use protocol::workload::{IndexSet, Parameters};
use std::path::PathBuf;
use std::sync::Arc;

use super::name::NameArg;
use super::{parameters, text_file};
use crate::commands::changes::Inputs;
use crate::commands::inline::Inline;
use crate::exit::Failure;
use crate::manifest::Entry;

/// The options that `shell` has too.
#[derive(Debug, clap::Args)]
pub struct Basics {
    /// The name of the workload; five letters are added after a final dash [default: the manifest's, else generated]
    #[arg(long, value_name = "NAME")]
    pub name: Option<NameArg>,
    #[command(flatten)]
    inputs: Inputs,
    /// A label, by which --selector finds the workload
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    label: Vec<(String, String)>,
}

impl Basics {
    /// Sets the fields of workloads, gives them their uids, and fails if that makes one invalid.
    pub fn apply(&self, inline: &Inline, entries: &mut [Entry]) -> anyhow::Result<()> {
        let changes = self.inputs.changes()?;
        let is_single = entries.len() == 1;
        for entry in entries {
            if let Some(name) = &self.name {
                name.apply(entry);
            }
            // A workload keeps its uid if it is sent first in a list, and then alone.
            entry.assign_uid();
            entry.workload.metadata.labels.extend(self.label.iter().cloned());
            let spec = &mut entry.workload.spec;
            let before = spec.clone();
            changes.apply(spec)?;
            inline.apply(spec)?;
            // The reader has checked a file's workloads, and that is slow for a manifest.
            let problems = if *spec == before { vec![] } else { spec.problems() };
            if is_single && !problems.is_empty() {
                return Err(Failure::Input(problems.iter().map(SpecError::to_string).collect()).into());
            }
            refuse(entry, &problems)?;
        }
        Ok(())
    }
}

/// Options that set fields of every submitted workload.
#[derive(Debug, clap::Args)]
pub struct Overrides {
    #[command(flatten)]
    pub basics: Basics,
    /// Run a task for each index, such as 0-99, 1,3,7 or 0-90:10; with %50 at the end, at most 50 at once
    #[arg(long, value_name = "INDEXES")]
    array: Option<ArraySpec>,
    /// Run a task for each row of this CSV or JSON Lines file, with the row's values as variables
    #[arg(long, value_name = "FILE")]
    parameters: Option<PathBuf>,
    /// Run at most this many tasks of the array at once
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    parallelism: Option<u32>,
    /// Start no further task of the array once this many have failed
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_failed: Option<u32>,
    /// Submit a run at each of these times, such as "30 2 * * *", @daily or "@every 90m"
    #[arg(long, value_name = "CRON")]
    schedule: Option<String>,
    /// The time zone of --schedule, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE", requires = "schedule")]
    time_zone: Option<String>,
    /// The policy for overlapping runs of --schedule: allow, forbid or replace [default: allow]
    #[arg(long, value_name = "POLICY", requires = "schedule", value_parser = concurrency)]
    concurrency: Option<Concurrency>,
    /// Don't start it before `tidewater release`
    #[arg(long)]
    hold: bool,
    /// The time to save work between SIGTERM and SIGKILL, such as 10m [default: the manifest's, else 30s]
    #[arg(long, value_name = "TIME", value_parser = grace_period)]
    grace_period: Option<Span>,
}

impl Overrides {
    /// Sets the fields of workloads, and fails if that makes one invalid.
    pub fn apply(&self, inline: &Inline, entries: &mut [Entry]) -> anyhow::Result<()> {
        self.basics.apply(inline, entries)?;
        let parameters = self.parameters.as_ref().map(|path| text_file::read(path, parameters::parse)).transpose()?;
        let parameters = parameters.map(Arc::new);
        Ok(entries.iter_mut().try_for_each(|entry| self.apply_to(entry, parameters.as_ref()))?)
    }

    /// Combines the flags for an array with the one that a file has.
    fn array(
        &self,
        written: Option<ArraySpec>,
        rows: Option<&Arc<Vec<Parameters>>>,
    ) -> Result<Option<ArraySpec>, Failure> {
        let of_rows = rows.map(|rows| ArraySpec {
            parallelism: written.as_ref().and_then(|array| array.parallelism),
            ..IndexSet::below(u32::try_from(rows.len()).unwrap_or(u32::MAX)).into()
        });
        let Some(mut array) = self.array.clone().or(of_rows).or(written.clone()) else {
            let flag = self.max_failed.and(Some("--max-failed")).or(self.parallelism.and(Some("--parallelism")));
            return flag.map_or(Ok(None), |flag| {
                Err(Failure::input(format!("{flag} is for arrays: add --array, or set spec.array")))
            });
        };
        array.parallelism = self.parallelism.or(array.parallelism);
        array.max_failed = self.max_failed.or(written.as_ref().and_then(|array| array.max_failed));
        array.parameters = rows.cloned().or(written.map(|array| array.parameters)).unwrap_or_default();
        Ok(Some(array))
    }

    fn apply_to(&self, entry: &mut Entry, parameters: Option<&Arc<Vec<Parameters>>>) -> Result<(), Failure> {
        let workload = &mut entry.workload;
        let spec = &mut workload.spec;
        spec.array = self.array(spec.array.take().map(|array| *array), parameters)?.map(Box::new);
        spec.hold |= self.hold;
        spec.grace_period = self.grace_period.or(spec.grace_period);
        let mut problems = if self.array.is_some() || parameters.is_some() { spec.problems() } else { vec![] };
        if let Some(cron) = &self.schedule {
            let schedule = spec.schedule.get_or_insert_with(|| Box::new(ScheduleSpec::new(cron)));
            schedule.cron.clone_from(cron);
            schedule.time_zone = self.time_zone.clone().or(schedule.time_zone.take());
            schedule.concurrency = self.concurrency.unwrap_or(schedule.concurrency);
            problems.extend(spec.schedule_problems(&workload.metadata.name).into_iter().map(in_options));
        }
        refuse(entry, &problems)
    }
}

fn refuse(entry: &Entry, problems: &[SpecError]) -> Result<(), Failure> {
    let lines = problems.iter().map(|problem| format!("{}: {problem}", entry.workload.metadata.name));
    if problems.is_empty() { Ok(()) } else { Err(Failure::Input(lines.collect())) }
}

fn label(text: &str) -> Result<(String, String), &'static str> {
    let valid = text.split_once('=').filter(|(key, value)| is_label_key(key) && is_label_value(value));
    let valid = valid.map(|(key, value)| (key.to_owned(), value.to_owned()));
    valid.ok_or("write KEY=VALUE, each with at most 63 letters, digits, dashes, dots and underscores")
}

fn in_options(mut error: SpecError) -> SpecError {
    error.field =
        error.field.replace("spec.schedule.cron", "--schedule").replace("spec.schedule.timeZone", "--time-zone");
    error
}

fn concurrency(text: &str) -> Result<Concurrency, &'static str> {
    match text.to_lowercase().as_str() {
        "allow" => Ok(Concurrency::Allow),
        "forbid" => Ok(Concurrency::Forbid),
        "replace" => Ok(Concurrency::Replace),
        _ => Err("write allow, forbid or replace"),
    }
}

fn grace_period(text: &str) -> Result<Span, String> {
    match text.parse::<Span>() {
        Ok(period) if period > MAX_GRACE_PERIOD => Err(format!("it is too long: write at most {MAX_GRACE_PERIOD}")),
        parsed => parsed.map_err(|error| error.to_string()),
    }
}
