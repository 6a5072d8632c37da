//! The fuzz targets of text files. The first byte of an input chooses the options, and the second what else a target varies.

mod csv;
mod numbers;
mod times;

use arrow::{
    array::{ArrayRef, RecordBatch},
    compute::concat_batches,
};
use lineate_intake::{Error, ForeignFile, Intake, convert_columns};
use lineate_types::{DateOrder, DecimalMark, ErrorKind, FileOptions, HasKind, ViewDefinition};

use crate::{name, table, weather};

/// The longest message about an input of any size.
const MESSAGE_BYTES: usize = 4_096;

/// An input in its parts.
struct Input<'a> {
    options: FileOptions,
    choice: u8,
    bytes: &'a [u8],
}

impl<'a> Input<'a> {
    fn of(input: &'a [u8]) -> Self {
        let ([bits, choice], bytes) = input.split_first_chunk().unwrap_or((&[0, 0], &[]));
        let mut options = FileOptions {
            decimal_mark: [None, Some(DecimalMark::Point), Some(DecimalMark::Comma), None]
                [usize::from(bits % 4)],
            date_order: [None, Some(DateOrder::DayFirst), Some(DateOrder::MonthFirst), None]
                [usize::from(bits / 4 % 4)],
            ..FileOptions::default()
        };
        match bits / 16 {
            8 => options.separator = Some(';'),
            9 => options.separator = Some(' '),
            10 => options.skip_rows = Some(1),
            11 => options.nulls = vec!["-".into(), "0".into()],
            12 => options.time_zone = Some("Europe/Berlin".into()),
            13 => options.time_zone = Some("-03:30".into()),
            14 => options.time_formats = vec!["%d.%m.%y %H:%M".into(), "%s".into()],
            15 => options.time_formats = vec!["%Y%m%d%H%M%S%f%z".into(), "%G-W%V-%u".into(), "%b %Y".into()],
            _ => {}
        }
        Self { options, choice: *choice, bytes }
    }

    /// A number that every byte of the input changes, from which a target makes a valid value.
    fn number(&self) -> i64 {
        let mix = |number: i64, byte: &u8| {
            (number ^ i64::from(*byte)).wrapping_mul(0x2545_f491_4f6c_dd1d).rotate_left(29)
        };
        self.bytes.iter().fold(1, mix)
    }
}

/// Each text with each of some first bytes.
fn seeds(texts: &[&str], firsts: &[u8]) -> Vec<Vec<u8>> {
    let pairs = texts.iter().flat_map(|text| firsts.iter().map(move |first| (*first, text.as_bytes())));
    pairs.zip(0_u8..).map(|((first, text), choice)| [&[first, choice], text].concat()).collect()
}

/// The pieces of a text, between `~`.
fn dictionary(words: &str) -> Vec<&[u8]> {
    words.split('~').map(str::as_bytes).collect()
}

fn file(bytes: &[u8]) -> ForeignFile {
    ForeignFile::from_bytes("rows", bytes.to_vec().into())
}

/// The message of an error, which must blame the input and be short.
fn refusal(cause: Error) -> String {
    let message = cause.to_string();
    assert!(matches!(cause.kind(), ErrorKind::Invalid | ErrorKind::ResourceExhausted), "{message}");
    assert!(message.len() <= MESSAGE_BYTES, "a message of {} bytes: {message}", message.len());
    message
}

/// The rows of a file, which must be canonical, and its notices.
fn read(view: &ViewDefinition, options: &FileOptions, bytes: &[u8]) -> Result<(RecordBatch, String), String> {
    let intake = Intake::new(view).with_file_options(options.clone());
    let mut reader = intake.open(&file(bytes)).map_err(refusal)?;
    let batches: Vec<RecordBatch> = reader.by_ref().collect::<Result<_, _>>().map_err(refusal)?;
    let rows =
        concat_batches(intake.schema().arrow(), &batches).expect("batches have the schema of the view");
    intake.schema().check(&rows).expect("canonical");
    Ok((rows, reader.notices().iter().map(|notice| notice.message.as_str()).collect()))
}

/// Reads a text as the only value of a column of CSV.
fn read_field(text: &str, data_type: &str, options: &FileOptions) -> Result<(ArrayRef, String), String> {
    let view =
        ViewDefinition { created_time: None, naive_times_are_utc: true, ..weather(&[("x", data_type)]) };
    let above = "title\n".repeat(options.skip_rows.unwrap_or(0) as usize);
    let csv = format!("{above}origin,at,x\nJFK,2013-06-01T12:00:00Z,\"{}\"\n", text.replace('"', "\"\""));
    let (rows, notices) = read(&view, options, csv.as_bytes())?;
    assert_eq!(rows.num_rows(), 1);
    Ok((rows.column_by_name("x").expect("the feature").clone(), notices))
}

/// Reads a text as a value of a lookup.
fn read_request(text: &str, data_type: &str) -> Result<ArrayRef, String> {
    let request = table(vec![("x", std::sync::Arc::new(arrow::array::StringArray::from(vec![text])))]);
    let (column, data_type) = (name("x"), data_type.parse().expect("a type"));
    Ok(convert_columns(&request, [(&column, data_type)].into_iter(), true)
        .map_err(refusal)?
        .column(0)
        .clone())
}
