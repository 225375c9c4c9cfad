//! Turns objects that a person handed in into attempts. Sets what makes an object part of an
//! attempt, and removes what would start it a second time, or delete it before its end is recorded.
//! The rest stays as it is.
//!
//! `docs/reference/kubernetes-fields.md` says what happens to each field.

mod companions;
mod defined;
mod job;
mod metadata;
mod naming;
#[cfg(test)]
mod naming_tests;
mod pod;
mod priority;
mod ray;
mod spark;
mod spark_submit;
#[cfg(test)]
mod spark_submit_tests;
mod task;
#[cfg(test)]
mod tests;

use protocol::workload::{Framework, NativeManifest, WorkloadSpec};

use super::super::defined::Defined;
use super::error::ManifestError;
use super::fields::remove_nulls;
use super::layout::{FrameworkObjects, Layout};

pub(in crate::runtime) use defined::revision_mark;
pub(super) use naming::operator_driver;
pub(in crate::runtime) use naming::{generated_name, needed_names, preferred_name};
pub(in crate::runtime) use priority::{ClassSubstitutes, priority_classes};
pub(super) use spark::driver_account;

/// Lays out an object that was handed in.
pub(super) fn objects(
    layout: &Layout<'_>,
    framework: Framework,
    manifest: &NativeManifest,
) -> Result<FrameworkObjects, ManifestError> {
    if let Some(withheld) = layout.order.spec.objects.iter().find(|own| own.content.is_none() && own.digest.is_empty())
    {
        return Err(ManifestError::Withheld(format!("{:?} {}", withheld.kind, withheld.name)));
    }
    let mut object = layout.order.spec.pod_source().unwrap_or_default();
    layout.use_own_config_maps(&mut object);
    priority::replace_classes(manifest.kind(), &mut object, &layout.rules.priority_classes);
    layout.use_own_claim_templates(&mut object);
    layout.adapt_to_name(&mut object);
    let mut made = match manifest.defined_kind() {
        Some(kind) => defined::objects(layout, (manifest, kind), object),
        None => {
            framework.kind().edit(&mut object);
            match framework {
                Framework::Batch => job::objects(layout, object),
                Framework::Ray => ray::objects(layout, object),
                Framework::Spark if layout.order.spec.is_from_spark_submit() => spark_submit::objects(layout, object),
                Framework::Spark => spark::objects(layout, object),
            }
        }
    }?;
    if let Some((index, job)) = task::job_index(layout.order).zip(made.objects.last_mut()) {
        task::reduce_to_index(layout, index, &mut job.object["spec"]);
        made.samples = vec![layout.sample(&job.name, &job.object["spec"]["template"])];
    }
    for manifest in made.objects.iter_mut().chain(&mut made.samples) {
        remove_nulls(&mut manifest.object);
    }
    Ok(made)
}

/// Returns what an attempt keeps of its definition.
pub(super) fn defined_of(spec: &WorkloadSpec) -> Option<Box<Defined>> {
    let kind = spec.defined_kind()?;
    let groups = kind.of_pods().groups_of(&spec.pod_source()?).unwrap_or_default();
    let later_groups = groups.into_iter().filter(|group| group.starts_later).map(|group| group.name).collect();
    Some(Box::new(Defined { kind: kind.clone(), later_groups }))
}
