//! Finds the layout of a CSV file from its first lines: where the header is, what separates fields, and whether spaces pad them.
//!
//! The header is the first line, unless a later one has names and is followed by values, and no line above it can be part of that table:
//! each is a comment, has another number of fields, or ends with empty ones as the title of a spreadsheet does. The search ends at the
//! first line that looks like a row, so no row is taken for a title.

use lineate_types::{FileOptions, Phrase, phrase};

use super::Lines;
use crate::{
    Result,
    files::{NEVER_CALCULATED, SHEET_UNCALCULATED},
    spelled::{self, numbers, times, words},
};

/// What may separate fields. Of those that occur equally often in the header, the first one does.
const SEPARATORS: [u8; 4] = *b",;\t|";
/// A first line that names the separator, as Excel writes and reads it.
const NAMED_SEPARATOR: &str = "sep=";
/// The most lines, and bytes of them, in which the header is looked for.
const MOST_LINES: usize = 200;
const MOST_BYTES: usize = 1024 * 1024;
/// If so many lines have as many fields as the first one, that is the header.
const AGREEING_LINES: usize = 8;

/// How a CSV file is laid out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) separator: u8,
    /// The number of lines above the header.
    pub(crate) above: u64,
    /// Whether a title or comments were found among them.
    pub(crate) has_title: bool,
    /// Whether spaces at the start of fields are padding, and those at their end.
    pub(crate) is_padded: [bool; 2],
    /// Whether rows begin with their number, for which the header has no name. R's `write.table` does that.
    pub(crate) has_row_names: bool,
    /// Whether every text has quotes, as R and MySQL write them. A word for null then has none.
    quotes_texts: bool,
    /// Whether it is the text of a sheet, in which a field without quotes has a type.
    pub(crate) is_sheet: bool,
}

/// A line that is not blank.
struct Line {
    text: String,
    number: u64,
}

impl Layout {
    /// # Errors
    /// The text cannot be read.
    pub(super) fn find(mut lines: Lines, stated: &FileOptions, is_sheet: bool) -> Result<Self> {
        let skipped = u64::from(stated.skip_rows.unwrap_or(0));
        let (mut sample, mut bytes, mut named, mut above) =
            (Vec::new(), 0, is_sheet.then_some(b','), skipped);
        while sample.len() < MOST_LINES && bytes < MOST_BYTES {
            let next = match lines.next() {
                // Reading the rows reports it, unless an earlier line is wrong.
                Err(_) if !sample.is_empty() => None,
                next => next?,
            };
            let Some((line, number)) = next else { break };
            if number <= skipped || line.trim_ascii().is_empty() {
                continue;
            }
            let text = String::from_utf8_lossy(line).trim_end_matches(['\r', '\n']).to_owned();
            match text.strip_prefix(NAMED_SEPARATOR).map(str::as_bytes) {
                Some(&[separator]) if sample.is_empty() && named.is_none() => {
                    (named, above) = (Some(separator), number)
                }
                _ => sample.push(Line { text, number }),
            }
            bytes += line.len();
            if sample.len() == AGREEING_LINES && sample.iter().any(|line| line.is_row(line.separator(None))) {
                break;
            }
        }
        let wanted = stated.separator.and_then(|separator| u8::try_from(separator).ok());
        let separator_of = |line: &Line| named.unwrap_or_else(|| line.separator(wanted));
        let at = if stated.skip_rows.is_some() { 0 } else { header(&sample, separator_of) };
        let Some(header) = sample.get(at) else {
            return Ok(Self {
                separator: b',',
                above,
                has_title: false,
                is_padded: [false; 2],
                has_row_names: false,
                quotes_texts: false,
                is_sheet,
            });
        };
        let separator = separator_of(header);
        let is_padded = padding(header, sample.get(at + 1), separator);
        let has_row_names = sample.get(at + 1).is_some_and(|row| has_row_name(header, row, separator));
        let quotes_texts =
            !is_sheet && quotes_texts(header, sample.get(at + 1..).unwrap_or_default(), separator);
        let (above, has_title) = (header.number - 1, at > 0);
        Ok(Self { separator, above, has_title, is_padded, has_row_names, quotes_texts, is_sheet })
    }

    /// Checks a field whose value is used.
    ///
    /// # Errors
    /// It is a formula of a sheet, and has no result.
    pub(super) fn check_calculated(&self, text: &str, is_quoted: bool) -> std::result::Result<(), Phrase> {
        if self.is_sheet && !is_quoted && text == SHEET_UNCALCULATED {
            return Err(phrase!("its formula {NEVER_CALCULATED}"));
        }
        Ok(())
    }

    /// The word for null that a field is, also among texts: one without quotes where texts have them, or the `\N` of a database between tabs.
    pub(crate) fn null(&self, text: &str, is_quoted: bool) -> Option<&'static str> {
        let may_be = !is_quoted && (self.quotes_texts || self.separator == b'\t' && text == "\\N");
        may_be.then(|| words::null_among_texts(text)).flatten()
    }
}

/// The position of the header among the first lines.
fn header(sample: &[Line], separator_of: impl Fn(&Line) -> u8) -> usize {
    let Some(first) = sample.first() else { return 0 };
    let fields = first.fields(separator_of(first));
    let agrees = |line: &Line| line.fields(separator_of(first)).len() == fields.len();
    if fields.len() > 1 && !first.is_comment() && !ends_empty(&fields) && sample.iter().all(agrees) {
        return 0;
    }
    let mut found = 0;
    for (at, line) in sample.iter().enumerate() {
        let separator = separator_of(line);
        // A field can go on in the next line.
        let is_open = line.text.bytes().filter(|byte| *byte == b'"').count() % 2 == 1;
        let names = line.fields(separator);
        // Such a field can also begin like a comment.
        let is_quoted = names.last().is_some_and(|last| last.trim_start().starts_with('"'));
        if is_open && (is_quoted || !line.is_comment()) || line.is_row(separator) {
            break;
        }
        let is_apart = |above: &Line| {
            let fields = above.fields(separator);
            above.is_comment()
                || fields.len() != names.len()
                || ends_empty(&fields) && filled(&fields) < filled(&names)
        };
        let (above, below) = sample.split_at(at);
        let mut below = below.iter().skip(1).map(|line| (line, line.fields(separator)));
        let has_values = below.find(|(_, fields)| filled(fields) > 0).is_some_and(|(line, fields)| {
            let is_whole = fields.len() == names.len() || line.text.contains('"');
            is_whole && fields.iter().any(|field| spelled::is_value(bare(field)))
        });
        // Below a line that can be the header, one with a number is more probably a row. A header can begin like a comment: `#;date;amount`.
        let is_marked_header = |above: &Line| {
            let fields = above.fields(separator);
            fields.len() == names.len() && filled(&fields) >= filled(&names) && are_names(&fields)
        };
        let may_be_row = (are_names(&fields) && !first.is_comment()
            || above.last().is_some_and(is_marked_header))
            && names.iter().any(|name| spelled::is_value(bare(name)));
        if at > 0 && has_values && are_names(&names) && !may_be_row && above.iter().all(is_apart) {
            found = at;
        }
    }
    found
}

/// Whether all names have quotes, and so have some fields of the first rows, and all of them that are texts. Some programs quote only names.
fn quotes_texts(header: &Line, rows: &[Line], separator: u8) -> bool {
    let is_quoted = |field: &&str| field.trim_start().starts_with('"');
    let is_value = |field: &str| {
        field.starts_with(|first: char| first.is_ascii_digit() || matches!(first, '-' | '.'))
            || words::null(field).is_some()
            || ["true", "false", "inf"].iter().any(|word| word.eq_ignore_ascii_case(field))
    };
    // After a field that goes on in the next line, lines are no rows.
    let rows = rows.iter().take_while(|row| row.text.matches('"').count() % 2 == 0);
    let fields: Vec<&str> = rows.flat_map(|row| row.fields(separator)).collect();
    header.fields(separator).iter().all(is_quoted)
        && fields.iter().any(is_quoted)
        && fields.iter().all(|field| is_quoted(field) || is_value(field.trim()))
}

fn has_row_name(header: &Line, row: &Line, separator: u8) -> bool {
    let (names, values) = (header.fields(separator), row.fields(separator));
    let is_number = |first: &&str| first.starts_with('"') && bare(first).parse::<u64>().is_ok();
    names.iter().all(|name| name.starts_with('"'))
        && values.len() == names.len() + 1
        && values.first().is_some_and(is_number)
        && values.last().is_some_and(|last| !last.is_empty())
}

/// Fields are padded if every name of the header after the first is, or every field of the first row and a number or time among them.
fn padding(header: &Line, row: Option<&Line>, separator: u8) -> [bool; 2] {
    let all_begin = |fields: &[&str]| {
        let mut later = fields.iter().skip(1).filter(|field| !field.is_empty()).peekable();
        later.peek().is_some() && later.all(|field| field.starts_with(' '))
    };
    let (names, values) =
        (header.fields(separator), row.map(|row| row.fields(separator)).unwrap_or_default());
    let has_value = values.iter().skip(1).any(|field| spelled::is_value(bare(field)));
    let begins = all_begin(&names) || all_begin(&values) && has_value;
    [begins, begins && names.iter().any(|name| name.ends_with(' ') && !name.trim().is_empty())]
}

impl Line {
    /// The stated separator if the line has it, and otherwise what occurs most often outside quotes. Spaces only separate quoted names.
    fn separator(&self, stated: Option<u8>) -> u8 {
        let count = |separator: &u8| self.fields(*separator).len();
        let most = SEPARATORS.into_iter().rev().max_by_key(count).filter(|found| count(found) > 1);
        let spaces =
            (self.text.starts_with('"') && self.text.contains("\" \"") && count(&b' ') > 1).then_some(b' ');
        stated.filter(|stated| count(stated) > 1).or(most).or(stated).or(spaces).unwrap_or(b',')
    }

    /// The fields with their quotes and spaces.
    fn fields(&self, separator: u8) -> Vec<&str> {
        let mut is_quoted = false;
        let ends_field = |next: char| {
            is_quoted ^= next == '"';
            !is_quoted && next == char::from(separator)
        };
        self.text.split(ends_field).collect()
    }

    fn is_comment(&self) -> bool {
        let text = self.text.trim_start_matches([' ', '"']);
        ["#", "//", "--"].iter().any(|mark| text.starts_with(mark))
    }

    /// Whether it has a time and two more values. A title can have the time of its export.
    fn is_row(&self, separator: u8) -> bool {
        let fields = self.fields(separator);
        let is_time = |text: &str| {
            times::Readings::of(text).is_some()
                || text.len() >= 8 && text.bytes().all(|byte| byte.is_ascii_digit())
        };
        !self.is_comment() && filled(&fields) > 2 && fields.iter().any(|field| is_time(bare(field)))
    }
}

/// Whether fields can be the names of columns: at least two, of which none is a time, and few are numbers.
pub(crate) fn are_names(fields: &[&str]) -> bool {
    let numbers = fields.iter().filter(|field| numbers::Readings::of(bare(field)).is_some()).count();
    let has_time = fields.iter().any(|field| times::Readings::of(bare(field)).is_some());
    filled(fields) > 1 && 2 * numbers < filled(fields) && !has_time
}

fn bare(field: &str) -> &str {
    field.trim().trim_matches('"')
}

fn filled(fields: &[&str]) -> usize {
    fields.iter().filter(|field| !bare(field).is_empty()).count()
}

fn ends_empty(fields: &[&str]) -> bool {
    fields.last().is_some_and(|last| bare(last).is_empty())
}
