//! The steps from a launch order to its objects.

use protocol::ids::GroupName;
use protocol::kubernetes::{GROUP, remove_nulls};
use protocol::workload::WorkloadSpec;

use super::definition::Defined;
use super::draft::{Draft, Translation};
use super::error::ManifestError;
use super::hook::LayoutHook;
use super::input::{Layout, LayoutInput};
use super::manifests::Manifests;
use super::pod::slot::PodSlot;
use super::pod::{binding, guard, own_containers};
use crate::runtime::objects::kind::Manifest;
use crate::runtime::settings::KubernetesSettings;

/// Lays out all objects of an attempt.
pub(crate) fn lay_out(hook: &dyn LayoutHook, input: LayoutInput<'_>) -> Result<Manifests, ManifestError> {
    let order = input.order;
    let layout = Layout::new(input, hook.gang(order), hook.naming(order))?;

    // A workload without a manifest is translated into one, so that the other steps have only one form to handle.
    let Translation { supporting, drafts } = match &order.spec.manifest {
        Some(_) => Translation { supporting: vec![], drafts: vec![layout.submitted_draft()?] },
        None => hook.translate(&layout)?,
    };
    let mut objects = supporting;
    let mut samples = vec![];
    for mut draft in drafts {
        let slots = edit_draft(hook, &layout, &mut draft)?;
        add_samples(hook, &layout, &draft, &slots, &mut samples);
        objects.extend(hook.objects(&layout, draft)?);
    }

    for manifest in objects.iter_mut().chain(&mut samples) {
        remove_nulls(&mut manifest.object);
        if layout.settings.lists_own_containers {
            own_containers::list_own_containers(&mut manifest.object);
        }
    }
    Ok(assemble(hook, &layout, objects, samples))
}

/// Makes a manifest part of the attempt, and returns where its pod templates are.
/// `docs/reference/kubernetes-fields.md` says what happens to each field.
fn edit_draft(hook: &dyn LayoutHook, layout: &Layout<'_>, draft: &mut Draft) -> Result<Vec<PodSlot>, ManifestError> {
    // The definition removes what would start the object a second time, or delete it before its end is recorded.
    let kind_with_pods = layout.kind.of_pods();
    kind_with_pods.edit(&mut draft.object);
    // The draft of a TrainJob is the JobSet of its runtime, which the operator names.
    if kind_with_pods.kind == layout.kind.kind {
        layout.adopt_object(&mut draft.object, &draft.name);
    }

    let slots = hook.edit_before_pods(layout, draft)?;
    for slot in &slots {
        if let Some(template) = draft.object.pointer_mut(&slot.pointer) {
            layout.build_pod(template, slot)?;
        }
    }
    hook.edit_after_pods(layout, draft)?;
    Ok(slots)
}

/// Adds a pod for a dry run for each group that has none yet.
fn add_samples(
    hook: &dyn LayoutHook,
    layout: &Layout<'_>,
    draft: &Draft,
    slots: &[PodSlot],
    samples: &mut Vec<Manifest>,
) {
    for slot in slots {
        if let Some(name) = &slot.sample_name
            && let Some(template) = draft.object.pointer(&slot.pointer)
            && !samples.iter().any(|sample| sample_group(sample).as_ref() == Some(&slot.placement.group))
        {
            let mut sample = layout.pod_from_template(name, template);
            hook.edit_sample(&mut sample.object);
            samples.push(sample);
        }
    }
}

fn sample_group(sample: &Manifest) -> Option<GroupName> {
    GroupName::new(sample.object["metadata"]["labels"][GROUP].as_str()?).ok()
}

/// Adds the objects that the pods rely on, and the facts that are needed to follow the attempt.
fn assemble(hook: &dyn LayoutHook, layout: &Layout<'_>, objects: Vec<Manifest>, samples: Vec<Manifest>) -> Manifests {
    let order = layout.order;
    let follows_plan = layout.launch.follows_plan;
    // A record does not say why its attempt is not pinned: 0.2.0 or other settings may have launched it.
    let is_unpinned =
        !follows_plan && wants_planned_nodes(hook, &order.spec, layout.settings) && order.spec.has_unplanned_rules();
    let derived_names = objects.last().map(|main| hook.derived_names(order, main)).unwrap_or_default();
    let network_policy = hook.ingress_rules(layout).map(|rules| layout.network_policy(&rules));
    let guards = samples.iter().filter_map(|pod| Some((sample_group(pod)?, guard::count_guards(&pod.object))));
    Manifests {
        hook_name: layout.kind.hook,
        gang: layout.gang.clone(),
        namespace: layout.namespace().to_owned(),
        follows_plan,
        unpinned: if is_unpinned { order.placement.clone() } else { vec![] },
        is_submitted_manifest: !layout.is_translated(),
        tokens: layout.token_secrets(),
        kind_secret: hook.secret(layout),
        companions: layout.companions(),
        objects: layout.claim_templates().chain(network_policy).chain(objects).collect(),
        derived_names,
        uid: None,
        defined: Defined::for_workload(&order.spec).map(Box::new),
        members: order.placement.iter().map(|placement| (placement.group.clone(), placement.members())).collect(),
        guards: guards.collect(),
        samples,
    }
}

/// Returns true if each pod of a workload is to get its planned node. That takes a plan that the scheduler will accept.
pub(crate) fn can_follow_plan(hook: &dyn LayoutHook, spec: &WorkloadSpec, settings: &KubernetesSettings) -> bool {
    wants_planned_nodes(hook, spec, settings) && !spec.has_unplanned_rules()
}

fn wants_planned_nodes(hook: &dyn LayoutHook, spec: &WorkloadSpec, settings: &KubernetesSettings) -> bool {
    !binding::leaves_nodes_to_scheduler(spec, settings) && !hook.leaves_nodes_to_scheduler(spec)
}
