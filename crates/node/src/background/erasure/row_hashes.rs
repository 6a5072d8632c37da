//! Compares the rows of loads and seals with their hashes, and hashes what erasures leave of them
//! (`docs/design/erasure-and-backup.md#hashes-of-the-remaining-rows`).

mod next_table;
mod stored_table;

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::RangeInclusive,
    sync::Arc,
};

use arrow::datatypes::SchemaRef;
use lineate_ledger::{
    Commitment, Record,
    document::ContentHashes,
    record::Erasure,
    row_table::{HashOrigin, RowTableEntry},
};
use lineate_replica::{Cancellation, MemoryLimit, Replica};
use lineate_segment::{Rank, Segment, run::RowSource, schema::ViewSchema};
use lineate_state::{
    command::{Command, RemainingRows, RowErasureStep, TextBlob},
    meta::{LedgerState, RowsHash},
};
use lineate_storage::blob::Lease;
use lineate_types::{ErrorKind, HasKind, Hash, HistoryId, Name, Principal, TimestampUs, limits};

use self::{next_table::LeavingRows, stored_table::OpenedRowTable};
use super::{
    row_hasher::{Digest, Digests, RowHasher},
    rows_of_keys::RowsOfKeys,
};
use crate::{
    Error, Result,
    api::{OnProgress, Progress},
    background::Compactor,
    work::low_priority::spawn_low_priority,
};

/// The number of columns that are hashed at a time, of all loads or seals together. Each has some buffers.
const COLUMNS_AT_ONCE: usize = 1_024;
/// The most hashes that one command of an operator records.
const HASHES_AT_ONCE: usize = 4_096;
/// The text of the assertion that rows were changed.
const CHANGED: &str = "the rows did not match their hash when an erasure was about to replace it";

/// Checks and records the hashes of the rows of loads and seals.
pub struct RowHashes {
    replica: Replica,
    /// While its lock is held, no segment is replaced.
    compactor: Compactor,
}

/// The loads and seals that were hashed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HashedRows {
    /// The number of those that match their hash, or have got one.
    pub records: u64,
    /// The number of their rows.
    pub rows: u64,
    /// What is wrong with each of the others.
    pub problems: Vec<String>,
}

/// Loads and seals of one history, with the segments that have their rows.
struct Opened {
    groups: Vec<Group>,
    /// Each with its commit times. One that cannot be opened has the reason.
    segments: Vec<(RangeInclusive<TimestampUs>, OrDamage<Arc<Segment>>)>,
    /// The commit times of all loads of the history.
    loads: BTreeSet<TimestampUs>,
    upgraded_until: Option<TimestampUs>,
    /// Whether a retention has removed rows.
    is_thinned: bool,
}

/// Loads or seals with the same columns, by their commit times.
struct Group {
    is_loaded: bool,
    schema: SchemaRef,
    records: Vec<Recorded>,
}

/// A load or seal.
struct Recorded {
    id: Hash,
    title: String,
    commits: RangeInclusive<TimestampUs>,
    /// The rows that are known to be left.
    rows: u64,
    hash: Option<Hash>,
    origin: HashOrigin,
    /// By which a row table knows it.
    place: u64,
    /// Whether records of erased rows are about it.
    has_erasures: bool,
}

/// Why the rows of a load or seal are not those that were recorded.
enum Fault {
    Changed,
    Thinned,
    /// The number that was found, and the expected one.
    Miscounted(u64, u64),
    Unreadable(String),
}

type Verified = std::result::Result<Digests, Fault>;
type Outcome = (Recorded, Verified);
/// Something that was read, or why it never can be.
type OrDamage<T> = std::result::Result<T, String>;

impl RowHashes {
    pub(in crate::background) fn new(replica: Replica, compactor: Compactor) -> Self {
        Self { replica, compactor }
    }

    /// Compares the rows that a training set has read with their hashes, as far as they have one.
    ///
    /// # Errors
    /// A record is lost or damaged, a node with segments cannot be reached, or the caller disconnected.
    pub async fn check(
        &self,
        dataset: Hash,
        progress: &OnProgress,
        stop: &Cancellation,
    ) -> Result<HashedRows> {
        let read = {
            let meta = self.replica.meta();
            let read = meta.rows_read_by(dataset);
            meta.records_by_history(|_, record| read.contains(record))
        };
        let mut report = HashedRows::default();
        for (history, records) in read {
            let opened = {
                let _alone = self.compactor.lock().await;
                self.open(history, records, |recorded| recorded.hash.is_some()).await?
            };
            for (recorded, outcome) in opened.hash(None, progress, stop).await? {
                report.add(&recorded, &outcome);
            }
        }
        Ok(report)
    }

    /// Records the hashes of the rows that erasures or retentions have left of a history without one. Nothing shows that these rows are unchanged, and
    /// the records say so.
    ///
    /// # Errors
    /// Those of [`Self::check`], or this node does not lead.
    pub async fn record(
        &self,
        principal: &Principal,
        history: HistoryId,
        progress: &OnProgress,
        stop: &Cancellation,
    ) -> Result<HashedRows> {
        let agent = self.replica.commands.agent(principal).await?;
        let _alone = self.compactor.lock().await;
        if self.needs_table(history, &BTreeMap::new()) {
            return self.complete_table(agent, history, progress, stop).await;
        }
        let mut records = {
            let meta = self.replica.meta();
            meta.records_by_history(|of, record| of == history && meta.erased_rows(record) > 0)
        };
        let (mut report, mut unhashed) = (HashedRows::default(), Vec::new());
        for id in records.remove(&history).unwrap_or_default() {
            let hash = self.replica.meta().hash_of_rows(&id)?;
            match hash {
                RowsHash::Sealed(_) => {}
                RowsHash::Erased => unhashed.push(id),
                RowsHash::Changed => report.problems.push(format!("{}: {CHANGED}", title(&self.replica, id))),
            }
        }
        for records in unhashed.chunks(HASHES_AT_ONCE) {
            let opened = self.open(history, records.to_vec(), |recorded| recorded.rows > 0).await?;
            let mut hashed = Vec::new();
            for (recorded, outcome) in opened.hash(None, progress, stop).await? {
                report.add(&recorded, &outcome);
                hashed.extend(outcome.ok().map(|digests| (recorded.id, Some(digests.all))));
            }
            let lease = self.replica.blobs.lease();
            if let Some((remaining, texts)) = self.sealed(&lease, hashed).await? {
                let command = Command::EraseRows(RowErasureStep::Rehash(remaining));
                self.replica.commands.propose_naming(&lease, agent, None, command, Some(texts)).await?;
            }
        }
        Ok(report)
    }

    /// Says which loads and seals an erasure has left without a hash, although it should have recorded one. Each message has its project.
    /// Reads from disk.
    ///
    /// # Errors
    /// A record is lost or damaged.
    pub fn left_without_hash(&self, erasure: u64) -> Result<Vec<(Option<Name>, String)>> {
        let order = self.replica.rows().erasures().get(erasure).map(|known| known.order);
        let Some(order) = order else { return Ok(Vec::new()) };
        let thinned: BTreeSet<HistoryId> = {
            let rows = self.replica.rows();
            rows.histories().filter(|(_, history)| history.removal.is_some()).map(|(id, _)| id).collect()
        };
        let mut unhashed = self.unhashed_in_tables(&order)?;
        let meta = self.replica.meta();
        for entry in meta.ledger().erasures_around(Commitment(order)) {
            let Record::Erasure(Erasure { about, texts, order: Some(found), rows: Some(_), .. }) =
                meta.ledger().record_of(&entry)?
            else {
                continue;
            };
            let history = meta.view_written_by(&about).and_then(|view| meta.history_of_view_record(&view));
            let Some(history) = history else { continue };
            if found.0 != order || texts.is_empty() || meta.row_table_listing(&about).is_some() {
                continue;
            }
            match meta.hash_of_rows(&about)? {
                RowsHash::Changed => unhashed.push((about, true)),
                RowsHash::Erased if meta.remaining_rows(&about) > 0 && !thinned.contains(&history) => {
                    unhashed.push((about, false));
                }
                _ => {}
            }
        }
        let message = |(record, is_changed): (Hash, bool)| {
            let node = meta.ledger().graph().node(record)?;
            let problem = if is_changed {
                "did not match their hash, so they were changed after they arrived; they get no new hash, and no training set \
                 that reads them can be certified"
            } else {
                "could not be compared with their hash, so they have none now; run `lineate verify`, and then `lineate rehash` \
                 for their view"
            };
            Some((node.project.clone(), format!("the rows of {} {problem}", node.title())))
        };
        Ok(unhashed.into_iter().filter_map(message).collect())
    }

    /// Hashes the rows that some loads and seals keep, if all their rows match their hash. Those that were changed have no digest. `losing`
    /// has the number of the `erased` rows of each. The caller holds the lock of the compactor.
    ///
    /// # Errors
    /// Those of [`Self::check`]. Damaged or changed rows are none, because they must not keep others from being erased.
    pub(super) async fn of_remaining(
        &self,
        history: HistoryId,
        losing: &BTreeMap<Hash, u64>,
        erased: RowsOfKeys,
        progress: &OnProgress,
        stop: &Cancellation,
    ) -> Result<Vec<(Hash, Option<Digest>)>> {
        let left: BTreeMap<Hash, u64> = {
            let meta = self.replica.meta();
            let left = losing.iter().map(|(id, lost)| (*id, meta.remaining_rows(id).saturating_sub(*lost)));
            left.filter(|(_, rows)| *rows > 0).collect()
        };
        let opened = self.open(history, left.keys().copied().collect(), |recorded| recorded.hash.is_some());
        let erased = Arc::new(LeavingRows::Erased { rows: erased, losing: losing.clone() });
        let mut remaining = Vec::new();
        for (Recorded { id, title, .. }, outcome) in opened.await?.hash(Some(erased), progress, stop).await? {
            let expected = left.get(&id).copied().unwrap_or_default();
            let outcome = outcome.and_then(|Digests { staying, .. }| match staying.rows == expected {
                true => Ok(staying),
                false => Err(Fault::Miscounted(staying.rows, expected)),
            });
            match outcome {
                Ok(staying) => remaining.push((id, Some(staying))),
                Err(Fault::Thinned) => {}
                Err(fault) => {
                    tracing::warn!(record = title, %fault, "the remaining rows get no hash");
                    remaining.extend(matches!(fault, Fault::Changed).then_some((id, None)));
                }
            }
        }
        Ok(remaining)
    }

    /// Stores hashes as erasable texts, in one blob that the lease keeps. `None` if there are none.
    pub(super) async fn sealed(
        &self,
        lease: &Lease,
        hashes: Vec<(Hash, Option<Digest>)>,
    ) -> Result<Option<(Vec<RemainingRows>, TextBlob)>> {
        if hashes.is_empty() {
            return Ok(None);
        }
        let (store, lease) = (self.replica.commands.texts().clone(), lease.clone());
        let storing = tokio::task::spawn_blocking(move || {
            let text = |digest: Option<Digest>| {
                digest.map_or_else(|| CHANGED.into(), |digest| ContentHashes::new([digest.hash]).encode())
            };
            let texts: Vec<Vec<u8>> = hashes.iter().map(|(_, digest)| text(*digest)).collect();
            let (commitments, blob) = store.store_together(&lease, &texts)?;
            let remaining = hashes.into_iter().zip(commitments).map(|((record, digest), text)| {
                RemainingRows { record, text, rows: digest.map(|digest| digest.rows) }
            });
            Ok(Some((remaining.collect(), blob)))
        });
        storing.await?
    }

    /// Reads the records of some loads and seals, and opens the segments of the wanted ones. The caller holds the lock of the compactor.
    async fn open(
        &self,
        history: HistoryId,
        records: Vec<Hash>,
        is_wanted: fn(&Recorded) -> bool,
    ) -> Result<Opened> {
        let replica = self.replica.clone();
        // Not with low priority, because it locks the records and the rows.
        tokio::task::spawn_blocking(move || Opened::new(&replica, history, &records, is_wanted)).await?
    }
}

impl Opened {
    fn new(
        replica: &Replica,
        history: HistoryId,
        records: &[Hash],
        is_wanted: fn(&Recorded) -> bool,
    ) -> Result<Self> {
        let groups = groups(replica, history, records, is_wanted)?;
        let (loads, upgraded_until) = {
            let meta = replica.meta();
            let loads = meta.loads_of(history);
            (loads.map(|(_, load)| load.commit_time).collect(), meta.ledger().upgraded_until())
        };
        let _opening = replica.blobs.pin();
        let (infos, is_thinned): (Vec<_>, bool) = {
            let rows = replica.rows();
            let rows = rows.history(history);
            let sealed = rows.into_iter().flat_map(|rows| rows.sealed.values());
            (sealed.map(|run| run.segment.clone()).collect(), rows.is_some_and(|rows| rows.removal.is_some()))
        };
        let mut segments = Vec::new();
        for info in infos {
            let Some(commits) = info.commit_times().map(|times| times.min..=times.max) else { continue };
            if groups.iter().any(|group| has_rows_in(&group.records, &commits)) {
                segments.push((commits, unless_damaged(replica.blobs.open_segment(&info))?));
            }
        }
        Ok(Self { groups, segments, loads, upgraded_until, is_thinned })
    }

    /// Hashes all its loads and seals. Without `erased`, no row counts as staying.
    async fn hash(
        mut self,
        erased: Option<Arc<LeavingRows>>,
        progress: &OnProgress,
        stop: &Cancellation,
    ) -> Result<Vec<Outcome>> {
        let (progress, stop, groups) = (progress.clone(), stop.clone(), std::mem::take(&mut self.groups));
        let hashing = spawn_low_priority(move || {
            let total = Some(groups.iter().flat_map(|group| &group.records).map(|one| one.rows).sum());
            let done = Cell::new(0);
            let proceed = |rows: usize| {
                done.set(done.get() + rows as u64);
                progress(Progress { phase: "hashing rows", done: done.get(), total, unit: "rows", rows: 0 });
                stop.check()
            };
            let mut outcomes = Vec::new();
            for group in groups {
                outcomes.extend(self.hash_group(group, erased.as_deref(), &proceed)?);
            }
            Ok(outcomes)
        });
        hashing.await?
    }

    fn hash_group(
        &self,
        group: Group,
        erased: Option<&LeavingRows>,
        proceed: &dyn Fn(usize) -> Result<()>,
    ) -> Result<Vec<Outcome>> {
        let Group { is_loaded, schema, records } = group;
        let segments = || self.segments.iter().filter(|(commits, _)| has_rows_in(&records, commits));
        let runs = segments().filter_map(|(_, segment)| segment.as_deref().ok());
        let runs: Vec<&dyn RowSource> = runs.map(|segment| segment as &dyn RowSource).collect();
        let hasher = RowHasher {
            runs: &runs,
            schema: &schema,
            is_loaded: &|rank| self.is_loaded(rank),
            stays: &|key, rank| erased.is_some_and(|erased| !erased.contains(key, rank)),
            proceed,
            bytes: MemoryLimit::get().scale(limits::SORT_BYTES / 2),
        };
        let commits: Vec<_> = records.iter().map(|recorded| recorded.commits.clone()).collect();
        match unless_damaged(if is_loaded { hasher.loads(&commits) } else { hasher.seals(&commits) })? {
            Ok(digests) => {
                let outcomes = records.into_iter().zip(digests).map(|(recorded, digests)| {
                    let outcome = self.fault(&recorded, digests.all).map_or(Ok(digests), Err);
                    (recorded, outcome)
                });
                Ok(outcomes.collect())
            }
            Err(why) if records.len() == 1 => Ok(records
                .into_iter()
                .map(|recorded| (recorded, Err(Fault::Unreadable(why.clone()))))
                .collect()),
            // A damaged segment must not take the hashes of those that have no rows in it.
            Err(_) => {
                let mut first = records;
                let second = first.split_off(first.len() / 2);
                let mut outcomes = Vec::new();
                for records in [first, second] {
                    let half = Group { is_loaded, schema: schema.clone(), records };
                    outcomes.extend(self.hash_group(half, erased, proceed)?);
                }
                Ok(outcomes)
            }
        }
    }

    /// Says why the rows that were found are not those of a record.
    fn fault(&self, recorded: &Recorded, found: Digest) -> Option<Fault> {
        if recorded.hash.map_or(found.rows == recorded.rows, |hash| hash == found.hash) {
            return None;
        }
        let segments = self.segments.iter();
        let mut segments =
            segments.filter(|(commits, _)| has_rows_in(std::slice::from_ref(recorded), commits));
        Some(match segments.find_map(|(_, segment)| segment.as_ref().err()) {
            Some(why) => Fault::Unreadable(why.clone()),
            None if self.is_thinned && found.rows < recorded.rows => Fault::Thinned,
            None if recorded.hash.is_some() => Fault::Changed,
            None => Fault::Miscounted(found.rows, recorded.rows),
        })
    }

    fn is_loaded(&self, rank: &Rank) -> bool {
        let is_pushed =
            Some(rank.commit_time) <= self.upgraded_until && rank.ordinal < LedgerState::FIRST_LOADED_ORDINAL;
        !is_pushed && self.loads.contains(&rank.commit_time)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Changed => f.write_str("its rows do not match their hash"),
            Self::Thinned => f.write_str("a retention has removed some of its rows"),
            Self::Miscounted(found, expected) => write!(f, "the store has {found} of its {expected} rows"),
            Self::Unreadable(why) => write!(f, "its rows cannot be read: {why}"),
        }
    }
}

impl HashedRows {
    fn add(&mut self, recorded: &Recorded, outcome: &Verified) {
        match outcome {
            Ok(digests) => (self.records, self.rows) = (self.records + 1, self.rows + digests.all.rows),
            Err(fault) => self.problems.push(format!("{}: {fault}", recorded.title)),
        }
    }
}

/// Reads the wanted records, and divides them into those that are hashed together.
fn groups(
    replica: &Replica,
    history: HistoryId,
    records: &[Hash],
    is_wanted: fn(&Recorded) -> bool,
) -> Result<Vec<Group>> {
    let schemas: BTreeMap<Hash, ViewSchema> = {
        let meta = replica.meta();
        let views = meta.catalog().every_view().filter(|view| view.history == history);
        views.filter_map(|view| Some((meta.view_record(view.id)?, ViewSchema::of(view)))).collect()
    };
    let mut alike: BTreeMap<(Hash, bool), Vec<Recorded>> = BTreeMap::new();
    let table = OpenedRowTable::read(replica, history)?;
    for id in records {
        let record = replica.meta().ledger().record(id)?;
        let (view, is_loaded, commits) = match record {
            Some(Record::Load(load)) => (load.view, true, load.commit_time..=load.commit_time),
            Some(Record::Seal(seal)) => (seal.view, false, seal.first_commit..=seal.last_commit),
            _ => continue,
        };
        let Some(place) = replica.meta().place_in_row_table(id) else { continue };
        let RowTableEntry { rows, origin, hash, .. } =
            match table.entry(place, || replica.meta().remaining_rows(id)) {
                Some(entry) => entry,
                None => entry_from_records(replica, id, place)?,
            };
        let has_erasures = replica.meta().erased_rows(id) > 0;
        let recorded = Recorded {
            id: *id,
            title: title(replica, *id),
            commits,
            rows,
            hash,
            origin,
            place,
            has_erasures,
        };
        alike.entry((view, is_loaded)).or_default().extend(Some(recorded).filter(is_wanted));
    }
    let mut groups = Vec::new();
    for ((view, is_loaded), mut records) in alike {
        let Some(schema) = schemas.get(&view) else { continue };
        let schema = if is_loaded { schema.arrow().clone() } else { schema.stored(true) };
        let at_once = (COLUMNS_AT_ONCE / schema.fields().len()).max(1);
        records.sort_by_key(|recorded| *recorded.commits.start());
        while !records.is_empty() {
            let last = records.split_off(records.len().saturating_sub(at_once));
            groups.push(Group { is_loaded, schema: schema.clone(), records: last });
        }
    }
    Ok(groups)
}

/// What the ledger says about the rows of a load or seal that no row table lists.
fn entry_from_records(replica: &Replica, id: &Hash, place: u64) -> Result<RowTableEntry> {
    let hash = replica.meta().hash_of_rows(id)?;
    let hashes = match hash {
        RowsHash::Sealed(sealed) => unless_damaged(replica.open_hashes(sealed))?.ok().flatten(),
        RowsHash::Erased | RowsHash::Changed => None,
    };
    let meta = replica.meta();
    let origin = match hash {
        RowsHash::Changed => HashOrigin::Changed,
        _ if meta.was_rehashed(id) => HashOrigin::Unverified,
        _ => HashOrigin::Compared,
    };
    let hash = hashes.and_then(|hashes| hashes.first().copied());
    Ok(RowTableEntry { place, rows: meta.remaining_rows(id), origin, hash })
}

/// Whether a segment with some commit times may have rows of these records, which are ascending.
fn has_rows_in(records: &[Recorded], commits: &RangeInclusive<TimestampUs>) -> bool {
    let first = records.partition_point(|recorded| recorded.commits.end() < commits.start());
    records.get(first).is_some_and(|recorded| recorded.commits.start() <= commits.end())
}

/// Separates failures that a later attempt would have, too, from those that pass.
fn unless_damaged<T>(outcome: Result<T>) -> Result<OrDamage<T>> {
    match outcome {
        Ok(done) => Ok(Ok(done)),
        Err(error) if matches!(error, Error::Cancelled) || error.kind() == ErrorKind::Unavailable => {
            Err(error)
        }
        Err(error) => Ok(Err(error.to_string())),
    }
}

fn title(replica: &Replica, record: Hash) -> String {
    replica.meta().ledger().graph().node(record).map_or_else(|| record.to_string(), |node| node.title())
}
