//! Finds totals and notes at the end of a CSV file, after reading it has failed, to name the option that leaves them out.
//!
//! They are never left out without it, since a row can look like one.

use super::{csv::CsvRecords, field::NULL_ADVICE};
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
const OPTION: &str = "--skip-footer";
/// The most rows of a footer that is found.
const MOST_ROWS: u32 = 20;
/// The most files in which one is looked for.
const MOST_FILES: usize = 3;

/// Adds the advice to an error about a line, if that is in a footer.
pub(super) fn advised(error: Error, file: &ForeignFile, dialect: &Dialect) -> Error {
    let add = |why: &str, place: &str| {
        let line = place.strip_prefix("line ")?.split(' ').next()?.parse().ok()?;
        (!why.contains(OPTION)).then_some(())?;
        Some(format!("{}; {}", why.trim_end_matches(NULL_ADVICE), footer_advice(file, dialect, line)?))
    };
    match error {
        Error::Value { place, column, why } => {
            Error::Value { why: add(&why, &place).unwrap_or(why), place, column }
        }
        Error::Format(why) => Error::Format(add(&why, &why).unwrap_or(why)),
        other => other,
    }
}

/// Adds the advice to an error about whole columns, if one of the first files has a footer within so many lines.
pub(crate) fn with_footer_advice(
    error: Error,
    files: &[ForeignFile],
    dialect: &Dialect,
    lines: u64,
) -> Error {
    let Error::Invalid(why) = error else { return error };
    let of_file = |file: &ForeignFile| {
        Some(format!("{why}; in {}, {}", file.name(), footer_advice(file, dialect, lines)?))
    };
    Error::Invalid(files.iter().take(MOST_FILES).find_map(of_file).unwrap_or(why))
}

/// Says how to leave out the footer of a file, if it has one that begins by this line.
fn footer_advice(file: &ForeignFile, dialect: &Dialect, last_line: u64) -> Option<String> {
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
    Some(format!("if the table ends before the total or note in line {first}, say `{OPTION} {rows}`"))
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
