//! Loads workloads into the CPU's cache ahead of their use. This changes no result.
//!
//! A workload is a dozen allocations, and nobody has touched them since its last change. Code that follows its pointers
//! waits for memory at each of them. A group of workloads that is loaded level by level waits once for each level.

use super::Workload;

/// The number of workloads that are loaded together. They fit the CPU's second-level cache.
pub(crate) const PREFETCH_GROUP: usize = 64;
const CACHE_LINE_BYTES: usize = 64;
/// The most bytes that are loaded of one allocation. The CPU itself notices a longer sequential read.
const MAX_BYTES: usize = 1024;
/// The locality of data that is loaded into all levels of the cache.
const ALL_LEVELS: i32 = 0;

/// Returns the same items, and loads the workloads of each group of them before it returns the first.
pub fn prefetching<T>(
    items: impl IntoIterator<Item = T>,
    workload: impl Fn(&T) -> &Workload,
) -> impl Iterator<Item = T> {
    let mut items = items.into_iter();
    let next_group = move || {
        let group: Vec<T> = items.by_ref().take(PREFETCH_GROUP).collect();
        prefetch(group.iter().map(&workload));
        (!group.is_empty()).then_some(group)
    };
    std::iter::from_fn(next_group).flatten()
}

/// Loads a group of workloads, with the parts that most of them have.
pub(crate) fn prefetch<'w>(workloads: impl Iterator<Item = &'w Workload> + Clone) {
    workloads.clone().for_each(load);
    for workload in workloads.clone() {
        load(&*workload.spec);
        load(workload.timeline.as_slice());
        workload.attempts.last().into_iter().for_each(load);
    }
    for workload in workloads.clone() {
        if let Some(batch) = &workload.spec.batch {
            load(batch.command.as_slice());
            load(batch.groups.as_slice());
        }
        if let Some(attempt) = workload.attempts.last() {
            load(&*attempt.decision);
            load(attempt.placement.as_slice());
        }
    }
    for workload in workloads {
        workload.spec.batch.iter().filter_map(|batch| batch.command.first()).for_each(|program| load(program.as_str()));
        if let Some(attempt) = workload.attempts.last() {
            load(attempt.decision.candidates.as_slice());
            attempt.placement.first().into_iter().for_each(|group| load(group.nodes.as_slice()));
        }
    }
}

/// Asks the CPU to load the memory of a value, without waiting for it.
#[inline]
fn load<T: ?Sized>(value: &T) {
    let (start, bytes) = (std::ptr::from_ref(value).cast::<u8>(), size_of_val(value).min(MAX_BYTES));
    // The value need not begin where a cache line does, so its last byte may be in one more.
    for offset in (0..bytes).step_by(CACHE_LINE_BYTES).chain(bytes.checked_sub(1)) {
        branches::prefetch_read_data::<u8, ALL_LEVELS>(start.wrapping_add(offset));
    }
}
