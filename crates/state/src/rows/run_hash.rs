//! Hashes the rows of an unsealed run by value.
//!
//! Each node stores these rows in parts, and the parts depend on when it stored them. So the bytes of the parts differ between
//! nodes, but the rows, their order and their commits are the same. For equal parts, all nodes would have to store after the
//! same commands, however busy their disks are.

use arrow::datatypes::Fields;
use bytes::Bytes;
use lineate_segment::{
    ipc::{IpcLimits, decode_ipc_stream},
    logical_hash::TableHasher,
};
use lineate_types::{Hash, Hasher, TimestampUs};

use super::{layout::ROWS, stored::StoredPart};
use crate::{Result, codec};

const CONTEXT: &str = "lineate 2026 run of stored rows v1";

/// The key of a part without the number of the part, so that all parts of a run share it; `None` for other keys.
pub(crate) fn run_of_part(key: &[u8]) -> Option<&[u8]> {
    key.starts_with(&[ROWS]).then(|| key.split_last_chunk::<4>().map_or(key, |(run, _)| run))
}

/// Hashes the parts of one run, in order.
pub(crate) struct RunHasher {
    /// The hashes of all complete tables. A table consists of consecutive rows with the same columns.
    tables: Hasher,
    table: Option<(Fields, TableHasher)>,
    /// All complete commits.
    commits: Hasher,
    commit: Option<Commit>,
}

/// Consecutive rows of one commit.
struct Commit {
    rows: u64,
    time: TimestampUs,
    first_ordinal: u32,
}

impl RunHasher {
    pub(crate) fn new() -> Self {
        Self { tables: Hasher::new(), table: None, commits: Hasher::new(), commit: None }
    }

    /// Adds the next part.
    ///
    /// # Errors
    /// The part is damaged.
    pub(crate) fn add(&mut self, part: &[u8]) -> Result<()> {
        let StoredPart { rows, commits } = codec::decode("rows", part)?;
        let (schema, batches) = decode_ipc_stream(&Bytes::from(Vec::from(rows)), IpcLimits::FILE)?;
        if self.table.as_ref().is_some_and(|(fields, _)| fields != schema.fields()) {
            self.end_table();
        }
        if self.table.is_none() {
            self.table = Some((schema.fields().clone(), TableHasher::new(&schema)?));
        }
        if let Some((_, table)) = &mut self.table {
            batches.iter().try_for_each(|batch| table.update(batch))?;
        }
        for (rows, time, first_ordinal) in commits {
            match &mut self.commit {
                Some(commit) if commit.time == time => commit.rows += u64::from(rows),
                _ => {
                    self.end_commit();
                    self.commit = Some(Commit { rows: rows.into(), time, first_ordinal });
                }
            }
        }
        Ok(())
    }

    /// Returns the hash of all rows.
    pub(crate) fn finish(mut self) -> Hash {
        self.end_table();
        self.end_commit();
        let mut hasher = Hasher::new_derive_key(CONTEXT);
        hasher.update(Hash::finish(&self.tables).as_bytes());
        hasher.update(Hash::finish(&self.commits).as_bytes());
        Hash::finish(&hasher)
    }

    fn end_table(&mut self) {
        if let Some((_, table)) = self.table.take() {
            self.tables.update(table.finish().as_bytes());
        }
    }

    fn end_commit(&mut self) {
        if let Some(Commit { rows, time, first_ordinal }) = self.commit.take() {
            self.commits.update(&rows.to_le_bytes());
            self.commits.update(&time.0.to_le_bytes());
            self.commits.update(&first_ordinal.to_le_bytes());
        }
    }
}
