//! Tests that other pods can't use a Ray cluster or Spark application.

use serde_json::json;

use super::*;
use crate::runtime::records::launch_context::Isolation;

fn isolated(order: &LaunchOrder, ray_token: Option<&str>) -> Manifests {
    let isolation = Some(Isolation { ray_token: ray_token.map(str::to_owned) });
    let context = LaunchContext { isolation, ..submitted_by(SparkSubmitter::Agent) };
    lay_out_order(order, &settings(), &context, None, PodSecurity::Usual).unwrap()
}

#[test]
fn ray_admits_only_own_pods_and_kuberay() {
    let order = ray();
    let made = isolated(&order, Some("secret"));
    let own = json!({"matchLabels": {ATTEMPT: order.attempt.to_string()}});
    let [policy, .., job] = &made.objects[..] else { panic!("{made:?}") };
    assert_eq!((policy.kind, job.kind), (Kind::NetworkPolicy, Kind::RayJob), "the policy comes before the pods");
    assert_eq!(policy.object["spec"]["podSelector"], own);
    let ingress = &policy.object["spec"]["ingress"];
    assert_eq!(ingress[0], json!({"from": [{"podSelector": own}]}));
    assert_eq!(ingress[1]["ports"], json!([{"port": 8265}]));
    assert!(ingress[2].is_null());

    let secret = made.kind_secret.unwrap();
    assert_eq!(secret.object["stringData"], json!({"auth_token": "secret"}));
    let cluster = &job.object["spec"]["rayClusterSpec"];
    assert_eq!(cluster["authOptions"], json!({"mode": "token", "secretName": secret.name}));
    assert_eq!(cluster["rayVersion"], "2.52.0", "KubeRay requires a version");
}

#[test]
fn ray_admits_the_sources_of_a_proxied_kuberay() {
    let settings = KubernetesSettings { kuberay_sources: vec!["10.0.0.0/28".into()], ..settings() };
    let isolation = Some(Isolation { ray_token: None });
    let context = LaunchContext { isolation, ..LaunchContext::default() };
    let made = lay_out_order(&ray(), &settings, &context, None, PodSecurity::Usual).unwrap();
    let dashboard = &made.objects[0].object["spec"]["ingress"][1];
    assert_eq!(dashboard["from"][1], json!({"ipBlock": {"cidr": "10.0.0.0/28"}}));
    assert_eq!(dashboard["ports"], json!([{"port": 8265}]));
}

#[test]
fn ray_without_token_keeps_network_policy() {
    let made = isolated(&ray(), None);
    assert_eq!((made.objects[0].kind, made.kind_secret), (Kind::NetworkPolicy, None));
    assert!(made.objects.last().unwrap().object["spec"]["rayClusterSpec"]["authOptions"].is_null());
}

#[test]
fn spark_admits_only_own_pods() {
    let made = isolated(&spark(), None);
    assert_eq!(made.objects[0].kind, Kind::NetworkPolicy);
    assert_eq!(made.objects[0].object["spec"]["ingress"].as_array().unwrap().len(), 1);
}
