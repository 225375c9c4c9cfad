//! Kubernetes' rules for the names of labels and resources.

/// The names that vendors give to their accelerators, after the `/`.
const ACCELERATORS: [&str; 12] =
    ["dcu", "gaudi", "gpu", "i915", "ipu", "mlu", "neuron", "neuroncore", "neurondevice", "npu", "tpu", "xe"];

/// Returns true for a resource that a device plugin or an operator has added.
pub fn is_extended(resource: &str) -> bool {
    resource.split_once('/').is_some_and(|(domain, _)| !domain.ends_with("kubernetes.io"))
}

/// Returns true for accelerators of other vendors than NVIDIA, such as `google.com/tpu` and `amd.com/gpu`.
pub fn is_other_accelerator(resource: &str) -> bool {
    resource.split_once('/').is_some_and(|(domain, name)| {
        domain != "nvidia.com" && is_label_key(resource) && (ACCELERATORS.contains(&name) || name.starts_with("Ascend"))
    })
}

/// Returns true if a label may have this value.
pub fn is_label_value(text: &str) -> bool {
    let is_inner = |c: char| matches!(c, '-' | '_' | '.');
    text.len() <= 63
        && text.chars().all(|c| c.is_ascii_alphanumeric() || is_inner(c))
        && !text.starts_with(is_inner)
        && !text.ends_with(is_inner)
}

/// Returns true if a label, a taint or a resource may have this name.
pub fn is_label_key(text: &str) -> bool {
    let (domain, name) = text.split_once('/').map_or((None, text), |(domain, name)| (Some(domain), name));
    !name.is_empty() && is_label_value(name) && domain.is_none_or(is_dns_name)
}

/// Returns true for a name of lower-case DNS labels with dots between them, as most objects have.
pub fn is_dns_name(text: &str) -> bool {
    let is_part = |part: &str| {
        !part.is_empty()
            && part.bytes().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'-')
            && !part.starts_with('-')
            && !part.ends_with('-')
    };
    text.len() <= 253 && text.split('.').all(is_part)
}
