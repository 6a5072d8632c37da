//! The loads of a source. One command commits them with its rejected messages and its step.

mod overlap;
mod planned_drift;

use std::sync::Arc;

use arrow::array::RecordBatch;
use lineate_bulk::StagedFile;
use lineate_intake::{Read, Reading, read_ahead};
use lineate_replica::{Cancellation, Replica, system};
use lineate_state::{Refusal, command::SourceStep};
use lineate_types::{Hash, Notice, Requester, TimestampUs, VersionedName, ViewDefinition};
use tokio::sync::mpsc;

use super::{LoadRoute, Loading, Stopped, Written, asked_for, recognition::recognise, sources::Sources};
use crate::{
    Error, Result,
    api::{LoadFile, LoadRequest, LoadWithOptions, OnProgress},
    write::{Receiver, RecentNotices, Upload},
};

/// The context of the hash that identifies rows of a source which no other load can have (`docs/formats/state.md`).
const IDENTITY_DOMAIN: &str = "lineate 2026 rows of a source v1";

/// A file that a source has downloaded.
#[derive(Debug, Clone)]
pub struct SourceFile {
    /// What the lineage calls it: its path and its version.
    pub name: String,
    /// Its bytes.
    pub upload: Arc<Upload>,
    /// The created time of rows that lack one. `None` leaves it to the commit.
    pub known: Option<TimestampUs>,
    /// Whether it is loaded even if the view has a file with these bytes.
    pub is_again: bool,
}

impl SourceFile {
    /// Sends its canonical rows for a view, until they are no longer received.
    ///
    /// # Errors
    /// It does not fit.
    pub async fn send_rows(
        &self,
        replica: &Replica,
        view: &ViewDefinition,
        to: mpsc::Sender<RecordBatch>,
    ) -> Result<()> {
        let sources = sources_of(replica, view, std::slice::from_ref(self)).await?;
        let intake = sources.intake(view, Reading::default()).known_at(self.known).allowing_schema_changes();
        let reading = tokio::task::spawn_blocking(move || {
            let opened = sources.files.iter().map(|file| intake.open(&file.open()?));
            read_ahead(opened, Ok, |read| match read {
                Read::Rows { rows, .. } => to.blocking_send(rows).map_err(|_| Error::Cancelled),
                Read::End { .. } => Ok(()),
            })
        });
        reading.await?
    }
}

/// A file of a mirrored folder, as the lineage has it.
#[derive(Debug, Clone)]
pub struct ComparedFile {
    name: String,
    hash: Hash,
    bytes: u64,
    format: &'static str,
    /// Whether it is recorded even if its reading changes no row.
    pub has_new_bytes: bool,
}

impl ComparedFile {
    /// # Errors
    /// The format of the file is unknown.
    pub async fn of(file: &SourceFile) -> Result<Self> {
        let SourceFile { name, upload, .. } = file.clone();
        let opening = tokio::task::spawn_blocking(move || -> Result<Self> {
            let format = upload.open(&name)?.format()?.family();
            Ok(Self { name, hash: upload.info.hash, bytes: upload.info.bytes, format, has_new_bytes: false })
        });
        opening.await?
    }

    /// The file in a load. The rows of that all count for the file with the differences.
    pub(super) fn staged(&self) -> StagedFile {
        StagedFile {
            path: self.name.clone(),
            physical: self.hash,
            identity: self.hash,
            bytes: self.bytes,
            rows: 0,
            format: self.format.into(),
            read_as: None,
            load_name: None,
        }
    }
}

/// What a source loads.
pub struct SourceLoad {
    /// The versions that get the rows.
    pub receivers: Vec<Receiver>,
    /// What they get.
    pub rows: SourceRows,
    /// The files of a mirror from which the rows come.
    pub compared: Vec<ComparedFile>,
    /// The view for rejected messages, and a file with its new rows.
    pub rejected: Option<(ViewDefinition, SourceFile)>,
    /// The position that is committed with the rows.
    pub step: SourceStep,
    /// The principal that the load is recorded for.
    pub requester: Requester,
}

/// The rows of a load that a source makes.
#[derive(Clone)]
pub enum SourceRows {
    /// Files that all versions read.
    Files(Vec<SourceFile>),
    /// The same rows, converted for each version. Empty if there are none.
    Converted(Vec<SourceFile>),
    /// For each version, the rows that it lacks, if any. Only those of the newest one can break a rule.
    Compared(Vec<Option<SourceFile>>),
}

impl SourceRows {
    fn route(&self) -> LoadRoute {
        match self {
            Self::Files(_) => LoadRoute::WatchedFiles,
            Self::Converted(_) => LoadRoute::Table,
            Self::Compared(_) => LoadRoute::Comparison,
        }
    }

    /// What each receiver reads, if anything. Converted rows get the identity `unique`.
    async fn sources(
        &self,
        replica: &Replica,
        receivers: &[Receiver],
        unique: Hash,
        cancellation: &Cancellation,
    ) -> Result<Vec<Option<Sources>>> {
        let files: Vec<&[SourceFile]> = match self {
            Self::Files(files) if files.is_empty() => Vec::new(),
            Self::Files(files) => {
                let view = &asked_for(receivers)?.view;
                let mut sources = sources_of(replica, view, files).await?;
                sources.is_of_source = true;
                let request = request_for(view, &[]);
                let (sources, _) =
                    recognise(replica, sources, &request, receivers, None, cancellation).await?;
                return Ok(vec![Some(marked(sources, files)); receivers.len()]);
            }
            Self::Converted(files) => files.chunks(1).collect(),
            Self::Compared(files) => files.iter().map(Option::as_slice).collect(),
        };
        let mut of_receivers = Vec::new();
        for (Receiver { view, .. }, file) in receivers.iter().zip(files) {
            of_receivers.push(match file {
                [] => None,
                file => Some(known_by(marked(sources_of(replica, view, file).await?, file), unique)),
            });
        }
        Ok(of_receivers)
    }

    /// Says that no rule stops the rows of an earlier version, if a comparison has left out such rows already.
    fn judged_for(&self, receiver: &Receiver, unique: Hash) -> Option<Stopped> {
        (receiver.earlier.is_some() && matches!(self, Self::Compared(_)))
            .then(|| Stopped { files: vec![unique], rows: None })
    }
}

impl SourceLoad {
    /// Writes and commits it, and returns the number of rows and the notices of the newest version.
    ///
    /// # Errors
    /// A file does not fit, the disk is full, or the step is outdated. Then nothing is committed.
    pub async fn run(
        self,
        replica: &Replica,
        notices: &RecentNotices,
        progress: &OnProgress,
        cancellation: &Cancellation,
    ) -> Result<(u64, Vec<Notice>)> {
        let Self { receivers, rows, compared, rejected, step, requester } = self;
        let view = &asked_for(&receivers)?.view;
        let request = request_for(view, &[]);
        let unique = Hash::in_domain(
            IDENTITY_DOMAIN,
            format!("{:?} {}", step.expected, replica.commands.now().0).as_bytes(),
        );
        let of_receivers = rows.sources(replica, &receivers, unique, cancellation).await?;
        let mut of_rejected = None;
        if let Some((view, file)) = rejected {
            let file = [file];
            let sources = known_by(marked(sources_of(replica, &view, &file).await?, &file), unique);
            of_rejected = Some((Receiver { view, earlier: None, second_keys: Vec::new() }, sources));
        }

        let (requester, request, erased) = (&requester, &*request, replica.erased_keys().await?);
        let loading = Loading {
            replica,
            notices,
            requester,
            request,
            replaced: None,
            route: rows.route(),
            run: None,
            erased,
            progress,
            cancellation,
        };
        let mut written: Vec<Written<'_>> = Vec::new();
        let mut stopped = None;
        for (receiver, sources) in receivers.iter().zip(&of_receivers) {
            let Some(sources) = sources else { continue };
            stopped = rows.judged_for(receiver, unique).or(stopped);
            written.extend(loading.write(receiver, sources, &mut stopped).await?);
        }
        for of_version in &mut written {
            of_version.compared = compared.as_slice();
        }
        let noticed = written.first().map(|written| written.rows.notices.clone()).unwrap_or_default();
        let newest = written.first().filter(|written| written.sorted.view == view.id);
        let count: u64 = newest.map_or(0, |written| written.rows.source_rows.iter().sum());
        let step = match &rows {
            SourceRows::Files(files) if count > 0 => with_seen_fields(step, replica, view, files, &noticed),
            _ => step,
        };
        if let Some((receiver, sources)) = &of_rejected {
            written.extend(loading.write(receiver, sources, &mut None).await?);
        }
        cancellation.check()?;
        if written.is_empty() {
            replica.commands.propose(&system(), None, step.command(view.id, None)).await?;
        } else {
            let committed = loading.commit(written, None, |loads| step.command(view.id, Some(loads))).await?;
            // Another load has brought one of the files, rows were erased, or the view has become live.
            committed.ok_or(Refusal::PositionChanged)?;
        }
        Ok((count, noticed))
    }
}

/// The same step, which also stores which fields some files have.
fn with_seen_fields(
    step: SourceStep,
    replica: &Replica,
    view: &ViewDefinition,
    files: &[SourceFile],
    notices: &[Notice],
) -> SourceStep {
    let stored = replica.meta().source(&view.project, &view.name).and_then(|source| source.fields.clone());
    let mut seen = stored.unwrap_or_default();
    let names = files.iter().map(|file| file.name.as_str());
    crate::work::seen_fields::count_files(&mut seen, view, names, notices);
    SourceStep { fields: Some(seen), ..step }
}

pub(super) fn request_for(view: &ViewDefinition, files: &[SourceFile]) -> LoadWithOptions {
    let file =
        |file: &SourceFile| LoadFile { path: file.name.clone(), upload: file.upload.info.id, hash: None };
    let (project, view) =
        (Some(view.project.clone()), VersionedName { name: view.name.clone(), version: None });
    let files = files.iter().map(file).collect();
    LoadRequest { project, view, files, again: false, run: None, reading: Reading::default() }.into()
}

pub(super) async fn sources_of(
    replica: &Replica,
    view: &ViewDefinition,
    files: &[SourceFile],
) -> Result<Sources> {
    let uploads = files.iter().map(|file| Ok(file.upload.clone())).collect();
    Sources::of(replica, &request_for(view, files), view, uploads).await
}

/// Lets the files lack created times, and says which are loaded in any case.
fn marked(mut sources: Sources, files: &[SourceFile]) -> Sources {
    for (source, file) in Arc::make_mut(&mut sources.files).iter_mut().zip(files) {
        (source.may_lack_created_times, source.known, source.is_again) = (true, file.known, file.is_again);
    }
    sources
}

/// Gives converted rows an identity that no load has. It is the same for all versions, so that the rules of the newest one decide for
/// the others.
fn known_by(mut sources: Sources, unique: Hash) -> Sources {
    Arc::make_mut(&mut sources.files).iter_mut().for_each(|source| source.identity = unique);
    sources
}
