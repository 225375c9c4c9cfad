//! The memory allocator, and its settings.
#![allow(unsafe_code)] // The crate `mimalloc` has no functions for options.

use std::ffi::{c_int, c_long};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `mi_option_purge_delay`: the time after which freed memory is returned to the system, in ms.
const PURGE_DELAY: c_int = 15;

unsafe extern "C" {
    fn mi_option_set(option: c_int, value: c_long);
    #[cfg(test)]
    safe fn mi_option_get(option: c_int) -> c_long;
}

/// Keeps freed memory for 30 seconds instead of one, unless `MIMALLOC_PURGE_DELAY` is set. A busy coordinator frees
/// its log with each snapshot and fills it again, and would spend a twentieth of its CPU on page faults. It must be
/// called before there is another thread.
pub fn keep_freed_memory() {
    if std::env::var_os("MIMALLOC_PURGE_DELAY").is_none() {
        // SAFETY: The option exists, and no other thread reads it yet.
        unsafe { mi_option_set(PURGE_DELAY, 30_000) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // No other option has this default, so this fails if another version of mimalloc numbers them differently.
    #[test]
    fn the_option_is_the_one_that_is_a_second_by_default() {
        assert_eq!(mi_option_get(PURGE_DELAY), 1_000);
    }
}
