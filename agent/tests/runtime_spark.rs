//! Spark attempts with the process runtime and the real Spark from the shared cache. Needs Java 17
//! and Python 3.9 or later, and PyPI for the first run.
#![allow(clippy::unwrap_used)]

mod runtime_support;

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use agent::runtime::Runtime;
use protocol::control::{AttemptState, LaunchOrder};
use protocol::errors::FailureClass;
use protocol::ids::CommandNumber;
use protocol::workload::Framework;
use runtime_support::{Rig, alive, devices, order};

fn spark(main: &str, arguments: &[&str]) -> LaunchOrder {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join("examples");
    order(
        serde_json::json!({
            "workingDir": examples,
            "spark": {
                "main": main,
                "arguments": arguments,
                "conf": {"spark.sql.shuffle.partitions": "4"},
                "driver": {"cpu": "1", "memory": "1Gi"},
                "executors": {"name": "executors", "count": 2, "cpu": "1", "memory": "1Gi", "gpus": 2},
            },
        }),
        1,
    )
}

async fn set_up(rig: &Rig) {
    let began = Instant::now();
    rig.runtime.provision(Framework::Spark, Arc::new(|text| println!("{text}"))).await.unwrap();
    println!("provisioned after {:.1} s", began.elapsed().as_secs_f32());
}

/// A program that prints the GPUs that its processes see, and then runs the example.
const SEES_AND_SUMS: &str = r#"
import os, runpy
from pyspark.sql import SparkSession

context = SparkSession.builder.getOrCreate().sparkContext
sees = lambda _: os.environ.get("CUDA_VISIBLE_DEVICES")
print("executors see", sorted(context.parallelize(range(8), 8).map(sees).distinct().collect()), "driver sees", [sees(None)])
runpy.run_path("spark_sum.py", run_name="__main__")
"#;

async fn application_uses_all_executors_and_their_gpus_and_cleans_up() {
    let dir = tempfile::tempdir().unwrap();
    let mut rig = Rig::new(dir.path());
    set_up(&rig).await;
    let program = dir.path().join("sees.py");
    std::fs::write(&program, SEES_AND_SUMS).unwrap();
    let order = spark(program.to_str().unwrap(), &["--executors", "2"]);
    let began = Instant::now();
    rig.runtime.start(CommandNumber(1), &order, &devices(&order)).await.unwrap();
    rig.running().await;
    println!("running after {:.1} s", began.elapsed().as_secs_f32());
    let state = rig.ended().await;
    println!("gone after {:.1} s", began.elapsed().as_secs_f32());
    let log = rig.log(order.attempt, None).await;
    println!("{log}");
    assert_eq!(state, AttemptState::Succeeded);
    assert!(log.contains("2 executors") && log.contains("ok: every sum is right"), "{log}");
    assert!(log.contains("executors see ['0,1'] driver sees ['']"), "{log}");
    assert_eq!(alive(order.attempt), Vec::<i32>::new());
    let members: Vec<_> = rig.runtime.log_files(order.attempt).unwrap().into_iter().map(|file| file.member).collect();
    assert!(members.contains(&"executor-0".to_owned()) && members.contains(&"executor-1".to_owned()), "{members:?}");
}

async fn failed_application_reports_reason() {
    let dir = tempfile::tempdir().unwrap();
    let mut rig = Rig::new(dir.path());
    set_up(&rig).await;
    let order = spark("spark_sum.py", &["--rows", "1000", "--executors", "3"]);
    rig.runtime.start(CommandNumber(1), &order, &devices(&order)).await.unwrap();
    let AttemptState::Failed { class, message, exit_code } = rig.ended().await else { panic!("not failed") };
    assert_eq!((class, exit_code), (FailureClass::User, Some(1)), "{message}");
    assert!(message.contains("only 2 of 3 executors took part"), "{message}");
    assert_eq!(alive(order.attempt), Vec::<i32>::new());
}

fn main() {
    runtime_support::listed::run(
        Framework::Spark,
        runtime_support::listed::tests![
            application_uses_all_executors_and_their_gpus_and_cleans_up,
            failed_application_reports_reason,
        ],
    );
}
