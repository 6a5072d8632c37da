//! Proposes withdrawals (`docs/design/withdrawals.md`).

use std::collections::{BTreeMap, BTreeSet};

use lineate_bulk::{LoadCommit, StagedWithdrawal};
use lineate_replica::Replica;
use lineate_state::{
    LoadId,
    command::{Reply, WithdrawalKind, WithdrawnRows},
    meta::{LoadState, Meta},
};
use lineate_types::{Hash, HistoryId, Principal, TimestampUs, ViewId};

use crate::{Error, Result};

/// Rows to withdraw.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WithdrawRequest {
    /// The rows.
    pub rows: WithdrawnRows,
    /// Why. It is an erasable text of the record.
    pub reason: String,
}

impl WithdrawRequest {
    /// The files that a history loses.
    pub(super) fn files(&self, meta: &Meta, history: HistoryId) -> Result<BTreeSet<Hash>> {
        let WithdrawnRows::Load(id) = self.rows else { return Ok(BTreeSet::new()) };
        let loads = meta.loads_with(id)?.into_iter().filter(|(_, load)| load.history == history);
        Ok(loads.flat_map(|(_, load)| load.files.iter().flatten().copied()).collect())
    }

    /// Whether a load is one of those that lose their rows.
    pub(super) fn takes(&self, meta: &Meta, load: LoadId) -> bool {
        self.loads(meta).iter().any(|(id, _)| *id == load)
    }

    /// The loads that it withdraws.
    pub(super) fn loads<'a>(&self, meta: &'a Meta) -> Vec<(LoadId, &'a LoadState)> {
        let WithdrawnRows::Load(id) = self.rows else { return Vec::new() };
        meta.loads_with(id).unwrap_or_default()
    }

    /// The text of the record. A record about a view does not say which rows, so the text does.
    fn note(&self, replica: &Replica) -> Vec<u8> {
        let WithdrawnRows::Pushed { first, last, .. } = self.rows else { return self.reason.clone().into() };
        let time = |commit_time: TimestampUs| replica.commands.clock_corrections().time_of(commit_time);
        let reason = if self.reason.is_empty() { String::new() } else { format!(": {}", self.reason) };
        format!("rows pushed from {} to {}{reason}", time(first), time(last)).into()
    }

    /// Its part of a commit.
    pub(crate) fn stage(&self, replica: &Replica, kind: WithdrawalKind) -> StagedWithdrawal {
        StagedWithdrawal { rows: self.rows.clone(), further_loads: None, kind, note: self.note(replica) }
    }
}

/// All loads of a view, and its pushed rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AllLoads {
    /// One load of each command, by its commit time.
    pub loads: BTreeMap<TimestampUs, LoadId>,
    /// The number of pushed rows that are not withdrawn.
    pub pushed_rows: u64,
    /// A version for each history that loses its pushed rows, including those of held rows.
    pub views: Vec<ViewId>,
    /// The histories of the view.
    pub histories: BTreeSet<HistoryId>,
    /// A commit time from before the loads were listed. After any later write to the view, nothing is replaced.
    pub listed_at: TimestampUs,
    /// Why they are replaced.
    pub reason: String,
}

impl AllLoads {
    /// The pushed rows, if there are any.
    pub fn pushes(&self) -> Option<WithdrawnRows> {
        let (first, last) = (TimestampUs(0), self.listed_at);
        (self.pushed_rows > 0).then(|| WithdrawnRows::Pushed { views: self.views.clone(), first, last })
    }
}

/// What a load withdraws with its own command.
#[derive(Debug, Clone)]
pub(crate) enum Replaced {
    Rows(WithdrawRequest),
    All(AllLoads),
}

impl Replaced {
    pub(super) const fn is_all(&self) -> bool {
        matches!(self, Self::All(_))
    }

    /// The files that a history loses.
    pub(super) fn files(&self, meta: &Meta, history: HistoryId) -> Result<BTreeSet<Hash>> {
        match self {
            Self::Rows(request) => request.files(meta, history),
            Self::All(_) => {
                let loads = self.loads(meta).into_iter().filter(|(_, load)| load.history == history);
                Ok(loads.flat_map(|(_, load)| load.files.iter().flatten().copied()).collect())
            }
        }
    }

    /// Whether a load is one of those that lose their rows.
    pub(super) fn takes(&self, meta: &Meta, load: LoadId) -> bool {
        match self {
            Self::Rows(request) => request.takes(meta, load),
            Self::All(all) => meta.load(load).is_some_and(|load| all.loads.contains_key(&load.commit_time)),
        }
    }

    /// The loads that lose their rows.
    pub(super) fn loads<'a>(&self, meta: &'a Meta) -> Vec<(LoadId, &'a LoadState)> {
        match self {
            Self::Rows(request) => request.loads(meta),
            Self::All(all) => {
                all.loads.values().flat_map(|id| meta.loads_with(*id).unwrap_or_default()).collect()
            }
        }
    }

    /// Its part of the commit of the load. `None` if nothing is withdrawn.
    pub(super) fn stage(&self, replica: &Replica) -> Option<StagedWithdrawal> {
        let all = match self {
            Self::Rows(request) => return Some(request.stage(replica, WithdrawalKind::Whole)),
            Self::All(all) => all,
        };
        let mut ids = all.loads.values().copied();
        let rows = all.pushes().or_else(|| ids.next().map(WithdrawnRows::Load))?;
        Some(StagedWithdrawal {
            rows,
            further_loads: Some(ids.collect()),
            kind: WithdrawalKind::Whole,
            note: all.reason.clone().into(),
        })
    }
}

/// Withdraws rows, and returns the record of that.
///
/// # Errors
/// They do not exist or are withdrawn already.
pub(crate) async fn withdraw(
    replica: &Replica,
    principal: &Principal,
    request: &WithdrawRequest,
    kind: WithdrawalKind,
) -> Result<Hash> {
    let withdrawal = Some(request.stage(replica, kind));
    // No row is written, so no erasure can outdate the command.
    let commit = LoadCommit { loads: Vec::new(), withdrawal, erasures: 0 };
    let prepared = commit.prepare(replica, principal).await?;
    match prepared.commit(replica, None, |unguarded| unguarded).await?.reply {
        Reply::Recorded { record } => Ok(record),
        other => Err(Error::Internal(format!("unexpected reply {other:?}"))),
    }
}
