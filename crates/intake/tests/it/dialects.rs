//! Random tables, written in random dialects, are read back as they were.

use std::io::Write;

use arrow::array::{ArrayRef, BooleanArray, Date32Array, Float64Array, Int64Array, RecordBatch, StringArray};
use chrono::{DateTime, FixedOffset, NaiveDate};
use lineate_intake::{SpineIntake, infer};
use lineate_types::{DateOrder, DecimalMark, FileOptions, KeyType};
use proptest::{option, prelude::*, sample::select};

use super::*;

const FEATURES: [(&str, &str); 5] =
    [("amount", "float64"), ("items", "int64"), ("member", "bool"), ("day", "date"), ("note", "string")];
/// Formats of times, each with its offset from UTC in hours and the order that it needs.
const TIMES: [(&str, i32, Option<DateOrder>); 9] = [
    ("%Y-%m-%dT%H:%M:%SZ", 0, None),
    ("%Y-%m-%d %H:%M:%S UTC", 0, None),
    ("%Y-%m-%d %H:%M:%S.000 %z", -8, None),
    ("%Y-%m-%d %H:%M:%S.000000999 %:z", 1, None),
    ("%Y/%m/%d %H:%M:%S", 0, None),
    ("%-m/%-d/%Y %-I:%M:%S %p", 0, Some(DateOrder::MonthFirst)),
    ("%d.%m.%Y %H:%M:%S", 0, Some(DateOrder::DayFirst)),
    ("%d-%b-%Y %H:%M:%S", 0, None),
    ("%a, %d %b %Y %H:%M:%S GMT", 0, None),
];
const DATES: [&str; 4] = ["%Y-%m-%d", "%Y/%m/%d", "%d-%b-%Y", "%B %-d, %Y"];

#[derive(Debug, Clone)]
struct Row {
    seconds: i64,
    thousandths: Option<i64>,
    items: Option<i64>,
    member: Option<bool>,
    day: Option<i32>,
    note: Option<String>,
}

#[derive(Debug, Clone)]
struct Dialect {
    separator: char,
    line_end: &'static str,
    title: &'static [&'static str],
    null: &'static str,
    booleans: [&'static str; 2],
    mark: DecimalMark,
    has_thousands: bool,
    time: (&'static str, i32, Option<DateOrder>),
    date: &'static str,
    is_padded: bool,
    quotes_all: bool,
    is_upper_case: bool,
    has_empty_rows: bool,
    encoding: u8,
    compression: u8,
}

fn row() -> impl Strategy<Value = Row> {
    let size = || prop_oneof![-999..999_i64, -99_999..99_999_i64, -9_999_999_999..9_999_999_999_i64];
    let note = option::of("x[a-zé5 ,;|\t\"\r\n#😀]{0,8}");
    (
        0..2_000_000_000_i64,
        option::of(size()),
        option::of(size()),
        any::<Option<bool>>(),
        option::of(-9_999..29_999),
        note,
    )
        .prop_map(|(seconds, thousandths, items, member, day, note)| Row {
            seconds,
            thousandths,
            items,
            member,
            day,
            note,
        })
}

fn dialect() -> impl Strategy<Value = Dialect> {
    let titles: Vec<&[&str]> = vec![&[], &["Sales, by day", ""], &["# made 2024-01-01", "# by a; b"]];
    let layout =
        (select(vec![',', ';', '\t', '|']), select(vec!["\n", "\r\n", "\r", "\r\r\n"]), select(titles));
    let words = (
        select(vec!["", "NA", "NULL", "\\N", "n/a", "None", "#N/A"]),
        select(vec![["true", "false"], ["TRUE", "FALSE"], ["t", "f"], ["1", "0"], ["Yes", "No"]]),
    );
    let values =
        (select(vec![DecimalMark::Point, DecimalMark::Comma]), select(&TIMES[..]), select(&DATES[..]));
    (layout, words, values, any::<[bool; 5]>(), 0..4_u8, 0..3_u8).prop_map(
        |(
            (separator, line_end, title),
            (null, booleans),
            (mark, time, date),
            flags,
            encoding,
            compression,
        )| {
            let [has_thousands, is_padded, quotes_all, is_upper_case, has_empty_rows] = flags;
            Dialect {
                separator,
                line_end,
                title,
                null,
                booleans,
                mark,
                has_thousands,
                time,
                date,
                is_padded,
                quotes_all,
                is_upper_case,
                has_empty_rows,
                encoding,
                compression,
            }
        },
    )
}

impl Dialect {
    fn number(&self, number: i64, places: u32) -> String {
        let (mark, between) = if self.mark == DecimalMark::Point { ('.', ",") } else { (',', ".") };
        let (whole, fraction) = (number.abs() / 10_i64.pow(places), number.abs() % 10_i64.pow(places));
        let digits = whole.to_string();
        let groups: Vec<_> = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy).collect();
        let sign = if number < 0 { "-" } else { "" };
        let whole = groups.join(if self.has_thousands { between } else { "" });
        if places == 0 { format!("{sign}{whole}") } else { format!("{sign}{whole}{mark}{fraction:03}") }
    }

    fn quoted(&self, text: &str) -> String {
        match self.quotes_all || text.contains([self.separator, '"', '\r', '\n']) {
            true => format!("\"{}\"", text.replace('"', "\"\"")),
            false => text.to_owned(),
        }
    }

    fn line(&self, fields: &[String]) -> String {
        fields.join(&format!("{}{}", self.separator, if self.is_padded { " " } else { "" }))
    }

    fn fields(&self, at: usize, row: &Row) -> Vec<String> {
        let zone = FixedOffset::east_opt(self.time.1 * 3_600).expect("valid");
        let time = DateTime::from_timestamp(row.seconds, 0).expect("valid").with_timezone(&zone);
        let values = [
            Some(format!("k{at}")),
            Some(time.format(self.time.0).to_string()),
            row.thousandths.map(|number| self.number(number, 3)),
            row.items.map(|number| self.number(number, 0)),
            row.member.map(|member| self.booleans[usize::from(!member)].to_owned()),
            row.day.map(|day| NaiveDate::from_epoch_days(day).expect("valid").format(self.date).to_string()),
        ];
        let values = values.iter().map(|value| self.quoted(value.as_deref().unwrap_or(self.null)));
        values.chain([row.note.as_deref().map_or(String::new(), |note| self.quoted(note))]).collect()
    }

    fn file(&self, rows: &[Row]) -> ForeignFile {
        let names = ["origin", "at"].into_iter().chain(FEATURES.map(|(name, _)| name));
        let names = names
            .map(|name| self.quoted(&if self.is_upper_case { name.to_uppercase() } else { name.into() }));
        let mut lines: Vec<String> = self.title.iter().map(|line| (*line).to_owned()).collect();
        lines.push(self.line(&names.collect::<Vec<_>>()));
        for (at, row) in rows.iter().enumerate() {
            lines.push(self.line(&self.fields(at, row)));
            lines.extend((self.has_empty_rows && at % 3 == 1).then(|| self.separator.to_string().repeat(6)));
        }
        let text = lines.join(self.line_end);
        let marked = format!("\u{feff}{text}");
        let bytes: Vec<u8> = match self.encoding {
            0 => text.into(),
            1 => marked.into(),
            2 => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            _ => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        };
        let bytes = match self.compression {
            0 => bytes,
            1 => gzip(&bytes),
            _ => zstd::encode_all(bytes.as_slice(), 1).expect("valid"),
        };
        ForeignFile::from_bytes("rows", bytes.into())
    }

    /// The options that leave nothing open.
    fn options(&self) -> FileOptions {
        let mut options = FileOptions::default();
        (options.decimal_mark, options.date_order) = (Some(self.mark), self.time.2);
        options
    }
}

pub(super) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).expect("memory");
    encoder.finish().expect("memory")
}

/// The time and the features.
fn expected(rows: &[Row]) -> Vec<ArrayRef> {
    vec![
        times(rows.iter().map(|row| Some(row.seconds * 1_000_000)).collect()),
        Arc::new(Float64Array::from_iter(
            rows.iter().map(|row| row.thousandths.map(|number| number as f64 / 1e3)),
        )),
        Arc::new(Int64Array::from_iter(rows.iter().map(|row| row.items))),
        Arc::new(BooleanArray::from_iter(rows.iter().map(|row| row.member))),
        Arc::new(Date32Array::from_iter(rows.iter().map(|row| row.day))),
        Arc::new(StringArray::from_iter(rows.iter().map(|row| row.note.clone()))),
    ]
}

fn intake() -> Intake {
    Intake::new(&ViewDefinition { created_time: None, naive_times_are_utc: true, ..weather(&FEATURES) })
}

fn read(batches: Result<lineate_intake::IntakeBatches>) -> Result<Vec<ArrayRef>> {
    let batches: Vec<RecordBatch> = batches?.collect::<Result<_>>()?;
    Ok(batches[0].columns()[1..7].to_vec())
}

/// A row whose values decide the order of dates and the decimal mark.
fn deciding() -> Row {
    let (thousandths, items) = (Some(1_234_567), Some(1_234_567));
    Row {
        seconds: 1_706_700_000,
        thousandths,
        items,
        member: Some(true),
        day: Some(0),
        note: Some("x".into()),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn with_options_every_table_is_read_back(rows in prop::collection::vec(row(), 1..12), dialect in dialect()) {
        let found = read(intake().with_file_options(dialect.options()).open(&dialect.file(&rows)));
        prop_assert_eq!(found.map_err(|error| error.to_string()), Ok(expected(&rows)));
    }

    #[test]
    fn one_deciding_row_anywhere_is_enough_for_loads_labels_and_infer(
        mut rows in prop::collection::vec(row(), 1..12),
        at in any::<prop::sample::Index>(),
        dialect in dialect(),
    ) {
        rows.insert(at.index(rows.len() + 1), deciding());
        let (file, expected) = (dialect.file(&rows), expected(&rows));
        prop_assert_eq!(read(intake().open(&file)).map_err(|error| error.to_string()), Ok(expected.clone()));

        let spine = SpineIntake::new("at", [("origin".to_owned(), KeyType::String)], true).expect("valid");
        let labels = read(spine.open(&file)).map_err(|error| TestCaseError::fail(error.to_string()))?;
        // Labels keep other words for booleans as they are.
        for column in [0, 1, 2, 4, 5] {
            prop_assert_eq!(&labels[column], &expected[column]);
        }

        let origin = if dialect.is_upper_case { "ORIGIN" } else { "origin" };
        let known = infer::Known { keys: vec![origin.into()], event_time: Some(origin.replace("origin", "at").replace("ORIGIN", "AT")), label: None };
        let (inferred, _) = infer::infer(&[file], &known, &FileOptions::default(), &|_| {}).map_err(|error| TestCaseError::fail(error.to_string()))?;
        for (at, (_, wanted)) in FEATURES.iter().enumerate().filter(|(_, (name, _))| *name != "member") {
            prop_assert_eq!(&inferred.columns[at + 2].role, &infer::Role::Feature(wanted.parse().expect("valid")));
        }
    }

    #[test]
    fn without_options_a_table_is_read_back_or_an_option_is_named(
        rows in prop::collection::vec(row(), 1..4),
        // A point that nothing speaks against is a decimal mark, as in every clean file.
        dialect in dialect().prop_map(|dialect| Dialect { has_thousands: dialect.mark == DecimalMark::Point, ..dialect }),
    ) {
        match read(intake().open(&dialect.file(&rows))).map_err(|error| error.to_string()) {
            Ok(found) => prop_assert_eq!(found, expected(&rows)),
            Err(why) => prop_assert!(why.contains("--date-order") || why.contains("--decimal-mark"), "{}", why),
        }
    }
}
