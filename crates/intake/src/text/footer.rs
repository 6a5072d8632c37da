//! Finds totals and notes at the end of a CSV file, after reading it has failed, to name the option that leaves them out.
//!
//! They are never left out without it, since a row can look like one.

use lineate_types::{Action, HasKind, Phrase, phrase};

use super::{csv::CsvRecords, field::null_advice};
use crate::{
    Error, FileFormat, ForeignFile, Notices,
    dialect::Dialect,
    spelled::{self, money::Amount, times},
};

/// What a row of totals begins with.
const TOTALS: [&str; 24] = [
    "total",
    "totals",
    "grand",
    "subtotal",
    "sum",
    "average",
    "mean",
    "summe",
    "gesamt",
    "gesamtsumme",
    "gesamtergebnis",
    "ergebnis",
    "totaal",
    "totale",
    "totalt",
    "totaux",
    "suma",
    "summa",
    "soma",
    "razem",
    "celkem",
    "итого",
    "合計",
    "合计",
];
/// The most rows of a footer that is found.
const MOST_ROWS: u32 = 20;
/// The most files in which one is looked for.
const MOST_FILES: usize = 3;

/// Adds the advice to an error about a line, if that is in a footer. `last_read` is the line at which the reader has stopped.
pub(super) fn advised(error: Error, last_read: u64, file: &ForeignFile, dialect: &Dialect) -> Error {
    if let Error::NotOfType { expected, cause } = error {
        return Error::NotOfType { expected, cause: Box::new(advised(*cause, last_read, file, dialect)) };
    }

    // An error can pass here twice on its way out.
    let has_advice = error.actions().iter().any(|action| action.name() == Action::skip_footer(0).name());
    let advice = match &error {
        _ if has_advice => None,
        // Values are checked a batch at a time, so the reader may be further on.
        Error::Value { line, .. } | Error::NullValue { line, .. } => {
            line.and_then(|line| footer_advice(file, dialect, line))
        }
        Error::Format(_) | Error::Row { .. } | Error::UnfitRow { .. } => {
            footer_advice(file, dialect, last_read)
        }
        _ => None,
    };
    let Some(advice) = advice else { return error };
    match error {
        Error::Value { place, line, column, why } => {
            // The word for a total stands for no missing value.
            let why =
                Phrase::with_actions(why.trim_end_matches(null_advice().as_str()), why.actions().to_vec());
            Error::Value { place, line, column, why: Phrase::join([why, advice], "; ") }
        }
        Error::NullValue { place, line, column, hint } => {
            Error::NullValue { place, line, column, hint: Phrase::join([hint, advice], "; ") }
        }
        other => Error::Format(Phrase::join([other.phrase(), advice], "; ")),
    }
}

/// Adds the advice to an error about whole columns, if one of the first files has a footer within so many lines.
pub(crate) fn with_footer_advice(
    mut error: Error,
    files: &[ForeignFile],
    dialect: &Dialect,
    lines: u64,
) -> Error {
    let (Error::NoDefinition(why) | Error::NoTime(why)) = &mut error else { return error };
    let of_file = |file: &ForeignFile| {
        let advice = footer_advice(file, dialect, lines)?;
        Some(phrase!("; in {}, {advice}", file.name(); advice = advice))
    };
    why.push(files.iter().take(MOST_FILES).find_map(of_file).unwrap_or_default());
    error
}

/// Says how to leave out the footer of a file, if it has one that begins by this line.
fn footer_advice(file: &ForeignFile, dialect: &Dialect, last_line: u64) -> Option<Phrase> {
    (file.format().ok()? == FileFormat::Csv).then_some(())?;
    let mut dialect = dialect.for_looking();
    dialect.stated.skip_footer = None;
    let csv = CsvRecords::open(&file.without_progress(), &dialect, &Notices::default()).ok()?;
    let (width, mut records, mut footer) = (csv.header().len(), csv.into_records(), None::<(u64, u32)>);
    while records.advance().ok()? {
        let record = records.current().ok()?;
        let fields: Vec<&str> = record.fields().map(|(text, _)| text.trim()).collect();
        let is_empty = fields.iter().all(|field| field.is_empty());
        footer = match footer {
            Some((first, rows)) if rows < MOST_ROWS && (is_empty || is_footer(&fields, width)) => {
                Some((first, rows + 1))
            }
            _ if record.line > last_line => return None,
            _ => (!is_empty && is_footer(&fields, width)).then_some((record.line, 1)),
        };
    }
    let (first, rows) = footer?;
    Some(phrase!(
        "if the table ends before the total or note in line {first}, say {skip_footer}";
        skip_footer = Action::skip_footer(rows)
    ))
}

/// Whether a text has only words for a total, as `Grand Total:` does and `Total Recall` does not.
pub(crate) fn is_total(text: &str) -> bool {
    let mut words = text.trim_end_matches(':').split_whitespace().peekable();
    words.peek().is_some() && words.all(|word| TOTALS.contains(&word.to_lowercase().as_str()))
}

/// Whether a row that is not empty has a word for a total, only a few numbers, or only a sentence. It has no time.
fn is_footer(fields: &[&str], width: usize) -> bool {
    let filled: Vec<&str> = fields.iter().copied().filter(|field| !field.is_empty()).collect();
    let first = filled.first().copied().unwrap_or_default();
    let word = first.split(|next: char| !next.is_alphabetic()).next().unwrap_or_default();
    let is_number = |field: &&str| spelled::is_value(field) || Amount::of(field).is_some();
    let is_total = TOTALS.contains(&word.to_lowercase().as_str())
        || fields.first() == Some(&"") && 2 * filled.len() <= width && filled.iter().all(is_number);
    let is_note = width > 1 && filled.len() == 1 && first.contains(' ');
    (is_total || is_note) && filled.iter().all(|field| times::Readings::of(field).is_none())
}
