//! Kills executors whose callers are gone, and those that take too much memory or disk. Ends those that are idle for long.
//!
//! If memory runs out faster than this notices, Linux kills an executor before the server.

use std::{
    fs, io,
    path::Path,
    sync::{Arc, Weak, atomic::Ordering},
    thread::{self, Thread},
    time::Duration,
};

use lineate_os::{Memory, resident_bytes_of};
use lineate_types::limits;

use super::executors::{Busy, Executors};

const MIB: u64 = 1024 * 1024;
/// How often running queries are examined. A thread gets some dozen megabytes of new memory in this time.
const TICK: Duration = Duration::from_millis(20);
/// The disk is examined at one of so many ticks.
const DISK_TICKS: u64 = 5;
/// How long an executor is kept without a query.
const IDLE: Duration = Duration::from_secs(30);
/// The memory that queries leave to the server, or an eighth of all if that is less.
const RESERVE_BYTES: u64 = 512 * MIB;
/// A query with less memory is never stopped because the machine is full.
const SMALL_BYTES: u64 = 128 * MIB;

/// Starts the thread, which ends after the executors are dropped. It sleeps while no query runs, and must be unparked when one begins.
pub(super) fn start(executors: Weak<Executors>) -> io::Result<Thread> {
    let supervising = move || {
        for tick in 0_u64.. {
            let Some(has_queries) = executors.upgrade().map(|executors| examine(&executors, tick)) else {
                return;
            };
            if has_queries {
                thread::sleep(TICK);
            } else {
                thread::park_timeout(IDLE);
            }
        }
    };
    Ok(thread::Builder::new().name("sql-supervisor".to_owned()).spawn(supervising)?.thread().clone())
}

/// Returns whether any query runs.
fn examine(executors: &Executors, tick: u64) -> bool {
    executors.retire(|_, idle| idle >= IDLE);
    let mut queries = executors.busy();
    let has_queries = !queries.is_empty();
    for query in queries.iter().filter(|query| query.gone.is_cancelled()) {
        executors.stop(query, "its caller is gone".to_owned());
    }
    queries.retain(|query| !query.process.is_stopped());
    if !queries.is_empty() {
        limit_memory(executors, &queries);
        if tick.is_multiple_of(DISK_TICKS) {
            limit_disk(executors, &queries);
        }
    }
    has_queries
}

/// If memory is short, ends the largest idle executor, or else the largest query. An idle one can have memory that its allocator keeps.
fn limit_memory(executors: &Executors, queries: &[Arc<Busy>]) {
    let resident = |id: u32| resident_bytes_of(id).unwrap_or(0);
    let idle: Vec<(u64, u32)> = executors.idle_ids().into_iter().map(|id| (resident(id), id)).collect();
    let busy: Vec<(u64, &Arc<Busy>)> =
        queries.iter().map(|query| (resident(query.process.id), query)).collect();
    let all_bytes = idle.iter().map(|(bytes, _)| bytes).chain(busy.iter().map(|(bytes, _)| bytes)).sum();
    let Some(shortage) = shortage(all_bytes, executors.resources.process_bytes, lineate_os::memory()) else {
        return;
    };
    if let Some((_, largest)) = idle.into_iter().max().filter(|(bytes, _)| *bytes > shortage.spared_bytes) {
        return executors.retire(|id, _| id == largest);
    }
    let with_reads = busy
        .into_iter()
        .map(|(bytes, query)| (bytes + query.process.read_bytes.load(Ordering::Relaxed) as u64, query));
    let largest =
        with_reads.max_by_key(|(bytes, _)| *bytes).filter(|(bytes, _)| *bytes > shortage.spared_bytes);
    if let Some((bytes, query)) = largest {
        let why = format!(
            "it needs too much memory: it has about {} MiB, and {}; make its texts, lists and windows shorter, or run fewer queries at a time",
            bytes / MIB,
            shortage.why
        );
        executors.stop(query, why);
    }
}

/// Too little memory.
struct Shortage {
    why: String,
    /// Executors with at most so much go on.
    spared_bytes: u64,
}

/// Whether executors have too much memory together: more than their limit, or so much that little is left of the machine or the cgroup.
fn shortage(all_bytes: u64, most_bytes: u64, server: Option<Memory>) -> Option<Shortage> {
    if all_bytes > most_bytes {
        return Some(Shortage {
            why: format!("all queries can have {} MiB", most_bytes / MIB),
            spared_bytes: 0,
        });
    }
    let Memory { resident_bytes, available_bytes, limit_bytes } = server?;
    let left_bytes = available_bytes.min(limit_bytes.saturating_sub(resident_bytes + all_bytes));
    (left_bytes < RESERVE_BYTES.min(limit_bytes / 8)).then(|| Shortage {
        why: format!("the server has {} MiB left", left_bytes / MIB),
        spared_bytes: SMALL_BYTES,
    })
}

/// Stops the query with the most temporary files, if all have more than half of the space. An executor only bounds its own.
fn limit_disk(executors: &Executors, queries: &[Arc<Busy>]) {
    let used: Vec<(u64, &Arc<Busy>)> =
        queries.iter().map(|query| (bytes_in(&query.process.directory), query)).collect();
    let all_bytes: u64 = used.iter().map(|(bytes, _)| bytes).sum();
    let Some((bytes, query)) = used.into_iter().max_by_key(|(bytes, _)| *bytes) else { return };
    let free_bytes = || executors.node.data_dir().available_bytes().unwrap_or(u64::MAX);
    if all_bytes > 0 && all_bytes > limits::SQL_DISK_BYTES.min(free_bytes()) {
        let why = format!(
            "it has {} MiB on the disk, and there is no more space for queries; sort or join fewer rows",
            bytes / MIB
        );
        executors.stop(query, why);
    }
}

/// The size of the files in a directory and those below it. Files that vanish meanwhile are not counted.
fn bytes_in(directory: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => bytes_in(&entry.path()),
        other => other.map_or(0, |metadata| metadata.len()),
    };
    fs::read_dir(directory).into_iter().flatten().flatten().map(size).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_short_beyond_the_limit_or_if_the_machine_is_full() {
        // In MiB: of the executors, of the server, and what the machine says is left. Executors may have 2,000 of 4,000.
        for ([all, resident, available], spared) in [
            ([1_900, 1_000, 9_000], None),
            ([2_100, 1_000, 9_000], Some(0)),
            // The cgroup is full.
            ([1_000, 2_600, 9_000], Some(SMALL_BYTES)),
            // Other programs have the memory.
            ([100, 100, 400], Some(SMALL_BYTES)),
        ] {
            let server = Memory {
                resident_bytes: resident * MIB,
                available_bytes: available * MIB,
                limit_bytes: 4_000 * MIB,
            };
            let found = shortage(all * MIB, 2_000 * MIB, Some(server));
            assert_eq!(found.map(|shortage| shortage.spared_bytes), spared, "{all} {resident} {available}");
        }
    }
}
