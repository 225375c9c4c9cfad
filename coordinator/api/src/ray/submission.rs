//! `POST /api/jobs/`: makes a workload of a job.

use std::collections::BTreeMap;

use axum::Json;
use manifest::Entry;
use protocol::api::{API_VERSION, Metadata, WorkloadObject};
use protocol::resources::{Cpu, Gpus, Memory};
use protocol::workload::{MAX_RAY_ID, MAX_TEXT, RayJobSpec};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::shape::Shape;
use super::{Address, jobs, packages, quoted};
use crate::Api;
use crate::body::RequestBody;
use crate::dry_run::DryRun;
use crate::errors::ApiError;
use crate::workloads::create_one;

/// The characters of an ID besides letters and digits. The client puts IDs into paths without escaping them.
const ID_PUNCTUATION: &str = "_-.:+@=";
/// The most cores, GPUs or units of a custom resource that an entrypoint can ask for.
const MAX_AMOUNT: f64 = 1e6;

/// Ray's `JobSubmitRequest`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Submission {
    entrypoint: String,
    submission_id: Option<String>,
    /// The older name of `submission_id`.
    job_id: Option<String>,
    runtime_env: Option<Map<String, Value>>,
    metadata: Option<BTreeMap<String, String>>,
    entrypoint_num_cpus: Option<f64>,
    entrypoint_num_gpus: Option<f64>,
    entrypoint_memory: Option<u64>,
    entrypoint_resources: Option<BTreeMap<String, f64>>,
}

pub(super) async fn post(
    api: Api,
    address: Address,
    dry_run: DryRun,
    body: RequestBody,
) -> Result<Json<Value>, ApiError> {
    let mut submission: Submission = match body.is_large() {
        true => api.compute(move || body.parse()).await??,
        false => body.parse()?,
    };
    let chosen = submission.submission_id.take().or(submission.job_id.take());
    let is_repeatable = chosen.is_some();
    let id = chosen.unwrap_or_else(|| format!("raysubmit-{}", &uuid::Uuid::new_v4().simple().to_string()[16..]));
    check_id(&id)?;
    let key = jobs::key(&address.namespace, &id);
    api.note_objects([(&key, None)]);
    let job = submission.options(&id)?;
    let packages = job.packages();
    let mut spec = Shape::of(&address.shape, &job.metadata)?.workload(submission.entrypoint, job)?;
    spec.code = Box::pin(packages::join(&api, &key.namespace, &packages)).await?.map(|digest| digest.to_string());
    let workload = WorkloadObject {
        api_version: API_VERSION.into(),
        kind: "Workload".into(),
        metadata: Metadata::named(key.name.clone(), None),
        spec,
        status: None,
    };
    let entry = Box::new(Entry { workload, prefix: None, warnings: vec![] });
    match Box::pin(create_one(&api, entry, address.namespace, None, dry_run)).await {
        Ok(_) => Ok(Json(json!({"job_id": id, "submission_id": id}))),
        Err(ApiError::AlreadyExists(_)) => Err(ApiError::AlreadyExists(format!(
            "submission_id {id} is already used by workload {key}: choose another, or delete that one"
        ))),
        Err(ApiError::Unavailable(cause)) => {
            // The rest of the cause is advice for clients that choose a uid.
            let cause = cause.split(';').next().unwrap_or_default();
            let text = format!("{cause}. Check with `ray job status {id}` before you submit the job again");
            // Proxies repeat a request after status 503, and a job without an ID of its own would then run twice.
            Err(if is_repeatable { ApiError::Unavailable(text) } else { ApiError::Conflict(text) })
        }
        Err(error) => Err(error),
    }
}

fn bad(field: &str, problem: impl std::fmt::Display) -> ApiError {
    ApiError::Malformed(format!("{field}: {problem}"))
}

fn check_id(id: &str) -> Result<(), ApiError> {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || ID_PUNCTUATION.contains(character);
    if id.len() <= MAX_RAY_ID && id.chars().all(is_allowed) && id.contains(|one: char| one.is_ascii_alphanumeric()) {
        return Ok(());
    }
    let expected = format!("write 1 to {MAX_RAY_ID} letters and digits, with any of {ID_PUNCTUATION} among them");
    Err(bad("submission_id", format!("{} is invalid: {expected}", quoted(id))))
}

fn check_size(field: &str, bytes: usize) -> Result<(), ApiError> {
    match bytes > MAX_TEXT {
        true => Err(bad(field, format!("it has {bytes} bytes; at most {MAX_TEXT} are allowed"))),
        false => Ok(()),
    }
}

/// Rounds an amount up to thousandths. Ray takes 0 for no request.
fn thousandths(field: &str, amount: Option<f64>) -> Result<Option<u64>, ApiError> {
    match amount {
        // Ray itself counts in ten thousandths. Rounding to those first keeps 0.007 from becoming 0.008.
        Some(amount @ 0.0..=MAX_AMOUNT) => {
            Ok(Some(((amount * 10_000.0).round() as u64).div_ceil(10)).filter(|amount| *amount > 0))
        }
        Some(_) => Err(bad(field, format!("write a number from 0 to {MAX_AMOUNT}"))),
        None => Ok(None),
    }
}

/// Checks the parts of a runtime environment that Tidewater reads, and the most common mistake. Ray checks the others.
fn check_environment(environment: &Map<String, Value>) -> Result<(), ApiError> {
    let given = |key: &str| environment.get(key).filter(|value| !value.is_null());
    let is_address = |value: &Value| value.as_str().is_some_and(|text| text.contains("://"));
    let remedy = "such as gcs://NAME.zip, because the server can't read your files: `ray job submit` uploads them";
    if given("working_dir").is_some_and(|value| !is_address(value)) {
        return Err(bad("runtime_env.working_dir", format!("it must be an address, {remedy}")));
    }
    if given("py_modules").is_some_and(|value| !value.as_array().is_some_and(|all| all.iter().all(is_address))) {
        return Err(bad("runtime_env.py_modules", format!("it must be a list of addresses, {remedy}")));
    }
    if given("env_vars").is_some_and(|value| !value.as_object().is_some_and(|all| all.values().all(Value::is_string))) {
        return Err(bad("runtime_env.env_vars", "it must map names to strings: put numbers in quotes"));
    }
    Ok(())
}

impl Submission {
    /// Checks the request in its own terms, and takes what its Ray cluster gets besides the entrypoint.
    fn options(&mut self, id: &str) -> Result<RayJobSpec, ApiError> {
        if self.entrypoint.trim().is_empty() {
            return Err(bad("entrypoint", "it is empty: write the command that the job runs"));
        }
        check_size("entrypoint", self.entrypoint.len())?;
        let metadata = self.metadata.take().unwrap_or_default();
        check_size("metadata", metadata.iter().map(|(key, value)| key.len() + value.len()).sum())?;
        let environment = self.runtime_env.take().unwrap_or_default();
        check_environment(&environment)?;
        let runtime_env = (!environment.is_empty()).then(|| Value::from(environment).to_string());
        check_size("runtime_env", runtime_env.as_ref().map_or(0, String::len))?;
        let resources = self.entrypoint_resources.take().unwrap_or_default();
        for (name, amount) in &resources {
            thousandths("entrypoint_resources", Some(*amount))?;
            // Ray would hold the gang for a quarter of an hour, and then fail. It declares those with a colon itself.
            if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-./:".contains(&byte)) {
                let problem = format!("no node would have {}: write letters, digits and _-./", super::quoted(name));
                return Err(bad("entrypoint_resources", problem));
            }
            if ["CPU", "GPU", "memory", "object_store_memory"].contains(&name.as_str()) {
                let remedy = "use entrypoint_num_cpus, entrypoint_num_gpus or entrypoint_memory";
                return Err(bad("entrypoint_resources", format!("{name} is no custom resource: {remedy}")));
            }
        }
        let entrypoint_resources = (!resources.is_empty()).then(|| json!(resources).to_string());
        check_size("entrypoint_resources", entrypoint_resources.as_ref().map_or(0, String::len))?;
        let bytes = self.entrypoint_memory.filter(|bytes| *bytes > 0);
        Ok(RayJobSpec {
            submission_id: Some(id.to_owned()),
            runtime_env,
            metadata,
            entrypoint_cpu: thousandths("entrypoint_num_cpus", self.entrypoint_num_cpus)?.map(Cpu),
            entrypoint_gpus: thousandths("entrypoint_num_gpus", self.entrypoint_num_gpus)?.map(Gpus),
            entrypoint_memory: bytes.map(|bytes| Memory(bytes.div_ceil(1 << 20))),
            entrypoint_resources,
        })
    }
}
