//! Names a submitted object, and lists the names that its operator derives from that.

use protocol::control::LaunchOrder;
use protocol::workload::{Framework, NativeManifest, check_name_of_kind};
use serde_json::{Value, json};

use super::super::super::kinds::{Kind, Manifest};
use super::super::batch::MAX_JOB_NAME;
use super::super::layout::Layout;
use super::super::names::name;
use super::super::spark::MAX_APPLICATION_NAME;
use super::task::job_index;

/// The labels of a pod with the name of its Job.
pub(super) const JOB_NAME: [&str; 2] = ["job-name", "batch.kubernetes.io/job-name"];
/// The labels of a pod with the name of its SparkApplication.
const APPLICATION_NAME: [&str; 2] = ["sparkoperator.k8s.io/app-name", "spark-app-name"];
/// The metadata of a Ray cluster's own Service.
const HEAD_SERVICE: &str = "/spec/rayClusterSpec/headGroupSpec/headService/metadata";
/// The Spark property with the name of the driver's pod.
pub(super) const DRIVER_POD_PROPERTY: &str = "spark.kubernetes.driver.pod.name";
/// The fields that name other objects, as the pointer of a map and a key.
const FIXED_NAMES: [(&str, &str); 4] = [
    (HEAD_SERVICE, "name"),
    ("/spec/driver", "podName"),
    ("/spec/sparkConf", DRIVER_POD_PROPERTY),
    ("/spec/sparkConf", "spark.kubernetes.executor.podNamePrefix"),
];

/// Returns the name that a submitted object gets unless it is taken. `None` for a manifest that was submitted below
/// feature level 7, or by `spark-submit`.
pub(in crate::runtime) fn preferred_name(order: &LaunchOrder) -> Option<String> {
    // A driver that outlives its attempt must not keep the next one from starting, and nothing relies on its name.
    let policy = order.spec.run_policy().filter(|_| !order.spec.is_from_spark_submit());
    let kind =
        order.spec.manifest.as_ref()?.kind().filter(|_| policy.is_some() || order.spec.defined_kind().is_some())?;
    let in_host_names = job_index(order).map_or(&order.key.name, |task| &task.parent);
    let indexes = policy.filter(|policy| policy.is_indexed).and_then(|policy| policy.completions);
    Some(match check_name_of_kind(kind, in_host_names.as_str(), indexes) {
        Ok(()) => order.key.name.to_string(),
        Err(_) => generated_name(order),
    })
}

/// Returns a name for a submitted object that is unique to its attempt.
pub(in crate::runtime) fn generated_name(order: &LaunchOrder) -> String {
    if let Some(kind) = order.spec.defined_kind() {
        return name(order, "", kind.max_name_length as usize);
    }
    match order.spec.framework() {
        Ok(Framework::Ray) => name(order, "", Framework::Ray.kind().max_name_length as usize),
        Ok(Framework::Spark) => name(order, "", MAX_APPLICATION_NAME),
        _ => name(order, order.placement.first().map_or("", |placement| placement.group.as_str()), MAX_JOB_NAME),
    }
}

/// Returns the names that must be free for an object, beginning with its own. Operators don't check who owns what they
/// find under a derived name: KubeRay would overwrite a Service, and the Spark operator would delete a pod.
pub(in crate::runtime) fn needed_names(order: &LaunchOrder, main: &Manifest) -> Vec<(Kind, String)> {
    let name = &main.name;
    let mut needed = vec![(main.kind, name.clone())];
    match main.kind {
        Kind::RayJob => {
            needed.extend([(Kind::Job, name.clone()), (Kind::Service, format!("{name}-head-svc"))]);
            let written = main.object.pointer(HEAD_SERVICE).and_then(|metadata| metadata["name"].as_str());
            needed.extend(written.map(|service| (Kind::Service, service.to_owned())));
        }
        Kind::SparkApplication => {
            needed.extend(operator_driver(main).map(|pod| (Kind::Pod, pod)));
            needed.push((Kind::Service, format!("{name}-ui-svc")));
            let ingresses = main.object["spec"]["driverIngressOptions"].as_array().into_iter().flatten();
            needed
                .extend(ingresses.map(|ingress| (Kind::Service, format!("{name}-driver-{}", ingress["servicePort"]))));
            if main.object["spec"]["monitoring"]["prometheus"].is_object() {
                needed.push((Kind::ConfigMap, format!("{name}-prom-conf")));
            }
        }
        // Its pod would pass for one of that Job.
        _ => needed.extend(job_index(order).map(|task| (Kind::Job, task.parent.to_string()))),
    }
    // A written name becomes part of a URL. No object has an invalid one.
    needed.retain(|(_, name)| protocol::kubernetes::is_dns_name(name));
    needed
}

/// Returns the name of the driver's pod if this is a SparkApplication.
pub(in super::super) fn operator_driver(main: &Manifest) -> Option<String> {
    main.object["spec"]["driver"]["podName"].as_str().filter(|_| main.kind == Kind::SparkApplication).map(str::to_owned)
}

impl Layout<'_> {
    /// Returns the name of the submitted object.
    pub(super) fn object_name(&self) -> String {
        let own = self.order.key.name.as_str();
        let gang = self.order.spec.manifest.as_ref().and_then(NativeManifest::gang);
        match self.recorded_name {
            Some(name) => name.to_owned(),
            None if gang.is_some_and(|gang| gang.keeps_name) && !own.contains('.') => own.to_owned(),
            None => generated_name(self.order),
        }
    }

    /// Returns the name by which the author knows the object.
    pub(super) fn written_name(&self) -> &str {
        self.order.task.as_ref().map_or(&self.order.key.name, |task| &task.parent).as_str()
    }

    /// Returns the name in the labels and host names of its pods.
    pub(super) fn name_in_pods(&self) -> String {
        let name = self.object_name();
        match job_index(self.order) {
            Some(task) if name == self.order.key.name.as_str() => task.parent.to_string(),
            _ => name,
        }
    }

    /// Adapts an object that does not have its written name, so that it neither selects the pods of the one that has
    /// it nor competes for other names.
    pub(super) fn adapt_to_name(&self, object: &mut Value) {
        if self.recorded_name.is_none() || self.name_in_pods() == self.written_name() {
            return;
        }
        self.rename_in_selectors(&mut object["spec"]);
        for (pointer, key) in FIXED_NAMES {
            if let Some(Value::Object(fields)) = object.pointer_mut(pointer) {
                fields.remove(key);
            }
        }
    }

    fn rename_in_selectors(&self, value: &mut Value) {
        if let Some(labels) = value.pointer_mut("/labelSelector/matchLabels") {
            self.rename_in_labels(labels, self.written_name());
        }
        let expressions = value.pointer_mut("/labelSelector/matchExpressions").and_then(Value::as_array_mut);
        let is_on_name = |expression: &&mut Value| self.name_labels().any(|label| expression["key"] == label);
        for expression in expressions.into_iter().flatten().filter(is_on_name) {
            let names = expression["values"].as_array_mut().into_iter().flatten();
            names.filter(|name| **name == self.written_name()).for_each(|name| *name = json!(self.name_in_pods()));
        }
        match value {
            Value::Array(entries) => entries.iter_mut().for_each(|entry| self.rename_in_selectors(entry)),
            Value::Object(fields) => fields.values_mut().for_each(|field| self.rename_in_selectors(field)),
            _ => {}
        }
    }

    /// Makes labels that select the pods of an object named `written` select those of the attempt.
    pub(super) fn rename_in_labels(&self, labels: &mut Value, written: &str) {
        for label in self.name_labels() {
            if labels[label] == written {
                labels[label] = json!(self.name_in_pods());
            }
        }
    }

    fn name_labels(&self) -> impl Iterator<Item = &str> {
        let of_kind = self.order.spec.manifest.as_ref().and_then(NativeManifest::kind).into_iter();
        let of_spark = APPLICATION_NAME.into_iter().filter(|_| self.order.spec.framework() == Ok(Framework::Spark));
        of_kind.flat_map(|kind| &kind.name_labels).map(String::as_str).chain(of_spark)
    }
}
