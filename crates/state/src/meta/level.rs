//! The level of the store, and the levels that this replica supports.

use lineate_storage::kv::KvBatch;
use lineate_types::TimestampUs;

use super::{Meta, layout};
use crate::{
    Error, Position, Result, codec,
    command::Reply,
    level::{Level, RaiseLevel, StoredLevel},
};

/// The level of the store, and what this replica supports.
#[derive(Debug)]
pub(super) struct Levels {
    pub(super) stored: StoredLevel,
    pub(super) revisions_since: Option<TimestampUs>,
    /// Not a part of the replicated state.
    supported: Level,
}

impl Default for Levels {
    fn default() -> Self {
        let stored = StoredLevel { level: Level::FIRST, release: String::new() };
        Self { stored, revisions_since: None, supported: Level::SUPPORTED }
    }
}

impl Meta {
    /// The level of the store.
    pub fn level(&self) -> Level {
        self.levels.stored.level
    }

    /// The commit time at which the store reached [`Level::REVISIONS`]. No earlier release has prepared a later write.
    pub fn revisions_since(&self) -> Option<TimestampUs> {
        self.levels.revisions_since
    }

    /// The greatest level that this replica supports.
    pub fn supported_level(&self) -> Level {
        self.levels.supported
    }

    /// The same state on a replica that supports the levels up to this one, as another release does. With it, tests upgrade a cluster.
    #[must_use]
    pub fn supporting(mut self, supported: Level) -> Self {
        self.levels.supported = supported;
        self
    }

    /// Checks that all nodes can apply a command of a level. `what` says what it does.
    pub(crate) fn check_level(&self, needed: Level, what: &str) -> Result<()> {
        match self.level() {
            level if level >= needed => Ok(()),
            level => Err(Error::Conflict(format!(
                "{what} needs level {needed} of the store, which has level {level}; upgrade all nodes first"
            ))),
        }
    }

    /// Takes the level from the stored state.
    ///
    /// # Errors
    /// [`Error::TooNew`] if this replica does not support it.
    pub(super) fn restore_level(&mut self, stored: StoredLevel) -> Result<()> {
        stored.check(self.levels.supported)?;
        self.levels.stored = stored;
        Ok(())
    }

    /// Raises the level, if all nodes support the new one. Changes nothing if the store has reached it.
    ///
    /// # Errors
    /// A node does not support it. [`Error::TooNew`] if it is this replica, which must stop then.
    pub(crate) fn raise_level(
        &mut self,
        at: Position,
        raise: RaiseLevel,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        let RaiseLevel { level, release, nodes } = raise;
        if nodes.values().min().is_none_or(|common| *common < level) {
            return Err(Error::Invalid(format!("not all nodes support level {level}")));
        }
        if level > self.level() {
            let stored = StoredLevel { level, release };
            stored.check(self.levels.supported)?;
            if level >= Level::GOVERNANCE && self.level() < Level::GOVERNANCE {
                self.record_existing_access(at, batch)?;
            }
            batch.put(layout::level(), codec::encode(&stored));
            if level >= Level::REVISIONS && self.level() < Level::REVISIONS {
                batch.put(vec![layout::REVISIONS_SINCE], codec::encode(&at.commit_time));
                self.levels.revisions_since = Some(at.commit_time);
            }
            self.levels.stored = stored;
        }
        Ok(Reply::Done)
    }
}
