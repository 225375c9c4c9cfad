//! The ways in which tasks differ from their array: by their parameters, and by the changes and users of reruns.
//!
//! A rerun never changes the array's own specification, so the other tasks run, and are shown, as they were submitted.

use std::sync::Arc;

use protocol::api::COMMIT_ANNOTATION;
use protocol::workload::{ChangeError, IndexSet, Parameters, SpecChanges, SpecError, WorkloadSpec};
use record::Record;

use super::Tasks;
use crate::access::Submitter;
use crate::state::{Workload, encoded_size};

/// The most different sets of changes among the reruns of one array.
pub const MAX_VARIANTS: usize = 256;
/// The most bytes of their specifications together. Each is a copy of the array's, and is never archived.
const MAX_VARIANT_BYTES: u64 = 8 << 20;

/// A version of an array's specification that some tasks were rerun with.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub(super) struct Variant {
    /// The indexes whose latest or next run uses it.
    indexes: IndexSet,
    /// The changes of all reruns that led to it.
    changes: SpecChanges,
    pub(super) submitter: Option<Arc<Submitter>>,
    #[n(skip)]
    spec: Arc<WorkloadSpec>,
}

/// The reason why tasks can't be rerun with some changes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VariantError {
    #[error(transparent)]
    Unclear(#[from] ChangeError),
    #[error(transparent)]
    Invalid(SpecError),
    #[error(
        "the tasks of a manifest can get new code, variables, a setup and a time limit: otherwise submit a new array"
    )]
    OfManifest,
    #[error(
        "the reruns of an array may have {MAX_VARIANTS} different specifications of 8 MiB in all: submit a new array"
    )]
    TooMany,
    #[error(
        "{user} has changed task {index}, and those changes would run with your identity: see them with `describe --index {index}`, and set each of them yourself"
    )]
    OfOtherUser { user: String, index: u32 },
}

impl Tasks {
    /// Returns the variant for the next run of an index.
    pub fn variant_of(&self, index: u32) -> Option<u32> {
        (0..).zip(self.variants.iter()).find(|(_, variant)| variant.indexes.contains(index)).map(|(number, _)| number)
    }

    pub(super) fn variant(&self, number: Option<u32>) -> Option<&Variant> {
        self.variants.get(number? as usize)
    }

    /// Returns the specification of the tasks that have a variant, or none.
    pub fn spec_of(&self, variant: Option<u32>) -> Arc<WorkloadSpec> {
        self.variant(variant).map_or(&self.spec, |variant| &variant.spec).clone()
    }

    /// Returns the specifications that some of these indexes run with.
    pub fn specs_for(&self, indexes: &IndexSet) -> impl Iterator<Item = Arc<WorkloadSpec>> {
        self.split_by_variant(indexes).into_iter().map(|(variant, _)| self.spec_of(variant))
    }

    /// Returns the specifications of reruns that may still be needed.
    pub fn rerun_specs(&self) -> impl Iterator<Item = &Arc<WorkloadSpec>> {
        self.variants.iter().filter(|variant| !variant.indexes.is_empty()).map(|variant| &variant.spec)
    }

    fn split_by_variant(&self, indexes: &IndexSet) -> Vec<(Option<u32>, IndexSet)> {
        let mut unchanged = indexes.clone();
        let mut parts = vec![];
        for (number, variant) in (0..).zip(self.variants.iter()) {
            parts.push((Some(number), variant.indexes.intersection(indexes)));
            unchanged = unchanged.difference(&variant.indexes);
        }
        parts.push((None, unchanged));
        parts.retain(|(_, indexes)| !indexes.is_empty());
        parts
    }

    pub(crate) fn variant_bytes(&self) -> u64 {
        self.variants.iter().map(|variant| encoded_size(&variant.changes)).sum()
    }

    /// Derives the specifications of all variants from that of the other tasks.
    pub(super) fn derive_variants(&mut self) {
        for variant in Arc::make_mut(&mut self.variants) {
            variant.spec = self.spec.clone();
            // The rerun has checked the changes, and no edit can change the groups that they apply to.
            let _checked = variant.changes.apply(Arc::make_mut(&mut variant.spec));
        }
    }

    /// Lets the next runs of these indexes have further changes, and belong to `caller`. `owner` submitted the array.
    /// After an error, the tasks must be discarded.
    pub(crate) fn vary(
        &mut self,
        indexes: &IndexSet,
        changes: &SpecChanges,
        caller: Option<&Arc<Submitter>>,
        owner: Option<&Arc<Submitter>>,
    ) -> Result<(), VariantError> {
        // The admission completes a manifest's pods, and can't be repeated here.
        if self.spec.manifest.is_some() && changes.changes_pods() {
            return Err(VariantError::OfManifest);
        }
        for (number, part) in self.split_by_variant(indexes) {
            let earlier = self.variant(number).map(|variant| variant.changes.clone()).unwrap_or_default();
            let combined = changes.clone().after(earlier);
            // The array doesn't show these changes, so the caller may not know of them.
            if let Some(author) = self.variant(number).and_then(|variant| variant.submitter.as_ref())
                && caller.into_iter().chain(owner).all(|trusted| trusted.user != author.user)
                && combined != *changes
            {
                let index = part.iter().next().unwrap_or_default();
                return Err(VariantError::OfOtherUser { user: author.user.clone(), index });
            }
            if let Some(number) = number {
                let left = &mut Arc::make_mut(&mut self.variants)[number as usize];
                left.indexes = left.indexes.difference(&part);
            }
            if !combined.is_empty() || caller != owner {
                self.add_to_variant(part, combined, caller.cloned())?;
            }
        }
        Ok(())
    }

    fn add_to_variant(
        &mut self,
        indexes: IndexSet,
        changes: SpecChanges,
        submitter: Option<Arc<Submitter>>,
    ) -> Result<(), VariantError> {
        let variants = Arc::make_mut(&mut self.variants);
        if let Some(same) = variants.iter_mut().find(|other| other.changes == changes && other.submitter == submitter) {
            same.indexes = same.indexes.union(&indexes);
            return Ok(());
        }
        let mut spec = self.spec.clone();
        changes.apply(Arc::make_mut(&mut spec))?;
        if let Some(problem) = spec.problems().into_iter().next() {
            return Err(VariantError::Invalid(problem));
        }
        variants.push(Variant { indexes, changes, submitter, spec });
        let bytes: u64 = variants.iter().map(|variant| encoded_size(&variant.spec)).sum();
        if variants.len() > MAX_VARIANTS || bytes > MAX_VARIANT_BYTES { Err(VariantError::TooMany) } else { Ok(()) }
    }
}

impl Workload {
    fn changes_of(&self, variant: Option<u32>) -> Option<&SpecChanges> {
        Some(&self.tasks.as_ref()?.variant(variant)?.changes)
    }

    /// Returns the parameters of one of its tasks. A variable of a rerun replaces the parameter of the same name.
    pub fn parameters_of(&self, index: u32, variant: Option<u32>) -> Parameters {
        let written = self.spec.array.as_ref().and_then(|array| array.parameters.get(index as usize));
        let mut parameters = written.cloned().unwrap_or_default();
        if let Some(changes) = self.changes_of(variant) {
            changes.override_parameters(&mut parameters);
        }
        parameters
    }

    /// Returns the git commit of the code that its tasks of this variant run.
    pub fn commit_of(&self, variant: Option<u32>) -> Option<&String> {
        match self.changes_of(variant) {
            Some(changes) if changes.code.is_some() => changes.commit.as_ref(),
            _ => self.metadata.as_ref()?.annotations.get(COMMIT_ANNOTATION),
        }
    }
}
