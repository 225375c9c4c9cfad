//! Installs with kustomize as the manual says, customises that, and moves it to the chart while jobs run.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;
use serde_json::json;
use testbed::images::built;

use super::deploy::{NAMESPACE, folder};
use super::environment::{TIMEOUT, TestEnvironment};
use super::federation::free_port;
use super::install::{IMAGE, hello};
use super::program::tidewater;
use super::task_pages::{blocks, commands};
use super::workstation::{CLUSTERS, CREATE_TOKEN, Jobs, Workstation, current_image};
use crate::TestResult;

const PAGE: &str = "kustomize.md";
/// The commit of 0.2.0.
const COMMIT: &str = "d94c0f1";
const OLD_IMAGE: &str = "localhost/tidewater:0.2.0";

/// The manifests of 0.2.0 with this build's program, on one cluster.
pub fn of_old_manifests(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    Workstation::with(test_env, 1, Jobs::Batch, |admin| {
        unpack_old_manifests(admin)?;
        moves(admin, OLD_IMAGE, &tidewater())
    })
}

/// The manifests and the program of 0.2.0, on two clusters.
pub fn of_old_release(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let Some(program) = old_program(test_env)? else {
        return Ok(TestResult::Unsupported(format!("the Git history lacks the commit {COMMIT}")));
    };
    Workstation::with(test_env, CLUSTERS.len(), Jobs::Batch, |admin| {
        unpack_old_manifests(admin)?;
        moves(admin, OLD_IMAGE, &program)
    })
}

/// This checkout's manifests, on two clusters.
pub fn of_current_manifests(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    Workstation::with(test_env, CLUSTERS.len(), Jobs::Batch, |admin| {
        symlink(folder().canonicalize()?, test_env.path("home/deploy"))?;
        moves(admin, IMAGE, &tidewater())
    })
}

fn unpack_old_manifests(admin: &Workstation<'_>) -> anyhow::Result<()> {
    std::fs::copy(folder().join("../tests/releases/0.2.0/deploy.tar.gz"), admin.test_env.path("home/deploy.tar.gz"))?;
    admin.run("tar -xzf deploy.tar.gz")
}

/// Builds 0.2.0 from the history, unless a variable names its program.
fn old_program(test_env: &TestEnvironment) -> anyhow::Result<Option<PathBuf>> {
    if let Some(program) = std::env::var_os("TIDEWATER_TEST_OLD_PROGRAM") {
        return Ok(Some(std::path::absolute(program)?));
    }
    let archive = test_env.path("source.tar");
    let mut git = Command::new("git");
    git.current_dir(folder().join("..")).args(["archive", "--prefix=source/", "--output"]).arg(&archive).arg(COMMIT);
    if !git.output().is_ok_and(|output| output.status.success()) {
        return Ok(None);
    }
    let unpacked = Command::new("tar").arg("-xf").arg(&archive).current_dir(test_env.path("")).status()?;
    ensure!(unpacked.success(), "the sources can't be unpacked");
    let program = built::program(&test_env.path("source"), "tidewater", "tidewater", "dev", |cargo| {
        cargo.args(["--quiet", "--locked", "--target-dir"]).arg(test_env.path("target"));
        cargo.env("CARGO_PROFILE_DEV_DEBUG", "false").env("CARGO_INCREMENTAL", "0");
    })?;
    Ok(Some(program))
}

fn moves(admin: &Workstation<'_>, image: &str, program: &Path) -> anyhow::Result<()> {
    let clusters = &CLUSTERS[..admin.kubectls.len()];
    install(admin, image, program)?;
    let jobs =
        clusters.iter().map(|(name, region)| admin.start_job(name, region)).collect::<anyhow::Result<Vec<_>>>()?;
    let lasting = "kubectl -n tidewater get services,persistentvolumeclaims,secrets -l '!owner' \
                   -o 'jsonpath={range .items[*]}{.metadata.uid}{.spec.ports[*].nodePort}{.data}{end}'";
    let before = admin.output(lasting)?;
    let templates = || admin.output("kubectl -n tidewater get controllerrevisions,replicasets -o name");
    let templates_before = templates()?.lines().count();
    refuses_to_drop_a_setting(admin)?;

    let in_clusters = |script: String| {
        script.lines().filter(|line| clusters.len() > 1 || !line.contains("west")).collect::<Vec<_>>().join("\n")
    };
    let adopt = in_clusters(commands("upgrade.md", "## From kustomize")?);
    let repeat = in_clusters(commands("upgrade.md", "## Steps")?);
    admin.run(&format!("{adopt}\n{repeat}\ntidewater upgrade finish"))?;
    admin.check_image(&current_image())?;
    ensure!(admin.output(lasting)? == before, "an address, a disk or a key has changed");
    ensure!(templates()?.lines().count() == templates_before + 2, "a role was restarted twice:\n{}", templates()?);
    let settings = admin.output("kubectl get deployments,daemonsets,configmaps --all-namespaces -o yaml")?;
    for kept in ["--pull-timeout=3h", "memory: 900Mi", "H100 = 2.5", "name: NVIDIA_VISIBLE_DEVICES"] {
        ensure!(settings.contains(kept), "{kept:?} is gone");
    }
    let (_forwarding, api) = admin.api()?;
    api.submit(&hello("after"))?;
    api.until("after", &["Succeeded"], TIMEOUT)?;
    jobs.iter().try_for_each(|job| admin.check_undisturbed(job))
}

fn install(admin: &Workstation<'_>, image: &str, program: &Path) -> anyhow::Result<()> {
    let old = admin.test_env.path("home/old/tidewater");
    std::fs::create_dir(old.with_file_name(""))?;
    symlink(program, &old)?;
    admin.load_image(image, &old)?;
    admin.test_env.write("home/fleet.toml", &blocks(PAGE, "## 2. Add each cluster", "toml")?)?;
    let mut script = vec!["PATH=$PWD/old:$PATH".to_owned(), commands(PAGE, "## 1. Start the coordinators")?];
    for (name, _) in &CLUSTERS[..admin.kubectls.len()] {
        script.push(commands(PAGE, "## 2. Add each cluster")?.replace("c=east", &format!("c={name}")));
        script.push(commands(PAGE, "## 3. Measure the GPUs")?);
    }
    admin.output(&script.join("\n"))?;
    let container = "/spec/template/spec/containers/0";
    let patch = json!([
        {"op": "add", "path": format!("{container}/args/-"), "value": "--pull-timeout=3h"},
        {"op": "replace", "path": format!("{container}/resources/limits/memory"), "value": "900Mi"},
    ]);
    admin.kubectls[0].run(&["patch", "deployment/agent", "-n", NAMESPACE, "--type=json", "-p", &patch.to_string()])?;
    // Tests run side by side, so they can't all have the manual's port.
    let port = free_port()?;
    let connect = commands(PAGE, "## 4. Connect")?
        .replace(" 7700", &format!(" {port}:7700"))
        .replace("access/admin.kubeconfig", "test.kubeconfig");
    let kubeconfig = format!("sed s/:7700/:{port}/ access/admin.kubeconfig > test.kubeconfig");
    admin.run(&format!("PATH=$PWD/old:$PATH\n{kubeconfig}\n{connect}\ntidewater upgrade\n{CREATE_TOKEN}"))
}

fn refuses_to_drop_a_setting(admin: &Workstation<'_>) -> anyhow::Result<()> {
    let set = |affinity: &str| {
        let patch = json!({"spec": {"sessionAffinity": affinity}}).to_string();
        admin.kubectls[0].run(&["patch", "service/tidewater", "--namespace", NAMESPACE, "--patch", &patch])
    };
    set("ClientIP")?;
    admin.fails("tidewater install --context east --dir .", "Service/tidewater has spec.sessionAffinity")?;
    set("None").map(drop)
}
