//! Proposes withdrawals (`docs/design/withdrawals.md`).

use std::collections::{BTreeMap, BTreeSet};

use lineate_bulk::StagedWithdrawal;
use lineate_replica::Replica;
use lineate_state::{
    LoadId,
    command::{Command, Reply, Withdraw, WithdrawalKind, WithdrawnRows},
    meta::{LoadState, Meta},
};
use lineate_types::{Hash, HistoryId, Principal, TimestampUs};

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
    pub(super) fn note(&self, replica: &Replica) -> Vec<u8> {
        let WithdrawnRows::Pushed { first, last, .. } = self.rows else { return self.reason.clone().into() };
        let time = |commit_time: TimestampUs| replica.commands.clock_corrections().time_of(commit_time);
        let reason = if self.reason.is_empty() { String::new() } else { format!(": {}", self.reason) };
        format!("rows pushed from {} to {}{reason}", time(first), time(last)).into()
    }

    /// Its part of a commit.
    pub(crate) fn stage(&self, replica: &Replica, kind: WithdrawalKind) -> StagedWithdrawal {
        StagedWithdrawal { rows: self.rows.clone(), further_loads: None, kind, note: self.note(replica) }
    }

    pub(super) fn command(&self, note: Option<Hash>, replacement: Option<Command>) -> Result<Command> {
        let note = note.ok_or_else(|| Error::Internal("a text has no commitment".into()))?;
        let replacement = replacement.map(Box::new);
        Ok(Command::Withdraw(Withdraw {
            rows: self.rows.clone(),
            note,
            replacement,
            further_loads: None,
            kind: None,
        }))
    }
}

/// All loads of a view that has no other rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AllLoads {
    /// One load of each command, by its commit time.
    pub loads: BTreeMap<TimestampUs, LoadId>,
    /// The histories of the view.
    pub histories: BTreeSet<HistoryId>,
    /// A commit time from before the loads were listed. After any later write to the view, nothing is replaced.
    pub listed_at: TimestampUs,
    /// Why they are replaced.
    pub reason: String,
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

    /// The text of the records. `None` if nothing is withdrawn.
    pub(super) fn note(&self, replica: &Replica) -> Option<Vec<u8>> {
        match self {
            Self::Rows(request) => Some(request.note(replica)),
            Self::All(all) => (!all.loads.is_empty()).then(|| all.reason.clone().into()),
        }
    }

    /// The command that withdraws the rows and carries out a load. `note` is the commitment to [`Self::note`].
    pub(super) fn command(&self, note: Option<Hash>, load: Command) -> Result<Command> {
        let mut ids = match self {
            Self::Rows(request) => return request.command(note, Some(load)),
            Self::All(all) => all.loads.values().copied(),
        };
        let Some(first) = ids.next() else { return Ok(load) };
        Ok(Command::Withdraw(Withdraw {
            rows: WithdrawnRows::Load(first),
            note: note.ok_or_else(|| Error::Internal("a text has no commitment".into()))?,
            replacement: Some(Box::new(load)),
            further_loads: Some(ids.collect()),
            kind: None,
        }))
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
) -> Result<Hash> {
    let texts = replica.commands.store_texts(principal, &[&request.note(replica)]).await?;
    let command = request.command(texts.commitments().first().copied(), None)?;
    match replica.commands.propose_with_texts(texts, None, command).await?.reply {
        Reply::Recorded { record } => Ok(record),
        other => Err(Error::Internal(format!("unexpected reply {other:?}"))),
    }
}
