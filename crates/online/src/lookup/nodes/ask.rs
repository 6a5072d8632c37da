//! Asks other nodes for rows that the hot tables of this one lack.
//!
//! A request names a read point of this node. Another node answers it when it has applied the log as far as this one, so the answer is
//! the same wherever it comes from. Rows that no node returns are read from runs and segments here.
//!
//! The other node gets no read point of its own, which would cost a second round trip to a quorum.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::future::join_all;
use lineate_replica::{Error, Result, peers::LookupPart};
use lineate_types::{Bucket, BucketRange, BucketRanges, PeerId, limits};
use tokio::task::yield_now;

use crate::{
    hashed_keys::HashedKeys,
    lookup::{KEYS_AT_ONCE, KnownRows, Online, RowCopies, Size},
    moment::Moment,
    row::{FORMAT, PackedRow},
    table::{Stamp, Table, TableId},
};

/// How often other nodes are asked for a row before it is read here.
const ATTEMPTS: usize = 2;

/// A row that another node may have in memory.
#[derive(Debug, Clone, Copy)]
struct MissingRow<'k> {
    /// The number of its view in the lookup.
    view: usize,
    /// The number of the entity.
    entity: usize,
    table: TableId,
    key: &'k [u8],
    hash: u64,
    range: BucketRange,
}

impl Online {
    /// Finds the rows of the keys of some views at the current time in their tables, here and on other nodes. What is unknown then must
    /// be read.
    pub(in crate::lookup) async fn find_on_nodes(
        &self,
        views: &[(&Table, &HashedKeys)],
        moment: &Moment,
        size: &Size,
    ) -> Result<Vec<KnownRows>> {
        let here = self.nodes.holders().here;
        let (mut found, mut missing) = (Vec::with_capacity(views.len()), Vec::new());
        for (number, (table, keys)) in views.iter().enumerate() {
            let hashed: Vec<(&[u8], u64)> = keys.iter().collect();
            let mut of_view = KnownRows::default();
            for some in hashed.chunks(KEYS_AT_ONCE) {
                let start = of_view.rows.len();
                if start > 0 {
                    // Let other lookups of this thread run.
                    yield_now().await;
                }
                let mut known = self.find_known(table, some, moment, size)?;
                known.unknown.retain(|position| {
                    let Some((key, hash)) = some.get(*position).copied() else { return true };
                    let (entity, range) = (start + position, Bucket::of_key(key).range());
                    let is_here = here.contains(range);
                    if !is_here {
                        missing.push(MissingRow {
                            view: number,
                            entity,
                            table: table.id(),
                            key,
                            hash,
                            range,
                        });
                    }
                    is_here
                });
                of_view.append(known);
            }
            found.push(of_view);
        }
        if !missing.is_empty() {
            // Boxed, so that the futures of lookups without other nodes stay small.
            Box::pin(self.ask_for(views, missing, moment, size, &mut found)).await?;
        }
        Ok(found)
    }

    /// Asks other nodes for missing rows, and adds them to those that were found. The rest becomes unknown.
    async fn ask_for(
        &self,
        views: &[(&Table, &HashedKeys)],
        mut missing: Vec<MissingRow<'_>>,
        moment: &Moment,
        size: &Size,
        found: &mut [KnownRows],
    ) -> Result<()> {
        let stamps = self.stamps(views, moment);
        for _ in 0..ATTEMPTS {
            let ranges: BucketRanges = missing.iter().map(|row| row.range).collect();
            let mut questions: Vec<(PeerId, Vec<MissingRow<'_>>)> = Vec::new();
            for (node, ranges) in self.nodes.divide(ranges) {
                let of_node: Vec<MissingRow<'_>> =
                    missing.extract_if(.., |row| ranges.contains(row.range)).collect();
                questions.extend(of_node.chunks(limits::LOAD_KEYS).map(|rows| (node, rows.to_vec())));
            }
            if questions.is_empty() {
                break;
            }
            let mut asked = Vec::with_capacity(questions.len());
            for (node, rows) in &questions {
                asked.push(self.ask(*node, rows, moment, size));
            }
            let answers = join_all(asked).await;
            self.nodes.next_turn();
            for ((node, rows), answer) in questions.into_iter().zip(answers) {
                match answer {
                    Ok(answer) => {
                        let answer = answer?;
                        keep_copies(views, &stamps, &rows, &answer, moment);
                        self.take(&rows, answer, found);
                    }
                    Err(error) => {
                        tracing::debug!(node = node.node(), %error, "another node did not answer a part of a lookup");
                        self.nodes.note_failed(node);
                        missing.extend(rows);
                    }
                }
            }
        }
        for row in missing {
            if let Some(of_view) = found.get_mut(row.view) {
                of_view.unknown.push(row.entity);
            }
        }
        Ok(())
    }

    /// The stamp of each view whose rows can be kept as copies.
    fn stamps(&self, views: &[(&Table, &HashedKeys)], moment: &Moment) -> Vec<Option<Stamp>> {
        let stamp = |(table, _): &(&Table, _)| match table {
            Table::Rows(history) => self.hot().stamp(history, moment.at),
            Table::Events(_) => None,
        };
        let stamps = views.iter().map(stamp).collect();
        // Otherwise they can include a command that the question does not wait for.
        if self.replica.commands.is_between_commands() { stamps } else { Vec::new() }
    }

    /// Adds the answer of another node to what was found.
    fn take(&self, asked: &[MissingRow<'_>], answer: RowCopies, found: &mut [KnownRows]) {
        self.counts.remote_hits.fetch_add(asked.len() as u64, Ordering::Relaxed);
        for (missing, row) in asked.iter().zip(answer) {
            let place = found.get_mut(missing.view).and_then(|of_view| of_view.rows.get_mut(missing.entity));
            if let Some(place) = place {
                *place = row;
            }
        }
    }

    /// Asks a node for some rows, as often as it takes to get all of them. The outer error is a failure of that node, and the inner one says
    /// that this lookup has no memory for the rows.
    async fn ask(
        &self,
        node: PeerId,
        rows: &[MissingRow<'_>],
        moment: &Moment,
        size: &Size,
    ) -> Result<Result<RowCopies>> {
        let Some(peers) = &self.nodes.peers else {
            return Err(Error::Internal("a store that is not a cluster has no other nodes".into()));
        };
        let _permit = self.nodes.questions.acquire().await.map_err(|_| Error::Cancelled)?;
        let mut found = Vec::with_capacity(rows.len());
        while found.len() < rows.len() {
            let rest = rows.get(found.len()..).unwrap_or_default();
            let (part, send) = (|| self.part(rest, moment), |part| peers.look_up(node, part));
            let answer = match self.nodes.together.ask(node, part(), send).await {
                Some(answer) => answer?,
                None => send(part()).await?,
            };
            if answer.is_empty() || answer.len() > rest.len() {
                let why = format!("it returned {} rows instead of {}", answer.len(), rest.len());
                return Err(Error::Peer { node: node.node(), why });
            }
            for (bytes, missing) in answer.iter().zip(rest) {
                let row = PackedRow::received(bytes, missing.key);
                if row.is_none() && !bytes.is_empty() {
                    let why = "it returned a row that cannot be read".to_owned();
                    return Err(Error::Peer { node: node.node(), why });
                }
                if let Err(refusal) = size.add(row.as_ref()) {
                    return Ok(Err(refusal));
                }
                found.push(row);
            }
        }
        Ok(Ok(found))
    }

    /// The request for some rows.
    fn part(&self, rows: &[MissingRow<'_>], moment: &Moment) -> LookupPart {
        let of_one_table = rows.chunk_by(|one, next| one.table == next.table);
        let keys = of_one_table.filter_map(|rows| {
            let keys = rows.iter().map(|row| Bytes::copy_from_slice(row.key)).collect();
            Some((rows.first()?.table.encode(), keys))
        });
        LookupPart {
            format: FORMAT,
            read_point: moment.as_of,
            // After the read point was obtained.
            applied_index: self.replica.commands.applied_index(),
            clock_corrections: moment.corrections.len() as u64,
            keys: keys.collect(),
        }
    }
}

/// Gives the lasting rows of an answer to the tables of their views.
fn keep_copies(
    views: &[(&Table, &HashedKeys)],
    stamps: &[Option<Stamp>],
    asked: &[MissingRow<'_>],
    answer: &RowCopies,
    moment: &Moment,
) {
    let rows: Vec<_> = asked.iter().zip(answer).collect();
    for of_view in rows.chunk_by(|(one, _), (next, _)| one.view == next.view) {
        let Some((MissingRow { view, .. }, _)) = of_view.first() else { continue };
        let (Some((Table::Rows(history), _)), Some(Some(stamp))) = (views.get(*view), stamps.get(*view))
        else {
            continue;
        };
        for some in of_view.chunks(KEYS_AT_ONCE) {
            let lasting = some.iter().filter_map(|(missing, row)| {
                row.as_ref().filter(|row| row.is_lasting()).map(|row| (row.clone(), missing.hash))
            });
            let lasting: Vec<(PackedRow, u64)> = lasting.collect();
            if !lasting.is_empty() {
                history.write().keep_copies(lasting.into_iter(), *stamp, moment.at);
            }
        }
    }
}
