//! Keeps a second row of a key out of its view. The prediction logs of governed projects are written like this.
//!
//! The leader looks the keys of a batch up before it proposes the batch, and moves the rows of known keys to the view with held rows. So
//! readers need no rule of their own, and what they have returned never changes.
//!
//! Two batches cannot both find a key absent:
//! - a batch claims its keys before the lookup, and keeps them until its command is answered;
//! - the lookup waits for earlier commands, so it also sees one whose answer was a timeout;
//! - the command is only proposed in the term of the lookup, so no other leader has written in between.

use std::{collections::BTreeSet, iter::repeat_n, ops::Range, sync::Arc};

use arrow::{array::RecordBatch, buffer::BooleanBuffer, compute::concat_batches};
use lineate_replica::{
    Replica,
    read::{ViewRows, WantedRows},
    rules,
};
use lineate_segment::{
    SegmentInfo,
    run::{KeyRef, WantedTimes},
    schema::{EntityKeys, ViewSchema},
};
use lineate_state::{
    PreparedPart, PreparedWrite, codec,
    command::{Command, Request, Write},
};
use lineate_types::{
    EntityKey, HistoryId, Notice, NoticeCode, Requester, TimestampUs, ViewDefinition, limits,
};
use parking_lot::Mutex;
use tokio::{sync::Notify, task::spawn_blocking};

use super::{
    Push, Pusher,
    greatest_ids::{GreatestIds, LeastIds},
    part, too_large,
};
use crate::{Error, Result};

/// What `broken_rules` says about a row that is held because its key was written before.
pub const LATER_ROW: &str = "(not the first row)";
/// A segment with fewer keys is always opened. Compactions soon merge it.
const LARGE_SEGMENT_KEYS: u64 = 256 * 1024;

/// The keys of the batches that are being written, and the greatest stored ones. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct KeyClaims {
    claimed: Arc<Mutex<BTreeSet<(HistoryId, EntityKey)>>>,
    released: Arc<Notify>,
    greatest_ids: Arc<GreatestIds>,
}

/// The keys of one batch. Dropping this releases them.
pub(super) struct Claim {
    claims: KeyClaims,
    keys: Vec<(HistoryId, EntityKey)>,
    /// The term in which they were looked up.
    pub(super) term: u64,
}

impl KeyClaims {
    /// Waits until all keys are free, and takes them at once. So two batches never wait for each other.
    async fn claim(&self, history: HistoryId, keys: &BTreeSet<EntityKey>, term: u64) -> Claim {
        let keys: Vec<_> = keys.iter().map(|key| (history, key.clone())).collect();
        loop {
            let released = self.released.notified();
            if self.try_claim(&keys) {
                return Claim { claims: self.clone(), keys, term };
            }
            released.await;
        }
    }

    fn try_claim(&self, keys: &[(HistoryId, EntityKey)]) -> bool {
        let mut claimed = self.claimed.lock();
        let are_free = keys.iter().all(|key| !claimed.contains(key));
        if are_free {
            claimed.extend(keys.iter().cloned());
        }
        are_free
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut claimed = self.claims.claimed.lock();
        for key in &self.keys {
            claimed.remove(key);
        }
        drop(claimed);
        self.claims.released.notify_waiters();
    }
}

impl Pusher {
    /// See `WritesHandle::hold_later_rows`.
    pub(crate) async fn hold_later_rows<E: From<Error>>(
        &self,
        claims: &KeyClaims,
        push: Push,
        held_view: impl Future<Output = std::result::Result<ViewDefinition, E>>,
    ) -> std::result::Result<Push, E> {
        let Some((view, rows)) = self.view().zip(push.rows()) else { return Ok(push) };
        let (count, keys) = (rows.num_rows(), BTreeSet::from_iter(keys_of(view, rows)?));
        let claim = claims.claim(view.history, &keys, self.replica.commands.status().term).await;
        let up_to = self.replica.commands.read_now().await?;
        let has_twins = keys.len() < count;
        let (replica, view) = (self.replica.clone(), view.clone());
        let greatest_ids = claims.greatest_ids.clone();
        let known = spawn_blocking(move || written_keys(&replica, &greatest_ids, view, up_to, keys));
        let known = known.await.map_err(Error::from)??;
        if (known.is_empty() && !has_twins) || self.is_retry(&push).await {
            return Ok(Push { claim: Some(claim), ..push });
        }
        // One command has one part for each history, so the later rows join those that rules hold.
        let of_rules = push.write.parts.get(self.targets.len()).map(|part| part.view);
        let of_rules = of_rules.and_then(|id| self.replica.meta().catalog().view_by_id(id).cloned());
        let held = match of_rules {
            Some(held) => held,
            None => held_view.await?,
        };
        let pusher = self.clone();
        let divided =
            spawn_blocking(move || pusher.divide(push, &known, &held)).await.map_err(Error::from)??;
        Ok(Push { claim: Some(claim), ..divided })
    }

    /// Whether an earlier attempt has written the batch, which then finds its own keys. The state machine reports what is wrong with a
    /// position.
    async fn is_retry(&self, push: &Push) -> bool {
        let requester = Requester { principal: self.principal.clone(), position: push.write.position };
        matches!(self.replica.answer_if_repeated(&requester, |_| true).await, Ok(Some(_)))
    }

    /// Moves the rows whose keys are known, or occur earlier in the batch, to `held`. Blocks.
    fn divide(&self, push: Push, known: &BTreeSet<EntityKey>, held: &ViewDefinition) -> Result<Push> {
        let PreparedWrite { agent, position, erasures, parts: undivided } = &push.write;
        let (mut parts, mut held_rows, mut notices) = (Vec::new(), Vec::new(), push.notices.clone());
        for (target, own) in self.targets.iter().zip(undivided) {
            let (view, rows, mut seen) = (&target.view, own.rows.batch(), known.clone());
            let is_later: BooleanBuffer =
                keys_of(view, rows)?.into_iter().map(|key| !seen.insert(key)).collect();
            if parts.is_empty() {
                let later = rules::without(rows, &!&is_later)?;
                notices.push(notice(view, held, later.num_rows()));
                held_rows.push(rules::hold_in(held, view, &later, LATER_ROW)?);
            }
            parts.push(part(view.id, rules::without(rows, &is_later)?, &ViewSchema::of(view), own.timing)?);
        }
        held_rows.extend(undivided.get(self.targets.len()).map(|of_rules| of_rules.rows.batch().clone()));
        let schema = ViewSchema::of(held);
        parts.push(part(held.id, concat_batches(schema.arrow(), &held_rows)?, &schema, None)?);
        let (writes, parts): (Vec<Write>, Vec<PreparedPart>) = parts.into_iter().unzip();
        let (agent, position, erasures) = (*agent, *position, *erasures);
        let begun = Some(erasures).filter(|begun| *begun > 0);
        let command = Command::WriteAll(writes);
        let command = codec::encode(&Request { agent, position, command, texts: None, erasures: begun });
        if command.len() > limits::COMMAND_BYTES {
            let (bytes, most) = (command.len(), limits::COMMAND_BYTES);
            return Err(too_large(&format!("takes {bytes} bytes in its stored form; the limit is {most}")));
        }
        Ok(Push {
            command: command.into(),
            write: PreparedWrite { agent, position, erasures, parts },
            notices,
            ..push
        })
    }
}

/// Returns those of some keys that have a row. A withdrawn row counts, and a tombstone does not. Blocks.
fn written_keys(
    replica: &Replica,
    greatest_ids: &GreatestIds,
    view: ViewDefinition,
    up_to: TimestampUs,
    keys: BTreeSet<EntityKey>,
) -> Result<BTreeSet<EntityKey>> {
    let mut written = BTreeSet::new();
    if keys.is_empty() {
        return Ok(written);
    }
    let mut sorted: Vec<KeyRef<'_>> = keys.iter().map(KeyRef::of).collect();
    sorted.sort_unstable();
    let wanted = WantedRows { keys: Some(keys.iter().cloned().collect()), ..WantedRows::EVERYTHING };
    let least_ids = LeastIds::of(&sorted);
    let may_have_keys = |info: &SegmentInfo| {
        info.keys < LARGE_SEGMENT_KEYS
            || greatest_ids.may_have(replica.blobs.store().as_ref(), &info.key_index, &least_ids)
    };
    let opened = ViewRows::open_among(replica, Arc::new(view), up_to, wanted, &may_have_keys)?;
    for run in opened.runs() {
        // Almost all keys are new, which a filter in memory or the key index tells.
        let possible = run.possible_keys(&sorted);
        let found = run.key_rows(&possible)?.into_iter().zip(possible);
        let (ranges, found): (Vec<Range<u32>>, Vec<KeyRef<'_>>) =
            found.filter(|(rows, _)| !rows.is_empty()).unzip();
        if ranges.is_empty() {
            continue;
        }
        // The times of the others tell rows from tombstones.
        let times = run.row_times(&ranges, WantedTimes::All)?;
        let key_of_each_row =
            found.iter().zip(&ranges).flat_map(|(key, rows)| repeat_n(key.bytes, rows.len()));
        for (entry, key) in key_of_each_row.enumerate() {
            if !times.is_deleted(entry) && times.rank(entry).commit_time <= up_to {
                written.insert(EntityKey::from_bytes(key.to_vec()).map_err(lineate_segment::Error::from)?);
            }
        }
    }
    Ok(written)
}

/// The key of each row. Keys are the first columns.
pub(super) fn keys_of(view: &ViewDefinition, rows: &RecordBatch) -> Result<Vec<EntityKey>> {
    let columns: Vec<_> = rows.columns().iter().zip(view.keys.iter().map(|key| key.key_type)).collect();
    let keys: Option<Vec<EntityKey>> =
        EntityKeys::of_rows(&columns, rows.num_rows())?.all()?.into_iter().collect();
    keys.ok_or_else(|| Error::Internal(format!("a canonical row of {view} has no key")))
}

fn notice(view: &ViewDefinition, held: &ViewDefinition, rows: usize) -> Notice {
    let message = format!(
        "only the first row of an id counts in `{}`, so rows whose id was logged before are held in `{}`",
        view.name, held.name
    );
    Notice::new(NoticeCode::RowsHeld, message).with_rows(rows as u64)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use lineate_types::KeyType;

    use super::*;

    fn keys(ids: &[&str]) -> BTreeSet<EntityKey> {
        let ids: arrow::array::ArrayRef = Arc::new(arrow::array::StringArray::from(ids.to_vec()));
        let keys = EntityKeys::new(&[(&ids, KeyType::String)]).expect("strings are keys");
        keys.all().expect("they are short").into_iter().flatten().collect()
    }

    #[test]
    fn a_batch_waits_only_for_batches_with_one_of_its_keys() {
        let (claims, log) = (KeyClaims::default(), HistoryId(1));
        let (ab, bc, c) = (keys(&["a", "b"]), keys(&["b", "c"]), keys(&["c"]));
        let first = claims.claim(log, &ab, 1).now_or_never().expect("nothing is claimed");
        let mut second = claims.claim(log, &bc, 1).boxed();
        assert!((&mut second).now_or_never().is_none());
        assert!(claims.claim(log, &c, 1).now_or_never().is_some(), "a batch that waits has no key");
        assert!(claims.claim(HistoryId(2), &ab, 1).now_or_never().is_some());
        drop(first);
        assert!(second.now_or_never().is_some());
    }
}
