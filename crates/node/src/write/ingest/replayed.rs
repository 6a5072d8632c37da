//! Commits the rows of a replay. Like filled values, they are one load that names the earlier rows of its view as inputs.

use lineate_replica::{Cancellation, ErasedKeys, Replica};
use lineate_state::{LoadId, command::WithdrawnRows};
use lineate_types::{Requester, TimestampUs, ViewDefinition};

use super::{
    Loading, SourceFile, Stopped,
    of_source::{request_for, sources_of},
};
use crate::{
    Error, Result,
    api::OnProgress,
    write::{CopyGuard, Receiver, RecentNotices, WithdrawRequest},
};

pub(crate) struct ReplayLoad {
    /// The newest version, without other names for its columns.
    pub(crate) view: ViewDefinition,
    /// Its canonical rows, which the rules have passed.
    pub(crate) file: SourceFile,
    /// The commit time up to which the stored rows were compared.
    pub(crate) up_to: TimestampUs,
    /// The commit time from which it takes their place, if it does.
    pub(crate) rewritten_from: Option<TimestampUs>,
    /// The erasures from before the source was read.
    pub(crate) erased: ErasedKeys,
    pub(crate) requester: Requester,
}

impl ReplayLoad {
    /// # Errors
    /// A write has outdated it, rows were erased, or the disk is full. Then nothing is committed.
    pub(crate) async fn run(
        self,
        replica: &Replica,
        notices: &RecentNotices,
        guard: &mut CopyGuard,
        progress: &OnProgress,
        cancellation: &Cancellation,
    ) -> Result<LoadId> {
        let Self { view, file, up_to, rewritten_from, erased, requester } = self;
        let replaced = rewritten_from.map(|first| WithdrawRequest {
            rows: WithdrawnRows::Rewritten { view: view.id, first, last: up_to },
            reason: format!("earlier rows were rewritten by the {}", file.name),
        });
        let mut sources = sources_of(replica, &view, &[file]).await?;
        for source in std::sync::Arc::make_mut(&mut sources.files).iter_mut() {
            source.is_again = true;
        }
        let request = request_for(&view, &[]);
        let loading = Loading {
            replica,
            notices,
            requester: &requester,
            request: &request,
            replaced: replaced.as_ref(),
            run: None,
            erased,
            progress,
            cancellation,
        };
        // Rules must not stop the copies of rows that the view has accepted.
        let mut stopped =
            Some(Stopped { files: sources.files.iter().map(|source| source.identity).collect(), rows: None });
        let receiver = Receiver { view, earlier: None, second_keys: Vec::new() };
        let written = loading.write(&receiver, &sources, &mut stopped).await?.pop();
        let written = written.ok_or_else(|| Error::Internal("a replay has written no rows".into()))?;
        cancellation.check()?;
        let (load, commit_time, _) = loading.commit_copies(guard, written, None, up_to).await?;
        guard.finish(commit_time).await?;
        Ok(load)
    }
}
