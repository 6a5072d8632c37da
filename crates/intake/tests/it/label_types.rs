//! Arrow types whose stored values mean something else, or that Parquet does not have.

use std::{collections::HashMap, sync::Arc};

use arrow::{
    array::{
        Array, ArrayRef, BooleanArray, Date64Array, DictionaryArray, Int64Array, IntervalMonthDayNanoArray,
        ListArray, RecordBatch, StringArray, StringViewArray, StructArray, Time32SecondArray,
        TimestampSecondArray, UInt32Array,
    },
    buffer::OffsetBuffer,
    compute::take,
    datatypes::{Field, FieldRef, IntervalMonthDayNano, Schema},
};
use bytes::Bytes;
use expect_test::expect;
use lineate_intake::{
    ForeignFile, Intake, SpineIntake, convert_keys,
    infer::{Known, Role, infer},
    values,
};
use lineate_types::{FileOptions, KeyType};
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

use super::{
    files::{arrow_file, parquet},
    foreign, name, weather,
};

fn field_of(values: &ArrayRef, extension: Option<&str>) -> FieldRef {
    let metadata = extension.map(|name| ("ARROW:extension:name".to_owned(), name.to_owned()));
    Arc::new(Field::new("temp", values.data_type().clone(), true).with_metadata(HashMap::from_iter(metadata)))
}

fn in_list(values: ArrayRef, extension: Option<&str>) -> ArrayRef {
    let offsets = OffsetBuffer::from_lengths([values.len()]);
    Arc::new(ListArray::new(field_of(&values, extension), offsets, values, None))
}

fn categories(values: ArrayRef) -> ArrayRef {
    Arc::new(DictionaryArray::new(UInt32Array::from(vec![0]), values))
}

/// Rows of `weather` with a column `temp`.
fn rows(values: ArrayRef, extension: Option<&str>) -> RecordBatch {
    let field = field_of(&values, extension);
    let rows = foreign(vec![("temp", values)]);
    let fields: Vec<FieldRef> = rows.schema_ref().fields().iter().take(3).cloned().chain([field]).collect();
    RecordBatch::try_new(Arc::new(Schema::new(fields)), rows.columns().to_vec()).expect("a batch")
}

/// The labels of a file as they are stored, and the notices.
fn labels(bytes: Bytes) -> Result<(RecordBatch, String), String> {
    let intake = SpineIntake::new("at", [], false).expect("columns");
    let read: Result<Vec<_>, _> =
        intake.open(&ForeignFile::from_bytes("labels", bytes)).and_then(Iterator::collect);
    let notices = intake.notices().of_file("").into_iter().map(|notice| format!(" ({})", notice.message));
    Ok((read.map_err(|why| why.to_string())?.remove(0), notices.collect()))
}

#[test]
fn labels_get_types_that_every_parquet_reader_understands() {
    let seconds: ArrayRef = Arc::new(TimestampSecondArray::from(vec![1_704_067_200]));
    let views: ArrayRef = Arc::new(StringViewArray::from(vec!["longer than a view itself"]));
    let columns: [ArrayRef; 8] = [
        seconds.clone(),
        in_list(seconds.clone(), None),
        categories(seconds),
        Arc::new(Date64Array::from(vec![1_704_067_200_000])),
        Arc::new(Time32SecondArray::from(vec![3_601])),
        categories(views.clone()),
        in_list(categories(views), None),
        categories(Arc::new(BooleanArray::from(vec![true]))),
    ];
    let stored = |column: ArrayRef| {
        let (stored, notices) = labels(arrow_file(&rows(column, None))).expect("taken");
        // As readers that do not know the Arrow schema see it.
        let options = parquet::arrow::arrow_reader::ArrowReaderOptions::new().with_skip_arrow_metadata(true);
        let reader = ParquetRecordBatchReaderBuilder::try_new_with_options(parquet(&stored), options);
        let read = reader.expect("opens").build().expect("reads").next().expect("rows").expect("decodes");
        values::text(read.schema_ref().field(3), read.column(3), 0) + &notices
    };
    expect![[r#"
        2024-01-01T00:00:00 (timestamp(s) stored as timestamp(ms), because Parquet has no such unit)
        ["2024-01-01T00:00:00"] (list<timestamp(s)> stored as list<timestamp(ms)>, because Parquet has no such unit)
        2024-01-01T00:00:00 (timestamp(s) stored as timestamp(ms), because Parquet has no such unit)
        2024-01-01 (date64 stored as date, because Parquet has no such unit)
        01:00:01 (time(s) stored as time(ms), because Parquet has no such unit)
        longer than a view itself
        ["longer than a view itself"]
        true"#]]
    .assert_eq(&columns.map(stored).join("\n"));
}

#[test]
fn labels_that_cannot_be_stored_are_refused_with_their_column() {
    let long = StringViewArray::from(vec!["a".repeat(100_000)]);
    let repeated = take(&long, &UInt32Array::from(vec![0; 1_000]), None).expect("views");
    let intervals = Arc::new(IntervalMonthDayNanoArray::from(vec![IntervalMonthDayNano::new(14, 2, 0)]));
    let columns: [(ArrayRef, &str); 3] = [
        (in_list(intervals, None), "intervals of months"),
        (Arc::new(TimestampSecondArray::from(vec![i64::MAX])), "verflow"),
        (categories(repeated), "repeat long values"),
    ];
    for (column, part) in columns {
        let why = labels(arrow_file(&rows(column, None))).expect_err(part);
        assert!(why.contains("column `temp`") && why.contains(part), "{why}");
    }
}

#[test]
fn a_pandas_period_never_becomes_its_ordinal_silently() {
    const PERIOD: Option<&str> = Some("pandas.period");
    let months: ArrayRef = Arc::new(Int64Array::from(vec![636]));
    let (flat, nested) = (rows(months.clone(), PERIOD), rows(in_list(months, PERIOD), None));
    for (periods, wanted) in [(&flat, "int64"), (&flat, "float64"), (&flat, "date"), (&nested, "list<int64>")]
    {
        let intake = Intake::new(&weather(&[("temp", wanted)]));
        let file = ForeignFile::from_bytes("rows", parquet(periods));
        for why in [intake.convert(periods, 0).expect_err(wanted), intake.open(&file).expect_err(wanted)] {
            assert!(why.to_string().contains("column `temp`: it is a pandas Period"), "{why}");
        }
        let inferred = infer(
            &[file],
            &Known { keys: vec!["origin".into()], ..Known::default() },
            &FileOptions::default(),
            &|_| {},
        )
        .map(|(inferred, _)| inferred);
        let role = inferred.expect("a view").columns.remove(3).role;
        assert!(matches!(&role, Role::LeftOut(why) if why.contains("pandas Period")), "{role:?}");
    }
    let why = convert_keys(&flat, &[(name("temp"), KeyType::Int64)], false).expect_err("no key");
    assert!(why.to_string().contains("pandas Period"), "{why}");
    let (stored, notices) = labels(parquet(&flat)).expect("taken");
    assert_eq!(stored.schema_ref().field(3).extension_type_name(), PERIOD);
    assert!(notices.contains("pandas Periods"), "{notices}");
}

#[test]
fn a_pandas_interval_becomes_its_ends_with_a_notice() {
    let end = |end: &str| Arc::new(StringArray::from(vec![end])) as ArrayRef;
    let ends = StructArray::try_from(vec![("left", end("a")), ("right", end("b"))]).expect("a struct");
    let intake = Intake::new(&weather(&[("temp", "struct<left:string,right:string>")]));
    intake.convert(&rows(Arc::new(ends), Some("pandas.interval")), 0).expect("taken");
    let notices = intake.notices().of_file("");
    assert!(
        matches!(&notices[..], [notice] if notice.message.contains("the side that is closed")),
        "{notices:?}"
    );
}
