//! Local code on the process runtime, with the coordinators' disks and with a real S3 server as its store.

use std::process::Command;

use anyhow::ensure;

use super::Laptop;
use crate::TestResult;
use crate::environment::{MARK, SmallDisk, TIMEOUT, TestEnvironment, wait_for};
use crate::federation::{CLUSTERS, Federation, free_port};
use crate::program::Program;

const PROJECT: &str = r#"
mkdir -p project/{src,data,.git}
cd project
echo 'echo "version 1 on $RANK:" $(ls -A)' >src/run.sh
head -c 5000000 /dev/urandom >src/weights
echo data/ >.gitignore
touch data/large .env .git/config
cd ..
"#;

/// Code that was uploaded once runs after the loss of a coordinator, and of all of them.
pub fn outlives_coordinators(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::start(test_env)?;
    let laptop = Laptop::of(test_env, federation.api.places());
    laptop.run(PROJECT)?;
    laptop.run(
        r#"
        said=$(submit --name first --code project --count 2 --follow -- sh src/run.sh 2>&1)
        has "$said" 'workers-1 | version 1 on 1: .gitignore src'
        has "$said" 'MiB uploaded'
        has "$(submit --code project --wait -- true 2>&1)" 'already there'
        for version in 2 3; do
          sed -i "s/version ./version $version/" project/src/run.sh
          has "$(submit --name v$version --code project --hold -- sh src/run.sh 2>&1)" 'KiB uploaded'
        done
        digest=$(tidewater get v2 -o json | grep -o 'sha256:[0-9a-f]*')
        fails 2 'upload' submit -n others --code "$digest" -- true
        truncate -s 2G project/model.pt
        fails 2 '"model.pt" (2048 MiB)' submit --code project -- true
        rm -r project
        tidewater backup all.backup
        "#,
    )?;

    let leader = federation.api.leader()? as usize;
    for id in [leader, leader % 3 + 1] {
        federation.kill_coordinator(id);
        std::fs::remove_dir_all(federation.data_dir(id).join("code"))?;
        federation.start_coordinator(id)?;
        wait_for("the code to be copied again", TIMEOUT, || {
            Ok((bytes_in(&federation.data_dir(id).join("code")) > 5_000_000).then_some(()))
        })?;
    }
    laptop.run("tidewater release v2; tidewater wait v2; has \"$(tidewater logs v2)\" 'version 2'")?;

    for id in 1..=3 {
        federation.kill_coordinator(id);
        std::fs::remove_dir_all(federation.data_dir(id))?;
        laptop
            .run(&format!("tidewater restore all.backup --id {id} --data-dir {}", federation.data_dir(id).display()))?;
    }
    (1..=3).try_for_each(|id| federation.begin_coordinator(id))?;
    CLUSTERS.iter().try_for_each(|cluster| federation.until_cluster(cluster, "Ready"))?;
    laptop.run(
        r#"
        tidewater cancel v3
        tidewater wait v3 || true
        has "$(tidewater rerun v3 --follow 2>&1)" 'version 3'
        # It had ended before the backup.
        has "$(tidewater rerun first --follow 2>&1)" 'version 1'
        "#,
    )?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

fn bytes_in(path: &std::path::Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_in(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |metadata| metadata.len()),
    }
}

/// With `--code-store` and `--log-store`, MinIO has code and logs and the coordinators' disks don't. Jobs end without it.
pub fn in_a_bucket(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    if Command::new("minio").arg("--version").output().is_err() {
        return Ok(TestResult::Unsupported("minio is not installed".into()));
    }
    let user = "tidewater";
    let password = "only-for-this-test";
    let address = format!("127.0.0.1:{}", free_port()?);
    let bucket = test_env.path("minio/code");
    std::fs::create_dir_all(&bucket)?;
    let mut command = Command::new("minio");
    command.args(["server", "--quiet", "--address", &address, "--certs-dir"]);
    command.args([test_env.path("certs"), test_env.path("minio")]);
    command.envs([("MINIO_ROOT_USER", user), ("MINIO_ROOT_PASSWORD", password), (MARK, test_env.mark())]);
    command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off"), ("MINIO_CALLHOME_ENABLE", "off"), ("CI", "true")]);
    let mut minio = Program::start("minio", command, &test_env.path("tmp"))?;
    wait_for("MinIO", TIMEOUT, || Ok(std::net::TcpStream::connect(&address).ok()))?;

    let mut federation = Federation::prepare(test_env, 1)?;
    federation.coordinator_arguments =
        ["--code-store", "s3://code/fleet", "--log-store", "s3://code/logs"].map(str::to_owned).into();
    federation.coordinator_variables = vec![
        ("AWS_ENDPOINT_URL", format!("http://{address}").leak()),
        ("AWS_ACCESS_KEY_ID", user),
        ("AWS_SECRET_ACCESS_KEY", password),
        ("AWS_REGION", "us-east-1"),
    ];
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    let laptop = Laptop::of(test_env, federation.api.places());
    laptop.run(PROJECT)?;
    laptop.run(
        r#"
        has "$(submit --code project --follow -- sh src/run.sh 2>&1)" 'version 1 on 0'
        has "$(submit --name later --code project --hold -- sh src/run.sh 2>&1)" 'already there'
        "#,
    )?;
    ensure!(bytes_in(&bucket.join("fleet")) > 5_000_000 && bytes_in(&federation.data_dir(1).join("code")) == 0);
    wait_for("a kept log", TIMEOUT, || Ok((bytes_in(&bucket.join("logs")) > 0).then_some(())))?;
    laptop.run("submit --wait -- sh -c 'yes $(printf %0999d 0) | head -c 20000000'")?;
    wait_for("the longest log", TIMEOUT, || Ok((bytes_in(&bucket.join("logs")) > 16_000_000).then_some(())))?;
    ensure!(bytes_in(&bucket.join("logs")) < 17 << 20, "a log of 20 MB is kept completely");
    minio.kill();
    laptop.run("fails 4 'code' submit --retry-for 1s --code project -- true")?;
    // The cluster has fetched this code before.
    laptop.run("tidewater release later; tidewater wait later")?;
    laptop.run("tidewater cluster drain north; fails 1 'logs of 1 attempt' tidewater cluster remove north")?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// A coordinator whose disk is below its reserve says so, and deletes the chunk that its predecessor was writing.
pub fn on_a_small_disk(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::prepare(test_env, 1)?;
    let Some(_disk) = SmallDisk::mount(federation.data_dir(1), 890 << 10)? else {
        return Ok(TestResult::Unsupported("a small file system can't be mounted here".into()));
    };
    federation.start_coordinator(1)?;
    federation.kill_coordinator(1);
    let partial = federation.data_dir(1).join("code/default/chunks/0123#1");
    std::fs::create_dir_all(partial.with_file_name(""))?;
    std::fs::write(&partial, "half")?;
    federation.start_coordinator(1)?;
    let laptop = Laptop::of(test_env, federation.api.places()).with("PARTIAL", partial.display());
    laptop.run(PROJECT)?;
    laptop.run(
        r#"
        said=$(submit --retry-for 0s --code project -- true 2>&1) || true
        [[ $said =~ 8[0-9][0-9]\ MiB ]] || { echo "$said"; false; }
        eventually prints 'takes no uploads of code and keeps no logs' curl -s --noproxy '*' "$TIDEWATER_SERVER/warnings"
        test ! -e "$PARTIAL"
        "#,
    )?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// The job's `tar` never ends, so that the copy is under way when its coordinator is killed.
pub fn copy_loses_its_coordinator(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    let laptop = Laptop::of(test_env, federation.api.places()).with("COORDINATOR", federation.coordinator(1)?.pid());
    laptop.run(
        r#"
        mkdir bin
        printf '#!/bin/sh\ntouch %s/begun; exec sleep 600\n' "$PWD" >bin/tar
        chmod +x bin/tar
        submit --name job --env "PATH=$PWD/bin:/usr/bin:/bin" -- sleep 600
        tidewater wait job --for running
        { eventually test -e begun; kill -KILL $COORDINATOR; } &
        said=$(tidewater cp job:result . 2>&1) || true
        has "$said" 'the copy may be incomplete'
        [[ $said != *'`tar`'* ]]
        "#,
    )?;
    federation.kill_coordinator(1);
    federation.start_coordinator(1)?;
    laptop.run("tidewater cancel job; fails 1 cancelled tidewater wait job")?;
    federation.stop()?;
    Ok(TestResult::Passed)
}
