//! Amounts as people write them, the causes of failures, parameters, and changes of specifications.

#![allow(clippy::unwrap_used)]

use protocol::errors::FailureClass;
use protocol::failure::{headline, with_log};
use protocol::resources::{Memory, Span};
use protocol::workload::{ChangeError, SpecChanges, WorkloadSpec, shell_line};
use serde_json::{Value, json};

#[test]
fn sizes_and_durations_are_read_unless_ambiguous() {
    for (written, meant) in [("32GB", "32G"), ("32 gb", "32G"), ("1.5GiB", "1536Mi"), ("512 Mi", "512Mi")] {
        assert_eq!(written.parse::<Memory>().unwrap(), meant.parse().unwrap(), "{written}");
    }
    for (written, meant) in [("1:00:00", "1h"), ("48:30:05", "2d 30m 5s"), ("2-12:00:00", "60h"), ("1.5h", "90m")] {
        assert_eq!(written.parse::<Span>().unwrap(), meant.parse().unwrap(), "{written}");
    }
    for ambiguous in ["1:30", "90", "1:60:00", "1:2:3:4", "-1:00:00"] {
        assert!(ambiguous.parse::<Span>().is_err(), "{ambiguous}");
    }
}

#[test]
fn headline_begins_with_the_cause() {
    let frames = "Traceback (most recent call last):\n  File \"train.py\", line 5, in <module>\n    step()\n";
    let memory = "torch.OutOfMemoryError: CUDA out of memory. Tried to allocate 2.00 GiB";
    let torchrun = format!(
        "[rank1]: {memory}. {}\n[rank0]: RuntimeError: Connection closed by peer\n{frames}errors.ChildFailedError: \n{}",
        "GPU 0 has a total capacity of 79 GiB, ".repeat(9),
        "====\n".repeat(30)
    );
    let java = format!("Caused by: java.io.IOException: no disk\n{}", "\tat A.b(A.java:1)\n".repeat(40));
    for (log, code, expected) in [
        (format!("{frames}Diverged: loss is nan\nwandb: done\n"), 1, "Diverged: loss is nan; it ended"),
        ("10%\r\x1b[31mKeyError\x1b[0m: 'DATA'\r\n".into(), 1, "KeyError: 'DATA'; it ended"),
        (torchrun, 1, &format!("{memory}…; it ended")),
        (java, 1, "Caused by: java.io.IOException: no disk; it ended"),
        (format!("OSError: handled\n{}", "step\n".repeat(20)), 3, "it ended after printing: step"),
        ("OSError: handled\n".into(), 139, "segmentation fault (SIGSEGV): it ended"),
        (
            "ERROR: no torhc\n[notice] pip\ntidewater: setup failed\n".into(),
            1,
            "setup failed: ERROR: no torhc; it ended",
        ),
        ("\n".into(), 1, "it ended, and its log is empty"),
    ] {
        assert_eq!(headline(FailureClass::User, &with_log("it ended", &log), Some(code)), expected);
    }
}

#[test]
fn quoted_log_has_a_bounded_size() {
    assert!(with_log("", &format!("{}\n", "ü".repeat(5_000)).repeat(100)).len() < 2_048);
}

#[test]
fn arguments_are_shell_quoted() {
    let quoted = |words: &[&str]| shell_line(&Vec::from_iter(words.iter().map(|word| (*word).to_owned())));
    assert_eq!(quoted(&["python", "train.py", "--lr=0.1"]), "python train.py --lr=0.1");
    assert_eq!(quoted(&["echo", "two words", "it's", ""]), r"echo 'two words' 'it'\''s' ''");
    assert_eq!(quoted(&["a && b"]), "a && b");
}

fn batch(mut fields: Value) -> WorkloadSpec {
    fields["batch"] = json!({"command": ["run", "--a=$(A)$(B)", "$(date)"], "groups": [{"cpu": 1, "memory": "1Gi"}]});
    serde_json::from_value(fields).unwrap()
}

#[test]
fn parameters_are_expanded_once() {
    let mut spec = batch(json!({"env": null}));
    spec.set_parameters(&[("A".into(), "$(B)".into()), ("B".into(), "2".into())].into());
    assert_eq!(spec.batch.unwrap().command, ["run", "--a=$(B)2", "$(date)"]);
    assert_eq!(spec.env["B"], "2");
}

#[test]
fn invalid_fields_get_one_error() {
    let array = |parameters: Value| json!({"array": {"indexes": "0-1", "parameters": parameters}});
    for (fields, problem) in [
        (array(json!([{"A": "1"}])), "index 1 has no parameters"),
        (array(json!([{"a-b": "1"}, {"a-b": "2"}])), "can't name a variable"),
        (array(json!([{"RANK": "8"}, {"RANK": "16"}])), "sets the variable RANK itself"),
        (array(json!(vec![json!({"A": "x".repeat(1_024)}); 512])), "may have 512"),
        (json!({"code": ".", "workingDir": "a/../.."}), "within the code"),
        (json!({"setup": " "}), "it is empty"),
    ] {
        let problems = batch(fields).problems();
        assert!(problems.len() == 1 && problems[0].problem.contains(problem), "{problems:?}");
    }
}

#[test]
fn changes_reach_the_only_container_of_a_manifest() {
    let job = |containers: Value| {
        let spec = json!({"template": {"spec": {"restartPolicy": "Never", "containers": containers}}});
        let manifest = json!({"apiVersion": "batch/v1", "kind": "Job", "spec": spec});
        serde_json::from_value::<WorkloadSpec>(json!({"manifest": manifest})).unwrap()
    };
    let container = json!({"name": "a", "image": "old", "resources": {"limits": {"cpu": "1", "memory": "1Gi"}}});
    let changes: SpecChanges = serde_json::from_value(json!({"gpus": 4, "memory": "8Gi", "image": "new"})).unwrap();
    let mut spec = job(json!([container]));
    changes.apply(&mut spec).unwrap();
    assert_eq!(spec.gang()[0].each.to_string(), "1 cpu, 8Gi, 4 gpu");
    assert_eq!(spec.programs()[0].image.as_deref(), Some("new"));
    assert_eq!(changes.apply(&mut job(json!([container, container]))), Err(ChangeError::Containers));
}

#[test]
fn lost_node_leads_instead_of_the_exception() {
    let message = with_log("node a was lost", "RuntimeError: NCCL timeout");
    assert_eq!(headline(FailureClass::Infrastructure, &message, Some(1)), "node a was lost");
}

#[test]
fn start_says_waiting_only_once() {
    use protocol::api::reasons::wait_text;
    assert_eq!(wait_text("its code"), "waiting for its code");
    assert_eq!(wait_text("1 of 2 workers up, waiting for a node"), "1 of 2 workers up, waiting for a node");
}
