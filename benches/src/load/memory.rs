//! The memory use of another process, and the memory that the machine has left.

use std::fs;

use crate::{Error, Result};

/// A process whose memory use is watched.
#[derive(Debug, Clone, Copy)]
pub struct PeakMemory {
    process_id: u32,
}

impl PeakMemory {
    /// Begins to watch. Where the system cannot reset the peak, it includes what came before.
    pub fn watch(process_id: u32) -> Self {
        // This number resets the peak, see proc(5).
        let _ = fs::write(format!("/proc/{process_id}/clear_refs"), "5");
        Self { process_id }
    }

    /// Megabytes that it used at most since the watching began.
    ///
    /// # Errors
    /// The process is gone.
    pub fn megabytes(&self) -> Result<f64> {
        Ok(read_bytes(&format!("/proc/{}/status", self.process_id), "VmHWM:")? as f64 / 1e6)
    }
}

/// The resident memory of a process, without the pages of files.
///
/// # Errors
/// The process is gone.
pub fn anonymous_bytes(process_id: u32) -> Result<u64> {
    read_bytes(&format!("/proc/{process_id}/status"), "RssAnon:")
}

/// The memory that new processes can use without swapping.
///
/// # Errors
/// The system does not say.
pub fn available_bytes() -> Result<u64> {
    read_bytes("/proc/meminfo", "MemAvailable:")
}

fn read_bytes(path: &str, name: &str) -> Result<u64> {
    let text = fs::read_to_string(path).map_err(Error::file(path))?;
    bytes(&text, name).ok_or_else(|| Error::program(path, format!("it has no line `{name}`")))
}

fn bytes(text: &str, name: &str) -> Option<u64> {
    let size = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kibibytes: u64 = size.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes * 1_024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_peak_is_read_from_the_status() {
        let status = "Name:\ta\nVmPeak:\t   9 kB\nVmHWM:\t   62500 kB\nVmRSS:\t   1 kB\n";
        assert_eq!(bytes(status, "VmHWM:"), Some(64_000_000));
        assert_eq!(bytes("Name:\ta\n", "VmHWM:"), None);
    }

    #[test]
    fn the_peak_of_this_process_can_be_read() {
        assert!(PeakMemory::watch(std::process::id()).megabytes().expect("it runs") > 0.0);
    }
}
