//! Commits the rows of a replay. Like filled values, they are one load that names the earlier rows of its view as inputs.

use lineate_bulk::LoadCommit;
use lineate_replica::{Cancellation, ErasedKeys, Replica};
use lineate_state::{
    LoadId,
    command::{FilledFrom, LoadKind, WithdrawalKind, WithdrawnRows},
};
use lineate_types::{Requester, TimestampUs, ViewDefinition};

use super::{
    Loading, SourceFile, Stopped,
    of_source::{request_for, sources_of},
    values::commit_own_copies,
};
use crate::{
    Error, Result,
    api::{OnProgress, Progress},
    write::{CopyGuard, Receiver, RecentNotices, Replaced, WithdrawRequest},
};

/// A load with the rows that the replay of a source has repaired.
pub struct ReplayLoad {
    /// The newest version of its history, with the names that its columns have in the file.
    pub view: ViewDefinition,
    /// Its canonical rows, which the rules have passed.
    pub file: SourceFile,
    /// The commit time up to which the stored rows were compared.
    pub up_to: TimestampUs,
    /// The first and the last commit whose place it takes, if it does.
    pub rewritten: Option<(TimestampUs, TimestampUs)>,
    /// What becomes of the rows of these commits.
    pub withdrawal_kind: WithdrawalKind,
    /// The erasures from before the source was read.
    pub erased: ErasedKeys,
    /// The caller that asked for the replay.
    pub requester: Requester,
}

impl ReplayLoad {
    /// # Errors
    /// A write has outdated it, rows were erased, or the disk is full. Then nothing is committed.
    pub async fn run(
        self,
        replica: &Replica,
        notices: &RecentNotices,
        guard: &mut CopyGuard,
        progress: &OnProgress,
        cancellation: &Cancellation,
    ) -> Result<LoadId> {
        let Self { view, file, up_to, rewritten, withdrawal_kind, erased, requester } = self;
        let replaced = rewritten.map(|(first, last)| WithdrawRequest {
            rows: WithdrawnRows::Rewritten { view: view.id, first, last },
            reason: format!("earlier rows were rewritten by the {}", file.name),
        });
        let withdrawal = replaced.as_ref().map(|request| request.stage(replica, withdrawal_kind));
        let replaced = replaced.map(Replaced::Rows);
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
            route: super::LoadRoute::Copies,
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

        progress(Progress { phase: "committing", ..Progress::default() });
        let kind = LoadKind::Replay(FilledFrom { view: receiver.view.id, up_to });
        let loads = vec![loading.stage(written, kind)];
        let commit = LoadCommit { loads, withdrawal, erasures: loading.erased.erasures().begun() };
        Ok(commit_own_copies(guard, commit, up_to).await?.load)
    }
}
