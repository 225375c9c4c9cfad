//! The time that local code adds to a job after one changed line, from the start of `tidewater submit` to the first output
//! of its container on a real node. The baseline is the same job without `--code`: its image is on the node already.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::{Rng, SeedableRng};
use serde_json::{Map, json};
use testbed::images::program::{ProgramImage, pack};
use testbed::{Binaries, ControlPlane, Image, Images, NodeSettings, Settings};

use crate::federation::{Federation, free_ports};
use crate::result::{Figures, load_average, quantile, round, table};
use crate::start_latency::{StartListener, command};

const GUARD_IMAGE: &str = "localhost/tidewater-pod-guard:1";
const FILE_BYTES: usize = 25_000;
/// The pause between two containers, in which the last one is cleaned up.
const PAUSE: Duration = Duration::from_secs(3);

/// Runs the benchmark.
pub fn run(quick: bool) -> Result<Figures> {
    let program = crate::built::tidewater()?;
    testbed::node::check()?;
    let folder = tempfile::tempdir_in(program.parent().context("a program lies in a folder")?)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(measure(&program, folder.path(), quick))
}

async fn measure(program: &Path, folder: &Path, quick: bool) -> Result<Figures> {
    let mut figures = Map::from_iter([("load_before".into(), json!(round(load_average())))]);
    let report = |line: &str| eprintln!("{line}");
    let settings =
        Settings::with_real_node(folder.join("plane"), NodeSettings::new(Images::provide(&[Image::Batch], &report)?));
    let plane = ControlPlane::start(&Binaries::provide(&settings.tools(), &report)?, settings).await?;
    load_guard(&plane, program, folder)?;
    let host = plane.link().context("a real node has a link")?.host();
    let guards = SocketAddr::from((host, free_ports(1)?[0].port())).to_string();
    let mut federation = Federation::start(program, folder).await?;
    let flags = ["--listen-guards", &guards, "--guard-address", &guards, "--guard-image", GUARD_IMAGE];
    federation.start_kubernetes_agents_with(&[plane.kubeconfig()], &flags).await?;
    let server = format!("http://{}", federation.replicas[0].http);
    let listener = StartListener::open(SocketAddr::from((host, 0))).await?;
    let mut jobs = Jobs { program, server, listener, count: 0 };

    let mut shown =
        table(&["files", "first upload, ms", "with code, p50 ms", "in the image, p50 ms", "added (aim: 2,000)"]);
    let sizes: &[_] = if quick { &[("", 100, 1)] } else { &[("", 2_000, 9), ("large_", 20_000, 5)] };
    for (prefix, files, pairs) in sizes {
        let code = folder.join(format!("{prefix}project"));
        write_files(&code, *files)?;
        let first = jobs.start(Some(&code)).await?.1;
        let mut submits = vec![];
        let mut ours = vec![];
        let mut plain = vec![];
        for pair in 0..*pairs {
            let changed = code.join(format!("{pair}/{pair}.py"));
            std::fs::write(&changed, [std::fs::read(&changed)?, b"# changed\n".into()].concat())?;
            let (submitted, started) = jobs.start(Some(&code)).await?;
            submits.push(submitted);
            ours.push(started);
            plain.push(jobs.start(None).await?.1);
        }
        let [submit, ours, plain] = [submits, ours, plain].map(|mut times| {
            times.sort_by(f64::total_cmp);
            quantile(&times, 0.5)
        });
        shown.add_row([*files as f64, first, ours, plain, ours - plain].map(|value| format!("{value:.0}")));
        let times = [
            ("first", first),
            ("submit_p50", submit),
            ("ours_p50", ours),
            ("plain_p50", plain),
            ("added_p50", ours - plain),
        ];
        figures.extend(times.map(|(key, ms)| (format!("{prefix}{key}_ms"), json!(round(ms)))));
        figures.insert(format!("{prefix}pairs"), json!(pairs));
    }
    drop(federation);
    plane.end()?;
    Ok(Figures { table: shown, json: figures })
}

fn load_guard(plane: &ControlPlane, program: &Path, folder: &Path) -> Result<()> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR"));
    let target = program.ancestors().nth(2).context("no target folder")?.join("pod-guard");
    let guard = testbed::images::built::guard(source, Some(&target), "release")?;
    let image =
        ProgramImage { reference: GUARD_IMAGE, program: &guard, beside: &[], licence: &source.join("../LICENSE") };
    Ok(plane.load_image(&pack(&image, &folder.join("guard-image"))?.archive)?)
}

/// Writes files with random content into 100 directories.
fn write_files(code: &Path, files: usize) -> Result<()> {
    let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(files as u64);
    let mut content = vec![0; FILE_BYTES];
    for number in 0..files {
        let directory = code.join((number % 100).to_string());
        std::fs::create_dir_all(&directory)?;
        random.fill_bytes(&mut content);
        std::fs::write(directory.join(format!("{number}.py")), &content)?;
    }
    Ok(())
}

struct Jobs<'a> {
    program: &'a Path,
    server: String,
    listener: StartListener,
    count: usize,
}

impl Jobs<'_> {
    /// Returns the times in ms until the CLI has exited, and until the container has started.
    async fn start(&mut self, code: Option<&Path>) -> Result<(f64, f64)> {
        tokio::time::sleep(PAUSE).await;
        self.count += 1;
        let name = format!("job-{}", self.count);
        let mut words = command(&name, self.listener.address);
        let mut submit = tokio::process::Command::new(self.program);
        submit.args(["submit", "--server", &self.server, "--name", &name, "--cpu", "1", "--memory", "1Gi"]);
        if let Some(code) = code {
            submit.arg("--code").arg(code);
            words[2].insert_str(0, "test -s 0/0.py && ");
        }
        let began = Instant::now();
        let output = submit.args(["--image", &Image::Batch.reference(), "--"]).args(words).output().await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok((began.elapsed().as_secs_f64() * 1000.0, self.listener.wait_for(&name, began).await?))
    }
}
