//! Proposes a view for data that has none yet: its columns, its keys and times, and a time to live.
//!
//! The first pass over the data finds types (`columns`). The second reads it as rows of a view whose keys are all columns
//! that could be one, and counts how often they occur (`rows`). Names and counts decide which of them are keys (`keys`), and
//! whether the rows are raw events (`events`) or versions (`history`).
//! Only the first rows of each file are read, and fewer if there are many files.

mod columns;
mod embeddings;
mod events;
mod history;
mod keys;
mod midnights;
mod names;
mod progress;
mod roles;
mod rows;
mod texts;

use std::{collections::BTreeSet, sync::Arc};

use lineate_types::{DataType, DurationUs, FileOptions, Name, Period, Phrase, limits, phrase};

use crate::{
    Error, ForeignFile, Result,
    date_and_time::DateAndTime,
    dialect::Dialect,
    partitions::Partition,
    survey::{Load, Matched, Survey},
    text::with_footer_advice,
};
use columns::{Column, Columns, Found};
use events::Identity;
use history::History;
pub use names::{is_point_in_time, stem};
pub use progress::InferProgress;
use progress::Pass;

/// The number of rows to read in each pass. They are divided equally among the files.
const ROWS: usize = 500_000;
/// The minimum number of rows to read of a file.
const ROWS_PER_FILE: usize = 1_000;

/// What the caller knows about the data. Columns are named as in the data.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Known {
    /// The keys; empty if they are to be found.
    pub keys: Vec<String>,
    /// The event time, if it is known.
    pub event_time: Option<String>,
    /// What a model predicts. It becomes neither a key nor a feature.
    pub label: Option<String>,
}

/// A view that the data fits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inferred {
    /// The columns, in file order. In a table without times, none is the event time.
    pub columns: Vec<InferredColumn>,
    /// Whether some times of the view have no zone.
    pub has_naive_times: bool,
    /// Whether the event times have no zone, and are not dates. Then they may be local times.
    pub may_be_local: bool,
    /// The period that begins at each event time. `None` if there is none, or if rows say when they were known.
    pub period: Option<Period>,
    /// The proposed time to live; `None` if no key has two rows, and for a history table.
    pub ttl: Option<InferredTtl>,
    /// Rows that were read.
    pub rows: u64,
    /// Whether there are more rows.
    pub is_partial: bool,
    /// Different keys among the rows.
    pub entities: u64,
}

/// What was found out about the files beside the view.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// The options that were stated, and those that the files have shown.
    pub options: FileOptions,
    /// What the user should know, beside [`InferredColumn::not_a_number`].
    pub warnings: Vec<Phrase>,
    /// What tells the rows apart, if they are raw events.
    pub identity: Option<InferredIdentity>,
    /// Whether the rows are versions, each of which is valid until the next one.
    pub is_history: bool,
    /// Whether the event times begin local days, although the options have no zone.
    pub lacks_zone_of_days: bool,
}

/// What tells apart the events with the same keys and time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InferredIdentity {
    /// These features.
    Features(Vec<Name>),
    /// Nothing does, so each row is an event.
    Row,
}

/// One column of the data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InferredColumn {
    /// Its name in the data.
    pub source: String,
    /// Its name in the view.
    pub name: Name,
    /// What it is in the view.
    pub role: Role,
    /// Rows without a value.
    pub nulls: u64,
    /// The first value that is not a number, if the column is text although most of its values are numbers.
    pub not_a_number: Option<String>,
}

/// Why columns are left out that no caller expects as features.
const INDEX: &str = "the index of a data frame";
const LABEL: &str = "the label, from which no model may learn";
const TIME_OF_DAY: &str = "the time of day, which is joined with its date";

impl InferredColumn {
    /// Why it is left out, unless it is the label, the index of a data frame, or a part of a time.
    pub fn why_missing(&self) -> Option<&str> {
        let Role::LeftOut(why) = &self.role else { return None };
        Some(why.as_str()).filter(|why| ![INDEX, LABEL, TIME_OF_DAY].contains(why))
    }
}

/// What a column is in a view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    /// A key.
    Key(DataType),
    /// The event time.
    EventTime,
    /// The created time.
    CreatedTime,
    /// A feature.
    Feature(DataType),
    /// It is left out, for this reason.
    LeftOut(String),
}

/// A time to live, and where it comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InferredTtl {
    /// The time to live.
    pub ttl: DurationUs,
    /// The usual time between two rows of a key.
    pub usual_gap: DurationUs,
}

/// Finds a view for the rows of files. Calls `on_progress` while it reads them.
///
/// The names of directories such as `city=Berlin/` are columns if they differ among the files, or if the view needs them.
///
/// # Errors
/// The options are invalid, a file cannot be read, the files have different columns, or no column can be a key or the event time.
pub fn infer(
    files: &[ForeignFile],
    known: &Known,
    options: &FileOptions,
    on_progress: &dyn Fn(InferProgress),
) -> Result<(Inferred, Findings)> {
    infer_view(files, (known, Lacking::Unknown), options, on_progress)
}

/// Like [`infer`], for rows that are all about one thing.
///
/// # Errors
/// The same, except those about keys.
pub fn infer_without_keys(
    files: &[ForeignFile],
    known: &Known,
    options: &FileOptions,
    on_progress: &dyn Fn(InferProgress),
) -> Result<(Inferred, Findings)> {
    infer_view(files, (known, Lacking::Keys), options, on_progress)
}

/// Like [`infer`], for a table with one row for each key, in which no column says when a row happened.
///
/// # Errors
/// The same, or a key has several rows.
pub fn infer_without_times(
    files: &[ForeignFile],
    known: &Known,
    options: &FileOptions,
    on_progress: &dyn Fn(InferProgress),
) -> Result<(Inferred, Findings)> {
    infer_view(files, (known, Lacking::Times), options, on_progress)
}

/// What the caller says that the table does not have.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lacking {
    Unknown,
    Keys,
    Times,
}

fn infer_view(
    files: &[ForeignFile],
    known: (&Known, Lacking),
    options: &FileOptions,
    on_progress: &dyn Fn(InferProgress),
) -> Result<(Inferred, Findings)> {
    let dialect = Dialect::default().stating(options.clone());
    dialect.check()?;
    let all: BTreeSet<String> =
        files.iter().flat_map(Partition::all_of).map(|partition| partition.name).collect();
    let (all, varying) = (Vec::from_iter(all), Partition::varying(files));
    let (inferred, mut findings) =
        infer_partitioned(files, known, &dialect, &varying, on_progress).or_else(|error| {
            let with_all =
                (all != varying).then(|| infer_partitioned(files, known, &dialect, &all, on_progress));
            with_all
                .and_then(Result::ok)
                .ok_or_else(|| with_footer_advice(error, files, &dialect, ROWS as u64))
        })?;
    let is_column =
        |name: &&String| inferred.columns.iter().any(|column| column.source.eq_ignore_ascii_case(name));
    findings.warnings.extend(all.iter().filter(|name| !is_column(name)).map(|name| {
        phrase!("the path has `{name}=` with the same value for all files, so it is left out; if the view has a feature `{name}`, loads take it from there")
    }));
    Ok((inferred, findings))
}

fn infer_partitioned(
    files: &[ForeignFile],
    (known, lacking): (&Known, Lacking),
    dialect: &Dialect,
    partitions: &[String],
    on_progress: &dyn Fn(InferProgress),
) -> Result<(Inferred, Findings)> {
    let matcher = |names: &[String]| {
        names.iter().map(|name| Some(Matched { column: name.clone(), is_text: false })).collect()
    };
    let survey = Survey::new(None, Load::of(files), dialect, Arc::new(matcher));
    let mut columns = Columns::new(dialect, &survey, partitions);
    let most_rows = (ROWS / files.len().max(1)).max(ROWS_PER_FILE);
    let mut types = Pass::new("finding types", files.len(), most_rows, on_progress);
    for file in files {
        file.naming(|| columns.look_at(file, most_rows, &mut types))?;
        types.end_file();
    }
    let (mut columns, spellings) = columns.finish()?;
    let options = dialect.stated.clone().or(&spellings.options());
    if columns.iter().all(|column| column.values == 0) {
        return Err(Error::NoDefinition("there are no rows to find a definition for".into()));
    }
    if let Some(label) = &known.label {
        let at = position(&columns, label)?;
        if known.keys.contains(label) || known.event_time.as_ref() == Some(label) {
            return Err(Error::NoDefinition(phrase!(
                "`{label}` is the label, so it is neither a key nor the time"
            )));
        }
        if let Some(column) = columns.get_mut(at) {
            column.leave_out(LABEL);
        }
    }
    let sources: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
    let (names, both) = (names::of_columns(sources.iter().copied()), DateAndTime::among(&sources, dialect));
    if let Some(time) = both.and_then(|both| columns.get_mut(both.time?)) {
        (time.found, time.is_foreign_date) = (Found::LeftOut(TIME_OF_DAY.into()), false);
    }
    let count_in = |columns: &[Column], candidates: &roles::Candidates| {
        let mut keys = Pass::new("finding keys", files.len(), most_rows, on_progress);
        rows::count((files, &options), columns, &names, candidates, most_rows, &mut keys)
    };
    let has_keys = lacking != Lacking::Keys;
    let history = match lacking {
        Lacking::Times => None,
        _ => History::find(&columns, known, has_keys, |candidates| count_in(&columns, candidates)),
    };
    if let Some(history) = &history {
        history.leave_out(&mut columns);
    }
    let count = |candidates: &roles::Candidates| count_in(&columns, candidates);
    // The time can be in the name of a directory that is not a column yet.
    let is_complete = files.iter().flat_map(Partition::all_of).all(|part| partitions.contains(&part.name));
    let timeless = match lacking {
        Lacking::Times => Some(without_times(&columns, known, &count)?.ok_or_else(roles::no_unique_key)?),
        Lacking::Unknown if is_complete && known.event_time.is_none() && !roles::may_have_time(&columns) => {
            without_times(&columns, known, &count)?
        }
        _ => None,
    };
    let (counted, chosen) = if let Some(found) = timeless {
        found
    } else {
        let start = history.as_ref().map(|history| history.start);
        let candidates = roles::candidates(&columns, known, has_keys, start)?;
        if known.event_time.is_none()
            && dialect.stated.date_and_time.is_none()
            && let Some((date, time)) =
                candidates.event_time.and_then(|at| roles::date_and_time(&columns, at))
            && !partitions.iter().any(|partition| partition == date || partition == time)
        {
            let mut stated = dialect.stated.clone();
            stated.date_and_time = Some(format!("{date},{time}"));
            let joining = dialect.stating(stated);
            if joining.check().is_ok() && !date.contains(',') {
                return infer_partitioned(files, (known, lacking), &joining, partitions, on_progress);
            }
        }
        let counted = count(&candidates)?;
        let chosen = roles::choose(&columns, &candidates, &counted, known)?;
        (counted, chosen)
    };
    let gaps = counted.gaps(&chosen.keys);
    let ttl = rows::time_to_live(&gaps).filter(|_| history.is_none());
    let entities = counted.complete_keys(&chosen.keys);
    let identity = chosen.identity.as_ref().map(|identity| match identity {
        Identity::Columns(ids) => {
            InferredIdentity::Features(ids.iter().filter_map(|at| names.get(*at)).cloned().collect())
        }
        Identity::Row => InferredIdentity::Row,
    });
    let inferred = columns.iter().zip(names).enumerate();
    let inferred = inferred.map(|(position, (column, name))| InferredColumn {
        source: column.name.clone(),
        name,
        role: match &column.found {
            _ if Some(position) == chosen.event_time => Role::EventTime,
            _ if Some(position) == chosen.created_time => Role::CreatedTime,
            Found::Type(data_type) if chosen.keys.contains(&position) => Role::Key(key_type(data_type)),
            _ if column.is_index => Role::LeftOut(INDEX.into()),
            Found::Type(data_type) => Role::Feature(data_type.clone()),
            Found::NoValues => Role::LeftOut("has no values".into()),
            Found::LeftOut(why) => Role::LeftOut(why.clone()),
        },
        nulls: column.nulls,
        not_a_number: column.not_a_number.clone(),
    });
    let inferred: Vec<InferredColumn> = inferred.collect();
    if inferred.iter().filter(|column| matches!(column.role, Role::Feature(_))).count()
        > limits::FEATURES_PER_VIEW
    {
        return Err(columns::too_many_features());
    }
    let is_time = |column: &InferredColumn| {
        matches!(
            column.role,
            Role::EventTime
                | Role::CreatedTime
                | Role::Key(DataType::Timestamp)
                | Role::Feature(DataType::Timestamp)
        )
    };
    let mut times = columns.iter().zip(&inferred).filter(|(_, inferred)| is_time(inferred));
    let is_naive =
        chosen.event_time.and_then(|at| columns.get(at)).is_some_and(|column| column.has_naive_times);
    let is_text = |(_, inferred): &(&Column, &InferredColumn)| matches!(&inferred.role, Role::Key(of) | Role::Feature(of) if *of == DataType::String);
    let doubts = columns.iter().zip(&inferred).filter(is_text).filter_map(|(column, _)| {
        let doubt = column.doubt.as_ref().filter(|_| column.not_a_number.is_none())?;
        Some(phrase!("column {} is text: {doubt}", crate::conversion_error::excerpt(&column.name); doubt = doubt))
    });
    let about_time = match &history {
        Some(history) => history.warning(&columns).map(Phrase::from),
        None => roles::other_times(&columns, &chosen).filter(|_| known.event_time.is_none()),
    };
    let total_row = roles::total_row(&columns, &chosen).filter(|_| !counted.is_partial);
    let findings = Findings {
        lacks_zone_of_days: options.time_zone.is_none() && counted.have_local_days(),
        options,
        warnings: spellings.warnings.into_iter().chain(doubts).chain(about_time).chain(total_row).collect(),
        identity,
        is_history: history.is_some(),
    };
    let inferred = Inferred {
        has_naive_times: times.any(|(column, _)| column.has_naive_times),
        may_be_local: is_naive && counted.have_time_of_day(),
        columns: inferred,
        period: counted.period().filter(|_| chosen.created_time.is_none()),
        ttl,
        rows: counted.rows() as u64,
        is_partial: counted.is_partial,
        entities,
    };
    Ok((inferred, findings))
}

/// Chooses the keys of a table that has no times. Returns `None` unless it has one row for each key.
///
/// # Errors
/// The files cannot be read, or only the values of a column suggest that it is the key.
fn without_times(
    columns: &[Column],
    known: &Known,
    count: &dyn Fn(&roles::Candidates) -> Result<rows::Counted>,
) -> Result<Option<(rows::Counted, roles::Chosen)>> {
    let Some(candidates) = roles::timeless_candidates(columns, known)? else { return Ok(None) };
    let best = candidates.keys.first().and_then(|at| columns.get(*at));
    if let Some(column) = best.filter(|column| known.keys.is_empty() && !names::is_key(&column.name)) {
        let is_distinct = count(&candidates).is_ok_and(|counted| counted.repeated(&candidates.keys) == 0);
        return if is_distinct { Err(roles::unconfirmed_key(&column.name)) } else { Ok(None) };
    }
    let counted = count(&candidates)?;
    let chosen = roles::choose(columns, &candidates, &counted, known).ok();
    Ok(chosen.filter(|chosen| counted.repeated(&chosen.keys) == 0).map(|chosen| (counted, chosen)))
}

/// Returns the type of a key column, given the type of its values. Floats, and decimals without a fraction, become integers.
fn key_type(data_type: &DataType) -> DataType {
    match data_type {
        DataType::Int32 | DataType::Float32 | DataType::Float64 | DataType::Decimal { scale: 0, .. } => {
            DataType::Int64
        }
        other => other.clone(),
    }
}

/// The position of a column that the caller names.
fn position(columns: &[Column], name: &str) -> Result<usize> {
    let found = columns.iter().position(|column| column.name == name);
    found.ok_or_else(|| {
        let present: BTreeSet<&str> = columns.iter().map(|column| column.name.as_str()).collect();
        Error::UnknownColumn {
            column: name.to_owned(),
            owner: "the data".to_owned(),
            hint: crate::conversion_error::hint(name, present).into(),
        }
    })
}
