//! Commits the steps of one source, one after the other.

use std::{
    collections::BTreeSet,
    ops::Range,
    sync::{Arc, atomic::Ordering},
};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use lineate_node::{
    Error, Node, Result,
    api::{Content, Envelope, Messages, OnProgress},
    sources::{
        ComparedFile, SourceFile, empty_rows, held_rows, rejected, stored_in,
        write::{self, Receiver, SourceLoad, SourceRows},
    },
    spawn_computation,
};
use lineate_replica::{Cancellation, ERASED_MESSAGE, ErasedEntities, system};
use lineate_segment::{row_bytes::least_row_bytes, run::batch_bytes, schema::ViewSchema};
use lineate_state::{catalog::sources::Origin, command::SourceStep, meta::StoredSource};
use lineate_types::{
    ErrorKind, HasKind, Name, Notice, Phrase, Problem, TimestampUs, VersionedName, ViewDefinition, limits,
};

use super::{file_rows::line_of, spool::Spool};
use crate::messages::{Converted, Converter, Rejected, RejectedChange, RejectionCode, rejected_rows};

/// The most messages of a batch.
const MESSAGES: usize = 16_384;
/// The most bytes that the rows of a batch take in all versions, without their texts and lists.
const FIXED_BYTES: u64 = 8 * 1024 * 1024;
/// The most notices that are shown for a source.
const NOTICES: usize = 16;
/// The modification times of files that are kept: from 1970 to 9999. A file system can have any.
const MODIFICATION_TIMES: Range<i64> = 0..253_402_300_800_000_000;

/// Commits the steps of a source from a stored position on. After any error it is unknown what was committed, and another one is needed.
#[derive(Clone)]
pub(crate) struct SourceWriter<'a> {
    pub(super) node: &'a Node,
    /// As it was when this was opened, with the number of the last step since.
    pub(super) stored: StoredSource,
    pub(super) targets: Arc<Targets>,
    /// Whom the records of its loads name.
    pub(super) principal: lineate_types::Principal,
    /// The files that the lineage of its next load names.
    pub(super) compared: Vec<ComparedFile>,
    pub(super) opened_at: TimestampUs,
}

/// Where the messages go, as of a version of the catalog.
pub(super) struct Targets {
    catalog_version: u64,
    /// The newest version first.
    pub(super) receivers: Vec<Receiver>,
    pub(super) newest: ViewDefinition,
    pub(super) rejected: ViewDefinition,
    pub(super) converter: Converter,
}

/// What became of a file, for the view with rejected messages.
#[derive(Debug, Clone)]
pub(crate) enum FileOutcome {
    /// It is rejected.
    Rejected(RejectedFile),
    /// The file at this path was rejected, and no longer is.
    Repaired(String),
}

/// A file that is not in its view.
#[derive(Debug, Clone)]
pub(crate) struct RejectedFile {
    /// Its path.
    pub path: String,
    /// When it was modified, by a clock that is not that of the store. Release 0.10 did not keep it.
    pub modified: Option<TimestampUs>,
    /// When the store first rejected this version of it. Rows that were committed since then can be its corrections.
    pub rejected_at: TimestampUs,
    /// Why it is rejected.
    pub error: String,
    /// What a retry must know about that.
    pub code: RejectionCode,
}

impl RejectedFile {
    /// Since when the file that has its path and this modification time now has been rejected. `None` if it is another version.
    pub(crate) fn since(&self, modified: TimestampUs) -> Option<TimestampUs> {
        match self.modified {
            Some(known) => (known == modified).then_some(self.rejected_at),
            // Release 0.10 set the time of the rejection anew at each retry.
            None => Some(self.rejected_at.min(modified)),
        }
    }
}

impl<'a> SourceWriter<'a> {
    /// Reads the position of the source of a view.
    ///
    /// # Errors
    /// The cluster has no leader, the view has no source, or its rules cannot be compiled.
    pub(crate) async fn open(node: &'a Node, project: &Name, view: &Name) -> Result<Self> {
        rejected::read_point(node).await?;
        // Before the definitions are read. If these change in between, so does the number.
        let stored = stored_in(&node.meta().read(), project, view)?.1.clone();
        Ok(Self {
            node,
            targets: Arc::new(Targets::of(node, &stored)?),
            principal: system(),
            stored,
            compared: Vec::new(),
            opened_at: node.time().now(),
        })
    }

    /// The source, and its position when this was opened.
    pub(crate) fn stored(&self) -> &StoredSource {
        &self.stored
    }

    /// The versions that get its rows, the newest first.
    pub(crate) fn views(&self) -> impl Iterator<Item = &ViewDefinition> {
        self.targets.receivers.iter().map(|receiver| &receiver.view)
    }

    /// How many messages a batch should have at most.
    pub(crate) fn most_messages(&self) -> usize {
        let row_bytes: u64 = self.views().map(|view| least_row_bytes(ViewSchema::of(view).arrow())).sum();
        usize::try_from(FIXED_BYTES / row_bytes.max(1)).unwrap_or(MESSAGES).clamp(1, MESSAGES)
    }

    /// Whether its next step would be refused, or other versions get rows by now. These can need other columns.
    pub(crate) fn is_outdated(&self) -> bool {
        let StoredSource { project, source, number, .. } = &self.stored;
        let catalog_version = {
            let meta = self.node.meta().read();
            if meta.source(project, &source.view).is_none_or(|now| now.number != *number) {
                return true;
            }
            meta.catalog().version()
        };
        let is_same = |now: Vec<Receiver>| now.iter().map(|receiver| &receiver.view).eq(self.views());
        catalog_version != self.targets.catalog_version
            && !receivers(self.node, &self.stored).is_ok_and(is_same)
    }

    /// Takes over changes of the catalog that leave it current.
    ///
    /// # Errors
    /// It is outdated.
    pub(crate) fn check_current(&mut self) -> Result<()> {
        if self.is_outdated() {
            return Err(lineate_state::Refusal::PositionChanged.into());
        }
        if self.node.meta().read().catalog().version() != self.targets.catalog_version {
            self.targets = Arc::new(self.current_targets()?);
        }
        Ok(())
    }

    /// When held rows were released into the view, if that was its last fill. The table may have changed or removed them while they were
    /// held, so a mirror must be compared again.
    pub(crate) fn last_release(&self) -> Option<TimestampUs> {
        held_rows::last_release(&self.node.meta().read(), &self.targets.newest)
    }

    /// Checks that a table has the columns of all versions, in types that can fit.
    ///
    /// # Errors
    /// It does not.
    pub(crate) fn check_columns(&self, table: SchemaRef) -> Result<()> {
        let explained = |error: Error| Error::from(Problem::invalid(error.phrase().in_view()));
        self.targets.converter.check_columns(table).map_err(explained)
    }

    /// Commits a step without rows.
    ///
    /// # Errors
    /// It is outdated, or this node does not lead.
    pub(crate) async fn step(&mut self, step: SourceStep) -> Result<()> {
        let StoredSource { project, source, .. } = &self.stored;
        self.node.sources().step(&system(), (project, &source.view), self.next(step), None).await?;
        self.stored.number += 1;
        Ok(())
    }

    /// Stores that the source has caught up, if that is the first time. Only then can its view become live, and a server that starts anew
    /// must know it. Later times are stored with the next rows, so an idle source writes nothing.
    ///
    /// # Errors
    /// Those of [`Self::step`].
    pub(crate) async fn note_caught_up(&mut self, complete_until: Option<TimestampUs>) -> Result<()> {
        if complete_until.is_none()
            || self.stored.complete_until.is_some()
            || !self.targets.newest.can_be_live()
        {
            return Ok(());
        }
        self.step(SourceStep { complete_until, ..SourceStep::default() }).await?;
        self.stored.complete_until = complete_until;
        Ok(())
    }

    /// Loads files, and commits what became of others, with a step.
    ///
    /// # Errors
    /// Those of [`Self::write`], or a file does not fit ([`Self::is_about_content`]). In that case nothing was committed, and this
    /// writer can go on.
    pub(crate) async fn load_files(
        &mut self,
        files: Vec<SourceFile>,
        outcomes: &[FileOutcome],
        step: SourceStep,
    ) -> Result<()> {
        let (now, view) = (self.node.time().now(), &self.targets.rejected);
        let (erased, schema) = (self.erased_in(view).await?, ViewSchema::of(view));
        let change = |outcome: &FileOutcome| {
            let RejectedFile { path, modified, rejected_at, error, code } = match outcome.clone() {
                FileOutcome::Repaired(place) => return Ok(RejectedChange::Remove(place, now)),
                FileOutcome::Rejected(file) => file,
            };
            let time = modified.filter(|time| MODIFICATION_TIMES.contains(&time.0));
            let mut rejected = Rejected {
                envelope: Envelope { place: path, time, ..Envelope::default() },
                error,
                code,
                payload: None,
                decoded: None,
                rejected_at,
            };
            // An erasure since the file was written counts.
            let as_written = rejected_rows(view, &[RejectedChange::Add(rejected.clone())])?;
            if erased.staying(&as_written, &schema)?.is_some() {
                rejected.error = ERASED_MESSAGE.to_owned();
            }
            Ok(RejectedChange::AddAt(rejected, now))
        };
        let changes: Vec<RejectedChange> = outcomes.iter().map(change).collect::<Result<_>>()?;
        let mut rejected = Spool::new(self.node, view)?;
        rejected.add(&rejected_rows(view, &changes)?).await?;
        let rejected = rejected.finish(format!("rejected {}", self.stored.source)).await?;
        self.load(SourceRows::Files(files), rejected, step).await
    }

    /// Whether an error of [`Self::load_files`] says that a file does not fit its view.
    pub(crate) fn is_about_content(error: &Error) -> bool {
        fn is_beyond_limit(error: &lineate_segment::Error) -> bool {
            match error {
                lineate_segment::Error::InFile { cause, .. } => is_beyond_limit(cause),
                error => matches!(error, lineate_segment::Error::LimitExceeded { .. }),
            }
        }
        match error {
            Error::Segment(error) => error.kind() == ErrorKind::Invalid || is_beyond_limit(error),
            Error::Problem(problem) => problem.kind() == ErrorKind::Invalid,
            Error::Invalid(_) | Error::BreaksRule { .. } | Error::EarlierVersion { .. } => true,
            _ => false,
        }
    }

    /// Places repeat when a source starts anew, so they begin with the number of that start.
    pub(super) fn start_of_places(&self) -> String {
        if self.stored.start > 1 { format!("{}:", self.stored.start) } else { String::new() }
    }

    /// Messages that are rejected for the first time.
    pub(super) fn additions(&self, rejected: Vec<(usize, Rejected)>) -> Vec<RejectedChange> {
        let start = self.start_of_places();
        let addition = |(_, mut one): (usize, Rejected)| {
            one.envelope.place.insert_str(0, &start);
            RejectedChange::Add(one)
        };
        rejected.into_iter().map(addition).collect()
    }

    /// Its targets as the catalog has them now. Other versions than before make this writer outdated.
    pub(super) fn current_targets(&self) -> Result<Targets> {
        let targets = Targets::of(self.node, &self.stored)?;
        match targets.receivers.iter().map(|receiver| &receiver.view).eq(self.views()) {
            true => Ok(targets),
            false => Err(lineate_state::Refusal::PositionChanged.into()),
        }
    }

    pub(super) async fn convert(&self, messages: Vec<Messages>) -> Result<Converted> {
        let (targets, now) = (self.targets.clone(), self.node.time().now());
        let erased = self.erased_in(&targets.newest).await?;
        let bytes = messages.iter().map(|some| match &some.content {
            Content::Json(all) => all.iter().map(|message| message.len()).sum(),
            Content::Arrow(rows) => batch_bytes(rows),
            Content::Unreadable(all) => all.len(),
        });
        let converted =
            spawn_computation(bytes.sum(), move || targets.converter.convert(&messages, &erased, now))
                .await??;

        if converted.rows.iter().any(|rows| rows.num_rows() > 0) {
            self.show(&converted.notices);
            self.count_fields(&converted);
        }
        Ok(converted)
    }

    /// Like [`Self::write`], for the rows of each version.
    pub(super) async fn write_rows(
        &mut self,
        rows: Vec<RecordBatch>,
        rejected: &[RejectedChange],
        step: SourceStep,
    ) -> Result<bool> {
        let Targets { receivers, rejected: view, .. } = self.targets.as_ref();
        let count = rows.first().map_or(0, RecordBatch::num_rows);
        let (has_written, empty_rows) =
            (count + rejected.len() > 0, rows.first().and_then(|rows| self.empty_rows_after(rows)));
        let step = SourceStep { empty_rows, ..step };
        let pusher = self.node.writes().pusher_of(&system(), receivers.clone());
        let rejected = (view.clone(), rejected_rows(view, rejected)?);
        let Some(push) = pusher.prepare_step(rows, rejected, self.next(step)).await? else {
            return Ok(false);
        };
        let queued = match pusher.write(push).await {
            Err(Error::TooManyMoves) => return Ok(false),
            queued => queued?,
        };
        let written = queued.await?;
        if !written.notices.is_empty() {
            self.show(&written.notices);
        }
        self.stored.number += 1;
        self.stored.empty_rows = empty_rows.or(self.stored.empty_rows);
        if has_written {
            self.note_written(count as u64);
        }
        Ok(true)
    }

    /// Commits rows with a step, and records the files of a mirror from which they come.
    pub(super) async fn load(
        &mut self,
        rows: SourceRows,
        rejected: Option<SourceFile>,
        step: SourceStep,
    ) -> Result<()> {
        let mut compared = std::mem::take(&mut self.compared);
        let has_rows = match &rows {
            SourceRows::Files(files) | SourceRows::Converted(files) => !files.is_empty(),
            SourceRows::Compared(files) => files.iter().any(Option::is_some),
        };
        compared.retain(|file| has_rows || file.has_new_bytes);

        // Loads without rows name the files that this one cannot. They come first, so that no training set has the rows without them.
        // The rows are one file of each load, too.
        let room = limits::LOAD_FILES - 1;
        let further = compared.split_off(if has_rows { compared.len().min(room) } else { 0 });
        for files in further.chunks(room) {
            let mut empty = Vec::new();
            for receiver in &self.targets.receivers {
                let name = format!("{}, whose rows are in other loads", self.stored.source);
                empty.push(Spool::new(self.node, &receiver.view)?.finish_empty(name).await?);
            }
            self.run_load(SourceRows::Compared(empty), files.to_vec(), None, SourceStep::default()).await?;
        }
        self.run_load(rows, compared, rejected, step).await
    }

    async fn run_load(
        &mut self,
        rows: SourceRows,
        compared: Vec<ComparedFile>,
        rejected: Option<SourceFile>,
        step: SourceStep,
    ) -> Result<()> {
        let Targets { receivers, newest, rejected: view, .. } = self.targets.as_ref();
        let has_files = matches!(&rows, SourceRows::Files(files) if !files.is_empty());
        let (has_rejected, rejected) = (rejected.is_some(), rejected.map(|file| (view.clone(), file)));
        let requester = lineate_types::Requester::from(&self.principal);
        let load = SourceLoad {
            requester,
            receivers: receivers.clone(),
            rows,
            compared,
            rejected,
            step: self.next(step),
        };
        let listed = self.node.tasks().list_work("load", Some(newest.project.clone()), newest.to_string());
        let (node, progress): (_, OnProgress) = (self.node.clone(), listed.following(Arc::new(|_| ())));
        let loading = |cancellation: Cancellation| async move {
            load.run(node.replica(), node.writes().notices(), &progress, &cancellation).await
        };
        let (count, notices) = self.node.tasks().work(loading).await?;
        self.stored.number += 1;
        if count > 0 || has_rejected {
            self.note_written(count);
        }
        if has_files {
            self.show(&notices);
        }
        Ok(())
    }

    async fn erased_in(&self, view: &ViewDefinition) -> Result<ErasedEntities> {
        Ok(self.node.replica().erased_keys().await?.of_view(self.node.replica(), view))
    }

    fn next(&self, step: SourceStep) -> SourceStep {
        let step = self.with_topic_doubts(step, BTreeSet::new());
        let fields = step.fields.or_else(|| self.fields_to_store());
        SourceStep { expected: Some(self.stored.number), fields, ..step }
    }

    /// The number of empty rows that a step stores with these rows of the newest version, if it changes. Only messages can lack columns.
    fn empty_rows_after(&self, rows: &RecordBatch) -> Option<u32> {
        let is_counted = matches!(self.stored.source.origin, Origin::Topic { .. });
        let before = self.stored.empty_rows;
        let after = is_counted.then(|| empty_rows::after(before, &self.targets.newest, rows)).flatten();
        after.filter(|after| Some(*after) != before)
    }

    /// Notes a commit with so many rows, or with rejected messages.
    fn note_written(&self, rows: u64) {
        self.node.observations().uncounted_rows.fetch_add(rows, Ordering::Relaxed);
        let key = (self.stored.project.clone(), self.stored.source.view.clone());
        if let Some(observation) = self.node.observations().lock().get_mut(&key) {
            observation.has_written = true;
        }
    }

    /// Shows notices in the status, if a task follows the source.
    fn show<'n>(&self, notices: impl IntoIterator<Item = &'n Notice>) {
        let lines: BTreeSet<Phrase> = notices.into_iter().map(line_of).collect();
        let key = (self.stored.project.clone(), self.stored.source.view.clone());
        if let Some(observation) = self.node.observations().lock().get_mut(&key) {
            observation.of_rows = lines.into_iter().take(NOTICES).collect();
        }
    }
}

impl Targets {
    fn of(node: &Node, stored: &StoredSource) -> Result<Self> {
        let StoredSource { project, source, .. } = stored;
        let (catalog_version, rejected) = {
            let meta = node.meta().read();
            (meta.catalog().version(), meta.catalog().rejected_versions(project, &source.view).pop().cloned())
        };
        let rejected = rejected.ok_or_else(|| {
            Error::Invalid(format!(
                "the view `{}_rejected` was replaced; remove it, and apply the source again",
                source.view
            ))
        })?;
        let receivers = receivers(node, stored)?;
        let newest = receivers.first().map(|receiver| receiver.view.clone());
        let newest =
            newest.ok_or_else(|| Error::Internal("no view version gets the rows of a source".into()))?;
        let converter = Converter::new(node.replica(), &receivers, source)?;
        Ok(Self { catalog_version, receivers, newest, rejected, converter })
    }
}

fn receivers(node: &Node, StoredSource { project, source, .. }: &StoredSource) -> Result<Vec<Receiver>> {
    write::receivers(
        node.replica(),
        Some(project),
        &VersionedName { name: source.view.clone(), version: None },
    )
}
