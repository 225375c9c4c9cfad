//! Makes one workload of what `spark-submit` sends: the driver's Pod, then its Service and its ConfigMap.
//!
//! Only the ConfigMap says how many executors the driver will create, so the Pod waits for it. Then it becomes a
//! SparkApplication, whose executors count in its gang and quota.

mod properties;

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator::handle::Consistency;
use engine::State;
use engine::commands::Command;
use engine::state::Workload;
use protocol::ids::{MAX_NAME, Uid};
use protocol::workload::{
    Companion, CompanionKind, DEFAULT_REQUESTS_ANNOTATION, NativeManifest, SPARK_CONF_VOLUME, SPARK_SUBMIT_ANNOTATION,
    SpecError, WorkloadSpec,
};
use serde_json::{Value, json};

use super::call::Call;
use super::document::parse_yaml;
use super::object::name_of;
use crate::errors::ApiError;
use crate::objects::without_status;
use crate::workloads::{admit, ignore_state, submit};

const PROPERTIES_KEY: &str = "spark.properties";
/// The volume with the file of `spark.kubernetes.executor.podTemplateFile`, and its key there.
const TEMPLATE_VOLUME: &str = "pod-template-volume";
const TEMPLATE_KEY: &str = "podspec-configmap-key";
/// Spark's number of executors if no property has it. The operator's is 1.
const DEFAULT_EXECUTORS: &str = "2";
/// The length of what Spark adds to the name of an application for its driver.
const GENERATED_SUFFIX: usize = 24;

type Properties = BTreeMap<String, String>;

/// Completes the driver with this UID if all its objects are stored. Returns warnings. Each of their writes calls it,
/// so their order does not matter, and a repeated request finishes what an interrupted one has begun.
pub async fn complete(call: &Call, uid: Uid) -> Result<Vec<String>, ApiError> {
    if call.dry_run.is_on() {
        return Ok(vec![]);
    }
    let namespace = call.namespace.clone();
    let tenant = call.api.tenant();
    let found = call.api.read_aside(Consistency::Linearizable, move |view| {
        let driver = view.state.waiting_driver(uid).filter(|driver| {
            Some(&driver.key.namespace) == namespace.as_ref()
                && tenant.as_ref().is_none_or(|tenant| tenant.sees(view.state, driver))
        })?;
        Some((driver.key.clone(), application(view.state, driver)?))
    });
    let Some((key, spec)) = found.await? else { return Ok(vec![]) };
    let invalid = |faults: Vec<SpecError>| ApiError::Invalid {
        kind: "Pod",
        name: key.name.to_string(),
        faults: faults.into_iter().map(in_own_terms).collect(),
    };
    let entry = Box::new(without_status(&key, uid, &spec.map_err(|fault| invalid(vec![fault]))?).into());
    let (entry, ..) = admit(&call.api, entry, key.namespace.clone()).await.map_err(|error| match error {
        ApiError::Invalid { faults, .. } => invalid(faults),
        other => other,
    })?;
    let command = Command::CompleteDriver { key, uid, application: Arc::new(entry.workload.spec) };
    submit(&call.api, call.dry_run, &command, ignore_state).await?;
    Ok(entry.warnings)
}

/// Checks the length of a driver's name, which its user has not written.
pub fn check_name(pod: &Value) -> Result<(), SpecError> {
    if pod["metadata"]["labels"]["spark-role"] != "driver" || name_of(pod).len() <= MAX_NAME {
        return Ok(());
    }
    let problem = format!(
        "it has more than {MAX_NAME} characters: shorten --name to {}, or set spark.kubernetes.driver.pod.name",
        MAX_NAME - GENERATED_SUFFIX
    );
    Err(SpecError { field: "metadata.name".into(), problem })
}

/// Names a field of the application as the user of `spark-submit` knows it.
fn in_own_terms(fault: SpecError) -> SpecError {
    let field = fault.field.replace("spec.manifest.spec.sparkConf", PROPERTIES_KEY);
    SpecError { field: field.replace("spec.manifest.spec.driver.template.", ""), ..fault }
}

/// Returns the whole application of a driver, or `None` if an object is still missing.
fn application(state: &State, driver: &Workload) -> Option<Result<WorkloadSpec, SpecError>> {
    let stored = |kind, name: &str| -> Option<Companion> {
        let object = state.objects.get(kind, &driver.key.namespace, name)?;
        object.pool.as_ref().is_none_or(|pool| *pool == driver.pool).then(|| object.written.companion.clone())
    };
    let conf = stored(CompanionKind::ConfigMap, driver.spec.awaited_spark_properties()?)?;
    let mut properties = properties::parse(conf.object()?["data"][PROPERTIES_KEY].as_str().unwrap_or_default());
    let Some(host) = properties.get("spark.driver.host") else {
        let problem = "spark.driver.host is missing: create drivers with `spark-submit --deploy-mode cluster`";
        return Some(Err(SpecError { field: PROPERTIES_KEY.into(), problem: problem.into() }));
    };
    let service = stored(CompanionKind::Service, host.split('.').next()?)?;
    let service = with_pod_labels_only(service);
    let mut pod = driver.spec.manifest.as_ref()?.object();
    let executor = match take_volume(&mut pod, TEMPLATE_VOLUME) {
        Some(name) => match executor_template(&stored(CompanionKind::ConfigMap, &name)?, &properties) {
            Ok(template) => json!({"template": template}),
            Err(fault) => return Some(Err(fault)),
        },
        None => json!({}),
    };
    properties.retain(|name, _| !name.ends_with(".podTemplateFile") && !name.ends_with(".podTemplateContainerName"));
    if properties.get("spark.dynamicAllocation.enabled").is_none_or(|text| !text.trim().eq_ignore_ascii_case("true")) {
        properties.entry("spark.executor.instances".into()).or_insert_with(|| DEFAULT_EXECUTORS.into());
    }
    let manifest = manifest(driver, pod, executor, &properties);
    let objects = driver.spec.objects.iter().cloned().chain([conf, service]).collect();
    Some(Ok(WorkloadSpec { manifest: Some(NativeManifest::new(&manifest)), objects, ..(*driver.spec).clone() }))
}

fn manifest(driver: &Workload, mut pod: Value, executor: Value, properties: &Properties) -> Value {
    let is_spark = |container: &Value| {
        container["volumeMounts"].as_array().into_iter().flatten().any(|mount| mount["name"] == SPARK_CONF_VOLUME)
    };
    move_to_front(&mut pod, is_spark);
    if let Some(Value::Object(annotations)) = pod["metadata"].get_mut("annotations") {
        annotations.remove(DEFAULT_REQUESTS_ANNOTATION);
    }
    let container = &pod["spec"]["containers"][0];
    let arguments = container["args"].as_array().into_iter().flatten();
    let main = arguments.skip_while(|word| **word != "--class").nth(2).cloned();
    let language = match properties.get("spark.kubernetes.resource.type").map(String::as_str) {
        Some("python") => "Python",
        Some("r") => "R",
        _ => "Scala",
    };
    json!({
        "apiVersion": "sparkoperator.k8s.io/v1beta2",
        "kind": "SparkApplication",
        "metadata": {"name": driver.key.name, "annotations": {SPARK_SUBMIT_ANNOTATION: "true"}},
        "spec": {
            "type": language,
            "mode": "cluster",
            "image": properties.get("spark.kubernetes.executor.container.image").map_or_else(|| container["image"].clone(), |image| json!(image)),
            "mainApplicationFile": main.unwrap_or_else(|| json!("spark-internal")),
            "sparkConf": properties,
            "driver": {"template": template_of(&pod)},
            "executor": executor,
        },
    })
}

/// Returns the template of a pod, without the labels and annotations that are about the whole workload.
fn template_of(pod: &Value) -> Value {
    let mut metadata = protocol::workload::without_server(&pod["metadata"]);
    for map in metadata.values_mut().filter_map(Value::as_object_mut) {
        map.retain(|key, _| !is_of_workload(key));
    }
    json!({"metadata": metadata, "spec": pod.get("spec").unwrap_or(&json!({}))})
}

fn is_of_workload(key: &str) -> bool {
    key.starts_with("tidewater.dev/") || key.starts_with("kueue.x-k8s.io/")
}

/// Spark selects its driver by all labels, also by those that its template loses.
fn with_pod_labels_only(service: Companion) -> Companion {
    let mut object = service.object().unwrap_or_default();
    if let Some(Value::Object(selector)) = object.pointer_mut("/spec/selector") {
        selector.retain(|key, _| !is_of_workload(key));
    }
    Companion::new(&object).unwrap_or(service)
}

fn executor_template(config_map: &Companion, properties: &Properties) -> Result<Value, SpecError> {
    let object = config_map.object().unwrap_or_default();
    let pod = parse_yaml(object["data"][TEMPLATE_KEY].as_str().unwrap_or_default().as_bytes());
    let mut pod = pod.map_err(|error| SpecError {
        field: "spark.kubernetes.executor.podTemplateFile".into(),
        problem: error.to_string(),
    })?;
    if let Some(name) = properties.get("spark.kubernetes.executor.podTemplateContainerName") {
        move_to_front(&mut pod, |container| container["name"] == *name);
    }
    Ok(template_of(&pod))
}

/// Makes Spark's own container the first of a pod.
fn move_to_front(pod: &mut Value, is_spark: impl Fn(&Value) -> bool) {
    if let Some(Value::Array(containers)) = pod.pointer_mut("/spec/containers")
        && let Some(index) = containers.iter().position(is_spark)
    {
        containers[..=index].rotate_right(1);
    }
}

/// Removes a volume from a pod, and returns the name of its ConfigMap.
fn take_volume(pod: &mut Value, volume: &str) -> Option<String> {
    let volumes = pod.pointer_mut("/spec/volumes")?.as_array_mut()?;
    let index = volumes.iter().position(|own| own["name"] == volume && own["configMap"]["name"].is_string())?;
    let name = volumes.remove(index)["configMap"]["name"].as_str().map(str::to_owned);
    for container in pod["spec"]["containers"].as_array_mut().into_iter().flatten() {
        if let Some(Value::Array(mounts)) = container.get_mut("volumeMounts") {
            mounts.retain(|mount| mount["name"] != volume);
        }
    }
    name
}
