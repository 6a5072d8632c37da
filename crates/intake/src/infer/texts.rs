//! The columns of text files, and those in the names of directories. The values of all files count together.

use lineate_types::{DataType, FileOptions, Phrase, phrase};

use super::{
    columns::{Column, Found, KEY_TEXT_BYTES, check_count},
    embeddings::Lists,
    midnights::Midnights,
    progress::Pass,
};
use crate::{
    Error, ForeignFile, Result,
    conversion_error::excerpt,
    dialect::Dialect,
    names::is_row_index,
    spelled,
    survey::{Shown, Survey},
    text::{Cell, Cells, Context, Doubt, Place, TextGuess, are_names, is_total},
};

/// What the texts of a column have shown.
#[derive(Debug, Clone)]
pub(super) struct Text {
    guess: TextGuess,
    values: u64,
    /// The further rows of partitions whose value is a word for null.
    repeated_words: u64,
    /// The first row without a value.
    first_gap: Option<String>,
    /// What separates the fields of its last CSV file.
    separator: Option<u8>,
    lists: Lists,
    midnights: Midnights,
    /// How many values are words for true.
    trues: u64,
    /// The last value, if it is short text.
    last: String,
}

/// What the files have in common, for the definition.
#[derive(Debug, Default)]
pub(super) struct Spellings {
    separator: Shown<u8>,
    order: Shown<lineate_types::DateOrder>,
    mark: Shown<lineate_types::DecimalMark>,
    has_points: bool,
    pub(super) warnings: Vec<Phrase>,
}

impl Spellings {
    /// The options that read all files as they were read here.
    pub(super) fn options(&self) -> FileOptions {
        FileOptions {
            separator: self.separator.only().filter(|separator| *separator != b',').map(char::from),
            date_order: self.order.only(),
            decimal_mark: self
                .mark
                .only()
                .filter(|mark| *mark == lineate_types::DecimalMark::Point || !self.has_points),
            ..FileOptions::default()
        }
    }
}

impl Text {
    pub(super) fn new(dialect: &Dialect) -> Self {
        Self {
            guess: TextGuess::new(dialect),
            values: 0,
            repeated_words: 0,
            first_gap: None,
            separator: None,
            lists: Lists::default(),
            midnights: Midnights::default(),
            trues: 0,
            last: String::new(),
        }
    }

    /// Adds a cell. Returns whether it has a value.
    pub(super) fn see(&mut self, cell: Cell<'_>, dialect: &Dialect) -> bool {
        let has_value = self.guess.see(cell, dialect);
        self.values += u64::from(has_value);
        // A load reads no word in quotes as a missing vector.
        let is_word = match cell {
            Cell::Field { text, is_quoted } => is_quoted && !text.is_empty(),
            Cell::Json(raw) => raw.get() != "null",
            Cell::Number(_) => false,
        };
        if has_value || is_word {
            self.lists.see_cell(cell);
        }
        if has_value {
            let text = match cell {
                Cell::Field { text, .. } | Cell::Number(text) => text.trim(),
                Cell::Json(raw) => raw.get().trim_matches('"'),
            };
            self.midnights.see_text(text, dialect);
            self.trues +=
                u64::from(["true", "t", "yes", "y", "1"].iter().any(|word| text.eq_ignore_ascii_case(word)));
            self.last.clear();
            self.last.push_str(if text.len() <= KEY_TEXT_BYTES { text } else { "" });
        }
        has_value
    }

    /// Adds the value of a partition that has so many rows.
    pub(super) fn see_repeated(&mut self, text: &str, rows: u64, dialect: &Dialect) {
        let words = self.guess.types.null_words();
        let has_value = self.guess.see(Cell::Field { text, is_quoted: false }, dialect);
        self.values += rows * u64::from(has_value);
        self.repeated_words += (rows - 1) * (self.guess.types.null_words() - words);
    }

    /// The column with these values. Its nulls are not counted.
    ///
    /// # Errors
    /// Its points may separate thousands.
    pub(super) fn into_column(
        mut self,
        name: &str,
        dialect: &Dialect,
        survey: &Survey,
        found: &mut Spellings,
    ) -> Result<Column> {
        self.guess.types.settle(survey, name, self.separator);
        let Self { guess, values, repeated_words, first_gap, separator, lists, midnights, trues, last } =
            self;
        let mut column = Column::new(name);
        column.found = guess.data_type().map_or(Found::NoValues, Found::Type);
        let context =
            separator.filter(|_| column.is_type(&DataType::Float64) && dialect.stated.decimal_mark.is_none());
        let context = context.map(|separator| Context { separator, is_integer: false });
        if let Some(Doubt::Refusal(why)) = context.and_then(|context| guess.points()?.doubt(context)) {
            return Err(Error::ColumnType { column: column.name, why });
        }
        let is_text = column.is_type(&DataType::String) || column.is_type(&DataType::Json);
        column.values = values + if is_text { guess.types.null_words() + repeated_words } else { 0 };
        column.first_gap = first_gap;
        column.lists = lists;
        column.midnights = midnights;
        column.trues = trues;
        column.total = Some(last).filter(|last| is_total(last));
        column.is_short = guess.longest() <= KEY_TEXT_BYTES;
        column.digit_dates = guess.digit_dates();
        column.has_naive_times = guess.has_naive_times() && dialect.zone.is_none();
        column.is_serial = guess.is_serial();
        if column.is_serial && dialect.has_serial_dates() {
            column.has_naive_times = dialect.zone.is_none();
            if super::names::time_score(name) > 0 {
                let has_days = column.is_type(&DataType::Int64);
                column.found = Found::Type(if has_days { DataType::Date } else { DataType::Timestamp });
            }
        }
        column.is_time_of_day = guess.is_time_of_day();
        column.is_epoch =
            guess.is_epoch() && !column.is_type(&DataType::Timestamp) && !column.is_type(&DataType::Date);
        column.is_foreign_date = guess.is_foreign_date();
        column.not_a_number = guess.types.not_a_number().map(str::to_owned);
        column.doubt = guess.doubt();
        column.is_index = is_row_index(name);
        let (order, mark) = guess.spelling();
        found.order.see(order);
        found.mark.see(mark.filter(|_| separator.is_some()));
        found.has_points |= separator.is_some() && guess.has_points();
        Ok(column)
    }
}

/// Reads the first rows of a text file. `text_of` returns the position in `texts` of each of its columns. Returns its names and its rows.
///
/// # Errors
/// The file is not valid in its format, has no header, or has too many columns.
pub(super) fn read(
    (file, dialect): (&ForeignFile, &Dialect),
    most_rows: usize,
    (texts, found): (&mut Vec<Text>, &mut Spellings),
    mut text_of: impl FnMut(&[String], &mut Vec<Text>) -> Vec<usize>,
    pass: &mut Pass<'_>,
) -> Result<(Vec<String>, u64)> {
    let mut cells = Cells::open(&file.without_progress(), dialect)?;
    // The names of new fields are known when their row ends. So such a file is read again, with all of them.
    for _ in 0..if cells.is_json() { most_rows } else { 0 } {
        if cells.next(|_, _| {})?.is_none() {
            break;
        }
        check_count(cells.names().len())?;
    }
    let (names, layout) = (cells.names().to_vec(), cells.layout());
    check_count(names.len())?;
    if let Some(layout) = layout {
        check_header(&names, layout.above + 1)?;
        found.separator.see(Some(layout.separator));
        let warning = phrase!(
            "the header is in line {}; the title or comments above it are left out",
            layout.above + 1
        );
        if layout.has_title && !found.warnings.contains(&warning) {
            found.warnings.push(warning);
        }
    }
    let positions = text_of(&names, texts);
    let (mut cells, mut rows, mut gaps) = (Cells::open(file, dialect)?, 0, Vec::new());
    while rows < most_rows as u64 {
        let see = |at: usize, cell: Cell<'_>| {
            let Some((position, text)) = positions.get(at).and_then(|at| Some((*at, texts.get_mut(*at)?)))
            else {
                return;
            };
            text.separator = layout.map(|layout| layout.separator).or(text.separator);
            if !text.see(cell, dialect) && text.first_gap.is_none() {
                gaps.push(position);
            }
        };
        let Some(place): Option<Place> = cells.next(see)? else { break };
        for position in gaps.drain(..) {
            texts
                .get_mut(position)
                .into_iter()
                .for_each(|text| text.first_gap = Some(format!("{place} of {}", file.name())));
        }
        rows += 1;
        pass.add_row(file);
    }
    Ok((names, rows))
}

/// Refuses a first line that is a row. Its values would become the names of the columns.
fn check_header(names: &[String], line: u64) -> Result<()> {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let is_named = |name: &&str| super::names::time_score(name) > 0 && !spelled::is_value(name);
    let is_time = |name: &&str| spelled::times::Readings::of(name).is_some();
    if are_names(&names) || names.iter().any(is_named) || !names.iter().any(is_time) {
        return Ok(());
    }
    Err(Error::Format(phrase!(
        "line {line} is taken for the header, but it has values: {}; add a line with the names of the columns above it",
        excerpt(&names.join(","))
    )))
}
