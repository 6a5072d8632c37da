//! The keys of stored definitions and records (`docs/formats/state.md`): one letter for the kind, then big-endian
//! numbers or bytes.

use lineate_types::{Hash, HistoryId, Name, TimestampUs, ViewId};

use crate::{
    Error, LoadId, Result, RunNumber,
    command::{ObjectName, RunKey},
};

/// `c` → the catalog's version and the default project.
pub(super) const CATALOG: u8 = b'c';
/// `e` project `/` name → an entity.
pub(super) const ENTITY: u8 = b'e';
/// `v` view → a view version.
pub(super) const VIEW: u8 = b'v';
/// `s` project `/` name `/` version → a service version.
pub(super) const SERVICE: u8 = b's';
/// `l` load → its state.
pub(super) const LOAD: u8 = b'l';
/// `d` record → a training set.
pub(crate) const DATASET: u8 = b'd';
/// `k` record → a model version.
pub(crate) const MODEL: u8 = b'k';
/// `q` sequence → a ledger entry and the bytes of its record.
pub(super) const ENTRY: u8 = b'q';
/// `p` sequence → the file with the ledger entries from there on, which have no pairs of their own.
pub(crate) const LEDGER_FILE: u8 = b'p';
/// `S` history, run → the record of a sealed run.
pub(super) const SEAL: u8 = b'S';

/// `t` blob → the erasable texts in it.
pub(crate) const TEXTS: u8 = b't';
/// `g` tag → a registered agent.
pub(super) const AGENT: u8 = b'g';
/// `f` tag, number → a record that was imported from another system.
pub(super) const IMPORT: u8 = b'f';
/// `F` id → the record that had this id before the store was upgraded.
pub(super) const FORMER_ID: u8 = b'F';
/// `u` agent → what a caller may do.
pub(super) const CALLER: u8 = b'u';
/// `G` project → how it is governed.
pub(super) const GOVERNED: u8 = b'G';
/// `Y` project `/` view `/` consumer → the features that are shared.
pub(super) const SHARE: u8 = b'Y';
/// `o` term, id → an object in an object store.
pub(super) const OBJECT: u8 = b'o';
/// `O` term → the last name of an object that was announced in it.
pub(super) const ANNOUNCED_OBJECT: u8 = b'O';
/// `T` number → a clock correction.
pub(super) const CORRECTION: u8 = b'T';

/// `C` history → a copy of events, and the commit time before which it lacks them.
pub(super) const INCOMPLETE_COPY: u8 = b'C';
/// `1` view → how far `apply` has filled it.
pub(super) const VERSION_FILL: u8 = b'1';
/// `P` history → the position of a view.
pub(super) const POSITION: u8 = b'P';
/// `R` history, time → a time for which a derived view was refreshed.
pub(super) const REFRESH: u8 = b'R';
/// `D` load → what it has added to a derived view.
pub(super) const REFRESH_LOAD: u8 = b'D';
/// `Q` load → the event times that a refresh could read of its inputs.
pub(super) const SCANNED_TIMES: u8 = b'Q';
/// `B` record → the event times of a load or seal.
pub(super) const EVENT_TIMES: u8 = b'B';
/// `A` → for each history, the greatest event time of its loads and seals from before level 16.
pub(super) const UNTIMED_ROWS: u8 = b'A';
/// `U` history, commit time → what a retention has left.
pub(super) const RETAINED: u8 = b'U';
/// `w` commit time → a withdrawal.
pub(super) const WITHDRAWAL: u8 = b'w';
/// `W` project `/` name → a rule, check or monitor.
pub(super) const WATCH: u8 = b'W';
/// `N` project `/` view → how far its source is committed.
pub(super) const SOURCE: u8 = b'N';
/// `K` project `/` view `/` tag of a path → a file that its source has read.
pub(super) const SOURCE_FILE: u8 = b'K';
/// `V` commit time → an evaluation that a server has computed.
pub(super) const EVALUATION: u8 = b'V';
/// `L` → the level of the store, and a release that supports it.
pub(super) const LEVEL: u8 = b'L';
/// `H` → the commit time at which the store reached level 7.
pub(super) const REVISIONS_SINCE: u8 = b'H';
/// `E` → the log index of the last erasure or removal.
pub(super) const ERASED: u8 = b'E';
/// `X` history → its row table.
pub(super) const ROW_TABLE: u8 = b'X';
/// `J` commitment → the history whose row table once had this page.
pub(super) const REPLACED_PAGE: u8 = b'J';

pub(super) fn catalog() -> Vec<u8> {
    vec![CATALOG]
}

pub(super) fn entity(project: &Name, name: &Name) -> Vec<u8> {
    text(ENTITY, &format!("{project}/{name}"))
}

pub(super) fn view(view: ViewId) -> Vec<u8> {
    number(VIEW, &view.0.to_be_bytes())
}

pub(super) fn service(project: &Name, name: &Name, version: u32) -> Vec<u8> {
    text(SERVICE, &format!("{project}/{name}/{version:010}"))
}

pub(super) fn incomplete_copy(copy: HistoryId) -> Vec<u8> {
    number(INCOMPLETE_COPY, &copy.0.to_be_bytes())
}

pub(super) fn version_fill(view: ViewId) -> Vec<u8> {
    number(VERSION_FILL, &view.0.to_be_bytes())
}

pub(super) fn position(history: HistoryId) -> Vec<u8> {
    number(POSITION, &history.0.to_be_bytes())
}

pub(super) fn refresh(history: HistoryId, at: TimestampUs) -> Vec<u8> {
    let mut key = number(REFRESH, &history.0.to_be_bytes());
    key.extend(at.0.to_be_bytes());
    key
}

pub(super) fn refresh_load(load: LoadId) -> Vec<u8> {
    number(REFRESH_LOAD, &load.0.to_be_bytes())
}

pub(super) fn scanned_times(load: LoadId) -> Vec<u8> {
    number(SCANNED_TIMES, &load.0.to_be_bytes())
}

pub(super) fn event_times(record: &Hash) -> Vec<u8> {
    number(EVENT_TIMES, record.as_bytes())
}

pub(super) fn retained(history: HistoryId, at: TimestampUs) -> Vec<u8> {
    let mut key = number(RETAINED, &history.0.to_be_bytes());
    key.extend(at.0.to_be_bytes());
    key
}

/// `earlier` counts the withdrawals of the same command before this one.
pub(super) fn withdrawal(at: TimestampUs, earlier: u64) -> Vec<u8> {
    let mut key = number(WITHDRAWAL, &at.0.to_be_bytes());
    if earlier > 0 {
        key.extend(earlier.to_be_bytes());
    }
    key
}

pub(super) fn watch(project: &Name, name: &str) -> Vec<u8> {
    text(WATCH, &format!("{project}/{name}"))
}

pub(super) fn source((project, view): &(Name, Name)) -> Vec<u8> {
    text(SOURCE, &format!("{project}/{view}"))
}

pub(super) fn source_file((project, view): &(Name, Name), path: &Hash) -> Vec<u8> {
    let mut key = text(SOURCE_FILE, &format!("{project}/{view}/"));
    key.extend(path.as_bytes());
    key
}

pub(super) fn evaluation(at: TimestampUs) -> Vec<u8> {
    number(EVALUATION, &at.0.to_be_bytes())
}

pub(super) fn load(load: LoadId) -> Vec<u8> {
    number(LOAD, &load.0.to_be_bytes())
}

pub(super) fn dataset(record: &Hash) -> Vec<u8> {
    number(DATASET, record.as_bytes())
}

pub(super) fn model(record: &Hash) -> Vec<u8> {
    number(MODEL, record.as_bytes())
}

pub(super) fn entry(sequence: u64) -> Vec<u8> {
    number(ENTRY, &sequence.to_be_bytes())
}

pub(super) fn ledger_file(first: u64) -> Vec<u8> {
    number(LEDGER_FILE, &first.to_be_bytes())
}

pub(super) fn seal(RunKey { history, run }: RunKey) -> Vec<u8> {
    let mut key = number(SEAL, &history.0.to_be_bytes());
    key.extend(run.0.to_be_bytes());
    key
}

pub(super) fn texts(blob: &Hash) -> Vec<u8> {
    number(TEXTS, blob.as_bytes())
}

pub(super) fn agent(tag: &Hash) -> Vec<u8> {
    number(AGENT, tag.as_bytes())
}

pub(super) fn import(tag: &Hash, place: u32) -> Vec<u8> {
    let mut key = number(IMPORT, tag.as_bytes());
    key.extend(place.to_be_bytes());
    key
}

pub(super) fn caller(agent: &Hash) -> Vec<u8> {
    number(CALLER, agent.as_bytes())
}

pub(super) fn governed(project: &Name) -> Vec<u8> {
    text(GOVERNED, project.as_str())
}

pub(super) fn share(project: &Name, view: &Name, with: &Name) -> Vec<u8> {
    text(SHARE, &format!("{project}/{view}/{with}"))
}

pub(super) fn object(ObjectName { term, id }: &ObjectName) -> Vec<u8> {
    let mut key = number(OBJECT, &term.to_be_bytes());
    key.extend(id);
    key
}

pub(super) fn announced_object(term: u64) -> Vec<u8> {
    number(ANNOUNCED_OBJECT, &term.to_be_bytes())
}

pub(super) fn row_table(history: HistoryId) -> Vec<u8> {
    number(ROW_TABLE, &history.0.to_be_bytes())
}

pub(super) fn replaced_page(page: &Hash) -> Vec<u8> {
    number(REPLACED_PAGE, page.as_bytes())
}

pub(super) fn erased() -> Vec<u8> {
    vec![ERASED]
}

pub(super) fn level() -> Vec<u8> {
    vec![LEVEL]
}

pub(super) fn correction(place: u32) -> Vec<u8> {
    number(CORRECTION, &place.to_be_bytes())
}

/// Reads a key that consists of a hash.
pub(crate) fn read_hash(key: &[u8]) -> Result<Hash> {
    let bytes: [u8; 32] = key.try_into().map_err(|_| damaged_key())?;
    Ok(Hash::from_bytes(bytes))
}

/// Reads the tag and the number from an [`IMPORT`] key.
pub(super) fn read_import(key: &[u8]) -> Result<(Hash, u32)> {
    let (tag, place) = key.split_first_chunk().ok_or_else(damaged_key)?;
    let place = place.try_into().map_err(|_| damaged_key())?;
    Ok((Hash::from_bytes(*tag), u32::from_be_bytes(place)))
}

/// Reads the name from an [`OBJECT`] key.
pub(super) fn read_object(key: &[u8]) -> Result<ObjectName> {
    let (term, id) = key.split_first_chunk().ok_or_else(damaged_key)?;
    let id = id.try_into().map_err(|_| damaged_key())?;
    Ok(ObjectName { term: u64::from_be_bytes(*term), id })
}

/// Reads the run from a [`SEAL`] key.
pub(super) fn read_run(key: &[u8]) -> Result<RunKey> {
    let (history, run) = key.split_first_chunk().ok_or_else(damaged_key)?;
    let run = run.try_into().map_err(|_| damaged_key())?;
    Ok(RunKey { history: HistoryId(u32::from_be_bytes(*history)), run: RunNumber(u64::from_be_bytes(run)) })
}

/// Reads a key that consists of a number.
pub(super) fn read_number(key: &[u8]) -> Result<u64> {
    let bytes: [u8; 8] = key.try_into().map_err(|_| damaged_key())?;
    Ok(u64::from_be_bytes(bytes))
}

fn damaged_key() -> Error {
    Error::Corrupt { what: "a key of the store's tree".into(), why: "it has the wrong length".into() }
}

fn text(kind: u8, text: &str) -> Vec<u8> {
    number(kind, text.as_bytes())
}

fn number(kind: u8, bytes: &[u8]) -> Vec<u8> {
    let mut key = vec![kind];
    key.extend_from_slice(bytes);
    key
}
