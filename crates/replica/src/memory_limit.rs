//! The memory that this process may use, and the sizes that follow from it (`docs/operate/server.md#give-it-memory`).
//!
//! The nodes of a cluster can have different limits, so neither the state machine nor a result may depend on these sizes.

use std::{fs, sync::LazyLock};

use lineate_types::limits;

const MIB: usize = 1024 * 1024;
/// The memory of a process on a system that does not report it.
const ASSUMED_MIB: usize = 8 * 1024;
/// The default cache is the limit divided by this.
const CACHE_SHARE: usize = 4;
/// Below each of these limits, the buffers of heavy work are halved. They lie between the usual sizes of containers and machines.
const HALVED_BELOW_MIB: [usize; 3] = [3_072, 1_536, 768];
/// The memory of a heavy request beside its buffer, such as decoded batches.
const OVERHEAD_BYTES: usize = 128 * MIB;
/// With less, what does not shrink can take all memory.
const ADVISED_BYTES: usize = 1_024 * MIB;

/// The lowest of the machine's memory, the limit of the cgroup, `ulimit -d` and `ulimit -v`.
#[derive(Debug, Clone, Copy)]
pub struct MemoryLimit {
    bytes: usize,
    kind: LimitKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LimitKind {
    /// The system does not report its memory.
    Assumed,
    /// The whole machine, which other processes need, too.
    Machine,
    /// It was set for this process or its container.
    Set,
}

impl MemoryLimit {
    /// The limit when it was first needed.
    pub fn get() -> Self {
        static LIMIT: LazyLock<MemoryLimit> = LazyLock::new(MemoryLimit::read);
        *LIMIT
    }

    pub(crate) fn read() -> Self {
        let Some(memory) = lineate_os::memory() else {
            return Self { bytes: ASSUMED_MIB.saturating_mul(MIB), kind: LimitKind::Assumed };
        };
        let bytes = memory.limit_bytes.min(lineate_os::memory_ulimit_bytes().unwrap_or(u64::MAX));
        let is_set = machine_bytes().is_some_and(|machine| bytes < machine);
        let kind = if is_set { LimitKind::Set } else { LimitKind::Machine };
        Self { bytes: usize::try_from(bytes).unwrap_or(usize::MAX), kind }
    }

    /// The limit in bytes.
    pub fn bytes(self) -> usize {
        self.bytes
    }

    /// The size of a buffer that has `full_bytes` if there is enough memory.
    pub fn scale(self, full_bytes: usize) -> usize {
        full_bytes >> HALVED_BELOW_MIB.iter().filter(|step| self.bytes / MIB < **step).count()
    }

    /// The default size of the cache for lookups.
    pub fn cache_bytes(self) -> usize {
        let share = self.bytes / CACHE_SHARE;
        if self.kind == LimitKind::Set { share } else { share.min(limits::CACHE_BYTES) }
    }

    /// How many heavy requests of one project fit beside the default cache. At least two, so that a long one does not block all others.
    pub fn heavy_requests(self) -> usize {
        let each_bytes = self.scale(limits::SORT_BYTES) + OVERHEAD_BYTES;
        ((self.bytes - self.cache_bytes()) / each_bytes).clamp(2, limits::HEAVY_REQUESTS)
    }

    /// What to tell the operator of a server with a cache of this size.
    pub fn warnings(self, cache_bytes: usize) -> Vec<String> {
        let (mut warnings, limit_mib) = (Vec::new(), self.bytes / MIB);
        if self.kind != LimitKind::Assumed && cache_bytes > self.bytes / 3 * 2 {
            warnings.push(format!(
                "`cache_bytes` is {} MiB, but the whole server has {limit_mib} MiB of memory, so it may be killed when the cache fills; \
                 set at most {} MiB, or give it more memory",
                cache_bytes / MIB,
                limit_mib / 2
            ));
        }
        if self.bytes < ADVISED_BYTES {
            warnings.push(format!(
                "the server has only {limit_mib} MiB of memory, so it may be killed during a large load; give it at least {} MiB",
                ADVISED_BYTES / MIB
            ));
        }
        warnings
    }
}

fn machine_bytes() -> Option<u64> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_follow_the_limit() {
        // The cache and the buffer of a load in MiB, heavy requests, and warnings.
        for (mib, kind, expected) in [
            (512, LimitKind::Set, [128, 64, 2, 1]),
            (1_024, LimitKind::Set, [256, 128, 3, 0]),
            (2_048, LimitKind::Set, [512, 256, 4, 0]),
            (4_096, LimitKind::Set, [1_024, 512, 4, 0]),
            (8_192, LimitKind::Set, [2_048, 512, 8, 0]),
            (8_192, LimitKind::Machine, [256, 512, 8, 0]),
        ] {
            let limit = MemoryLimit { bytes: mib * MIB, kind };
            let (cache, buffer) = (limit.cache_bytes(), limit.scale(limits::SORT_BYTES));
            assert_eq!(
                [cache / MIB, buffer / MIB, limit.heavy_requests(), limit.warnings(cache).len()],
                expected
            );
            assert!(limit.warnings(limit.bytes).concat().contains("`cache_bytes`"));
        }
    }
}
