//! Lists the containers of each pod template in an annotation, by which the policy for jobs' pods knows the containers
//! that the cluster has injected (`deploy/chart/templates/agent/access/pods.yaml`).

use serde_json::{Value, json};

use crate::runtime::objects::fields::map;

const OWN_CONTAINERS: &str = "tidewater.dev/own-containers";

/// Annotates all pods and pod templates within an object. A user's annotation of that name is removed wherever it is,
/// because operators copy annotations from other fields to their pods.
pub(crate) fn list_own_containers(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.remove(OWN_CONTAINERS);
            fields.values_mut().for_each(list_own_containers);
        }
        Value::Array(items) => items.iter_mut().for_each(list_own_containers),
        _ => {}
    }
    let spec = &value["spec"];
    if spec["containers"].is_array() {
        let containers =
            ["containers", "initContainers"].into_iter().filter_map(|list| spec[list].as_array()).flatten();
        let names = Vec::from_iter(containers.filter_map(|container| container["name"].as_str())).join(",");
        map(&mut value["metadata"]["annotations"]).insert(OWN_CONTAINERS.to_owned(), json!(names));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_cannot_pass_off_a_container_as_injected() {
        let forged = json!({OWN_CONTAINERS: "main"});
        let pod = json!({"containers": [{"name": "main"}], "initContainers": [{"name": "istio-init"}]});
        let template = json!({"metadata": {"annotations": forged}, "spec": pod});
        let mut object = json!({"spec": {"podAnnotations": forged, "groups": [{"template": template}]}});
        list_own_containers(&mut object);
        let annotations = &object["spec"]["groups"][0]["template"]["metadata"]["annotations"];
        assert_eq!(*annotations, json!({OWN_CONTAINERS: "main,istio-init"}));
        assert_eq!(object["spec"]["podAnnotations"], json!({}));
    }
}
