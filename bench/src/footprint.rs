//! Memory and CPU of the node role with eight GPUs. The real process reads them once per second and
//! streams each change to its cluster's agent.
//!
//! The tests' replacement for `libnvidia-ml.so` runs in the same process. So the results include
//! the cost of reading its state file each second, but not that of NVIDIA's driver. The activity of
//! every GPU changes each second, so that each second has a frame.
//!
//! Some 12 MiB of the memory are pages of the program file, which contains all of Tidewater, and 3
//! MiB belong to the link (QUIC and TLS). With NVIDIA's library, on a machine with one H200, the
//! role has 36.4 MiB resident, 19.0 MiB of them for NVIDIA's libraries (`results/gpu.json`). The
//! role runs on a single thread besides NVML's: mimalloc and two threads would take 7 MiB more.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use indicatif::{ProgressBar, ProgressStyle};
use protocol::atomic_file::{self, Durability};
use serde_json::{Map, Value, json};

use crate::federation::{CLUSTERS, free_ports};
use crate::result::{Figures, load_average, round, table};
use crate::usage::memory_kib;

const GPUS: u64 = 8;

/// The time before the measurement, in which the library is loaded and the first, full frame is
/// sent.
const WARM_UP: Duration = Duration::from_secs(3);

/// The time limit for the two processes to get ready.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// Measures `tidewater node` for 60 s while it streams to its agent.
pub fn run(quick: bool) -> Result<Figures> {
    let time = Duration::from_secs(if quick { 5 } else { 60 });
    let load_before = load_average();
    let mut json = measure(&crate::built::tidewater()?, time)?;
    let mut shown = table(&["node role, 8 GPUs at 1 Hz, streaming to its agent", "", "aim"]);
    shown.add_row(["resident memory, MiB", &json["rss_mib"].to_string(), "< 20"]);
    shown.add_row(["CPU, percent of a core", &json["cpu_percent_of_core"].to_string(), "< 0.5"]);
    json.insert("load_average_before".into(), load_before.into());
    Ok(Figures { table: shown, json })
}

/// Measures the node role. `rss_mib` is the largest resident set, `cpu_percent_of_core` the mean
/// over the time. The agent is a separate process. It accepts frames without a coordinator.
fn measure(program: &Path, time: Duration) -> Result<Map<String, Value>> {
    let library = crate::built::fake_nvml()?;
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let state = folder.join("state.json");
    write_state(&state, 0)?;
    let port = free_ports(1)?.remove(0).to_string();
    let (agent_identity, node_identity) =
        (identity(program, folder, &[])?, identity(program, folder, &["--node", "footprint"])?);
    let mut agent = Command::new(program);
    agent.args(["agent", "--cluster", CLUSTERS[0], "--coordinator", "1=127.0.0.1:1", "--listen-nodes", &port]);
    agent.arg("--identity").arg(agent_identity).arg("--data-dir").arg(folder.join("agent"));
    let _agent = Process::start(&mut agent, folder, "ready: ")?;
    let mut node = Command::new(program);
    node.args(["node", "--agent", &port, "--identity"]).arg(node_identity);
    node.arg("--nvml-lib").arg(&library).env("FAKE_NVML_STATE", &state);
    let mut node = Process::start(&mut node, folder, "streams to the agent at ")?;
    std::thread::sleep(WARM_UP);
    let (start, cpu_before) = (Instant::now(), node.cpu()?);
    let bar = ProgressBar::new(time.as_secs());
    bar.set_style(ProgressStyle::with_template("node role {bar:40} {pos}/{len} s")?);
    let mut largest_kib = 0;
    for second in 1.. {
        write_state(&state, second)?;
        std::thread::sleep((start + Duration::from_secs(second)).saturating_duration_since(Instant::now()));
        largest_kib = largest_kib.max(node.resident_kib()?);
        bar.set_position(second);
        if start.elapsed() >= time {
            break;
        }
    }
    let (cpu, wall) = (node.cpu()?.saturating_sub(cpu_before), start.elapsed());
    bar.finish_and_clear();
    let output = node.output();
    if output.matches("streams to the agent at ").count() != 1 {
        bail!("the link did not last: {output}");
    }
    let figures = json!({
        "rss_mib": round(largest_kib as f64 / 1024.0),
        "cpu_percent_of_core": round(100.0 * cpu.as_secs_f64() / wall.as_secs_f64()),
        "gpus": GPUS,
        "readings_per_s": 1,
        "seconds": wall.as_secs(),
        "program": program.file_name().map(|name| name.to_string_lossy()),
        "driver": "stand-in library in the same process",
        "streams_to": "an agent in a process of its own, QUIC on loopback",
    });
    figures.as_object().cloned().context("it is an object")
}

/// Creates an identity for the first cluster, or for one of its nodes.
fn identity(program: &Path, folder: &Path, more: &[&str]) -> Result<PathBuf> {
    let mut command = Command::new(program);
    command.args(["identity", "--ca"]).arg(folder.join("ca")).args(["--cluster", CLUSTERS[0]]).args(more);
    let output = command.output()?;
    if !output.status.success() {
        bail!("{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(PathBuf::from(String::from_utf8(output.stdout)?.trim()))
}

/// Changes the activity of each GPU.
fn write_state(path: &Path, second: u64) -> Result<()> {
    let gpu = |i: u64| {
        json!({
            "uuid": format!("GPU-{i}"),
            "sm_activity": (second * 7 + i * 11) % 101,
            "memory_used": (i + second % 2) << 30,
            "processes": [{"pid": 1000 + i, "memory": i << 30}],
        })
    };
    let devices = json!({ "devices": (0..GPUS).map(gpu).collect::<Vec<_>>() }).to_string();
    atomic_file::replace_with(path, 0o666, Durability::Unsynced, |file| file.write_all(devices.as_bytes()))?;
    Ok(())
}

/// A process with its output. Dropping the value ends it.
struct Process {
    child: Child,
    out: PathBuf,
}

impl Process {
    /// Starts a process, and waits until it prints a line that contains this text.
    fn start(command: &mut Command, folder: &Path, line: &str) -> Result<Self> {
        let out = folder.join(format!("{}.out", line.split(' ').next().unwrap_or_default().trim_end_matches(':')));
        let file = std::fs::File::create(&out)?;
        command.stdin(Stdio::null()).stderr(file.try_clone()?).stdout(file);
        let child = command.spawn().with_context(|| format!("cannot start {command:?}"))?;
        let mut process = Self { child, out };
        let until = Instant::now() + READY_WITHIN;
        while !process.output().contains(line) {
            process.check_running()?;
            if Instant::now() > until {
                bail!("{command:?} did not say {line:?} within {READY_WITHIN:?}: {}", process.output());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(process)
    }

    /// Returns its output so far.
    fn output(&self) -> String {
        std::fs::read_to_string(&self.out).unwrap_or_default()
    }

    fn check_running(&mut self) -> Result<()> {
        match self.child.try_wait()? {
            Some(status) => bail!("a process ended while it was measured: {status}: {}", self.output()),
            None => Ok(()),
        }
    }

    fn resident_kib(&mut self) -> Result<u64> {
        self.check_running()?;
        memory_kib(self.child.id(), "VmRSS")
    }

    /// Returns the CPU time of all its threads, in user and kernel mode. It is read from the
    /// scheduler in ns, because `stat` counts in steps of 10 ms, and the node role takes less than
    /// one in many seconds.
    fn cpu(&mut self) -> Result<Duration> {
        self.check_running()?;
        let mut sum = Duration::ZERO;
        for task in std::fs::read_dir(format!("/proc/{}/task", self.child.id()))? {
            let text = std::fs::read_to_string(task?.path().join("schedstat"))
                .context("this kernel keeps no /proc/PID/task/*/schedstat")?;
            let nanoseconds = text.split(' ').next().context("an empty schedstat")?;
            sum += Duration::from_nanos(nanoseconds.parse()?);
        }
        Ok(sum)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // If it ended by itself, that was reported before.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
