//! Reports of bulk loads. They say for each file when it was loaded, and by which load. They are computed from the
//! state, so that a retried request gets the same report.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use lineate_ledger::{Record, record::Source};
use lineate_replica::Replica;
use lineate_state::{LoadId, command::Reply, meta::Meta};
use lineate_types::{Hash, HistoryId, Requester, TimestampUs, ViewDefinition};

use super::RecentNotices;
use crate::{
    Error, Result,
    api::{Answered, LoadReport, LoadRequest, LoadedFile},
};

/// A file of a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestedFile<'a> {
    /// The path on the caller's machine.
    pub(super) path: &'a str,
    /// The BLAKE3 hash of its bytes.
    pub(super) hash: Hash,
    /// What loads know it by. It differs from `hash` if some of its values are in its path.
    pub(super) identity: Hash,
}

/// Returns the report of a retried request, or `None` if the request is new. Does not need its uploads.
///
/// # Errors
/// Returns an error if the request is not the next one of its session, or if a file has no hash.
pub(super) async fn report_if_repeated(
    replica: &Replica,
    notices: &RecentNotices,
    requester: &Requester,
    request: &LoadRequest,
) -> Result<Option<LoadReport>> {
    if requester.position.is_none() {
        return Ok(None);
    }
    let requested = request.files.iter().map(|file| match file.hash {
        Some(hash) => Ok(RequestedFile { path: &file.path, hash, identity: hash }),
        None => Err(Error::Invalid(format!(
            "file `{}` has no hash; a request in a session needs the BLAKE3 hash of each file",
            file.path
        ))),
    });
    let mut requested = requested.collect::<Result<Vec<_>>>()?;
    let answered =
        replica.answer_if_repeated(requester, |reply| matches!(reply, Reply::Loaded { .. })).await?;
    let Some(answered) = answered else { return Ok(None) };
    let meta = replica.meta();
    if let Reply::Loaded { load, .. } = answered.reply {
        identify(&meta, load, &mut requested);
    }
    report(&meta, notices, &answered, request.again, &requested).map(Some)
}

/// Finds the identities of the files of a committed load without their uploads. Of files with the same bytes, the first ones count as
/// those that the load has read.
fn identify(meta: &Meta, load: LoadId, requested: &mut [RequestedFile<'_>]) {
    let Some(state) = meta.load(load) else { return };
    let mut read: BTreeMap<Hash, Vec<Hash>> = BTreeMap::new();
    for identity in state.files.iter().flatten().rev() {
        read.entry(state.content_of(*identity)).or_default().push(*identity);
    }
    let wanted: BTreeSet<Hash> = requested.iter().map(|file| file.hash).collect();
    let known: BTreeMap<Hash, Hash> = meta
        .loads_with_hashes(&wanted)
        .into_iter()
        .flat_map(|load| load.contents.iter().flatten())
        .filter(|(identity, content)| {
            wanted.contains(content) && meta.load_of_file(state.history, identity).is_some()
        })
        .map(|(identity, content)| (*content, *identity))
        .collect();
    for file in requested {
        let identity = read.get_mut(&file.hash).and_then(Vec::pop);
        file.identity = identity.or_else(|| known.get(&file.hash).copied()).unwrap_or(file.hash);
    }
}

/// Returns the report of a committed load.
///
/// # Errors
/// Returns an error if a file is neither in this load nor in an earlier one.
pub(super) fn report(
    meta: &Meta,
    notices: &RecentNotices,
    answered: &Answered,
    again: bool,
    requested: &[RequestedFile<'_>],
) -> Result<LoadReport> {
    let Reply::Loaded { load, commit_time, record } = answered.reply else {
        return Err(Error::Internal(format!("unexpected reply {:?}", answered.reply)));
    };
    let state = meta.load(load).ok_or_else(|| not_recorded(load))?;
    let view = meta.catalog().view_by_id(state.view).ok_or_else(|| not_recorded(load))?;
    let (mut loads, mut seen) = (Loads { meta, known: BTreeMap::new() }, BTreeSet::new());
    let reads_all = again || state.name.is_some();
    let files = requested.iter().map(|file| {
        if loads.get(load)?.files.contains_key(&file.identity) {
            // Of files with the same bytes only the first was read, unless the request said `again` or had a name.
            return loads.file(*file, load, !seen.insert(file.identity) && !reads_all);
        }
        // Without its upload, nothing says of which file a skipped one is a compressed copy.
        if answered.repeated && meta.load_of_file(state.history, &file.identity).is_none() {
            let (path, hash) = (file.path.to_owned(), file.hash);
            return Ok(LoadedFile { path, hash, format: "", rows: 0, skipped: true, commit_time, record });
        }
        loads.file(*file, loads.first_of(state.history, *file)?, true)
    });
    let files = files.collect::<Result<_>>()?;
    let hashes = meta.ledger().record(&record)?.as_ref().and_then(Record::hashes);
    let hashes = hashes.ok_or_else(|| not_recorded(load))?;
    Ok(LoadReport {
        load,
        already_loaded: false,
        view: view.to_string(),
        commit_time,
        record,
        rows: state.rows,
        tombstones: loads.get(load)?.tombstones,
        segment_bytes: state.segment_bytes,
        segments: state.segments,
        files,
        notices: notices.of(hashes.0),
        repeated: answered.repeated,
    })
}

/// Returns the report of a request whose files were all loaded earlier.
///
/// # Errors
/// Returns an error if a file was not loaded.
pub(super) fn report_already_loaded(
    meta: &Meta,
    view: &ViewDefinition,
    requested: &[RequestedFile<'_>],
) -> Result<LoadReport> {
    let mut loads = Loads { meta, known: BTreeMap::new() };
    let mut last = LoadId(0);
    let files = requested.iter().map(|file| {
        let load = loads.first_of(view.history, *file)?;
        last = last.max(load);
        loads.file(*file, load, true)
    });
    let files = files.collect::<Result<_>>()?;
    let LoadSummary { commit_time, record, .. } = *loads.get(last)?;
    Ok(LoadReport {
        load: last,
        already_loaded: true,
        view: view.to_string(),
        commit_time,
        record,
        rows: 0,
        tombstones: 0,
        segment_bytes: 0,
        segments: 0,
        files,
        notices: Vec::new(),
        repeated: false,
    })
}

/// Looks up each load only once.
struct Loads<'a> {
    meta: &'a Meta,
    known: BTreeMap<LoadId, LoadSummary>,
}

/// What the ledger records about a load.
struct LoadSummary {
    commit_time: TimestampUs,
    record: Hash,
    tombstones: u64,
    /// The number of rows and the format of each file, by its identity. The first one is also under the name of the load.
    files: BTreeMap<Hash, (u64, &'static str)>,
}

impl Loads<'_> {
    fn get(&mut self, load: LoadId) -> Result<&LoadSummary> {
        match self.known.entry(load) {
            Entry::Occupied(known) => Ok(known.into_mut()),
            Entry::Vacant(unknown) => Ok(unknown.insert(LoadSummary::of(self.meta, load)?)),
        }
    }

    /// The first load that added a file to a history.
    fn first_of(&self, history: HistoryId, file: RequestedFile<'_>) -> Result<LoadId> {
        self.meta.load_of_file(history, &file.identity).ok_or_else(|| not_in(file))
    }

    /// The report of one file of a load.
    fn file(&mut self, file: RequestedFile<'_>, load: LoadId, skipped: bool) -> Result<LoadedFile> {
        let LoadSummary { commit_time, record, files, .. } = self.get(load)?;
        let (rows, format) = *files.get(&file.identity).ok_or_else(|| not_in(file))?;
        let (commit_time, record) = (*commit_time, *record);
        Ok(LoadedFile {
            path: file.path.to_owned(),
            hash: file.hash,
            format,
            rows,
            skipped,
            commit_time,
            record,
        })
    }
}

impl LoadSummary {
    fn of(meta: &Meta, load: LoadId) -> Result<Self> {
        let state = meta.load(load).ok_or_else(|| not_recorded(load))?;
        let Some(Record::Load(recorded)) = meta.ledger().record(&state.record)? else {
            return Err(not_recorded(load));
        };
        let file = |source: &Hash| -> Result<(u64, &'static str)> {
            match meta.ledger().record(source)? {
                Some(Record::Source(Source { file: Some(file), .. })) => {
                    Ok((file.rows, file.format.as_str()))
                }
                _ => Err(not_recorded(load)),
            }
        };
        // Files with an erased hash cannot be requested.
        let files = recorded.sources.iter().zip(&state.files);
        let files = files.filter_map(|(source, hash)| Some(((*hash)?, source)));
        let files = files.chain(state.name.zip(recorded.sources.first()));
        let files = files.map(|(hash, source)| Ok((hash, file(source)?)));
        Ok(Self {
            commit_time: state.commit_time,
            record: state.record,
            tombstones: recorded.tombstones,
            files: files.collect::<Result<_>>()?,
        })
    }
}

fn not_recorded(load: LoadId) -> Error {
    Error::Internal(format!("load {load} is not in the ledger"))
}

/// This can only happen if the caller sent a wrong hash.
fn not_in(file: RequestedFile<'_>) -> Error {
    Error::Invalid(format!(
        "file `{}`, {}, is not in the view; send the hash of its bytes",
        file.path, file.hash
    ))
}
