//! Reads the rows of a view from CSV, or from the text of a sheet.

use std::{collections::BTreeSet, sync::Arc};

use arrow::array::{ArrayRef, RecordBatch, new_null_array};
use lineate_segment::schema::{COMMIT_TIME_COLUMN, DELETED_COLUMN, arrow_type};
use lineate_types::{Action, DataType, NoticeCode, Phrase, limits, phrase};

use super::{
    Builder, Context, Doubt, Layout, Lines, Points, are_names, footer,
    nested_cells::NestedCells,
    records::{Record, Records},
    western::Charset,
};
use crate::{
    Error, ForeignFile, Intake, Notices, Result,
    conversion_error::{RowNumbers, excerpt},
    date_and_time::{DateAndTime, joined},
    dialect::{Change, Dialect},
    files::{Packing, Sheet},
    names::FoundColumns,
    null_size::batch_rows,
    paths,
};

/// Parsed columns in file order; none for one that is left out.
type Columns = Vec<Option<ArrayRef>>;

/// The header of a CSV file, and the records that are rows.
pub(crate) struct CsvRecords {
    file: ForeignFile,
    records: Records,
    layout: Layout,
    header: Vec<String>,
    header_line: u64,
    date_and_time: Option<DateAndTime>,
    has_joined: bool,
    keeps_all_rows: bool,
    has_noted_escapes: bool,
    dialect: Dialect,
    notices: Notices,
    /// The changes that were noted.
    changes: Vec<Change>,
}

impl CsvRecords {
    /// Finds the layout, and reads the header.
    ///
    /// # Errors
    /// The file is empty, the header is not valid CSV, or a strict reading does not allow the layout.
    pub(crate) fn open(file: &ForeignFile, dialect: &Dialect, notices: &Notices) -> Result<Self> {
        let (mut packing, mut sheet) = (Packing::of(file)?, None);
        if packing.is_workbook {
            let found = sheet.insert(Sheet::find(file, packing, dialect.stated.sheet.as_deref())?);
            notices.record("container", "xlsx");
            notices.record("sheet", &found.name);
            if found.is_beside_notes {
                let message = format_args!(
                    "the sheet {} is read; the others have only one column",
                    excerpt(&found.name)
                );
                notices.add(NoticeCode::PartIgnored, "", message);
            }
        } else if let Some(encoding) = dialect.encoding {
            packing = packing.or_encoding(encoding, file)?;
        }
        let is_known = packing.is_workbook || packing.encoding.or(dialect.encoding).is_some();
        let charset = if is_known { Charset::Utf8 } else { Charset::Open };
        let lines = move |file: &ForeignFile| {
            sheet.as_ref().map_or_else(|| packing.open(file), |sheet| sheet.open(file)).map(Lines::new)
        };
        let again = file.without_progress();
        let layout = Layout::find(lines(&again)?, &dialect.stated, packing.is_workbook)?;
        let mut records = Records::new(lines(file)?, layout, charset, Box::new(move || lines(&again)));
        if !records.advance()? {
            let below =
                dialect.stated.skip_rows.map(|lines| format!(" below the {lines} lines that are skipped"));
            return Err(Error::Format(phrase!("the file is empty{}", below.unwrap_or_default())));
        }
        let header = records.current()?;
        // Like the index of a data frame, row names have an empty name.
        let names =
            layout.has_row_names.then_some("").into_iter().chain(header.fields().map(|(name, _)| name));
        let (header_line, header) = (header.line, names.map(str::to_owned).collect::<Vec<_>>());
        let date_and_time = DateAndTime::among(&header, dialect);
        let footer = dialect.stated.skip_footer.filter(|rows| *rows > 0);
        records.skip_footer(footer.unwrap_or(0));
        let (dialect, notices) = (dialect.clone(), notices.clone());
        packing.record(&notices);
        if layout.separator != b',' {
            notices.record("separator", layout.separator.escape_ascii());
        }
        dialect.stated.skip_rows.iter().for_each(|lines| notices.record("skipped lines", lines));
        let mut opened = Self {
            file: file.without_progress(),
            records,
            layout,
            header,
            header_line,
            date_and_time,
            has_joined: false,
            keeps_all_rows: false,
            has_noted_escapes: false,
            dialect,
            notices,
            changes: Vec::new(),
        };
        let changes = [
            layout.has_title.then_some(Change::Title(layout.above)),
            layout.is_padded[0].then_some(Change::Spaces),
            layout.has_row_names.then_some(Change::RowNames),
            footer.map(Change::Footer),
            opened.records.is_western().then_some(Change::Western),
        ];
        for change in changes.into_iter().chain([opened.records.change().1]).flatten() {
            opened.note(change, header_line)?;
        }
        Ok(opened)
    }

    /// Takes empty rows and repeated headers as rows, too. In a list of entities, keys can be null or any text, and each row gets an answer.
    pub(crate) fn keep_all_rows(&mut self) {
        self.keeps_all_rows = true;
    }

    /// Returns the names of the columns in file order.
    pub(crate) fn header(&self) -> &[String] {
        &self.header
    }

    /// The names of the columns, and then the paths that lead into them.
    pub(super) fn header_and_paths(&self) -> Vec<String> {
        let nested = self.dialect.paths.iter().filter(|path| {
            matches!(paths::first_step(self.header.iter().map(String::as_str), path), Some((_, Some(_))))
        });
        self.header.iter().chain(nested).cloned().collect()
    }

    pub(crate) fn layout(&self) -> Layout {
        self.layout
    }

    /// The records below the header, as they are.
    pub(super) fn into_records(self) -> Records {
        self.records
    }

    /// Adds the option for a footer to an error about a line, if that looks like one.
    pub(super) fn advised(&self, error: Error) -> Error {
        footer::advised(error, self.records.change().0, &self.file, &self.dialect)
    }

    /// Returns the next row.
    ///
    /// # Errors
    /// The record is not valid CSV, or does not have as many fields as the header.
    pub(crate) fn next(&mut self) -> Result<Option<Record<'_>>> {
        loop {
            if !self.records.advance()? {
                return Ok(None);
            }
            let beside = (self.layout.is_sheet && self.records.resize(self.header.len()))
                .then_some(Change::CellsBeside);
            let western = self.records.is_western().then_some(Change::Western);
            let ((line, needed), skipped) = (self.records.change(), self.skipped());
            for change in [beside, western, needed, skipped].into_iter().flatten() {
                self.note(change, line)?;
            }
            if skipped.is_none() {
                break;
            }
        }
        if !self.has_noted_escapes && self.records.may_have_escapes() {
            self.has_noted_escapes = true;
            let message = "backslashes outside quotes are kept as text; if they are escapes such as `\\n`, export CSV with quotes instead";
            self.notices.add(NoticeCode::DoubtfulValues, "", message);
        }
        if let Some(columns) = self.date_and_time.filter(|_| self.records.bytes().len() == self.header.len())
        {
            self.join(columns)?;
        }
        let record = self.records.current()?;
        if record.len() == self.header.len() {
            return Ok(Some(record));
        }
        let (line, fields, names) = (record.line, record.len(), self.header.len());
        let advice = match self.advice() {
            _ if names > 1 && fields == 1 => record
                .fields()
                .map(|(text, _)| format!("; the line is {}", excerpt(text)))
                .collect::<String>()
                .into(),
            advice if line == self.header_line + 1 || names == 1 => advice,
            _ => Phrase::default(),
        };
        Err(self.advised(Error::Format(phrase!(
            "line {line} has {fields} fields; the header has {names}{advice}";
            advice = advice
        ))))
    }

    /// Gives the date of the current record its time of day.
    fn join(&mut self, DateAndTime { date, time }: DateAndTime) -> Result<()> {
        let record = self.records.current()?;
        let field =
            |at: Option<usize>| at.and_then(|at| record.fields().nth(at)).map_or("", |(text, _)| text);
        let (line, column) = (record.line, self.header.get(date).map_or("", String::as_str));
        let refused = |why| Error::Value {
            place: format!("line {line}"),
            line: Some(line),
            column: column.to_owned(),
            why,
        };
        if self.layout.is_sheet {
            for (text, is_quoted) in [Some(date), time].into_iter().filter_map(|at| record.fields().nth(at?))
            {
                self.layout.check_calculated(text, is_quoted).map_err(|why| self.advised(refused(why)))?;
            }
        }
        let both = joined(field(Some(date)), field(time), &self.dialect)
            .map_err(|why| self.advised(refused(why)))?;
        let Some(both) = both else { return Ok(()) };
        if !std::mem::replace(&mut self.has_joined, true) {
            self.dialect.change(&self.notices, column, Change::Joined).map_err(refused)?;
        }
        self.records.replace(date, &both);
        Ok(())
    }

    /// Why the current record is no row.
    fn skipped(&self) -> Option<Change> {
        let is_name = |(field, name): (&[u8], &String)| {
            field.strip_prefix("\u{feff}".as_bytes()).unwrap_or(field) == name.as_bytes()
        };
        let fields = || self.records.bytes();
        match () {
            () if self.keeps_all_rows => None,
            () if fields().all(|field| field.trim_ascii().is_empty()) => Some(Change::EmptyRows),
            () if self.is_decoration() => Some(Change::Decoration),
            () => (fields().zip(&self.header).all(is_name) && fields().len() == self.header.len())
                .then_some(Change::RepeatedHeaders),
        }
    }

    /// Whether the current record is the rule below the header or the count of rows, as `psql` and `sqlcmd` print them.
    fn is_decoration(&self) -> bool {
        let mut fields = self.records.bytes();
        if self.records.change().0 == self.header_line + 1 && self.header.len() > 1 {
            let is_rule =
                |field: &[u8]| field.starts_with(b"-") && field.iter().all(|byte| b"-+ ".contains(byte));
            if self.records.bytes().all(is_rule) {
                return true;
            }
        }
        let is_count = |line: &[u8]| {
            let words = std::str::from_utf8(line)
                .ok()
                .and_then(|line| line.trim().strip_prefix('(')?.split_once(' '));
            words.is_some_and(|(count, rows)| {
                count.parse::<u64>().is_ok()
                    && ["row)", "rows)", "row affected)", "rows affected)"].contains(&rows)
            })
        };
        fields.len() == 1 && self.header.len() > 1 && fields.next().is_some_and(is_count)
    }

    fn note(&mut self, change: Change, line: u64) -> Result<()> {
        if !self.changes.contains(&change) {
            self.dialect
                .change(&self.notices, "", change)
                .map_err(|why| Error::Format(phrase!("line {line}: {why}"; why = why)))?;
            self.changes.push(change);
        }
        Ok(())
    }

    /// Says what was taken for the header, for an error that a wrong one would cause.
    fn advice(&self) -> Phrase {
        let names: Vec<&str> = self.header.iter().map(String::as_str).collect();
        let shown = excerpt(&names.join(&char::from(self.layout.separator).to_string()));
        let remedy = match names.len() {
            1 => {
                phrase!(
                    "if the header is further down, say {skip_rows}, and if something else separates its fields, {separator}";
                    skip_rows = Action::option_skip_rows(),
                    separator = Action::option_separator()
                )
            }
            _ if are_names(&names) => phrase!(
                "if the header is further down, say {skip_rows}";
                skip_rows = Action::option_skip_rows()
            ),
            _ => "it has values, so add a line with the names of the columns above it".into(),
        };
        phrase!("; the header is line {}, {shown}: {remedy}", self.header_line; remedy = remedy)
    }
}

/// Parses records into columns of known types, by position.
pub(crate) struct CsvTable {
    pub(super) records: CsvRecords,
    /// In file order; none for a column that is left out.
    columns: Vec<Option<Builder>>,
    /// The columns that paths take out of others. They follow those of the file.
    nested: Vec<Option<NestedCells>>,
    /// In file order; none for a column that has no numbers.
    points: Vec<Option<Points>>,
    header: Vec<String>,
    lines: Vec<u64>,
    /// The most rows of a batch.
    most_rows: usize,
    /// Whether all fields so far have quotes, also numbers and times. Then `""` is probably how the file spells null.
    quotes_all: bool,
}

impl CsvTable {
    /// Reads the header.
    ///
    /// # Errors
    /// Those of [`CsvRecords::open`].
    pub(crate) fn open(file: &ForeignFile, dialect: &Arc<Dialect>, notices: &Notices) -> Result<Self> {
        let records = CsvRecords::open(file, dialect, notices)?;
        Ok(Self {
            header: records.header.clone(),
            records,
            columns: Vec::new(),
            nested: Vec::new(),
            points: Vec::new(),
            lines: Vec::new(),
            most_rows: limits::INTAKE_BATCH_ROWS,
            quotes_all: true,
        })
    }

    /// Sets the types of the columns, in file order; none leaves a column out.
    pub(crate) fn set_columns(&mut self, mut columns: Vec<Option<Builder>>) {
        let points = |column: &Option<Builder>| {
            column.as_ref().and_then(Builder::is_integer).map(|_| Points::default())
        };
        self.points = columns.iter().map(points).collect();
        columns
            .iter_mut()
            .flatten()
            .for_each(|column| column.options.separator = Some(self.records.layout.separator));
        self.most_rows = batch_rows(columns.iter().flatten().map(|column| column.null_bytes).sum());
        self.columns = columns;
    }

    /// The next rows: the columns in file order, without those that are left out, and the line of each row; none at the
    /// end.
    ///
    /// # Errors
    /// A record does not have as many fields as the header, or a field does not match the type of its column.
    pub(crate) fn next(&mut self) -> Result<Option<(Columns, &[u64])>> {
        self.lines.clear();
        let (mut bytes, layout) = (0, self.records.layout);
        while self.lines.len() < self.most_rows && bytes < limits::INTAKE_TEXT_BYTES {
            let Some(record) = self.records.next()? else { break };
            for (((name, column), points), (text, quoted)) in
                self.header.iter().zip(&mut self.columns).zip(&mut self.points).zip(record.fields())
            {
                bytes += text.len() + 1;
                self.quotes_all &= quoted;
                let Some(column) = column else { continue };
                if let Some(points) = points.as_mut().filter(|_| quoted || !layout.is_sheet) {
                    points.see(text);
                }
                column.push_in_layout(text, quoted, &layout).map_err(|error| Error::Value {
                    place: format!("line {}", record.line),
                    line: Some(record.line),
                    column: format!("{name}{}", error.path),
                    why: error.why,
                })?;
            }
            for nested in self.nested.iter_mut().flatten() {
                nested.push(&record, &layout)?;
            }
            self.lines.push(record.line);
        }
        if self.lines.is_empty() {
            self.columns
                .iter()
                .flatten()
                .filter(|_| self.quotes_all)
                .for_each(|column| column.options.note_empty_texts());
            return self.check_points().map(|()| None);
        }
        let columns = self.columns.iter_mut().map(|column| column.as_mut().map(Builder::finish).transpose());
        let nested = self.nested.iter_mut().map(|cells| cells.as_mut().map(NestedCells::finish).transpose());
        let columns = columns.chain(nested).collect::<Result<Vec<_>>>()?;
        Ok(Some((columns, &self.lines)))
    }

    /// Refuses or notes the columns in which a point may separate thousands, after the last row.
    fn check_points(&self) -> Result<()> {
        for ((name, column), points) in self.header.iter().zip(&self.columns).zip(&self.points) {
            let (Some(column), Some(points)) = (column, points) else { continue };
            let context = Context {
                separator: self.records.layout.separator,
                is_integer: column.is_integer() == Some(true),
            };
            match points.doubt(context).filter(|_| column.options.may_misread_points()) {
                Some(Doubt::Refusal(why)) => return Err(Error::ColumnType { column: name.clone(), why }),
                Some(Doubt::Notice(message)) => column.options.note(NoticeCode::DoubtfulMark, message),
                None => {}
            }
        }
        Ok(())
    }
}

/// The canonical batches of a view from CSV.
pub(super) struct CsvRows {
    intake: Intake,
    table: CsvTable,
    found: FoundColumns,
}

impl CsvRows {
    pub(super) fn open(intake: Intake, file: &ForeignFile) -> Result<Self> {
        let mut table = CsvTable::open(file, intake.dialect(), intake.notices())?;
        let names = table.records.header_and_paths();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let has_none = || {
            intake
                .find_columns(&names, &BTreeSet::new(), false)
                .is_ok_and(|found| found.columns.iter().all(Option::is_none))
        };
        let found = intake.find_columns(&names, &BTreeSet::new(), true).map_err(|error| match error {
            Error::MissingColumn { column, expected, owner, code, .. } if has_none() => {
                Error::MissingColumn { column, expected, owner, code, hint: table.records.advice() }
            }
            other => other,
        })?;
        let mut builders: Vec<Option<Builder>> = names.iter().map(|_| None).collect();
        let columns = intake.columns().iter().map(|column| (column.name.as_str(), &column.data_type));
        let columns = columns.zip(found.columns.iter().copied());
        let (mark, time) = (DataType::Bool, DataType::Timestamp);
        let of_store =
            [((DELETED_COLUMN, &mark), found.deleted), ((COMMIT_TIME_COLUMN, &time), found.committed)];
        for ((name, data_type), position) in columns.chain(of_store) {
            if let Some(builder) = position.and_then(|position| builders.get_mut(position)) {
                *builder = Some(Builder::new(data_type, intake.options(name)));
            }
        }
        let nested =
            builders.split_off(table.header.len()).into_iter().zip(names.iter().skip(table.header.len()));
        table.nested =
            nested.map(|(builder, path)| NestedCells::new(&table.header, path, builder?)).collect();
        table.set_columns(builders);
        // Absent columns take memory, too.
        table.most_rows = batch_rows(intake.least_row_bytes());
        Ok(Self { intake, table, found })
    }

    fn step(&mut self) -> Result<Option<RecordBatch>> {
        let Some((columns, lines)) = self.table.next()? else { return Ok(None) };
        let at = |position: Option<usize>| columns.get(position?).cloned().flatten();
        let rows = RowNumbers::Lines(lines);
        let deleted = self.intake.deleted(at(self.found.deleted).as_ref(), lines.len(), rows)?;
        self.intake.check_missing(&self.found, &deleted, rows)?;
        let nulls = |data_type: &DataType| new_null_array(&arrow_type(data_type), lines.len());
        let wanted = self.intake.columns().iter().zip(&self.found.columns);
        let mut canonical: Vec<ArrayRef> = wanted
            .map(|(column, position)| at(*position).unwrap_or_else(|| nulls(&column.data_type)))
            .collect();
        self.intake.keep_arrivals(&mut canonical, at(self.found.committed).as_ref(), rows)?;
        canonical.push(deleted);
        self.intake.finish(canonical, lines.len(), rows).map(Some)
    }
}

impl Iterator for CsvRows {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step().map_err(|error| self.table.records.advised(error)).transpose()
    }
}
