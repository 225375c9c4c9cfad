//! Spark attempts: a driver and its executors in the mode `local-cluster`, which runs executors as
//! processes of one machine.
//!
//! Executors write their logs to `SPARK_HOME/work`. So each attempt has its own `SPARK_HOME`, with
//! links to the installed one and a `work` folder among the attempt's logs.

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use agent_runtime::guard::plan::{Plan, Process, Ready, Role};
use agent_runtime::guard::record::GuardRecord;
use agent_runtime::members::{Member, visible_devices};
use agent_runtime::task;
use serde::{Deserialize, Serialize};

use crate::environment::of_devices;
use crate::page::PageAddress;
use crate::ports::free_ports;
use crate::prepare::Layout;
use crate::prepare_error::PrepareError;
use crate::python::{Progress, PythonEnv};
use crate::spark_java::{java_program, java_version};
use crate::users::STATUS;
use crate::{durable, private_dir};

/// Time between SIGTERM and SIGKILL after the end of the application, in ms.
const END_GRACE_MS: u64 = 3_000;
/// The minimum heap in MiB. Spark refuses to start drivers and executors with less than 450 MiB.
const MIN_HEAP_MIB: u64 = 512;

const DRIVER_OPTIONS: &str = "spark.driver.extraJavaOptions";
/// Whether users of Spark's UI may kill jobs and stages. The UI has no authentication and everyone
/// on this machine can open it, so this is disabled unless the specification enables it.
const KILL_ENABLED: &str = "spark.ui.killEnabled";
const EXECUTOR_PATH: &str = "spark.executorEnv.PYTHONPATH";

/// The file in the attempt's folder with the port of the application's UI.
const APPLICATION: &str = "spark.json";

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Application {
    ui: u16,
}

/// Returns the address of the UI, if the attempt is prepared. Blocks.
pub(super) fn page(record: &GuardRecord) -> std::io::Result<Option<PageAddress>> {
    let application = durable::read_json::<Application>(&record.path(APPLICATION))?;
    Ok(application.map(|application| PageAddress { port: application.ui, token: None }))
}

/// The installed Python and Spark.
pub(super) struct Installed {
    python: PathBuf,
    spark: PathBuf,
}

/// Returns the environment for PySpark, which contains all of Spark.
pub(super) fn python_env() -> PythonEnv {
    PythonEnv { title: "Spark 4.0.1", key: "spark-4.0.1", packages: &["pyspark==4.0.1"] }
}

/// Checks Java, and installs PySpark if necessary.
pub(super) async fn install(cache: &Path, progress: Progress) -> Result<Installed, PrepareError> {
    java_version(&java_program(std::env::var_os("JAVA_HOME"))).await.map_err(PrepareError::dependency)?;
    let python = python_env().ready(cache, progress).await.map_err(PrepareError::dependency)?;
    let lib = python.parent().and_then(Path::parent).map(|env| env.join("lib")).unwrap_or_default();
    let found = std::fs::read_dir(&lib).into_iter().flatten().flatten();
    let mut sparks = found.map(|python| python.path().join("site-packages/pyspark")).filter(|path| path.is_dir());
    let spark = sparks.next().ok_or_else(|| {
        PrepareError::dependency(format!("no pyspark below {}; remove that environment", lib.display()))
    })?;
    Ok(Installed { python, spark })
}

/// Creates the plan with the driver, which starts the executors.
pub(super) fn plan(layout: &Layout<'_>, installed: &Installed) -> Result<Plan, PrepareError> {
    let spec = layout.order.launch.spec.spark.as_ref().ok_or(PrepareError::NoSection("spark"))?;
    let role = |name: &str| layout.members.iter().filter(|m| m.group.as_str() == name).collect::<Vec<_>>();
    let driver = *role("driver").first().ok_or(PrepareError::NoGroup("driver"))?;
    let executors = role(spec.executors.name.as_str());
    let executor = *executors.first().ok_or(PrepareError::NoGroup("executors"))?;
    let io = |e| PrepareError::io("cannot prepare Spark's folders", e);
    let logs = layout.record.path("logs/executors");
    let home = spark_home(layout, &installed.spark, &logs).map_err(io)?;
    let program = layout.record.path("spark_driver.py");
    durable::write(&program, include_bytes!("spark_driver.py")).map_err(io)?;
    let ready = layout.record.path(STATUS).join("ready");
    let [ui] = free_ports().map_err(|e| PrepareError::io("no free port on 127.0.0.1", e))?;
    durable::write_json(&layout.record.path(APPLICATION), &Application { ui }).map_err(io)?;

    let [(_, devices), (_, containers)] = of_devices(devices_of(&executors));
    let cores = executor.each.cpu_milli.div_ceil(1000);
    let heap = heap_mib(executor, executors.len() as u64 + 1);
    let mut argv = vec![
        shown(&installed.python),
        shown(&program),
        shown(&ready),
        shown(&logs),
        executors.len().to_string(),
        shown(&home.join("bin/spark-submit")),
        "--master".to_owned(),
        format!("local-cluster[{},{cores},{heap}]", executors.len()),
        "--driver-memory".to_owned(),
        format!("{}m", heap_mib(driver, executors.len() as u64 + 1)),
        "--name".to_owned(),
        layout.order.launch.key.to_string(),
    ];
    if let Some(class) = &spec.class {
        argv.extend(["--class".to_owned(), class.clone()]);
    }
    let set = [
        ("spark.executor.memory", format!("{heap}m")),
        ("spark.executor.cores", cores.to_string()),
        ("spark.driver.host", "127.0.0.1".to_owned()),
        ("spark.driver.bindAddress", "127.0.0.1".to_owned()),
        ("spark.ui.port", ui.to_string()),
        ("spark.executorEnv.CUDA_VISIBLE_DEVICES", devices),
        ("spark.executorEnv.NVIDIA_VISIBLE_DEVICES", containers),
    ];
    // The driver's log is for the program's output. Spark itself writes hundreds of lines per run,
    // so its log level is set to warnings.
    let quiet = layout.record.path("log4j2.properties");
    durable::write(&quiet, include_bytes!("spark_log4j2.properties")).map_err(io)?;
    if !spec.conf.contains_key(DRIVER_OPTIONS) && !shown(&quiet).contains(char::is_whitespace) {
        let option = format!("{DRIVER_OPTIONS}=-Dlog4j2.configurationFile=file:{}", shown(&quiet));
        argv.extend(["--conf".to_owned(), option]);
    }
    if !spec.conf.contains_key(KILL_ENABLED) {
        argv.extend(["--conf".to_owned(), format!("{KILL_ENABLED}=false")]);
    }
    // Spark chooses the working directories of its executors, so they find modules by this path.
    if layout.order.launch.spec.code.is_some() && !spec.conf.contains_key(EXECUTOR_PATH) {
        argv.extend(["--conf".to_owned(), format!("{EXECUTOR_PATH}={}", shown(&layout.working_dir))]);
    }
    // The runtime sets the addresses and resources; everything else is up to the user.
    let users = spec.conf.iter().filter(|(name, _)| set.iter().all(|(own, _)| own != name));
    for (name, value) in users.map(|(n, v)| (n.as_str(), v.clone())).chain(set.iter().cloned()) {
        argv.extend(["--conf".to_owned(), format!("{name}={value}")]);
    }
    argv.push(spec.main.clone());
    argv.extend(spec.arguments.iter().map(|argument| task::expand(&layout.order.launch, argument)));

    let bin = installed.python.parent().map(shown).unwrap_or_default();
    let env = layout.base.of_member(
        driver,
        [
            ("PATH", format!("{bin}:{}", layout.base.path())),
            ("SPARK_HOME", shown(&home)),
            ("SPARK_LOCAL_IP", "127.0.0.1".to_owned()),
            ("SPARK_LOCAL_DIRS", shown(&layout.record.path("work/local"))),
            ("PYSPARK_PYTHON", shown(&installed.python)),
            ("PYSPARK_DRIVER_PYTHON", shown(&installed.python)),
        ],
    );
    Ok(Plan {
        fence_ms: layout.fence_ms(),
        user: None,
        attempt: layout.order.launch.attempt.to_string(),
        processes: vec![Process {
            name: "driver".to_owned(),
            argv,
            env,
            cwd: layout.working_dir.clone(),
            log: layout.log("driver"),
            role: Role::Decides,
        }],
        ready: Ready::File(ready),
        end_grace_ms: END_GRACE_MS,
        verdict: None,
        scratch: vec![layout.record.path("work/local"), home],
    })
}

/// Returns the devices of all executors for `CUDA_VISIBLE_DEVICES`. Spark starts executors itself,
/// all with the same environment. By default that would be the driver's, which has no devices. So
/// each executor sees the devices of all of them, and the program or Spark's resource scheduling
/// must distribute them.
fn devices_of(executors: &[&Member]) -> String {
    let all: BTreeSet<u32> = executors.iter().flat_map(|member| member.devices.iter().copied()).collect();
    visible_devices(&all)
}

/// Creates a `SPARK_HOME` with links to the installed Spark and a separate `work` folder.
fn spark_home(layout: &Layout<'_>, installed: &Path, logs: &Path) -> std::io::Result<PathBuf> {
    let home = layout.record.path("spark");
    private_dir(&home)?;
    private_dir(logs)?;
    private_dir(&layout.record.path("work/local"))?;
    for entry in std::fs::read_dir(installed)? {
        let entry = entry?;
        symlink(entry.path(), home.join(entry.file_name()))?;
    }
    symlink(logs, home.join("work"))?;
    Ok(home)
}

/// Returns the heap of a member in MiB: the declared memory, limited to its share of this machine's
/// memory, which may be much smaller than that of the declared node.
fn heap_mib(member: &Member, sharers: u64) -> u64 {
    let info = rustix::system::sysinfo();
    let machine_mib = (info.totalram as u64).saturating_mul(u64::from(info.mem_unit)) / (1024 * 1024);
    member.each.memory_mib.min(machine_mib / 2 / sharers).max(MIN_HEAP_MIB)
}

fn shown(path: &Path) -> String {
    path.display().to_string()
}
