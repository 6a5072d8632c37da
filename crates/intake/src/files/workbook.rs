//! Reads a sheet of an xlsx workbook as the text of a CSV file, so that titles, headers and spellings follow the same rules.
//!
//! Each row is the line with its number. Text has quotes. Numbers, booleans and times have none, and are in their plain spelling whatever
//! their format shows. Line breaks in a cell become [`SHEET_BREAKS`]. Only the table of shared texts is kept in memory.

use std::{
    collections::BTreeSet,
    io::{self, Read, Write},
};

use calamine::{DataRef, Reader, SheetType, SheetVisible, Xlsx, XlsxCellReader, XlsxError};
use chrono::NaiveTime;
use lineate_storage::catch_panic;
use lineate_types::{Action, Phrase, limits, phrase};

use super::{
    ForeignFile, Packing, Stream, archive, handle::FileReader, pipe::piped, unpacking::check_unpacked,
    unreadable,
};
use crate::{Error, Result, conversion_error::excerpt, spelled::serial, text::value};

/// LF and CR, each with the byte that stands for it in a cell. UTF-8 never has these.
pub(crate) const SHEET_BREAKS: [(u8, u8); 2] = [(b'\n', 0xfe), (b'\r', 0xfd)];
/// Without quotes, stands for the 0 that a formula has in place of a result. It is refused only where it is used. No other number is
/// spelled like this.
pub(crate) const SHEET_UNCALCULATED: &str = "0.0";
/// What is wrong with a formula that has no result.
pub(crate) const NEVER_CALCULATED: &str = "was never calculated; open the workbook in a spreadsheet program, recalculate all formulas, and save it again";

/// The parts that the library reads as a whole, by the ends of their names, with the most bytes of each.
const WHOLE_PARTS: [(&str, usize); 4] = [
    ("sharedstrings.xml", limits::INTAKE_LEAST_BYTES),
    ("styles.xml", limits::INTAKE_TEXT_BYTES),
    ("workbook.xml", limits::INTAKE_TEXT_BYTES),
    (".rels", limits::INTAKE_TEXT_BYTES),
];
const MOST_SHEETS: usize = 1_024;
/// The most sheets that an error lists.
const LISTED: usize = 10;
/// The size of a sheet. Excel allows as many columns, and fewer rows.
const MOST_ROWS: u32 = 1 << 24;
const MOST_COLUMNS: u32 = 1 << 14;
/// So many rows from the first one with a value decide how many fields a line has at least.
const FIRST_ROWS: u32 = 200;
/// From this number on, a float stands for several whole numbers. An exponent then shows that it is one.
const FLOAT_WHOLE: f64 = (1_u64 << 53) as f64;
const DAY_MS: f64 = 86_400_000.0;

type Book = Xlsx<FileReader>;
type Cells<'a> = XlsxCellReader<'a, FileReader>;

/// The sheet of a workbook that is read.
#[derive(Debug, Clone)]
pub(crate) struct Sheet {
    packing: Packing,
    pub(crate) name: String,
    /// Whether it is the one that is read if none is stated.
    pub(crate) is_default: bool,
    /// Whether it was preferred to others without being stated.
    pub(crate) is_beside_notes: bool,
}

impl Sheet {
    /// Finds the stated sheet, or the only one, among those that are visible and have values.
    /// One with a single column has notes, and gives way to a table.
    ///
    /// # Errors
    /// The workbook is damaged or too large, it lacks the stated sheet, or none is stated and several can be meant.
    pub(crate) fn find(file: &ForeignFile, packing: Packing, stated: Option<&str>) -> Result<Self> {
        let mut book = open(file, packing)?;
        let mut sheets = book.sheets_metadata().to_vec();
        sheets.retain(|sheet| sheet.typ == SheetType::WorkSheet);
        if sheets.len() > MOST_SHEETS {
            let (actual, limit) = (sheets.len() as u64, MOST_SHEETS as u64);
            return Err(Error::LimitExceeded { what: "sheets of a workbook", actual, limit });
        }
        let (mut filled, mut tables) = (Vec::new(), Vec::new());
        for sheet in sheets.iter().filter(|sheet| sheet.visible == SheetVisible::Visible) {
            let width = guarded(|| width(&mut book.worksheet_cells_reader(&sheet.name)?, FIRST_ROWS))?;
            filled.extend((width > 0).then_some(sheet.name.as_str()));
            tables.extend((width > 1).then_some(sheet.name.as_str()));
        }
        let meant = if tables.is_empty() { &filled } else { &tables };
        let name = match (stated, &meant[..]) {
            (Some(stated), _) => {
                let found = filled.iter().copied().find(|name| name.to_lowercase() == stated.to_lowercase());
                found.ok_or_else(|| {
                    choose(&format!("has no visible sheet {} with values", excerpt(stated)), &filled)
                })?
            }
            (None, [only]) => only,
            (None, []) => return Err(Error::Format("the workbook has no visible sheet with values".into())),
            (None, _) => return Err(choose("has several sheets", meant)),
        };
        let (is_default, is_beside_notes) = (*meant == [name], stated.is_none() && filled.len() > 1);
        Ok(Self { packing, name: name.to_owned(), is_default, is_beside_notes })
    }

    /// Opens its text.
    ///
    /// # Errors
    /// The workbook is damaged.
    pub(crate) fn open(&self, file: &ForeignFile) -> Result<Stream> {
        let (mut book, name, file) = (open(file, self.packing)?, self.name.clone(), file.clone());
        let width = guarded(|| width(&mut book.worksheet_cells_reader(&name)?, FIRST_ROWS))?;
        let packing = self.packing;
        piped(move |out| {
            let days_before = if book.has_1904_epoch() { serial::DAYS_BEFORE_1904 } else { 0.0 };
            let cells =
                book.worksheet_cells_reader(&name).map_err(|cause| io::Error::other(damaged(cause)))?;
            let text =
                SheetText { out, file: file.clone(), width, line: Vec::new(), row: 0, column: 0, bytes: 0 };
            text.write(cells, days_before, || uncalculated_columns(&file, packing, &name))
        })
    }
}

/// The workbook itself. One in an archive is unpacked into memory.
fn unpacked(file: &ForeignFile, packing: Packing) -> Result<ForeignFile> {
    let mut workbook = file.without_progress();
    if packing.compression.is_some() {
        let (mut bytes, limit) = (Vec::new(), limits::INTAKE_LEAST_BYTES);
        packing
            .open(&workbook)?
            .take(limit as u64 + 1)
            .read_to_end(&mut bytes)
            .map_err(|cause| unreadable(&cause))?;
        if bytes.len() > limit {
            return Err(too_large("the workbook in the archive", limit, "unpack it first"));
        }
        workbook = ForeignFile::from_bytes(file.name(), bytes.into());
    }
    Ok(workbook)
}

/// Reads the list of sheets, the formats and the shared texts.
fn open(file: &ForeignFile, packing: Packing) -> Result<Book> {
    let workbook = unpacked(file, packing)?;
    let entries = archive::entries(&archive::open(&workbook)?)?;
    for entry in &entries {
        let part =
            WHOLE_PARTS.iter().find(|(end, limit)| entry.path.ends_with(end) && entry.bytes > *limit as u64);
        if let Some((end, limit)) = part {
            return Err(too_large(
                &format!("the part `{end}` of the workbook"),
                *limit,
                "save the sheet as CSV",
            ));
        }
    }
    let bytes = entries.iter().map(|entry| entry.bytes).fold(0, u64::saturating_add);
    check_unpacked(bytes, file.bytes()).map_err(|cause| unreadable(&cause))?;
    guarded(|| Xlsx::new(workbook.reader(0)))
}

/// The columns of a sheet whose formulas have 0 in place of a result. XlsxWriter stores that unless it is given the results, and asks for
/// a calculation when the workbook is opened.
fn uncalculated_columns(file: &ForeignFile, packing: Packing, sheet: &str) -> Result<BTreeSet<u32>> {
    let settings = archive::read_part(&unpacked(file, packing)?, "workbook.xml", limits::INTAKE_TEXT_BYTES)?;
    if memchr::memmem::find(&settings, br#"fullCalcOnLoad="1""#).is_none() {
        return Ok(BTreeSet::new());
    }
    // One other result shows that the zeros of its column are results, too.
    let mut columns: BTreeSet<u32> = (0..MOST_COLUMNS).collect();
    let mut book = open(file, packing)?;
    guarded(|| {
        let mut cells = book.worksheet_cells_reader(sheet)?;
        while let Some(cell) = cells.next_cell_with_formula_metadata()? {
            if cell.formula.is_some() && !is_zero(&cell.value) {
                columns.remove(&cell.pos.1);
            }
        }
        Ok(())
    })?;
    Ok(columns)
}

/// The number of columns up to the last value in so many rows, from the first one that has a value.
fn width(cells: &mut Cells<'_>, rows: u32) -> std::result::Result<u32, XlsxError> {
    let (mut first, mut width) = (None, 0);
    while let Some(cell) = cells.next_cell()? {
        let (row, column) = cell.get_position();
        if first.is_some_and(|first: u32| row.saturating_sub(first) >= rows) {
            break;
        }
        if !is_blank(cell.get_value()) {
            first.get_or_insert(row);
            width = width.max(column.saturating_add(1).min(MOST_COLUMNS));
        }
    }
    Ok(width)
}

/// Writes the lines of a sheet.
struct SheetText<'a> {
    out: &'a mut dyn Write,
    file: ForeignFile,
    /// The least number of fields of a line that has any.
    width: u32,
    line: Vec<u8>,
    /// The position of the last field of the line, counted from 0.
    row: u32,
    column: u32,
    /// How much was written.
    bytes: u64,
}

impl SheetText<'_> {
    fn write(
        mut self,
        mut cells: Cells<'_>,
        days_before: f64,
        find_uncalculated: impl Fn() -> Result<BTreeSet<u32>>,
    ) -> io::Result<()> {
        let mut uncalculated: Option<BTreeSet<u32>> = None;
        let rows = u64::from(cells.dimensions().end.0) + 1;
        while let Some(cell) =
            cells.next_cell_with_formula_metadata().map_err(|cause| io::Error::other(damaged(cause)))?
        {
            let (row, column) = cell.pos;
            // Only a sheet in which a formula gives 0 is read a second time.
            let gives_zero = cell.formula.is_some() && is_zero(&cell.value);
            if gives_zero && uncalculated.is_none() {
                uncalculated =
                    Some(find_uncalculated().map_err(|cause| io::Error::other(cause.to_string()))?);
            }
            let is_placeholder =
                gives_zero && uncalculated.as_ref().is_some_and(|columns| columns.contains(&column));
            if cell.value == DataRef::Empty && cell.formula.is_some() {
                return Err(io::Error::other(format!(
                    "a formula in row {} {NEVER_CALCULATED}",
                    u64::from(row) + 1
                )));
            }
            if is_blank(&cell.value) {
                continue;
            }
            self.move_to(row, column)?;
            self.file.set_share_read(row.into(), rows);
            if is_placeholder {
                self.line.extend_from_slice(SHEET_UNCALCULATED.as_bytes());
            } else {
                write_value(&mut self.line, &cell.value, days_before)?;
            }
            value::check_line(self.line.len())
                .map_err(|why| io::Error::other(format!("row {}: {why}", row + 1)))?;
        }
        self.end_line(1)
    }

    /// Adds the line ends and the separators before a cell.
    fn move_to(&mut self, row: u32, column: u32) -> io::Result<()> {
        let is_later = (row, column) > (self.row, self.column) || self.line.is_empty();
        if !is_later || row >= MOST_ROWS || column >= MOST_COLUMNS {
            return Err(io::Error::other(damaged("its cells are not in order, or are outside of the sheet")));
        }
        if row > self.row {
            self.end_line(row - self.row)?;
            (self.row, self.column) = (row, 0);
        }
        self.repeat(b',', column - self.column);
        self.column = column;
        Ok(())
    }

    fn end_line(&mut self, ends: u32) -> io::Result<()> {
        if !self.line.is_empty() {
            self.repeat(b',', self.width.saturating_sub(self.column + 1));
        }
        self.repeat(b'\n', ends);
        self.bytes += self.line.len() as u64;
        check_unpacked(self.bytes, self.file.bytes())?;
        self.out.write_all(&self.line)?;
        self.line.clear();
        Ok(())
    }

    fn repeat(&mut self, byte: u8, count: u32) {
        self.line.resize(self.line.len() + count as usize, byte);
    }
}

fn is_zero(value: &DataRef<'_>) -> bool {
    match value {
        DataRef::Int(number) => *number == 0,
        DataRef::Float(number) => *number == 0.0,
        DataRef::DateTime(time) => time.as_f64() == 0.0,
        _ => false,
    }
}

fn is_blank(value: &DataRef<'_>) -> bool {
    match value {
        DataRef::Empty => true,
        DataRef::String(text) => text.is_empty(),
        DataRef::SharedString(text) => text.is_empty(),
        _ => false,
    }
}

fn write_value(line: &mut Vec<u8>, value: &DataRef<'_>, days_before: f64) -> io::Result<()> {
    match value {
        DataRef::Empty => {}
        DataRef::Int(number) => write!(line, "{number}")?,
        DataRef::Float(number) => write_number(line, *number)?,
        DataRef::Bool(value) => write!(line, "{value}")?,
        DataRef::String(text) | DataRef::DateTimeIso(text) | DataRef::DurationIso(text) => {
            write_text(line, text)
        }
        DataRef::SharedString(text) => write_text(line, text),
        DataRef::Error(error) => write_text(line, &error.to_string()),
        DataRef::DateTime(time) => {
            let days = time.as_f64();
            let is_clock = (0.0..1.0).contains(&days);
            match serial::time(days + days_before).filter(|_| days >= 0.0) {
                _ if time.is_duration() && !is_clock => {
                    let sign = if days < 0.0 { "-" } else { "" };
                    write!(line, "{sign}PT{}S", (days.abs() * DAY_MS).round() / 1_000.0)?;
                }
                Some(time) if is_clock => write!(line, "{}", time.time())?,
                Some(time) if time.time() == NaiveTime::MIN => write!(line, "{}", time.date())?,
                Some(time) => write!(line, "{}T{}", time.date(), time.time())?,
                None => write_number(line, days)?,
            }
        }
    }
    Ok(())
}

fn write_number(line: &mut Vec<u8>, number: f64) -> io::Result<()> {
    if number.abs() > FLOAT_WHOLE { write!(line, "{number:e}") } else { write!(line, "{number}") }
}

fn write_text(line: &mut Vec<u8>, text: &str) {
    line.push(b'"');
    for byte in text.bytes() {
        match SHEET_BREAKS.iter().find(|(end, _)| *end == byte) {
            Some((_, stand_in)) => line.push(*stand_in),
            None if byte == b'"' => line.extend(b"\"\""),
            None => line.push(byte),
        }
    }
    line.push(b'"');
}

/// Runs the library, which can panic on a damaged file.
fn guarded<T>(read: impl FnOnce() -> std::result::Result<T, XlsxError>) -> Result<T> {
    let result = catch_panic(read).and_then(|result| result.map_err(|cause| cause.to_string()));
    result.map_err(|why| Error::Format(damaged(why).into()))
}

fn damaged(cause: impl std::fmt::Display) -> String {
    format!("the workbook is damaged: {}", excerpt(&cause.to_string()))
}

fn too_large(what: &str, limit: usize, remedy: &str) -> Error {
    Error::Format(phrase!("{what} has more than {} MiB, which is the limit; {remedy}", limit >> 20))
}

/// The error that asks for one of these sheets.
fn choose(problem: &str, sheets: &[&str]) -> Error {
    let option = |name: &&str| {
        let shown: String = name.chars().filter(|next| !next.is_control()).take(64).collect();
        Action::sheet(shown)
    };
    let options = Phrase::join(sheets.iter().take(LISTED).map(option), " or ");
    let advice = if options.is_empty() { options } else { phrase!("; say {options}"; options = options) };
    Error::Format(phrase!("the workbook {problem}{advice}"; advice = advice))
}
