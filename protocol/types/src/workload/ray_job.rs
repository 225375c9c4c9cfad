//! What Ray's Jobs API says about a job besides its entrypoint. Both runtimes hand it to the job's own Ray cluster.

use std::collections::BTreeMap;

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{MAX_TEXT, WorkloadSpec};
use crate::resources::{Cpu, Gpus, Memory};

/// The most uploaded packages of one job.
pub const MAX_RAY_PACKAGES: usize = 10;
/// The longest ID of a job, in bytes.
pub const MAX_RAY_ID: usize = 256;
/// The longest name of a package: that of a file.
const MAX_PACKAGE_NAME: usize = 200;
/// Begins the address of an uploaded package.
const UPLOADED: &str = "gcs://";

/// The options of the job that is submitted to a workload's Ray cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RayJobSpec {
    /// The ID by which Ray's Jobs API knows the workload. That API sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub submission_id: Option<String>,
    /// Ray's runtime environment, as the text of a JSON object. `gcs://NAME` in its `working_dir` and `py_modules`
    /// stands for the file NAME of `spec.code`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runtime_env: Option<String>,
    /// The job's metadata in Ray.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// The cores that Ray reserves for the entrypoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entrypoint_cpu: Option<Cpu>,
    /// The GPUs that Ray reserves for the entrypoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entrypoint_gpus: Option<Gpus>,
    /// The memory that Ray reserves for the entrypoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entrypoint_memory: Option<Memory>,
    /// The custom resources that Ray reserves for the entrypoint, as the text of a JSON object of numbers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entrypoint_resources: Option<String>,
}

/// Returns true if Ray's client may have given this name to a package. Such a name is safe as that of a file.
pub fn is_ray_package(name: &str) -> bool {
    name.len() <= MAX_PACKAGE_NAME
        && name.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-+!".contains(&byte))
        && [".zip", ".whl", ".jar"].iter().any(|ending| name.ends_with(ending))
}

fn object(text: Option<&str>) -> Option<Map<String, Value>> {
    serde_json::from_str(text?).ok()
}

impl RayJobSpec {
    /// Returns the runtime environment.
    pub fn environment(&self) -> Map<String, Value> {
        object(self.runtime_env.as_deref()).unwrap_or_default()
    }

    /// Returns the custom resources of the entrypoint.
    pub fn resources(&self) -> Map<String, Value> {
        object(self.entrypoint_resources.as_deref()).unwrap_or_default()
    }

    /// Returns the names of the uploaded packages that the runtime environment uses, each once.
    pub fn packages(&self) -> Vec<String> {
        let environment = self.environment();
        let lists = ["py_modules", "java_jars"].into_iter().filter_map(|key| environment.get(key)?.as_array());
        let addresses = environment.get("working_dir").into_iter().chain(lists.flatten());
        let mut names =
            Vec::from_iter(addresses.filter_map(|one| Some(one.as_str()?.strip_prefix(UPLOADED)?.to_owned())));
        names.sort();
        names.dedup();
        names
    }

    /// Returns these options as fields of a request to Ray's own Jobs API.
    pub fn request(&self) -> Map<String, Value> {
        let thousandths = |amount: u64| json!(amount as f64 / 1000.0);
        let fields = [
            ("runtime_env", Some(self.environment().into())),
            ("metadata", Some(json!(self.metadata))),
            ("entrypoint_num_cpus", self.entrypoint_cpu.map(|cpu| thousandths(cpu.0))),
            ("entrypoint_num_gpus", self.entrypoint_gpus.map(|gpus| thousandths(gpus.0))),
            ("entrypoint_memory", self.entrypoint_memory.map(|memory| json!(memory.0.saturating_mul(1 << 20)))),
            ("entrypoint_resources", self.entrypoint_resources.as_ref().map(|_| self.resources().into())),
        ];
        fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }
}

impl WorkloadSpec {
    /// Returns `spec.ray.job`.
    pub fn ray_job(&self) -> Option<&RayJobSpec> {
        self.ray.as_ref()?.job.as_deref()
    }

    pub(super) fn check_ray_job(&self, bad: &mut impl FnMut(String, String)) {
        let Some(job) = self.ray_job() else { return };
        let mut bad = |field: &str, problem: String| bad(format!("spec.ray.job.{field}"), problem);
        if job.submission_id.as_ref().is_some_and(|id| id.is_empty() || id.len() > MAX_RAY_ID) {
            bad("submissionId", format!("it must have between 1 and {MAX_RAY_ID} bytes"));
        }
        for (field, text) in [("runtimeEnv", &job.runtime_env), ("entrypointResources", &job.entrypoint_resources)] {
            let Some(text) = text else { continue };
            if text.len() > MAX_TEXT {
                return bad(field, format!("it has {} bytes; at most {MAX_TEXT} are allowed", text.len()));
            }
            if object(Some(text)).is_none() {
                bad(field, "it is not the text of a JSON object".into());
            }
        }
        if !job.resources().values().all(|amount| amount.as_f64().is_some_and(|amount| amount >= 0.0)) {
            bad("entrypointResources", "each amount must be a number that is not negative".into());
        }
        let size: usize = job.metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
        if size > MAX_TEXT {
            bad("metadata", format!("it has {size} bytes; at most {MAX_TEXT} are allowed"));
        }
        let packages = job.packages();
        if packages.len() > MAX_RAY_PACKAGES {
            let count = packages.len();
            bad("runtimeEnv", format!("it uses {count} uploaded packages; at most {MAX_RAY_PACKAGES} are allowed"));
        } else if !packages.iter().all(|name| is_ray_package(name)) {
            bad("runtimeEnv", format!("{UPLOADED} must be followed by the name of a zip file or a wheel"));
        } else if let Some(name) = packages.first().filter(|_| self.code.is_none()) {
            bad("runtimeEnv", format!("{UPLOADED}{name} stands for a file of spec.code, which is not set"));
        }
    }
}
