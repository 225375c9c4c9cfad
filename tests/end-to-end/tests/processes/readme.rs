//! Runs the commands in `docs/tasks` as they are written, on two clusters with a real node each: installing,
//! repeating that, upgrading and restoring while a job runs, and uninstalling.

use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use testbed::Image;
use testbed::images::RAY_SQUARES;

use super::deploy::NAMESPACE;
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::install::{forward, give_disks, hello};
use super::program::tidewater;
use super::task_pages::commands;
use super::workstation::{CLUSTERS, CREATE_TOKEN, FEDERATION, Jobs, REGISTRY, WHOLE, Workstation, attempts};
use crate::TestResult;

/// If this variable is set, the upgrade replaces all pods while Ray and Spark run, which takes some minutes more.
const FRAMEWORKS: &str = "TIDEWATER_TEST_FRAMEWORKS";

pub fn as_written(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let install = commands("install.md", "## Three commands")?;
    ensure!(install.lines().count() == 3, "these are not three commands:\n{install}");
    let jobs = if std::env::var_os(FRAMEWORKS).is_some() { Jobs::Frameworks } else { Jobs::Batch };
    Workstation::with(test_env, CLUSTERS.len(), jobs, |admin| {
        fails_early(admin)?;
        admin.run(&install)?;
        admin.run(CREATE_TOKEN)?;
        keeps_secrets(admin)?;
        runs_jobs(admin)?;
        is_healthy(admin)?;
        let job = admin.start_job("meanwhile", "us")?;
        repeats(admin, &install)?;
        refuses_mistakes(admin)?;
        if jobs == Jobs::Frameworks {
            upgrades(admin)?;
        }
        restores(admin)?;
        admin.check_undisturbed(&job)?;
        admin.run("tidewater cancel meanwhile")?;
        admin.api()?.1.until("meanwhile", &["Cancelled"], TIMEOUT)?;
        uninstalls(admin)
    })
}

fn fails_early(admin: &Workstation<'_>) -> anyhow::Result<()> {
    admin.fails("PATH=../bin tidewater install --context east", "`helm` is not on the PATH")?;
    admin.fails("tidewater install --context north", "there is no context")?;
    admin.fails("tidewater install --context west", "no default storage class")?;
    // This wrapper stands in for a credential plugin.
    admin.fails(
        r#"mkdir prompting; printf '#!/bin/sh\necho enter the code >&2; exec ../bin/kubectl "$@"' > prompting/kubectl
        chmod +x prompting/kubectl; PATH=prompting:$PATH tidewater join --context west"#,
        "enter the code",
    )?;
    admin.fails("tidewater join --context west --region us", "run `tidewater install` first")?;
    admin.run("tidewater install --context east --dry-run > manifest; grep -q 'kind: StatefulSet' manifest")?;
    ensure!(!admin.test_env.path(FEDERATION).join("ca").exists(), "a CA was created");
    admin.fails("kubectl --context east get namespace tidewater", "not found")
}

fn keeps_secrets(admin: &Workstation<'_>) -> anyhow::Result<()> {
    let refusal = forward(admin.test_env, &admin.kubectls[0])?.1.workloads().err();
    ensure!(refusal.is_some_and(|error| error.to_string().contains("401")), "a new installation is open");
    let directory = admin.test_env.path(FEDERATION);
    ensure!(directory.metadata()?.permissions().mode() & 0o077 == 0, "others can read the directory");
    let decode = "go-template={{range .items}}{{range .data}}{{base64decode .}}{{end}}{{end}}";
    for ((name, _), kubectl) in CLUSTERS.iter().zip(&admin.kubectls) {
        let secrets = kubectl.run(&["get", "secrets", "--all-namespaces", "--output", decode])?;
        let has = |file: &str| std::fs::read_to_string(directory.join(file)).map(|key| secrets.contains(&key));
        ensure!(has(&format!("ca/cluster-{name}/key.pem"))?, "{name} lacks its own key");
        ensure!(!has("ca/ca.key")? && !has("access/ca.key")?, "{name} has a root key");
        let values = admin.output(&format!("helm --kube-context {name} -n tidewater get values tidewater"))?;
        ensure!(!values.contains("PRIVATE KEY"), "the values in {name} have a key");
    }
    Ok(())
}

fn runs_jobs(admin: &Workstation<'_>) -> anyhow::Result<()> {
    for (name, region) in CLUSTERS {
        let mut workload = hello(name);
        workload["spec"]["placement"] = json!({"regions": {"require": [region]}});
        admin.test_env.write("home/job.yaml", &workload.to_string())?;
        admin.run(&commands("install.md", "## Use it")?)?;
        let workload: Value = serde_json::from_str(&admin.output(&format!("tidewater get {name} -o json"))?)?;
        ensure!(workload["status"]["phase"] == "Succeeded" && workload["status"]["cluster"] == name, "{workload}");
    }
    Ok(())
}

fn is_healthy(admin: &Workstation<'_>) -> anyhow::Result<()> {
    let mut report = Value::Null;
    let healthy = wait_for("a report without problems", TIMEOUT, || {
        let doctor = "tidewater doctor --context east --context west --request-timeout 2m -o json || true";
        report = serde_json::from_str(&admin.output(doctor)?)?;
        // The coordinators' disks are folders of this machine, which may well be full, and KubeRay is one of its processes.
        let expected = ["% full", "no Deployment runs KubeRay"];
        let is_harmless = |found: &Value| {
            found["severity"] == "note" || expected.iter().any(|text| found["problem"].to_string().contains(text))
        };
        let is_complete = report["notChecked"].as_array().into_iter().flatten().all(|check| check["failed"] != true);
        Ok((is_complete && report["findings"].as_array().context("no findings")?.iter().all(is_harmless)).then_some(()))
    });
    healthy.with_context(|| format!("{report:#}"))
}

/// Repeated commands restart nothing and keep earlier settings, even after one was killed.
fn repeats(admin: &Workstation<'_>, install: &str) -> anyhow::Result<()> {
    let before = admin.pods()?;
    // This kubeconfig lacks the coordinators' context.
    admin.run("kubectl --context west config view --minify --flatten > west.yaml")?;
    admin.run("KUBECONFIG=west.yaml tidewater join --price H100=2.5")?;
    admin.run(
        r#"set -m; tidewater install --context east & command=$!
        read -rt 120 _ < <(exec kubectl --context east -n tidewater get secrets -l owner=helm,version=3 -w -o name --request-timeout 120s)
        kill -KILL -- -$command $! || true"#,
    )?;
    admin.run(install)?;
    ensure!(admin.pods()? == before, "pods were restarted: {before:?}");
    let settings = admin.kubectls[1].get(&["configmap", "agent", "--namespace", NAMESPACE])?;
    ensure!(settings["data"]["fleet.toml"].to_string().contains("2.5"), "the price is gone: {settings}");
    Ok(())
}

fn refuses_mistakes(admin: &Workstation<'_>) -> anyhow::Result<()> {
    admin.run(&format!("tidewater identity --ca other/ca --replica 1; cp -r ../{FEDERATION} copy; rm copy/*.json"))?;
    admin.run("kubectl --context west create namespace team")?;
    for (command, reason) in [
        ("join --context west --set node.namespace=team", "would admit everybody's privileged pods"),
        ("install --context east --dir lost", "already belongs to a federation"),
        ("join --context west --dir other", "belongs to another federation"),
        ("join --context west --name south", "has already joined as west"),
        ("join --context west --namespace second", "already has Tidewater in the namespace"),
        ("install --context west", "a second set could run jobs twice"),
        ("install --context west --dir copy", "a second set could run jobs twice"),
        ("install --context west --replace-lost", "are not lost"),
        ("install --replicas 1", "three coordinators can't become one"),
        ("uninstall --context west", "jobs are running"),
        ("uninstall --context east --delete-data", "uninstall west first"),
    ] {
        admin.fails(&format!("tidewater {command}"), reason)?;
    }
    admin.run("echo '# outdated' >> copy/access/coordinator/access.yaml")?;
    admin.fails("tidewater install --context east --dir copy", "coordinator-access has changes")?;
    admin.run("cp copy/ca/ca.key copy/access/coordinator/")?;
    admin.fails("tidewater install --context east --dir copy", "contains the root key")?;
    // A command that is meant for `tidewater dev` must not fall back to the federation.
    admin.run("mkdir -p data/tidewater/dev; echo '[]' > data/tidewater/dev/kubeconfig")?;
    admin.fails("XDG_DATA_HOME=$PWD/data tidewater get", "dev/kubeconfig")
}

/// Moves to another image, which members inherit.
fn upgrades(admin: &Workstation<'_>) -> anyhow::Result<()> {
    let next = format!("{REGISTRY}/tidewater:next");
    admin.load_image(&next, &tidewater())?;
    let (forwarding, api) = admin.api()?;
    for (name, workload) in frameworks() {
        api.submit(&workload)?;
        api.until(name, &["Starting", "Running"], WHOLE)?;
    }
    drop(forwarding);
    let script = commands("upgrade.md", "## Steps")?;
    admin.run(&script.replace("tidewater install", &format!("tidewater install --image {next}")))?;
    admin.check_image(&next)?;
    let (_forwarding, api) = admin.api()?;
    for (name, _) in frameworks() {
        let ended = api.until(name, &["Succeeded"], WHOLE)?;
        ensure!(attempts(&ended) == 1, "{name} began again: {ended:#}");
    }
    Ok(())
}

/// Returns Ray and Spark workloads for the second cluster, since the first one's node runs the
/// coordinators. The Ray job takes about as long as the upgrade.
fn frameworks() -> Vec<(&'static str, Value)> {
    let of = |name: &'static str, framework: &str, spec: Value| {
        let spec = json!({"placement": {"regions": {"require": ["us"]}}, framework: spec});
        let metadata = json!({"name": name, "namespace": "default"});
        (name, json!({"apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": metadata, "spec": spec}))
    };
    let ray = json!({
        "image": Image::Ray.reference(),
        "entrypoint": format!("python3 -c \"import time; time.sleep(60)\" && python3 -c \"{RAY_SQUARES}\""),
        "head": {"cpu": "600m", "memory": "3Gi"},
        "workers": [{"name": "workers", "count": 1, "cpu": "300m", "memory": "2Gi"}],
    });
    let spark = json!({
        "image": Image::Spark.reference(),
        "main": "local:///opt/tidewater/squares.py",
        "arguments": ["1000", "2"],
        "driver": {"cpu": "300m", "memory": "1Gi"},
        "executors": {"name": "executors", "count": 1, "cpu": "200m", "memory": "1Gi"},
    });
    vec![of("trains", "ray", ray), of("sums", "spark", spark)]
}

/// Deletes all disks of the coordinators, and restores a backup.
fn restores(admin: &Workstation<'_>) -> anyhow::Result<()> {
    admin.run("tidewater backup tw.backup")?;
    give_disks(admin.test_env, &admin.kubectls[0], "second")?;
    admin.run(&commands("restore.md", "### In Kubernetes")?)
}

fn uninstalls(admin: &Workstation<'_>) -> anyhow::Result<()> {
    // In this copy of the directory, west is another Kubernetes cluster.
    admin.run(&format!(
        r#"cp -r ../{FEDERATION} earlier
        uid=$(kubectl --context west get namespace kube-system -o 'jsonpath={{.metadata.uid}}')
        sed -i "s/$uid/lost/" earlier/federation.json"#
    ))?;
    admin.run(&commands("uninstall.md", "## One cluster")?)?;
    let replace = "tidewater join --context west --region us --dir earlier --replace-lost --new-key --dry-run";
    admin.fails(replace, "tidewater revoke --cluster west")?;
    admin.output(&format!("tidewater revoke --cluster west; {replace}"))?;
    admin.fails("tidewater join --context west --name east", "another Kubernetes cluster has joined as east")?;
    admin.fails("tidewater revoke --cluster west; tidewater join --context west", "key was revoked")?;
    admin.run("kubectl config set-context arn:aws:eks:x:1:cluster/west --cluster west --user west")?;
    admin.fails("tidewater join --context arn:aws:eks:x:1:cluster/west", "choose one with --name")?;
    let hub = json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": "v1.tidewater.dev"},
        "spec": {
            "group": "tidewater.dev", "version": "v1", "groupPriorityMinimum": 1000, "versionPriority": 10,
            "service": {"namespace": NAMESPACE, "name": "absent"},
        },
    });
    admin.kubectls[0].give(&["create", "-f", "-"], &[hub])?;
    admin.fails("tidewater uninstall --context east", "is a hub")?;
    admin.run("kubectl --context east delete apiservice v1.tidewater.dev")?;
    admin.run(&commands("uninstall.md", "## The coordinators")?)?;
    admin.fails("tidewater uninstall --context east --delete-data --dir earlier", "west was not uninstalled")?;
    wait_for("the end of all pods", TIMEOUT, || Ok(admin.pods()?.is_empty().then_some(())))?;

    // The data is still there, also after an installation with a mistake.
    let wrong = "tidewater install --image localhost/missing --set image.pullPolicy=Never";
    admin.fails(wrong, "can't pull the image localhost/missing")?;
    admin.run("tidewater install --image $REGISTRY/tidewater")?;
    admin.api()?.1.until("east", &["Succeeded"], TIMEOUT)?;

    admin.run(&commands("uninstall.md", "## The data")?)?;
    for kubectl in &admin.kubectls {
        let kinds = "statefulsets,deployments,services,persistentvolumeclaims,secrets";
        let left = kubectl.run(&["get", kinds, "--namespace", NAMESPACE, "--output", "name"])?;
        ensure!(left.is_empty(), "these are left: {left}");
    }
    Ok(())
}
