//! Compares the objects of every example and kind with the files in `golden/objects`.
//!
//! An agent lays out a running attempt again when it takes that over, resizes it or revises it. So a change of these
//! files affects the attempts of earlier releases too. `INSTA_UPDATE=always` records an intended change.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent_runtime::guard::notice;
use manifest::{Context, Object, Source};
use protocol::api::WorkloadObject;
use protocol::kinds::{Catalog, KindObject, built_in};
use protocol::workload::{DefaultRequests, Framework, Task};

use super::*;
use crate::runtime::layout::input::{Guard, NamespaceRules};
use crate::runtime::layout::names::hash;
use crate::runtime::records::launch_context::Isolation;

const EXAMPLES: &str = "../../examples";
const CUSTOM_KIND: &str = "kinds/volcano.yaml";
const WITHOUT_WORKLOADS: [&str; 3] = ["data.yaml", "pools.yaml", CUSTOM_KIND];

/// Everything on which the objects of a launch depend.
#[derive(Clone)]
struct Launch {
    order: LaunchOrder,
    settings: KubernetesSettings,
    context: LaunchContext,
    rules: NamespaceRules,
}

#[test]
fn objects_match_golden_files() {
    let mut missing_kinds: BTreeSet<String> = built_in().iter().map(|kind| kind.kind.clone()).collect();
    let mut names = BTreeSet::new();
    for workload in workloads().into_iter().rev() {
        if let Some(kind) = workload.spec.manifest.as_ref().and_then(|manifest| manifest.kind()) {
            missing_kinds.remove(&kind.kind);
        }
        let mut name = workload.metadata.name.to_string();
        // Examples may share a name.
        while !names.insert(name.clone()) {
            name.push_str("-2");
        }
        let plain = Launch::plain(workload);
        let mut launches = vec![("plain", plain.clone()), ("with every option", plain.clone().with_every_option())];
        if plain.order.spec.framework() == Ok(Framework::Spark) {
            for (_, mut launch) in launches.clone() {
                launch.context.spark_by = SparkSubmitter::Agent;
                launches.push(("without the operator", launch));
            }
        }
        let text: String =
            launches.iter().map(|(title, launch)| format!("# {title}\n{}\n", launch.describe())).collect();
        let folder = std::path::absolute("golden/objects").unwrap();
        insta::with_settings!({snapshot_path => folder, prepend_module_to_snapshot => false, omit_expression => true}, {
            insta::assert_snapshot!(name, text);
        });
    }
    assert!(missing_kinds.is_empty(), "add {missing_kinds:?} to golden/cases.yaml");
}

fn workloads() -> Vec<WorkloadObject> {
    let read = |path: &Path| Source::new(&path.display().to_string(), None, std::fs::read(path).unwrap()).unwrap();
    let definition = read(&Path::new(EXAMPLES).join(CUSTOM_KIND));
    let definition = Object::new(&definition.name, &definition.documents[0]).unwrap().kubernetes().unwrap();
    let definition: KindObject = serde_json::from_value(definition).unwrap();
    let catalog = Catalog::new(vec![Arc::new(definition.spec)], Default::default());
    let context = Context { catalog: Some(&catalog), ..Context::default() };

    let mut files = yaml_files(Path::new(EXAMPLES));
    files.retain(|path| !WITHOUT_WORKLOADS.iter().any(|name| path.ends_with(name)));
    files.push("golden/cases.yaml".into());
    let mut workloads = vec![];
    for path in files {
        for mut entry in manifest::read_workloads(&[read(&path)], context).unwrap() {
            if let Some(prefix) = entry.prefix {
                entry.workload.metadata.name = prefix.name(Uid(1), 0);
            }
            workloads.push(entry.workload);
        }
    }
    workloads
}

fn yaml_files(path: &Path) -> Vec<PathBuf> {
    if path.is_dir() {
        let entries: BTreeSet<PathBuf> = path.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
        entries.iter().flat_map(|entry| yaml_files(entry)).collect()
    } else if path.extension().is_some_and(|extension| extension == "yaml") {
        vec![path.to_owned()]
    } else {
        vec![]
    }
}

/// Puts the first member of each group on one node, and the others on a second.
fn place(spec: &WorkloadSpec) -> Vec<GroupPlacement> {
    let mut placement = vec![];
    for need in spec.gang() {
        let share = |node, members| NodeShare { node: NodeName::new(node).unwrap(), members };
        let mut nodes = vec![share("n1", 1), share("n2", need.count.saturating_sub(1))];
        nodes.retain(|share| share.members > 0);
        let sku = (need.each.gpu_milli > 0).then(|| Sku::parse("H100").unwrap());
        placement.push(GroupPlacement { group: need.name, each: need.each, sku, nodes });
    }
    placement
}

impl Launch {
    /// Returns a launch with the agent's default settings.
    fn plain(workload: WorkloadObject) -> Self {
        let mut spec = workload.spec;
        // Most examples are written for `tidewater dev`, which needs no image.
        let images = [
            spec.batch.as_mut().map(|batch| &mut batch.image),
            spec.ray.as_mut().map(|ray| &mut ray.image),
            spec.spark.as_mut().map(|spark| &mut spark.image),
        ];
        for image in images.into_iter().flatten() {
            image.get_or_insert_with(|| "example".to_owned());
        }
        if let Some(manifest) = &mut spec.manifest {
            manifest.complete_with(&spec.objects, DefaultRequests::default());
        }
        let order =
            LaunchOrder { placement: place(&spec), spec, ..order(workload.metadata.name.as_str(), json!({}), &[]) };
        let isolation = match order.spec.framework().unwrap() {
            Framework::Ray => Some(Isolation { ray_token: Some("token".to_owned()) }),
            Framework::Spark => Some(Isolation::default()),
            Framework::Batch => None,
        };
        let context = LaunchContext {
            isolation,
            follows_plan: follows_plan(&order.spec, &settings()),
            object_name: first_name(&order),
            ..nodes::on_gke(&order)
        };
        Self { order, settings: settings(), context, rules: NamespaceRules::default() }
    }

    /// Adds the options of a workload, an agent and a cluster that change objects.
    fn with_every_option(mut self) -> Self {
        let spec = &mut self.order.spec;
        // Most servers run their image's command, which a guard can't start.
        if !spec.is_serving() {
            spec.on_cluster_loss = OnClusterLoss::Failover;
        }
        spec.code = Some("sha256:00".to_owned());
        spec.grace_period = Some(protocol::resources::Span(45_000));
        let secrets = json!([{"name": "hub", "key": "token", "env": "HUB"}, {"name": "keys", "mountPath": "/keys"}]);
        spec.secrets = serde_json::from_value(secrets).unwrap();
        spec.tokens = serde_json::from_value(json!([{"audience": "vault", "mountPath": "/vault"}])).unwrap();
        let is_job_index = spec.run_policy().is_some_and(|policy| policy.backoff_limit_per_index.is_some());
        let task = Task { parent: self.order.key.name.clone(), parent_uid: Uid(7), index: 3, count: 9, is_job_index };
        self.order.task = Some(task.into());

        self.settings.pull_policy = Some(PullPolicy::Never);
        self.settings.priority_class = Some("jobs".to_owned());
        self.settings.scheduler = Some("gangs".to_owned());
        self.settings.pod_labels = vec![("example.org/gang".to_owned(), "{gang}".to_owned())];
        self.settings.pod_annotations = vec![("example.org/size".to_owned(), "{size}".to_owned())];
        self.settings.kuberay_sources = vec!["10.0.0.0/8".to_owned()];
        self.settings.lists_own_containers = true;

        self.rules.security = PodSecurity::Restricted;
        self.rules.defaulted = vec!["cpu".to_owned()];
        self.rules.priority_classes.insert("urgent".to_owned(), None);

        self.context.follows_plan = false;
        self.context.object_name = self.context.object_name.map(|_| name_rules(&self.order).generated);
        for placement in self.order.placement.iter().filter(|placement| placement.sku.is_some()) {
            let claim = Some(GroupClaim { products: vec!["H100".to_owned()], profile: None });
            let devices = GroupDevices { resource: "gpu.nvidia.com".to_owned(), parts: None, claim };
            self.context.gang_devices.insert(placement.group.clone(), devices);
        }
        self
    }

    /// Returns one line for each object. The pods for dry runs repeat their templates, so a hash stands for each.
    fn describe(&self) -> String {
        let guard = Guard { image: "guard".into(), address: "10.96.0.9:7710".parse().unwrap(), key: "key".into() };
        let manifests =
            match lay_out_order(&self.order, &self.settings, &self.context, Some(&guard), self.rules.clone()) {
                Ok(manifests) => manifests,
                Err(error) => return format!("refused: {error}"),
            };
        let secrets = manifests.tokens.iter().chain(&manifests.kind_secret);
        let created = secrets.chain(&manifests.companions).chain(&manifests.objects);
        let mut lines: Vec<String> = created.map(|manifest| manifest.object.to_string()).collect();
        for sample in &manifests.samples {
            lines.push(format!("dry run of {}: {}", sample.name, hash(&sample.object.to_string())));
        }
        if self.context.object_name.is_some() {
            for (kind, name) in manifests.needed_names() {
                lines.push(format!("needs the {kind} name {name}"));
            }
        }
        // Nearly every container has this long script.
        let script = json!(notice::script()).to_string();
        lines.join("\n").replace(&script, &format!("\"script {}\"", hash(&script)))
    }
}
