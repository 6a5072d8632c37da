//! Writes the pairs of the new state (`docs/formats/state.md`).

use std::{mem::take, sync::Arc};

use lineate_ledger::Entry;
use lineate_node::stored_state::TREE;
use lineate_state::{
    codec,
    command::RunKey,
    meta::{DatasetState, LoadState, ModelState},
    rows::SealedRun,
};
use lineate_storage::kv::{KvBatch, OrderedKv};
use lineate_types::{Hash, HistoryId, Name, TimestampUs, limits};
use minicbor::{Encode, bytes::ByteVec};

use crate::{Result, old::Meta};

/// Writes pairs in batches.
pub(super) struct Pairs {
    kv: Arc<dyn OrderedKv>,
    batch: KvBatch,
    bytes: usize,
}

impl Pairs {
    pub(super) fn new(kv: Arc<dyn OrderedKv>) -> Self {
        Self { kv, batch: KvBatch::new(), bytes: 0 }
    }

    /// Writes all definitions. Returns the default project.
    pub(super) fn catalog(&mut self, meta: &Meta) -> Result<Option<Name>> {
        let of_views = meta.views.values().map(|view| &view.project);
        let default_project = of_views.chain(meta.entities.iter().map(|entity| &entity.project)).next();
        if let Some(project) = default_project {
            self.put(&[b"c"], (meta.catalog_version, project))?;
        }
        for entity in &meta.entities {
            self.put(&[format!("e{}/{}", entity.project, entity.name).as_bytes()], entity)?;
        }
        for view in meta.views.values() {
            self.put(&[b"v", &view.id.0.to_be_bytes()], view)?;
        }
        for ((project, name, version), service) in &meta.services {
            self.put(&[format!("s{project}/{name}/{version:010}").as_bytes()], service)?;
        }
        Ok(default_project.cloned())
    }

    pub(super) fn manifest(&mut self, history: HistoryId, segments: &[SealedRun]) -> Result<()> {
        let mut numbered = (0_u64..).zip(segments);
        numbered.try_for_each(|(number, segment)| {
            self.put(&[b"m", &history.0.to_be_bytes(), &number.to_be_bytes()], segment)
        })
    }

    /// Writes a sealed run. Those of a history must come in the order of their numbers.
    pub(super) fn seal(&mut self, key: RunKey, record: Hash, first_commit: TimestampUs) -> Result<()> {
        let history = key.history.0.to_be_bytes();
        self.put(&[b"S", &history, &key.run.0.to_be_bytes()], (record, first_commit))?;
        self.put(&[b"n", &history], key.run.0 + 1)
    }

    pub(super) fn entry(&mut self, entry: &Entry, record: Vec<u8>) -> Result<()> {
        self.put(&[b"q", &entry.seq.to_be_bytes()], (ByteVec::from(entry.encode()), ByteVec::from(record)))
    }

    pub(super) fn load(&mut self, number: u64, state: &LoadState) -> Result<()> {
        self.put(&[b"l", &number.to_be_bytes()], state)
    }

    pub(super) fn dataset(&mut self, state: &DatasetState) -> Result<()> {
        self.put(&[b"d", state.record.as_bytes()], state)
    }

    pub(super) fn model(&mut self, state: &ModelState) -> Result<()> {
        self.put(&[b"k", state.record.as_bytes()], state)
    }

    /// Writes which texts a blob has. Their commitments must ascend.
    pub(super) fn texts(&mut self, blob: &Hash, commitments: &[Hash]) -> Result<()> {
        self.put(&[b"t", blob.as_bytes()], (commitments.len() as u64, commitments))
    }

    pub(super) fn agent(&mut self, tag: &Hash, agent: &Hash) -> Result<()> {
        self.put_bytes(&[b"g", tag.as_bytes()], agent.as_bytes().to_vec())
    }

    pub(super) fn former_id(&mut self, old: &Hash, new: &Hash) -> Result<()> {
        self.put_bytes(&[b"F", old.as_bytes()], new.as_bytes().to_vec())
    }

    pub(super) fn flush(&mut self) -> Result<()> {
        self.bytes = 0;
        Ok(self.kv.apply(TREE, take(&mut self.batch))?)
    }

    fn put(&mut self, key: &[&[u8]], value: impl Encode<()>) -> Result<()> {
        self.put_bytes(key, codec::encode(&value))
    }

    fn put_bytes(&mut self, key: &[&[u8]], value: Vec<u8>) -> Result<()> {
        self.bytes += value.len();
        self.batch.put(key.concat(), value);
        if self.bytes >= limits::CHECKPOINT_PIECE_BYTES { self.flush() } else { Ok(()) }
    }
}
