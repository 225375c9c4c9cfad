//! The Kubernetes API of one coordinator, and kube-apiserver with one etcd member and a CRD. Both get the same
//! workloads from the same client, over HTTPS, one server after the other. Both sync each write, and log it for
//! audits. The coordinator's limits for each user are lifted.
//!
//! A third of the objects is created through kube-rs. That takes a fifth of the CPU at Tidewater's rate, so the
//! others are created over plain connections: a third over few, and a third over enough to keep either server busy
//! while its disk syncs. A server's rate of creations is the highest of the three.

use std::cell::RefCell;
use std::ops::Range;
use std::path::Path;
use std::pin::Pin;
use std::time::{Duration, Instant};

use access::ca::UserCa;
use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use futures_util::{AsyncBufRead, AsyncBufReadExt, StreamExt, TryStreamExt, stream};
use http::Request;
use kube::Client;
use serde_json::{Map, Value, json};
use testbed::{Binaries, ControlPlane, ServerAccess, Settings};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::clients::connection::Connection;
use crate::federation::Federation;
use crate::result::{Figures, load_average, round, table};

const CLIENTS: usize = 64;
const MANY_CLIENTS: usize = 512;
const FIGURES: [&str; 6] = ["creates", "creates_kube_rs", "creates_64", "creates_512", "list", "fanout"];
const LIMITS: &str =
    "limits: {requestsPerSecond: 1000000, bytesPerSecond: 100Gi, connections: 2000, queuedWorkloads: 1000000}";
const USER_AGENT: &str = "bench kubernetes";
const TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone, Copy)]
struct Sizes {
    objects: usize,
    watchers: usize,
    /// The number of workloads that are created for the watchers.
    events: usize,
}

/// Runs the benchmark.
pub fn run(quick: bool) -> Result<Figures> {
    let sizes = match quick {
        true => Sizes { objects: 500, watchers: 10, events: 20 },
        false => Sizes { objects: 100_000, watchers: 1_000, events: 2_000 },
    };
    let program = crate::built::tidewater()?;
    let folder = tempfile::tempdir_in(program.parent().context("a program lies in a folder")?)?;
    let mut json = Map::from_iter([("load_average_before".into(), json!(load_average()))]);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let own = runtime.block_on(Box::pin(tidewater(&program, folder.path(), sizes)))?;
    let other = runtime.block_on(Box::pin(api_server(folder.path(), sizes)))?;
    let mut shown = table(&["per second", "Tidewater", "kube-apiserver", "ratio"]);
    for ((name, own), other) in FIGURES.into_iter().zip(own).zip(other) {
        let figures = [own.round(), other.round(), round(own / other)];
        shown.add_row([name.to_owned()].into_iter().chain(figures.map(|figure| figure.to_string())));
        let keys = [format!("{name}_per_s"), format!("kube_apiserver_{name}_per_s"), format!("{name}_ratio")];
        json.extend(keys.into_iter().zip(figures.map(Value::from)));
    }
    Ok(Figures { table: shown, json })
}

async fn tidewater(program: &Path, folder: &Path, sizes: Sizes) -> Result<[f64; FIGURES.len()]> {
    let ca = UserCa::open(&folder.join("access"))?;
    ca.write_server(&[])?;
    ca.write_access_file(&format!("[]\n{LIMITS}"))?;
    let mut federation = Federation::start_replicas(program, folder, 1).await?;
    federation.kill_replica(0)?;
    federation.replicas[0].arguments = vec!["--access".into(), ca.access_file().into()];
    federation.start_replica(0)?;
    federation.leader().await?;
    let kubeconfig = folder.join("kubeconfig");
    std::fs::write(&kubeconfig, ca.admin_kubeconfig(&format!("https://{}", federation.replicas[0].http))?)?;
    measure(&kubeconfig, sizes).await
}

async fn api_server(folder: &Path, sizes: Sizes) -> Result<[f64; FIGURES.len()]> {
    let settings = Settings::api_only(folder.join("plane"));
    let binaries = Binaries::provide(&settings.tools(), &|line| eprintln!("{line}"))?;
    let plane = ControlPlane::start(&binaries, settings).await?;
    // Without a schema, it has less to check than Tidewater.
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let spec = json!({
        "group": "tidewater.dev", "names": {"kind": "Workload", "plural": "workloads"}, "scope": "Namespaced",
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
    });
    let metadata = json!({"name": "workloads.tidewater.dev"});
    plane.serve(&[json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": metadata, "spec": spec})]).await?;
    // For five seconds after a CRD is established, the API server delays each creation by two.
    tokio::time::sleep(Duration::from_secs(6)).await;
    testbed::make_namespace(&plane.client(), "watched").await?;
    let rates = measure(&plane.kubeconfig(), sizes).await;
    plane.stop();
    rates
}

/// Returns created objects, listed objects and delivered events per second.
async fn measure(kubeconfig: &Path, sizes: Sizes) -> Result<[f64; FIGURES.len()]> {
    let (client, access) = (&testbed::connect(kubeconfig).await?, testbed::server_access(kubeconfig).await?);
    let per_s = |count: usize, began: Instant| count as f64 / began.elapsed().as_secs_f64();
    let list: Value = client.request(get("watched", "limit=1")?).await?;
    let version = &list["metadata"]["resourceVersion"];
    let open = |_| watch(client, version);
    let watches: Vec<_> = stream::iter(0..sizes.watchers).map(open).buffered(CLIENTS).try_collect().await?;
    let began = Instant::now();
    let received = try_join_all(watches.into_iter().map(|watch| follow(client, watch, version.clone(), sizes.events)));
    let both = async { tokio::try_join!(create(client, "watched", 0..sizes.events, CLIENTS), received) };
    tokio::time::timeout(TIMEOUT, both).await.context("the watchers miss events")??;
    let fanout = per_s(sizes.watchers * sizes.events, began);

    let (third, began) = (sizes.objects / 3, Instant::now());
    create(client, "default", 0..third, CLIENTS).await?;
    let kube_rs = per_s(third, began);
    let few = create_plainly(&access, third..2 * third, CLIENTS).await?;
    let many = create_plainly(&access, 2 * third..sizes.objects, MANY_CLIENTS).await?;

    let mut lists = vec![];
    for _ in 0..3 {
        let began = Instant::now();
        let bytes = read(client.request_stream(get("default", "")?).await?).await?;
        lists.push(per_s(sizes.objects, began));
        ensure!(bytes > 500 * sizes.objects, "a list has only {bytes} bytes");
    }
    lists.sort_by(f64::total_cmp);
    Ok([kube_rs.max(few).max(many), kube_rs, few, many, lists[1], fanout])
}

fn request(namespace: &str, query: &str) -> http::request::Builder {
    let uri = format!("{}/namespaces/{namespace}/workloads?{query}", api::ROOT);
    Request::builder().uri(uri).header("user-agent", USER_AGENT).header("content-type", "application/json")
}

fn get(namespace: &str, query: &str) -> Result<Request<Vec<u8>>> {
    Ok(request(namespace, query).body(vec![])?)
}

fn workload(number: usize) -> String {
    let metadata = format!(r#"{{"name":"w{number}","labels":{{"team":"research"}}}}"#);
    let spec = r#"{"batch":{"command":["python","train.py"],"groups":[{"cpu":8,"memory":"64Gi","gpus":1}]}}"#;
    format!(r#"{{"apiVersion":"tidewater.dev/v1","kind":"Workload","metadata":{metadata},"spec":{spec}}}"#)
}

async fn create(client: &Client, namespace: &str, numbers: Range<usize>, clients: usize) -> Result<()> {
    let create = async |number| {
        let request = request(namespace, "").method("POST").body(workload(number).into_bytes())?;
        anyhow::Ok(client.request_text(request).await.map(drop)?)
    };
    stream::iter(numbers).map(create).buffer_unordered(clients).try_collect().await
}

/// Creates workloads over connections that are opened first. Returns their number per second.
async fn create_plainly(access: &ServerAccess, numbers: Range<usize>, clients: usize) -> Result<f64> {
    let server = access.url.authority().context("the server has no address")?;
    let connect = async |_| {
        let stream = TcpStream::connect(server.as_str()).await?;
        stream.set_nodelay(true)?;
        let name = server.host().to_owned().try_into()?;
        anyhow::Ok(Connection::new(TlsConnector::from(access.tls.clone()).connect(name, stream).await?))
    };
    let connections: Vec<_> = stream::iter(0..clients).map(connect).buffered(CLIENTS).try_collect().await?;
    let token = access.token.as_ref().map(|token| format!("authorization: Bearer {token}\r\n")).unwrap_or_default();
    let head = &format!(
        "POST {}/namespaces/default/workloads HTTP/1.1\r\nhost: {server}\r\nuser-agent: {USER_AGENT}\r\n\
         content-type: application/json\r\n{token}",
        api::ROOT
    );
    let (count, numbers, began) = (numbers.len(), &RefCell::new(numbers), Instant::now());
    let create = |mut connection: Connection<_>| async move {
        for body in std::iter::from_fn(|| numbers.borrow_mut().next()).map(workload) {
            connection.exchange(&format!("{head}content-length: {}\r\n\r\n{body}", body.len()), "201").await?;
        }
        anyhow::Ok(())
    };
    try_join_all(connections.into_iter().map(create)).await?;
    Ok(count as f64 / began.elapsed().as_secs_f64())
}

/// Reads a response, and returns its size.
async fn read(response: impl AsyncBufRead) -> Result<usize> {
    Ok(futures_util::io::copy_buf(response, &mut futures_util::io::sink()).await? as usize)
}

type Watch = Pin<Box<dyn AsyncBufRead>>;

async fn watch(client: &Client, since: &Value) -> Result<Watch> {
    let query = format!("watch=true&resourceVersion={}", since.as_str().context("no version")?);
    Ok(Box::pin(client.request_stream(get("watched", &query)?).await?))
}

/// Reads this many events. kube-apiserver ends a watch that falls behind, which then continues, as an informer's does.
async fn follow(client: &Client, mut events: Watch, mut version: Value, count: usize) -> Result<()> {
    let (mut line, mut last, mut seen) = (vec![], vec![], 0);
    while seen < count {
        line.clear();
        if events.read_until(b'\n', &mut line).await? > 0 {
            ensure!(line.starts_with(br#"{"type":"ADDED""#), "{}", String::from_utf8_lossy(&line));
            std::mem::swap(&mut line, &mut last);
            seen += 1;
            continue;
        }
        if seen > 0 {
            version = serde_json::from_slice::<Value>(&last)?["object"]["metadata"]["resourceVersion"].take();
        }
        events = watch(client, &version).await?;
    }
    Ok(())
}
