//! The size of a job's Ray cluster, and its place in the queue. Ray's API has no fields for these, so they come from the
//! address and from the job's metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::str::FromStr;

use protocol::ids::GroupName;
use protocol::pool::PoolPath;
use protocol::resources::{Cpu, Gpus, Memory, Span};
use protocol::sku::Sku;
use protocol::workload::{GroupSpec, HeadSpec, RayJobSpec, RaySpec, RetrySpec, WorkloadSpec};

use super::{RAY_VERSION, quoted};
use crate::errors::ApiError;

/// Begins the keys of metadata that are settings.
const PREFIX: &str = "tidewater.dev/";
const KEYS: &str =
    "workers, cpu, memory, gpus, gpu, head-cpu, head-memory, image, pool, priority, preemptible, retries, time-limit";
/// Begins the resource by which Ray names a node's GPU model.
const ACCELERATOR: &str = "accelerator_type:";
/// The longest value of a setting, in bytes.
const MAX_VALUE: usize = 512;
const DEFAULT_HEAD: HeadSpec = HeadSpec { cpu: Cpu(1_000), memory: Memory(4_096) };
const DEFAULT_WORKER: HeadSpec = HeadSpec { cpu: Cpu(2_000), memory: Memory(4_096) };

/// The settings that a request has.
#[derive(Debug, Default)]
pub(super) struct Shape {
    /// The smallest and the largest number.
    workers: Option<(u32, u32)>,
    cpu: Option<Cpu>,
    memory: Option<Memory>,
    gpus: Option<Gpus>,
    models: Vec<Sku>,
    head_cpu: Option<Cpu>,
    head_memory: Option<Memory>,
    image: Option<String>,
    pool: Option<PoolPath>,
    priority: i32,
    preemptible: Option<bool>,
    retries: u32,
    time_limit: Option<Span>,
}

/// The reason why a setting is refused.
#[derive(Debug, thiserror::Error)]
enum BadSetting {
    #[error("this setting is unknown: write one of {KEYS}")]
    Unknown,
    #[error("its value may have at most {MAX_VALUE} bytes")]
    TooLong,
    #[error("this key is repeated: keep one")]
    Repeated,
    #[error("write {0}")]
    Expected(&'static str),
    #[error(transparent)]
    Invalid(Box<dyn Error>),
}

fn parse<T: FromStr<Err: Into<Box<dyn Error>>>>(value: &str) -> Result<T, BadSetting> {
    value.parse().map_err(|error: T::Err| BadSetting::Invalid(error.into()))
}

fn parse_as<T: FromStr>(value: &str, expected: &'static str) -> Result<T, BadSetting> {
    value.parse().map_err(|_| BadSetting::Expected(expected))
}

impl Shape {
    /// Reads `KEY=VALUE,…` of the address, and then the metadata, which has precedence.
    pub fn of(in_address: &str, metadata: &BTreeMap<String, String>) -> Result<Self, ApiError> {
        let mut shape = Self::default();
        let mut keys = BTreeSet::new();
        for setting in in_address.split(',').filter(|setting| !setting.is_empty()) {
            let (key, value) = setting.split_once('=').unwrap_or((setting, ""));
            let refused = |bad| ApiError::Malformed(format!("{} in the address: {bad}", quoted(setting)));
            if !keys.insert(key) {
                return Err(refused(BadSetting::Repeated));
            }
            shape.set(key, value).map_err(refused)?;
        }
        // One job may do without the workers that a shared address describes.
        if metadata.get(&format!("{PREFIX}workers")).is_some_and(|count| count == "0") {
            shape = Self { cpu: None, memory: None, gpus: None, models: vec![], ..shape };
        }
        for (full_key, value) in metadata {
            let Some(key) = full_key.strip_prefix(PREFIX) else { continue };
            let refused = |bad| ApiError::Malformed(format!("metadata[{}]: {bad}", quoted(full_key)));
            shape.set(key, value).map_err(refused)?;
        }
        Ok(shape)
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), BadSetting> {
        if value.len() > MAX_VALUE {
            return Err(BadSetting::TooLong);
        }
        match key {
            "workers" => {
                let (min, max) = value.split_once('-').unwrap_or((value, value));
                let expected = "a number such as 4, or a range such as 2-8";
                let (min, max) = (parse_as(min, expected)?, parse_as(max, expected)?);
                if min == 0 && max > 0 {
                    return Err(BadSetting::Expected("a range that begins at 1 or more"));
                }
                self.workers = Some((min, max));
            }
            "cpu" => self.cpu = Some(parse(value)?),
            "memory" => self.memory = Some(parse(value)?),
            "gpus" => self.gpus = Some(parse(value)?),
            "gpu" => self.models = value.split(['+', ',']).map(parse).collect::<Result<_, _>>()?,
            "head-cpu" => self.head_cpu = Some(parse(value)?),
            "head-memory" => self.head_memory = Some(parse(value)?),
            "image" if value.is_empty() => return Err(BadSetting::Expected("the name of an image")),
            "image" => self.image = Some(value.to_owned()),
            "pool" => self.pool = Some(parse(value)?),
            "priority" => self.priority = parse_as(value, "a whole number")?,
            "preemptible" => self.preemptible = Some(parse_as(value, "true or false")?),
            "retries" => self.retries = parse_as(value, "a number of retries, such as 3")?,
            "time-limit" => self.time_limit = Some(parse(value)?),
            _ => return Err(BadSetting::Unknown),
        }
        Ok(())
    }

    /// Returns the workload of a job. Workers whose size is not stated are large enough for its entrypoint.
    pub fn workload(self, entrypoint: String, job: RayJobSpec) -> Result<WorkloadSpec, ApiError> {
        let cpu = job.entrypoint_cpu.unwrap_or_default();
        let memory = job.entrypoint_memory.unwrap_or_default();
        let gpus = job.entrypoint_gpus.unwrap_or_default();
        let head = HeadSpec {
            cpu: self.head_cpu.unwrap_or(DEFAULT_HEAD.cpu),
            memory: self.head_memory.unwrap_or(DEFAULT_HEAD.memory),
        };
        let (min, max) = self.workers.unwrap_or((1, 1));
        let least_gpus = gpus.0.div_ceil(1_000).max(u64::from(!self.models.is_empty()));
        let workers = GroupSpec {
            name: GroupName::new("workers")?,
            count: (min == max).then_some(min),
            min: (min != max).then_some(min),
            max: (min != max).then_some(max),
            cpu: self.cpu.unwrap_or(DEFAULT_WORKER.cpu.max(cpu)),
            memory: self.memory.unwrap_or(DEFAULT_WORKER.memory.max(memory)),
            gpus: self.gpus.unwrap_or(Gpus(least_gpus * 1_000)),
            gpu: self.models,
        };
        let wants_gpus = self.gpus.is_some_and(|gpus| gpus.0 > 0) || !workers.gpu.is_empty();
        let workers = Vec::from_iter(((min, max) != (0, 0)).then_some(workers));
        if workers.is_empty() && wants_gpus {
            return Err(ApiError::Malformed("only workers have GPUs: set workers to at least 1".into()));
        }
        if workers.is_empty() && (self.cpu.is_some() || self.memory.is_some()) {
            let problem = "cpu and memory are the size of a worker, and there is none: set head-cpu and head-memory";
            return Err(ApiError::Malformed(problem.into()));
        }
        // Ray would hold the gang for a quarter of an hour, and then fail.
        let accelerator = job.resources().into_iter().map(|(name, _)| name).find(|name| name.starts_with(ACCELERATOR));
        if let Some(name) = accelerator.filter(|_| workers.iter().all(|each| each.gpus.0 == 0)) {
            let problem = format!("entrypoint_resources: only workers with GPUs have {}: set gpu", quoted(&name));
            return Err(ApiError::Malformed(problem));
        }
        // Ray counts whole cores and devices.
        let whole = |thousandths: u64| thousandths.div_ceil(1_000).saturating_mul(1_000);
        let nodes = workers.iter().map(|each| (each.cpu, each.memory, each.gpus));
        let mut nodes = nodes.chain([(head.cpu, head.memory, Gpus(0))]);
        if !nodes.any(|has| cpu.0 <= whole(has.0.0) && memory <= has.1 && gpus.0 <= whole(has.2.0)) {
            return Err(ApiError::Malformed(format!(
                "the entrypoint needs {cpu} cores, {memory} of memory and {gpus} GPUs, which no node of its Ray cluster \
                 has: raise workers, cpu, memory or gpus"
            )));
        }
        let image = self.image.unwrap_or_else(|| format!("rayproject/ray:{RAY_VERSION}"));
        let ray = RaySpec { entrypoint, image: Some(image), head, workers, job: Some(Box::new(job)) };
        Ok(WorkloadSpec {
            ray: Some(Box::new(ray)),
            pool: self.pool,
            priority: self.priority,
            preemptible: self.preemptible.map(Into::into).unwrap_or_default(),
            retries: RetrySpec { limit: self.retries, ..RetrySpec::default() },
            time_limit: self.time_limit,
            ..WorkloadSpec::default()
        })
    }
}
