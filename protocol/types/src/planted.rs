//! Bugs and rare paths that simulations select in the product. Only builds with the feature
//! `planted` contain them, and no product build does.
//!
//! - **Planted bugs** prove that the simulation finds real ones. Each crate's bugs are in a file of
//!   its own.
//! - **Rare paths** are correct, but hardly ever taken: the log is full, or a snapshot is due
//!   early. The idea is that of FoundationDB's `BUGGIFY`.
//!
//! All crates use these switches. They hold for one thread, so that several simulations can run
//! side by side.

#[cfg(feature = "planted")]
thread_local! {
    static SELECTED: std::cell::Cell<Option<&'static str>> = const { std::cell::Cell::new(None) };
    static PATHS: std::cell::Cell<Option<RarePaths>> = const { std::cell::Cell::new(None) };
}

/// Selects a bug for this thread, or none.
#[cfg(feature = "planted")]
pub fn select(name: Option<&'static str>) {
    SELECTED.set(name);
}

/// Returns the bug that is selected for this thread.
#[cfg(feature = "planted")]
pub fn selected() -> Option<&'static str> {
    SELECTED.get()
}

/// Returns true if this bug is selected on this thread.
#[cfg(feature = "planted")]
pub fn is(name: &str) -> bool {
    SELECTED.get() == Some(name)
}

/// Returns false: this build has no planted bugs.
#[cfg(not(feature = "planted"))]
#[inline(always)]
pub const fn is(_name: &str) -> bool {
    false
}

/// The choice of rare paths.
#[cfg(feature = "planted")]
#[derive(Debug, Clone, Copy)]
pub struct RarePaths {
    /// It determines which paths can be taken, and when.
    pub seed: u64,
    /// Paths that are never taken.
    pub never: &'static [&'static str],
}

/// Selects the rare paths that this thread takes from now on, or none.
#[cfg(feature = "planted")]
pub fn take_rare_paths(paths: Option<RarePaths>) {
    PATHS.set(paths);
}

/// Returns true if this thread is to take a rare path now. A seed takes one in four paths, each of
/// them once in `every` opportunities.
#[cfg(feature = "planted")]
pub fn takes(path: &str, every: u64) -> bool {
    use crate::seeds::mix;

    let Some(paths) = PATHS.get() else { return false };
    let name = path
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3));
    let next = mix(paths.seed);
    // The upper half of the seed stays, and chooses the paths. The lower one changes each time.
    let seed = paths.seed & !u64::from(u32::MAX) | next & u64::from(u32::MAX);
    PATHS.set(Some(RarePaths { seed, ..paths }));
    let is_chosen = mix(name ^ (paths.seed >> 32)).is_multiple_of(4);
    is_chosen && (next >> 32).is_multiple_of(every) && !paths.never.contains(&path)
}

/// Returns false: this build takes rare paths only for their own reasons.
#[cfg(not(feature = "planted"))]
#[inline(always)]
pub const fn takes(_path: &str, _every: u64) -> bool {
    false
}
