//! GPU shares, from the submission to the variables of the members.

use anyhow::ensure;
use serde_json::{Value, json};

use super::api::{batch, phase};
use super::environment::{MARK, TIMEOUT, TestEnvironment, wait_for};
use super::federation::Federation;
use crate::TestResult;

const FLEET: &str = r#"
[[cluster]]
name = "north"
region = "eu"
nodes = [{ name = "g", count = 1, sku = "H100", gpus = 1, cpu = 8, memory = "16Gi" }]

[[cluster]]
name = "south"
region = "us"
nodes = [{ name = "s", count = 1, cpu = 8, memory = "16Gi" }]
"#;

/// Attempts share a single GPU and can't exceed it. A restarted agent still knows their shares.
pub fn of_one_gpu(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::start_on(test_env, FLEET)?;
    let file = test_env.path("told");
    let reported = || std::fs::read_to_string(&file).unwrap_or_default().lines().map(String::from).collect::<Vec<_>>();
    let share = |name: &str, gpus: f64| -> Value {
        let env = [("TOLD", file.display().to_string()), (MARK, test_env.mark().to_owned())];
        let script = "echo $TIDEWATER_WORKLOAD $CUDA_VISIBLE_DEVICES $TIDEWATER_GPU_SHARE >> $TOLD; exec sleep 600";
        let mut workload = batch(name, &["sh", "-c", script], 1, &env);
        workload["spec"]["batch"]["groups"][0]["gpus"] = json!(gpus);
        workload
    };
    federation.api.submit(&share("a", 0.5))?;
    federation.api.until("a", &["Running"], TIMEOUT)?;
    federation.api.submit(&share("b", 0.4))?;
    federation.api.until("b", &["Running"], TIMEOUT)?;

    federation.kill_agent(0);
    federation.start_agent(0)?;
    federation.until_cluster("north", "Ready")?;
    federation.api.submit(&share("c", 0.25))?;
    federation.api.submit(&share("d", 0.1))?;
    federation.api.until("d", &["Running"], TIMEOUT)?;
    let waits = federation.api.workload("c")?;
    ensure!(phase(&waits) == "Queued", "more than a GPU is given out: {}", waits["status"]);
    federation.api.cancel("a")?;
    federation.api.until("c", &["Running"], TIMEOUT)?;
    wait_for("what each was told", TIMEOUT, || Ok((reported().len() >= 4).then_some(())))?;
    let expected = ["default/a 0 0.5", "default/b 0 0.4", "default/d 0 0.1", "default/c 0 0.25"];
    ensure!(reported() == expected, "they were told {:?}", reported());

    for name in ["b", "c", "d"] {
        federation.api.cancel(name)?;
        federation.api.until(name, &["Cancelled"], TIMEOUT)?;
    }
    federation.stop()?;
    Ok(TestResult::Passed)
}
