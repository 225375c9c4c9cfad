//! Runs the manual's commands as they are written, on two clusters with a real node each.

use anyhow::ensure;
use serde_json::json;

use crate::TestResult;
use crate::environment::{TIMEOUT, TestEnvironment};
use crate::install::{give_disks, hello};
use crate::task_pages::commands;
use crate::workstation::{CLUSTERS, CREATE_TOKEN, Jobs, Workstation};

pub fn as_written(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let install =
        commands("install.md", "## Three commands")?.replace("tidewater install", "tidewater install --replicas 1");
    Workstation::with(test_env, CLUSTERS.len(), Jobs::Batch, |admin| {
        admin.run(&install)?;
        admin.run(CREATE_TOKEN)?;
        let job = admin.start_job("meanwhile", "us")?;
        let mut queued = hello("queued");
        queued["spec"]["dependsOn"] = json!([{"workload": "last"}]);
        admin.api()?.1.submit(&queued)?;
        let follow = |script: &str| admin.run(script).and_then(|()| admin.check_undisturbed(&job));

        follow(&commands("upkeep.md", "## From one replica to three")?)?;
        give_disks(test_env, &admin.kubectls[0], "second")?;
        follow(&commands("upkeep.md", "## Replace a disk")?)?;
        ensure!(test_env.path("disk-second-data-coordinator-2/raft.redb").exists(), "it has its old disk");
        follow(&commands("upkeep.md", "### Planned")?)?;
        follow(&commands("upkeep.md", "### After a theft")?)?;
        let of_users = commands("upkeep.md", "### The users' CA")?;
        ["trust", "reissue", "finish", "now"].iter().try_for_each(|step| follow(&of_users.replace("trust", step)))?;

        let (_forwarding, api) = admin.api()?;
        api.cancel("meanwhile")?;
        api.until("meanwhile", &["Cancelled"], TIMEOUT)?;
        api.submit(&hello("last"))?;
        api.until("queued", &["Succeeded"], 2 * TIMEOUT).map(drop)
    })
}
