//! The cost of requests to a coordinator whose memory is capped. Cost is CPU time, which other tests hardly affect.

mod bodies;
mod history;

use std::time::Duration;

use anyhow::{Context, ensure};
use reqwest::Method;
use rustix::process::Resource;

use self::bodies::{JSON, SHAPES, YAML};
use super::environment::TestEnvironment;
use super::exhausted::{limit, status_bytes};
use super::federation::Federation;
use crate::TestResult;

pub use history::is_not_loaded;

/// The memory that the coordinator may map after its start.
const CAP: u64 = 1 << 30;
/// How much more ten times the input may cost. Quadratic work would cost a hundred times as much.
const MAX_GROWTH: u32 = 30;
/// The resolution of CPU time.
const TICK: Duration = Duration::from_millis(10);
const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
const WORKLOADS: &str = "/apis/tidewater.dev/v1/namespaces/default/workloads";

/// A coordinator with a cap on its memory.
struct Capped<'w> {
    federation: Federation<'w>,
    runtime: tokio::runtime::Runtime,
    client: reqwest::Client,
}

struct Answer {
    code: u16,
    text: String,
    cost: Duration,
}

impl<'w> Capped<'w> {
    fn start(test_env: &'w TestEnvironment) -> anyhow::Result<Self> {
        let mut federation = Federation::prepare(test_env, 1)?;
        // The allocator maps 1 GiB in advance, to which a limit that is set later doesn't apply.
        federation.coordinator_variables.push(("MIMALLOC_ARENA_RESERVE", "0"));
        let client = access::client::with_tls(&Default::default())?.no_proxy().build()?;
        federation.start_coordinator(1)?;
        federation.api.leader()?;
        let process = federation.coordinator(1)?;
        limit(process, Resource::Data, status_bytes(process, "VmData:")? + CAP)?;
        Ok(Self { federation, runtime: super::planes::runtime()?, client })
    }

    fn cpu_time(&mut self) -> anyhow::Result<Duration> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.federation.coordinator(1)?.pid()))?;
        let fields = stat.rsplit_once(") ").context("no name")?.1.split(' ');
        Ok(TICK * fields.skip(11).take(2).map(str::parse::<u32>).sum::<Result<u32, _>>()?)
    }

    fn request(&self, method: Method, path: &str) -> reqwest::RequestBuilder {
        self.client.request(method, format!("{}{path}", self.federation.api.places()[0]))
    }

    fn send(&mut self, method: Method, path: &str, media_type: &str, body: String) -> anyhow::Result<Answer> {
        let before = self.cpu_time()?;
        let request = self.request(method, path).header("content-type", media_type).body(body);
        let (code, text) = self.runtime.block_on(async {
            match request.send().await {
                Ok(response) => anyhow::Ok((response.status().as_u16(), response.text().await?)),
                // A route that wants no body may close the connection while that is still being sent.
                Err(_) => self
                    .request(Method::GET, "/healthz")
                    .send()
                    .await
                    .map(|_| (0, String::new()))
                    .context("it has ended"),
            }
        })?;
        ensure!(code != 500, "{text}");
        Ok(Answer { code, text: text.chars().take(500).collect(), cost: self.cpu_time()? - before })
    }

    /// Sends a body at a tenth of its full size, and at its full size. Returns the second answer.
    fn check_growth(
        &mut self,
        method: &Method,
        path: &str,
        media_type: &str,
        body: impl Fn(usize) -> String,
    ) -> anyhow::Result<Answer> {
        let tenth = self.send(method.clone(), path, media_type, body(1))?.cost;
        let whole = self.send(method.clone(), path, media_type, body(10))?;
        ensure!(
            whole.cost <= (tenth + 3 * TICK) * MAX_GROWTH,
            "it costs {:?}, and a tenth of it {tenth:?}",
            whole.cost
        );
        Ok(whole)
    }
}

/// Every route that changes something gets bodies at the limits, at a tenth of them, and beyond them.
pub fn of_all_routes(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut capped = Capped::start(test_env)?;
    let table = api::routes::table();
    let mut routes: Vec<_> = table.all().filter(|route| !route.method.is_safe()).collect();
    routes.sort_by_key(|route| (&route.path, route.method.as_str()));
    capped.federation.api.post("/apis/tidewater.dev/v1/workloadkinds", &bodies::added_kind())?;
    let kind_of = |route: &api::routes::Route| if route.path.contains("{plural}") { "flocks" } else { route.kind };
    let path_of = |route: &api::routes::Route| {
        let path = route.path.replace("{group}/{version}", "birds.example/v1").replace("{plural}", kind_of(route));
        let path = path.replace("{shape}", "workers=1");
        path.replace("{namespace}", "default").replace("{name}", kind_of(route))
    };
    let is_submission = |path: &str| path == "/apis/tidewater.dev/v1/workloads" || path.ends_with("/submissions");
    for route in routes.iter().filter(|route| route.verb == "create" && !is_submission(&route.path)) {
        if let Some(object) = bodies::object(kind_of(route), kind_of(route)) {
            let created = capped.send(Method::POST, &path_of(route), JSON, object.to_string())?;
            ensure!(created.code == 201, "{}: {}", route.path, created.text);
        }
    }
    let mut slowest = (Duration::ZERO, Duration::ZERO);
    for route in &routes {
        let path = path_of(route) + "?dryRun=All&fieldManager=test";
        let media_type = if route.method == Method::PATCH { "application/merge-patch+json" } else { JSON };
        let mut object = bodies::object(kind_of(route), if route.verb == "create" { "new" } else { kind_of(route) })
            .unwrap_or_default();
        if route.method == Method::PUT && !object.is_null() {
            object = capped.federation.api.get(&path)?;
        }
        for (name, shape) in SHAPES {
            let what = || format!("{} {path} with {name}", route.method);
            let whole = capped
                .check_growth(&route.method, &path, media_type, |tenths| shape(&object, tenths))
                .with_context(what)?;
            ensure!(!whole.text.contains("body: line"), "{}: {}", what(), whole.text);
            slowest.0 = slowest.0.max(whole.cost);
        }
        for body in bodies::beyond_the_limits(&object) {
            let refused = capped.send(route.method.clone(), &path, media_type, body)?;
            let reads_object = !object.is_null() && ["create", "update", "patch"].contains(&route.verb);
            ensure!(
                !reads_object || refused.text.contains("body: line 1"),
                "{} {path}: {}",
                route.method,
                refused.text
            );
            ensure!(refused.cost < Duration::from_secs(1), "{} {path}: {:?}", route.method, refused.cost);
            slowest.1 = slowest.1.max(refused.cost);
        }
    }
    eprintln!("    {} routes; the costliest answer and refusal: {slowest:?}", routes.len());
    of_patches_and_lists(&mut capped)?;
    of_ray_jobs(&mut capped)?;
    capped.federation.stop()?;
    Ok(TestResult::Passed)
}

/// The bodies above lack an entrypoint, and uploads take no dry run.
fn of_ray_jobs(capped: &mut Capped<'_>) -> anyhow::Result<()> {
    let job =
        capped.check_growth(&Method::POST, "/api/jobs/?dryRun=All", JSON, bodies::ray_job).context("a Ray job")?;
    ensure!(job.code == 200, "{}", job.text);
    let package = |tenths: usize| "PK".repeat(tenths * (5 << 20));
    let stored = capped.check_growth(&Method::PUT, "/api/packages/gcs/a.zip", JSON, package).context("a package")?;
    ensure!(stored.code == 200, "{}", stored.text);
    eprintln!("    a Ray job in {:?}, and 100 MiB of code in {:?}", job.cost, stored.cost);
    Ok(())
}

fn of_patches_and_lists(capped: &mut Capped<'_>) -> anyhow::Result<()> {
    let strategic = "application/strategic-merge-patch+json";
    for body in [bodies::many_containers, bodies::one_container_many_times] {
        let answer = capped
            .check_growth(&Method::PATCH, &format!("{JOBS}/jobs"), strategic, body)
            .context("a strategic patch")?;
        eprintln!("    a strategic patch: {} in {:?}", answer.code, answer.cost);
    }
    let path = format!("{WORKLOADS}?dryRun=All");
    let list = capped.check_growth(&Method::POST, &path, JSON, bodies::list).context("a list")?;
    eprintln!("    a list: {} in {:?}", list.code, list.cost);
    capped.check_growth(&Method::POST, &path, YAML, |tenths| bodies::aliases(17 * tenths)).context("aliases")?;
    for media_type in [YAML, JSON] {
        let refused = capped.send(Method::POST, &path, media_type, bodies::aliases(2_000))?;
        ensure!(refused.code == 400 && refused.text.contains("aliases"), "{}", refused.text);
        ensure!(refused.cost < Duration::from_secs(1), "aliases as {media_type}: {:?}", refused.cost);
    }
    Ok(())
}
