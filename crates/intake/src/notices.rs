//! Notices report what was changed or left out while foreign data was read.
//!
//! There is one for everything that is left out, converted or found under another name. No value changes without one.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, iter,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use lineate_types::{Notice, NoticeCode, Phrase, TimestampUs, limits, phrase};

use crate::{
    Error, Result,
    epoch::{EpochColumn, EpochUnit},
    text::Settled,
};

/// The most facts about how a file was read, and the most characters of a topic or a value.
const FACTS: usize = 64;
const FACT_CHARACTERS: usize = 200;
/// The notice about a column that a whole file of a source lacks.
pub(crate) const ABSENT_FROM_FILE: &str = "absent from a whole file";

/// The notices about one file or message. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Notices(Arc<Mutex<Noticed>>);

#[derive(Debug, Default)]
struct Noticed {
    /// By column, each message once.
    notices: BTreeMap<String, Vec<Notice>>,
    count: usize,
    /// Columns that were left out after [`limits::NOTICES`] notices.
    left_out: u64,
    /// The columns whose numbers are read as times.
    epochs: BTreeMap<String, EpochColumn>,
    /// What is settled for the columns of times.
    settled: BTreeMap<String, Settled>,
    /// For columns with paths: whether any row has had a value.
    paths: BTreeMap<String, bool>,
    /// How the data was read, for the lineage.
    facts: BTreeSet<(String, String)>,
    /// The time that the notice about such a column shows. All files of a load and all batches of a stream share it, so that they have the
    /// same notice, which is shown once.
    examples: Arc<Mutex<BTreeMap<(String, EpochUnit), TimestampUs>>>,
}

impl Notices {
    /// All notices so far, by column. They name this file, which may be empty.
    pub fn of_file(&self, file: &str) -> Vec<Notice> {
        let noticed = self.noticed();
        let notice =
            |code, column: &str, message: Phrase| Notice::new(code, message).in_file(file).in_column(column);
        let mut notices: Vec<Notice> =
            noticed.notices.values().flatten().map(|notice| notice.clone().in_file(file)).collect();
        for (column, has_value) in &noticed.paths {
            if !has_value && !file.is_empty() {
                notices.push(notice(NoticeCode::AbsentFromFile, column, ABSENT_FROM_FILE.into()));
            }
        }
        if noticed.left_out > 0 {
            notices.push(notice(
                NoticeCode::NoticesLeftOut,
                "",
                phrase!("there are further notices, about {} more columns or conversions", noticed.left_out),
            ));
        }
        notices
    }

    /// Adds a notice, unless it is there already.
    pub(crate) fn add(&self, code: NoticeCode, column: &str, message: impl Into<Phrase>) {
        self.insert(Notice::new(code, message).in_column(column));
    }

    fn insert(&self, notice: Notice) {
        let mut noticed = self.noticed();
        let known = noticed.notices.get(&notice.column);
        if known.is_some_and(|known| known.contains(&notice)) {
            return;
        }
        if noticed.count >= limits::NOTICES {
            noticed.left_out += 1;
            return;
        }
        noticed.count += 1;
        let of_column = noticed.notices.entry(notice.column.clone()).or_default();
        of_column.push(notice);
        of_column.sort_by_key(|notice| place_in_column(notice.code));
    }

    /// Notes that a row has a value at the path of a column, or lacks that path.
    pub(crate) fn note_path(&self, column: &str, has_value: bool) {
        *self.noticed().paths.entry(column.to_owned()).or_default() |= has_value;
    }

    /// Records how the data was read.
    pub(crate) fn record(&self, topic: &str, value: impl fmt::Display) {
        let short = |text: &str| text.chars().take(FACT_CHARACTERS).collect::<String>();
        let (fact, mut noticed) = ((short(topic), short(&value.to_string())), self.noticed());
        let has_room = noticed.facts.len() < FACTS || noticed.facts.contains(&fact);
        noticed.facts.insert(if has_room { fact } else { ("further".to_owned(), "not recorded".to_owned()) });
    }

    /// What was recorded: each topic once, with all its values.
    pub(crate) fn facts(&self) -> Vec<(String, String)> {
        let mut facts: Vec<(String, String)> = Vec::new();
        for (topic, value) in &self.noticed().facts {
            match facts.last_mut().filter(|(last, _)| last == topic) {
                Some((_, values)) => values.extend([", ", value]),
                None => facts.push((topic.clone(), value.clone())),
            }
        }
        facts
    }

    /// What the earlier rows of a column of times have settled.
    pub(crate) fn settled(&self, column: &str) -> Settled {
        self.noticed().settled.get(column).copied().unwrap_or_default()
    }

    /// Keeps it for the rows that follow.
    pub(crate) fn keep_settled(&self, column: &str, settled: Settled) {
        if settled != Settled::default() {
            self.noticed().settled.insert(column.to_owned(), settled);
        }
    }

    /// Notes that the values of a column were converted.
    pub(crate) fn converted(&self, column: &str, conversion: Conversion, wanted: impl fmt::Display) {
        self.add(NoticeCode::Converted, column, format_args!("{conversion} read as {wanted}"));
    }

    /// Returns empty notices for the next file of a load, or the next batch of a stream.
    pub(crate) fn anew(&self) -> Self {
        let examples = self.noticed().examples.clone();
        Self(Arc::new(Mutex::new(Noticed { examples, ..Noticed::default() })))
    }

    /// What is known about the numbers that stand for times in the earlier rows of a column.
    pub(crate) fn epoch_column(&self, column: &str) -> EpochColumn {
        self.noticed().epochs.get(column).copied().unwrap_or_default()
    }

    /// Keeps it for the rows that follow, and for [`Self::check_epochs`].
    pub(crate) fn keep_epoch_column(&self, column: &str, numbers: EpochColumn) {
        if numbers.first().is_some() {
            self.noticed().epochs.insert(column.to_owned(), numbers);
        }
    }

    /// Judges the columns whose numbers were read as times, after their last row, and notes what they became.
    ///
    /// # Errors
    /// The numbers of a column spell dates.
    pub(crate) fn check_epochs(&self) -> Result<()> {
        let epochs = self.noticed().epochs.clone();
        for (column, numbers) in epochs {
            numbers.check(&column).map_err(|why| Error::ColumnType { column: column.clone(), why })?;
            let Some((unit, first)) = numbers.first() else { continue };
            let examples = self.noticed().examples.clone();
            let mut examples = examples.lock().unwrap_or_else(PoisonError::into_inner);
            let example = examples.entry((column.clone(), unit)).or_insert(first).to_string();
            drop(examples);
            let day = example.split('T').next().unwrap_or_default();
            let message = format!("{unit} since 1970 read as timestamp, such as {day}");
            self.insert(Notice::new(NoticeCode::Converted, message).in_column(&column).with_cause(day));
        }
        Ok(())
    }

    /// Returns the same batches, and then the error of [`Self::check_epochs`], if there is one.
    pub(crate) fn checked<T, B: Iterator<Item = Result<T>>>(
        &self,
        batches: B,
    ) -> impl Iterator<Item = Result<T>> + use<T, B> {
        let notices = self.clone();
        batches.chain(iter::once(()).filter_map(move |()| notices.check_epochs().err().map(Err)))
    }

    fn noticed(&self) -> MutexGuard<'_, Noticed> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The notices of a column follow the reading: what was left out, under which name it was found, how it was read, and what it lacks.
fn place_in_column(code: NoticeCode) -> u8 {
    match code {
        NoticeCode::ColumnIgnored | NoticeCode::PartIgnored => 0,
        NoticeCode::ColumnRenamed => 1,
        code if code.is_absence() || code == NoticeCode::NoRows => 3,
        _ => 2,
    }
}

/// A conversion to another kind of type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Conversion {
    /// Integers for floats or decimals.
    Integers,
    /// Floats for integers.
    WholeFloats,
    /// Floats for decimals.
    Floats,
    /// Numbers and booleans for JSON.
    Scalars,
    /// Decimals for integers or floats.
    Decimals,
    /// Dates for times.
    Dates,
    /// Times without a zone for times in UTC.
    NaiveTimes,
    /// Times for dates.
    Midnights,
    /// Text for times, dates or decimals.
    Text,
    /// Whole numbers in text for the nearest floats.
    Rounded,
}

impl fmt::Display for Conversion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Integers => f.write_str("whole numbers"),
            Self::WholeFloats => f.write_str("floats without a fraction"),
            Self::Floats => f.write_str("floats"),
            Self::Scalars => f.write_str("numbers or booleans"),
            Self::Decimals => f.write_str("decimals"),
            Self::Dates => f.write_str("dates at 00:00 UTC"),
            Self::NaiveTimes => f.write_str("times without a zone"),
            Self::Midnights => f.write_str("times at 00:00"),
            Self::Text => f.write_str("text"),
            Self::Rounded => f.write_str("whole numbers with too many digits rounded and"),
        }
    }
}
