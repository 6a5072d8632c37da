//! Finds a file in the records of a load. Blocks.

use std::{collections::BTreeSet, ops::Range};

use lineate_ledger::{Record, record::SourceFile};
use lineate_replica::Replica;
use lineate_state::{LoadId, catalog::watches::holds_rows_of, meta::LoadState};
use lineate_types::Hash;

use crate::{Error, Result};

/// The most paths that an error lists.
const LISTED: usize = 10;

/// A load of files into one history.
pub(super) struct RecordedLoad {
    pub(super) id: LoadId,
    pub(super) state: LoadState,
    pub(super) run: Option<Hash>,
    pub(super) files: Vec<RecordedFile>,
}

#[derive(Clone)]
pub(super) struct RecordedFile {
    pub(super) record: Hash,
    pub(super) path: String,
    /// What loads know it by.
    pub(super) identity: Hash,
    pub(super) content: SourceFile,
    pub(super) read_as: Option<Vec<(String, String)>>,
    /// The ordinals of its rows. An erasure or a retention leaves gaps.
    pub(super) ordinals: Range<u64>,
}

/// The path in the name of a file that a source has read, without its version. `None` for other files.
pub fn watched_path(name: &str) -> Option<&str> {
    let (path, version) = name.rsplit_once(" (")?;
    version.contains(" bytes, ").then_some(path)
}

impl RecordedFile {
    /// Each load has a record of its own for the same file.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.identity == other.identity && self.path == other.path
    }

    /// Whether a name is its record, or the end of its path with or without the version that a source appends.
    fn is_called(&self, name: &str) -> bool {
        let is_end_of = |path: &str| {
            path.strip_suffix(name).is_some_and(|rest| rest.is_empty() || rest.ends_with(['/', '\\']))
        };
        is_end_of(&self.path)
            || watched_path(&self.path).is_some_and(is_end_of)
            || self.record.to_string() == name
    }
}

impl RecordedLoad {
    pub(super) fn read(replica: &Replica, id: LoadId) -> Result<Self> {
        let state = replica.meta().load(id).cloned();
        let state = state.ok_or_else(|| Error::NotFound(format!("there is no load:l{}", id.0)))?;
        if !state.kind().has_rows_of_files() {
            return Err(refusal(&format!(
                "load:l{} is a refresh, a fill or a replay, whose rows belong to no single file; withdraw the whole load",
                id.0
            )));
        }
        let damaged = || Error::Corrupt(format!("a record of load:l{} is missing", id.0));
        let record = replica.meta().ledger().record(&state.record)?;
        let Some(Record::Load(load)) = record else { return Err(damaged()) };
        let mut files: Vec<RecordedFile> = Vec::new();
        for (record, identity) in load.sources.iter().zip(&state.files) {
            // The lock is released before the text is read.
            let source = replica.meta().ledger().record(record)?;
            let Some(Record::Source(source)) = source else { return Err(damaged()) };
            let (Some(content), Some(identity)) = (source.file, *identity) else {
                return Err(refusal(&format!(
                    "the hashes of the files of load:l{} are gone, so they cannot be recorded again; withdraw or replace the whole load",
                    id.0
                )));
            };
            let start = files.last().map_or(0, |file| file.ordinals.end);
            files.push(RecordedFile {
                record: *record,
                path: replica.shown_text(source.path),
                identity,
                content,
                read_as: source.read_as,
                ordinals: start..start + content.rows,
            });
        }
        Ok(Self { id, state, run: load.run, files })
    }

    /// Returns a file of a load, and the last load that has had its rows. That is another one if other files were withdrawn before.
    pub(super) fn find(replica: &Replica, id: LoadId, name: &str) -> Result<(Self, RecordedFile)> {
        let mut load = Self::read(replica, id)?;
        load.check_view(replica)?;
        let mut file = load.file_called(name)?;
        // Each replacement is later than its load, so this ends.
        while let Some(next) = load.replacement(replica) {
            let next = Self::read(replica, next)?;
            // Either path can have been erased, so they only decide between files with the same bytes.
            let is_unique = load.files.iter().filter(|other| other.identity == file.identity).count() == 1;
            let same = next
                .files
                .iter()
                .find(|other| other.is_same(&file) || (is_unique && other.identity == file.identity));
            let Some(same) = same.cloned() else { break };
            (load, file) = (next, same);
        }
        Ok((load, file))
    }

    /// The load that was committed with its withdrawal.
    fn replacement(&self, replica: &Replica) -> Option<LoadId> {
        let meta = replica.meta();
        let at = meta.withdrawn_at(&self.state)?;
        meta.loads_between(self.state.history, at, at).next().map(|(id, _)| id)
    }

    fn check_view(&self, replica: &Replica) -> Result<()> {
        let meta = replica.meta();
        let Some(view) = meta.catalog().view_by_id(self.state.view) else { return Ok(()) };
        if let Some(name) = holds_rows_of(view) {
            return Err(refusal(&format!(
                "load:l{} has only the held rows of its files; name their load into `{name}`",
                self.id.0
            )));
        }
        if meta.catalog().source(&view.project, &view.name).is_some_and(|source| source.rereads_table()) {
            return Err(refusal(&format!(
                "{view} mirrors its source, and would get the rows again; correct or delete the file there"
            )));
        }
        Ok(())
    }

    fn file_called(&self, name: &str) -> Result<RecordedFile> {
        let mut found: Vec<&RecordedFile> = self.files.iter().filter(|file| file.is_called(name)).collect();
        if found.iter().any(|file| file.path == name) {
            found.retain(|file| file.path == name);
        }
        let Some(first) = found.first().copied() else {
            let paths: BTreeSet<&str> =
                self.files.iter().take(LISTED).map(|file| file.path.as_str()).collect();
            return Err(Error::NotFound(format!(
                "load:l{} has no file `{name}`; its files include {}",
                self.id.0,
                Vec::from_iter(paths).join(", ")
            )));
        };
        if found.iter().all(|file| file.is_same(first)) {
            return Ok(first.clone());
        }
        let listed: Vec<String> =
            found.iter().take(LISTED).map(|file| format!("{} is {}", file.path, file.record)).collect();
        Err(Error::Invalid(format!(
            "load:l{} has several files `{name}`; name more of the path, or the record: {}",
            self.id.0,
            listed.join(", ")
        )))
    }
}

pub(super) fn refusal(why: &str) -> Error {
    Error::State(lineate_state::Error::Conflict(format!("nothing was withdrawn, because {why}")))
}
