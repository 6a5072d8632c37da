//! Connections to the nodes of a cluster. One node is in use at a time; when a request fails there, the client fails over to the next.
//!
//! Invariant: requests that fail at the same node cause one failover. Each request remembers the [`NodeChoice`] it was sent with
//! ([`Channels::leave`]).

use std::sync::atomic::{AtomicUsize, Ordering};

use tonic::transport::Channel;

use crate::{hints::Hints, release::ReleaseCheck};

/// The connections to one node.
#[derive(Debug, Clone)]
pub(crate) struct Connections {
    /// For all other requests.
    pub(crate) main: Channel,
    /// For requests with a lot of data, which would hold up the others.
    pub(crate) bulk: Channel,
}

/// The connections of a client to all nodes that it knows.
#[derive(Debug)]
pub(crate) struct Channels {
    all: Vec<Connections>,
    in_use: AtomicUsize,
    /// Which of them to ask for lookups.
    pub(crate) hints: Hints,
    pub(crate) release: ReleaseCheck,
}

/// The node that a request goes to. It counts up with each failover, so a later choice of the same node is a different value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NodeChoice(usize);

impl NodeChoice {
    /// The next node, for one request only.
    pub(crate) fn following(self) -> Self {
        Self(self.0.wrapping_add(1))
    }
}

impl Channels {
    /// `first` is the position of the node to use first. There must be at least one.
    pub(crate) fn new(all: Vec<Connections>, first: usize, release: ReleaseCheck) -> Self {
        let hints = Hints::new(all.len());
        Self { all, in_use: AtomicUsize::new(first), hints, release }
    }

    /// Whether there is only one node.
    pub(crate) fn is_lone(&self) -> bool {
        self.all.len() == 1
    }

    /// The number of nodes.
    pub(crate) fn count(&self) -> usize {
        self.all.len()
    }

    /// The node in use.
    pub(crate) fn current(&self) -> NodeChoice {
        NodeChoice(self.in_use.load(Ordering::Relaxed))
    }

    /// Chooses the node at a position, for one request only. Returns the current choice if that node is in use.
    pub(crate) fn choose(&self, position: usize) -> NodeChoice {
        let current = self.current();
        if self.position(current) == position { current } else { NodeChoice(position) }
    }

    /// The position of the chosen node.
    pub(crate) fn position(&self, choice: NodeChoice) -> usize {
        choice.0 % self.all.len()
    }

    /// The connections to the chosen node.
    pub(crate) fn of(&self, choice: NodeChoice) -> &Connections {
        self.all.get(self.position(choice)).expect("invariant: a position modulo the length is inside")
    }

    /// Fails over to the next node, after a request with this choice failed. Does nothing if another request has already done so.
    pub(crate) fn leave(&self, choice: NodeChoice) {
        self.hints.forget(self.position(choice));
        // It fails if another request has already failed over.
        let _ = self.in_use.compare_exchange(
            choice.0,
            choice.0.wrapping_add(1),
            Ordering::Relaxed,
            Ordering::Relaxed,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_that_fail_together_fail_over_once() {
        let main = Channel::from_static("http://nowhere").connect_lazy();
        let channels =
            Channels::new(vec![Connections { bulk: main.clone(), main }; 2], 0, ReleaseCheck::passed());
        let (first, second) = (channels.current(), channels.current());
        channels.leave(first);
        let next = channels.current();
        assert_ne!(next, first);
        channels.leave(second);
        assert_eq!(channels.current(), next, "the second one failed at the node that the first one left");
        channels.leave(next);
        assert_ne!(channels.current(), next);
    }
}
