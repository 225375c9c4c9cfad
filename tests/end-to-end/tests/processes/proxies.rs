//! The client behind tinyproxy. Everything listens on loopback, but only the proxy can resolve the servers' name, so a
//! request that bypasses it fails.

use std::net::TcpStream;
use std::process::Command;
use std::sync::Arc;

use access::dev_issuer::{CLIENT_ID, DevIssuer};
use anyhow::{Context, ensure};
use tokio::runtime::Runtime;

use super::environment::{MARK, TIMEOUT, TestEnvironment, wait_for};
use super::federation::{free_port, identity};
use super::planes::runtime;
use super::program::Program;
use super::sign_in::{self, User};
use crate::TestResult;

const HOST: &str = "tidewater.internal";

/// Returns a command that runs its arguments where [`HOST`] resolves.
fn with_hosts(test_env: &TestEnvironment) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "sh", "-c", "mount --bind hosts /etc/hosts && exec \"$@\"", "sh"]);
    command.current_dir(test_env.path(""));
    command
}

pub fn all_requests(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    test_env.write("hosts", &format!("127.0.0.1 localhost {HOST}\n"))?;
    if !with_hosts(test_env).args(["tinyproxy", "-v"]).output().is_ok_and(|ran| ran.status.success()) {
        return Ok(TestResult::Unsupported("it needs user namespaces and Debian's package tinyproxy-bin".into()));
    }
    let (_tinyproxy, address) = start_proxy(test_env)?;
    let proxy = format!("http://user:s%65cret@{address}");
    let port = free_port()?;
    let direct = User::new(test_env, "admin", "access/admin.kubeconfig");
    let admin = direct.with_variable("HTTPS_PROXY", &proxy);
    admin.run(&format!("access init --dir access --url https://{HOST}:{port}"), 0)?;
    let runtime = runtime()?;
    start_issuer(test_env, &runtime)?;
    let _roles = start_roles(test_env, &admin, port)?;

    let submit = format!("submit --retry-for 2m --name job --env {MARK}={} --follow -- expr 6 * 7", test_env.mark());
    admin.run(&submit, 0)?.prints("42")?;
    signs_in(test_env, &runtime, &proxy)?;
    forwards_dashboard(test_env, &runtime, &admin, port)?;

    // Plain HTTP moves on to the next replica too. Only a coordinator complains about the credential.
    let plain = format!("get --retry-for 2m --server http://{HOST}:{},http://{HOST}:{port}", free_port()?);
    direct.with_variable("HTTP_PROXY", &proxy).run(&plain, 1)?.says("no credential")?;

    let rejected = direct.with_variable("HTTPS_PROXY", &format!("user:mistaken@{address}"));
    let failed = rejected.run("get --retry-for 1ms", 4)?;
    failed.says(&format!("through the proxy http://{address} from HTTPS_PROXY"))?;
    ensure!(!failed.err.contains("mistaken"), "{}", failed.err);
    direct.with_variable("HTTPS_PROXY", &format!("socks5://{address}")).run("get", 2)?.says("HTTPS_PROXY names")?;
    overrides_environment(test_env, &rejected, &proxy)?;
    Ok(TestResult::Passed)
}

/// Starts tinyproxy, and returns it with its address.
fn start_proxy(test_env: &TestEnvironment) -> anyhow::Result<(Program, String)> {
    let port = free_port()?;
    test_env.write("tinyproxy.conf", &format!("Listen 127.0.0.1\nPort {port}\nBasicAuth user secret\n"))?;
    let mut command = with_hosts(test_env);
    command.args(["tinyproxy", "-d", "-c", "tinyproxy.conf"]);
    let tinyproxy = Program::start("tinyproxy", command, &test_env.path("tmp"))?;
    let address = format!("127.0.0.1:{port}");
    wait_for("the proxy", TIMEOUT, || Ok(TcpStream::connect(&address).ok())).with_context(|| tinyproxy.err())?;
    Ok((tinyproxy, address))
}

/// Serves the issuer of `tidewater dev` with the API's certificate, and adds it to the access file.
fn start_issuer(test_env: &TestEnvironment, runtime: &Runtime) -> anyhow::Result<()> {
    let file = test_env.path("access/coordinator/access.yaml");
    let tls = access::tls::ServerTls::load(&access::config::Config::load(&file)?.tls.context("no TLS")?)?;
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))?;
    let url = format!("https://{HOST}:{}", listener.local_addr()?.port());
    let issuers = format!("issuers: [{{url: '{url}', clientId: {CLIENT_ID}, ca: ca.pem}}]");
    std::fs::write(&file, std::fs::read_to_string(&file)?.replace("issuers: []", &issuers))?;
    let routes = DevIssuer::new(url).routes();
    runtime.spawn(api::server::serve(listener, Some(Arc::new(tls)), routes, Default::default(), Default::default()));
    Ok(())
}

/// Starts a coordinator and an agent with the user's proxy, through which the coordinator fetches the issuer's keys.
fn start_roles(test_env: &TestEnvironment, user: &User<'_>, port: u16) -> anyhow::Result<[Program; 2]> {
    identity(test_env, "ca", ["--replica", "1"])?;
    identity(test_env, "ca", ["--cluster", "eu-west-1"])?;
    let start = |line: String| {
        let mut role = Program::start("role", user.command(&line), &test_env.path("tmp"))?;
        role.line("ready: ").map(|_| role)
    };
    let coordinator = start(format!(
        "coordinator --data-dir data-1 --identity ca/replica-1 --listen 127.0.0.1:{port} --http 127.0.0.1:{port} \
         --access access/coordinator/access.yaml --allowed-host {HOST}"
    ))?;
    let agent = start(format!(
        "agent --cluster eu-west-1 --data-dir agent --identity ca/cluster-eu-west-1 --job-users agent \
         --coordinator 1=127.0.0.1:{port}"
    ))?;
    Ok([coordinator, agent])
}

fn signs_in(test_env: &TestEnvironment, runtime: &Runtime, proxy: &str) -> anyhow::Result<()> {
    let alice = User::new(test_env, "alice", "access/users.kubeconfig").with_variable("HTTPS_PROXY", proxy);
    alice.login("login --device --retry-for 2m", |page| {
        let page = page.replace(&format!("https://{HOST}"), "http://127.0.0.1");
        browse(runtime, &format!("{page}&user=alice")).map(drop)
    })?;
    alice.expire_login()?;
    let rejected = alice.with_variable("HTTPS_PROXY", &proxy.replace("user", "nobody"));
    rejected.run("whoami", 1)?.says("it is unavailable through the proxy http://127.0.0.1:")?;
    alice.run("whoami --retry-for 2m", 0)?.prints("alice")
}

fn forwards_dashboard(
    test_env: &TestEnvironment,
    runtime: &Runtime,
    admin: &User<'_>,
    port: u16,
) -> anyhow::Result<()> {
    let mut python = Command::new("python3");
    python.args(["-c", include_str!("mock_dashboard.py")]).current_dir(test_env.path(""));
    let mut mock = Program::start("mock", python, &test_env.path("tmp"))?;
    let user = edit_kubeconfig(test_env, admin, &format!(":{port}"), &format!(":{}", mock.line("ready: ")?))?;
    let mut dashboard =
        Program::start("dashboard", user.command("dashboard job --retry-for 2m"), &test_env.path("tmp"))?;
    let page = browse(runtime, &format!("http://{}", dashboard.line("http://")?))?;
    ensure!(page == "hello", "{page}");
    Ok(())
}

/// Checks the three ways around a proxy in the environment that rejects this user.
fn overrides_environment(test_env: &TestEnvironment, user: &User<'_>, proxy: &str) -> anyhow::Result<()> {
    let line = "get job --retry-for 2m";
    edit_kubeconfig(test_env, user, HOST, "127.0.0.1")?.run(line, 0)?;

    let exempt = user.with_variable("NO_PROXY", ".internal");
    let client = exempt.command(line);
    let mut command = with_hosts(test_env);
    command.arg(client.get_program()).args(client.get_args());
    command.envs(client.get_envs().filter_map(|(name, value)| Some((name, value?)))).env_remove("TIDEWATER_SERVER");
    Program::run(command, &test_env.path("tmp"))?.with_code(0)?;

    edit_kubeconfig(test_env, &exempt, "server:", &format!("proxy-url: {proxy}\n    server:"))?.run(line, 0).map(drop)
}

/// Returns the user with a changed copy of the admin's kubeconfig.
fn edit_kubeconfig<'a>(test_env: &TestEnvironment, user: &User<'a>, old: &str, new: &str) -> anyhow::Result<User<'a>> {
    let text = std::fs::read_to_string(test_env.path("access/admin.kubeconfig"))?.replace(old, new);
    Ok(user.with_variable("TIDEWATER_KUBECONFIG", &test_env.write("edited.kubeconfig", &text)?))
}

fn browse(runtime: &Runtime, url: &str) -> anyhow::Result<String> {
    runtime.block_on(async { Ok(sign_in::browser()?.get(url).timeout(TIMEOUT).send().await?.text().await?) })
}
