//! The pod templates from which members get their containers.

use protocol::ids::GroupName;
use protocol::nesting::shown;
use protocol::resources::Resources;
use protocol::workload::{MAIN_CONTAINER, WorkloadSpec};
use serde_json::{Map, Value, json};

use super::kinds::{MemberContainer, member_container};

/// The fields of a container that a member's pod shows. A gang repeats them thousands of times.
const SHOWN_FIELDS: [&str; 6] = ["name", "image", "imagePullPolicy", "ports", "resources", "restartPolicy"];
/// The most bytes of annotations that it shows, for the same reason.
const MAX_ANNOTATION_BYTES: usize = 4096;

/// The templates of one workload.
pub(super) struct Templates<'a> {
    spec: &'a WorkloadSpec,
    source: Value,
    /// `spec.podTemplate`.
    overlay: Option<Value>,
    pointers: Vec<(GroupName, String)>,
}

impl<'a> Templates<'a> {
    pub fn of(spec: &'a WorkloadSpec) -> Self {
        let source = spec.pod_source().map(shown).unwrap_or_default();
        let mut pointers = vec![];
        if let Some((manifest, kind)) = spec.manifest.as_ref().and_then(|manifest| Some((manifest, manifest.kind()?))) {
            let groups = kind.of_pods().groups_of(&source).unwrap_or_default();
            pointers
                .extend(groups.iter().map(|found| (manifest.group_name(&found.name).clone(), found.template.clone())));
        }
        Self { spec, source, overlay: spec.pod_template.as_ref().map(|template| template.object()), pointers }
    }

    fn template(&self, group: &GroupName) -> Option<&Value> {
        let pointer = self.pointers.iter().find(|(name, _)| name == group).map(|(_, pointer)| pointer);
        pointer.and_then(|pointer| self.source.pointer(pointer)).or(self.overlay.as_ref())
    }

    /// Returns the annotations of a group's pods, by which Metaflow finds them. The largest are left out if necessary.
    pub fn annotations(&self, group: &GroupName) -> Option<Map<String, Value>> {
        let all = self.template(group)?["metadata"]["annotations"].as_object()?;
        let size = |(key, value): &(&String, &Value)| key.len() + value.as_str().map_or(0, str::len);
        let mut all = Vec::from_iter(all);
        all.sort_by_key(size);
        let mut bytes = 0;
        let shown = all.into_iter().take_while(|annotation| {
            bytes += size(annotation);
            bytes <= MAX_ANNOTATION_BYTES
        });
        Some(shown.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    /// Returns the `spec` of a group's pods. The first container is the member's own.
    pub fn pod_spec(&self, group: &GroupName, each: Resources) -> Value {
        let template = self.template(group);
        let [mut containers, first] = ["containers", "initContainers"].map(|list| {
            let all = template.and_then(|template| template["spec"][list].as_array());
            Vec::from_iter(all.into_iter().flatten().map(summary))
        });
        let MemberContainer { index, name, image } = member_container(self.spec, &self.source, group, &containers);
        let own = match self.spec.manifest {
            Some(_) if containers.is_empty() => None,
            Some(_) => Some(index),
            None => containers.iter().position(|container| container["name"] == MAIN_CONTAINER),
        };
        let mut main = own.map_or_else(|| json!({}), |index| containers.remove(index));
        let requests = json!({
            "cpu": format!("{}m", each.cpu_milli),
            "memory": format!("{}Mi", each.memory_mib),
            "nvidia.com/gpu": (each.gpu_milli > 0).then(|| format!("{}m", each.gpu_milli)),
        });
        if containers.is_empty() || main["resources"].is_null() {
            json_patch::merge(&mut main, &json!({"resources": {"requests": requests}}));
        }
        for (field, default) in [("name", name), ("image", image)] {
            if main[field].is_null() {
                main[field] = json!(default);
            }
        }
        containers.insert(0, main);
        let first = Some(first).filter(|first| !first.is_empty());
        json!({"restartPolicy": "Never", "containers": containers, "initContainers": first})
    }
}

fn summary(container: &Value) -> Value {
    let fields = SHOWN_FIELDS.iter().filter_map(|name| Some(((*name).to_owned(), container.get(name)?.clone())));
    Value::Object(fields.collect())
}
