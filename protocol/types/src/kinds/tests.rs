use serde_json::{Value, json};

use super::*;

fn definition(changes: Value) -> Result<KindSpec, serde_json::Error> {
    let mut spec = json!({
        "apiVersion": "birds.example/v1", "kind": "Flock", "plural": "flocks", "operator": "the shepherd",
        "groups": [{"each": "/spec/species/*", "template": "bird", "count": {"field": "size", "default": 1}}],
        "status": {"succeeded": [{"condition": "Landed"}], "failed": [{"field": "/status/state", "oneOf": ["Lost"]}]},
    });
    changes.as_object().into_iter().flatten().for_each(|(field, value)| spec[field] = value.clone());
    serde_json::from_value(spec)
}

fn template() -> Value {
    json!({"spec": {"containers": [{"name": "c", "image": "i"}]}})
}

/// Returns the groups of an object of a built-in kind as `NAME COUNT`.
fn groups(kind: &str, spec: Value) -> Vec<String> {
    let found = built_in_kind(kind).unwrap().groups_of(&json!({"spec": spec})).unwrap();
    found.iter().map(|group| format!("{} {}", group.name, group.count)).collect()
}

#[test]
fn built_in_definitions_are_valid() {
    for kind in built_in() {
        let problems = kind.structural_problems();
        assert!(problems.is_empty(), "{}: {problems:?}", kind.kind);
        assert!(kind.problems(&kind.name()).iter().any(|error| error.problem.contains("built in")), "{}", kind.kind);
    }
}

#[test]
fn wrong_definition_names_field_and_remedy() {
    assert_eq!(definition(json!({})).unwrap().problems("flocks.birds.example"), []);
    let group = |fields: Value| json!({"groups": [fields]});
    let cases = [
        (json!({"apiVersion": "rbac.authorization.k8s.io/v1"}), "spec.apiVersion", "custom resource"),
        (json!({"apiVersion": "apps/v1"}), "spec.apiVersion", "custom resource"),
        (json!({"plural": "geese"}), "metadata.name", "write geese.birds.example"),
        (json!({"plural": "a/b"}), "spec.plural", "a-z"),
        (json!({"hook": "spark"}), "spec.hook", "leave it out"),
        (json!({"groups": []}), "spec.groups", "pod templates"),
        (group(json!({"template": "spec.template"})), "spec.groups[0].template", "JSON pointer"),
        (group(json!({"template": "/spec/*/bird"})), "spec.groups[0].template", "single field"),
        (group(json!({"each": "/spec/a/*", "template": "bird", "name": "a"})), "spec.groups[0].name", "nameField"),
        (json!({"status": {}}), "spec.status", "never end"),
        (json!({"fields": [{"field": "/metadata/namespace", "set": "kube-system"}]}), "spec.fields[0].field", "/spec/"),
        (json!({"fields": [{"field": "/spec/a"}]}), "spec.fields[0]", "does nothing"),
        (json!({"operator": "x".repeat(MAX_DEFINITION)}), "spec", "at most 16384"),
    ];
    for (changes, field, words) in cases {
        let errors = definition(changes).unwrap().problems("flocks.birds.example");
        assert!(
            errors.iter().any(|error| error.field == field && error.problem.contains(words)),
            "{field}: {errors:?}"
        );
    }
    let count = definition(group(json!({"template": "/spec/bird", "count": {"sum": [1, 2]}})));
    assert!(count.unwrap_err().to_string().contains("product, min, max"));
}

#[test]
fn counts_follow_the_operators() {
    let job = json!({"spec": {"parallelism": 4, "completions": 3, "template": template()}});
    let jobs = json!({"replicatedJobs": [{"name": "a", "replicas": 2, "template": job}]});
    assert_eq!(groups("JobSet", jobs), ["a 6"]);
    let workers = |name: &str, replicas: u32| json!({"groupName": name, "replicas": replicas, "minReplicas": 2, "maxReplicas": 5, "numOfHosts": 2, "template": template()});
    let ray =
        json!({"headGroupSpec": {"template": template()}, "workerGroupSpecs": [workers("few", 0), workers("many", 9)]});
    assert_eq!(groups("RayCluster", ray), ["head 1", "few 4", "many 10"]);
    let mut set = json!({"replicas": 2, "leaderWorkerTemplate": {"size": 4, "workerTemplate": template()}});
    assert_eq!(groups("LeaderWorkerSet", set.clone()), ["workers 8"]);
    set["leaderWorkerTemplate"]["leaderTemplate"] = template();
    assert_eq!(groups("LeaderWorkerSet", set), ["leader 2", "workers 6"]);
}

#[test]
fn missed_template_and_bad_count_are_refused() {
    let kind = definition(json!({})).unwrap();
    let fields = |spec: Value| {
        Vec::from_iter(kind.groups_of(&json!({"spec": spec})).unwrap_err().into_iter().map(|error| error.field))
    };
    let missed = fields(json!({"species": {"geese": {"bird": template()}}, "scout": template()}));
    assert!(missed[0].starts_with("spec.scout"), "{missed:?}");
    assert_eq!(fields(json!({"species": {"geese": {"bird": template(), "size": "2"}}})), ["spec.species.geese.size"]);
}

#[test]
fn rules_edit_and_report_their_fields() {
    let rules = json!([
        {"field": "/spec/species/*/retries", "default": 3},
        {"field": "/spec/mode", "oneOf": ["wild"], "set": "tame", "warn": "it is tamed"},
        {"field": "/spec/owner", "remove": true},
        {"field": "/spec/cage", "reject": "leave it out"},
    ]);
    let kind = definition(json!({"fields": rules, "suspend": "/spec/asleep"})).unwrap();
    let mut object = json!({"spec": {"species": {"a": {}, "b": {"retries": 0}}, "mode": "wild", "owner": "x", "asleep": true, "cage": 1}});
    assert!(
        matches!(&kind.findings(&object)[..], [Finding::Warning(mode), Finding::Error(_)] if mode.field == "spec.mode")
    );
    kind.edit(&mut object);
    assert_eq!(
        object["spec"],
        json!({"species": {"a": {"retries": 3}, "b": {"retries": 0}}, "mode": "tame", "cage": 1})
    );
}

#[test]
fn shown_outcome_reads_back_and_can_be_cleared() {
    for kind in built_in().iter().filter(|kind| !kind.status.failed.is_empty()) {
        let rules = &kind.status;
        let mut object = json!({"status": {}});
        rules.show(&rules.failed, &mut object, &json!({"reason": "Failed", "message": "no luck"}));
        assert!(rules.failure(&object).is_some_and(|words| words.contains("no luck")), "{object}");
        assert!(!Predicate::any(&rules.succeeded, &object), "{object}");
        rules.clear_outcome(&mut object);
        assert_eq!(rules.failure(&object), None, "{object}");
    }
}

#[test]
fn ray_groups_keep_labels_and_addresses_of_others_alone() {
    let kind = built_in_kind("RayCluster").unwrap();
    let refuses = |head: Value| {
        let findings = kind.findings(&json!({"spec": {"headGroupSpec": head}}));
        findings.iter().any(|finding| matches!(finding, Finding::Error(_)))
    };
    assert!(refuses(json!({"labels": {"tidewater.dev/group": "cheap"}})));
    assert!(refuses(json!({"headService": {"spec": {"externalIPs": ["192.0.2.1"]}}})));
    assert!(!refuses(json!({"labels": {"team": "tidewater.dev/a"}})));
}

fn runtime(pods: Value) -> RuntimeSpec {
    let node = json!({"name": "node", "template": {"spec": {"template": pods}}});
    RuntimeSpec(Json::new(&json!({"template": {"spec": {"replicatedJobs": [node]}}})))
}

#[test]
fn large_runtime_is_refused() {
    assert_eq!(runtime(template()).problems(), []);
    let problems = runtime(json!({"metadata": {"annotations": {"a": "x".repeat(64 * 1024)}}})).problems();
    assert!(problems[0].problem.contains("at most 65536"), "{problems:?}");
}

#[test]
fn train_job_gets_the_default_requests_of_the_fleet() {
    let catalog = Catalog::new(vec![], [("r".to_owned(), runtime(template()).into())].into());
    let job = json!({"apiVersion": RUNTIME_API, "kind": "TrainJob", "metadata": {"name": "t"}, "spec": {"runtimeRef": {"name": "r"}}});
    let mut spec = crate::workload::workload_in(&job, &catalog).unwrap().spec;
    spec.manifest.as_mut().unwrap().complete_with(&spec.objects, "cpu=3,memory=5Gi".parse().unwrap());
    let each = spec.gang()[0].each;
    assert_eq!((each.cpu_milli, each.memory_mib), (3_000, 5 * 1024));
}

#[test]
fn either_suspend_of_a_ray_service_holds_it() {
    for spec in [json!({"suspend": true}), json!({"suspend": false, "rayClusterConfig": {"suspend": true}})] {
        let mut object = json!({"apiVersion": "ray.io/v1", "kind": "RayService", "spec": spec});
        assert!(crate::workload::Controls::of(&object).holds(), "{object}");
        kind_of(&object).unwrap().edit(&mut object);
        assert!(!object.to_string().contains("suspend"), "{object}");
    }
}
