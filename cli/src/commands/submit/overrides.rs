//! The options of `submit` that apply to files and to commands alike, and win over a manifest.

use protocol::kubernetes::{is_label_key, is_label_value};
use protocol::resources::Span;
use protocol::workload::{ArraySpec, Concurrency, MAX_GRACE_PERIOD, ScheduleSpec, SpecError};

use super::name::NameArg;
use crate::exit::Failure;
use crate::manifest::Entry;

/// The options that `shell` has too.
#[derive(Debug, clap::Args)]
pub struct Basics {
    /// The name of the workload; five letters are added after a final dash [default: the manifest's, else generated]
    #[arg(long, value_name = "NAME")]
    pub name: Option<NameArg>,
    /// Upload this directory, and make it the working directory of every member; .gitignore is respected
    #[arg(long, value_name = "DIR", conflicts_with = "working_dir")]
    code: Option<String>,
    /// An environment variable for all members
    #[arg(long, value_name = "NAME=VALUE", value_parser = variable)]
    env: Vec<(String, String)>,
    /// A label, by which --selector finds the workload
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    label: Vec<(String, String)>,
    /// Fail the workload, or a task of an array, once it has run for this long, such as 4h
    #[arg(long, value_name = "TIME")]
    time_limit: Option<Span>,
}

impl Basics {
    /// Sets the fields of a valid workload, gives it its uid, and fails if that makes it invalid.
    pub fn apply(&self, entry: &mut Entry) -> Result<(), Failure> {
        if let Some(name) = &self.name {
            name.apply(entry);
        }
        // A workload keeps its uid if it is sent first in a list, and then alone.
        entry.assign_uid();
        entry.workload.metadata.labels.extend(self.label.iter().cloned());
        let spec = &mut entry.workload.spec;
        if let Some(code) = &self.code {
            spec.code = Some(code.clone());
            spec.working_dir = None;
        }
        spec.env.extend(self.env.iter().cloned());
        spec.time_limit = self.time_limit.or(spec.time_limit);
        let problems = if self.env.is_empty() && self.time_limit.is_none() { vec![] } else { spec.problems() };
        refuse(entry, &problems)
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
    /// Sets the fields of a valid workload, and fails if that makes it invalid.
    pub fn apply(&self, entry: &mut Entry) -> Result<(), Failure> {
        self.basics.apply(entry)?;
        let workload = &mut entry.workload;
        let spec = &mut workload.spec;
        let max_failed = self.max_failed.or(spec.array.as_ref().and_then(|array| array.max_failed));
        let array = self.array.clone().or(spec.array.take().map(|array| *array));
        if array.is_none() && max_failed.is_some() {
            return Err(Failure::input("--max-failed is for arrays: add --array, or set spec.array"));
        }
        spec.array = array.map(|array| Box::new(ArraySpec { max_failed, ..array }));
        spec.hold |= self.hold;
        spec.grace_period = self.grace_period.or(spec.grace_period);
        let mut problems = if self.array.is_some() { spec.problems() } else { vec![] };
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

fn variable(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("write NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn label(text: &str) -> Result<(String, String), &'static str> {
    let valid = variable(text).ok().filter(|(key, value)| is_label_key(key) && is_label_value(value));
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
