//! `tidewater login`, `logout` and `credential`: signing in at an OpenID Connect issuer.

mod callback;

use std::process::{Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, anyhow, bail};
use serde_json::{Value, json};
use tidewater_client::Context;
use tidewater_client::credentials::{Bearer, EXEC_VERSION, Login, LoginFile, expiry};
use tidewater_client::oauth::{CodeRequest, Flows, Provider, SignInClient, Tokens};

use crate::args::Global;
use crate::exit::Failure;
use crate::render::Out;
use crate::server::{PATIENCE_TO_READ, config, connect_with};

/// The time that a user has in the browser.
const BROWSER_TIME: Duration = Duration::from_secs(600);

/// The program that opens a page in the default browser.
const OPENER: &str = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };

/// Arguments of `tidewater login`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "It opens the program that BROWSER names, or your default browser. The sign-in is refreshed automatically, and \
takes precedence over the kubeconfig's credentials until `tidewater logout`."
)]
pub struct Args {
    /// Confirm a code on another device, for machines without a browser
    #[arg(long)]
    device: bool,
    /// The issuer, if the coordinator has several for people
    #[arg(long, value_name = "URL")]
    issuer: Option<String>,
    /// The port of the issuer's redirect to http://127.0.0.1:PORT/callback [default: a free one]
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    port: u16,
}

/// Runs `tidewater login`.
pub async fn login(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let Context { server, ca, proxy_url, .. } = config(global).find_server()?;
    let file = LoginFile::of(&server).context("there is no home directory: set XDG_CONFIG_HOME")?;
    let with = |bearer| {
        connect_with(
            Context { server: server.clone(), ca: ca.clone(), identity: None, bearer, proxy_url: proxy_url.clone() },
            global,
            PATIENCE_TO_READ,
        )
    };
    let client = choose(with(Bearer::None)?.for_people(false).issuers().await?, args.issuer.as_deref())?;
    let provider = Provider::new(&client.url, client.ca.clone())?;
    let flows = provider.flows(&client, None).await?;
    let tokens = if args.device { on_device(&flows).await? } else { in_browser(&flows, args.port).await? };
    let me = with(Bearer::Fixed(tokens.id_token.clone()))?.whoami().await?;
    file.write(&Login { client, tokens })?;
    if config(global).given_token().is_some() {
        out.warn("TIDEWATER_TOKEN or a token file is set, and takes precedence over this sign-in");
    }
    out.object(&me, || format!("signed in as {}\n", me.user))
}

fn choose(mut issuers: Vec<SignInClient>, wanted: Option<&str>) -> Result<SignInClient, Failure> {
    let known = issuers.iter().map(|issuer| format!("{:?}", issuer.url)).collect::<Vec<_>>().join(", ");
    issuers.retain(|issuer| wanted.is_none_or(|url| url == issuer.url));
    match <[_; 1]>::try_from(issuers) {
        Ok([only]) => Ok(only),
        Err(_) if known.is_empty() => {
            Err(Failure::input("the coordinator has no issuer with a clientId: use a token or a certificate"))
        }
        Err(_) => Err(Failure::input(format!("choose one of these with --issuer: {known}"))),
    }
}

async fn on_device(flows: &Flows<'_>) -> anyhow::Result<Tokens> {
    let request = flows.begin_on_device().await?;
    let page = request.verification_uri_complete.as_ref().unwrap_or(&request.verification_uri);
    print_error_line!("Open {} and confirm the code {}", page.escape_debug(), request.user_code.escape_debug());
    Ok(flows.wait_for_device(&request).await?)
}

async fn in_browser(flows: &Flows<'_>, port: u16) -> anyhow::Result<Tokens> {
    let listener =
        tokio::net::TcpListener::bind(("127.0.0.1", port)).await.with_context(|| format!("--port {port}"))?;
    let request = CodeRequest::new(format!("http://{}/callback", listener.local_addr()?));
    let page = flows.page(&request)?;
    print_error_line!("Open {page}\nWithout a browser on this machine, use `tidewater login --device`.");
    let browser = std::env::var_os("BROWSER").unwrap_or_else(|| OPENER.into());
    // If it does not start, the user opens the page.
    let _ = Command::new(browser)
        .arg(page.as_str())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    let fields = tokio::time::timeout(BROWSER_TIME, callback::receive(listener, &request.state))
        .await
        .ok()
        .context("nobody signed in within 10 minutes")?
        .context("can't accept the browser's connection")?;
    let refusal = || {
        anyhow!(
            "the issuer refused the sign-in: {:?}",
            fields.get("error_description").or(fields.get("error")).map_or("", String::as_str)
        )
    };
    Ok(flows.exchange(&request, fields.get("code").ok_or_else(refusal)?).await?)
}

/// Runs `tidewater logout`.
pub async fn logout(global: &Global, out: &Out) -> anyhow::Result<()> {
    let context = config(global).find_server()?;
    let Some(file) = LoginFile::existing(&context.server) else {
        return out.print("you were not signed in\n");
    };
    let login = file.read();
    file.delete()?;
    if let Ok(Login { client, tokens }) = login {
        let context = Context { bearer: Bearer::Fixed(tokens.id_token), identity: None, ..context };
        // The tokens are gone from this machine. Ending them elsewhere is a courtesy to whoever can be reached.
        for server in connect_with(context, global, Duration::ZERO)?.of_each_server() {
            let _ = server.logout().await;
        }
        let provider = Provider::new(&client.url, client.ca.clone())?;
        if let Some(token) = tokens.refresh_token
            && let Ok(flows) = provider.flows(&client, None).await
        {
            flows.revoke(&token).await;
        }
    }
    out.print("signed out\n")
}

/// Runs `tidewater credential`.
pub async fn credential(global: &Global, out: &Out) -> anyhow::Result<()> {
    let info: Value = std::env::var("KUBERNETES_EXEC_INFO")
        .ok()
        .and_then(|info| serde_json::from_str(&info).ok())
        .unwrap_or_default();
    let bearer = match (config(global).given_token(), info["spec"]["cluster"]["server"].as_str()) {
        (Some(given), _) => given,
        (None, server) => {
            let server = server.map_or_else(
                || config(global).find_server().map(|context| context.server),
                |server| Ok(server.to_owned()),
            )?;
            LoginFile::existing(&server).map(Bearer::Login).unwrap_or_default()
        }
    };
    let Some(token) = bearer.token().await? else { bail!("you are not signed in: run `tidewater login`") };
    let mut status = json!({"token": token});
    // RFC 3339 ends with the year 9999.
    if let expires @ 1..253_402_300_800 = expiry(&token) {
        status["expirationTimestamp"] =
            humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(expires)).to_string().into();
    }
    let version = info["apiVersion"].as_str().unwrap_or(EXEC_VERSION);
    out.print(&format!("{}\n", json!({"apiVersion": version, "kind": "ExecCredential", "status": status})))
}
