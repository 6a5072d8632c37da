//! Makes a store that is not a cluster the first node of one. It keeps its id, its log and its files.
//!
//! Writing `MEMBER` decides it. If the process ends before the log names the new peer, the next start of the node does that.

use std::path::Path;

use lineate_consensus::{LogBeginning, set_only_voter};
use lineate_storage::{DataDir, Founding, Member, OpenMode, log::RaftLog};
use lineate_types::{GroupId, PeerId, limits};
use uuid::Uuid;

use crate::{Error, Result, replica::opening::open_log};

/// Makes the store in a directory the only node of a cluster, with this number. Returns its id, and false if it is this node of a
/// cluster already. This blocks, so do not call it from an async task.
///
/// # Errors
/// The directory is in use, damaged, has no store, or belongs to another node.
pub fn grow_into_cluster(data_dir: &Path, node: u16) -> Result<(Uuid, bool)> {
    let dir = DataDir::open(data_dir, OpenMode::Existing)?;
    let store_id = dir.store_id();
    match Member::read(data_dir)? {
        Some(Member { peer, .. }) if peer.node() == node => return Ok((store_id, false)),
        Some(Member { peer, .. }) => {
            let (path, other) = (data_dir.display(), peer.node());
            return Err(Error::Invalid(format!("{path} belongs to node {other} of a cluster already")));
        }
        None if !dir.is_founded() => {
            return Err(lineate_storage::Error::NoStore { path: data_dir.to_owned() }.into());
        }
        None => {}
    }
    // First, so that nothing changes if it is damaged.
    let log = open_log(&dir, limits::LOG_BYTES)?;
    let peer = PeerId::new(node, Uuid::new_v4().as_u64_pair().1);
    let cluster = Some(Founding { store_id, voters: vec![peer], is_done: true });
    Member { peer, cluster }.write(data_dir)?;
    adopt_lone_log(&log, peer)?;
    Ok((store_id, true))
}

/// Makes a peer the voter of a log that still has the voter of a store that is not a cluster.
///
/// # Errors
/// The log is damaged, or cannot be written.
pub(in crate::replica) fn adopt_lone_log(log: &dyn RaftLog, peer: PeerId) -> Result<()> {
    if LogBeginning::of(log, GroupId::STORE)?.voters() == [PeerId::LONE.0] {
        set_only_voter(log, GroupId::STORE, peer.0)?;
    }
    Ok(())
}
