//! Sets features in rows that a view has (`docs/design/definitions.md#filling-values`).
//!
//! The files are sorted into temporary segments, and matched with the rows of the view. The copies of these rows, with the new values, are
//! a bulk load. Its record names the files, and the loads and seals that brought the rows.

use std::sync::Arc;

use arrow::array::RecordBatch;
use lineate_bulk::{
    RangeWriter, Screen, SegmentPool, SideRows, Target,
    copied::{command_of, without_files},
    with_side_rows,
};
use lineate_intake::{Notice, NoticeKind};
use lineate_ledger::document::ContentHashes;
use lineate_replica::{
    Cancellation, ErasedKeys, Replica,
    read::{MatchedValues, RowRange, ValueFiles, ViewRows},
    rules::Breaches,
};
use lineate_segment::{
    logical_hash::TableHasher, schema::ViewSchema, segment::SegmentInfo, versions::sort_keys,
};
use lineate_state::{
    LoadId, Refusal,
    command::{CopiedRows, FilledFrom, Load, Reply},
};
use lineate_storage::blob::Lease;
use lineate_types::{
    EventIdentity, Feature, Hash, Requester, TimestampUs, VersionedName, ViewDefinition, limits,
};
use tokio::task::spawn_blocking;

use super::{
    Files, LoadedRows, Loading, Sources, Written, all_segments,
    files::{notice_of_untimed, without_created_time},
};
use crate::{
    Error, Result,
    api::{FilledValues, LoadWithOptions, OnProgress, Progress},
    write::{CopyGuard, RecentNotices, Uploads, receivers},
};

/// The segments with the copied rows, those for second keys, and how the values were matched.
type Copies = (Vec<SegmentInfo>, Vec<CopiedRows>, MatchedValues);

/// A request to set features, with its files.
pub(crate) struct ValueFill {
    replica: Replica,
    request: LoadWithOptions,
    /// The newest version with these rows. A copy in an earlier one would lose the features that were added since.
    view: Arc<ViewDefinition>,
    sources: Sources,
    progress: OnProgress,
}

/// The files of a request, sorted.
struct SortedValues {
    features: Vec<String>,
    files: ValueFiles,
    /// Protects their segments.
    _lease: Lease,
}

impl ValueFill {
    /// Takes the uploads of a request, and checks its view.
    ///
    /// # Errors
    /// There is no such view, its rows are computed or have `identity: row`, or a file is missing.
    pub(crate) async fn new(
        replica: Replica,
        uploads: &Uploads,
        request: LoadWithOptions,
        progress: OnProgress,
    ) -> Result<Self> {
        let taken = request.files.iter().map(|file| uploads.take(file.upload)).collect();
        let newest = {
            let meta = replica.meta();
            let named =
                meta.catalog().view(&meta.catalog().project(request.project.as_ref())?, &request.view)?;
            let newest = meta.catalog().views().filter(|view| view.history == named.history).last();
            VersionedName { name: named.name.clone(), version: Some(newest.unwrap_or(named).version) }
        };
        let receiver = receivers(&replica, request.project.as_ref(), &newest)?.into_iter().next();
        let view = receiver.ok_or_else(|| Error::Internal("no view version gets the values".into()))?.view;
        if view.identity == Some(EventIdentity::Row) || is_read_without_ids(&replica, &view) {
            return Err(Error::Invalid(format!(
                "the rows of {view} are events without ids, so nothing says which one a value is for; with `identity: row`, events that \
                 are loaded again count twice, so replace each earlier load by a file with all columns \
                 (`lineate ingest --replace LOAD`), or load all events into a new view"
            )));
        }
        let sources = Sources::of(&replica, &request, &view, taken).await?;
        Ok(Self { replica, request, view: Arc::new(view), sources, progress })
    }

    /// The view version. Its history must be sealed before [`Self::run`].
    pub(crate) fn view(&self) -> &ViewDefinition {
        &self.view
    }

    /// Sets the values in the rows that were committed up to a time, all or none.
    ///
    /// # Errors
    /// A file does not fit the view, rows are being erased, the caller disconnected, or the disk is full.
    pub(crate) async fn run(
        self: &Arc<Self>,
        guard: &mut CopyGuard,
        notices: &RecentNotices,
        requester: &Requester,
        up_to: TimestampUs,
        cancellation: &Cancellation,
    ) -> Result<FilledValues> {
        let Self { replica, request, view, sources, progress } = self.as_ref();
        replica.commands.check_space()?;
        let run = request.run.as_ref().map(|run| replica.run(run)).transpose()?;
        let erased = replica.erased_keys().await?;
        if erased.erasures().unfinished().next().is_some() {
            return Err(conflict(ERASING));
        }
        let lease = replica.blobs.lease();
        let (work, known, new_files, stop) =
            (self.clone(), erased.clone(), lease.clone(), cancellation.clone());
        let writing = spawn_blocking(move || {
            let (values, mut rows) = work.sort(&known, &stop)?;
            let (copied, held) = work.copy(&values, &mut rows, up_to, &known, &new_files, &stop)?;
            Ok::<_, Error>((values, rows, copied, held))
        });
        let (values, mut rows, (segments, copies, matched), held) = writing.await??;
        let mut filled = FilledValues {
            view: view.to_string(),
            features: values.features.clone(),
            rows: segments.iter().map(|segment| segment.rows).sum::<u64>().min(matched.changed),
            unchanged: matched.unchanged,
            unmatched: matched.unmatched,
            unmatched_examples: matched.examples,
            load: None,
            notices: std::mem::take(&mut rows.notices),
        };
        if segments.is_empty() && held.is_none() {
            return Ok(filled);
        }
        replica.written.add_new(&all_segments(&segments, &copies));
        cancellation.check()?;
        let loading = Loading {
            replica,
            notices,
            requester,
            request,
            replaced: None,
            route: super::LoadRoute::Copies,
            run,
            erased,
            progress,
            cancellation,
        };
        let read = sources.files.iter().collect();
        let written = Written {
            view: view.id,
            search: None,
            read,
            compared: &[],
            again: true,
            is_first: false,
            lease,
            segments,
            copies,
            rows,
        };
        filled.load = Some(loading.commit_copies(guard, written, held, up_to).await?);
        guard.finish();
        Ok(filled)
    }

    /// The view with only the columns that the first file has.
    fn view_of_files(&self) -> Result<ViewDefinition> {
        let (view, first) = (self.view.as_ref(), self.sources.files.first());
        let first = first.ok_or_else(|| Error::Internal("there is no file".into()))?;
        let intake = self.sources.intake(view, self.request.reading.clone());
        let (path, present) = (&first.path, intake.columns_in(&first.open()?)?);
        let mut narrow = view.clone();
        narrow.features.retain(|feature| present.contains(feature.name.as_str()));
        narrow.created_time.take_if(|column| !present.contains(column.as_str()));
        if let Some(id) = view.features.iter().find(|id| is_id(view, id) && !narrow.features.contains(id)) {
            return Err(Error::Invalid(format!(
                "{path} lacks `{0}`, which identifies the events of {view}; add that column, or name it with `--column {0}=NAME`",
                id.name
            )));
        }
        if narrow.features.iter().all(|feature| is_id(view, feature)) {
            return Err(Error::Invalid(format!(
                "{path} has no feature of {view}; add the feature with `lineate apply` first, or say which column has its values \
                 with `--column FEATURE=NAME`"
            )));
        }
        Ok(narrow)
    }

    /// Which features of the files are set, with a notice about each other one that is no id.
    fn features_to_set(&self, of_files: &ViewDefinition) -> Result<(Vec<Feature>, Vec<Notice>)> {
        let view = self.view.as_ref();
        let meta = self.replica.meta();
        let versions: Vec<&ViewDefinition> =
            meta.catalog().views().filter(|version| version.history == view.history).collect();
        let first = versions.first().copied().unwrap_or(view);
        let is_added = |feature: &Feature| first.features.iter().all(|old| old.column != feature.column);
        let mut features = of_files.features.clone();
        features.retain(|feature| !is_id(view, feature));
        let mut notices = Vec::new();
        // A complete export has the last values of the old features, which must not get into earlier versions.
        if view.identity.is_some() && features.iter().any(is_added) {
            notices.extend(features.iter().filter(|feature| !is_added(feature)).map(|feature| Notice {
                kind: NoticeKind::Ignored,
                file: String::new(),
                column: feature.name.to_string(),
                message: "not a new feature, so the events keep their values; to set it, fill it without new features".to_owned(),
                rows: 0,
            }));
            features.retain(is_added);
        }
        for version in versions {
            if let Some(id) = features.iter().find(|feature| is_id(version, feature)) {
                return Err(Error::Invalid(format!(
                    "`{}` identifies the events of {version}, so other values would count them twice; leave out that column",
                    id.name
                )));
            }
        }
        Ok((features, notices))
    }

    /// Reads the files into temporary segments. Blocks.
    fn sort(&self, erased: &ErasedKeys, cancellation: &Cancellation) -> Result<(SortedValues, LoadedRows)> {
        let (view, lease) = (self.view_of_files()?, self.replica.blobs.lease());
        let intake = self.sources.intake(&view, self.request.reading.clone());
        let (blobs, erased) =
            (self.replica.blobs.new_blobs(&lease), erased.of_entity(&view.project, &view.entity));
        let target = Target { blobs: &blobs, history: view.history, schema: ViewSchema::of(&view) };
        let (filled, ignored) = self.features_to_set(&view)?;
        let (segments, mut rows) = SegmentPool::run(&target, SegmentPool::threads(), |pool| {
            let writer = RangeWriter::new(pool, &target.schema);
            let (files, progress) = (&self.sources.files, &self.progress);
            // The rules judge the whole rows, later.
            let files = Files {
                view: &view,
                intake: &intake,
                erased: &erased,
                edits: &Default::default(),
                dating: None,
                steps: None,
                files,
                progress,
                cancellation,
            };
            files.read(writer, Screen::default(), &mut |_| Ok(()))
        })?;
        if segments.iter().any(|segment| segment.tombstones > 0) {
            let why =
                "values cannot delete rows; remove `__deleted`, and load deletions with `lineate ingest`";
            return Err(Error::Invalid(why.into()));
        }
        rows.notices.extend(ignored);
        let features = filled.iter().map(|feature| feature.name.to_string()).collect();
        Ok((
            SortedValues { features, files: ValueFiles::new(&view, segments).setting(filled), _lease: lease },
            rows,
        ))
    }

    /// Writes the copies of the rows that get other values, and makes `loaded` describe them. Blocks.
    fn copy(
        &self,
        values: &SortedValues,
        loaded: &mut LoadedRows,
        up_to: TimestampUs,
        erased: &ErasedKeys,
        lease: &Lease,
        cancellation: &Cancellation,
    ) -> Result<(Copies, Option<SideRows>)> {
        let Self { replica, view, progress, .. } = self;
        let (mut screen, mut breaches) = (Screen::of(replica, view, erased)?, Breaches::default());
        let held_view = screen.held.as_ref().map(|held| held.view.clone());
        // First, so that the erased keys include those of the entities of these copies.
        let by_second_keys: Vec<ViewDefinition> =
            replica.meta().catalog().copies_of(view.history).into_iter().cloned().collect();
        let has_ids = view.features.iter().any(|feature| is_id(view, feature));
        let (stored, erased) = (self.stored(up_to)?, erased.of_view(replica, view));
        let (blobs, schema) = (replica.blobs.new_blobs(lease), ViewSchema::of(view));
        let target = Target { blobs: &blobs, history: view.history, schema: schema.clone() };
        let second_targets: Vec<Target<'_>> = by_second_keys
            .iter()
            .map(|copy| Target { blobs: &blobs, history: copy.history, schema: ViewSchema::of(copy) })
            .collect();
        let ((own, copied, matched), held) = with_side_rows(&blobs, held_view.as_ref(), |hold| {
            SegmentPool::run_with_copies(&target, &second_targets, SegmentPool::threads(), |pool, pools| {
                let second_writers = pools
                    .iter()
                    .zip(&second_targets)
                    .map(|(pool, copy)| RangeWriter::new(pool, &copy.schema));
                let mut writer = RangeWriter::new(pool, &schema).with_copies(second_writers.collect());
                let mut hasher = TableHasher::new(schema.arrow())?;
                let (mut untimed, mut left_out) = (0, 0);
                let matched = values.files.fill(replica, &stored, |copies| {
                    // A new value can be the key of an erased person.
                    let (copies, of_erased) = erased.leave_out(copies, &schema)?;
                    left_out += of_erased;
                    if let Some((_, bytes)) = lineate_segment::row_bytes::first_too_long(&copies) {
                        let most = limits::ROW_BYTES;
                        return Err(Error::Invalid(format!(
                            "a row would take {bytes} bytes with its new values; at most {most} are allowed"
                        )));
                    }
                    let are_tied = screen.rules.is_some() && view.known_after().is_some() && has_ties(&copies, &schema)?;
                    let planned = copies.num_rows();
                    let copies = screen.pass(copies, &mut breaches, hold)?;
                    // Without the stopped copies, the others could hide later versions or other events.
                    if copies.num_rows() < planned && (has_ids || are_tied) {
                        let broken: Vec<String> = screen.notices(&breaches).into_iter().map(|notice| notice.message).collect();
                        return Err(Error::Invalid(format!(
                            "nothing was filled, because the rules of {view} would stop some of the rows ({}); correct the values, or \
                             leave out these rows",
                            broken.join("; ")
                        )));
                    }
                    if copies.num_rows() > 0 {
                        untimed += without_created_time(&schema, &copies);
                        hasher.update(&copies)?;
                        writer.push(&copies)?;
                    }
                    progress(Progress {
                        phase: "matching",
                        done: writer.rows(),
                        total: None,
                        unit: "rows",
                        rows: 0,
                    });
                    cancellation.check()
                })?;
                writer.finish(|written| {
                    let (done, total) = (written.segments as u64, Some(written.of as u64));
                    progress(Progress {
                        phase: "sorting and storing",
                        done,
                        total,
                        unit: "segments",
                        rows: 0,
                    });
                    cancellation.check()
                })?;
                loaded.logical = hasher.finish();
                loaded.notices.extend(notice_of_untimed(&schema, "", untimed));
                loaded.notices.extend(lineate_replica::notice_of_erased("", left_out));
                loaded.notices.extend(screen.notices(&breaches));
                Ok(matched)
            })
        })?;
        let copied =
            by_second_keys.iter().zip(copied).map(|(copy, segments)| CopiedRows { view: copy.id, segments });
        Ok(((own, copied.collect(), matched), held))
    }

    fn stored(&self, up_to: TimestampUs) -> Result<ViewRows> {
        let range = RowRange { after: TimestampUs::MIN, up_to, buckets: 0..limits::BUCKETS };
        ViewRows::open_range(&self.replica, self.view.clone(), &range)
    }
}

impl Loading<'_> {
    /// Commits copies of the rows that their view had up to a time. Returns the load, its commit time and its record.
    pub(super) async fn commit_copies(
        &self,
        guard: &mut CopyGuard,
        mut written: Written<'_>,
        held: Option<SideRows>,
        up_to: TimestampUs,
    ) -> Result<(LoadId, TimestampUs, Hash)> {
        (self.progress)(Progress { phase: "committing", ..Progress::default() });
        let commands = &self.replica.commands;
        let of_held = held.iter().flat_map(|held| &held.segments);
        let copies: Vec<SegmentInfo> = written.segments.iter().chain(of_held).cloned().collect();
        commands.copy_files(&written.lease, &all_segments(&copies, &written.copies)).await?;
        let _turns = guard.catch_up(vec![written.pending()], copies, up_to).await?;
        let mut texts = written.texts();
        texts.extend(held.iter().map(|held| ContentHashes::new([held.logical]).encode()));
        texts.extend(self.replaced.and_then(|rows| rows.note(self.replica)));
        let texts_count = texts.len();
        let texts: Vec<&[u8]> = texts.iter().map(Vec::as_slice).collect();
        let texts = commands.store_texts(&self.requester.principal, &texts).await?;
        let texts = texts.knowing(self.erased.erasures().begun()).with(&written.lease);
        let note = texts.commitments().get(texts_count - 1).copied();
        let mut commitments = texts.commitments().to_vec().into_iter();
        let (load, _) = self.load(written, &mut commitments)?;
        let from = FilledFrom { view: load.view, up_to };
        let held = held
            .zip(commitments.next())
            .map(|(held, hashes)| without_files(held.view, from, held.segments, hashes));
        let loads = [Load { filled_from: Some(from), ..load }].into_iter().chain(held);
        let mut command = command_of(loads.collect());
        if let Some(rows) = self.replaced {
            command = rows.command(note, command)?;
        }
        match commands
            .propose_with_texts(texts, None, guard.guarded(command))
            .await
            .map(|answered| answered.reply)
        {
            Ok(Reply::Loaded { load, commit_time, record }) => Ok((load, commit_time, record)),
            Ok(other) => Err(Error::Internal(format!("unexpected reply {other:?}"))),
            Err(Error::Refused(Refusal::RowsErased)) => Err(conflict(ERASING)),
            // A second key was added or removed, so the guard begins another attempt.
            Err(Error::Refused(Refusal::CatalogChanged)) => Err(Error::Refused(Refusal::PositionChanged)),
            Err(error) => Err(error),
        }
    }
}

fn is_id(view: &ViewDefinition, feature: &Feature) -> bool {
    matches!(&view.identity, Some(EventIdentity::Columns(ids)) if ids.contains(&feature.column))
}

/// Whether another view is computed from these rows through a version with `identity: row`.
pub fn is_read_without_ids(replica: &Replica, view: &ViewDefinition) -> bool {
    let meta = replica.meta();
    let mut inputs = meta
        .catalog()
        .views()
        .flat_map(ViewDefinition::inputs)
        .filter_map(|input| meta.catalog().view_by_id(input));
    inputs.any(|input| input.history == view.history && input.identity == Some(EventIdentity::Row))
}

/// Whether adjacent canonical rows have the same key and event time.
fn has_ties(rows: &RecordBatch, schema: &ViewSchema) -> Result<bool> {
    let places = sort_keys(&rows.columns()[..=schema.event_time()])?;
    Ok((1..rows.num_rows()).any(|row| places.row(row - 1) == places.row(row)))
}

const ERASING: &str = "nothing was filled, because rows are being erased; repeat it when that is done";

fn conflict(why: &str) -> Error {
    Error::State(lineate_state::Error::Conflict(why.to_owned()))
}
