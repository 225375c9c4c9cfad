//! The agent with real API servers, controllers and schedulers; kwok simulates the nodes' kubelets.
//! The capacity table always equals a recount of all nodes and pods, and the runtime creates each
//! object once and leaves none behind.
//!
//! If this machine lacks something (Go, or a network while the programs are not built yet), that is
//! printed and the tests are listed as ignored.

mod capacity;
mod claims;
mod devices;
mod facts;
mod gang;
mod records;
mod recount;
mod rig;
mod runtime;
mod runtime_causes;
mod runtime_crashes;
mod runtime_ends;
mod runtime_gate;
mod runtime_jobs;
mod runtime_names;
mod runtime_operators;
mod runtime_sizes;
mod runtime_storms;
mod runtime_upgrade;
mod runtime_waits;
mod runtime_world;
mod schemas;
mod shared_plane;
mod tokens;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use libtest_mimic::{Arguments, Completion, Failed, Trial};
use testbed::{Binaries, Settings};

type Test = fn(Arc<Binaries>) -> std::pin::Pin<Box<dyn Future<Output = anyhow::Result<()>>>>;

const TESTS: &[(&str, Test)] = &[
    ("capacity::table_matches_api_server_recount", |b| {
        Box::pin(async move { capacity::follows_the_api_server(&b).await })
    }),
    ("runtime::batch_jobs_run_and_clean_up", |b| Box::pin(runtime::batch(b))),
    ("records::concurrent_launches_share_one_object", |b| Box::pin(records::on_sheets(b))),
    ("devices::shares_and_slices_use_node_resource_names", |b| Box::pin(devices::shares_and_slices(b))),
    ("claims::dra_devices_are_counted_claimed_and_freed", |b| Box::pin(claims::of_devices(b))),
    ("facts::facts_follow_scheduled_volumes_and_devices", |b| Box::pin(facts::follow_the_scheduler(b))),
    ("runtime::start_failures_report_reason", |b| Box::pin(runtime::refusals(b))),
    ("runtime_ends::pods_on_lost_nodes_need_exit_confirmation", |b| Box::pin(runtime_ends::ends(b))),
    ("runtime_ends::other_federation_leaves_attempts_alone", |b| Box::pin(runtime_ends::federations(b))),
    (LANDING, |b| Box::pin(runtime_gate::landing(b))),
    ("runtime_gate::refused_pods_are_withdrawn_or_recreated", |b| Box::pin(runtime_gate::refusals(b))),
    (RAY_WAITS, |b| Box::pin(runtime_waits::of_ray(b))),
    ("tokens::secrets_are_created_refreshed_and_deleted", |b| Box::pin(tokens::tokens(b))),
    ("runtime_crashes::attempts_run_once_despite_api_server_crash", |b| Box::pin(runtime_crashes::api_server(b))),
    (KILLED, |b| Box::pin(runtime_crashes::agent(b))),
    ("runtime_storms::attempts_run_once_despite_api_errors", |b| Box::pin(runtime_storms::refusals(b))),
    (SCHEMAS, |b| Box::pin(schemas::are_classified(b))),
    (OPERATORS, |b| Box::pin(runtime_operators::kinds(b))),
    (NAMES, |b| Box::pin(runtime_names::names(b))),
    ("runtime_upgrade::attempts_of_last_release_are_left_unchanged", |b| Box::pin(runtime_upgrade::take_over(b))),
    (ELASTIC, |b| Box::pin(runtime_sizes::elastic(b))),
];

/// These tests share a control plane. Their label makes `tests/suites` run them in one process.
const SHARED: &[(&str, Test)] = &[
    ("runtime_causes::verdict_considers_all_members_and_nodes", |b| {
        Box::pin(async move { shared_plane::with_client(&b, runtime_causes::causes).await })
    }),
    ("runtime_causes::notices_start_the_grace_period", |b| {
        Box::pin(async move { shared_plane::with_client(&b, runtime_causes::notices).await })
    }),
    ("runtime_waits::waits_are_reported_and_limited", |b| {
        Box::pin(async move { shared_plane::with_client(&b, runtime_waits::waits).await })
    }),
    ("runtime_jobs::independent_pods_finish_exactly_once", |b| {
        Box::pin(async move { shared_plane::with_client(&b, runtime_jobs::independent).await })
    }),
];

/// These tests need the operators' modules in addition to the programs.
const OPERATORS: &str = "runtime_operators::crds_accept_generated_objects";
const SCHEMAS: &str = "schemas::every_field_is_classified";
const NAMES: &str = "runtime_names::objects_keep_names_and_share_services";
const ELASTIC: &str = "runtime_sizes::elastic_ray_cluster_grows_and_shrinks";
const RAY_WAITS: &str = "runtime_waits::ray_waits_are_reported_and_limited";
const LANDING: &str = "runtime_gate::pods_land_on_planned_nodes";
const KILLED: &str = "runtime_crashes::agent_crash_never_duplicates_objects";

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    // Tests mostly wait, but each has several processes. More at a time would only measure the
    // machine's load.
    arguments.test_threads.get_or_insert(3);
    let provide = || Binaries::provide(&Settings::with_fake_nodes("").tools(), &|line| eprintln!("    {line}"));
    let binaries = if arguments.list { None } else { Some(provide()) };
    let lack = match &binaries {
        Some(Err(error)) if !error.is_missing_prerequisite() => {
            eprintln!("{error}");
            return ExitCode::FAILURE;
        }
        Some(Err(error)) => Some(error.to_string()),
        _ => None,
    };
    let binaries = binaries.and_then(Result::ok).map(Arc::new);
    let trial = |(name, test): &'static (&str, Test)| {
        let (mut binaries, mut lack) = (binaries.clone(), lack.clone());
        let missing = binaries
            .as_deref()
            .filter(|_| [OPERATORS, SCHEMAS, ELASTIC, RAY_WAITS, LANDING, KILLED, NAMES].contains(name))
            .map(Binaries::operators_resources);
        if let Some(Err(missing)) =
            missing.filter(|found| found.as_ref().is_err_and(|error| error.is_missing_prerequisite()))
        {
            (binaries, lack) = (None, Some(missing.to_string()));
        }
        Trial::ignorable_test(*name, move || run(name, binaries, lack, *test))
    };
    let shared = SHARED.iter().map(|test| trial(test).with_kind("shared"));
    let conclusion = libtest_mimic::run(&arguments, shared.chain(TESTS.iter().map(trial)).collect());
    shared_plane::stop();
    conclusion.exit_code()
}

fn run(name: &str, binaries: Option<Arc<Binaries>>, lack: Option<String>, test: Test) -> Result<Completion, Failed> {
    let Some(binaries) = binaries else { return Ok(Completion::ignored_with(lack.unwrap_or_default())) };
    let began = Instant::now();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let outcome = runtime.block_on(test(binaries));
    eprintln!("    {name}: {:.1} s", began.elapsed().as_secs_f64());
    outcome.map(|()| Completion::Completed).map_err(|error| format!("{error:#}").into())
}
