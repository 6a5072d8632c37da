//! The level of a store: what its commands, records and files may contain (`docs/design/cluster.md#levels`).
//!
//! A release supports all levels up to [`Level::SUPPORTED`]. A command, a record or a format that earlier releases cannot read belongs to a
//! new level, and is used only when the level of the store ([`Meta::level`](crate::meta::Meta::level)) has reached it. The leader raises
//! the level when all nodes support a greater one. So the nodes of a cluster can be upgraded one at a time.
//!
//! A level that nodes only agree on when they connect would miss a node that is away, which later replays the log with any release.

use std::{collections::BTreeMap, fmt};

use bytes::Bytes;
use minicbor::{Decode, Encode};

use crate::{Error, Result};

/// A level of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct Level(pub u32);

impl Level {
    /// The level of a new store.
    pub const FIRST: Self = Self(1);
    /// The level with events, aggregates, derived views and keys from features.
    pub const COMPUTED_FEATURES: Self = Self(2);
    /// The level with withdrawals, retired services, splits, filled values and the inputs of queries.
    pub const WITHDRAWALS: Self = Self(3);
    /// The level with `uint64` and `duration`, views without keys, the file options of views, and how the files of a load were read.
    pub const FILES: Self = Self(4);
    /// The level with sessions that are found by an idempotency key.
    pub const KEYED_SESSIONS: Self = Self(5);
    /// The level with rules, checks, monitors, gates, and evaluations that a server computes.
    pub const WATCHES: Self = Self(6);
    /// The level with revisions of definitions, and with the corrections to writes that `changelog/0.7.md` lists.
    pub const REVISIONS: Self = Self(7);
    /// The level with hashes of the rows that an erasure leaves, with revision 3, and with revoking the roles of one project.
    pub const REMAINING_ROWS: Self = Self(8);
    /// The level with revision 4, and with sessions of their own for predictions.
    pub const MIXED_NUMBERS: Self = Self(9);
    /// The level with sources, and with further options of files.
    pub const SOURCES: Self = Self(10);
    /// The level with offsets, lifetimes and further functions of aggregates, lists as keys, targets, and metrics of rankings.
    pub const RANKING_FEATURES: Self = Self(11);
    /// The level with the roles `serve` and `audit`, governed projects, records of access and explanations, approvers, and revision 5.
    pub const GOVERNANCE: Self = Self(12);
    /// The level with training sets in parts, and with the hash of the download of a training set that has several files.
    pub const PARTS: Self = Self(13);
    /// The level with monitors of skew, windows in steps, lists that keep nulls, filled events, gaps in splits, more metrics, and revision 6.
    pub const SKEW: Self = Self(14);
    /// The level with sources that filter, follow changes, mirror tables, read Protobuf and are replayed.
    pub const FEEDS: Self = Self(15);
    /// Erasures that wait for a sweep, hashes of the rows that a removal leaves, and lineage that is bounded by event times.
    pub const AGEING: Self = Self(16);
    /// The level with shared views, the roles `backup` and `metrics`, windows for each value of a column, and further pools.
    pub const SHARES: Self = Self(17);
    /// The level at which every route dates changes by one rule, with `past`, unique ids, erasures for good, and all decimals in windows.
    pub const KEPT_PAST: Self = Self(18);
    /// The level with mirrors that stop at `max_drift`.
    pub const DRIFT: Self = Self(19);
    /// The level of release 0.20.
    pub const V0_20: Self = Self(20);
    /// The lowest level at which a node works: that of the previous release, from which a cluster is upgraded one node at a time.
    ///
    /// Below it, a node only replays its log, raises the level, and answers about its status and members.
    pub const LOWEST_WORKING: Self = Self::DRIFT;
    /// The greatest level that this release supports.
    pub const SUPPORTED: Self = Self::V0_20;
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// What the log may contain for a release.
///
/// Besides this release there is a [next](Self::NEXT) one, to which only tests upgrade. It has one more command, which does the same as an
/// ordinary one. This release cannot read it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Release {
    /// The greatest level of a store that it supports.
    pub supported: Level,
    /// The level of a store from which it writes its new command. `None` if it has none.
    pub new_command: Option<Level>,
}

impl Release {
    /// This release.
    pub const THIS: Self = Self { supported: Level::SUPPORTED, new_command: None };
    /// The next release.
    pub const NEXT: Self = {
        let level = Level(Level::SUPPORTED.0 + 1);
        Self { supported: level, new_command: Some(level) }
    };
    /// The first byte of the new command, with which no other one begins.
    const NEW: u8 = 0xff;

    /// Writes a command for a store. `level` returns its level.
    pub fn write(self, command: Bytes, level: impl FnOnce() -> Level) -> Bytes {
        let Some(first) = self.new_command else { return command };
        match level() >= first {
            true => [&[Self::NEW][..], &command[..]].concat().into(),
            false => command,
        }
    }

    /// Reads a command.
    pub fn read(self, command: Bytes) -> Bytes {
        match command.first() {
            Some(&Self::NEW) if self.new_command.is_some() => command.slice(1..),
            _ => command,
        }
    }
}

/// A greater level for a store.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RaiseLevel {
    /// The level.
    #[n(0)]
    pub level: Level,
    /// The release of the leader, which supports it. Nodes that do not support it name this release in their error.
    #[n(1)]
    pub release: String,
    /// The greatest level that each node supports, by its peer id.
    #[n(2)]
    pub nodes: BTreeMap<u64, Level>,
}

impl RaiseLevel {
    /// Returns the greatest level above this one that all nodes support. `None` if there is none.
    pub fn above(level: Level, release: &str, nodes: BTreeMap<u64, Level>) -> Option<Self> {
        let common = nodes.values().min().copied().filter(|common| *common > level)?;
        Some(Self { level: common, release: release.to_owned(), nodes })
    }
}

/// The level of a store as it is stored. Every release must be able to read it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct StoredLevel {
    #[n(0)]
    pub(crate) level: Level,
    /// A release that supports it; empty at the first level.
    #[n(1)]
    pub(crate) release: String,
}

impl StoredLevel {
    /// Checks that a replica that supports the levels up to `supported` can apply the commands of this one.
    ///
    /// # Errors
    /// [`Error::TooNew`] if it cannot.
    pub(crate) fn check(&self, supported: Level) -> Result<()> {
        let Self { level, release } = self;
        match *level <= supported {
            true => Ok(()),
            false => Err(Error::TooNew { level: *level, supported, release: release.clone() }),
        }
    }
}
