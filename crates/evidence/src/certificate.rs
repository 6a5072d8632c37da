//! Finds out whether `leaks.py` can check a certificate: the evidence must have the hashes and definitions that it needs, and each view must
//! still have the rows of all loads and seals that the training set has read, except erased and expired ones.
//!
//! Deliberately absent: hashing the rows again, and comparing values. The server does that for `certify`.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Commitment, Entry, Record, SealedText,
    record::{Assertion, Dataset, View},
    row_table::{HashOrigin, ROW_TABLE, RowTablePage},
};
use lineate_types::{Hash, MatchMode, TimestampUs};
use minicbor::{Decoder, decode};

/// The positions, in the definition of a view, of its features and of the first version with its history.
const FEATURES: usize = 9;
const HISTORY_SINCE: usize = 10;
/// The newest rules for training sets that `leaks.py` knows.
const CONTRACT: u32 = 2;

/// Why a certificate cannot be checked.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum Obstacle {
    #[error(
        "the erasure of {at} removed rows or values from {what}, and with them the hash that proves the others"
    )]
    RowsErased { what: String, at: TimestampUs },
    #[error("the erasure of {at} removed rows from {what}, and the others have no hash since")]
    Unhashed { what: String, at: TimestampUs },
    #[error("the erasure of {at} found that the rows of {what} did not match their hash")]
    RowsChanged { what: String, at: TimestampUs },
    #[error("{0} is newer than this program; use the release of the server")]
    TooNew(String),
    #[error("the hashes of {what} were erased at {at}")]
    HashesErased { what: String, at: TimestampUs },
    #[error("the hashes of {0} are lost or damaged, which `lineate verify` reports")]
    HashesLost(String),
    #[error("the definition of {0} was removed")]
    NoDefinition(String),
    #[error("the store has {found} of the {recorded} rows of {what}")]
    RowsMissing { what: String, found: u64, recorded: u64 },
    #[error("{0} has rows that are not among the recorded inputs of the training set")]
    UnknownRows(String),
    #[error("the evidence cannot be read: {0}")]
    Unreadable(String),
    #[error("it is in parts, whose rows are outside the store")]
    InParts,
    #[error("{0} has lost rows, and the others have no hash")]
    RestUnhashed(String),
    #[error("an erasure or a retention found that the rows of {0} did not match their hash")]
    RestChanged(String),
}

/// The evidence of a training set.
#[derive(Debug)]
pub struct DatasetEvidence {
    dataset: Dataset,
    contents: Contents,
}

/// Counts the rows of a view by the load or seal that brought them.
#[derive(Debug)]
pub struct RowTally {
    view: String,
    version: u32,
    snapshot: TimestampUs,
    sees_withdrawn: bool,
    inputs: Vec<Input>,
    loaded: BTreeMap<u64, Count>,
    /// The pushed rows from each commit time at which a seal begins or has ended, up to the next one.
    pushed: BTreeMap<i64, Count>,
    visible: u64,
}

#[derive(Debug, Default)]
struct Contents {
    /// Each with its commit time.
    records: BTreeMap<Hash, (Record, TimestampUs)>,
    texts: BTreeSet<Commitment>,
    definitions: BTreeMap<Hash, Vec<u8>>,
    /// The number of rows that were erased from each record.
    erased_rows: BTreeMap<Hash, u64>,
    /// The last assertion about the remaining rows of each load or seal, with its commit time.
    remaining: BTreeMap<Hash, (Assertion, TimestampUs)>,
    /// The place by which a row table knows each record.
    places: BTreeMap<Hash, u64>,
    /// The pages of row tables, each with the first view version of its history. `None` if the text is missing.
    pages: Vec<(Hash, Option<RowTablePage>)>,
}

/// A load or a seal.
#[derive(Debug)]
struct Input {
    title: String,
    rows: u64,
    origin: Origin,
}

#[derive(Debug)]
enum Origin {
    Load(u64),
    /// The first commit time, and the one after the last.
    Pushes(i64, i64),
}

#[derive(Debug, Default, Clone, Copy)]
struct Count {
    all: u64,
    /// Those that the training set could see.
    visible: u64,
}

impl DatasetEvidence {
    /// Reads the file `evidence.cbor`.
    ///
    /// # Errors
    /// It lacks the hashes of the training set, or the definition of its service or of one of its views. Or the set is in parts.
    pub fn read(bytes: &[u8]) -> Result<Self, Obstacle> {
        let (subject, contents) = Contents::decode(bytes).map_err(unreadable)?;
        let Record::Dataset(dataset) = contents.record(&subject)?.clone() else {
            return Err(unreadable("it is not about a training set"));
        };
        if dataset.parts.is_some() {
            return Err(Obstacle::InParts);
        }
        if dataset.contract_version > CONTRACT {
            return Err(Obstacle::TooNew("the version of its rules".to_owned()));
        }
        let remaining = contents.remaining.get(&subject).and_then(|(said, _)| said.value);
        contents.check_hashes(remaining.unwrap_or(dataset.hashes), "the training set")?;
        if !contents.definitions.contains_key(&dataset.service) {
            return Err(Obstacle::NoDefinition("its feature service".to_owned()));
        }
        for view in &dataset.views {
            contents.history_since(view)?;
        }
        Ok(Self { dataset, contents })
    }

    /// The commit time up to which the training set has read, without corrections of the clock.
    pub fn snapshot(&self) -> TimestampUs {
        self.dataset.snapshot
    }

    /// The views behind the training set whose sources went on after a gap, each with the commit time at which that was accepted. Oldest
    /// first.
    pub fn accepted_gaps(&self) -> Vec<(String, TimestampUs)> {
        let gaps = self.contents.records.values().filter_map(|(record, at)| match record {
            Record::Assertion(said) if said.predicate.as_str() == Assertion::SOURCE_GAP => {
                let View { project, name, .. } = self.contents.view(&said.about).ok()?;
                Some((format!("{project}/{name}"), *at))
            }
            _ => None,
        });
        let mut gaps: Vec<(String, TimestampUs)> = gaps.collect();
        gaps.sort_by_key(|(_, at)| *at);
        gaps
    }

    /// The name of the file with the rows of a view, in the folder `views` of a certificate.
    pub fn file_of_rows(&self, project: &str, name: &str, version: u32) -> String {
        match project == self.dataset.project.as_str() {
            true => format!("{name}@v{version}.parquet"),
            false => format!("{project}.{name}@v{version}.parquet"),
        }
    }

    /// The column in which each feature of a view, `[project/]name`, is stored. A renamed feature keeps its column.
    ///
    /// # Errors
    /// The evidence lacks the definition of the view.
    pub fn stored_columns(&self, name: &str, version: u32) -> Result<BTreeMap<String, String>, Obstacle> {
        let mut d = self.contents.field(self.view_record(name, version)?, FEATURES)?;
        let mut read = || {
            let mut columns = BTreeMap::new();
            for _ in 0..d.array()?.unwrap_or_default() {
                let fields = d.array()?.unwrap_or_default();
                let feature = d.str()?;
                d.skip()?;
                columns.insert(feature.to_owned(), d.str()?.to_owned());
                (3..fields).try_for_each(|_| d.skip())?;
            }
            Ok::<_, decode::Error>(columns)
        };
        read().map_err(unreadable)
    }

    /// Begins to count the rows of a view, `[project/]name`.
    ///
    /// # Errors
    /// The evidence lacks the hash of a load or seal of this view, or the definition that it was written to.
    pub fn tally(&self, name: &str, version: u32) -> Result<RowTally, Obstacle> {
        let record = self.view_record(name, version)?;
        let (project, name) = self.project_and_name(name);
        let (Self { dataset, contents }, title) = (self, format!("view {name}@v{version}"));
        let is_wanted = |view: &View| view.project.as_str() == project && view.name.as_str() == name;
        let history = contents.history_since(record)?;
        let (mut inputs, mut newest) = (Vec::new(), version);
        let is_first =
            |id: &Hash| contents.view(id).is_ok_and(|view| is_wanted(view) && view.version == history);
        let pages = contents.pages.iter().filter(|(about, _)| is_first(about));
        let pages: Vec<Option<&RowTablePage>> = pages.map(|(_, page)| page.as_ref()).collect();
        for (id, record) in self.inputs()? {
            let (view, hashes, rows, origin, what) = match record {
                Record::Load(load) => {
                    let what = format!("load:l{} of view {name}", load.load_id);
                    (load.view, load.hashes, load.rows, Origin::Load(load.load_id), what)
                }
                Record::Seal(seal) => {
                    let (first, last) = (seal.first_commit, seal.last_commit);
                    let what = format!("the pushes to view {name} from {first} to {last}");
                    (
                        seal.view,
                        seal.hashes,
                        seal.rows,
                        Origin::Pushes(first.0, last.0.saturating_add(1)),
                        what,
                    )
                }
                _ => continue,
            };
            let written_to = contents.view(&view)?;
            if is_wanted(written_to) && contents.history_since(&view)? == history {
                let rows = match contents.rows_in_table(&pages, id, &what)? {
                    Some(rows) => rows,
                    None => {
                        let rows =
                            rows.saturating_sub(contents.erased_rows.get(id).copied().unwrap_or_default());
                        let checked =
                            if rows > 0 { contents.check_hash_of_rows(id, hashes, &what) } else { Ok(()) };
                        match checked {
                            Err(_) if pages.contains(&None) => return Err(Obstacle::RestUnhashed(what)),
                            checked => checked?,
                        }
                        rows
                    }
                };
                newest = newest.max(written_to.version);
                inputs.push(Input { title: what, rows, origin });
            }
        }
        let bounds = inputs.iter().filter_map(|input| match input.origin {
            Origin::Load(_) => None,
            Origin::Pushes(first, end) => Some([first, end]),
        });
        Ok(RowTally {
            view: title,
            version: newest,
            snapshot: dataset.snapshot,
            sees_withdrawn: dataset.mode == Some(MatchMode::Served),
            loaded: BTreeMap::new(),
            pushed: bounds.flatten().map(|time| (time, Count::default())).collect(),
            inputs,
            visible: 0,
        })
    }

    /// Splits `[project/]name`. The default is the project of the training set.
    fn project_and_name<'a>(&'a self, view: &'a str) -> (&'a str, &'a str) {
        view.split_once('/').unwrap_or((self.dataset.project.as_str(), view))
    }

    /// The id of a view, `[project/]name`.
    fn view_record(&self, name: &str, version: u32) -> Result<&Hash, Obstacle> {
        let (project, name) = self.project_and_name(name);
        let is_wanted = |view: &View| {
            view.project.as_str() == project && view.name.as_str() == name && view.version == version
        };
        let mut records = self.contents.records.iter();
        let found = records.find(|(_, (record, _))| matches!(record, Record::View(view) if is_wanted(view)));
        found.map(|(id, _)| id).ok_or_else(|| Obstacle::NoDefinition(format!("view {name}@v{version}")))
    }

    /// The loads and seals that the training set has read, also through collections, oldest first.
    fn inputs(&self) -> Result<Vec<(&Hash, &Record)>, Obstacle> {
        let (mut left, mut found) = (Vec::from_iter(&self.dataset.inputs), BTreeMap::new());
        while let Some(id) = left.pop() {
            let (record, committed) = self.contents.entry(id)?;
            if found.insert((committed, id), record).is_none()
                && let Record::Collection(collection) = record
            {
                left.extend(&collection.members);
            }
        }
        Ok(found.into_iter().map(|((_, id), record)| (id, record)).collect())
    }
}

impl RowTally {
    /// The version whose columns the certificate needs. The hash of rows that were written to a later version covers its new features, too.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Counts a row by its columns `__load`, `__commit_time` and `__withdrawn`.
    pub fn add(&mut self, load: Option<u64>, committed_us: i64, withdrawn_us: Option<i64>) {
        let is_kept = self.sees_withdrawn || withdrawn_us.is_none_or(|time| time > self.snapshot.0);
        let visible = u64::from(is_kept && committed_us <= self.snapshot.0);
        self.visible += visible;
        let count = match load {
            Some(load) => Some(self.loaded.entry(load).or_default()),
            None => self.pushed.range_mut(..=committed_us).next_back().map(|(_, count)| count),
        };
        if let Some(count) = count {
            *count = count.plus(Count { all: 1, visible });
        }
    }

    /// Compares the counts with the records.
    ///
    /// # Errors
    /// A load or seal has another number of rows, or the training set could see rows that belong to none.
    pub fn finish(self) -> Result<(), Obstacle> {
        let mut recorded_visible = 0;
        for Input { title, rows, origin } in self.inputs {
            let found = match origin {
                Origin::Load(load) => self.loaded.get(&load).copied().unwrap_or_default(),
                Origin::Pushes(first, end) => {
                    let within = self.pushed.range(first..).take_while(|(time, _)| **time < end);
                    within.fold(Count::default(), |sum, (_, count)| sum.plus(*count))
                }
            };
            if found.all != rows {
                return Err(Obstacle::RowsMissing { what: title, found: found.all, recorded: rows });
            }
            recorded_visible += found.visible;
        }
        if recorded_visible == self.visible { Ok(()) } else { Err(Obstacle::UnknownRows(self.view)) }
    }
}

impl Contents {
    /// Reads what [`crate::Bundle::encode`] writes. Also returns the id of the subject.
    fn decode(bytes: &[u8]) -> Result<(Hash, Self), decode::Error> {
        let (mut d, mut contents) = (Decoder::new(bytes), Self::default());
        d.map()?;
        // The version with its key, and the key of the subject.
        (0..3).try_for_each(|_| d.skip())?;
        let subject = Hash::from_bytes(d.bytes()?.try_into().map_err(decode::Error::message)?);
        // The checkpoint with its key, and the key of the items.
        (0..3).try_for_each(|_| d.skip())?;
        let mut first_records = 0;
        let mut table_times = BTreeMap::new();
        for _ in 0..d.array()?.unwrap_or_default() {
            d.array()?;
            let entry = Entry::decode(d.bytes()?).map_err(decode::Error::message)?;
            let record = Record::decode(d.bytes()?).map_err(decode::Error::message)?;
            let mut page_commitment = None;
            contents.places.insert(entry.record, entry.seq.saturating_sub(first_records));
            match &record {
                Record::Genesis(_) if entry.seq == first_records => first_records += 1,
                Record::Assertion(said) if said.predicate.as_str() == ROW_TABLE => {
                    page_commitment = said.value;
                    if table_times.insert(said.about, entry.commit_time) != Some(entry.commit_time) {
                        // Those of an earlier table.
                        contents.pages.retain(|(about, _)| *about != said.about);
                    }
                    contents.pages.push((said.about, None));
                }
                Record::Erasure(erasure) => {
                    *contents.erased_rows.entry(erasure.about).or_default() +=
                        erasure.rows.unwrap_or_default();
                }
                Record::Assertion(said)
                    if said.is_hash_of_rows() || said.predicate.as_str() == Assertion::CHANGED_ROWS =>
                {
                    contents.remaining.insert(said.about, (said.clone(), entry.commit_time));
                }
                _ => {}
            }
            contents.records.insert(entry.record, (record, entry.commit_time));
            for _ in 0..d.array()?.unwrap_or_default() {
                d.array()?;
                let salt: [u8; 32] = d.bytes()?.try_into().map_err(decode::Error::message)?;
                let text = SealedText::new(salt, d.bytes()?).map_err(decode::Error::message)?;
                contents.texts.insert(text.commitment());
                if page_commitment == Some(text.commitment())
                    && let Some((_, page)) = contents.pages.last_mut()
                {
                    *page = RowTablePage::read(text.text());
                }
            }
            for _ in 0..d.array()?.unwrap_or_default() {
                contents.definitions.insert(entry.record, d.bytes()?.to_vec());
            }
        }
        Ok((subject, contents))
    }

    fn entry(&self, id: &Hash) -> Result<(&Record, TimestampUs), Obstacle> {
        let found = self.records.get(id).map(|(record, committed)| (record, *committed));
        found.ok_or_else(|| unreadable(format!("record {id} is missing")))
    }

    fn record(&self, id: &Hash) -> Result<&Record, Obstacle> {
        Ok(self.entry(id)?.0)
    }

    fn view(&self, id: &Hash) -> Result<&View, Obstacle> {
        match self.record(id)? {
            Record::View(view) => Ok(view),
            _ => Err(unreadable(format!("record {id} is no view"))),
        }
    }

    /// The first version that shares the rows of a view version.
    fn history_since(&self, id: &Hash) -> Result<u32, Obstacle> {
        self.field(id, HISTORY_SINCE)?.u32().map_err(unreadable)
    }

    /// Returns a decoder that is at a field of the definition of a view.
    fn field(&self, id: &Hash, position: usize) -> Result<Decoder<'_>, Obstacle> {
        let View { name, version, .. } = self.view(id)?;
        let form = self.definitions.get(id);
        let form = form.ok_or_else(|| Obstacle::NoDefinition(format!("view {name}@v{version}")))?;
        // The first byte is the version of the form.
        let mut d = Decoder::new(form.get(1..).unwrap_or_default());
        d.array().map_err(unreadable)?;
        (0..position).try_for_each(|_| d.skip()).map_err(unreadable)?;
        Ok(d)
    }

    /// The number of rows that are left of a load or seal, if the row table of its history lists it.
    fn rows_in_table(
        &self,
        pages: &[Option<&RowTablePage>],
        id: &Hash,
        what: &str,
    ) -> Result<Option<u64>, Obstacle> {
        let Some(&place) = self.places.get(id) else { return Ok(None) };
        if pages.iter().flatten().any(|page| page.emptied.contains(place)) {
            return Ok(Some(0));
        }
        match pages.iter().flatten().find_map(|page| page.entry(place)) {
            Some(entry) if entry.origin == HashOrigin::Changed => Err(Obstacle::RestChanged(what.to_owned())),
            Some(entry) if entry.hash.is_none() => Err(Obstacle::RestUnhashed(what.to_owned())),
            entry => Ok(entry.map(|entry| entry.rows)),
        }
    }

    /// Checks that the rows which a load or seal has now have a hash. `recorded` is that of its record.
    fn check_hash_of_rows(&self, id: &Hash, recorded: Commitment, what: &str) -> Result<(), Obstacle> {
        let hashes = match self.remaining.get(id) {
            Some((said, _)) if said.is_hash_of_rows() => said.value.unwrap_or(recorded),
            Some((_, at)) => return Err(Obstacle::RowsChanged { what: what.to_owned(), at: *at }),
            None => recorded,
        };
        self.check_hashes(hashes, what).map_err(|obstacle| match obstacle {
            Obstacle::RowsErased { what, at } => Obstacle::Unhashed { what, at },
            other => other,
        })
    }

    fn check_hashes(&self, hashes: Commitment, what: &str) -> Result<(), Obstacle> {
        if self.texts.contains(&hashes) {
            return Ok(());
        }
        let erased = self.records.values().find_map(|(record, at)| match record {
            Record::Erasure(erasure) if erasure.texts.contains(&hashes) => Some((erasure.rows, *at)),
            _ => None,
        });
        let what = what.to_owned();
        Err(match erased {
            Some((Some(_), at)) => Obstacle::RowsErased { what, at },
            Some((None, at)) => Obstacle::HashesErased { what, at },
            None => Obstacle::HashesLost(what),
        })
    }
}

impl Count {
    fn plus(self, other: Self) -> Self {
        Self { all: self.all + other.all, visible: self.visible + other.visible }
    }
}

fn unreadable(cause: impl std::fmt::Display) -> Obstacle {
    Obstacle::Unreadable(cause.to_string())
}
