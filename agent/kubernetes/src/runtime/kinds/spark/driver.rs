//! Lays out an application for clusters without the Spark operator: the driver's pod, its
//! properties and the Service through which executors reach it, as `spark-submit` creates them in
//! cluster mode. The driver creates its executors from the template beside its properties.
//!
//! The pod is created last, so that it never waits for its properties. Two things differ from
//! `spark-submit`. The properties are in a folder of their own, so that the image's
//! `/opt/spark/conf` stays in effect. And executors get no copy of that folder, because nothing
//! would ensure its deletion.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::application::{Application, EXECUTOR_CONTAINER, Language, SparkResources};
use super::conf;
use super::defaults::defaults;
use crate::kube::labels::{ATTEMPT, GROUP};
use crate::runtime::layout::error::ManifestError;
use crate::runtime::layout::input::Layout;
use crate::runtime::objects::fields::{Access, Volume, field_variable, literal, variable};
use crate::runtime::objects::kind::{Kind, Manifest};

/// The folder with the properties and the executors' template in the driver's pod.
const FOLDER: &str = "/etc/tidewater/spark";
const PROPERTIES: &str = "spark.properties";
const EXECUTOR: &str = "executor.yaml";
/// The folder for temporary data of drivers and executors, an empty volume of each pod.
const SCRATCH: &str = "/var/data/spark";
/// The ports that `spark-submit` defines: two through which executors reach the driver, and that of
/// Spark's UI.
const PORTS: [(&str, u16); 3] = [("driver-rpc-port", 7078), ("blockmanager", 7079), ("spark-ui", 4040)];

/// Returns the objects that stand for a translated application with this `spec`, in the order in which they are created.
pub(crate) fn objects(layout: &Layout<'_>, spec: &Value) -> Result<Vec<Manifest>, ManifestError> {
    let application = &Application::new(layout)?;
    conf::check(&application.spec.conf).map_err(|error| ManifestError::Hook(error.into()))?;
    let executor = &spec["executor"]["template"];
    let service = format!("{}-driver-svc", application.name);
    let mut pod = driver_pod(application, &spec["driver"]["template"]);
    let properties = with_properties(layout, &application.name, &mut pod, &properties(application, &service), executor);
    let source = json!({"emptyDir": {}});
    Volume { name: "spark-local-dir-1", source, path: SCRATCH, access: Access::Write }.mount(&mut pod);
    Ok(vec![
        properties,
        Manifest { kind: Kind::Service, name: service.clone(), object: driver_service(layout, &service) },
        Manifest { kind: Kind::Pod, name: application.driver_pod(), object: pod },
    ])
}

/// Returns the ConfigMap with a driver's properties and the template of its executors, and mounts it in its pod.
pub(super) fn with_properties(
    layout: &Layout<'_>,
    name: &str,
    pod: &mut Value,
    properties: &BTreeMap<String, String>,
    executor: &Value,
) -> Manifest {
    let source = json!({"configMap": {"name": name}});
    Volume { name: "spark-conf", source, path: FOLDER, access: Access::Read }.mount(pod);
    let properties = conf::to_file(properties.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    layout.config_map(name, json!({PROPERTIES: properties, EXECUTOR: pod_template(executor)}))
}

/// Returns the path of these properties in the pod.
pub(super) fn properties_file() -> String {
    format!("{FOLDER}/{PROPERTIES}")
}

/// Returns the properties with which a driver creates its executors from that template.
pub(super) fn executor_properties(application: &str, container: &str) -> [(&'static str, String); 4] {
    [
        ("spark.kubernetes.executor.podNamePrefix", application.to_owned()),
        ("spark.kubernetes.executor.podTemplateFile", format!("{FOLDER}/{EXECUTOR}")),
        ("spark.kubernetes.executor.podTemplateContainerName", container.to_owned()),
        ("spark.kubernetes.executor.disableConfigMap", "true".to_owned()),
    ]
}

/// Returns a headless Service, whose host name resolves to the driver's address.
fn driver_service(layout: &Layout<'_>, name: &str) -> Value {
    let ports = PORTS.map(|(name, port)| json!({"name": name, "port": port, "targetPort": port}));
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": layout.metadata(name, layout.labels()),
        "spec": {
            "clusterIP": "None",
            "selector": {ATTEMPT: layout.order.attempt.to_string(), GROUP: "driver"},
            "ports": ports,
        },
    })
}

/// Returns the variables that `spark-submit` gives a driver.
pub(super) fn driver_variables(layout: &Layout<'_>) -> Vec<Value> {
    vec![
        variable("SPARK_APPLICATION_ID", &application_id(layout)),
        variable("SPARK_LOCAL_DIRS", SCRATCH),
        field_variable("SPARK_DRIVER_BIND_ADDRESS", "status.podIP"),
    ]
}

fn driver_pod(application: &Application<'_>, template: &Value) -> Value {
    let spec = application.spec;
    let mut pod = application.layout.pod_from_template(&application.driver_pod(), template).object;
    let mut arguments = vec![json!("driver"), json!("--properties-file"), json!(properties_file())];
    let class = match Language::from_file_name(&spec.main) {
        Language::Python => Some("org.apache.spark.deploy.PythonRunner"),
        Language::R => Some("org.apache.spark.deploy.RRunner"),
        // Without a class, the manifest of the jar names it.
        Language::Java => spec.class.as_deref(),
    };
    if let Some(class) = class {
        arguments.extend([json!("--class"), json!(class)]);
    }
    arguments.push(json!(literal(&application.main())));
    arguments.extend(application.arguments());
    let container = &mut pod["spec"]["containers"][0];
    container["args"] = json!(arguments);
    container["ports"] = json!(PORTS.map(|(name, port)| json!({"name": name, "containerPort": port})));
    conf::apply(&spec.conf, &mut pod);
    pod
}

/// Returns a template as a YAML file. JSON is valid YAML.
fn pod_template(template: &Value) -> String {
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod"});
    pod["metadata"] = template["metadata"].clone();
    pod["spec"] = template["spec"].clone();
    pod.to_string()
}

/// Returns Spark's id of the application, which is also the value of a label.
fn application_id(layout: &Layout<'_>) -> String {
    format!("spark-{}", layout.order.attempt)
}

/// Returns the user's properties, with Tidewater's own for addresses and resources of the driver
/// and its executors.
fn properties(application: &Application<'_>, service: &str) -> BTreeMap<String, String> {
    let Application { layout, spec, image, name, .. } = application;
    let driver = SparkResources::for_group(application, application.driver);
    let executor = SparkResources::for_group(application, application.executors);
    let language = Language::from_file_name(&spec.main);
    let mut own: Vec<(&str, String)> = vec![
        // Drivers in a cluster do not use this address: they know their API server.
        ("spark.master", "k8s://https://kubernetes.default.svc".to_owned()),
        ("spark.submit.deployMode", "cluster".to_owned()),
        ("spark.kubernetes.submitInDriver", "true".to_owned()),
        ("spark.app.id", application_id(layout)),
        ("spark.kubernetes.namespace", layout.namespace().to_owned()),
        ("spark.kubernetes.driver.pod.name", application.driver_pod()),
        ("spark.driver.host", format!("{service}.{}.svc", layout.namespace())),
        ("spark.driver.port", PORTS[0].1.to_string()),
        ("spark.driver.blockManager.port", PORTS[1].1.to_string()),
        ("spark.driver.cores", driver.cores.to_string()),
        ("spark.driver.memory", driver.heap),
        ("spark.driver.memoryOverhead", driver.overhead),
        ("spark.kubernetes.container.image", (*image).to_owned()),
        ("spark.kubernetes.executor.request.cores", executor.cpu.clone()),
        ("spark.kubernetes.executor.limit.cores", executor.cpu),
        ("spark.executor.instances", application.executors.members().to_string()),
        ("spark.executor.cores", executor.cores.to_string()),
        ("spark.executor.memory", executor.heap),
        ("spark.executor.memoryOverhead", executor.overhead),
    ];
    own.extend(executor_properties(name, EXECUTOR_CONTAINER));
    own.push((
        "spark.kubernetes.resource.type",
        match language {
            Language::Python => "python",
            Language::R => "r",
            Language::Java => "java",
        }
        .to_owned(),
    ));
    if let Some(policy) = layout.settings.pull_policy {
        own.push(("spark.kubernetes.container.image.pullPolicy", policy.as_str().to_owned()));
    }
    if language == Language::Java {
        // Executors load the application's classes from the driver.
        let others = spec.conf.get("spark.jars").filter(|jars| !jars.is_empty());
        let jars = others.cloned().into_iter().chain([application.main()]).collect::<Vec<_>>();
        own.push(("spark.jars", jars.join(",")));
    }
    let mut all = spec.conf.clone();
    for (name, value) in defaults(&layout.order.spec) {
        all.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    }
    all.entry("spark.app.name".to_owned()).or_insert_with(|| layout.order.key.name.to_string());
    all.extend(own.into_iter().map(|(key, value)| (key.to_owned(), value)));
    all
}
