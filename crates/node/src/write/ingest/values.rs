//! Sets features in rows that a view has (`docs/design/definitions.md#filling-values`).
//!
//! The files are sorted into temporary segments, and matched with the rows of the view. The copies of these rows, with the new values, are
//! a bulk load. Its record names the files, and the loads and seals that brought the rows.

use std::sync::Arc;

use arrow::array::RecordBatch;
use lineate_bulk::{
    BatchOutcome, Dating, ErasedRows, LoadCommit, LoadPolicy, LoadSink, LoadWriter, RuleCheck, Screen,
    StagedLoad, WrittenLoad, WrittenRows,
};
use lineate_replica::{
    Cancellation, ErasedKeys, Replica,
    read::{MatchedValues, RowRange, ValueFiles, ViewRows},
};
use lineate_segment::{schema::ViewSchema, versions::sort_keys};
use lineate_state::{
    Refusal,
    command::{Backfill, FilledFrom, LoadKind, WriteTiming},
};
use lineate_storage::blob::Lease;
use lineate_types::{
    Action, EventIdentity, Feature, Notice, NoticeCode, Problem, TimestampUs, VersionedName, ViewDefinition,
    limits, phrase,
};
use tokio::task::spawn_blocking;

use super::{Files, LoadedRows, Sources, files::notice_of_untimed, sources::Source, timing::LoadedTimes};
use crate::{
    Error, Result,
    api::{FilledValues, LoadWithOptions, OnProgress, Progress},
    write::{CopyGuard, Uploads, copy_guard::CommittedCopies, progress::report_segments, receivers},
};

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
    features: Vec<Feature>,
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
            return Err(Problem::invalid(phrase!(
                "the rows of {view} are events without ids, so nothing says which one a value is for; with `identity: row`, events that \
                 are loaded again count twice, so replace each earlier load by a file with all columns \
                 ({replace}), or load all events into a new view";
                replace = Action::ingest_replacing()
            )).into());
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

        let erasures = erased.erasures().begun();
        let (work, stop) = (self.clone(), cancellation.clone());
        let writing = spawn_blocking(move || {
            let (values, mut rows) = work.sort(&erased, &stop)?;
            let (written, matched) = work.copy(&values, &mut rows.notices, up_to, &erased, &stop)?;
            Ok::<_, Error>((values.features, rows, written, matched))
        });
        let (features, mut rows, WrittenLoad { own, side, .. }, matched) = writing.await??;
        let filled = FilledValues {
            view: view.to_string(),
            features: features.iter().map(|feature| feature.name.to_string()).collect(),
            rows: own.count().min(matched.changed),
            unchanged: matched.unchanged,
            unmatched: matched.unmatched,
            unmatched_examples: matched.examples,
            load: None,
            notices: std::mem::take(&mut rows.notices),
        };
        if own.segments.is_empty() && side.is_none() {
            return Ok(filled);
        }

        cancellation.check()?;
        progress(Progress { phase: "committing", ..Progress::default() });
        let from = FilledFrom { view: view.id, up_to };
        let read: Vec<&Source> = sources.files.iter().collect();
        let files = rows.staged_files(&read);
        let columns = features.into_iter().map(|feature| feature.column).collect();
        let backfill = Some(Backfill { columns, repeats: None });
        let own = StagedLoad {
            rows: own,
            kind: LoadKind::Values(from),
            files,
            again: true,
            run,
            restates: false,
            backfill,
        };
        let held = side.map(|held| StagedLoad::without_files(held, LoadKind::Fill(from)));
        let commit =
            LoadCommit { loads: [own].into_iter().chain(held).collect(), withdrawal: None, erasures };
        let CommittedCopies { load, commit_time, record } = commit_own_copies(guard, commit, up_to).await?;
        Ok(FilledValues { load: Some((load, commit_time, record)), ..filled })
    }

    /// The view with only the columns that the first file has.
    fn view_of_files(&self) -> Result<ViewDefinition> {
        let (view, first) = (self.view.as_ref(), self.sources.files.first());
        let first = first.ok_or_else(|| Error::Internal("there is no file".into()))?;
        let intake = self.sources.intake(view, self.request.reading.clone());
        let (path, present) = (&first.path, intake.columns_in(&first.open()?)?);
        let mut narrow = view.clone();
        narrow.features.retain(|feature| present.contains(feature.name.as_str()));
        if view.written_created_time().is_some_and(|column| !present.contains(column.as_str())) {
            narrow.created_time = None;
        }
        if let Some(id) = view.features.iter().find(|id| is_id(view, id) && !narrow.features.contains(id)) {
            return Err(Problem::invalid(phrase!(
                "{path} lacks `{0}`, which identifies the events of {view}; add that column, or name it with {column}",
                id.name;
                column = Action::name_feature(&id.name, "NAME")
            )).into());
        }
        if narrow.features.iter().all(|feature| is_id(view, feature)) {
            return Err(Problem::invalid(phrase!(
                "{path} has no feature of {view}; add the feature with {apply} first, or say which column has its values \
                 with {column}";
                apply = Action::command_apply(),
                column = Action::name_feature("FEATURE", "NAME")
            )).into());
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
            notices.extend(features.iter().filter(|feature| !is_added(feature)).map(|feature| {
                Notice::new(
                NoticeCode::ColumnIgnored,
                "not a new feature, so the events keep their values; to set it, fill it without new features",
            ).in_column(feature.name.to_string())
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
        let view = self.view_of_files()?;
        let intake = self.sources.intake(&view, self.request.reading.clone());
        let (filled, ignored) = self.features_to_set(&view)?;
        // The copies get all other duties later, as whole rows.
        let policy = LoadPolicy {
            erased: ErasedRows::LeaveOutByOwnKey(erased),
            rules: RuleCheck::Skipped,
            timing: WriteTiming::Kept,
            dating: Dating::Kept,
        };
        let (files, progress) = (&self.sources.files, &self.progress);
        let files = Files { view: &view, intake: &intake, steps: None, files, progress, cancellation };
        // The copies keep the times of their originals, so no row of the files can be late.
        let mut times = LoadedTimes::new(self.replica.commands.now(), false);
        let (WrittenRows { segments, lease, .. }, _, mut rows) =
            files.write(LoadWriter::new(&self.replica, &view, policy).without_copies(), &mut times)?;
        if segments.iter().any(|segment| segment.tombstones > 0) {
            let why = phrase!(
                "values cannot delete rows; remove `__deleted`, and load deletions with {ingest}";
                ingest = Action::command_ingest()
            );
            return Err(Problem::invalid(why).into());
        }
        rows.notices.extend(ignored);
        let features = filled.clone();
        Ok((
            SortedValues { features, files: ValueFiles::new(&view, segments).setting(filled), _lease: lease },
            rows,
        ))
    }

    /// Writes the copies of the rows that get other values, and adds the notices about them. Blocks.
    fn copy(
        &self,
        values: &SortedValues,
        notices: &mut Vec<Notice>,
        up_to: TimestampUs,
        erased: &ErasedKeys,
        cancellation: &Cancellation,
    ) -> Result<(WrittenLoad, MatchedValues)> {
        let Self { replica, view, progress, .. } = self;
        let policy = LoadPolicy {
            // A new value can be the key of an erased person.
            erased: ErasedRows::LeaveOut(erased),
            rules: RuleCheck::OfCopies(Screen::of(replica, view, erased)?),
            timing: WriteTiming::Kept,
            // A copy takes the place of its original, for all labels.
            dating: Dating::Kept,
        };
        let (stored, schema) = (self.stored(up_to)?, ViewSchema::of(view));
        LoadWriter::new(replica, view, policy).write(
            |sink| {
                let matched = values.files.fill(replica, &stored, |copies| {
                    let outcome = sink.push(copies)?;
                    self.check_copies(&outcome, sink, &schema)?;
                    let done = sink.writer.rows();
                    progress(Progress { phase: "matching", done, unit: "rows", ..Progress::default() });
                    cancellation.check()
                })?;
                let counts = sink.writer.counts();
                notices.extend(notice_of_untimed(&schema, "", counts.untimed));
                notices.extend(lineate_replica::notice_of_erased("", counts.erased));
                notices.extend(sink.writer.notices_of_rules(""));
                Ok(matched)
            },
            report_segments(progress, cancellation),
        )
    }

    /// Refuses copies that have become too long, or of which the rules stop some that the others need.
    fn check_copies(&self, copies: &BatchOutcome, sink: &LoadSink<'_>, schema: &ViewSchema) -> Result<()> {
        let view = self.view.as_ref();
        if let Some((_, bytes)) = lineate_segment::row_bytes::first_too_long(&copies.judged) {
            let most = limits::ROW_BYTES;
            return Err(Error::Invalid(format!(
                "a row would take {bytes} bytes with its new values; at most {most} are allowed"
            )));
        }
        if copies.kept.num_rows() == copies.judged.num_rows() {
            return Ok(());
        }
        // Without the stopped copies, the others could hide later versions or other events.
        let has_ids = view.features.iter().any(|feature| is_id(view, feature));
        if has_ids || (view.known_after().is_some() && has_ties(&copies.judged, schema)?) {
            let broken: Vec<String> = sink
                .writer
                .notices_of_rules("")
                .into_iter()
                .map(|notice| notice.message.to_string())
                .collect();
            return Err(Error::Invalid(format!(
                "nothing was filled, because the rules of {view} would stop some of the rows ({}); correct the values, or \
                 leave out these rows",
                broken.join("; ")
            )));
        }
        Ok(())
    }

    fn stored(&self, up_to: TimestampUs) -> Result<ViewRows> {
        let range = RowRange { after: TimestampUs::MIN, up_to, buckets: 0..limits::BUCKETS };
        ViewRows::open_range(&self.replica, self.view.clone(), &range)
    }
}

/// Commits copies of the rows that their own view had up to a time.
pub(super) async fn commit_own_copies(
    guard: &mut CopyGuard,
    commit: LoadCommit,
    up_to: TimestampUs,
) -> Result<CommittedCopies> {
    guard.commit(commit, up_to).await.map_err(|error| match error {
        Error::Refused(Refusal::RowsErased) => conflict(ERASING),
        // A second key was added or removed, so the guard begins another attempt.
        Error::Refused(Refusal::CatalogChanged) => Error::Refused(Refusal::PositionChanged),
        error => error,
    })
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
