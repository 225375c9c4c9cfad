//! The clouds' values files, checked against what the clouds document. No cloud is involved.

use anyhow::{Context, ensure};
use serde_json::json;

use super::{AGENT, COORDINATOR, Manifests, NODE, Shell, has, with_helm};
use crate::TestResult;
use crate::deploy::Kubectl;
use crate::environment::TestEnvironment;

const EKS: &str = "-f deploy/chart/values-eks.yaml";
const EKS_AUTO: &str = "-f deploy/chart/values-eks-auto.yaml";
const EKS_IPV6: &str = "-f deploy/chart/values-eks.yaml -f deploy/chart/values-eks-ipv6.yaml";
const GKE: &str = "-f deploy/chart/values-gke.yaml";
const AKS: &str = "-f deploy/chart/values-aks.yaml";
const OPENSHIFT: &str = "-f deploy/chart/values-openshift.yaml";
const PRIVILEGED: &str = "securityContext: {privileged: true}";

pub fn cloud_values_meet_requirements(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    with_helm(test_env, |shell| {
        check_eks(&shell.render(EKS)?, "ebs.csi.aws.com", "10.0.0.0/8")?;
        let auto = shell.render(EKS_AUTO)?;
        check_eks(&auto, "ebs.csi.eks.amazonaws.com", "10.0.0.0/8")?;
        has(auto.container(NODE)?, PRIVILEGED)?;
        let ipv6 = shell.render(EKS_IPV6)?;
        check_eks(&ipv6, "ebs.csi.aws.com", "::/0")?;
        has_aws_annotations(&ipv6, &["ip-address-type: dualstack", "enable-prefix-for-ipv6-source-nat: 'on'"])?;
        ensure!(!serde_json::to_string(&ipv6.0)?.contains("0.0.0.0:"), "a listener is IPv4 only");

        let gke = shell.render(GKE)?;
        has(gke.pod(NODE)?, "volumes: [{hostPath: {path: /home/kubernetes/bin/nvidia}}]")?;
        has(gke.container(NODE)?, "env: [{name: LD_LIBRARY_PATH, value: /usr/local/nvidia/lib64}]")?;
        has(gke.container(NODE)?, PRIVILEGED)?;
        let aks = shell.render(AKS)?;
        has(aks.container(AGENT)?, "args: ['--toleration=sku=gpu:NoSchedule']")?;
        has(aks.container(NODE)?, "securityContext: {privileged: null}")?;
        for cloud in [auto, ipv6, gke, aks] {
            has(cloud.pod(NODE)?, "{runtimeClassName: null, tolerations: [{key: null, effect: NoSchedule}]}")?;
            has(cloud.pod(COORDINATOR)?, "topologySpreadConstraints: [{topologyKey: topology.kubernetes.io/zone}]")?;
            has(cloud.spec("Service/coordinator-3-outside")?, "{type: LoadBalancer, externalTrafficPolicy: Local}")?;
        }
        for (values, domain) in [(EKS, "elbv2.k8s.aws"), (EKS_AUTO, "eks.amazonaws.com")] {
            let all = shell.render(&format!("{values} --set=createNamespace=true"))?;
            let labels = &all.get("Namespace/gpu")?["metadata"]["labels"];
            has(labels, &format!("{domain}/pod-readiness-gate-inject: enabled"))?;
        }
        check_driver_maintenance(shell)?;
        check_identities(shell)?;
        check_openshift(shell)
    })
}

fn check_driver_maintenance(shell: &Shell<'_>) -> anyhow::Result<()> {
    let all = shell.render("--set=node.flavor=nri")?;
    let annotation = "nvidia.cdi.k8s.io/container.node: management.nvidia.com/gpu=all";
    has(&all.spec(NODE)?["template"]["metadata"]["annotations"], annotation)?;
    let required = &all.pod(NODE)?["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    for term in required["nodeSelectorTerms"].as_array().context("terms")? {
        let paused = "{key: nvidia.com/gpu.deploy.client, operator: NotIn, values: [paused-for-driver-upgrade]}";
        has(term, &format!("matchExpressions: [{paused}, {{key: tidewater.dev/node-role, values: ['off']}}]"))?;
    }
    Ok(())
}

fn check_identities(shell: &Shell<'_>) -> anyhow::Result<()> {
    let of = |provider: &str| {
        shell.render(&format!("--set=coordinator.cloudIdentity.{{provider={provider},annotations.a=b}}"))
    };
    for (provider, source) in [("aws", "169.254.170.23/32"), ("gcp", "169.254.169.254/32")] {
        let all = of(provider)?;
        has(all.pod(COORDINATOR)?, "serviceAccountName: coordinator")?;
        has(all.get("ServiceAccount/coordinator")?, "metadata: {annotations: {a: b}}")?;
        let rule = json!({"to": [{"ipBlock": {"cidr": source}}], "ports": [{"port": 80}]});
        has(all.spec("NetworkPolicy/coordinator")?, &format!("egress: [{rule}]"))?;
    }
    has(of("azure")?.spec(COORDINATOR)?, "template: {metadata: {labels: {azure.workload.identity/use: 'true'}}}")
}

fn check_eks(all: &Manifests, provisioner: &str, health_checks: &str) -> anyhow::Result<()> {
    let class = format!("{{provisioner: {provisioner}, volumeBindingMode: WaitForFirstConsumer}}");
    has(all.get("StorageClass/tidewater")?, &class)?;
    has(all.spec(COORDINATOR)?, "volumeClaimTemplates: [{spec: {storageClassName: tidewater}}]")?;
    has_aws_annotations(all, &["type: external", "nlb-target-type: ip", "scheme: internet-facing"])?;
    has_aws_annotations(all, &["attributes: load_balancing.cross_zone.enabled=true"])?;
    has_aws_annotations(
        all,
        &["healthcheck-protocol: HTTP", "healthcheck-port: '7701'", "healthcheck-path: /healthz"],
    )?;
    has(all.container(COORDINATOR)?, "args: ['--probes=[::]:7701']")?;
    let rule = json!({"from": [{"ipBlock": {"cidr": health_checks}}], "ports": [{"port": 7701}]});
    has(all.spec("NetworkPolicy/coordinator")?, &format!("ingress: [{rule}]"))
}

fn has_aws_annotations(all: &Manifests, annotations: &[&str]) -> anyhow::Result<()> {
    for replica in 1..=3 {
        let actual = &all.get(&format!("Service/coordinator-{replica}-outside"))?["metadata"]["annotations"];
        for annotation in annotations {
            has(actual, &format!("service.beta.kubernetes.io/aws-load-balancer-{annotation}"))?;
        }
    }
    Ok(())
}

fn check_openshift(shell: &Shell<'_>) -> anyhow::Result<()> {
    let all = shell.render(&format!("{OPENSHIFT} --set=coordinator.api.route.{{enabled=true,host=example.org}}"))?;
    for role in [COORDINATOR, AGENT] {
        has(all.pod(role)?, "securityContext: {runAsNonRoot: true, runAsUser: null, runAsGroup: null, fsGroup: null}")?;
    }
    for role in ["coordinator", "agent", "node"] {
        has(all.spec(&format!("NetworkPolicy/{role}"))?, "egress: [{ports: [{port: 5353, protocol: UDP}]}]")?;
    }
    has(all.get("RoleBinding/node-scc")?, "roleRef: {name: 'system:openshift:scc:privileged'}")?;
    has(all.spec("Route/tidewater")?, "tls: {termination: passthrough}")
}

/// Dry-runs the objects of each values file, and their pods: pod security never rejects a mere template.
pub(super) fn api_server_accepts_all(shell: &Shell<'_>, kubectl: &Kubectl<'_>) -> anyhow::Result<()> {
    let mut needed = shell.render("--set createNamespace=true")?;
    has(&needed.get("Namespace/gpu")?["metadata"]["labels"], "pod-security.kubernetes.io/enforce: restricted")?;
    needed.0.retain(|object| object["kind"] == "Namespace" || object["kind"] == "ServiceAccount");
    needed.0.extend([
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default", "namespace": "gpu"}}),
        json!({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": {"name": "nvidia"}, "handler": "nvidia"}),
    ]);
    kubectl.give(&["apply", "--server-side", "-f", "-"], &needed.0)?;
    for values in [EKS, EKS_AUTO, EKS_IPV6, GKE, AKS, OPENSHIFT, "-f custom.yaml"] {
        let mut all = shell.render(values)?;
        for role in [COORDINATOR, AGENT, NODE] {
            let mut spec = all.pod(role)?.clone();
            if role == COORDINATOR {
                let claim = json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}});
                spec["volumes"].as_array_mut().context("volumes")?.push(claim);
            }
            let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": all.get(role)?["metadata"], "spec": spec});
            all.0.push(pod);
        }
        let dry_run = ["apply", "--server-side", "--dry-run=server", "--validate=strict", "-f", "-"];
        kubectl.give(&dry_run, &all.0).context(values)?;
    }
    Ok(())
}
