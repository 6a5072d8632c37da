//! The clock of a store, which provides commit times and the time of answers
//! (`docs/design/log-and-time.md#wrong-clocks`).
//!
//! A commit time cannot be taken back, but the system clock can be set to any value at any time. So the system clock is
//! not used directly. The current time is *the boot time of the host plus its uptime*. The boot time is computed from
//! the system clock and checked regularly. If it changed a little, the new value is used. If it changed a lot, that is
//! a [`ClockFault`]. Keeping the old value would be right for a wrong system clock, but a paused machine is far more
//! common. The kernel is not asked whether NTP is synchronized, because it denies that in many containers.
//!
//! Invariants:
//! - a large change of the system clock never affects [`StoreClock::time`], unless an operator confirms it, or the
//!   previous time is known to be wrong;
//! - this also holds across restarts of the node, until the host reboots ([`ClockFile`]).
//!
//! If the clock of a store was corrected, its commit times are ahead of the time of day ([`ClockCorrections`]).
//! [`Clock::now`], which consensus uses, returns the time on the scale of commit times.

mod host;
#[cfg(test)]
mod tests;

use std::{
    mem::discriminant,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
};

use lineate_consensus::{Clock, ClockFault};
use lineate_storage::{ClockFile, ClockSetting};
use lineate_types::{ClockCorrections, TimestampUs, limits};
use parking_lot::{Mutex, RwLock};

pub use host::{HostClock, SystemClock};

use crate::Result;

/// How often the system clock is checked, in microseconds of uptime.
const CHECK_US: i64 = 100_000;
/// How long reading the clocks may take, and how often it is retried if it takes longer.
const READING_US: i64 = 1_000;
const READINGS: usize = 100;
/// Smaller changes of the system clock are neither logged nor stored.
const NOTABLE_US: u64 = 1_000_000;

/// The clock of a store.
pub struct StoreClock {
    host: Arc<dyn HostClock>,
    boot_id: Option<String>,
    /// A copy of [`Trust::booted_at_us`] that can be read without a lock.
    booted_at_us: AtomicI64,
    /// The uptime at which the system clock is checked next.
    next_check_us: AtomicI64,
    assessment: Mutex<Assessment>,
    remembered: Mutex<StoredSetting>,
    corrections: RwLock<ClockCorrections>,
    /// A copy of [`ClockCorrections::ahead`] that can be read without a lock.
    ahead_us: AtomicI64,
    /// Whether a correction is being recorded. Its commit time is far ahead of the current time.
    is_correcting: AtomicBool,
}

/// The state of the system clock, and what was logged about it.
#[derive(Debug)]
struct Assessment {
    trust: Trust,
    /// The last fault that was logged.
    logged: Option<ClockFault>,
}

/// How the system clock is set, and whether it can be trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Trust {
    /// The trusted boot time of the host.
    booted_at_us: i64,
    /// The boot time according to the system clock, if it jumped.
    jumped_to_us: Option<i64>,
    /// Whether the trusted time is known to be wrong. Then any other time is accepted.
    is_refuted: bool,
}

/// The setting of the system clock that is stored for later processes.
struct StoredSetting {
    file: ClockFile,
    /// The stored boot time, if it belongs to the current boot.
    booted_at_us: Option<i64>,
}

impl StoreClock {
    /// The clock of a store. `file` contains the setting of the system clock that the previous process trusted.
    pub(crate) fn new(host: Arc<dyn HostClock>, file: ClockFile) -> Self {
        let boot_id = host.boot_id();
        // Uptimes of different boots cannot be compared.
        let same_run = file.read().filter(|setting| Some(&setting.boot_id) == boot_id.as_ref());
        let remembered = same_run.map(|setting| setting.booted_at_us);
        let found_us = booted_at_us(&*host);
        let mut trust = Trust::of(remembered.unwrap_or(found_us));
        trust.see(found_us);
        Self {
            boot_id,
            booted_at_us: AtomicI64::new(trust.booted_at_us),
            next_check_us: AtomicI64::new(host.uptime().0.saturating_add(CHECK_US)),
            assessment: Mutex::new(Assessment { trust, logged: None }),
            remembered: Mutex::new(StoredSetting { file, booted_at_us: remembered }),
            corrections: RwLock::default(),
            ahead_us: AtomicI64::new(0),
            is_correcting: AtomicBool::new(false),
            host,
        }
    }

    /// The current time.
    pub(crate) fn time(&self) -> TimestampUs {
        let uptime_us = self.host.uptime().0;
        if uptime_us >= self.next_check_us.load(Ordering::Relaxed) {
            self.check_system_clock(uptime_us);
        }
        TimestampUs(self.booted_at_us.load(Ordering::Relaxed).saturating_add(uptime_us))
    }

    /// The corrections that convert commit times to times of day.
    #[inline]
    pub fn corrections(&self) -> ClockCorrections {
        self.corrections.read().clone()
    }

    /// Adopts the corrections of the state. Returns whether there are new ones.
    pub fn follow(&self, corrections: &ClockCorrections) -> bool {
        if self.corrections.read().len() == corrections.len() {
            return false;
        }
        self.ahead_us.store(corrections.ahead().0, Ordering::Relaxed);
        *self.corrections.write() = corrections.clone();
        true
    }

    /// Allows commit times ahead of the current time until the guard is dropped, so that a correction can be recorded.
    pub(crate) fn correct(&self) -> Correcting<'_> {
        self.is_correcting.store(true, Ordering::Relaxed);
        Correcting(self)
    }

    /// The time of the system clock.
    pub(crate) fn system(&self) -> TimestampUs {
        self.host.system()
    }

    /// Checks that `as_of` is not far ahead of the current time, so that it can answer requests about the present.
    ///
    /// # Errors
    /// [`ClockFault::Behind`].
    pub(crate) fn check_present(&self, as_of: TimestampUs) -> std::result::Result<(), ClockFault> {
        self.behind(as_of).map_or(Ok(()), Err)
    }

    /// Trusts the current setting of the system clock unconditionally.
    ///
    /// # Errors
    /// Returns an error if the setting cannot be stored, since the next process would not know it.
    pub(crate) fn accept(&self) -> Result<()> {
        let found = Trust::of(booted_at_us(&*self.host));
        self.remembered.lock().set(self.boot_id.as_deref(), found.booted_at_us)?;
        self.assessment.lock().trust = found;
        self.booted_at_us.store(found.booted_at_us, Ordering::Relaxed);
        Ok(())
    }

    /// Stores the setting of the system clock if it is trusted and not stored yet. So there is at most one write per
    /// change of the clock.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub(crate) fn remember(&self) -> Result<()> {
        let Trust { booted_at_us, jumped_to_us, is_refuted } = self.assessment.lock().trust;
        if is_refuted || jumped_to_us.is_some() {
            return Ok(());
        }
        self.remembered.lock().set(self.boot_id.as_deref(), booted_at_us)
    }

    /// Returns a fault if the clock is far behind the latest commit time. Then it is wrong now, or was wrong earlier.
    fn behind(&self, latest: TimestampUs) -> Option<ClockFault> {
        let (now, ahead_us) = (self.time(), self.ahead_us.load(Ordering::Relaxed));
        let latest = TimestampUs(latest.0.saturating_sub(ahead_us));
        let is_behind = latest.0.saturating_sub(now.0) > limits::CLOCK_STEP_US;
        is_behind.then_some(ClockFault::Behind { now, latest })
    }

    /// Checks whether the system clock was changed.
    fn check_system_clock(&self, uptime_us: i64) {
        let mut assessment = self.assessment.lock();
        self.next_check_us.store(uptime_us.saturating_add(CHECK_US), Ordering::Relaxed);
        assessment.trust.see(booted_at_us(&*self.host));
        self.booted_at_us.store(assessment.trust.booted_at_us, Ordering::Relaxed);
    }
}

impl Clock for StoreClock {
    fn now(&self) -> TimestampUs {
        TimestampUs(self.time().0.saturating_add(self.ahead_us.load(Ordering::Relaxed)))
    }

    fn fault(&self, latest: TimestampUs) -> Option<ClockFault> {
        // Computed first, because both may lock `assessment`.
        let (expected, behind) = (self.time(), self.behind(latest));
        let mut assessment = self.assessment.lock();
        let fault = assessment.trust.jump(expected).or(behind);
        assessment.trust.is_refuted = matches!(fault, Some(ClockFault::Behind { .. }));
        assessment.log_change(fault);
        fault.filter(|_| !assessment.trust.is_refuted || !self.is_correcting.load(Ordering::Relaxed))
    }
}

/// Allows commit times ahead of the current time until it is dropped.
pub(crate) struct Correcting<'a>(&'a StoreClock);

impl Drop for Correcting<'_> {
    fn drop(&mut self) {
        self.0.is_correcting.store(false, Ordering::Relaxed);
    }
}

impl Assessment {
    /// Logs when a fault appears, changes its kind or disappears.
    fn log_change(&mut self, fault: Option<ClockFault>) {
        let kind = |fault: &Option<ClockFault>| fault.as_ref().map(discriminant);
        if kind(&self.logged) == kind(&fault) {
            return;
        }
        match &fault {
            Some(fault) => {
                tracing::error!(%fault, "writes are rejected until the system clock can be trusted")
            }
            None => tracing::info!("the system clock is trusted again"),
        }
        self.logged = fault;
    }
}

impl StoredSetting {
    fn set(&mut self, boot_id: Option<&str>, booted_at_us: i64) -> Result<()> {
        let is_known = self.booted_at_us.is_some_and(|known| known.abs_diff(booted_at_us) <= NOTABLE_US);
        if let Some(boot_id) = boot_id.filter(|_| !is_known) {
            self.file.write(&ClockSetting { boot_id: boot_id.to_owned(), booted_at_us })?;
            self.booted_at_us = Some(booted_at_us);
        }
        Ok(())
    }
}

impl Trust {
    fn of(booted_at_us: i64) -> Self {
        Self { booted_at_us, jumped_to_us: None, is_refuted: false }
    }

    /// Returns a fault if the system clock jumped. `expected` is the trusted time.
    fn jump(&self, expected: TimestampUs) -> Option<ClockFault> {
        let by_us = self.jumped_to_us?.saturating_sub(self.booted_at_us);
        Some(ClockFault::Jumped { expected, found: TimestampUs(expected.0.saturating_add(by_us)) })
    }

    /// Updates the state with the boot time according to the system clock.
    fn see(&mut self, booted_at_us: i64) {
        let by_us = booted_at_us.abs_diff(self.booted_at_us);
        if by_us > limits::CLOCK_STEP_US.unsigned_abs() && !self.is_refuted {
            self.jumped_to_us = Some(booted_at_us);
            return;
        }
        if by_us > NOTABLE_US {
            let by_us = booted_at_us.saturating_sub(self.booted_at_us);
            tracing::info!(by_us, "the system clock was changed slightly, and the new time is accepted");
        }
        (self.booted_at_us, self.jumped_to_us) = (booted_at_us, None);
    }
}

/// Returns the boot time of the host according to its system clock. If the process was suspended between reading the
/// two clocks, it reads them again.
fn booted_at_us(host: &dyn HostClock) -> i64 {
    let (mut least_us, mut booted_at_us) = (i64::MAX, 0);
    for _ in 0..READINGS {
        let before_us = host.uptime().0;
        let system_us = host.system().0;
        let took_us = host.uptime().0.saturating_sub(before_us);
        if took_us < least_us {
            (least_us, booted_at_us) = (took_us, system_us.saturating_sub(before_us));
        }
        if took_us <= READING_US {
            break;
        }
    }
    booted_at_us
}
