//! Writing to the disk before a sync asks for it. Only Linux is told here.

use std::{fs::File, ops::Range};

/// Begins to write some bytes of a file to the disk, and does not wait. A later sync then has less to do, and reports any failure.
pub fn begin_writeback(file: &File, bytes: Range<u64>) {
    // This advice starts the writing of dirty pages, and only drops clean ones from the cache.
    #[cfg(target_os = "linux")]
    if let Some(length) = std::num::NonZeroU64::new(bytes.end.saturating_sub(bytes.start)) {
        let _ = rustix::fs::fadvise(file, bytes.start, Some(length), rustix::fs::Advice::DontNeed);
    }
    #[cfg(not(target_os = "linux"))]
    let _ = (file, bytes);
}
