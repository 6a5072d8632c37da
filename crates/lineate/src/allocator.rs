//! The allocator of the program.
//!
//! Loads, joins and queries free and allocate hundreds of megabytes a second. By default, the allocator returns memory to the system when it
//! was free for a second, and the system clears it before its next use. This takes longer than copying as many bytes. So free memory is kept
//! for ten seconds: a short command returns none, and a server returns what it does not need.

use std::ffi::{c_int, c_long};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of `purge_delay` among the options of mimalloc 3.
const PURGE_DELAY: c_int = 15;
/// The number of `arena_purge_immediate_size`: blocks of that many KiB are returned without the delay.
const UNDELAYED_KIB: c_int = 53;
/// How long free memory is kept, in milliseconds.
const KEPT_MS: c_long = 10_000;

#[allow(unsafe_code, reason = "the crate `mimalloc` has no function for options")]
// SAFETY: `mimalloc.h` declares both functions with these types, and `mi_option_t` is an enum. They take and return numbers, and ignore
// an option that does not exist.
unsafe extern "C" {
    safe fn mi_option_set_default(option: c_int, value: c_long);
    #[cfg(test)]
    safe fn mi_option_get(option: c_int) -> c_long;
}

/// Keeps free memory for longer, unless the environment variable `MIMALLOC_PURGE_DELAY` says how long.
pub(crate) fn keep_free_memory() {
    mi_option_set_default(PURGE_DELAY, KEPT_MS);
    mi_option_set_default(UNDELAYED_KIB, c_int::MAX.into());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_memory_is_kept_for_longer_than_by_default() {
        // A second is the default of no other option.
        assert_eq!(
            mi_option_get(PURGE_DELAY),
            1_000,
            "mimalloc has other options, or its environment is set"
        );
        assert_eq!(mi_option_get(UNDELAYED_KIB), 32 * 1024, "mimalloc has other options");
        keep_free_memory();
        assert_eq!(mi_option_get(PURGE_DELAY), KEPT_MS);
    }
}
