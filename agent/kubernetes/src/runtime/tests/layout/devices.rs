//! Shares of GPUs, MIG slices and resource claims.

use super::*;

#[test]
fn gpu_share_requests_one_shared_unit() {
    let share = || json!({"cpu": "1", "memory": "1Gi", "gpus": 0.2});
    let pod = pod_with(share(), "L4", Some(("nvidia.com/gpu", Some(4))));
    assert_eq!(asks(&pod), json!({"nvidia.com/gpu": "1"}));
    assert!(
        pod["containers"][0]["env"]
            .as_array()
            .unwrap()
            .contains(&json!({"name": "TIDEWATER_GPU_SHARE", "value": "0.2"}))
    );
    let renamed = pod_with(share(), "L4", Some(("nvidia.com/gpu.shared", Some(4))));
    assert_eq!(asks(&renamed), json!({"nvidia.com/gpu.shared": "1"}));
    let whole = pod_with(json!({"cpu": "1", "memory": "1Gi", "gpus": 2}), "L4", None);
    assert_eq!(asks(&whole), json!({"nvidia.com/gpu": "2"}));
    let refused = of(&one_worker(share()), &settings()).unwrap_err().to_string();
    assert!(refused.contains("workers asks for 0.2 of a GPU"), "{refused}");
}

#[test]
fn mig_requests_use_node_resource_name() {
    let two = || json!({"cpu": "1", "memory": "1Gi", "gpus": 2});
    for resource in ["nvidia.com/mig-1g.6gb", "nvidia.com/gpu"] {
        assert_eq!(asks(&pod_with(two(), "A30-MIG-1g.6gb", Some((resource, None)))), json!({resource: "2"}));
    }
}

#[test]
fn ray_start_params_count_mig_slices() {
    let order = ray();
    let slices = GroupDevices { resource: "nvidia.com/mig-1g.10gb".to_owned(), parts: None, claim: None };
    let devices = GangDevices::from([(GroupName::new("train").unwrap(), slices)]);
    let made = lay_out_order(&order, &settings(), &with_devices(devices), None, PodSecurity::Usual).unwrap();
    let groups = &made.objects[1].object["spec"]["rayClusterSpec"]["workerGroupSpecs"];
    assert_eq!(groups[0]["rayStartParams"], json!({"num-cpus": "8", "num-gpus": "4"}));
    assert_eq!(groups[1]["rayStartParams"], json!({"num-cpus": "2"}));
}

#[test]
fn claims_select_mig_profile_and_reject_shares() {
    let mut devices = claimed("workers");
    let of = devices.values_mut().next().unwrap();
    of.resource = "mig.nvidia.com".to_owned();
    of.claim.as_mut().unwrap().profile = Some("1g.10gb+me".to_owned());
    let two = one_worker(json!({"cpu": "1", "memory": "1Gi", "gpus": 2}));
    let made = lay_out_order(&two, &settings(), &with_devices(devices), None, PodSecurity::Usual).unwrap();
    let request = &made.objects[0].object["spec"]["spec"]["devices"]["requests"][0]["exactly"];
    assert_eq!((&request["deviceClassName"], &request["count"]), (&json!("mig.nvidia.com"), &json!(2)));
    assert_eq!(
        request["selectors"][0]["cel"]["expression"],
        "device.driver == \"gpu.nvidia.com\" && device.attributes[\"gpu.nvidia.com\"].type == \"mig\" && \
         device.attributes[\"gpu.nvidia.com\"].productName in [\"H100\",\"NVIDIA H100 80GB HBM3\"] && \
         device.attributes[\"gpu.nvidia.com\"].profile == \"1g.10gb+me\""
    );
    let share = one_worker(json!({"cpu": "1", "memory": "1Gi", "gpus": 0.5}));
    let refused =
        lay_out_order(&share, &settings(), &with_devices(claimed("workers")), None, PodSecurity::Usual).unwrap_err();
    assert!(refused.to_string().contains("give out whole GPUs only"), "{refused}");
}
