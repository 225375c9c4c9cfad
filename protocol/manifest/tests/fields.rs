//! Tests of the warnings about fields, and the generator of `docs/reference/kubernetes-fields.md`.

use std::fmt::Write;

use manifest::fields::{self, KINDS, Row, Table, Treatment};

use super::files::in_workload;
use super::table::{In, example};
use super::{JOB, assert_documented, read};

fn warnings(text: impl ToString, has_policy: bool) -> Vec<String> {
    let workload = read(text.to_string()).unwrap().remove(0).workload;
    fields::warnings(&workload.spec, &workload.metadata.name, has_policy).iter().map(ToString::to_string).collect()
}

fn assert_one(found: &[String], expected: &str) {
    assert!(matches!(found, [only] if only.contains(expected)), "{expected}: {found:?}");
}

#[test]
fn only_values_that_change_meaning_get_a_warning() {
    for (place, fields, harmless, changed, expected) in [
        (In::Job, "{podReplacementPolicy: ?}", "Failed", "TerminatingOrFailed", "write Failed"),
        (In::Job, "{manualSelector: ?}", "false", "true", "spec.manualSelector: "),
        (In::Job, "{managedBy: ?}", "kubernetes.io/job-controller", "example.org/other", "spec.managedBy: "),
        (In::Metadata, "{finalizers: ?}", "[]", "[example.org/keep]", "metadata.finalizers: "),
        (In::Metadata, "{?: {tidewater.dev/restart: together}}", "annotations", "labels", "move it"),
        (In::Pod, "{restartPolicy: ?}", "OnFailure", "Always", "it becomes Never"),
        (In::Pod, "{terminationGracePeriodSeconds: ?}", "86400", "86401", "cut to one day"),
        (In::Pod, "{schedulingGroup: ?}", "null", "{podGroupName: a}", "Tidewater forms the gang"),
        (In::Job, "{scheduling: ?}", "null", "{policy: {gang: {}}}", "Tidewater forms the gang"),
        (In::Container, "{env: [{name: ?, value: all}]}", "A", "NVIDIA_VISIBLE_DEVICES", "containers[0].env: "),
        (In::RayJob, "{shutdownAfterJobFinishes: ?}", "true", "false", "write true"),
        (In::RayJob, "{ttlSecondsAfterFinished: ?}", "0", "60", "as soon as the job ends"),
        (In::RayCluster, "{autoscalerOptions: ?}", "{}", "{version: v2}", "instead of Ray's autoscaler"),
        (In::SparkApplication, "{restartPolicy: {type: ?}}", "OnFailure", "Always", "not after a success"),
    ] {
        let with = |value| warnings(example(place, &fields.replace('?', value)), true);
        assert_eq!(with(harmless), [""; 0]);
        assert_one(&with(changed), expected);
    }
}

#[test]
fn hints_for_other_schedulers_get_a_remedy() {
    for (key, remedy) in [
        ("volcano.sh/network-topology-mode", "spec.placement.topology"),
        ("kueue.x-k8s.io/queue-name", "move it to metadata.labels"),
        ("kai.scheduler/queue", "tidewater.dev/pool"),
        ("scheduling.volcano.sh/queue-name", "tidewater.dev/pool"),
        ("gpu-fraction", "-SHARED"),
        ("run.ai/anything", "another scheduler"),
    ] {
        let job = example(In::Template, &format!("{{metadata: {{annotations: {{{key}: a}}}}}}"));
        let spark = example(In::SparkApplication, &format!("{{executor: {{labels: {{{key}: a}}}}}}"));
        assert_one(&warnings(job, true), remedy);
        assert_one(&warnings(spark, true), key);
    }
}

#[test]
fn unknown_fields_get_a_warning() {
    for (place, fields, expected) in [
        (In::Metadata, "{lables: {a: b}}", "did you mean labels?"),
        (In::RayJob, "{backofLimit: 1}", "did you mean backoffLimit?"),
        (In::SparkApplication, "{restartPolicy: {retries: 1}}", "spec.restartPolicy.retries: unknown field"),
        (In::SparkApplication, "{driver: {template: {spec: {a: 1}}}}", "template.spec.a: unknown field"),
        (In::SparkApplication, "{driver: {template: {spec: {dnsConfig: {a: 1}}}}}", "dnsConfig.a: unknown field"),
    ] {
        assert_one(&warnings(example(place, fields), true), expected);
    }
    assert_one(&warnings(format!("{JOB}backoffLimit: 3\n"), true), "backoffLimit: unknown field");
}

#[test]
fn pool_label_within_a_workload_gets_a_warning() {
    let job = JOB.replace("name: j", "name: j, labels: {tidewater.dev/pool: research}");
    assert_eq!(warnings(&job, true), [""; 0]);
    assert_one(&warnings(in_workload(&job), true), "set spec.pool");
}

#[test]
fn retries_get_a_warning_below_level_7() {
    assert_eq!(warnings(example(In::Job, "{backoffLimit: 0}"), false), [""; 0]);
    for fields in ["{backoffLimit: 1}", "{completionMode: Indexed, backoffLimitPerIndex: 0}"] {
        assert_eq!(warnings(example(In::Job, fields), true), [""; 0]);
        assert_one(&warnings(example(In::Job, fields), false), "upgrade finish");
    }
}

#[test]
fn config_map_name_in_a_command_gets_a_warning() {
    let with = |argument: &str| {
        let job = example(In::Container, &format!("{{args: [{argument}], envFrom: [configMapRef: {{name: rates}}]}}"));
        warnings(format!("{job}\n---\n{{apiVersion: v1, kind: ConfigMap, metadata: {{name: rates}}}}"), true)
    };
    assert_eq!(with("/rates/today"), [""; 0]);
    assert_one(&with("--config-map=rates"), "gets another name");
}

/// Writes the rows of a table, and adds the tables that they refer to.
fn write_rows(text: &mut String, path: &str, rows: &[Row], tables: &mut Vec<&'static Table>) {
    for row in rows {
        let treatment = match row.treatment {
            Treatment::Kept => "Kept".to_owned(),
            Treatment::Extended(additions) => format!("Extended: {additions}"),
            Treatment::Honoured(how) => format!("Honoured: {how}"),
            Treatment::Changed(_, warning) => format!("**Warning:** {warning}"),
            Treatment::Checked(summary) => format!("Checked: {summary}"),
            Treatment::Nested(inner) => {
                for name in row.names() {
                    write_rows(text, format!("{path}.{name}").trim_start_matches('.'), inner, tables);
                }
                continue;
            }
            Treatment::Shared(table) => {
                if tables.iter().all(|known| known.title != table.title) {
                    tables.push(table);
                }
                format!("See [{}](#{})", table.title, table.title.to_lowercase().replace(' ', "-"))
            }
        };
        let place = if path.is_empty() { String::new() } else { format!("In `{path}`: ") };
        writeln!(text, "| {place}`{}` | {treatment} |", row.names().collect::<Vec<_>>().join("`, `")).unwrap();
    }
}

#[test]
fn documented_fields_match_code() {
    let mut text = String::new();
    let mut tables = KINDS.to_vec();
    let mut written = 0;
    while let Some(&table) = tables.get(written) {
        writeln!(text, "\n## {}\n\n| Fields | Treatment |\n|---|---|", table.title).unwrap();
        write_rows(&mut text, "", table.rows, &mut tables);
        written += 1;
    }
    assert_documented("kubernetes-fields.md", "fields.rs", &(text + "\n"));
}

#[test]
fn array_with_a_service_for_one_job_gets_a_warning() {
    let text = "apiVersion: v1\nkind: Service\nmetadata: {name: peers}\nspec: {clusterIP: None, selector: {job-name: a}}\n---\n\
                apiVersion: batch/v1\nkind: Job\nmetadata: {name: a}\n\
                spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: a}]}}}\n";
    let mut workload = read(text.to_string()).unwrap().remove(0).workload;
    assert_eq!(fields::warnings(&workload.spec, &workload.metadata.name, true), []);
    workload.spec.array = Some(Box::new("0-3".parse().unwrap()));
    let found = fields::warnings(&workload.spec, &workload.metadata.name, true);
    assert_one(&Vec::from_iter(found.iter().map(ToString::to_string)), "only one task can run in each cluster");
}

#[test]
fn affinity_to_the_name_inside_a_workload_gets_a_warning() {
    let text = "apiVersion: batch/v1\nkind: Job\nmetadata: {name: a}\n\
                spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: a}], affinity: {podAntiAffinity: {\
                requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, \
                labelSelector: {matchLabels: {job-name: a}}}]}}}}}\n";
    let workload = read(text.to_string()).unwrap().remove(0).workload;
    let warnings = |name: &str| {
        Vec::from_iter(fields::warnings(&workload.spec, &name.parse().unwrap(), true).iter().map(ToString::to_string))
    };
    assert!(warnings("a").iter().all(|warning| !warning.contains("named after")));
    assert!(warnings("outer").iter().any(|warning| warning.contains("named after its workload: select outer")));
}
