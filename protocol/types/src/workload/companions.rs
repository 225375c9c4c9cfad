//! ConfigMaps, Services, ResourceClaimTemplates, ComputeDomains and training runtimes that come with a workload. They are
//! created with each attempt, and deleted with it.
//!
//! A sweep has thousands of jobs with the same ConfigMap. So the replicated state keeps each content once, and a
//! stored specification has only its digest.

use std::collections::BTreeSet;
use std::sync::Arc;

use record::Record;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};

use super::{WorkloadSpec, without_server};
use crate::kinds::RUNTIME_API;
use crate::kubernetes::is_dns_name;

/// The most objects that come with one workload.
pub const MAX_COMPANIONS: usize = 32;
/// Their largest size together, in bytes of JSON. They must fit into the record of an attempt, with the manifest.
pub const MAX_COMPANION_BYTES: usize = 256 * 1024;
/// Why a workload that finishes can't have a Service of another type.
pub const ONLY_CLUSTER_IP: &str = "a job that finishes may have only Services of the type ClusterIP";
/// The version in which claim templates are stored and created.
const CLAIM_API: &str = "resource.k8s.io/v1";
/// The version of NVIDIA's ComputeDomains.
pub const COMPUTE_DOMAIN_API: &str = "resource.nvidia.com/v1beta1";
/// The field of a ComputeDomain with the name of the claim template that its controller creates.
pub const CHANNEL_TEMPLATE: &str = "/spec/channel/resourceClaimTemplate/name";

/// Returns true if a Service of this type can be reached from outside its cluster.
pub fn is_exposed(service_type: &str) -> bool {
    !matches!(service_type, "" | "ClusterIP")
}

/// The kind of an object that comes with a manifest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Record)]
pub enum CompanionKind {
    /// A ConfigMap.
    ConfigMap,
    /// A Service.
    Service,
    /// A ResourceClaimTemplate.
    #[n(2, level = 7)]
    ResourceClaimTemplate,
    /// The runtime of a TrainJob, with or without a namespace.
    #[n(3, level = 7)]
    #[serde(alias = "ClusterTrainingRuntime")]
    TrainingRuntime,
    /// NVIDIA's object that lets the GPUs of several nodes share memory.
    #[n(4, level = 7)]
    ComputeDomain,
}

/// An object that comes with a manifest. It is written as the Kubernetes object itself, or as `kind`, `name` and
/// `digest` if its content is stored.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Companion {
    /// Its kind.
    pub kind: CompanionKind,
    /// Its name in the manifest.
    pub name: String,
    /// The SHA-256 of its content. It is empty until a server has computed it.
    pub digest: String,
    /// The object as JSON. `None` if the replicated state has it.
    pub content: Option<Arc<String>>,
}

impl Companion {
    /// Reads a Kubernetes object, without what an API server wrote.
    ///
    /// # Errors
    /// It can't come with a workload. The message says why.
    pub fn new(object: &Value) -> Result<Self, String> {
        let kind = CompanionKind::deserialize(&object["kind"]).map_err(
            |_| "its kind must be ConfigMap, Service, ResourceClaimTemplate, ComputeDomain or TrainingRuntime",
        )?;
        let name = object["metadata"]["name"].as_str().or(object["name"].as_str()).filter(|name| is_dns_name(name));
        let name = name.ok_or("it needs a name of a-z, 0-9, '-' and '.'")?.to_owned();
        if let Some(digest) = object["digest"].as_str() {
            return Ok(Self { kind, name, digest: digest.to_owned(), content: None });
        }
        let mut content = object.clone();
        content["metadata"] = Value::Object(without_server(&object["metadata"]));
        (content["metadata"]["name"], content["apiVersion"]) = (json!(name), json!("v1"));
        if let Some(fields) = content.as_object_mut() {
            fields.remove("status");
        }
        if kind == CompanionKind::ResourceClaimTemplate {
            match object["apiVersion"].as_str() {
                None | Some(CLAIM_API | "resource.k8s.io/v1beta2") => {}
                Some("resource.k8s.io/v1beta1") => nest_exact_requests(&mut content),
                Some(_) => return Err(format!("its apiVersion is not supported: write it for {CLAIM_API}")),
            }
            content["apiVersion"] = json!(CLAIM_API);
        } else if kind == CompanionKind::ComputeDomain {
            if object["apiVersion"].as_str().is_some_and(|version| version != COMPUTE_DOMAIN_API) {
                return Err(format!("its apiVersion is not supported: write it for {COMPUTE_DOMAIN_API}"));
            }
            if !object.pointer(CHANNEL_TEMPLATE).and_then(Value::as_str).is_some_and(is_dns_name) {
                return Err("it needs a spec.channel.resourceClaimTemplate.name of a-z, 0-9, '-' and '.'".into());
            }
            content["apiVersion"] = json!(COMPUTE_DOMAIN_API);
        } else if kind == CompanionKind::TrainingRuntime {
            (content["apiVersion"], content["kind"]) = (json!(RUNTIME_API), json!(kind));
        } else if let Some(spec) = content.get_mut("spec").and_then(Value::as_object_mut) {
            if spec.get("externalIPs").is_some_and(|all| !all.is_null()) {
                return Err("a Service with externalIPs could take over the traffic of others".into());
            }
            // An exported Service has the address that it got in its cluster.
            spec.retain(|field, value| field != "clusterIPs" && (field != "clusterIP" || value == "None"));
        }
        Ok(Self { kind, name, digest: String::new(), content: Some(Arc::new(content.to_string())) })
    }

    /// Returns true for a ResourceClaimTemplate, and for a ComputeDomain, from which its controller creates one.
    pub fn is_claim_template(&self) -> bool {
        matches!(self.kind, CompanionKind::ResourceClaimTemplate | CompanionKind::ComputeDomain)
    }

    /// Returns the name by which pods claim its devices, if it is a claim template.
    pub fn template_name(&self) -> Option<String> {
        match self.kind {
            CompanionKind::ResourceClaimTemplate => Some(self.name.clone()),
            CompanionKind::ComputeDomain => Some(self.object()?.pointer(CHANNEL_TEMPLATE)?.as_str()?.to_owned()),
            _ => None,
        }
    }

    /// Returns true if the gang of its workload depends on its content.
    pub fn shapes_gang(&self) -> bool {
        self.is_claim_template() || self.kind == CompanionKind::TrainingRuntime
    }

    /// Returns the type of a Service, unless that is `ClusterIP`.
    pub fn exposed_as(&self) -> Option<String> {
        let service = (self.kind == CompanionKind::Service).then(|| self.object()).flatten()?;
        service["spec"]["type"].as_str().filter(|kind| is_exposed(kind)).map(str::to_owned)
    }

    /// Returns the Kubernetes object, or `None` if only the replicated state has it.
    pub fn object(&self) -> Option<Value> {
        serde_json::from_str(self.content.as_ref()?).ok()
    }
}

/// Converts the requests of a `v1beta1` claim template, whose fields later moved into `exactly`.
fn nest_exact_requests(template: &mut Value) {
    let requests = template.pointer_mut("/spec/spec/devices/requests").and_then(Value::as_array_mut);
    for request in requests.into_iter().flatten().filter(|request| request["firstAvailable"].is_null()) {
        let Some(fields) = request.as_object_mut() else { continue };
        let name = fields.remove("name");
        *request = json!({"name": name, "exactly": fields});
    }
}

impl Serialize for Companion {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let reference = || json!({"kind": self.kind, "name": self.name, "digest": self.digest});
        self.object().unwrap_or_else(reference).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Companion {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(&Value::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

/// Returns the error for objects of this size together, if they are too large.
pub fn companions_too_large(bytes: usize) -> Option<String> {
    (bytes > MAX_COMPANION_BYTES).then(|| {
        format!(
            "its ConfigMaps and Services have {bytes} bytes, and may have {MAX_COMPANION_BYTES}: create the large ones in the \
             clusters, and leave them out here"
        )
    })
}

impl WorkloadSpec {
    /// Returns true if a ComputeDomain comes with it.
    pub fn has_compute_domain(&self) -> bool {
        self.objects.iter().any(|object| object.kind == CompanionKind::ComputeDomain)
    }

    pub(super) fn check_companions(&self, bad: &mut impl FnMut(String, String)) {
        let (all, field) = (&self.objects, || "spec.objects".to_owned());
        let are_of_template = self.pod_template.is_some() && all.iter().all(Companion::is_claim_template);
        if !all.is_empty() && self.manifest.is_none() && !are_of_template {
            bad(field(), "only a manifest can refer to them: set spec.manifest, or leave them out".into());
        }
        if all.len() > MAX_COMPANIONS {
            return bad(
                field(),
                format!("{} ConfigMaps, Services and claim templates; at most {MAX_COMPANIONS} are allowed", all.len()),
            );
        }
        if let Some(problem) =
            companions_too_large(all.iter().flat_map(|one| &one.content).map(|text| text.len()).sum())
        {
            bad(field(), problem);
        }
        if let Some(index) = all.iter().position(|object| !self.is_serving() && object.exposed_as().is_some()) {
            bad(format!("spec.objects[{index}]"), ONLY_CLUSTER_IP.into());
        }
        let mut names = BTreeSet::new();
        for (index, object) in all.iter().enumerate().filter(|(_, object)| !names.insert((object.kind, &object.name))) {
            bad(format!("spec.objects[{index}]"), format!("{} is listed twice: once is enough", object.name));
        }
    }
}
