//! Invalid input: one clear line for each problem with its position, exit code 2, and no request.

use std::path::Path;

use super::fake::{Fake, refuse};
use super::{Ran, finish, run, run_with_input, tidewater};

const GOOD: &str = "\
apiVersion: tidewater.dev/v1
kind: Workload
metadata: {name: good}
spec:
  batch:
    command: [echo, hi]
    groups:
    - {count: 2, cpu: 1, memory: 1Gi}
";

/// Submits a file `m.yaml` with this content, checks that nothing was sent, and returns stderr.
fn problems(content: &[u8]) -> String {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("m.yaml"), content).unwrap();
    refused(&["submit", "-f", "m.yaml"], dir.path())
}

fn refused(args: &[&str], dir: &Path) -> String {
    let fake = Fake::start(|_| refuse(500, "", "nothing may be sent"));
    let ran = finish(tidewater(Some(&fake.url), args).current_dir(dir));
    assert_eq!((ran.code, ran.stdout.as_str()), (2, ""), "{ran:?}");
    // Only the fleet can tell that a GPU model does not exist.
    let is_about_models = |path: &str| path.ends_with("/clusters") && ran.stderr.contains("unknown GPU model");
    assert!(fake.requests().iter().all(|request| is_about_models(request.place())));
    ran.stderr
}

fn with(from: &str, to: &str) -> String {
    assert!(GOOD.contains(from));
    problems(GOOD.replace(from, to).as_bytes())
}

#[test]
fn get_nodes_requires_cluster_and_rejects_watch() {
    let here = Path::new(".");
    assert!(refused(&["get", "nodes"], here).contains("name a cluster: `get nodes CLUSTER`"));
    assert!(refused(&["get", "nodes", "a", "b"], here).contains("get nodes CLUSTER"));
    assert!(refused(&["get", "nodes", "A_B"], here).contains("A_B"));
    assert!(refused(&["get", "nodes", "a", "-w"], here).contains("--watch"));
}

#[test]
fn unknown_field_error_suggests_closest_match() {
    assert_eq!(
        with("  batch:", "  prioritty: 3\n  batch:"),
        "error: m.yaml:5:3: spec.prioritty: unknown field: did you mean priority? (known here: pool, priority, preemptible, ray, spark, batch, manifest, placement, data, retries, env, workingDir, dependsOn, expectedDuration, checkpointInterval, idleTimeout, ttlAfterFinished, onClusterLoss, failoverAfter, secrets, tokens, objects, gracePeriod, volumes, podTemplate, array, timeLimit, hold, schedule, code, setup)\n"
    );
    assert_eq!(
        with("cpu: 1", "cpus: 1"),
        "error: m.yaml:8:18: spec.batch.groups[0].cpus: unknown field: did you mean cpu? (known here: name, count, min, max, cpu, memory, gpus, gpu)\n"
    );
}

#[test]
fn missing_space_or_value_error_suggests_fix() {
    assert_eq!(
        with("cpu: 1", "cpu:1"),
        "error: m.yaml:8:18: spec.batch.groups[0][\"cpu:1\"]: unknown field: write a space after the colon of cpu\n"
    );
    assert_eq!(
        with("cpu: 1", "cpu: "),
        "error: m.yaml:8:18: spec.batch.groups[0].cpu: it has no value: write cores, such as 4, 0.5 or 500m\n"
    );
}

#[test]
fn missing_field_error_suggests_value() {
    assert_eq!(
        with(" cpu: 1,", ""),
        "error: m.yaml:8:18: spec.batch.groups[0].cpu: it is missing: write cores, such as 4, 0.5 or 500m\n"
    );
    assert_eq!(
        with("    command: [echo, hi]\n", ""),
        "error: m.yaml:6:5: spec.batch.command: it is missing: write the program and its arguments, as a list\n"
    );
    assert_eq!(with("name: good", ""), "error: m.yaml:3:11: metadata.name: it is missing: write a-z, 0-9 and '-'\n");
}

#[test]
fn invalid_quantity_error_shows_examples() {
    assert_eq!(
        with("1Gi", "1gig"),
        "error: m.yaml:8:34: spec.batch.groups[0].memory: \"1gig\" is not an amount of memory: write a number and its unit, such as 512Mi, 16Gi or 1Ti\n"
    );
    assert_eq!(
        with("cpu: 1", "cpu: lots"),
        "error: m.yaml:8:23: spec.batch.groups[0].cpu: \"lots\" is not an amount of cpu: write cores such as 4, 0.5 or 500m\n"
    );
    assert_eq!(
        with("count: 2", "count: -2"),
        "error: m.yaml:8:15: spec.batch.groups[0].count: expected a whole number, 0 or more\n"
    );
}

#[test]
fn unknown_gpu_model_error_suggests_closest_match() {
    assert_eq!(
        with("cpu: 1", "cpu: 1, gpus: 1, gpu: [A100, H1000]"),
        "error: m.yaml:8:47: spec.batch.groups[0].gpu[1]: unknown GPU model \"H1000\": did you mean H100?\n"
    );
}

#[test]
fn wrong_type_error_names_expected_type() {
    assert_eq!(with("[echo, hi]", "echo hi"), "error: m.yaml:6:14: spec.batch.command: expected a list\n");
    assert_eq!(
        with("{name: good}", "good"),
        "error: m.yaml:3:11: metadata: expected a mapping (fields, each with a value)\n"
    );
    assert!(with("name: good", "name: Good_One").starts_with(
        "error: m.yaml:3:18: metadata.name: invalid workload name \"Good_One\": it has a character that is not allowed"
    ));
}

#[test]
fn all_spec_errors_are_reported_together() {
    let text = GOOD.replace("count: 2, cpu: 1", "count: 0, cpu: 0").replace("[echo, hi]", "[]");
    assert_eq!(
        problems(text.as_bytes()),
        "error: m.yaml:6:5: spec.batch.command: it is empty: write the program and its arguments\n\
         error: m.yaml:8:8: spec.batch.groups[0].count: it is 0: a group has at least one member\n\
         error: m.yaml:8:18: spec.batch.groups[0].cpu: it is 0: request at least 1m\n"
    );
    assert_eq!(
        with("  batch:", "  ray: {entrypoint: x, head: {cpu: 1, memory: 1Gi}}\n  batch:"),
        "error: m.yaml:4:1: spec: only one of ray, spark, batch and manifest may be set, not ray and batch\n"
    );
}

#[test]
fn unsupported_kind_is_rejected_before_field_checks() {
    let text = GOOD.replace("kind: Workload", "kind: DaemonSet").replace("tidewater.dev/v1", "apps/v1");
    let problems = problems(text.as_bytes());
    let start =
        "error: m.yaml:2:1: kind: no object is a job. \"DaemonSet\" manifests are not supported: submit one of Job, ";
    assert!(problems.starts_with(start) && problems.lines().count() == 1, "{problems}");
}

#[test]
fn yaml_syntax_errors_include_position() {
    assert_eq!(
        with("{name: good}", "{name: good}\nkind: Workload"),
        "error: m.yaml:4:1: kind: it is written twice: keep one of them\n"
    );
    assert_eq!(with("    command", "\tcommand"), "error: m.yaml:6:2: it is indented with a tab: YAML needs spaces\n");
    assert_eq!(with("[echo, hi]", "*nope"), "error: m.yaml:6:14: this is not YAML: alias references unknown anchor\n");
    assert!(with("[echo, hi]", "[echo, hi").starts_with("error: m.yaml:7:11: this is not YAML: "));
}

#[test]
fn yaml_alias_bomb_is_rejected() {
    let mut bomb = "a0: &a0 [x,x,x,x,x,x,x,x,x,x]\n".to_owned();
    for i in 1..9 {
        let last = i - 1;
        bomb.push_str(&format!("a{i}: &a{i} [{}]\n", vec![format!("*a{last}"); 10].join(",")));
    }
    let said = problems((GOOD.to_owned() + &bomb).as_bytes());
    assert_eq!(said.lines().count(), 1, "{said}");
    assert!(said.starts_with("error: m.yaml:"), "{said}");
}

#[test]
fn non_manifest_files_give_one_line_errors() {
    assert_eq!(problems(b""), "error: m.yaml: it is empty: expected at least one object\n");
    assert_eq!(problems(b"# nothing\n---\n"), "error: m.yaml: it is empty: expected at least one object\n");
    assert_eq!(problems(b"ok: 1\na\xff\xfeb\n"), "error: m.yaml:2: it is not UTF-8 text: save the file as UTF-8\n");
    assert_eq!(problems(b"\xff\xfea\0\n\0b"), "error: m.yaml:2: it is not UTF-16 text: save the file as UTF-8\n");
    assert_eq!(
        problems(b"kind: WorkloadList\nitems: []\n"),
        "error: m.yaml: it is empty: expected at least one object\n"
    );
    let huge = vec![b'#'; 8 * 1024 * 1024 + 1];
    assert_eq!(problems(&huge), "error: m.yaml: it is larger than 8 MiB: split it into several files\n");
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("d")).unwrap();
    assert_eq!(
        refused(&["submit", "-f", "d", "-f", "gone.yaml"], dir.path()),
        "error: d: it is a directory: name its files, each with -f\nerror: gone.yaml: no such file\n"
    );
}

#[test]
fn every_invalid_document_is_reported() {
    let second = GOOD.replace("name: good", "name: second").replace("1Gi", "1gig");
    let third = GOOD.replace("name: good", "name: third").replace("cpu: 1", "cpu: x");
    assert_eq!(
        problems(format!("{GOOD}---\n{second}---\n{third}").as_bytes()),
        "error: m.yaml:17:34: spec.batch.groups[0].memory: \"1gig\" is not an amount of memory: write a number and its unit, such as 512Mi, 16Gi or 1Ti\n\
         error: m.yaml:26:23: spec.batch.groups[0].cpu: \"x\" is not an amount of cpu: write cores such as 4, 0.5 or 500m\n"
    );
    assert_eq!(
        problems(format!("{GOOD}---\n{GOOD}").as_bytes()),
        "error: m.yaml:10: metadata.name: good was already used at m.yaml:1\n"
    );
}

#[test]
fn list_item_errors_include_position() {
    let item = |name: &str, cpu: &str| GOOD.replace("good", name).replace("cpu: 1", cpu).replace('\n', "\n  ");
    let list = format!("kind: List\nitems:\n- {}\n- {}\n", item("a", "cpu: 1"), item("b", "cpu: x").trim_end());
    assert_eq!(
        problems(list.as_bytes()),
        "error: m.yaml:19:25: spec.batch.groups[0].cpu: \"x\" is not an amount of cpu: write cores such as 4, 0.5 or 500m\n"
    );
}

#[test]
#[cfg(feature = "server")]
fn dev_rejects_invalid_fleet_file() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("fleet.toml"), "[[cluster]]\nnodez = 1\n").unwrap();
    let data = dir.path().join("data");
    for file in ["fleet.toml", "gone.toml"] {
        let said = refused(&["dev", "--data-dir", data.to_str().unwrap(), "--fleet", file], dir.path());
        assert!(said.starts_with("error: ") && said.contains(file), "{said}");
    }
}

#[test]
fn command_line_arguments_are_validated() {
    let here = Path::new(".");
    let said = |args: &[&str]| refused(args, here);
    assert!(
        said(&["submit", "--name", "a", "--cpu", "4x", "--", "true"]).contains("write cores such as 4, 0.5 or 500m")
    );
    let model = said(&["submit", "--name", "a", "--gpus", "1", "--gpu", "H1000", "--", "true"]);
    assert!(model.contains("did you mean H100?"), "{model}");
    assert!(said(&["submit", "--name", "A", "--", "true"]).contains("invalid workload name"));
    assert_eq!(
        said(&["submit", "--name", "a"]),
        "error: the command is missing: write it after `--`, such as `-- python train.py`\n"
    );
    assert_eq!(
        said(&["submit", "--name", "a", "--gpus", "1.5", "--", "true"]),
        "error: spec.batch.groups[0].gpus: 1.5 is not a whole number of GPUs: request a whole number, or a share below 1\n"
    );
    assert!(said(&["submit"]).starts_with("error: nothing to submit: "));
    assert!(said(&["submit", "-f", "x", "--framework", "ray"]).contains("cannot be used with"));
    assert!(said(&["capacity", "--gang", "0"]).contains("0 is not in"));
    assert!(said(&["get", "-A", "one"]).contains("leave --all-namespaces out"));
    assert!(said(&["get", "Not_A_Name"]).contains("invalid workload name"));
}

#[test]
fn namespace_flag_must_match_manifest() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("m.yaml"), GOOD.replace("name: good", "name: good, namespace: vision")).unwrap();
    assert_eq!(
        refused(&["submit", "-f", "m.yaml", "-n", "audio"], dir.path()),
        "error: m.yaml:3:24: metadata.namespace: it is vision, but --namespace is audio: leave one of them out\n"
    );
}

#[test]
fn errors_name_standard_input_as_source() {
    let fake = Fake::start(|_| refuse(500, "", "nothing may be sent"));
    let Ran { code, stderr, .. } =
        run_with_input(&fake.url, &["submit", "-f", "-"], b"kind: Task\napiVersion: tidewater.dev/v1\n");
    assert_eq!((code, stderr.as_str()), (2, "error: standard input:1:1: kind: it is \"Task\": write Workload\n"));
}

#[test]
fn invalid_and_unconfigured_server_errors_differ() {
    let ftp = run("ftp://127.0.0.1:1", &["get"]);
    assert_eq!(ftp.code, 2);
    assert!(ftp.stderr.contains("it does not begin with http:// or https://"), "{ftp:?}");
    let none = finish(&mut tidewater(None, &["get"]));
    assert_eq!(none.code, 4);
    assert_eq!(
        none.stderr,
        "error: no server is configured (/nonexistent/tidewater/dev/kubeconfig does not exist): start one with `tidewater dev`, or name one with --server URL or TIDEWATER_SERVER\n"
    );
}
