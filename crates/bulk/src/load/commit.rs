//! Turns written rows and a withdrawal into one command, and proposes it.
//!
//! The steps are separate, because a route takes its locks between them: [`LoadCommit::copy_files`] can take long, so no other writer waits
//! for it. [`LoadCommit::prepare`] stores texts, which must follow all waiting for other writers.

use std::collections::BTreeMap;

use lineate_ledger::document::ContentHashes;
use lineate_replica::{CommandTexts, Error, Replica, Result, api::Answered};
use lineate_segment::segment::SegmentInfo;
use lineate_state::{
    LoadId,
    command::{Backfill, Command, Load, LoadKind, SourceDraft, Withdraw, WithdrawalKind, WithdrawnRows},
    level::Level,
};
use lineate_types::{Hash, Principal, SessionPosition};

use super::WrittenRows;

/// All that one command loads and withdraws.
pub struct LoadCommit {
    /// A load for each history. The first is the one that was asked for.
    pub loads: Vec<StagedLoad>,
    /// The rows that the loads replace.
    pub withdrawal: Option<StagedWithdrawal>,
    /// The number of erasures that the route knew when it read its rows. The state refuses the loads after a further one.
    pub erasures: u64,
}

/// Written rows, with what their record says about them.
pub struct StagedLoad {
    /// The rows.
    pub rows: WrittenRows,
    /// Where they come from.
    pub kind: LoadKind,
    /// The files that the record names, in the order of their rows.
    pub files: Vec<StagedFile>,
    /// Whether the history may have some of the files already.
    pub again: bool,
    /// The record of the run that made the files.
    pub run: Option<Hash>,
    /// Whether the request has said `past: restate`.
    pub restates: bool,
    /// What it sets, if it fills values.
    pub backfill: Option<Backfill>,
}

/// A file of a load. It is a [`SourceDraft`] with its path instead of commitments.
pub struct StagedFile {
    /// Its path, which is erasable.
    pub path: String,
    /// The BLAKE3 hash of its bytes.
    pub physical: Hash,
    /// What loads know it by. That is `physical`, unless some of its values are in its path.
    pub identity: Hash,
    /// The size in bytes.
    pub bytes: u64,
    /// The number of its rows in the load.
    pub rows: u64,
    /// `parquet`, `csv`, `ndjson` or `arrow`.
    pub format: String,
    /// How it was read.
    pub read_as: Option<Vec<(String, String)>>,
    /// The hash of the name of its load, if it is the first file of one with a name.
    pub load_name: Option<Hash>,
}

/// Rows to withdraw.
#[derive(Clone)]
pub struct StagedWithdrawal {
    /// The rows.
    pub rows: WithdrawnRows,
    /// See [`Withdraw::further_loads`].
    pub further_loads: Option<Vec<LoadId>>,
    /// What becomes of them.
    pub kind: WithdrawalKind,
    /// The text of its records, which is erasable.
    pub note: Vec<u8>,
}

/// A command whose texts are stored.
pub struct PreparedCommit {
    texts: CommandTexts,
    command: Command,
    /// For each load, the commitment to the hash of its rows. It identifies the load before that has a record.
    pub hashes: Vec<Hash>,
}

/// Names an erasable text of a command, by the positions of its load and its file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TextName {
    Path { load: usize, file: usize },
    FileHash { load: usize, file: usize },
    RowsHash { load: usize },
    Note,
}

/// The commitment to each text of a command. The log has only these.
type Commitments = BTreeMap<TextName, Hash>;

impl LoadCommit {
    /// Counts the segments as new, and copies them to the other nodes that are to hold them.
    ///
    /// # Errors
    /// Too many nodes cannot be reached, or their disks are full.
    pub async fn copy_files(&self, replica: &Replica) -> Result<()> {
        let Some(first) = self.loads.first() else { return Ok(()) };
        let mut segments: Vec<SegmentInfo> = Vec::new();
        for StagedLoad { rows, .. } in &self.loads {
            segments.extend_from_slice(&rows.segments);
            for copy in &rows.copies {
                segments.extend_from_slice(&copy.segments);
            }
        }
        replica.written.add_new(&segments);
        // The leases of the other loads have no files besides these segments.
        replica.commands.copy_files(&first.rows.lease, &segments).await
    }

    /// Stores the erasable texts, and builds the command with their commitments.
    ///
    /// # Errors
    /// There is neither a load nor a withdrawal, or a text is too long or cannot be written.
    pub async fn prepare(self, replica: &Replica, principal: &Principal) -> Result<PreparedCommit> {
        let named_texts = self.texts();
        let slices: Vec<&[u8]> = named_texts.values().map(Vec::as_slice).collect();
        let mut texts = replica.commands.store_texts(principal, &slices).await?.knowing(self.erasures);
        let commitments: Commitments =
            named_texts.keys().copied().zip(texts.commitments().iter().copied()).collect();

        // A node of the previous release would not store the kinds, so its state would differ. The level never falls.
        let states_kinds = replica.meta().level() >= Level::V0_20;
        let mut loads = Vec::with_capacity(self.loads.len());
        for (position, load) in self.loads.into_iter().enumerate() {
            texts = texts.with(&load.rows.lease);
            loads.push(load.into_load(position, &commitments, states_kinds));
        }
        let hashes = loads.iter().map(|load| load.hashes).collect();
        let loading = match <[Load; 1]>::try_from(loads) {
            Ok([load]) => Some(Command::Load(load)),
            Err(loads) if loads.is_empty() => None,
            Err(loads) => Some(Command::LoadAll(loads)),
        };
        let command = match self.withdrawal {
            Some(StagedWithdrawal { rows, further_loads, kind, .. }) => Command::Withdraw(Withdraw {
                rows,
                note: commitment(&commitments, TextName::Note),
                replacement: loading.map(Box::new),
                further_loads,
                kind: states_kinds.then_some(kind),
            }),
            None => {
                loading.ok_or_else(|| Error::Internal("a commit has neither rows nor a withdrawal".into()))?
            }
        };
        Ok(PreparedCommit { texts, command, hashes })
    }

    /// The texts that the records commit to.
    fn texts(&self) -> BTreeMap<TextName, Vec<u8>> {
        let text_of = |hash: Hash| ContentHashes::new([hash]).encode();
        let mut texts = BTreeMap::new();
        for (load, staged) in self.loads.iter().enumerate() {
            for (file, StagedFile { path, physical, .. }) in staged.files.iter().enumerate() {
                texts.insert(TextName::Path { load, file }, path.clone().into_bytes());
                texts.insert(TextName::FileHash { load, file }, text_of(*physical));
            }
            texts.insert(TextName::RowsHash { load }, text_of(staged.rows.logical));
        }
        if let Some(withdrawal) = &self.withdrawal {
            texts.insert(TextName::Note, withdrawal.note.clone());
        }
        texts
    }
}

impl StagedLoad {
    /// A load whose record names no files.
    pub const fn without_files(rows: WrittenRows, kind: LoadKind) -> Self {
        Self { rows, kind, files: Vec::new(), again: false, run: None, restates: false, backfill: None }
    }

    /// Its part of the command, of whose loads it is number `load`.
    fn into_load(self, load: usize, commitments: &Commitments, states_kind: bool) -> Load {
        let Self { rows, kind, files, again, run, restates, backfill } = self;
        let sources = files.into_iter().enumerate().map(|(file, staged)| SourceDraft {
            physical: staged.physical,
            bytes: staged.bytes,
            rows: staged.rows,
            format: staged.format,
            path: commitment(commitments, TextName::Path { load, file }),
            hashes: commitment(commitments, TextName::FileHash { load, file }),
            read_as: staged.read_as,
            identity: (staged.identity != staged.physical).then_some(staged.identity),
            load_name: staged.load_name,
        });
        Load {
            view: rows.view,
            sources: sources.collect(),
            again,
            hashes: commitment(commitments, TextName::RowsHash { load }),
            segments: rows.segments,
            run,
            filled_from: kind.copied_from().filter(|_| !states_kind),
            copies: Some(rows.copies).filter(|copies| !copies.is_empty()),
            restates: restates.then_some(true),
            kind: states_kind.then_some(kind),
            timing: rows.timing,
            backfill: backfill.filter(|_| states_kind),
        }
    }
}

impl PreparedCommit {
    /// Proposes the command, and waits until it is applied. `guard` can make it a part of a command with a condition.
    ///
    /// # Errors
    /// The command is refused, or this node no longer leads.
    pub async fn commit(
        self,
        replica: &Replica,
        position: Option<SessionPosition>,
        guard: impl FnOnce(Command) -> Command,
    ) -> Result<Answered> {
        replica.commands.propose_with_texts(self.texts, position, guard(self.command)).await
    }
}

fn commitment(commitments: &Commitments, name: TextName) -> Hash {
    *commitments
        .get(&name)
        .expect("invariant: `LoadCommit::texts` lists each text of the same loads, and each has a commitment")
}
