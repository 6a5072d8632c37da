//! The clocks of the host.

use std::time::{SystemTime, UNIX_EPOCH};

use lineate_types::{DurationUs, TimestampUs};

/// The clocks of the machine that a node runs on.
pub trait HostClock: Send + Sync {
    /// The time of day. It can be set to any value at any time.
    fn system(&self) -> TimestampUs;

    /// How long the host has been running, including sleep. It cannot be set.
    fn uptime(&self) -> DurationUs;

    /// Identifies the boot that the uptime counts from. `None` if the host does not provide it. Containers on one host share it.
    fn boot_id(&self) -> Option<String>;
}

/// The real clocks.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl HostClock for SystemClock {
    fn system(&self) -> TimestampUs {
        let micros = |duration: std::time::Duration| i64::try_from(duration.as_micros()).unwrap_or(i64::MAX);
        TimestampUs(match SystemTime::now().duration_since(UNIX_EPOCH) {
            Ok(since) => micros(since),
            Err(before) => -micros(before.duration()),
        })
    }

    fn uptime(&self) -> DurationUs {
        DurationUs(i64::try_from(lineate_os::uptime().as_micros()).unwrap_or(i64::MAX))
    }

    fn boot_id(&self) -> Option<String> {
        lineate_os::boot_id()
    }
}
