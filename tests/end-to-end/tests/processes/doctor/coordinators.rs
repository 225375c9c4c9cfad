//! Faults that Tidewater's API shows by itself.

use anyhow::ensure;
use rustix::process::Signal;

use super::{Doctor, shifted_clock};
use crate::TestResult;
use crate::environment::{SmallDisk, TestEnvironment};
use crate::federation::Federation;

/// A replica stores no code or logs below 1 GiB of free space. [`fill`] leaves less of the small disk, and more of the large.
const SMALL_DISK_MIB: u32 = 1_280;
pub(super) const LARGE_DISK_MIB: u32 = 6_144;

/// Gives a replica a disk of its own, so that findings don't depend on how full the machine's is.
pub(super) fn own_disk(federation: &Federation<'_>, id: usize, mib: u32) -> anyhow::Result<Option<SmallDisk>> {
    SmallDisk::mount(federation.data_dir(id), mib * 1024)
}

/// Fills a disk of this size to 82%. The space is freed when the file is dropped.
pub(super) fn fill(disk: &SmallDisk, mib: u32) -> anyhow::Result<std::fs::File> {
    let file = tempfile::tempfile_in(disk.place())?;
    let left = (u64::from(mib) << 20) / 100 * 18;
    rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, disk.free_bytes()? - left)?;
    Ok(file)
}

pub fn faults(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let federation = Federation::prepare(test_env, 3)?;
    let disks =
        (1..=3).map(|id| own_disk(&federation, id, SMALL_DISK_MIB)).collect::<anyhow::Result<Option<Vec<_>>>>()?;
    let Some((disks, an_hour_ahead)) = disks.zip(shifted_clock("+1h")) else {
        return Ok(TestResult::Unsupported("this needs libfaketime, and the right to mount".into()));
    };
    test_env.run(&["doctor"])?.with_code(2)?.says("nothing to examine")?;
    let mut federation = federation.start_all()?;
    let mut doctor = Doctor::new(test_env, format!("--server {}", federation.api.places().join(",")));
    doctor.is_quiet()?;

    doctor.variables = an_hour_ahead.iter().map(|(name, value)| (*name, value.into())).collect();
    let findings = doctor.reports(1, &[("clocks", "this machine: the clock is")])?;
    ensure!(findings.iter().filter(|finding| finding["check"] == "clocks").count() == 1, "{findings:#?}");
    doctor.variables.clear();

    let filler = fill(&disks[1], SMALL_DISK_MIB)?;
    federation.kill_coordinator(3);
    doctor.names(&[("quorum", "coordinator 3: the replica is down"), ("storage", "the disk of replica 2 has 2")])?;
    drop(filler);

    federation.coordinator_variables = an_hour_ahead;
    federation.release = "next";
    federation.start_coordinator(3)?;
    doctor.names(&[("clocks", "coordinator 3: the clock is")])?;
    // Only a test build can act as another release.
    if cfg!(feature = "planted") {
        doctor.names(&[("versions", "coordinator 1, coordinator 2: version"), ("versions", "is not finished")])?;
    }
    federation.coordinator_variables.clear();
    federation.release = "today";

    federation.kill_coordinator(2);
    federation.kill_coordinator(3);
    doctor.names(&[("quorum", "coordinator 1: the replica knows no leader")])?;
    federation.coordinator(1)?.signal(Signal::STOP);
    let hung = doctor.run("--request-timeout 1s")?.with_code(4)?;
    hung.prints("no response within 1s")?;
    ensure!(!hung.out.contains("No problems"), "{}", hung.out);
    federation.coordinator(1)?.signal(Signal::CONT);
    (2..=3).try_for_each(|id| federation.start_coordinator(id))?;
    doctor.is_quiet()?;

    (0..2).for_each(|place| federation.kill_agent(place));
    doctor.names(&[("udp", "cluster north, cluster south: the cluster is lost")])?;
    federation.stop()?;
    Ok(TestResult::Passed)
}
