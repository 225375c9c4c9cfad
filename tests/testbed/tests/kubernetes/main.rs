//! Tests of real control planes: they are started, used, killed, and leave nothing behind.
//!
//! If this machine lacks a prerequisite (Go, or the network to build the programs), the tests that
//! need it are listed as ignored with the reason. With `--kubeconfig FILE`
//! (`cargo test -p testbed -- --kubeconfig FILE`) or `TIDEWATER_TEST_KUBECONFIG=FILE`, the tests
//! that can run on any cluster use that one, in a temporary namespace, and the others are ignored.

mod crashes;
mod environment;
mod fleets;
mod frameworks;
mod nodes;
mod operators;
mod planes;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use environment::TestEnvironment;
use futures_util::future::LocalBoxFuture;
use libtest_mimic::{Arguments, Completion, Failed, Trial};
use testbed::{Binaries, Component, Image, Images, NodeSettings, Operator, Settings, node};

type Test = for<'a> fn(&'a TestEnvironment) -> LocalBoxFuture<'a, anyhow::Result<()>>;

/// The cluster that a test needs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClusterKind {
    /// Its own control planes.
    Own,
    /// Its own control plane, or the given cluster.
    Any,
    /// No cluster.
    Nothing,
    /// Its own control plane with fake nodes and these operators.
    Fake(&'static [Component]),
    /// Its own control plane with a real node. The node has these images besides the batch image,
    /// and these operators.
    Real(&'static [Image], &'static [Component]),
}

const TESTS: &[(&str, ClusterKind, Test)] = &[
    ("fleets::fake_nodes_run_jobs_to_completion", ClusterKind::Own, |w| Box::pin(fleets::jobs(w))),
    ("planes::concurrent_control_planes_are_isolated", ClusterKind::Own, |w| Box::pin(planes::side_by_side(w))),
    ("planes::cluster_accepts_namespaces_and_pods", ClusterKind::Any, |w| Box::pin(planes::namespaces_and_pods(w))),
    ("crashes::data_survives_api_server_crash", ClusterKind::Own, |w| Box::pin(crashes::api_server(w))),
    ("crashes::children_exit_when_parent_is_killed", ClusterKind::Nothing, |w| Box::pin(crashes::starter(w))),
    ("crashes::startup_error_includes_log_tail", ClusterKind::Own, |w| Box::pin(crashes::at_the_start(w))),
    ("nodes::node_runs_pods_and_cleans_up", ClusterKind::Real(&[], &[]), |w| Box::pin(nodes::pods(w))),
    ("nodes::node_recovers_from_power_cut", ClusterKind::Real(&[], &[]), |w| Box::pin(nodes::power_cut(w))),
    ("nodes::node_exits_when_parent_is_killed", ClusterKind::Real(&[], &[]), |w| Box::pin(nodes::starter(w))),
    ("frameworks::ray_jobs_succeed", RAY, |w| Box::pin(frameworks::ray(w))),
    ("frameworks::spark_applications_complete", SPARK, |w| Box::pin(frameworks::spark(w))),
    ("operators::built_in_kinds_get_pods", ClusterKind::Own, |w| Box::pin(operators::built_in(w))),
    ("operators::pytorch_jobs_get_pods", fake(Operator::Training), |w| Box::pin(operators::pytorch(w))),
    ("operators::job_sets_get_pods", fake(Operator::JobSet), |w| Box::pin(operators::job_set(w))),
    ("operators::leader_worker_sets_get_pods", fake(Operator::LeaderWorkerSet), |w| Box::pin(operators::lws(w))),
    ("operators::mpi_jobs_get_pods", fake(Operator::Mpi), |w| Box::pin(operators::mpi(w))),
    ("operators::train_jobs_get_pods", fake(Operator::Trainer), |w| Box::pin(operators::trainer(w))),
    ("operators::volcano_jobs_get_pods", fake(Operator::Volcano), |w| Box::pin(operators::volcano(w))),
    ("operators::all_share_a_real_node", ClusterKind::Real(&[], operators::ALL), |w| Box::pin(operators::real_node(w))),
];

const RAY: ClusterKind = ClusterKind::Real(&[Image::Ray], &[Component::KubeRay]);
const SPARK: ClusterKind = ClusterKind::Real(&[Image::Spark], &[Component::SparkOperator]);

const fn fake(operator: Operator) -> ClusterKind {
    ClusterKind::Fake(operator.components())
}

fn main() -> ExitCode {
    if let Some(code) = crashes::hold().or_else(nodes::hold) {
        return code;
    }
    let (given, rest) = given_kubeconfig(std::env::args().collect());
    let mut arguments = Arguments::from_iter(rest);
    // Each test starts several processes. More tests at once would only overload the machine.
    arguments.test_threads.get_or_insert(2);
    let trials = TESTS.iter().map(|(name, on, test)| {
        let mut env = TestEnvironment { binaries: None, given: given.clone(), node: None, operators: &[] };
        Trial::ignorable_test(*name, move || {
            let missing = provide(&mut env, *on)?;
            run(name, &env, missing, *test)
        })
        // These run before a release. `real_node` in `tests/` runs the same images and operators in CI
        // as `frameworks`, and the programs of `operators` take too long to build there.
        .with_ignored_flag(name.starts_with("frameworks::") || name.starts_with("operators::"))
    });
    libtest_mimic::run(&arguments, trials.collect()).exit_code()
}

/// Provides what a test needs. Returns the missing prerequisite, if there is one.
fn provide(env: &mut TestEnvironment, on: ClusterKind) -> Result<Option<String>, Failed> {
    let log = |line: &str| eprintln!("    {line}");
    match on {
        ClusterKind::Nothing => return Ok(None),
        ClusterKind::Any if env.given.is_some() => return Ok(None),
        _ if env.given.is_some() => return Ok(Some("it needs clusters of its own, and one was given".to_owned())),
        _ => {}
    }
    let mut settings = Settings::with_fake_nodes("");
    if let ClusterKind::Fake(operators) = on {
        settings = settings.and(operators);
        env.operators = operators;
    }
    if let ClusterKind::Real(images, operators) = on {
        if let Err(missing) = node::check_with(operators) {
            return Ok(Some(missing.to_string()));
        }
        let images = match Images::provide(images, &log) {
            Err(error) if error.is_missing_prerequisite() => return Ok(Some(error.to_string())),
            images => NodeSettings::new(images?),
        };
        settings = Settings::with_real_node("", images.clone()).and(operators);
        (env.node, env.operators) = (Some(images), operators);
    }
    match Binaries::provide(&settings.tools(), &log) {
        Err(error) if error.is_missing_prerequisite() => Ok(Some(error.to_string())),
        binaries => {
            env.binaries = Some(Arc::new(binaries?));
            Ok(None)
        }
    }
}

/// Splits off `--kubeconfig FILE`, or reads the variable. Returns the kubeconfig and the other
/// arguments.
fn given_kubeconfig(arguments: Vec<String>) -> (Option<PathBuf>, Vec<String>) {
    let mut given = std::env::var_os("TIDEWATER_TEST_KUBECONFIG").filter(|v| !v.is_empty()).map(PathBuf::from);
    let (mut rest, mut arguments) = (vec![], arguments.into_iter());
    while let Some(argument) = arguments.next() {
        match argument.strip_prefix("--kubeconfig") {
            Some("") => given = arguments.next().map(PathBuf::from),
            Some(value) if value.starts_with('=') => given = Some(PathBuf::from(&value[1..])),
            _ => rest.push(argument),
        }
    }
    (given, rest)
}

fn run(name: &str, env: &TestEnvironment, missing: Option<String>, test: Test) -> Result<Completion, Failed> {
    if let Some(missing) = missing {
        return Ok(Completion::ignored_with(missing));
    }
    let began = Instant::now();
    let outcome = environment::run_alone(test(env));
    eprintln!("    {name}: {:.1} s", began.elapsed().as_secs_f64());
    outcome.map(|()| Completion::Completed).map_err(|error| format!("{error:#}").into())
}
