//! `tidewater submit`: submits workloads. All of them are checked before the first one is sent.
//! Each gets a uid, so that a request without a response can be repeated without submitting the
//! workload twice.

pub(super) mod code;
pub(super) mod env_file;
pub(super) mod name;
pub(super) mod overrides;
mod parameters;
mod send;
mod slurm;
pub(super) mod text_file;

use std::collections::BTreeSet;

use protocol::api::WorkloadObject;
use protocol::ids::WorkloadKey;
use protocol::workload::PlacementSpec;
use protocol::workload::WorkloadSpec;
use tidewater_client::default_namespace;

use super::inline::Inline;
use super::wait;
use crate::args::Global;
use crate::exit::Failure;
use crate::manifest::{self, Entry};
use crate::render::Out;
use crate::server::{PATIENCE_TO_CHANGE, connect};
use overrides::Overrides;
use send::OnRejection;

/// Arguments of `tidewater submit`.
#[derive(Debug, clap::Args)]
#[command(
    override_usage = "tidewater submit -f FILE... [OPTIONS]\n       tidewater submit [OPTIONS] -- COMMAND...",
    after_help = "\
The commands of a manifest run in its spec.workingDir. The default is the directory of the manifest (for standard input: the current \
directory), and relative paths start there. It is sent as an absolute path, because the process runtime shares the submitter's files.

A file may have Workloads, CronJobs, ScheduledSparkApplications and objects of the kinds that `tidewater kinds` lists, separated by ---, and the ConfigMaps, Services, claim templates and training runtimes that they refer to. Nothing is sent unless all of them are valid.

Without a file, a workload has one member with 1 core, 1Gi and no GPU. A head or a driver has 1 core and 2Gi.

Examples:
  tidewater submit -f train.yaml --wait
  tidewater submit -f a.yaml -f b.yaml
  tidewater submit -f train.yaml --name train- --env LR=0.01 --code .
  tidewater submit --code . --gpus 1 --follow -- python train.py
  generate | tidewater submit -f - --follow
  tidewater submit --name smoke --count 2 --gpus 8 --gpu H100,H200 --wait -- python train.py
  tidewater submit --name sweep --array 0-9999%50 --gpus 1 -- python trial.py
  tidewater submit --name sweep --parameters trials.csv --code . -- python trial.py --lr '$(LR)'
  tidewater submit --name nightly --schedule \"30 2 * * *\" --gpus 1 -- python evaluate.py
  tidewater submit --name ddp --framework torch --count 2 --gpus 8 -- torchrun train.py"
)]
pub struct Args {
    /// A manifest, or - for standard input; may be repeated. Flags override its fields
    #[arg(long, short, value_name = "FILE", conflicts_with = "framework")]
    file: Vec<String>,
    /// Wait until all workloads have ended, except those that serve; the exit code is 0 only if all succeeded
    #[arg(long, short)]
    wait: bool,
    /// Print the logs until all workloads have ended; the exit code is as with --wait
    #[arg(long)]
    follow: bool,
    /// Submit all workloads or none; by default, those before a rejected one are submitted
    #[arg(long)]
    atomic: bool,
    /// Go on after a rejected workload, and fail at the end
    #[arg(long, conflicts_with = "atomic")]
    keep_going: bool,
    /// Let the server check the workloads, and list the files of --code, but submit nothing; -o yaml shows them as they would be stored
    #[arg(long, conflicts_with_all = ["wait", "follow"])]
    dry_run: bool,
    #[command(flatten)]
    overrides: Overrides,
    #[command(flatten)]
    inline: Inline,
}

/// Runs the command.
pub async fn run(mut args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let mut workloads = match (args.file.is_empty(), args.inline.command.is_empty()) {
        (false, _) => manifest::read(&args.file, global).await.inspect_err(|_| {
            args.file.iter().filter_map(|file| slurm::hint_for_file(file.as_ref())).for_each(|hint| out.warn(&hint));
        })?,
        (true, false) => vec![args.inline.new_workload(global)?],
        (true, true) if args.overrides.basics.name.is_some() => {
            return Err(
                Failure::input("the command is missing: write it after `--`, such as `-- python train.py`").into()
            );
        }
        (true, true) => {
            return Err(
                Failure::input("nothing to submit: give a manifest with -f FILE, or a command after `--`").into()
            );
        }
    };
    if args.overrides.basics.name.is_some() && workloads.len() > 1 {
        let count = workloads.len();
        return Err(
            Failure::input(format!("--name names one workload, but the files have {count}: leave it out")).into()
        );
    }
    args.overrides.apply(&args.inline, &mut workloads)?;
    if args.inline.names_models() {
        check_models(&mut workloads, global).await?;
    }
    let warnings = BTreeSet::from_iter(workloads.iter().flat_map(|entry| local_warnings(&entry.workload.spec)));
    warnings.iter().for_each(|warning| out.warn(warning));
    if global.timeout.is_some() && !(args.wait || args.follow) {
        out.warn("--timeout only limits how long this command waits: --time-limit limits the job's run time");
    }
    let client = connect(global, PATIENCE_TO_CHANGE)?;
    let on_rejection = match (args.atomic, args.keep_going) {
        (true, _) => OnRejection::SubmitNothing,
        (_, true) => OnRejection::KeepGoing,
        _ => OnRejection::Stop,
    };
    let waits = args.wait || args.follow;
    if let Some(entry) = workloads.iter().find(|entry| waits && entry.workload.spec.schedule.is_some()) {
        let name = &entry.workload.metadata.name;
        return Err(
            Failure::input(format!("{name} is a schedule, which never ends: leave out --wait and --follow")).into()
        );
    }
    let services = services(&workloads);
    let has_jobs = services.len() < workloads.len();
    if let Some(service) = services.first().filter(|_| args.wait && !has_jobs) {
        let remedy = "leave out --wait, and use `kubectl rollout status` or `tidewater describe`";
        return Err(Failure::input(format!("{} runs until it is deleted: {remedy}", service.name)).into());
    }
    if let Some(service) = services.first().filter(|_| may_be_apart(&workloads)) {
        out.warn(&format!(
            "{} and the other workloads may run in different clusters, where they can't reach each other: if they must, put \
             the others into Workloads with placement.sameClusterAs",
            service.name
        ));
    }
    code::upload(Some(&client).filter(|_| !args.dry_run), &mut workloads, out).await?;
    if args.dry_run {
        return send::dry_run(&client, &workloads, on_rejection, out).await;
    }
    let since = if waits { wait::version_before(&client, &workloads).await? } else { None };
    let mut accepted = send::all(&client, &mut workloads, on_rejection, out).await?;
    if waits {
        accepted.retain(|key| !has_jobs || !services.contains(key));
        return wait::until_ended(&client, &accepted, since.as_deref(), args.follow.then(wait::Logs::default), out)
            .await;
    }
    Ok(())
}

/// Returns the keys of the workloads that run until they are deleted.
fn services(entries: &[Entry]) -> BTreeSet<WorkloadKey> {
    let serving = entries.iter().map(|entry| &entry.workload).filter(|workload| workload.spec.is_serving());
    let key = |WorkloadObject { metadata, .. }: &WorkloadObject| WorkloadKey {
        namespace: metadata.namespace.clone().unwrap_or_else(default_namespace),
        name: metadata.name.clone(),
    };
    serving.map(key).collect()
}

/// Returns true if there are several workloads, and none says where it runs.
fn may_be_apart(entries: &[Entry]) -> bool {
    entries.len() > 1 && entries.iter().all(|entry| entry.workload.spec.placement == PlacementSpec::default())
}

/// Checks the GPU models of the command line.
pub(super) async fn check_models(entries: &mut [Entry], global: &Global) -> Result<(), Failure> {
    if !entries.iter().any(|entry| entry.workload.spec.names_unlisted_model()) {
        return Ok(());
    }
    let models = crate::models::of_fleet(global).await;
    match entries.iter_mut().flat_map(|entry| entry.workload.spec.resolve_models(&models)).next() {
        Some(unknown) => Err(Failure::input(format!("--gpu: {}", unknown.problem))),
        None => Ok(()),
    }
}

/// Returns the warnings that need the submitter's files or variables, which the server lacks.
fn local_warnings(spec: &WorkloadSpec) -> impl Iterator<Item = String> {
    let program = spec.batch.as_ref().and_then(|batch| batch.command.first());
    let runs_python = program.is_some_and(|program| program.starts_with("python") || program == "torchrun");
    let has_own_packages = spec.image().is_some() || spec.setup.is_some() || spec.env.contains_key("PATH");
    let misses_packages = runs_python && !has_own_packages && std::env::var_os("VIRTUAL_ENV").is_some();
    let remedy = "install packages with --setup, or on `tidewater dev` add --env PATH";
    let environment = misses_packages.then(|| format!("your virtual environment is not passed to the job: {remedy}"));
    slurm::warning(spec).into_iter().chain(environment)
}
