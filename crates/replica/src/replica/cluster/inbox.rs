//! Answers the requests of other nodes about the files of this one.

use std::{collections::BTreeSet, sync::Arc};

use lineate_consensus::{self as consensus, Handle};
use lineate_state::level::Level;
use lineate_storage::blob::{BlobFile, BlobWriter};
use lineate_types::Hash;

use crate::{
    Result,
    blobs::Blobs,
    peers::{FileUses, Inbox, LocalReplica, Promise, PromisedBlob},
    replica::{State, keeps_up},
};

/// The parts of a replica that other nodes ask about.
struct ServedReplica {
    log: Handle,
    blobs: Blobs,
    state: State,
}

/// The inbox of a replica.
pub(crate) fn inbox(log: Handle, blobs: Blobs, state: State) -> Inbox {
    Inbox::new(log.clone(), Arc::new(ServedReplica { log, blobs, state }))
}

impl LocalReplica for ServedReplica {
    fn supported_level(&self) -> Level {
        self.state.meta.read().supported_level()
    }

    fn promise(&self, promised: PromisedBlob) -> Result<Promise> {
        self.blobs.promise(promised)
    }

    fn keep(&self, blob: Hash, term: u64, written: Box<dyn BlobWriter>) -> Result<()> {
        self.blobs.keep_promised(blob, term, written)
    }

    fn void_promises(&self, term: u64, blobs: Vec<Hash>) -> Result<Vec<Hash>> {
        let log = self.log.status();
        if !log.leads || log.term != term {
            return Err(consensus::Error::NotLeader { leader: log.leader }.into());
        }
        // In this order: if a command is applied in between, its blobs are named afterwards.
        let mut unused: Vec<Hash> = blobs.into_iter().filter(|blob| !self.blobs.is_in_use(blob)).collect();
        if !unused.is_empty() {
            let named = self.state.named_among(&unused.iter().copied().collect());
            unused.retain(|blob| !named.contains(blob));
        }
        Ok(unused)
    }

    fn file_uses(&self, blobs: Vec<Hash>) -> FileUses {
        let blobs: BTreeSet<Hash> = blobs.into_iter().collect();
        let held = self.blobs.held_among(&blobs);
        let log = self.log.status();
        // In this order: if a command is applied in between, its blobs are named afterwards.
        let in_flight: BTreeSet<Hash> = match log.leads {
            true => blobs.iter().copied().filter(|blob| self.blobs.is_in_use(blob)).collect(),
            false => BTreeSet::new(),
        };
        // A node that is far behind answers no reads. What it still names must not keep the others from removing it.
        let named = if keeps_up(&log) { self.state.named_among(&blobs) } else { BTreeSet::new() };
        let (mut used, unnamed): (BTreeSet<Hash>, BTreeSet<Hash>) =
            blobs.into_iter().partition(|blob| named.contains(blob));
        let copied = self.blobs.kept_among(&unnamed);
        // After looking up the names: a reader that begins later does not find them.
        used.extend(self.blobs.read_among(unnamed));
        used.extend(in_flight);
        FileUses { held, used, copied }
    }

    fn open(&self, blob: &Hash) -> Result<Arc<dyn BlobFile>> {
        self.blobs.open_for_others(blob)
    }
}
