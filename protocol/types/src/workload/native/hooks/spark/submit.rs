//! Recognises what `spark-submit` sends.

use serde_json::Value;

use crate::workload::WorkloadSpec;

/// The annotation of a SparkApplication whose driver's template is the complete pod that `spark-submit` has made. It
/// runs without the Spark operator.
pub const SPARK_SUBMIT_ANNOTATION: &str = "tidewater.dev/spark-submit";
/// The volume in which `spark-submit` gives a driver its properties.
pub const SPARK_CONF_VOLUME: &str = "spark-conf-volume-driver";

/// Returns the ConfigMap with the properties of a driver's Pod.
pub(crate) fn spark_properties(pod: &Value) -> Option<&str> {
    let is_driver = pod["kind"] == "Pod" && pod["metadata"]["labels"]["spark-role"] == "driver";
    let volumes = pod["spec"]["volumes"].as_array().filter(|_| is_driver)?;
    volumes.iter().find(|volume| volume["name"] == SPARK_CONF_VOLUME)?["configMap"]["name"].as_str()
}

impl WorkloadSpec {
    /// Returns the ConfigMap that the Pod of a Spark driver waits for. Until then its executors are unknown.
    pub fn awaited_spark_properties(&self) -> Option<&str> {
        self.native_gang()?.references.as_ref()?.spark_properties.as_deref()
    }

    /// Returns true if it is a Spark application that `spark-submit` has sent.
    pub fn is_from_spark_submit(&self) -> bool {
        self.native_gang().is_some_and(|gang| gang.is_from_spark_submit)
    }

    /// Returns true if its cluster must be able to run manifests of its framework.
    pub fn needs_operator(&self) -> bool {
        self.manifest.is_some() && !self.is_from_spark_submit()
    }
}
