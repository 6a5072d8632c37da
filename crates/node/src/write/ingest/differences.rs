//! Uploaded files of which only the rows that differ from a view are loaded. The lineage names the files, as it does for a mirror.

use arrow::array::RecordBatch;
use lineate_intake::Reading;
use lineate_replica::{Cancellation, Replica};
use lineate_types::{Hash, Requester, ViewDefinition};

use super::{
    Loading, Stopped, Written, asked_for,
    of_source::{ComparedFile, SourceFile, request_for, sources_of},
    sources::{Source, Sources},
};
use crate::{
    Error, Result,
    api::{LoadRequest, LoadWithOptions, OnProgress},
    write::{
        RecentNotices, Uploads,
        earlier_version::{EarlierVersion, Receiver, receivers},
    },
};

/// The files of a request, and the versions that get their rows.
pub struct UploadedTable {
    /// The version that was asked for.
    pub view: ViewDefinition,
    /// The versions that get the rows.
    pub receivers: Vec<Receiver>,
    sources: Sources,
    run: Option<Hash>,
}

impl UploadedTable {
    /// Uses up the uploads of a request.
    ///
    /// # Errors
    /// There is no such view, an upload is gone, or a format is unknown.
    pub async fn take(replica: &Replica, uploads: &Uploads, request: LoadRequest) -> Result<Self> {
        let taken: Vec<_> = request.files.iter().map(|file| uploads.take(file.upload)).collect();
        let receivers = receivers(replica, request.project.as_ref(), &request.view)?;
        let run = request.run.as_ref().map(|run| replica.run(run)).transpose()?;
        let view = asked_for(&receivers)?.view.clone();
        let sources = Sources::of(replica, &LoadWithOptions::from(request), &view, taken).await?;
        Ok(Self { view, receivers, sources, run })
    }

    /// Passes on the canonical rows of all files for one version. Blocks.
    ///
    /// # Errors
    /// A file does not fit.
    pub fn read(&self, receiver: &Receiver, take: &mut dyn FnMut(&RecordBatch) -> Result<()>) -> Result<()> {
        let Receiver { view, earlier, .. } = receiver;
        let intake = self.sources.intake(view, Reading::default()).with_rounding(earlier.is_none());
        let outcome = self.sources.files.iter().try_for_each(|file| -> Result<()> {
            for rows in intake.open(&file.open()?)? {
                take(&rows?)?;
            }
            Ok(())
        });
        outcome.map_err(|error| EarlierVersion::explain(earlier.as_ref(), error))
    }

    /// Commits the rows that each version lacks, if there are any.
    ///
    /// # Errors
    /// A rule rejects a row, rows were erased meanwhile, or the disk is full. Then nothing is committed.
    pub async fn load(
        &self,
        replica: &Replica,
        notices: &RecentNotices,
        requester: &Requester,
        differences: &[Option<SourceFile>],
        progress: &OnProgress,
        cancellation: &Cancellation,
    ) -> Result<()> {
        let mut of_receivers = Vec::new();
        for (receiver, file) in self.receivers.iter().zip(differences) {
            if file.is_some() {
                of_receivers.push((receiver, sources_of(replica, &receiver.view, file.as_slice()).await?));
            }
        }
        if of_receivers.is_empty() {
            return Ok(());
        }
        let mut compared = Vec::new();
        for file in self.named_files(replica) {
            compared.push(ComparedFile::of(&file).await?);
        }
        // A restored file has the same differences as an earlier one.
        let request = LoadRequest { again: true, ..LoadRequest::clone(&request_for(&self.view, &[])) };
        let (request, run, erased) = (&request, self.run, replica.erased_keys().await?);
        let loading = Loading {
            replica,
            notices,
            requester,
            request,
            replaced: None,
            route: super::LoadRoute::Comparison,
            run,
            erased,
            progress,
            cancellation,
        };
        let mut written: Vec<Written<'_>> = Vec::new();
        for (receiver, sources) in &of_receivers {
            // The comparison has kept held rows from earlier versions.
            let files = sources.files.iter().map(|file| file.identity).collect();
            let mut stopped = receiver.earlier.is_some().then_some(Stopped { files, rows: None });
            written.extend(loading.write(receiver, sources, &mut stopped).await?);
        }
        for of_version in &mut written {
            of_version.compared = compared.as_slice();
        }
        cancellation.check()?;
        let committed = loading.commit(written, None, |command| command).await;
        if matches!(committed, Err(Error::Refused(lineate_state::Refusal::PositionChanged)))
            || committed?.is_none()
        {
            return Err(Error::State(lineate_state::Error::Conflict(format!(
                "nothing was loaded into {}, because rows were written or erased meanwhile; try again",
                self.view
            ))));
        }
        Ok(())
    }

    /// The files that the lineage of the view lacks, or else all.
    fn named_files(&self, replica: &Replica) -> Vec<SourceFile> {
        let meta = replica.meta();
        let is_new = |file: &Source| meta.load_of_file(self.view.history, &file.hash()).is_none();
        let has_new = self.sources.files.iter().any(is_new);
        let named = self.sources.files.iter().filter(|file| !has_new || is_new(file));
        named
            .map(|file| SourceFile {
                name: file.path.clone(),
                upload: file.upload.clone(),
                known: None,
                is_again: true,
            })
            .collect()
    }
}
