//! The console's actions in Chromium, by keyboard, on a real federation with sign-in.

use std::path::Path;

use anyhow::{Context, ensure};
use end_to_end::chromium::{CHROMIUM, Tab, in_own_network};
use serde_json::{Value, json};

use super::environment::{MARK, TestEnvironment};
use super::sign_in::{User, secure_dev};
use crate::TestResult;

/// If a page took it for markup, it would open an alert or violate the page's policy.
const MARKUP: &str = "</pre><img src=x onerror=alert(1)><script>alert(2)</script>";
const CLUSTER: &str = "eu-west-1";

/// A user submits, holds, cancels and reruns a job, and takes a node and a cluster out of service.
pub fn actions(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    if !Path::new(CHROMIUM).exists() {
        return Ok(TestResult::Unsupported("install the package chromium".into()));
    }
    in_own_network(|| {
        let (mut dev, url, admin) = secure_dev(test_env)?;
        let mut tab = Tab::start(&test_env.path("profile"))?;
        tab.open(&format!("{url}/ui/submit"))?;
        let link = tab.evaluate("document.querySelector('[href*=\"/auth/login\"]').href")?;
        tab.open(link.as_str().context("no link to the issuer")?)?;
        tab.loading(|tab| tab.press("alice"))?;
        on_a_workload(test_env, &mut tab, &admin)?;
        on_the_fleet(test_env, &mut tab, &admin)?;

        let audit = admin.run("audit --user alice", 0)?;
        for action in ["create", "hold", "release", "patch", "cancel", "cordon", "drain", "uncordon"] {
            audit.prints(&format!(" {action} "))?;
        }
        ensure!(tab.faults.is_empty(), "{:?}", tab.faults);
        let own = [url, dev.line("issuer: ")?, "data:".into()];
        let foreign = tab.requests.iter().find(|request| !own.iter().any(|own| request.starts_with(own)));
        ensure!(foreign.is_none(), "{foreign:?}");
        drop(tab);
        dev.terminate()?;
        Ok(TestResult::Passed)
    })
}

fn confirm(tab: &mut Tab, button: &str) -> anyhow::Result<()> {
    tab.press(button)?;
    ensure!(tab.evaluate("document.activeElement.innerText")? == "Close", "a second Enter would confirm");
    tab.loading(|tab| tab.press("Confirm"))
}

fn until_phase(tab: &mut Tab, phase: &str) -> anyhow::Result<()> {
    tab.until(&format!("document.querySelector('.title .phase').textContent.includes('{phase}')"))
}

fn on_a_workload(test_env: &TestEnvironment, tab: &mut Tab, admin: &User<'_>) -> anyhow::Result<()> {
    let script = format!(
        "echo '{MARKUP}'; until [ -e {} ]; do sleep 0.2; done; echo $((6 * 7)) later; sleep 600",
        test_env.path("go").display()
    );
    let manifest = json!({
        "apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": {"name": "web"},
        "spec": {
            "env": {MARK: test_env.mark()},
            "batch": {"command": ["sh", "-c", script], "groups": [{"cpu": 1, "memory": "1Gi", "gpus": 1}]},
        },
    });
    tab.fill("Manifest", &manifest.to_string().replace("memory", MARKUP))?;
    tab.press("Submit")?;
    tab.until("document.querySelector('main .problem').textContent.includes('<img')")?;
    tab.fill("Manifest", &manifest.to_string())?;
    tab.press("Only check it")?;
    tab.shows("team-a/web would be accepted")?;
    admin.run("get -n team-a web", 3)?;
    tab.fill("Manifest", &manifest.to_string())?;
    tab.press("Submit")?;
    tab.shows("team-a/web is submitted")?;
    ensure!(
        tab.evaluate("document.querySelector('main .primary').disabled")? == true,
        "a second click would submit again"
    );
    tab.loading(|tab| tab.press("team-a/web"))?;

    let log_has = |text: &str| format!("document.getElementById('log').textContent.includes({})", json!(text));
    tab.until(&log_has(MARKUP))?;
    test_env.write("go", "")?;
    tab.until(&log_has("42 later"))?;

    confirm(tab, "Hold")?;
    until_phase(tab, "Queued")?;
    tab.fill("Priority", "-7")?;
    tab.loading(|tab| tab.press("Set priority"))?;
    let held: Value = serde_json::from_str(&admin.run("get -n team-a web -o json", 0)?.out)?;
    ensure!(held["spec"]["hold"] == true && held["spec"]["priority"] == -7, "{held}");
    tab.loading(|tab| tab.press("Release"))?;
    until_phase(tab, "Running")?;
    confirm(tab, "Cancel")?;
    until_phase(tab, "Cancelled")?;
    confirm(tab, "Rerun")?;
    tab.until("location.pathname.startsWith('/workloads/team-a/web-')")?;
    until_phase(tab, "Running")?;

    tab.loading(|tab| tab.press("Workloads"))?;
    tab.fill("Name", MARKUP)?;
    tab.loading(|tab| tab.press("Search"))?;
    tab.shows("0 workloads")?;
    tab.fill("Name", "web-")?;
    tab.loading(|tab| tab.press("Search"))?;
    tab.shows("1 workload")
}

fn on_the_fleet(test_env: &TestEnvironment, tab: &mut Tab, admin: &User<'_>) -> anyhow::Result<()> {
    tab.loading(|tab| tab.press("Clusters"))?;
    ensure!(tab.evaluate("document.querySelector('main button') === null")? == true, "a submitter may not drain");
    let spec = json!({"role": "operator", "subjects": [{"kind": "User", "name": "alice"}]});
    let binding =
        json!({"apiVersion": "tidewater.dev/v1", "kind": "AccessBinding", "metadata": {"name": "sre"}, "spec": spec});
    admin.run(&format!("access apply -f {}", test_env.write("sre.yaml", &binding.to_string())?), 0)?;

    tab.loading(|tab| tab.press(CLUSTER))?;
    let node = tab.evaluate("document.querySelector('td').innerText")?.as_str().context("no node")?.to_owned();
    tab.press(&format!("Drain {node}"))?;
    tab.fill("Reason (optional)", MARKUP)?;
    tab.loading(|tab| tab.press("Confirm"))?;
    tab.shows(MARKUP)?;
    admin.run("nodes --cordoned", 0)?.prints(&node)?;
    tab.loading(|tab| tab.press(&format!("Uncordon {node}")))?;
    admin.run("nodes --cordoned", 0)?.prints("No nodes match")?;

    tab.loading(|tab| tab.press("Clusters"))?;
    confirm(tab, &format!("Cordon {CLUSTER}"))?;
    admin.run("clusters", 0)?.prints("Cordoned")?;
    confirm(tab, &format!("Drain {CLUSTER}"))?;
    admin.run("clusters", 0)?.prints("Drain")?;

    // The page still has the button, but the server decides.
    admin.run("access delete sre", 0)?;
    tab.press(&format!("Uncordon {CLUSTER}"))?;
    tab.shows("user alice may not")
}
