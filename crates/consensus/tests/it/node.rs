//! A lone node under test: a driver, a log that can be held up, a clock set by hand.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use lineate_consensus::{Driver, Error, Handle, Options, Reply, Submitted};
use lineate_harness::eventually_async;
use lineate_storage::log::{GroupState, LogBatch, LogEntry, MemLog, RaftLog};
use lineate_types::GroupId;

use crate::machine::{HandClock, Latch, Machine};

pub(crate) const GROUP: GroupId = GroupId(0);

/// A log whose appends can be held up.
#[derive(Default)]
pub(crate) struct HeldLog {
    pub(crate) log: MemLog,
    pub(crate) latch: Latch,
}

impl RaftLog for HeldLog {
    fn append(&self, batch: &LogBatch) -> lineate_storage::Result<()> {
        self.latch.pass();
        self.log.append(batch)
    }

    fn groups(&self) -> Vec<GroupId> {
        self.log.groups()
    }

    fn state(&self, group: GroupId) -> Option<GroupState> {
        self.log.state(group)
    }

    fn entries(
        &self,
        group: GroupId,
        range: Range<u64>,
        max_bytes: usize,
    ) -> lineate_storage::Result<Vec<LogEntry>> {
        self.log.entries(group, range, max_bytes)
    }

    fn term(&self, group: GroupId, index: u64) -> Option<u64> {
        self.log.term(group, index)
    }
}

/// A lone node. Its disk and the inside of its machine outlive it.
pub(crate) struct Node {
    pub(crate) log: Arc<HeldLog>,
    pub(crate) clock: HandClock,
    pub(crate) machine: Machine,
    pub(crate) options: Options,
    pub(crate) driver: Option<Driver>,
    pub(crate) handle: Handle,
}

impl Node {
    pub(crate) fn start(options: Options) -> Self {
        Self::start_on(Arc::default(), HandClock::at(1_000_000_000), Machine::default(), options).unwrap()
    }

    pub(crate) fn start_on(
        log: Arc<HeldLog>,
        clock: HandClock,
        machine: Machine,
        options: Options,
    ) -> Result<Self, Error> {
        let (driver, handle) = Driver::start(
            Arc::clone(&log) as Arc<dyn RaftLog>,
            Arc::new(clock.clone()),
            machine.served(GROUP),
            1,
            options.clone(),
        )?;
        Ok(Self { log, clock, machine, options, driver: Some(driver), handle })
    }

    pub(crate) fn shutdown(&mut self) -> Result<(), Error> {
        self.driver.take().unwrap().shutdown()
    }

    /// Stops the node in order and starts it again with this machine.
    pub(crate) fn restart_with(mut self, machine: Machine) -> Self {
        self.shutdown().unwrap();
        self.clock.advance(10_000);
        Self::start_on(self.log, self.clock, machine, self.options).unwrap()
    }

    pub(crate) fn restart(self) -> Self {
        let machine = self.machine.clone();
        self.restart_with(machine)
    }

    /// A command that is being applied until the latch of the machine is released.
    pub(crate) async fn submit_slow(&self) -> Submitted {
        self.machine.latch.hold(true);
        let slow = self.handle.submit(Bytes::from_static(b"slow"), None).unwrap();
        until(|| self.machine.latch.holds_up()).await;
        slow
    }

    pub(crate) async fn propose(&self, command: &'static str) -> Result<Reply, Error> {
        self.handle.propose(Bytes::from_static(command.as_bytes())).await
    }
}

/// Lets other tasks and threads go on until something holds.
pub(crate) async fn until(mut holds: impl FnMut() -> bool) {
    eventually_async!(holds(), "the condition does not hold");
}
