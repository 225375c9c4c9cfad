//! Lays out batch workloads: Indexed Jobs with one pod for each member, and a headless Service for
//! rank 0 if there are other ranks.
//!
//! A pod of an Indexed Job knows only its index, and its manifest can't add to it. So the members
//! of the gang's first group, whose ranks are their indexes, share a Job. Each member of a later
//! group has a Job of its own with its rank.

use protocol::control::{GroupPlacement, NodeShare};
use protocol::workload::{Rendezvous, RendezvousValue};
use serde_json::{Value, json};

use super::super::kinds::{Kind, Manifest};
use super::super::labels::ATTEMPT;
use super::error::ManifestError;
use super::fields::{field_variable, member_variable, variable};
use super::guard::DefaultCommand;
use super::layout::{FrameworkObjects, Layout};
use super::names::name;
use super::pod::Container;

/// The port on which rank 0 listens: PyTorch's default. Each pod has its own address, so it is
/// always free.
const MASTER_PORT: u16 = 29_500;
/// The longest name of a Job. With a dash and an index of up to 100,000 it is a host name.
pub(super) const MAX_JOB_NAME: usize = 63 - 6;
/// The pod's field with its index in the Job.
pub(super) const INDEX: &str = "metadata.annotations['batch.kubernetes.io/job-completion-index']";

/// A Job of a group, or of one member.
struct MemberJob {
    name: String,
    pods: u32,
    /// The rank and the name of its only member. `None` if each pod's index is its rank.
    member: Option<(u32, String)>,
}

/// Lays out the workload's Jobs and Service.
pub(super) fn objects(layout: &Layout<'_>) -> Result<FrameworkObjects, ManifestError> {
    let order = layout.order;
    let spec = order.spec.batch.as_ref().ok_or_else(|| ManifestError::NoPlacement("batch".into()))?;
    let image = spec.image.as_deref().ok_or(ManifestError::NoImage { field: "spec.batch.image" })?;
    let service = name(order, "", 63);
    let world: u32 = order.placement.iter().map(GroupPlacement::members).sum();
    let alone = world == 1;
    let mut objects = if alone { vec![] } else { vec![rendezvous_service(layout, &service)] };
    let mut samples = vec![];
    let mut first_rank = 0;
    let mut host = String::new();
    for placement in &order.placement {
        let group = placement.group.as_str();
        let jobs: Vec<MemberJob> = match first_rank {
            0 => {
                let job = name(order, group, MAX_JOB_NAME);
                host = match alone {
                    true => "127.0.0.1".to_owned(),
                    false => format!("{job}-0.{service}.{}.svc", layout.namespace()),
                };
                vec![MemberJob { name: job, pods: placement.members(), member: None }]
            }
            _ => (0..placement.members())
                .map(|index| {
                    let part = format!("{group}-{index}");
                    MemberJob {
                        name: name(order, &part, MAX_JOB_NAME),
                        pods: 1,
                        member: Some((first_rank + index, part)),
                    }
                })
                .collect(),
        };
        let gpu_milli = placement.each.gpu_milli;
        let place = Rendezvous { members: world, host: &host, port: MASTER_PORT, gpu_milli, index_on_machine: 0 };
        let rendezvous = order.spec.rendezvous_variables(place);
        let mut nodes = placement.nodes.iter().flat_map(|share| (0..share.members).map(|_| &share.node));
        for MemberJob { name: job, pods, member } in jobs {
            let env = environment(&rendezvous, group, member.as_ref());
            let (command, default_command) = (spec.command.clone(), DefaultCommand::Unknown("spec.batch.command"));
            let container = Container { name: "main", image, command, default_command, env };
            // A member with a Job of its own needs no gate.
            let own = nodes.next().filter(|_| layout.follows_plan && member.is_some()).map(|node| GroupPlacement {
                group: placement.group.clone(),
                each: placement.each,
                sku: placement.sku.clone(),
                nodes: vec![NodeShare { node: node.clone(), members: 1 }],
            });
            let mut template = layout.template(own.as_ref().unwrap_or(placement), container)?;
            if !alone {
                template["spec"]["subdomain"] = json!(service);
            }
            if !samples
                .iter()
                .any(|sample: &Manifest| sample.object["metadata"]["labels"] == template["metadata"]["labels"])
            {
                samples.push(sample(layout, &job, &template));
            }
            objects.push(indexed_job(layout, placement, job, pods, template));
        }
        first_rank += placement.members();
    }
    Ok(FrameworkObjects { objects, samples })
}

/// Returns the variables of a Job's pods: those of the rendezvous, and the member's name.
fn environment(rendezvous: &[(&str, RendezvousValue)], group: &str, member: Option<&(u32, String)>) -> Vec<Value> {
    let mut env = vec![];
    let mut is_named = false;
    for (name, value) in rendezvous {
        env.push(match (value, member) {
            (RendezvousValue::Text(text), _) => variable(name, text),
            (RendezvousValue::MemberIndex, Some((rank, _))) => variable(name, &rank.to_string()),
            (RendezvousValue::MemberIndex, None) => field_variable(name, INDEX),
        });
        // The name can only refer to a variable before it.
        if *value == RendezvousValue::MemberIndex && !std::mem::replace(&mut is_named, true) {
            env.push(member_variable(&member.map_or_else(|| format!("{group}-$({name})"), |(_, own)| own.clone())));
        }
    }
    env
}

/// Returns a pod as the Job controller creates it. The controller sets the annotation with the
/// index, and a variable can't refer to a missing field.
pub(super) fn sample(layout: &Layout<'_>, job: &str, template: &Value) -> Manifest {
    let mut sample = layout.sample(job, template);
    sample.object["metadata"]["annotations"]["batch.kubernetes.io/job-completion-index"] = json!("0");
    sample
}

/// Returns a Job that fails with its first pod: nothing is retried within an attempt.
fn indexed_job(layout: &Layout<'_>, placement: &GroupPlacement, name: String, pods: u32, template: Value) -> Manifest {
    let object = json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": layout.metadata(&name, layout.labels_of(placement.group.as_str())),
        "spec": {
            "completionMode": "Indexed",
            "completions": pods,
            "parallelism": pods,
            "backoffLimit": 0,
            "podReplacementPolicy": "Failed",
            "podFailurePolicy": failure_policy(),
            "template": template,
        },
    });
    Manifest { kind: Kind::Job, name, object }
}

/// Returns the policy by which a disrupted pod fails its Job, with a reason that distinguishes it
/// from a failed program.
pub(super) fn failure_policy() -> Value {
    json!({"rules": [{"action": "FailJob", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]}]})
}

/// Returns the Service that gives every member a host name, even before it is ready: ranks connect
/// to each other first.
fn rendezvous_service(layout: &Layout<'_>, name: &str) -> Manifest {
    let object = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": layout.metadata(name, layout.labels()),
        "spec": {
            "clusterIP": "None",
            "publishNotReadyAddresses": true,
            "selector": {ATTEMPT: layout.order.attempt.to_string()},
            "ports": [{"name": "rendezvous", "port": MASTER_PORT}],
        },
    });
    Manifest { kind: Kind::Service, name: name.to_owned(), object }
}
