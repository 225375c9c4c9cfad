//! The resource claims of a pod, and the devices that the claim templates of its workload request.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::super::accelerators::gpu_models;
use super::super::field::{Findings, ManifestField};
use super::device_selector::{DeviceSelector, narrow};
use super::{PodParts, object};
use crate::kubernetes::{DEVICE_CLASS, ObjectKind, PodRules, is_dns_name};
use crate::sku::Sku;
use crate::workload::{Companion, CompanionKind, GroupNeed};

/// The most resource claims of a pod.
pub(super) const MAX_CLAIMS: usize = 64;
/// The most requests of a claim, and the most selectors of a request, as in Kubernetes.
const MAX_REQUESTS: usize = 32;
const MIG_CLASS: &str = "mig.nvidia.com";
/// The class of the channel of a ComputeDomain. Each node has one, so it joins one domain with one pod.
const CHANNEL_CLASS: &str = "compute-domain-default-channel.nvidia.com";
/// The device classes that count as GPUs.
pub(in super::super) const GPU_CLASSES: [&str; 2] = ["gpu.nvidia.com", MIG_CLASS];

/// A request of a claim template.
#[derive(Clone)]
struct DeviceRequest {
    class: String,
    count: u32,
    /// `None` if the devices are not GPUs.
    gpus: Option<DeviceSelector>,
}

/// The reason why the GPUs of a pod's claims can't be charged.
#[derive(Debug, thiserror::Error)]
enum GpuError {
    #[error("the pod requests accelerators both by a claim and in its resources: keep one of them")]
    RequestedTwice,
    #[error("no single GPU model meets all its requests and node selectors: request one kind of GPU")]
    NoCommonModel,
    #[error(
        "quota needs the model of its GPUs: select device.attributes['gpu.nvidia.com'].productName == 'NAME' in the \
         template, or nvidia.com/gpu.product in nodeSelector"
    )]
    UnknownModel,
    #[error(
        "quota needs the size of its MIG slices: select one in the template, such as \
         device.attributes['gpu.nvidia.com'].profile == '1g.10gb'"
    )]
    UnknownProfile,
}

/// Adds the claims of a pod to its rules, and their GPUs to its group.
pub(super) fn read(
    pod: &PodParts<'_>,
    objects: &[Companion],
    need: &mut GroupNeed,
    rules: &mut PodRules,
    findings: &mut Findings,
) {
    let mut names = BTreeSet::new();
    let mut requests = vec![];
    let mut templates: Vec<Option<Vec<DeviceRequest>>> = vec![None; objects.len()];
    for claim in pod.claims.iter().take(MAX_CLAIMS) {
        check_name(&claim.get("name"), &mut names, findings);
        let shared = claim.get("resourceClaimName").non_empty_text(findings);
        match (shared, claim.get("resourceClaimTemplateName").non_empty_text(findings)) {
            (Some(name), None) => rules.objects.push(object(ObjectKind::ResourceClaim, name)),
            (None, Some(name)) => match objects.iter().position(|own| own.template_name().as_deref() == Some(name)) {
                Some(index) => requests
                    .extend_from_slice(templates[index].get_or_insert_with(|| template(objects, index, findings))),
                None => rules.objects.push(object(ObjectKind::ResourceClaimTemplate, name)),
            },
            _ => claim.report("set either resourceClaimTemplateName or resourceClaimName", findings),
        }
    }
    for DeviceRequest { class, count, .. } in &requests {
        *rules.resources.entry(format!("{DEVICE_CLASS}{class}")).or_default() += u64::from(*count);
        rules.objects.push(object(ObjectKind::DeviceClass, class));
    }
    if let Err(error) = charge_gpus(&requests, need) {
        pod.spec.get("resourceClaims").report(error, findings);
    }
}

fn check_name<'a>(field: &ManifestField<'a>, used: &mut BTreeSet<&'a str>, findings: &mut Findings) {
    let Some(name) = field.required_text("name the claim", findings) else { return };
    if !is_dns_name(name) || name.len() > 63 || name.contains('.') {
        field.report("write up to 63 of a-z, 0-9 and '-'", findings);
    } else if name.starts_with("tidewater-") || !used.insert(name) {
        field.report("this name is taken: choose another", findings);
    }
}

/// Checks all claim templates of a workload. The agent also creates those that no member uses.
pub(in super::super) fn check_claim_templates(objects: &[Companion], findings: &mut Findings) {
    for index in (0..objects.len()).filter(|index| objects[*index].is_claim_template()) {
        template(objects, index, findings);
    }
}

/// Reads the requests of a claim template.
fn template(objects: &[Companion], index: usize, findings: &mut Findings) -> Vec<DeviceRequest> {
    if objects[index].kind == CompanionKind::ComputeDomain {
        return vec![DeviceRequest { class: CHANNEL_CLASS.into(), count: 1, gpus: None }];
    }
    let Some(object) = objects[index].object() else { return vec![] };
    let devices =
        ManifestField::root(&object, &format!("spec.objects[{index}]")).get("spec").get("spec").get("devices");
    findings.has_unplanned_rules |= !devices.get("constraints").list(findings).is_empty();
    let requests = devices.get("requests").list_of_at_most(MAX_REQUESTS, findings);
    requests.iter().take(MAX_REQUESTS).filter_map(|field| request(field, findings)).collect()
}

fn request(field: &ManifestField<'_>, findings: &mut Findings) -> Option<DeviceRequest> {
    let exactly = field.get("exactly");
    let alternatives = field.get("firstAvailable").list(findings);
    if exactly.is_set() != alternatives.is_empty() {
        field.report("set either exactly or firstAvailable, such as exactly: {deviceClassName: NAME}", findings);
        return None;
    }
    if exactly.is_set() {
        return exact_request(&exactly, findings);
    }
    let mut classes = alternatives.iter().filter_map(|alternative| alternative.get("deviceClassName").as_str());
    if classes.any(|class| GPU_CLASSES.contains(&class)) {
        let problem = "quota can't count alternatives of GPUs: write exactly, and select productName in ['A', 'B']";
        field.get("firstAvailable").report(problem, findings);
    }
    findings.has_unplanned_rules = true;
    None
}

fn exact_request(field: &ManifestField<'_>, findings: &mut Findings) -> Option<DeviceRequest> {
    let class = field.get("deviceClassName").required_text("name a DeviceClass", findings)?;
    if field.get("adminAccess").is_true() {
        field.get("adminAccess").report("it gives access to the devices of other jobs: leave it out", findings);
    }
    let mode = field.get("allocationMode");
    let takes_all = mode.one_of(&["ExactCount", "All"], findings) == Some("All");
    let count = field.get("count").positive_count(findings).unwrap_or(1);
    let selectors = field.get("selectors").list_of_at_most(MAX_REQUESTS, findings);
    findings.has_unplanned_rules |= takes_all || field.get("capacity").is_set();
    if !GPU_CLASSES.contains(&class) {
        findings.has_unplanned_rules |= !selectors.is_empty();
        return Some(DeviceRequest { class: class.to_owned(), count, gpus: None });
    }
    if takes_all {
        mode.report("quota needs the number of GPUs: write ExactCount, and set count", findings);
    }
    let mut gpus = DeviceSelector::default();
    for selector in selectors {
        gpus.add(selector.get("cel").get("expression").required_text("write a CEL expression", findings)?);
    }
    findings.has_unplanned_rules |= gpus.is_partial;
    Some(DeviceRequest { class: class.to_owned(), count, gpus: Some(gpus) })
}

/// Makes the requested GPUs those of the group.
fn charge_gpus(requests: &[DeviceRequest], need: &mut GroupNeed) -> Result<(), GpuError> {
    let mut accepted = None;
    let mut gpu_milli = 0;
    let mut classes = BTreeSet::new();
    for request in requests {
        let Some(selector) = &request.gpus else { continue };
        if let Some(models) = models(&request.class, selector, need)? {
            narrow(&mut accepted, models);
        }
        classes.insert(&request.class);
        gpu_milli += u64::from(request.count) * 1000;
    }
    if gpu_milli == 0 {
        return Ok(());
    }
    if need.each.gpu_milli > 0 {
        return Err(GpuError::RequestedTwice);
    }
    if classes.len() > 1 || accepted.as_ref().is_some_and(BTreeSet::is_empty) {
        return Err(GpuError::NoCommonModel);
    }
    need.each.gpu_milli = gpu_milli;
    need.skus = accepted.into_iter().flatten().collect();
    Arc::make_mut(need.constraints.get_or_insert_default()).has_equal_models = need.skus.len() > 1;
    Ok(())
}

/// Returns the models that a request accepts on the nodes of its group, or `None` for any whole GPU.
fn models(class: &str, selector: &DeviceSelector, need: &GroupNeed) -> Result<Option<BTreeSet<Sku>>, GpuError> {
    let mut models = selector.models.clone();
    if let Some(of_nodes) = need.constraints.as_deref().map(gpu_models).filter(|models| !models.is_empty()) {
        let whole = |sku: &Sku| sku.slice_profile().map_or_else(|| sku.clone(), |(gpu, _)| gpu);
        narrow(&mut models, of_nodes.iter().map(whole).collect());
    }
    if class != MIG_CLASS {
        return if models.is_none() && selector.is_partial { Err(GpuError::UnknownModel) } else { Ok(models) };
    }
    // With several profiles, the scheduler could choose a larger one than was charged.
    let profiles = selector.profiles.as_ref().filter(|profiles| profiles.len() == 1);
    let profile = profiles.and_then(BTreeSet::first).ok_or(GpuError::UnknownProfile)?;
    Ok(Some(models.ok_or(GpuError::UnknownModel)?.iter().map(|gpu| gpu.slice(profile)).collect()))
}
