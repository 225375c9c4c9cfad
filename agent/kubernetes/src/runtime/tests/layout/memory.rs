//! Tests that Spark requests no more memory than is reserved.

use serde_json::json;

use super::*;

#[test]
fn executor_memory_includes_python_and_off_heap() {
    let spec = json!({"spark": {
        "image": "registry/spark:4", "main": "local:///opt/app/pi.py",
        "conf": {
            "spark.executor.pyspark.memory": "2g",
            "spark.memory.offHeap.enabled": "true", "spark.memory.offHeap.size": "4g",
        },
        "driver": {"cpu": "1", "memory": "2Gi"},
        "executors": {"name": "executors", "count": 1, "cpu": "2", "memory": "16Gi"},
    }});
    let order = order("pi", spec, &[("driver", &[("n1", 1)]), ("executors", &[("n1", 1)])]);
    let made = of(&order, &settings()).unwrap();
    let executor = &made.objects.last().unwrap().object["spec"]["executor"];
    assert_eq!((&executor["memory"], &executor["memoryOverhead"]), (&json!("9216m"), &json!("1024m")));
}
