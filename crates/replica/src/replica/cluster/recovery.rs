//! Continues with the data of one node after most nodes of its cluster are permanently lost.

use std::path::Path;

use lineate_consensus::core::{Survivor, survivor};
use lineate_storage::{
    DataDir, Founding, Member, OpenMode,
    log::{FileLog, LogBatch, RaftLog},
};
use lineate_types::{GroupId, PeerId, TimestampUs, limits};
use uuid::Uuid;

use crate::{Error, Result, replica::opening::open_log};

/// The data directory of a node that is to be the only one of a new cluster. While this exists, no server can use the directory.
pub struct Recovery {
    dir: DataDir,
    log: FileLog,
    peer: PeerId,
    founding: Founding,
    survivor: Survivor,
}

impl Recovery {
    /// Opens a data directory and changes nothing. This blocks, so do not call it from an async task.
    ///
    /// # Errors
    /// The directory is in use, damaged, or not that of a cluster's node.
    pub fn open(data_dir: &Path) -> Result<Self> {
        let Some(Member { peer, cluster: Some(founding) }) = Member::read(data_dir)? else {
            return Err(Error::Invalid(format!(
                "{} does not belong to a node of a cluster; if it is a store, it can be used as it is",
                data_dir.display()
            )));
        };
        let dir = DataDir::open(data_dir, OpenMode::Existing)?;
        let log = open_log(&dir, limits::LOG_BYTES)?;
        let survivor = survivor(&log, GroupId::STORE, peer.0)?;
        Ok(Self { dir, log, peer, founding, survivor })
    }

    /// The number of the node.
    pub fn node(&self) -> u16 {
        self.peer.node()
    }

    /// The commit time of the last change that the node has.
    pub fn last_commit(&self) -> TimestampUs {
        self.survivor.last_commit
    }

    /// Makes the node the only one of a new cluster, with all data that it has. Nodes of the earlier cluster that come back do not belong to
    /// it. If this is interrupted, it can be repeated. This blocks, so do not call it from an async task.
    ///
    /// # Errors
    /// A write to the disk fails.
    pub fn complete(self) -> Result<()> {
        let Self { dir, log, peer, founding, survivor } = self;
        // First, so that the others are never mistaken for members. The log still begins with the same voters.
        let cluster = Founding { store_id: Uuid::new_v4(), ..founding };
        Member { peer, cluster: Some(cluster) }.write(dir.path())?;
        if let Some(batch) = survivor.batch {
            log.append(&LogBatch::of(batch))?;
        }
        Ok(())
    }
}
