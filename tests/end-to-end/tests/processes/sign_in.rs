//! Sign-in as `docs/tasks/access.md` describes it: with the CLI, in Chromium, and on a coordinator of its own.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use end_to_end::chromium::{self, CHROMIUM};
use serde_json::{Value, json};

use super::environment::{MARK, TIMEOUT, TestEnvironment, wait_for};
use super::federation::free_port;
use super::planes::runtime;
use super::program::{CommandResult, Program};
use super::task_pages::example_with;
use crate::TestResult;

/// A user of the CLI, with a home of their own.
#[derive(Clone)]
pub struct User<'a> {
    test_env: &'a TestEnvironment,
    home: PathBuf,
    kubeconfig: PathBuf,
    token: String,
    variables: Vec<(&'static str, String)>,
}

impl<'a> User<'a> {
    /// Returns a user with a kubeconfig in the test's folder.
    pub fn new(test_env: &'a TestEnvironment, name: &str, kubeconfig: &str) -> Self {
        Self {
            test_env,
            home: test_env.path(name),
            kubeconfig: test_env.path(kubeconfig),
            token: String::new(),
            variables: vec![],
        }
    }

    /// Returns a user with the same kubeconfig and TIDEWATER_TOKEN.
    pub fn with_token(&self, token: &str) -> Self {
        Self { token: token.into(), ..self.clone() }
    }

    /// Returns the same user with an environment variable.
    pub fn with_variable(&self, name: &'static str, value: &str) -> Self {
        let mut user = self.clone();
        user.variables.push((name, value.into()));
        user
    }

    /// Returns a command, whose arguments are separated by spaces.
    pub fn command(&self, line: &str) -> Command {
        let mut command = self.test_env.command(&line.split(' ').collect::<Vec<_>>());
        command.env("XDG_CONFIG_HOME", &self.home).env("TIDEWATER_KUBECONFIG", &self.kubeconfig);
        command.env("TIDEWATER_TOKEN", &self.token).env("BROWSER", "true").envs(self.variables.clone());
        command
    }

    /// Runs a command, whose arguments are separated by spaces, and checks its exit code.
    pub fn run(&self, line: &str, code: i32) -> anyhow::Result<CommandResult> {
        Program::run(self.command(line), &self.test_env.path("tmp"))?.with_code(code)
    }

    /// Runs `login`, while `visit` plays the user on the page that it names.
    pub fn login(&self, line: &str, visit: impl FnOnce(&str) -> anyhow::Result<()>) -> anyhow::Result<String> {
        let mut login = Program::start("login", self.command(line), &self.test_env.path("tmp"))?;
        login.says("Open http", TIMEOUT)?;
        let page = wait_for("the page", TIMEOUT, || Ok(login.err().split_once('\n').map(|(line, _)| line.to_owned())))?;
        visit(page.split(' ').nth(1).context("no page")?)?;
        login.line("signed in as ")
    }

    /// Replaces the stored ID token with one that has expired, and returns the file's mode.
    pub fn expire_login(&self) -> anyhow::Result<u32> {
        let file = std::fs::read_dir(self.home.join("tidewater/logins"))?.next().context("no login")??.path();
        let mut login: Value = serde_json::from_str(&std::fs::read_to_string(&file)?)?;
        login["tokens"]["id_token"] = json!("expired");
        std::fs::write(&file, login.to_string())?;
        Ok(file.metadata()?.permissions().mode() & 0o777)
    }
}

/// Returns a client that follows redirects, like a browser.
pub fn browser() -> anyhow::Result<reqwest::Client> {
    Ok(access::client::plain().redirect(reqwest::redirect::Policy::limited(9)).build()?)
}

/// Writes the bindings of `docs/tasks/access.md`.
fn write_bindings(test_env: &TestEnvironment) -> anyhow::Result<()> {
    test_env.write("bindings.yaml", &example_with("access.md", "yaml", "kind: AccessBinding")?).map(drop)
}

/// Starts `dev --secure` with the manual's bindings. Returns it with its URL and its admin.
pub fn secure_dev(test_env: &TestEnvironment) -> anyhow::Result<(Program, String, User<'_>)> {
    let mut dev = test_env.start("dev", &["dev", "--secure", "--data-dir", "dev", "--port", "0"])?;
    let (url, admin) = (dev.line("ready: ")?, User::new(test_env, "admin", "dev/kubeconfig"));
    write_bindings(test_env)?;
    admin.run("access apply -f bindings.yaml", 0)?;
    Ok((dev, url, admin))
}

pub fn two_teams(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let (mut dev, _, admin) = secure_dev(test_env)?;
    admin.run("access", 0)?.prints("Group/team-b")?;
    let sign_in = |name: &str, line: &str| {
        let user = User::new(test_env, name, "dev/kubeconfig");
        let visit = |page: &str| {
            runtime()?.block_on(async { Ok(browser()?.get(format!("{page}&user={name}")).send().await.map(drop)?) })
        };
        ensure!(user.login(line, visit)? == name);
        Ok(user)
    };
    let (alice, bob) = (sign_in("alice", "login")?, sign_in("bob", "login --device")?);
    alice.run(&format!("submit -n team-a --name hidden --env {MARK}={} --wait -- echo result", test_env.mark()), 0)?;
    ensure!(alice.expire_login()? == 0o600);
    alice.run("logs -n team-a hidden", 0)?.prints("result")?;
    alice.run("describe -n team-a hidden", 0)?.prints("alice")?;
    for verb in ["get", "logs", "why", "describe", "forecast", "cancel", "delete"] {
        bob.run(&format!("{verb} -n team-a hidden"), 1)?.says("namespaces: [team-a]")?;
    }
    ensure!(!bob.run("get -A -o json", 0)?.out.contains("hidden"));
    bob.run("capacity", 0)?.prints("H100")?;
    bob.run("auth can-i create workloads -n team-b", 0)?.prints("yes")?;
    bob.run("auth can-i submit workload -n team-a", 1)?.says("role: submitter")?;
    bob.run("access apply -f bindings.yaml", 1)?.says("role: admin")?;
    bob.run("credential", 0)?.prints("expirationTimestamp")?;

    let created = admin.run("token create ci --group team-a --expires 1d", 0)?;
    let ci = admin.with_token(created.out.lines().last().context("no token")?);
    ci.run("whoami", 0)?.prints("User:     ci")?;
    ci.run("delete -n team-a hidden", 0)?;
    ci.run("cluster cordon eu-west-1", 1)?;
    ensure!(!admin.run("token list", 0)?.out.contains("never"));
    admin.run("token revoke ci", 0)?;
    ci.run("get -n team-a", 1)?.says("revoked")?;
    admin.run("audit --user bob --since 1d", 0)?.prints("refused")?;
    admin.run("audit --user ci", 0)?.prints("team-a/hidden")?;
    bob.run("logout", 0)?;
    bob.run("credential", 1)?.says("tidewater login")?;
    dev.terminate()?;
    Ok(TestResult::Passed)
}

pub fn in_a_browser(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    if !Path::new(CHROMIUM).exists() {
        return Ok(TestResult::Unsupported("install the package chromium".into()));
    }
    let (mut dev, url, admin) = secure_dev(test_env)?;
    for team in ["team-a", "team-b"] {
        admin.run(&format!("submit -n {team} --name job-of-{team} --env {MARK}={} -- true", test_env.mark()), 0)?;
    }
    let open = |url: &str| {
        chromium::run(
            &test_env.path("profile"),
            &["--password-store=basic", "--ignore-certificate-errors", "--dump-dom", url],
        )
    };
    let link = |page: String, with: &str| {
        let found = page.split("href=\"").filter_map(|rest| rest.split('"').next()).find(|link| link.contains(with));
        found.map(|link| link.replace("&amp;", "&")).with_context(|| format!("no link with {with}: {page}"))
    };
    let to_issuer = link(open(&format!("{url}/"))?, "/auth/login")?;
    let as_alice = link(open(&format!("{url}{to_issuer}"))?, "user=alice")?;
    let dashboard = open(&format!("{}{as_alice}", dev.line("issuer: ")?))?;
    ensure!(
        dashboard.contains("job-of-team-a") && dashboard.contains("Sign out") && !dashboard.contains("team-b"),
        "{dashboard}"
    );
    ensure!(open(&format!("{url}/workloads/team-b/job-of-team-b"))?.contains("user alice may not"));
    dev.terminate()?;
    Ok(TestResult::Passed)
}

/// `access init` without names keeps those of the last time.
pub fn renewal(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    for names in [&["--url", "https://gpus.example.org", "--host", "2001:db8::1"][..], &[]] {
        test_env.run(&[&["access", "init", "--dir", "access"], names].concat())?.with_code(0)?;
    }
    let ca = access::ca::UserCa::open(&test_env.path("access"))?;
    let hosts = ca.hosts().unwrap_or_default();
    ensure!(hosts == ["127.0.0.1", "2001:db8::1", "gpus.example.org", "localhost"], "{hosts:?}");
    ensure!(ca.server().as_deref() == Some("https://gpus.example.org"));
    Ok(TestResult::Passed)
}

/// Creates the files of a coordinator with sign-in, and returns its port.
pub fn init(test_env: &TestEnvironment) -> anyhow::Result<u16> {
    let port = free_port()?;
    test_env.run(&["identity", "--ca", "ca", "--replica", "1"])?.with_code(0)?;
    test_env
        .run(&["access", "init", "--dir", "access", "--url", &format!("https://127.0.0.1:{port}")])?
        .with_code(0)?;
    Ok(port)
}

/// Starts that coordinator as the manifests do.
pub fn start(test_env: &TestEnvironment, port: u16) -> anyhow::Result<Program> {
    let line = format!(
        "coordinator --data-dir data-1 --identity ca/replica-1 --listen 127.0.0.1:{port} --http 127.0.0.1:{port} \
         --access-if-exists access/coordinator/access.yaml"
    );
    test_env.start("coordinator", &line.split(' ').collect::<Vec<_>>())
}

pub fn of_a_coordinator(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let (port, admin) = (init(test_env)?, User::new(test_env, "admin", "access/admin.kubeconfig"));
    let (file, aside) = (test_env.path("access/coordinator/access.yaml"), test_env.path("aside.yaml"));
    let plain = format!("get --server http://127.0.0.1:{port} --retry-for 20s");
    std::fs::rename(&file, &aside)?;
    let mut open = start(test_env, port)?;
    open.says("sign-in is off", TIMEOUT)?;
    admin.run(&plain, 0)?;
    open.terminate()?;

    std::fs::rename(&aside, &file)?;
    let mut secure = start(test_env, port)?;
    secure.line("ready: https")?;
    admin.run("get --retry-for 20s", 0)?;
    admin.run(&plain, 1)?.says("no credential")?;
    let line = format!("access certificate dana --group ops --dir access --url https://127.0.0.1:{port}");
    test_env.write("dana.kubeconfig", &admin.run(&line, 0)?.out)?;
    let dana = User::new(test_env, "dana", "dana.kubeconfig");
    dana.run("whoami", 0)?.prints("Groups:   ops")?;
    dana.run("get", 1)?.says("user dana may not")?;

    // Another CA takes over without a restart.
    admin.run(&format!("access init --dir next --url https://127.0.0.1:{port}"), 0)?;
    for name in ["tls.crt", "tls.key", "ca.pem"] {
        std::fs::copy(test_env.path("next/coordinator").join(name), file.with_file_name(name))?;
    }
    User::new(test_env, "admin", "next/admin.kubeconfig").run("get --retry-for 20s", 0)?;
    dana.run("whoami --retry-for 1s", 4)?.says("HTTPS")?;
    secure.terminate()?;

    std::fs::remove_file(&file)?;
    let mut refused = start(test_env, port)?;
    ensure!(!refused.until_ended(TIMEOUT)?.success() && refused.err().contains("access.yaml"), "{}", refused.err());
    Ok(TestResult::Passed)
}
