//! Checks the operators of Ray and Spark. A CRD without its operator is worse than none: the agent accepts jobs that
//! never start. `helm uninstall` leaves clusters in that state.

use protocol::workload::Framework;

use super::cluster::Cluster;
use super::objects::Controller;
use crate::agent_status::AgentStatus;
use crate::commands::doctor::report::{Check, Report};

struct Operator {
    name: &'static str,
    api: &'static str,
    kind: &'static str,
    /// Parts of the name or image of its Deployment.
    marks: &'static [&'static str],
    /// The jobs that need it.
    jobs: &'static str,
}

const KUBERAY: Operator = Operator {
    name: "KubeRay",
    api: "ray.io/v1",
    kind: "RayJob",
    marks: &["ray-operator", "kuberay/operator"],
    jobs: "Ray jobs",
};
const SPARK: Operator = Operator {
    name: "the Spark operator",
    api: "sparkoperator.k8s.io/v1beta2",
    kind: "SparkApplication",
    marks: &["spark-operator"],
    jobs: "SparkApplication manifests",
};

impl Operator {
    fn is_deployed_by(&self, deployment: &Controller) -> bool {
        let name = &deployment.metadata.name;
        let images = deployment.spec.template.spec.containers.iter().map(|container| &container.image);
        // Spark's webhook has the image of its controller.
        !name.ends_with("webhook") && images.chain([name]).any(|text| self.marks.iter().any(|mark| text.contains(mark)))
    }
}

pub async fn check(cluster: &Cluster, version: &str, apis: &[String], agents: &[AgentStatus]) -> Report {
    let mut report = Report::default();
    let subject = &cluster.subject;
    let is_served = |operator: &Operator| apis.iter().any(|api| api == operator.api);
    let (served, missing): (Vec<_>, Vec<_>) = [KUBERAY, SPARK].into_iter().partition(is_served);
    for Operator { name, kind, jobs, .. } in missing {
        let problem = format!("the {kind} CRD is missing, so {jobs} can't run here");
        let remedy = format!("If you need them, install {name} and restart the agent");
        report.add(subject, Check::Operators.note(problem, remedy));
    }
    if is_served(&KUBERAY) && agents.iter().any(|agent| agent.missing_frameworks.contains(&Framework::Ray)) {
        let problem = "the agent started before KubeRay was installed, so it accepts no Ray jobs";
        report.add(subject, Check::Operators.warning(problem, "Restart it with `kubectl rollout restart`"));
    }
    if served.is_empty() {
        return report;
    }
    let deployments = cluster.list::<Controller>("/apis/apps/v1/deployments?resourceVersion=0").await;
    let Some(deployments) = report.input(subject, "operators", deployments) else { return report };
    for operator @ Operator { name, kind, jobs, .. } in &served {
        match deployments.iter().filter(|it| operator.is_deployed_by(it)).max_by_key(|it| it.status.ready_replicas) {
            Some(deployment) if deployment.status.ready_replicas > 0 => {}
            Some(deployment) => {
                let problem = format!("{name} has no ready pod, so {jobs} don't start");
                let finding = Check::Operators.error(problem, "Scale it up, or find the cause with `kubectl describe`");
                report.add(&cluster.subject_of("deployment", &deployment.metadata), finding);
            }
            None if operator.api == KUBERAY.api && version.contains("-gke") => {
                report.skip(subject, "whether KubeRay runs", "GKE's Ray add-on runs it outside the cluster");
            }
            None => {
                let problem =
                    format!("the {kind} CRD exists, but no Deployment runs {name}, so {jobs} may never start");
                let remedy = format!("Install {name}, unless it runs outside the cluster");
                report.add(subject, Check::Operators.warning(problem, remedy));
            }
        }
    }
    report
}
