//! The clock of the store.

use lineate_types::{ClockCorrections, Requester, TimestampUs};

use crate::{
    Result,
    api::{AcceptedClock, ClockStatus},
    meta,
    node::Node,
};

/// The clock of the store. Returned by [`Node::time`].
#[derive(Clone, Copy)]
pub struct TimeHandle<'a> {
    pub(in crate::node) node: &'a Node,
}

impl TimeHandle<'_> {
    /// The current time.
    #[inline]
    pub fn now(self) -> TimestampUs {
        self.node.inner.replica.commands.now()
    }

    /// Converts a commit time to the time of day. They differ only if the clock of the store was corrected
    /// ([`Self::accept_clock`]).
    pub fn time_of(self, commit_time: TimestampUs) -> TimestampUs {
        self.clock_corrections().time_of(commit_time)
    }

    /// The corrections that convert commit times to times of day.
    #[inline]
    pub fn clock_corrections(self) -> ClockCorrections {
        self.node.inner.replica.commands.clock_corrections()
    }

    /// The current time, and whether the clock can be trusted. Never waits.
    pub fn clock(self) -> ClockStatus {
        self.node.inner.replica.commands.clock_status()
    }

    /// Trusts the current setting of the system clock. `time` is the time that an operator read from another clock. If
    /// commit times are ahead of it, records a correction that translates later ones.
    ///
    /// # Errors
    /// Returns an error if the system clock differs from `time`, or if a write fails.
    pub async fn accept_clock(
        self,
        requester: impl Into<Requester>,
        time: TimestampUs,
    ) -> Result<AcceptedClock> {
        let requester = requester.into();
        self.node
            .change(|node| async move {
                meta::accept_clock(&node.inner.replica, &requester.principal, time).await
            })
            .await
    }
}
