//! Translates `spec.batch` into Indexed Jobs with one pod for each member, and a headless Service for
//! rank 0 if there are other ranks.
//!
//! A pod of an Indexed Job knows only its index, and its manifest can't add to it. So the members
//! of the gang's first group, whose ranks are their indexes, share a Job. Each member of a later
//! group has a Job of its own with its rank.

use protocol::control::{GroupPlacement, LaunchOrder, NodeShare};
use protocol::placement::all_members;
use protocol::workload::{Rendezvous, RendezvousValue};
use serde_json::{Value, json};

use crate::kube::labels::ATTEMPT;
use crate::runtime::layout::draft::{Draft, Translation};
use crate::runtime::layout::error::ManifestError;
use crate::runtime::layout::input::Layout;
use crate::runtime::layout::names::name;
use crate::runtime::objects::fields::{field_variable, literal, member_variable, variable};
use crate::runtime::objects::kind::{Kind, Manifest};

/// The port on which rank 0 listens: PyTorch's default. Each pod has its own address, so it is
/// always free.
const MASTER_PORT: u16 = 29_500;
/// The longest name of a Job. With a dash and an index of up to 100,000 it is a host name.
pub(super) const MAX_JOB_NAME: usize = 63 - 6;
/// The pod's field with its index in the Job.
pub(crate) const INDEX: &str = "metadata.annotations['batch.kubernetes.io/job-completion-index']";

/// A member that has a Job of its own.
struct SingleMember {
    rank: u32,
    name: String,
}

pub(super) fn to_jobs(layout: &Layout<'_>) -> Result<Translation, ManifestError> {
    let order = layout.order;
    let (first_group, later_groups) =
        order.placement.split_first().ok_or_else(|| ManifestError::NoPlacement("workers".into()))?;
    let mut drafts = vec![indexed_job(layout, first_group.clone(), None)?];
    let mut rank = first_group.members();
    for group in later_groups {
        let nodes = group.nodes.iter().flat_map(|share| std::iter::repeat_n(&share.node, share.members as usize));
        for (index, node) in nodes.enumerate() {
            // A Job of one pod needs no gate, because its template can name the node.
            let nodes = if layout.launch.follows_plan {
                vec![NodeShare { node: node.clone(), members: 1 }]
            } else {
                group.nodes.clone()
            };
            let placement =
                GroupPlacement { group: group.group.clone(), each: group.each, sku: group.sku.clone(), nodes };
            let member = SingleMember { rank, name: format!("{}-{index}", group.group) };
            drafts.push(indexed_job(layout, placement, Some(&member))?);
            rank += 1;
        }
    }
    let supporting = Vec::from_iter(service_name(order).map(|name| rendezvous_service(layout, &name)));
    Ok(Translation { supporting, drafts })
}

/// Returns the name of the Service by which members find each other. A single member needs none.
fn service_name(order: &LaunchOrder) -> Option<String> {
    (all_members(&order.placement) != 1).then(|| name(order, "", 63))
}

/// Returns the Job of a whole group, or of one of its members.
fn indexed_job(
    layout: &Layout<'_>,
    placement: GroupPlacement,
    member: Option<&SingleMember>,
) -> Result<Draft, ManifestError> {
    let order = layout.order;
    let batch = order.spec.batch.as_ref().ok_or(ManifestError::NoManifest)?;
    let image = batch.image.as_deref().ok_or(ManifestError::NoImage { field: "spec.batch.image" })?;
    let mut template = layout.plain_template(&placement, "main", image)?;

    // Rank 0 is the first pod of the first Job.
    let mut host = "127.0.0.1".to_owned();
    if let Some(service) = service_name(order) {
        host = format!("{}-0.{service}.{}.svc", layout.object_name(), layout.namespace());
        template["spec"]["subdomain"] = json!(service);
    }
    let rendezvous = order.spec.rendezvous_variables(Rendezvous {
        members: all_members(&order.placement),
        host: &host,
        port: MASTER_PORT,
        gpu_milli: placement.each.gpu_milli,
        index_on_machine: 0,
    });
    let container = &mut template["spec"]["containers"][0];
    container["env"] = environment(&rendezvous, placement.group.as_str(), member).into();
    if !batch.command.is_empty() {
        container["command"] =
            batch.command.iter().map(|word| literal(&agent_runtime::task::expand(order, word))).collect();
    }

    let pods = if member.is_some() { 1 } else { placement.members() };
    let spec = json!({"completionMode": "Indexed", "completions": pods, "parallelism": pods, "template": template});
    let mut draft = Draft { members: Some(placement), ..Draft::with_spec(layout, spec) };
    if let Some(member) = member {
        draft.name = name(order, &member.name, MAX_JOB_NAME);
    }
    Ok(draft)
}

/// Returns the variables of a Job's pods: those of the rendezvous, and the member's name.
fn environment(rendezvous: &[(&str, RendezvousValue)], group: &str, member: Option<&SingleMember>) -> Vec<Value> {
    let mut env = vec![];
    let mut is_named = false;
    for (name, value) in rendezvous {
        env.push(match (value, member) {
            (RendezvousValue::Text(text), _) => variable(name, text),
            (RendezvousValue::MemberIndex, Some(member)) => variable(name, &member.rank.to_string()),
            (RendezvousValue::MemberIndex, None) => field_variable(name, INDEX),
        });
        // The name can only refer to a variable before it.
        if *value == RendezvousValue::MemberIndex && !is_named {
            is_named = true;
            env.push(match member {
                Some(member) => member_variable(&member.name),
                None => member_variable(&format!("{group}-$({name})")),
            });
        }
    }
    env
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
