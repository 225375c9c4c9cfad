//! Tests of whose failure it is, where only a kubelet or an operator would produce the status.

use super::*;

const AT: &str = "2026-01-01T00:00:00Z";

fn class_of(manifests: &Manifests, pods: Vec<Pod>, status: Value) -> Option<FailureClass> {
    match progress_of(manifests, &objects(manifests, pods, status)) {
        Progress::Ended(AttemptState::Failed { class, .. }) => Some(class),
        _ => None,
    }
}

#[test]
fn exceeding_pod_limits_is_user_failure() {
    for (reason, message, class) in [
        ("DeadlineExceeded", "Pod was active on the node longer than the specified deadline", FailureClass::User),
        ("Evicted", "Container main exceeded its local ephemeral storage limit \"1Gi\". ", FailureClass::User),
        (
            "Evicted",
            "Pod ephemeral local storage usage exceeds the total limit of containers 1Gi. ",
            FailureClass::User,
        ),
        ("Evicted", "Usage of EmptyDir volume \"v\" exceeds the limit \"1Gi\". ", FailureClass::User),
        ("Evicted", "The node was low on resource: ephemeral-storage. ", FailureClass::Infrastructure),
    ] {
        let pods = vec![pod("p0", "workers", json!({"phase": "Failed", "reason": reason, "message": message}))];
        assert_eq!(class_of(&batch(1), pods, conditions("Failed", "BackoffLimitExceeded")), Some(class), "{message}");
    }
}

#[test]
fn ray_deadline_or_invalid_environment_blames_user() {
    for (status, reason) in [("Failed", "DeadlineExceeded"), ("ValidationFailed", "ValidationFailed")] {
        let status = json!({"jobDeploymentStatus": status, "reason": reason});
        assert_eq!(class_of(&ray(), vec![], status), Some(FailureClass::User), "{reason}");
    }
    let submitter = |n: usize| {
        let mut submitter = pod(&format!("s{n}"), "", exited(1, "Error", AT));
        submitter.metadata.labels = None;
        submitter
    };
    let after = |failed: usize, job: &str| {
        class_of(
            &ray(),
            (0..failed).map(submitter).collect(),
            json!({"jobDeploymentStatus": "Running", "jobStatus": job}),
        )
    };
    assert_eq!((after(2, ""), after(3, ""), after(3, "RUNNING")), (None, Some(FailureClass::User), None));
}

#[test]
fn lost_spark_driver_is_infrastructure_failure() {
    let failed = |message: &str| json!({"applicationState": {"state": "FAILED", "errorMessage": message}});
    assert_eq!(class_of(&made(spark()), vec![], failed("driver pod not found")), Some(FailureClass::Infrastructure));
    let mut deleted = pod("d", "driver", exited(143, "Error", AT));
    deleted.metadata.deletion_timestamp = serde_json::from_value(json!(AT)).unwrap();
    assert_eq!(class_of(&made(spark()), vec![deleted], failed("exit 143")), Some(FailureClass::Infrastructure));
}

#[test]
fn deleted_ray_head_is_infrastructure_failure() {
    let crashed = pod("h", "head", exited(137, "Error", AT));
    let mut deleted = crashed.clone();
    deleted.metadata.deletion_timestamp = serde_json::from_value(json!(AT)).unwrap();
    let class_after = |states: &[&Pod], job_status: &str| {
        let status = json!({"jobDeploymentStatus": "Running", "jobStatus": job_status});
        let mut objects = objects(&ray(), vec![deleted.clone()], status);
        objects.incidents = Default::default();
        for state in states {
            objects.incidents.observe(state, None);
        }
        match progress_of(&ray(), &objects) {
            Progress::Ended(AttemptState::Failed { class, .. }) => Some(class),
            _ => None,
        }
    };
    assert_eq!(class_after(&[&deleted], "RUNNING"), Some(FailureClass::Infrastructure));
    // KubeRay deletes a head that has crashed, and the head of a job that has ended.
    assert_eq!(class_after(&[&crashed, &deleted], "RUNNING"), Some(FailureClass::User));
    assert_eq!(class_after(&[&deleted], "FAILED"), Some(FailureClass::User));
    assert_eq!(class_after(&[&deleted], "SUCCEEDED"), None);
}

#[test]
fn missing_object_differs_from_missing_image() {
    for message in [
        "MountVolume.SetUp failed for volume \"v\" : secret \"token\" not found",
        "0/3 nodes are available: persistentvolumeclaim \"data\" not found. preemption: 0/3 nodes are available",
    ] {
        assert!(failure::names_missing_object(message), "{message}");
    }
    assert!(!failure::names_missing_object("failed to pull image \"x\": not found"));
}

#[test]
fn job_deadline_without_pods_is_user_failure() {
    assert_eq!(class_of(&batch(1), vec![], conditions("Failed", "DeadlineExceeded")), Some(FailureClass::User));
}

#[test]
fn failed_ray_job_has_the_exit_code_of_its_driver() {
    for (message, expected) in [
        ("Job entrypoint command failed with exit code 3, last available logs (truncated", Some(3)),
        ("Job entrypoint command failed with exit code -15. No logs available.", Some(143)),
        ("runtime_env setup failed: pip failed with exit code 1.", None),
    ] {
        let status = json!({"jobDeploymentStatus": "Running", "jobStatus": "FAILED", "message": message});
        let progress = progress_of(&ray(), &objects(&ray(), vec![], status));
        let Progress::Ended(AttemptState::Failed { exit_code, .. }) = progress else { panic!("{progress:?}") };
        assert_eq!(exit_code, expected, "{message}");
    }
}
