//! Answers other nodes, whose lookups need rows that are in memory here.
//!
//! Rows are also read from runs and segments if they are not in memory, so the answer does not depend on that. The table then has them.

use bytes::Bytes;
use lineate_replica::{Error, Result, peers::LookupPart};
use lineate_types::limits;

use crate::{
    lookup::{KEYS_AT_ONCE, Online, RowCopies, Size},
    moment::Moment,
    row::{FORMAT, PackedRow},
    table::{Table, TableId},
};

impl Online {
    /// Answers a part of a lookup on another node: the row of each key in order, empty or a tombstone if there is none. If they are large, only the first
    /// ones are returned, at least one.
    ///
    /// # Errors
    /// Returns an error if this node cannot answer as the other one would, or if a segment is damaged.
    pub async fn answer(&self, part: LookupPart) -> Result<Vec<Bytes>> {
        let LookupPart { format, read_point, applied_index, clock_corrections, keys } = part;
        if format != FORMAT {
            let why =
                format!("rows are wanted in format {format}, and this release packs them in format {FORMAT}");
            return Err(Error::Invalid(why));
        }
        let wanted: usize = keys.iter().map(|(_, keys)| keys.len()).sum();
        if wanted > limits::LOAD_KEYS {
            let why = format!("{wanted} keys are wanted, but the limit is {}", limits::LOAD_KEYS);
            return Err(Error::ResourceExhausted(why));
        }
        if !self.is_filled() {
            let why = "this node is still reading the rows of its services; ask another one";
            return Err(Error::ResourceExhausted(why.into()));
        }
        let commands = &self.replica.commands;
        commands.apply_to(applied_index).await?;
        let corrections = commands.clock_corrections();
        if corrections.len() as u64 != clock_corrections {
            return Err(Error::Invalid("the clock of the store was just corrected".into()));
        }
        let moment = Moment::now(read_point, corrections);
        let (mut answer, mut bytes) = (Vec::with_capacity(wanted), 0);
        for (id, keys) in keys {
            let id = TableId::decode(id);
            let unknown = || Error::NotFound(format!("no service reads history {}", id.history));
            let table = self.hot().table(id).ok_or_else(unknown)?;
            for some in keys.chunks(KEYS_AT_ONCE) {
                let mut rows = self.rows_of(&table, some, &moment).await?;
                self.mark_lasting(&table, some, &mut rows, &moment);
                for row in rows {
                    let row = row.map_or_else(Bytes::new, PackedRow::into_bytes);
                    bytes += row.len();
                    if bytes > limits::CHUNK_BYTES && !answer.is_empty() {
                        return Ok(answer);
                    }
                    answer.push(row);
                }
            }
        }
        Ok(answer)
    }

    /// The row of each key. Uses another thread only if some are not in memory.
    async fn rows_of(&self, table: &Table, keys: &[Bytes], moment: &Moment) -> Result<RowCopies> {
        let size = Size::default().shared();
        let found = self.find_known(table, &self.hashed(keys), moment, &size)?;
        if found.unknown.is_empty() {
            return Ok(found.rows);
        }
        let (table, keys, moment) = (table.clone(), keys.to_vec(), moment.clone());
        self.on_blocking_thread(&size, move |online, size| {
            online.read_unknown(&table, &online.hashed(&keys), found, &moment, size)
        })
        .await
    }

    /// Marks the rows of which the other node may keep a copy. Aggregates change with time.
    fn mark_lasting(&self, table: &Table, keys: &[Bytes], rows: &mut RowCopies, moment: &Moment) {
        let Table::Rows(history) = table else { return };
        let table = history.read();
        for (key, row) in keys.iter().zip(rows) {
            if table.is_lasting(key, self.hot().hash(key), moment.at, row.as_ref()) {
                row.get_or_insert_with(|| PackedRow::nothing(key)).mark_as_lasting();
            }
        }
    }

    fn hashed<'k>(&self, keys: &'k [Bytes]) -> Vec<(&'k [u8], u64)> {
        keys.iter().map(|key| (key.as_ref(), self.hot().hash(key))).collect()
    }
}
