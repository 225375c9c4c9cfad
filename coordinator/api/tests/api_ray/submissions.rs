//! What a submission becomes, and which are refused.

use protocol::workload::MAX_TEXT;

use super::*;

#[tokio::test]
async fn default_shape_has_one_worker() {
    let site = Site::start().await;
    site.submit("job", json!({"runtime_env": {}, "metadata": null, "entrypoint_num_gpus": 0})).await;
    let expected = json!({
        "entrypoint": "python job.py", "image": "rayproject/ray:2.52.1", "head": {"cpu": "1", "memory": "4Gi"},
        "workers": [{"name": "workers", "count": 1, "cpu": "2", "memory": "4Gi"}], "job": {"submissionId": "job"},
    });
    assert_eq!(site.spec("job").await["ray"], expected);
}

#[tokio::test]
async fn metadata_overrides_the_shape_of_the_address() {
    let site = Site::start().await;
    let prefix =
        "/ray/default/workers=2-8,cpu=4,gpus=2,gpu=H100+A100-80GB,image=team%2Fray:2.52.1,priority=-3,time-limit=2h";
    let metadata = json!({"tidewater.dev/cpu": "6", "tidewater.dev/pool": "default", "tidewater.dev/head-cpu": "3"});
    ok(&site.post(prefix, &json!({"entrypoint": "x", "submission_id": "job", "metadata": metadata})).await);
    let spec = site.spec("job").await;
    let workers = json!({"name": "workers", "min": 2, "max": 8, "cpu": "6", "memory": "4Gi", "gpus": "2", "gpu": ["H100", "A100-80GB"]});
    assert_eq!(spec["ray"]["workers"], json!([workers]));
    let others =
        json!([spec["ray"]["image"], spec["ray"]["head"]["cpu"], spec["pool"], spec["priority"], spec["timeLimit"]]);
    assert_eq!(others, json!(["team/ray:2.52.1", "3", "default", -3, "2h"]));
}

#[tokio::test]
async fn job_can_do_without_the_workers_of_its_address() {
    let site = Site::start().await;
    let body = json!({"entrypoint": "x", "submission_id": "job", "metadata": {"tidewater.dev/workers": "0"}});
    ok(&site.post("/ray/default/workers=4,cpu=8,gpu=H100", &body).await);
    assert_eq!(site.spec("job").await["ray"]["workers"], json!([]));
}

#[tokio::test]
async fn default_worker_fits_the_entrypoint() {
    let site = Site::start().await;
    let fields = json!({
        "entrypoint_num_cpus": 4.007, "entrypoint_num_gpus": 0.5, "entrypoint_memory": 8_u64 << 30,
        "entrypoint_resources": {"licence": 1},
    });
    site.submit("job", fields).await;
    let ray = &site.spec("job").await["ray"];
    assert_eq!(ray["workers"], json!([{"name": "workers", "count": 1, "cpu": "4.007", "memory": "8Gi", "gpus": "1"}]));
    assert_eq!(
        (&ray["job"]["entrypointGpus"], &ray["job"]["entrypointResources"]),
        (&json!("0.5"), &json!(r#"{"licence":1.0}"#))
    );
}

#[tokio::test]
async fn similar_ids_are_different_jobs() {
    let site = Site::start().await;
    let long = "x".repeat(255);
    let ids =
        ["my-job", "My_Job", "my_job", "_1_", "run:2026-01-01T00:00+00:00", &format!("{long}a"), &format!("{long}b")];
    for id in ids {
        site.submit(id, json!({})).await;
    }
    for id in ids {
        assert_eq!(site.details(id).await["submission_id"], id);
    }
    let generated = ok(&site.post("", &json!({"entrypoint": "x"})).await);
    assert_eq!(site.spec(generated["submission_id"].as_str().unwrap()).await["ray"]["entrypoint"], "x");
}

#[tokio::test]
async fn deletion_names_the_finalizers_that_keep_a_job() {
    let site = Site::start().await;
    site.submit("job", json!({})).await;
    let finalizers = json!({"metadata": {"finalizers": ["a.example/one"]}});
    ok(&crate::api_kubernetes::merge(&site.api, &format!("{WORKLOADS}/job"), &finalizers).await);
    ok(&site.ask("POST", "job/stop").await);
    refused(&site.ask("DELETE", "job").await, 409, "once the finalizers of workload default/job are removed");
}

#[tokio::test]
async fn repeated_submission_runs_once() {
    let settings = Settings { timeout: std::time::Duration::from_secs(1), ..Settings::default() };
    let site = Site::with(settings, CodeSettings::default()).await;
    site.core.set(|switches| (switches.unconfirmed, switches.applied_all_the_same) = (1, true));
    site.submit("My_Job", json!({})).await;
    refused(&site.post("", &json!({"entrypoint": "x", "job_id": "My_Job"})).await, 409, "My_Job is already used");
    assert_eq!(ok(&site.ask("GET", "").await).as_array().unwrap().len(), 1);

    // No proxy repeats this status, and the text names the job that may exist.
    site.core.set(|switches| switches.unconfirmed = u32::MAX);
    refused(&site.post("", &json!({"entrypoint": "x"})).await, 409, "`ray job status raysubmit-");
    refused(&site.post("", &json!({"entrypoint": "x", "submission_id": "a"})).await, 503, "`ray job status a`");
    assert_eq!(ok(&site.ask("GET", "").await).as_array().unwrap().len(), 3);
}

#[tokio::test]
async fn invalid_submission_gets_one_line() {
    let site = Site::start().await;
    let long = "x".repeat(MAX_TEXT + 1);
    let setting = |key: &str, value: &str| json!({format!("tidewater.dev/{key}"): value});
    for (field, value, code, words) in [
        ("entrypoint", json!(" "), 400, "entrypoint: it is empty"),
        ("entrypoint", json!(["a"]), 400, "entrypoint: invalid type"),
        ("entrypoint", json!(long), 400, "entrypoint: it has 65537 bytes"),
        ("entrypoint", json!("a\0"), 422, "NUL"),
        ("entrypoint", json!("x".repeat(1 << 20)), 413, "the body is larger"),
        ("submission_id", json!(""), 400, "submission_id"),
        ("submission_id", json!(".."), 400, "submission_id"),
        ("submission_id", json!("a/b"), 400, "submission_id"),
        ("submission_id", json!("x".repeat(257)), 400, "1 to 256"),
        ("unheard_of", json!(1), 400, "unknown field"),
        ("runtime_env", json!([]), 400, "runtime_env: invalid type"),
        ("runtime_env", json!({"working_dir": "."}), 400, "runtime_env.working_dir"),
        ("runtime_env", json!({"working_dir": "gcs://../a.zip"}), 400, "write the name of a .zip"),
        ("runtime_env", json!({"py_modules": "gcs://a.zip"}), 400, "runtime_env.py_modules"),
        ("runtime_env", json!({"env_vars": {"A": 1}}), 400, "runtime_env.env_vars"),
        ("runtime_env", json!({"pip": [long]}), 400, "at most 65536"),
        ("metadata", json!({"a": 1}), 400, "metadata.a: invalid type"),
        ("metadata", json!({"a": long}), 400, "at most 65536"),
        ("metadata", setting("wokers", "1"), 400, "write one of workers"),
        ("metadata", setting("workers", "-1"), 400, "a range such as"),
        ("metadata", setting("workers", "8-2"), 422, "above the max"),
        ("metadata", setting("workers", "100001"), 422, "at most 100000"),
        ("metadata", setting("cpu", "0"), 422, "at least 1m"),
        ("metadata", setting("memory", "lots"), 400, "16Gi"),
        ("metadata", setting("image", ""), 400, "the name of an image"),
        ("metadata", setting("gpu", ""), 400, "tidewater.dev/gpu"),
        ("metadata", setting("image", &"x".repeat(513)), 400, "512 bytes"),
        ("entrypoint_num_cpus", json!(-1), 400, "from 0 to"),
        ("entrypoint_num_gpus", json!(1e300), 400, "from 0 to"),
        ("entrypoint_memory", json!(-1), 400, "entrypoint_memory"),
        ("entrypoint_resources", json!({"a": -1}), 400, "from 0 to"),
        ("entrypoint_resources", json!({"GPU": 1}), 400, "entrypoint_num_gpus"),
    ] {
        let mut body = json!({"entrypoint": "x"});
        body[field] = value;
        refused(&site.post("", &body).await, code, words);
    }
    let with_gpu = json!({"entrypoint": "x", "entrypoint_num_gpus": 2});
    refused(&site.post("/ray/default/gpus=1", &with_gpu).await, 400, "which no node of its Ray cluster has");
    refused(&site.post("/ray/default/workers=0,gpus=1", &with_gpu).await, 400, "only workers have GPUs");
    let plain = json!({"entrypoint": "x"});
    refused(&site.post("/ray/default/workers=0,gpu=H100", &plain).await, 400, "only workers have GPUs");
    refused(&site.post("/ray/default/workers=0-4", &plain).await, 400, "begins at 1");
    refused(&site.post("/ray/default/workers=0,memory=64Gi", &plain).await, 400, "set head-cpu and head-memory");
    let with_model = json!({"entrypoint": "x", "entrypoint_resources": {"accelerator_type:H100": 0.001}});
    refused(&site.post("", &with_model).await, 400, "only workers with GPUs have");
    let with_resource = json!({"entrypoint": "x", "entrypoint_resources": {"a b": 1}});
    refused(&site.post("", &with_resource).await, 400, "no node would have");
    assert!(site.api.get("/team-a/api/version").await.failure(400, "BadRequest").contains("/ray/NAMESPACE"));
    refused(&site.post("/ray/default/large", &with_gpu).await, 400, "\"large\" in the address");
    refused(&site.post("/ray/default/gpus=1,gpus=2", &plain).await, 400, "this key is repeated");
    refused(&site.post("/ray/Team", &with_gpu).await, 400, "invalid namespace");
    refused(&site.post("", &json!({})).await, 400, "missing field `entrypoint`");
    assert_eq!(ok(&site.api.get(WORKLOADS).await)["items"], json!([]));
}

#[tokio::test]
async fn job_waits_for_a_cluster_that_takes_its_options() {
    let core = Core::start();
    core.handle.propose(Command::RaiseLevel { to: engine::Level::LATEST }).await.unwrap();
    core.join(info("old", "eu", &[]), vec![node("n", None, 0)]).await;
    let api = serve(&core, Settings::default()).await;
    ok(&api.ask("POST", "/api/jobs/", &[JSON], r#"{"entrypoint": "x"}"#).await);
    assert_eq!(core.place().await, 0);
}
