//! Releases held rows that pass today's rules (`docs/design/checks.md#held-rows`).
//!
//! One command adds them to their view, and a tombstone with the same values to the view that held them. The state refuses it if either view
//! was written after the time that it names. So the release is prepared beside the pushes, and then catches up while they wait.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use arrow::{
    array::{ArrayRef, BooleanArray, RecordBatch, TimestampMicrosecondArray, new_null_array},
    compute::filter_record_batch,
    datatypes::DataType as ArrowType,
};
use lineate_bulk::{
    Fate, HeldRows, RangeWriter, ReadSet, SegmentPool, TakeRows, Target,
    copied::{self, CopiedLoad},
    with_side_rows,
};
use lineate_intake::{Intake, Notice, NoticeKind};
use lineate_replica::{
    Cancellation, ErasedEntities, Replica,
    rules::{self, Breaches, Rules},
};
use lineate_segment::{logical_hash::TableHasher, schema::ViewSchema};
use lineate_state::{
    Refusal,
    command::{Command, CopiedRows, FilledFrom},
    level::Level,
};
use lineate_storage::blob::BlobStore;
use lineate_types::{HistoryId, Principal, TimestampUs, ViewDefinition, limits};
use tokio::task::spawn_blocking;

use super::{
    Versions,
    pauses::{Pause, Pauses},
    receivers,
};
use crate::{
    Error, Result,
    api::{FilledSource, OnProgress, Progress},
};

/// How often a release is prepared before it gives up.
const ATTEMPTS: usize = 4;

/// Reads held rows, and decides about each.
struct Release {
    versions: Versions,
    held: HeldRows,
    read: ReadSet,
    intake: Intake,
    rules: Option<Arc<Rules>>,
    erased: ErasedEntities,
    breaches: Breaches,
    /// The numbers of held rows that are [`Fate::Replaced`] and [`Fate::Undecided`].
    replaced: u64,
    undecided: u64,
}

/// A request to release the rows of one history.
pub(crate) struct Releaser<'a> {
    pub(crate) replica: &'a Replica,
    pub(crate) pauses: &'a Pauses,
    pub(crate) principal: &'a Principal,
    pub(crate) versions: Versions,
    pub(crate) progress: &'a OnProgress,
    pub(crate) cancellation: &'a Cancellation,
}

type Released = (FilledSource, Vec<Notice>);

impl Releaser<'_> {
    /// Releases all rows that are due, or none. `seal` seals the held rows up to a commit time, so that the record can name them.
    ///
    /// # Errors
    /// A value does not fit, rows are being erased, writes keep outdating it, the caller disconnected, or the disk is full.
    pub(crate) async fn run<F>(self, seal: impl Fn(TimestampUs) -> F) -> Result<Released>
    where
        F: Future<Output = Result<()>>,
    {
        self.replica.require_level(Level::WATCHES).await?;
        let mut pause = None;
        for _ in 0..ATTEMPTS {
            match self.attempt(&seal, &mut pause).await {
                // The pause goes on, so that pushes do not outdate the next attempt, too.
                Err(Error::Refused(Refusal::PositionChanged)) => {}
                outcome => return outcome,
            }
            if pause.as_ref().is_some_and(|pause| pause.is_over()) {
                break;
            }
        }
        Err(conflict(&format!(
            "{} kept getting writes that may correct held rows; repeat it when the corrections and loads are done",
            self.versions.to.name
        )))
    }

    /// Prepares and commits the release. Returns [`Refusal::PositionChanged`] if a write has outdated it.
    async fn attempt<F>(
        &self,
        seal: &impl Fn(TimestampUs) -> F,
        pause: &mut Option<Arc<Pause>>,
    ) -> Result<Released>
    where
        F: Future<Output = Result<()>>,
    {
        let Self { replica, principal, progress, cancellation, .. } = *self;
        replica.commands.check_space()?;
        let (erased, lease) = (replica.erased_keys().await?, replica.blobs.lease());
        if erased.erasures().unfinished().next().is_some() {
            return Err(conflict("rows are being erased; repeat it when that is done"));
        }
        let (up_to, histories) = (replica.commands.read().await?, self.histories());
        let (versions, of_view) = (self.versions.clone(), erased.of_view(replica, &self.versions.to));
        let (worker, blobs) = (replica.clone(), replica.blobs.new_blobs(&lease));
        let (report, stop) = (progress.clone(), cancellation.clone());
        let writing = spawn_blocking(move || {
            let mut release = Release::open(&worker, versions, up_to, of_view)?;
            let load = release.write(&worker, &blobs, up_to, &report, &stop)?;
            Ok::<_, Error>((load, Arc::new(release)))
        });
        let (mut load, release) = writing.await??;
        let rows = load.segments.iter().map(|segment| segment.rows).sum();
        let mut notices = earlier_versions(replica, &self.versions.to);
        notices.retain(|_| rows > 0);
        notices.extend(release.notices());
        let (from, left_out) = (self.versions.from.to_string(), release.replaced);
        let source = FilledSource { from, rows, left_out, commit_time: None, record: None };
        let Some(side) = &load.side else { return Ok((source, notices)) };

        // Copying to other nodes can take long, so pushes do not wait for it.
        progress(Progress { phase: "committing", ..Progress::default() });
        let copies = load.copies.iter().flat_map(|copy| &copy.segments);
        let segments: Vec<_> = load.segments.iter().chain(&side.segments).chain(copies).cloned().collect();
        replica.commands.copy_files(&lease, &segments).await?;
        pause.get_or_insert_with(|| self.pauses.begin(histories.clone()));
        let now = self.catch_up(release.clone(), &histories, up_to).await?;
        seal(now).await?;
        load.from.up_to = now;
        cancellation.check()?;
        let is_checked = replica.meta().level() >= Level::REVISIONS;
        let (commit_time, record) = copied::commit(replica, principal, &lease, &erased, load).await?;
        *pause = None;
        if !is_checked {
            let reader = replica.clone();
            notices
                .extend(spawn_blocking(move || release.held.overwritten(&reader, now, commit_time)).await?);
        }
        Ok((FilledSource { commit_time: Some(commit_time), record: Some(record), ..source }, notices))
    }

    /// Returns the present commit time, if the release would be the same as of then.
    async fn catch_up(
        &self,
        release: Arc<Release>,
        histories: &BTreeSet<HistoryId>,
        up_to: TimestampUs,
    ) -> Result<TimestampUs> {
        let replica = self.replica.clone();
        // This changes nothing, but follows the pushes that are in the log already.
        replica.commands.propose(self.principal, None, Command::Freeze(Default::default())).await?;
        let now = replica.commands.read().await?;
        if self.histories() != *histories {
            return Err(conflict("the versions of the view changed meanwhile; repeat it"));
        }
        let has_lost_rows = {
            let meta = replica.meta();
            let later = meta.withdrawals().iter().rev().take_while(|withdrawal| withdrawal.at > up_to);
            later.flat_map(|withdrawal| withdrawal.spans.keys()).any(|history| histories.contains(history))
        };
        let written =
            spawn_blocking(move || release.read.written(&replica, &release.held, up_to, now)).await??;
        if has_lost_rows || written > 0 { Err(Error::Refused(Refusal::PositionChanged)) } else { Ok(now) }
    }

    /// Those of the view and of its held rows.
    fn histories(&self) -> BTreeSet<HistoryId> {
        let (meta, to) = (self.replica.meta(), &self.versions.to);
        let versions = meta.catalog().view_versions(&to.project, &to.name).into_iter();
        versions.chain(meta.catalog().held_versions(to)).map(|view| view.history).collect()
    }
}

fn conflict(why: &str) -> Error {
    lineate_state::Error::Conflict(format!("nothing was released, because {why}")).into()
}

/// Says which versions that get new rows do not get released ones.
fn earlier_versions(replica: &Replica, to: &ViewDefinition) -> Vec<Notice> {
    let newest = lineate_types::VersionedName { name: to.name.clone(), version: None };
    let others = receivers(replica, Some(&to.project), &newest).into_iter().flatten();
    let notice = |view| {
        held_notice(
            format!("{view} has rows of its own, and gets no released ones; load their files into it again"),
            0,
        )
    };
    others.map(|other| other.view).filter(|view| view.history != to.history).map(notice).collect()
}

fn held_notice(message: String, rows: u64) -> Notice {
    Notice { kind: NoticeKind::Held, file: String::new(), column: String::new(), message, rows }
}

impl Release {
    /// Blocks.
    fn open(
        replica: &Replica,
        versions: Versions,
        up_to: TimestampUs,
        erased: ErasedEntities,
    ) -> Result<Self> {
        let Versions { from, to } = &versions;
        Ok(Self {
            held: HeldRows::open(replica, from, to, up_to)?,
            read: ReadSet::default(),
            intake: Intake::new(&ViewDefinition { sources: None, ..to.clone() }).with_rounding(false),
            rules: replica.rules_of(to)?,
            erased,
            breaches: Breaches::default(),
            replaced: 0,
            undecided: 0,
            versions,
        })
    }

    /// Writes the released rows, their copies by other keys, and the tombstones. Blocks.
    fn write(
        &mut self,
        replica: &Replica,
        blobs: &dyn BlobStore,
        up_to: TimestampUs,
        progress: &OnProgress,
        cancellation: &Cancellation,
    ) -> Result<CopiedLoad> {
        let Versions { from, to } = self.versions.clone();
        let copies: Vec<ViewDefinition> =
            replica.meta().catalog().copies_of(to.history).into_iter().cloned().collect();
        let target_of =
            |view: &ViewDefinition| Target { blobs, history: view.history, schema: ViewSchema::of(view) };
        let (target, of_copies) = (target_of(&to), copies.iter().map(target_of).collect::<Vec<_>>());
        let ((segments, copied, logical), side) = with_side_rows(blobs, Some(&from), |mark| {
            SegmentPool::run_with_copies(&target, &of_copies, SegmentPool::threads(), |pool, pools| {
                let writers =
                    pools.iter().zip(&of_copies).map(|(pool, copy)| RangeWriter::new(pool, &copy.schema));
                let mut writer = RangeWriter::new(pool, &target.schema).with_copies(writers.collect());
                let mut hasher = TableHasher::new(target.schema.arrow())?;
                for range in self.held.steps(0..limits::BUCKETS)? {
                    self.read(range, mark, &mut |rows| {
                        hasher.update(rows)?;
                        writer.push(rows)?;
                        progress(Progress {
                            phase: "releasing",
                            done: writer.rows(),
                            unit: "rows",
                            ..Progress::default()
                        });
                        cancellation.check()
                    })?;
                }
                writer.finish(|_| cancellation.check())?;
                Ok(hasher.finish())
            })
        })?;
        let copies = copies
            .iter()
            .zip(copied)
            .map(|(copy, segments)| CopiedRows { view: copy.id, segments })
            .collect();
        Ok(CopiedLoad {
            view: to.id,
            from: FilledFrom { view: from.id, up_to },
            segments,
            copies,
            logical,
            side,
        })
    }

    /// Passes the released rows of a range of buckets to `take`, and a tombstone for each row that is no longer held to `mark`.
    fn read(&mut self, range: Range<u16>, mark: &mut TakeRows<'_>, take: &mut TakeRows<'_>) -> Result<()> {
        let (decisions, mut read) = (self.held.decide(range.clone(), &mut self.read)?, 0);
        let (held, schema) = (self.held.rows.clone(), ViewSchema::of(&self.versions.from));
        held.read(range, &(0..=schema.deleted()).collect::<Vec<_>>(), None, &mut |rows| {
            let own = || decisions.get(read..).unwrap_or_default().iter().take(rows.num_rows());
            let with = |wanted| {
                filter_record_batch(&rows, &own().map(|it| Some(it.fate == wanted)).collect::<BooleanArray>())
            };
            let created = own().filter(|it| it.fate == Fate::Due).map(|it| Some(it.created_time?.0));
            let created = Arc::new(created.collect::<TimestampMicrosecondArray>().with_timezone("UTC"));
            let ((released, marked), replaced) =
                (self.judge(with(Fate::Due)?, created)?, with(Fate::Replaced)?);
            self.replaced += replaced.num_rows() as u64;
            self.undecided += own().filter(|it| it.fate == Fate::Undecided).count() as u64;
            read += rows.num_rows();
            for rows in [replaced, marked].iter().filter(|rows| rows.num_rows() > 0) {
                mark(&tombstones(rows, &schema)?)?;
            }
            take(&released)
        })
    }

    /// What is still held, and what never will be released.
    fn notices(&self) -> Vec<Notice> {
        let counted = [
            (
                "held rows are not released, because later rows with their keys and times have replaced them",
                self.replaced,
            ),
            (
                "rows stay held, because others with the same keys and times may be later; load the right ones, or discard these",
                self.undecided,
            ),
        ];
        let own = counted
            .into_iter()
            .filter(|(_, rows)| *rows > 0)
            .map(|(what, rows)| held_notice(what.to_owned(), rows));
        self.rules.iter().flat_map(|rules| rules.notices(&self.breaches, "")).chain(own).collect()
    }

    /// Returns the held rows that pass, as rows of the view and as they are held.
    fn judge(&mut self, held: RecordBatch, created: ArrayRef) -> Result<(RecordBatch, RecordBatch)> {
        let Versions { from, to } = &self.versions;
        if held.num_rows() == 0 {
            return Ok((RecordBatch::new_empty(self.intake.schema().arrow().clone()), held));
        }
        let column = |name: Option<&str>| -> ArrayRef {
            let found = name.and_then(|name| held.column_by_name(name)).cloned();
            found.unwrap_or_else(|| new_null_array(&ArrowType::Null, held.num_rows()))
        };
        let features = to
            .features
            .iter()
            .zip(&self.held.sources)
            .map(|(feature, source)| (&feature.name, source.as_ref()));
        let times = [(&to.event_time, Some(&from.event_time))];
        let named = to.keys.iter().map(|key| (&key.name, Some(&key.name))).chain(features).chain(times);
        let named =
            named.map(|(name, source)| (name.as_str(), column(source.map(|source| source.as_str())), true));
        let named = named.chain(to.created_time.as_ref().map(|name| (name.as_str(), created, true)));
        let rows = self.intake.convert(&RecordBatch::try_from_iter_with_nullable(named)?, 0)?;
        let (kept, marked) = match &self.rules {
            None => (rows, held),
            Some(rules) => {
                let verdict = rules.judge(rows)?;
                self.breaches.add(verdict.breaches, None);
                (verdict.kept, rules::without(&held, &verdict.is_stopped)?)
            }
        };
        Ok((self.erased.leave_out(kept, self.intake.schema())?.0, marked))
    }
}

/// Canonical tombstones with the values of some held rows.
fn tombstones(rows: &RecordBatch, schema: &ViewSchema) -> Result<RecordBatch> {
    let deleted: ArrayRef = Arc::new(BooleanArray::from(vec![true; rows.num_rows()]));
    let columns = rows.columns().iter().take(schema.deleted()).cloned().chain([deleted]);
    Ok(RecordBatch::try_new(schema.arrow().clone(), columns.collect())?)
}
