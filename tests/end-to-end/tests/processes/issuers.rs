//! Sign-in with the issuers of others: the example server of ZITADEL's OIDC library, and an API server.

use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use testbed::{ControlPlane, Settings, Tool};

use super::deploy::Kubectl;
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::free_port;
use super::planes::{programs, runtime};
use super::program::Program;
use super::sign_in::{User, browser, init, start};
use crate::TestResult;

const ZITADEL: &str = "github.com/zitadel/oidc/v3/example/server@v3.53.0";

pub fn of_others(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let built = Command::new("go").args(["install", ZITADEL]).env("GOBIN", test_env.path("bin")).status()?;
    ensure!(built.success(), "{ZITADEL} can't be built");
    let (runtime, binaries) =
        (runtime()?, programs(&[Settings::with_fake_nodes("").tools(), vec![Tool::Kubectl]].concat())?);
    let plane = runtime.block_on(ControlPlane::start(&binaries, Settings::with_fake_nodes(test_env.path("plane"))))?;
    let kubectl = Kubectl::of(test_env, &binaries, &plane)?;
    let (port, issuer_port) = (init(test_env)?, free_port()?);
    let start_issuer = || {
        let mut command = Command::new(test_env.path("bin/server"));
        command.env("PORT", issuer_port.to_string()).env("REDIRECT_URI", "http://127.0.0.1/callback");
        Program::start("issuer", command, &test_env.path("tmp"))
    };
    let mut issuer = start_issuer()?;

    kubectl.run(&["create", "serviceaccount", "pipeline"])?;
    let account = |audience: &[&str]| kubectl.run(&[&["create", "token", "pipeline"], audience].concat());
    let config: Value = serde_json::from_str(&kubectl.run(&["config", "view", "--flatten", "-o", "json"])?)?;
    let cluster = &config["clusters"][0]["cluster"];
    let ca = cluster["certificate-authority-data"].as_str().map(|data| data.replace('+', "-").replace('/', "_"));
    std::fs::write(test_env.path("cluster.crt"), ca.as_deref().and_then(access::secret::decode).context("no CA")?)?;
    let issuers = json!([
        {"url": format!("http://localhost:{issuer_port}/"), "clientId": "native"},
        {
            "url": "https://kubernetes.default.svc", "audience": "tidewater", "usernamePrefix": "east:",
            "keysUrl": format!("{}/openid/v1/jwks", cluster["server"].as_str().context("no server")?),
            "ca": test_env.path("cluster.crt"), "tokenFile": test_env.write("reader.token", &account(&[])?)?,
        },
    ]);
    access::ca::UserCa::open(&test_env.path("access"))?.write_access_file(&issuers.to_string())?;
    let mut coordinator = start(test_env, port)?;
    coordinator.line("ready: ")?;

    let user = User::new(test_env, "user", "access/users.kubeconfig");
    let pipeline = user.with_token(&account(&["--audience", "tidewater"])?);
    pipeline.run("whoami --retry-for 30s", 0)?.prints("east:system:serviceaccount:default:pipeline")?;
    user.with_token(&account(&[])?).run("whoami", 1)?.says("another audience")?;

    let visit = |page: &str| {
        runtime.block_on(async {
            let form = browser()?.get(page).send().await?.error_for_status()?.url().clone();
            let id = form.query_pairs().next().context("no request")?.1;
            let fields = [("id", &*id), ("username", "test-user2"), ("password", "verysecure")];
            browser()?.post(form.as_str()).form(&fields).send().await?.error_for_status()?;
            Ok(())
        })
    };
    ensure!(user.login("login --retry-for 20s", visit)? == "id2");
    user.expire_login()?;
    user.run("whoami", 0)?.prints("id2")?;
    issuer.kill();
    user.run("whoami", 0)?.prints("id2")?;
    // It has a new key after each start.
    let issuer = start_issuer()?;
    issuer.says("server listening", TIMEOUT)?;
    let other = User::new(test_env, "other", "access/users.kubeconfig");
    other.login("login", visit)?;
    wait_for("the end of the old key", TIMEOUT, || Ok(user.run("whoami", 1).ok()))?.says("no known key")?;
    coordinator.terminate()?;
    plane.stop();
    Ok(TestResult::Passed)
}
