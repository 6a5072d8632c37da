//! Converts Arrow columns of every type.

use std::sync::Arc;

use arrow::{
    array::{
        Array, ArrayRef, AsArray, BinaryArray, BinaryViewArray, BooleanArray, Date32Array, Date64Array,
        Decimal32Array, Decimal128Array, Decimal256Array, DictionaryArray, FixedSizeBinaryArray,
        FixedSizeListArray, Float16Array, Float32Array, Float64Array, Int8Array, Int32Array, Int64Array,
        LargeBinaryArray, LargeListArray, LargeStringArray, ListArray, ListViewArray, MapArray, NullArray,
        RunArray, StringArray, StringViewArray, StructArray, TimestampMicrosecondArray,
        TimestampMillisecondArray, TimestampNanosecondArray, TimestampSecondArray, UInt8Array, UInt64Array,
    },
    buffer::{Buffer, NullBuffer, OffsetBuffer, ScalarBuffer},
    compute::concat,
    datatypes::{DataType as ArrowType, Field, Float32Type, Float64Type, Int32Type, Int64Type, i256},
};
use expect_test::expect;
use lineate_intake::Intake;

use super::{NOON_US, convert, foreign, table, times, weather};

fn same(column: impl Array + 'static, wanted: &str, expected: impl Array + 'static) {
    let column: ArrayRef = Arc::new(column);
    let found = convert(column.clone(), wanted).expect(wanted);
    assert_eq!(found.to_data(), expected.to_data(), "{} as {wanted}", column.data_type());
}

fn rejected(column: impl Array + 'static, wanted: &str) -> String {
    convert(Arc::new(column), wanted).expect_err(wanted)
}

#[test]
fn integers_of_every_width_convert_if_they_fit() {
    same(Int8Array::from(vec![Some(-1), None]), "int64", Int64Array::from(vec![Some(-1), None]));
    same(UInt8Array::from(vec![255]), "int32", Int32Array::from(vec![255]));
    same(UInt64Array::from(vec![i64::MAX as u64]), "int64", Int64Array::from(vec![i64::MAX]));
    same(Int64Array::from(vec![i64::from(i32::MIN)]), "int32", Int32Array::from(vec![i32::MIN]));
    let why = rejected(UInt64Array::from(vec![Some(1), None, Some(u64::MAX)]), "int64");
    assert_eq!(why, "row 3, column `temp`: 18446744073709551615 does not fit int64; use the type `uint64`");
    let why = rejected(Int64Array::from(vec![1 << 31]), "int32");
    assert_eq!(why, "row 1, column `temp`: 2147483648 does not fit int32");
}

#[test]
fn whole_numbers_are_the_same_as_integers_floats_and_decimals() {
    let decimals =
        |values: Vec<i128>| Decimal128Array::from(values).with_precision_and_scale(5, 2).expect("fits");
    same(Int64Array::from(vec![Some(1), None]), "float64", Float64Array::from(vec![Some(1.0), None]));
    same(Float64Array::from(vec![Some(-0.0), None]), "int64", Int64Array::from(vec![Some(0), None]));
    same(Float32Array::from(vec![7.0]), "int32", Int32Array::from(vec![7]));
    same(Int8Array::from(vec![7]), "decimal(5,2)", decimals(vec![700]));
    same(decimals(vec![700]), "int64", Int64Array::from(vec![7]));
    same(decimals(vec![710]), "float64", Float64Array::from(vec![7.1]));
    expect!["row 2, column `temp`: 1.5 does not fit int64"]
        .assert_eq(&rejected(Float64Array::from(vec![1.0, 1.5]), "int64"));
    expect!["row 1, column `temp`: NaN does not fit int64"]
        .assert_eq(&rejected(Float64Array::from(vec![f64::NAN]), "int64"));
    expect![
        "row 1, column `temp`: `9007199254740993` does not fit float64: it would become 9007199254740992"
    ]
    .assert_eq(&rejected(Int64Array::from(vec![9_007_199_254_740_993]), "float64"));
    expect!["row 1, column `temp`: 9007199254740994 may have been rounded: a float does not tell whole numbers beyond 2^53 apart; write the column as int64"]
        .assert_eq(&rejected(Float64Array::from(vec![9_007_199_254_740_994.0]), "int64"));
    expect!["row 1, column `temp`: 16777218 may have been rounded: a float does not tell whole numbers beyond 2^24 apart; write the column as int64"]
        .assert_eq(&rejected(Float32Array::from(vec![16_777_218.0]), "int64"));
    expect!["row 1, column `temp`: 7.10 does not fit int64"]
        .assert_eq(&rejected(decimals(vec![710]), "int64"));
    expect!["row 1, column `temp`: 1000 does not fit decimal(5,2)"]
        .assert_eq(&rejected(Int64Array::from(vec![1_000]), "decimal(5,2)"));
    expect!["column `temp`: expected string, found int64"]
        .assert_eq(&rejected(Int64Array::from(vec![1]), "string"));
    expect!["column `temp`: expected float64, found string"]
        .assert_eq(&rejected(StringArray::from(vec!["1"]), "float64"));
}

#[test]
fn a_float64_becomes_a_float32_unless_it_is_too_large() {
    same(
        Float64Array::from(vec![Some(0.5), None, Some(-0.0)]),
        "float32",
        Float32Array::from(vec![Some(0.5), None, Some(-0.0)]),
    );
    same(Float64Array::from(vec![0.1]), "float32", Float32Array::from(vec![0.1]));
    expect!["row 2, column `temp`: `1e39` does not fit float32"]
        .assert_eq(&rejected(Float64Array::from(vec![0.5, 1e39]), "float32"));
}

#[test]
fn floats_keep_every_bit() {
    let bits = [0x7ff0_0000_0000_0001, 0xfff8_dead_beef_0001, 0x8000_0000_0000_0000, 1];
    let floats = Float64Array::from_iter_values(bits.map(f64::from_bits));
    let found = convert(Arc::new(floats), "float64").expect("floats");
    let found = found.as_primitive::<Float64Type>().values().iter().map(|float| float.to_bits());
    assert_eq!(found.collect::<Vec<_>>(), bits);

    let singles = Float32Array::from_iter_values([0x7f80_0001, 0x8000_0000_u32].map(f32::from_bits));
    let found = convert(Arc::new(singles), "float64").expect("floats");
    let found = found.as_primitive::<Float64Type>().values().iter().map(|float| float.to_bits());
    assert_eq!(found.collect::<Vec<_>>(), [0x7ff0_0000_2000_0000, 0x8000_0000_0000_0000]);

    let halves = Float16Array::new(Buffer::from_slice_ref([0x3c00, 0x8000_u16]).into(), None);
    let found = convert(Arc::new(halves), "float32").expect("floats");
    let found = found.as_primitive::<Float32Type>().values().iter().map(|float| float.to_bits());
    assert_eq!(found.collect::<Vec<_>>(), [0x3f80_0000, 0x8000_0000]);
}

#[test]
fn text_and_bytes_convert_from_every_layout() {
    let expected = || StringArray::from(vec![Some("a"), None, Some("é")]);
    same(LargeStringArray::from(vec![Some("a"), None, Some("é")]), "string", expected());
    same(StringViewArray::from(vec![Some("a"), None, Some("é")]), "string", expected());
    let dictionary: DictionaryArray<Int32Type> = vec![Some("a"), None, Some("é")].into_iter().collect();
    same(dictionary, "string", expected());
    let runs: RunArray<Int32Type> = vec![Some("a"), None, Some("é")].into_iter().collect();
    same(runs, "string", expected());
    let bytes = || BinaryArray::from_opt_vec(vec![Some(b"\xff"), None]);
    same(LargeBinaryArray::from_opt_vec(vec![Some(b"\xff"), None]), "bytes", bytes());
    same(BinaryViewArray::from_iter([Some(b"\xff"), None]), "bytes", bytes());
    let fixed = FixedSizeBinaryArray::try_from_iter([b"\xff"].into_iter()).expect("fixed");
    same(fixed, "bytes", BinaryArray::from_vec(vec![b"\xff"]));
    expect!["column `temp`: expected bytes, found string"].assert_eq(&rejected(expected(), "bytes"));
    expect!["column `temp`: expected string, found bytes"].assert_eq(&rejected(bytes(), "string"));
}

#[test]
fn dictionaries_of_any_values_are_unpacked() {
    let keys = Int32Array::from(vec![Some(1), Some(0), None]);
    let values: ArrayRef = Arc::new(Int64Array::from(vec![Some(7), None]));
    let dictionary = DictionaryArray::try_new(keys, values).expect("dictionary");
    same(dictionary, "int64", Int64Array::from(vec![None, Some(7), None]));
}

#[test]
fn the_unpacked_size_of_a_dictionary_is_limited() {
    let long = "x".repeat(1 << 20);
    let keys = Int32Array::from(vec![0; 1_000]);
    let values: ArrayRef = Arc::new(StringArray::from(vec![long.as_str()]));
    let dictionary = DictionaryArray::try_new(keys, values).expect("dictionary");
    expect!["bytes of an unpacked column: 1048576000, but the limit is 536870912"]
        .assert_eq(&rejected(dictionary, "string"));
}

#[test]
fn a_column_of_the_null_type_is_all_null() {
    for wanted in ["int64", "string", "vector<float32,2>", "struct<a:int64>", "map<string,int64>", "uuid"] {
        assert_eq!(convert(Arc::new(NullArray::new(3)), wanted).expect(wanted).null_count(), 3);
    }
}

#[test]
fn timestamps_become_microseconds_utc_or_are_rejected() {
    let expected = || TimestampMicrosecondArray::from(vec![Some(NOON_US), None]).with_timezone("UTC");
    let zoned = |zone: &str| TimestampMicrosecondArray::from(vec![Some(NOON_US), None]).with_timezone(zone);
    same(zoned("UTC"), "timestamp", expected());
    same(zoned("America/New_York"), "timestamp", expected());
    let seconds = TimestampSecondArray::from(vec![Some(NOON_US / 1_000_000), None]).with_timezone("+02:00");
    same(seconds, "timestamp", expected());
    let millis = TimestampMillisecondArray::from(vec![Some(NOON_US / 1_000), None]).with_timezone("UTC");
    same(millis, "timestamp", expected());
    let nanos = TimestampNanosecondArray::from(vec![Some(NOON_US * 1_000), None]).with_timezone("UTC");
    same(nanos, "timestamp", expected());
    same(
        TimestampNanosecondArray::from(vec![Some(NOON_US * 1_000 + 999), None]).with_timezone("UTC"),
        "timestamp",
        expected(),
    );
    expect![
        "row 2, column `temp`: 9223372036854775807 does not fit timestamp (whole microseconds in 64 bits)"
    ]
    .assert_eq(&rejected(TimestampSecondArray::from(vec![0, i64::MAX]).with_timezone("UTC"), "timestamp"));
    expect!["column `temp`: expected timestamps with a time zone, found timestamps without one; give them their zone, in pandas with `.dt.tz_localize(...)`; only if they are UTC, set `naive_times: utc` in the view; for another zone, say `--time-zone`"]
        .assert_eq(&rejected(TimestampMicrosecondArray::from(vec![NOON_US]), "timestamp"));
    expect!["column `temp`: expected timestamps with a time zone, found dates; set `naive_times: utc` in the view to read them as 00:00 UTC"]
        .assert_eq(&rejected(Date32Array::from(vec![1]), "timestamp"));
    same(StringArray::from(vec![Some("2013-06-01T14:00:00+02:00"), None]), "timestamp", expected());
    same(Int64Array::from(vec![Some(NOON_US / 1_000_000), None]), "timestamp", expected());
    same(Float64Array::from(vec![Some((NOON_US / 1_000) as f64), None]), "timestamp", expected());
    expect!["row 2, column `temp`: `1370088000000` is in milliseconds since 1970, and earlier times of the column in seconds"]
        .assert_eq(&rejected(Int64Array::from(vec![1_370_088_000, 1_370_088_000_000]), "timestamp"));
}

#[test]
fn times_without_a_zone_are_utc_if_the_view_says_so() {
    let mut view = weather(&[]);
    view.naive_times_are_utc = true;
    let naive: ArrayRef = Arc::new(TimestampMillisecondArray::from(vec![NOON_US / 1_000]));
    let rows = table(vec![
        ("origin", Arc::new(StringArray::from(vec!["JFK"]))),
        ("at", naive.clone()),
        ("known", naive),
    ]);
    let batch = Intake::new(&view).convert(&rows, 0).expect("naive times");
    assert_eq!(batch.column(1).to_data(), times(vec![Some(NOON_US)]).to_data());
}

#[test]
fn dates_are_whole_days() {
    let day_ms = 86_400_000;
    same(Date64Array::from(vec![-day_ms, 2 * day_ms]), "date", Date32Array::from(vec![-1, 2]));
    expect!["row 2, column `temp`: 1970-01-01T00:00:00.001 does not fit date"]
        .assert_eq(&rejected(Date64Array::from(vec![0, 1]), "date"));
    let midnight = |day: i64| TimestampMillisecondArray::from(vec![day * day_ms]);
    same(midnight(-1), "date", Date32Array::from(vec![-1]));
    same(midnight(1).with_timezone("UTC"), "date", Date32Array::from(vec![1]));
    same(StringArray::from(vec!["1970-01-02"]), "date", Date32Array::from(vec![1]));
    expect!["row 1, column `temp`: 1970-01-01T00:00:00.001 does not fit date"]
        .assert_eq(&rejected(TimestampMillisecondArray::from(vec![1]), "date"));
    expect!["column `temp`: expected date, found Timestamp(ms, \"+02:00\")"]
        .assert_eq(&rejected(midnight(1).with_timezone("+02:00"), "date"));
}

#[test]
fn uuids_convert_from_bytes_and_text() {
    let uuid = || FixedSizeBinaryArray::try_from_iter([*b"0123456789abcdef"].into_iter()).expect("uuid");
    same(uuid(), "uuid", uuid());
    same(StringArray::from(vec!["30313233-3435-3637-3839-616263646566"]), "uuid", uuid());
    same(BinaryViewArray::from_iter([Some(b"0123456789abcdef")]), "uuid", uuid());
    expect!["row 1, column `temp`: expected the 16 bytes of a uuid, found 1"]
        .assert_eq(&rejected(BinaryArray::from_vec(vec![b"0"]), "uuid"));
    expect!["row 1, column `temp`: expected a uuid such as 123e4567-e89b-12d3-a456-426614174000, found `x`"]
        .assert_eq(&rejected(StringViewArray::from(vec!["x"]), "uuid"));
    let short = FixedSizeBinaryArray::try_from_iter([*b"0123"].into_iter()).expect("short");
    expect!["column `temp`: expected uuid (16 bytes or text), found FixedSizeBinary(4)"]
        .assert_eq(&rejected(short, "uuid"));
}

#[test]
fn json_is_validated_and_stays_unchanged() {
    let text = || StringArray::from(vec![Some(" {\"b\": 1.0, \"a\": [null]} "), None]);
    same(text(), "json", text());
    expect!["row 2, column `temp`: `{\"a\":}` is not JSON: expected value at line 1 column 6"]
        .assert_eq(&rejected(StringArray::from(vec!["1", "{\"a\":}"]), "json"));
}

#[test]
fn decimals_are_only_rescaled_without_loss() {
    let expected = Decimal128Array::from(vec![150]).with_precision_and_scale(5, 2).expect("fits");
    let wider = Decimal128Array::from(vec![15_000]).with_precision_and_scale(20, 4).expect("fits");
    same(wider, "decimal(5,2)", expected.clone());
    let narrow = Decimal32Array::from(vec![15]).with_precision_and_scale(3, 1).expect("fits");
    same(narrow, "decimal(5,2)", expected.clone());
    let widest = Decimal256Array::from(vec![i256::from_i128(150_000)]);
    let widest = widest.with_precision_and_scale(70, 5).expect("fits");
    same(widest, "decimal(5,2)", expected);
    let fine = Decimal128Array::from(vec![15_001]).with_precision_and_scale(20, 4).expect("fits");
    expect!["row 1, column `temp`: 1.5001 does not fit decimal(5,2)"]
        .assert_eq(&rejected(fine, "decimal(5,2)"));
    let long = Decimal128Array::from(vec![1_000]).with_precision_and_scale(4, 0).expect("fits");
    expect!["row 1, column `temp`: 1000 does not fit decimal(5,2)"]
        .assert_eq(&rejected(long, "decimal(5,2)"));
}

fn item(data_type: ArrowType) -> Arc<Field> {
    Arc::new(Field::new("element", data_type, true))
}

#[test]
fn lists_convert_from_every_layout() {
    let expected = || {
        ListArray::from_iter_primitive::<Int64Type, _, _>(vec![Some(vec![Some(1), None]), None, Some(vec![])])
    };
    let large = LargeListArray::from_iter_primitive::<Int32Type, _, _>(vec![
        Some(vec![Some(1), None]),
        None,
        Some(vec![]),
    ]);
    same(large, "list<int64>", expected());
    let values: ArrayRef = Arc::new(Int64Array::from(vec![Some(9), None, Some(1)]));
    let views = ListViewArray::try_new(
        item(ArrowType::Int64),
        ScalarBuffer::from(vec![2, 0, 0]),
        ScalarBuffer::from(vec![1, 3, 0]),
        values,
        Some(NullBuffer::from(vec![true, false, true])),
    )
    .expect("views");
    let one =
        ListArray::from_iter_primitive::<Int64Type, _, _>(vec![Some(vec![Some(1)]), None, Some(vec![])]);
    same(views, "list<int64>", one);
    let sliced: ArrayRef = Arc::new(expected());
    let found = convert(sliced.slice(1, 2), "list<int64>").expect("lists");
    assert_eq!(found.to_data(), sliced.slice(1, 2).to_data());
    let bad = ListArray::from_iter_primitive::<Int64Type, _, _>(vec![
        Some(vec![]),
        Some(vec![Some(0), Some(1 << 40)]),
    ]);
    expect!["row 2, column `temp[]`: 1099511627776 does not fit int32"]
        .assert_eq(&rejected(bad, "list<int32>"));
    expect!["column `temp`: expected list<int64>, found int64"]
        .assert_eq(&rejected(Int64Array::from(vec![1]), "list<int64>"));
}

#[test]
fn invalid_values_behind_nulls_are_ignored() {
    // The value of the second list would be rejected, but the list is null.
    let lists = ListArray::try_new(
        item(ArrowType::Int64),
        OffsetBuffer::new(ScalarBuffer::from(vec![0, 1, 2, 3])),
        Arc::new(Int64Array::from(vec![1, 1 << 40, 3])),
        Some(NullBuffer::from(vec![true, false, true])),
    );
    let expected = ListArray::from_iter_primitive::<Int32Type, _, _>(vec![
        Some(vec![Some(1)]),
        None,
        Some(vec![Some(3)]),
    ]);
    same(lists.expect("lists"), "list<int32>", expected);

    let numbers: ArrayRef = Arc::new(Int64Array::from(vec![1, 1 << 40]));
    let fields = vec![Field::new("a", ArrowType::Int64, true)].into();
    let structs = StructArray::try_new(fields, vec![numbers], Some(NullBuffer::from(vec![true, false])));
    let found = convert(Arc::new(structs.expect("structs")), "struct<a:int32>").expect("structs");
    assert_eq!(found.as_struct().column(0).null_count(), 1);
}

#[test]
fn vectors_have_their_length_and_no_null_elements() {
    let fixed = |values: Vec<Option<f32>>, nulls: Option<Vec<bool>>| {
        let field = item(ArrowType::Float32);
        let values = Arc::new(Float32Array::from(values));
        FixedSizeListArray::try_new(field, 2, values, nulls.map(NullBuffer::from)).expect("vectors")
    };
    let found = convert(
        Arc::new(fixed(
            vec![Some(1.0), Some(2.0), None, Some(9.0), Some(3.0), Some(4.0)],
            Some(vec![true, false, true]),
        )),
        "vector<float32,2>",
    )
    .expect("vectors");
    let vectors = found.as_fixed_size_list();
    assert_eq!(vectors.values().as_primitive::<Float32Type>().values(), &[1.0, 2.0, 0.0, 0.0, 3.0, 4.0]);
    assert!(vectors.is_null(1) && vectors.values().null_count() == 0);

    let lists =
        ListArray::from_iter_primitive::<Float32Type, _, _>(vec![Some(vec![Some(1.0), Some(2.0)]), None]);
    let found = convert(Arc::new(lists), "vector<float64,2>").expect("vectors");
    assert_eq!(found.as_fixed_size_list().value(0).as_primitive::<Float64Type>().values(), &[1.0, 2.0]);
    let all_null =
        convert(Arc::new(fixed(vec![None, None], Some(vec![false]))), "vector<float32,2>").expect("null");
    assert_eq!(all_null.null_count(), 1);

    expect!["row 2, column `temp[]`: the elements of a vector must not be null"]
        .assert_eq(&rejected(fixed(vec![Some(1.0), Some(2.0), Some(3.0), None], None), "vector<float32,2>"));
    let ragged = ListArray::from_iter_primitive::<Float32Type, _, _>(vec![Some(vec![Some(1.0)])]);
    expect!["row 1, column `temp`: expected 2 elements, found 1"]
        .assert_eq(&rejected(ragged, "vector<float32,2>"));
    let why = rejected(fixed(vec![Some(1.0), Some(2.0)], None), "vector<float32,3>");
    assert!(why.contains("expected vector<float32,3>, found FixedSizeList"), "{why}");
}

fn map(keys: Vec<&str>, values: Vec<Option<i32>>, ends: Vec<i32>) -> MapArray {
    let fields = vec![Field::new("key", ArrowType::Utf8, false), Field::new("value", ArrowType::Int32, true)];
    let columns: Vec<ArrayRef> = vec![Arc::new(StringArray::from(keys)), Arc::new(Int32Array::from(values))];
    let entries = StructArray::try_new(fields.into(), columns, None).expect("entries");
    let field = Arc::new(Field::new("key_value", entries.data_type().clone(), false));
    MapArray::try_new(field, OffsetBuffer::new(ScalarBuffer::from(ends)), entries, None, false).expect("map")
}

#[test]
fn maps_keep_their_order_and_reject_duplicate_keys() {
    let found = convert(
        Arc::new(map(vec!["b", "a", "b"], vec![Some(1), None, Some(2)], vec![0, 2, 3])),
        "map<string,int64>",
    )
    .expect("maps");
    let found = found.as_map();
    assert_eq!(found.keys().as_string::<i32>().iter().flatten().collect::<Vec<_>>(), ["b", "a", "b"]);
    assert_eq!(found.value_offsets(), [0, 2, 3]);
    expect!["row 2, column `temp`: the key `a` occurs twice in a map"]
        .assert_eq(&rejected(map(vec!["a", "a", "a"], vec![None; 3], vec![0, 1, 3]), "map<string,int64>"));
    let why = rejected(map(vec!["a"], vec![None], vec![0, 1]), "map<string,string>");
    assert_eq!(why, "column `temp.values`: expected string, found int32");
}

#[test]
fn structs_match_by_field_name() {
    let a: ArrayRef = Arc::new(Int64Array::from(vec![1]));
    let b: ArrayRef = Arc::new(StringArray::from(vec!["x"]));
    let fields = vec![Field::new("b", ArrowType::Utf8, true), Field::new("a", ArrowType::Int64, true)];
    let structs =
        || StructArray::try_new(fields.clone().into(), vec![b.clone(), a.clone()], None).expect("structs");
    let found = convert(Arc::new(structs()), "struct<a:int64,b:string>").expect("structs");
    assert_eq!(found.as_struct().column_names(), ["a", "b"]);
    expect!["column `temp`: expected struct<a:int64,b:string,c:int64>, found a struct without field `c`"]
        .assert_eq(&rejected(structs(), "struct<a:int64,b:string,c:int64>"));
    expect!["column `temp`: field `b` is not in struct<a:int64>; did you mean `a`?"]
        .assert_eq(&rejected(structs(), "struct<a:int64>"));
    expect!["column `temp.b`: expected int64, found string"]
        .assert_eq(&rejected(structs(), "struct<a:int64,b:int64>"));
}

#[test]
fn unknown_columns_are_reported_with_a_suggestion() {
    let intake = Intake::new(&weather(&[("temp", "int64"), ("wind_dir", "float64")]));
    let number: ArrayRef = Arc::new(Int64Array::from(vec![1]));
    let float: ArrayRef = Arc::new(Float64Array::from(vec![1.0]));
    let error = |columns| intake.convert(&foreign(columns), 0).expect_err("names").to_string();
    expect!["column `temp` (int64) of view `weather@v1` is missing; every row needs all columns; did you mean `tmp`? `--column temp=tmp` says so"]
        .assert_eq(&error(vec![("tmp", number.clone()), ("wind_dir", float.clone())]));
    expect!["column `wind_dir` (float64) of view `weather@v1` is missing; every row needs all columns"]
        .assert_eq(&error(vec![("temp", number.clone())]));
    expect!["column `temp` occurs twice"].assert_eq(&error(vec![
        ("temp", number.clone()),
        ("temp", number.clone()),
        ("wind_dir", float.clone()),
    ]));
    let schema = foreign(vec![("temp", float)]).schema();
    assert!(intake.check_schema(&schema).is_err());
}

#[test]
fn keys_and_event_times_are_never_null() {
    let intake = Intake::new(&weather(&[]));
    let rows = |keys: Vec<Option<&str>>, at: Vec<Option<i64>>| {
        let keys: ArrayRef = Arc::new(StringArray::from(keys));
        let known = times(vec![None; at.len()]);
        intake.convert(&table(vec![("origin", keys), ("at", times(at)), ("known", known)]), 100)
    };
    assert!(rows(vec![Some("JFK")], vec![Some(1)]).is_ok());
    expect!["row 102, column `origin`: must not be null"]
        .assert_eq(&rows(vec![Some("JFK"), None], vec![Some(1), Some(1)]).expect_err("null key").to_string());
    expect!["row 101, column `at`: must not be null"]
        .assert_eq(&rows(vec![Some("JFK")], vec![None]).expect_err("null time").to_string());
}

#[test]
fn the_tombstone_mark_can_be_missing_or_null() {
    let intake = Intake::new(&weather(&[("temp", "int64")]));
    let number: ArrayRef = Arc::new(Int64Array::from(vec![None, None, None]));
    let marks: ArrayRef = Arc::new(BooleanArray::from(vec![Some(true), None, Some(false)]));
    let deleted = |columns| {
        let batch = intake.convert(&foreign(columns), 0).expect("rows");
        batch.column(intake.schema().deleted()).as_boolean().values().iter().collect::<Vec<_>>()
    };
    assert_eq!(deleted(vec![("temp", number.clone()), ("__deleted", marks)]), [true, false, false]);
    assert_eq!(deleted(vec![("temp", number.clone())]), [false, false, false]);
    let null: ArrayRef = Arc::new(NullArray::new(3));
    assert_eq!(deleted(vec![("temp", number.clone()), ("__deleted", null)]), [false, false, false]);
    let error = intake.convert(&foreign(vec![("temp", number.clone()), ("__deleted", number)]), 0);
    expect!["column `__deleted`: expected bool, found int64"]
        .assert_eq(&error.expect_err("mark").to_string());
}

#[test]
fn the_size_of_rows_and_keys_is_limited() {
    let intake = Intake::new(&weather(&[("temp", "list<string>")]));
    let text: ArrayRef = Arc::new(StringArray::from(vec!["x".repeat(1 << 20)]));
    let lists = ListArray::try_new(item(ArrowType::Utf8), OffsetBuffer::from_lengths([0, 1]), text, None);
    let error = intake.convert(&foreign(vec![("temp", Arc::new(lists.expect("lists")))]), 0);
    expect!["row 2 takes 1048608 bytes; at most 1048576 are allowed"]
        .assert_eq(&error.expect_err("too long").to_string());

    let intake = Intake::new(&weather(&[]));
    let key = |length: usize| -> ArrayRef { Arc::new(StringArray::from(vec!["k".repeat(length)])) };
    let rows = |key| table(vec![("origin", key), ("at", times(vec![Some(1)])), ("known", times(vec![None]))]);
    assert!(intake.convert(&rows(key(4_092)), 0).is_ok());
    expect!["row 1: the entity key takes 4097 bytes; at most 4096 are allowed"]
        .assert_eq(&intake.convert(&rows(key(4_093)), 0).expect_err("too long").to_string());
}

#[test]
fn slices_convert_like_whole_columns() {
    let column: ArrayRef = Arc::new(Int8Array::from(vec![Some(1), None, Some(3), Some(4)]));
    let whole = convert(column.clone(), "int64").expect("numbers");
    let parts = [convert(column.slice(0, 1), "int64"), convert(column.slice(1, 3), "int64")];
    let parts: Vec<ArrayRef> = parts.into_iter().map(|part| part.expect("numbers")).collect();
    let joined = concat(&parts.iter().map(AsRef::as_ref).collect::<Vec<_>>()).expect("joined");
    assert_eq!(joined.to_data(), whole.to_data());
}
