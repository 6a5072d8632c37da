//! Tests the clock of a store against everything that can happen to the clocks of its host.

use std::{path::Path, sync::Arc};

use lineate_consensus::{Clock, ClockFault};
use lineate_storage::{ClockFile, DataDir, OpenMode};
use lineate_types::{ClockCorrections, DurationUs, TimestampUs};
use parking_lot::Mutex;

use super::{HostClock, StoreClock};

const SECOND: i64 = 1_000_000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
const YEAR: i64 = 365 * DAY;
/// The time at the start of each test.
const START: i64 = 50 * YEAR;

/// Clocks that are set by the test.
#[derive(Debug, Clone)]
struct ManualClock(Arc<Mutex<Clocks>>);

#[derive(Debug)]
struct Clocks {
    system_us: i64,
    uptime_us: i64,
    /// The current boot. `None` if the host does not identify it.
    run: Option<u32>,
}

impl HostClock for ManualClock {
    fn system(&self) -> TimestampUs {
        TimestampUs(self.0.lock().system_us)
    }

    fn uptime(&self) -> DurationUs {
        DurationUs(self.0.lock().uptime_us)
    }

    fn boot_id(&self) -> Option<String> {
        self.0.lock().run.map(|run| format!("run-{run}"))
    }
}

/// An event. All durations are in microseconds.
#[derive(Debug, Clone, Copy)]
enum Event {
    /// Time passes.
    Pass(i64),
    /// The system clock is changed by this much.
    Set(i64),
    /// Time passes, but all clocks stand still, as in a paused virtual machine.
    Pause(i64),
    /// The store is reopened by another process.
    Reopen,
    /// The host is off for this long. Its hardware clock keeps running.
    Reboot(i64),
    /// An operator confirms the system clock.
    Accept,
}
use Event::{Accept, Pass, Pause, Reboot, Reopen, Set};

/// A store that is used whenever its clock permits it.
struct TestStore {
    clocks: ManualClock,
    file: ClockFile,
    clock: StoreClock,
    /// The actual time.
    really_us: i64,
    /// The latest commit time.
    latest: TimestampUs,
}

impl TestStore {
    fn new(path: &Path, run: Option<u32>) -> Self {
        let store_id = uuid::Uuid::from_u128(7);
        let file = DataDir::open(path, OpenMode::Create { store_id }).expect("a directory").clock_file();
        let clocks = ManualClock(Arc::new(Mutex::new(Clocks { system_us: START, uptime_us: HOUR, run })));
        let clock = StoreClock::new(Arc::new(clocks.clone()), file.clone());
        let mut store = Self { clocks, file, clock, really_us: START, latest: TimestampUs::MIN };
        store.use_it();
        store
    }

    fn happens(&mut self, event: Event) {
        self.pass(super::CHECK_US);
        let mut clocks = self.clocks.0.lock();
        match event {
            Pass(_) | Reopen | Accept => {}
            Set(us) => clocks.system_us += us,
            Pause(us) => self.really_us += us,
            Reboot(us) => {
                clocks.system_us += us;
                clocks.uptime_us = SECOND;
                clocks.run = clocks.run.map(|run| run + 1);
                self.really_us += us;
            }
        }
        drop(clocks);
        match event {
            Reopen | Reboot(_) => {
                self.clock = StoreClock::new(Arc::new(self.clocks.clone()), self.file.clone());
            }
            Accept => self.clock.accept().expect("is stored"),
            Pass(us) => self.pass(us),
            Set(_) | Pause(_) => {}
        }
    }

    fn pass(&mut self, us: i64) {
        let mut clocks = self.clocks.0.lock();
        clocks.system_us += us;
        clocks.uptime_us += us;
        self.really_us += us;
    }

    /// Uses the store if its clock permits it. Returns the fault otherwise.
    fn use_it(&mut self) -> Option<ClockFault> {
        let fault = self.clock.fault(self.latest);
        if fault.is_none() {
            self.latest = self.latest.max(self.clock.now());
        }
        self.clock.remember().expect("is stored");
        fault
    }
}

/// The name of the case, the id of the boot, the events, and the expected outcome.
type Case = (&'static str, Option<u32>, &'static [Event], (i64, &'static str));

/// Returns the error of the clock in seconds, and the kind of its fault, after the last event.
fn outcome(run: Option<u32>, events: &[Event]) -> (i64, &'static str) {
    let directory = tempfile::tempdir().expect("a directory");
    let mut store = TestStore::new(directory.path(), run);
    let mut fault = None;
    for event in events {
        store.happens(*event);
        fault = store.use_it();
    }
    let off_us = store.clock.now().0 - store.really_us;
    let fault = match fault {
        None => "",
        Some(ClockFault::Jumped { .. }) => "jumped",
        Some(ClockFault::Behind { .. }) => "behind",
    };
    ((off_us + SECOND / 2).div_euclid(SECOND), fault)
}

#[test]
fn every_clock_fault_is_detected_or_corrected() {
    let (run, unnamed) = (Some(1), None);
    let cases: &[Case] = &[
        ("nothing happens", run, &[Pass(DAY), Reopen, Pass(DAY)], (0, "")),
        // Within one process.
        ("a leap second", run, &[Set(-SECOND)], (-1, "")),
        ("a correction ahead", run, &[Set(2 * MINUTE)], (120, "")),
        ("a correction back", run, &[Set(-2 * MINUTE)], (-120, "")),
        ("a jump ahead", run, &[Set(YEAR), Pass(HOUR)], (0, "jumped")),
        ("a jump back", run, &[Set(-YEAR), Pass(HOUR)], (0, "jumped")),
        ("a jump and its correction", run, &[Set(YEAR), Pass(HOUR), Set(-YEAR)], (0, "")),
        ("two jumps", run, &[Set(YEAR), Set(DAY)], (0, "jumped")),
        ("a jump without a name for the run", unnamed, &[Set(YEAR)], (0, "jumped")),
        // Between two processes.
        ("a jump between two processes", run, &[Reopen, Set(YEAR), Reopen, Reopen], (0, "jumped")),
        ("its correction", run, &[Set(YEAR), Reopen, Set(-YEAR), Reopen], (0, "")),
        ("a correction and another process", run, &[Set(MINUTE), Reopen], (60, "")),
        ("many small corrections", run, &[Set(4 * MINUTE), Set(4 * MINUTE), Reopen], (480, "")),
        ("a jump that nothing can tell", unnamed, &[Set(YEAR), Reopen], (YEAR / SECOND, "")),
        // After a reboot of the host.
        ("a month off", run, &[Reboot(30 * DAY)], (0, "")),
        ("a clock that begins in 1970", run, &[Set(-START), Reboot(MINUTE)], (-START / SECOND, "behind")),
        ("and is set later", run, &[Set(-START), Reboot(MINUTE), Reopen, Set(START)], (0, "")),
        (
            "and is set before the next process",
            run,
            &[Set(-START), Reboot(MINUTE), Set(START), Reopen],
            (0, ""),
        ),
        ("a jump after the restart", run, &[Reboot(MINUTE), Set(YEAR)], (0, "jumped")),
        // In a virtual machine whose clocks stood still.
        ("a short pause", run, &[Pause(MINUTE), Set(MINUTE)], (0, "")),
        ("a long pause", run, &[Pause(DAY), Set(DAY)], (-DAY / SECOND, "jumped")),
        ("a long pause, accepted", run, &[Pause(DAY), Set(DAY), Accept, Reopen], (0, "")),
        // The clock is corrected after the store was used ahead of time.
        ("ahead since the start", run, &[Set(YEAR), Reboot(0), Set(-YEAR)], (YEAR / SECOND, "jumped")),
        ("accepted", run, &[Set(YEAR), Reboot(0), Set(-YEAR), Accept], (0, "behind")),
    ];
    for (name, run, events, expected) in cases {
        assert_eq!(outcome(*run, events), *expected, "{name}: {events:?}");
    }
}

#[test]
fn clocks_are_read_again_after_a_suspension() {
    /// The process is suspended for a day between the first two readings.
    struct Stopped(Mutex<Vec<i64>>);
    impl HostClock for Stopped {
        fn system(&self) -> TimestampUs {
            TimestampUs(START + self.0.lock().pop().unwrap_or(2 * DAY))
        }
        fn uptime(&self) -> DurationUs {
            DurationUs(self.0.lock().pop().unwrap_or(2 * DAY))
        }
        fn boot_id(&self) -> Option<String> {
            None
        }
    }
    let stopped = Stopped(Mutex::new(vec![DAY, DAY, 0]));
    assert_eq!(super::booted_at_us(&stopped), START);
}

#[test]
fn a_clock_is_not_accepted_if_it_cannot_be_stored() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut store = TestStore::new(directory.path(), Some(1));
    store.happens(Set(YEAR));
    std::fs::remove_dir(directory.path().join("tmp")).expect("is empty");
    store.clock.accept().expect_err("has no place");
    assert!(matches!(store.use_it(), Some(ClockFault::Jumped { .. })));
}

#[test]
fn after_a_correction_only_commit_times_are_ahead() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut store = TestStore::new(directory.path(), Some(1));
    store.latest = TimestampUs(START + YEAR);
    assert!(matches!(store.use_it(), Some(ClockFault::Behind { .. })));
    store.clock.check_present(store.latest).expect_err("a year ahead");
    let correcting = store.clock.correct();
    assert_eq!(store.clock.fault(store.latest), None, "the correction can be dated");
    drop(correcting);
    let none = ClockCorrections::default();
    let correction = none.next(store.clock.time(), TimestampUs(store.latest.0 + 1)).expect("is ahead");
    assert!(store.clock.follow(&none.with(correction)));
    assert_eq!(store.use_it(), None);
    assert_eq!(store.clock.now().0 - store.clock.time().0, YEAR + 1);
    store.clock.check_present(store.latest).expect("is the present");
}
