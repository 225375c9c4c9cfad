//! The cost of sign-in: users read a workload from two coordinators with the same state, in turns. One requires
//! sign-in over HTTPS, and the other is open on plain HTTP. The issuer is stopped before the measurement, so no
//! request can wait for it.

use std::path::Path;
use std::time::{Duration, Instant};

use access::ca::UserCa;
use access::client::{ClientTls, plain, with_tls};
use access::dev_issuer::{CLIENT_ID, DevIssuer};
use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use reqwest::{Client, RequestBuilder};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::federation::Federation;
use crate::result::{Figures, load_average, quantile, round, table};

const BINDINGS_OF_USER: usize = 10;

/// Measures each user's first request, which verifies a signature, and then the following ones.
pub fn run(quick: bool) -> Result<Figures> {
    let (users, rounds) = if quick { (10, 2) } else { (1_000, 50) };
    let program = crate::built::tidewater()?;
    let load_before = load_average();
    let folder = tempfile::tempdir_in(program.parent().context("a program lies in a folder")?)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let times = runtime.block_on(measure(&program, folder.path(), users, rounds))?;

    let mut table = table(&["requests", "p50 (µs)", "p99 (µs)"]);
    let mut json = serde_json::Map::new();
    let at = |times: &[f64], of: f64| {
        let mut sorted = times.to_vec();
        sorted.sort_by(f64::total_cmp);
        round(quantile(&sorted, of))
    };
    let [open, signed_in] = &times;
    for (name, times) in [("open", &open[..]), ("signed_in", signed_in), ("first", &signed_in[..users])] {
        table.add_row([name.replace('_', " "), at(times, 0.5).to_string(), at(times, 0.99).to_string()]);
        json.extend([
            (format!("{name}_p50_us"), json!(at(times, 0.5))),
            (format!("{name}_p99_us"), json!(at(times, 0.99))),
        ]);
    }
    let added = |of: f64| round(at(signed_in, of) - at(open, of));
    table.add_row(["added".to_owned(), added(0.5).to_string(), added(0.99).to_string()]);
    let rest = [
        ("added_p50_us", json!(added(0.5))),
        ("added_p99_us", json!(added(0.99))),
        ("users", json!(users)),
        ("bindings", json!(users * BINDINGS_OF_USER)),
        ("requests", json!(users * rounds)),
        ("load_before", json!(load_before)),
    ];
    json.extend(rest.map(|(key, value)| (key.to_owned(), value)));
    Ok(Figures { table, json })
}

/// Returns the times of all requests in µs, without and with sign-in.
async fn measure(program: &Path, folder: &Path, users: usize, rounds: usize) -> Result<[Vec<f64>; 2]> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let (url, stop_issuer) = (format!("http://{}", listener.local_addr()?), CancellationToken::new());
    let issuer = DevIssuer::new(url.clone());
    tokio::spawn(api::server::serve(listener, None, issuer.routes(), Default::default(), stop_issuer.clone()));
    let ca = UserCa::open(&folder.join("access"))?;
    ca.write_server(&[])?;
    ca.write_access_file(&format!("[{{url: '{url}', clientId: {CLIENT_ID}}}]"))?;

    let open = filled(program, &folder.join("open"), users).await?;
    let mut secure = filled(program, &folder.join("secure"), users).await?;
    secure.kill_replica(0)?;
    secure.replicas[0].arguments = vec!["--access".into(), ca.access_file().into()];
    secure.start_replica(0)?;
    let tls = ClientTls { ca: Some(access::read(&folder.join("access/ca.pem"))?), ..ClientTls::default() };
    let (http, https) = (plain().build()?, with_tls(&tls)?.no_proxy().build()?);
    let token = |user: usize| issuer.sign(&issuer.claims(&format!("user-{user}"), &["staff", "engineering"]));
    let path = |user: usize| format!("{}/namespaces/team-{user}-0/workloads/train", api::ROOT);
    let signed_in = |user: usize, token: &str| {
        https.get(format!("https://{}{}", secure.replicas[0].http, path(user))).bearer_auth(token)
    };
    let began = Instant::now();
    while let Err(error) = timed(signed_in(0, &token(0))).await {
        ensure!(began.elapsed() < Duration::from_secs(60), "the coordinator with sign-in does not serve: {error:#}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    stop_issuer.cancel();

    let (tokens, mut times) = ((0..users).map(token).collect::<Vec<_>>(), [vec![], vec![]]);
    for (user, token) in tokens.iter().enumerate().cycle().take(users * rounds) {
        times[0].push(timed(http.get(format!("http://{}{}", open.replicas[0].http, path(user)))).await?);
        times[1].push(timed(signed_in(user, token)).await?);
    }
    Ok(times)
}

async fn timed(request: RequestBuilder) -> Result<f64> {
    let began = Instant::now();
    request.send().await?.error_for_status()?.bytes().await?;
    Ok(began.elapsed().as_secs_f64() * 1e6)
}

/// Starts a coordinator that has the bindings and a workload of each user.
async fn filled(program: &Path, folder: &Path, users: usize) -> Result<Federation> {
    std::fs::create_dir(folder)?;
    let (federation, client) = (Federation::start_replicas(program, folder, 1).await?, plain().build()?);
    let root = format!("http://{}{}", federation.replicas[0].http, api::ROOT);
    let (client, root) = (&client, &root);
    let create_all = |user: usize| async move {
        for number in 0..BINDINGS_OF_USER {
            let name = format!("team-{user}-{number}");
            let subjects = json!([{"kind": "User", "name": format!("user-{user}")}]);
            let spec = json!({"role": "submitter", "subjects": subjects, "namespaces": [name], "pools": ["default"]});
            create(client, format!("{root}/accessbindings"), "AccessBinding", &name, spec).await?;
        }
        let spec = json!({"batch": {"command": ["true"], "groups": [{"cpu": 1, "memory": "1Gi"}]}});
        create(client, format!("{root}/namespaces/team-{user}-0/workloads"), "Workload", "train", spec).await
    };
    stream::iter(0..users).map(create_all).buffer_unordered(32).try_collect::<()>().await?;
    Ok(federation)
}

async fn create(client: &Client, url: String, kind: &str, name: &str, spec: Value) -> Result<()> {
    let object = json!({"apiVersion": "tidewater.dev/v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    timed(client.post(url).json(&object)).await.map(drop)
}
