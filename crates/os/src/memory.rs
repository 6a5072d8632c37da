//! The memory of this process, and how much more it can get. Only Linux says so here.

use std::{fs, path::Path, sync::LazyLock};

/// The limit of the cgroup of this process, when it was first needed.
static CGROUP_BYTES: LazyLock<Option<u64>> = LazyLock::new(|| {
    cgroup_limit(&fs::read_to_string("/proc/self/cgroup").ok()?, |file| fs::read_to_string(file).ok())
});

/// The memory of this process at one time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Memory {
    /// What it has, without cached files. This includes free memory that its allocator keeps.
    pub resident_bytes: u64,
    /// How much more it can get without swapping. Other processes count on the machine, but not in its cgroup.
    pub available_bytes: u64,
    /// The memory of the machine, or the limit of its cgroup if that is lower.
    pub limit_bytes: u64,
}

/// Reads the memory of this process. `None` on other systems than Linux, or without `/proc`.
pub fn memory() -> Option<Memory> {
    if !cfg!(target_os = "linux") {
        return None;
    }
    let machine = fs::read_to_string("/proc/meminfo").ok()?;
    let resident_bytes = bytes_of("RssAnon:", &fs::read_to_string("/proc/self/status").ok()?)?;
    let limit_bytes = bytes_of("MemTotal:", &machine)?.min(CGROUP_BYTES.unwrap_or(u64::MAX));
    let available_bytes =
        bytes_of("MemAvailable:", &machine)?.min(limit_bytes.saturating_sub(resident_bytes));
    Some(Memory { resident_bytes, available_bytes, limit_bytes })
}

/// The memory of another process, like [`Memory::resident_bytes`]. `None` if it has ended, or on other systems than Linux.
pub fn resident_bytes_of(process: u32) -> Option<u64> {
    bytes_of("RssAnon:", &fs::read_to_string(format!("/proc/{process}/status")).ok()?)
}

/// The lower of `ulimit -d` and `ulimit -v`. `None` without such a limit, or on other systems than Linux.
pub fn memory_ulimit_bytes() -> Option<u64> {
    let limits = fs::read_to_string("/proc/self/limits").ok()?;
    let soft_limit = |line: &str| -> Option<u64> {
        let values = line.strip_prefix("Max data size").or_else(|| line.strip_prefix("Max address space"))?;
        values.split_whitespace().next()?.parse().ok()
    };
    limits.lines().filter_map(soft_limit).min()
}

/// Parses a line such as `MemTotal: 16 kB`.
fn bytes_of(name: &str, lines: &str) -> Option<u64> {
    let value = lines.lines().find_map(|line| line.strip_prefix(name))?;
    value.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

/// The lowest limit of some cgroups and their ancestors, in both versions of cgroups. A container may only see the root.
fn cgroup_limit(cgroups: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limit = |line: &str| -> Option<u64> {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            "memory" => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            _ => return None,
        };
        let texts =
            Path::new(group).ancestors().filter_map(|group| read(&Path::new(root).join(group).join(file)));
        // Without a limit, the file says `max`.
        texts.filter_map(|text| text.trim().parse::<u64>().ok()).min()
    };
    cgroups.lines().filter_map(limit).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_linux_reports_memory() {
        assert_eq!(memory().is_some(), cfg!(target_os = "linux"));
        assert_eq!(bytes_of("RssAnon:", "VmRSS:\t 9 kB\nRssAnon:\t    2 kB\n"), Some(2_048));
    }

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_counts() {
        let files = [
            ("/sys/fs/cgroup/a/b/memory.max", "max\n"),
            ("/sys/fs/cgroup/a/memory.max", "700\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "500\n"),
        ];
        let read = |file: &Path| {
            files.iter().find(|(name, _)| Path::new(name) == file).map(|(_, text)| (*text).to_owned())
        };
        assert_eq!(cgroup_limit("0::/a/b\n", read), Some(700));
        assert_eq!(cgroup_limit("5:cpu:/a\n4:memory:/hidden\n0::/\n", read), Some(500));
        assert_eq!(cgroup_limit("0::/\n", read), None);
    }
}
