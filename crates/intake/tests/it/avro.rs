//! Avro container files.

use arrow::array::{AsArray, Int64Array};
use arrow_avro::{
    compression::CompressionCodec,
    writer::{WriterBuilder, format::AvroOcfFormat},
};
use lineate_intake::infer;

use super::{
    as_saved::{assert_has, file, intake, shown},
    exports::{notices, roles},
    *,
};

const MARKER: &[u8] = b"0123456789abcdef";
/// The origin `a` at the time 0.
const ROW: &[u8] = b"\x02a\0";

fn long(number: usize) -> Vec<u8> {
    let groups = (0..10).map(|at| (2 * number as u128) >> (7 * at)).enumerate();
    let groups = groups.take_while(|(at, rest)| *at == 0 || *rest > 0);
    groups.map(|(_, rest)| rest as u8 & 0x7f | u8::from(rest > 0x7f) << 7).collect()
}

/// A file with an origin, a time and further fields, and with blocks of so many rows.
fn container(fields: &str, codec: &str, blocks: &[(usize, &[u8])]) -> Vec<u8> {
    let schema = format!(
        r#"{{"type":"record","name":"row","fields":[{{"name":"origin","type":"string"}},
            {{"name":"at","type":{{"type":"long","logicalType":"timestamp-millis"}}}}{fields}]}}"#
    );
    let sized = |bytes: &[u8]| [&long(bytes.len()), bytes].concat();
    let entries = ["avro.schema", &schema, "avro.codec", codec].map(|text| sized(text.as_bytes())).concat();
    let blocks = blocks.iter().flat_map(|(rows, bytes)| [&long(*rows), &sized(bytes), MARKER].concat());
    [b"Obj\x01\x04".as_slice(), &entries, b"\0", MARKER].concat().into_iter().chain(blocks).collect()
}

#[test]
fn every_codec_and_every_block_is_read() {
    use CompressionCodec::{Bzip2, Deflate, Snappy, Xz, ZStandard};
    let part = |start: i64| foreign(vec![("x", Arc::new(Int64Array::from_iter_values(start..start + 50)))]);
    for codec in [None, Some(Deflate), Some(Snappy), Some(ZStandard), Some(Bzip2), Some(Xz)] {
        let builder = WriterBuilder::new(part(0).schema().as_ref().clone()).with_compression(codec);
        let mut writer = builder.build::<_, AvroOcfFormat>(Vec::new()).expect("memory");
        writer.write_batches(&[&part(0), &part(50)]).and_then(|()| writer.finish()).expect("memory");
        let (rows, view) = (file("f", writer.into_inner()), Intake::new(&weather(&[("x", "int64")])));
        let batches: Vec<RecordBatch> = view.open(&rows).and_then(Iterator::collect).expect("valid");
        let read =
            batches.iter().flat_map(|batch| batch.column(3).as_primitive::<arrow::datatypes::Int64Type>());
        assert!(read.eq((0..100).map(Some)), "{codec:?}");
        assert_has(&notices(&view, &rows), r#"("container", "avro")"#);
    }
}

#[test]
fn logical_and_nested_types_are_inferred_and_read() {
    let fields = r#",{"name":"kind","type":{"type":"enum","name":"kind","symbols":["new","old"]}},
        {"name":"price","type":["null",{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}]},
        {"name":"tags","type":{"type":"array","items":"string"}},
        {"name":"order","type":{"type":"string","logicalType":"uuid"}}"#;
    let row = [ROW, b"\x02\x02\x04\x01\x00\x02\x02b\0\x48123e4567-e89b-12d3-a456-426614174000"].concat();
    let rows = file("f", container(fields, "null", &[(0, b""), (1, &row)]));
    let known = infer::Known { keys: vec!["origin".into()], ..infer::Known::default() };
    assert_eq!(
        roles(
            &infer::infer(std::slice::from_ref(&rows), &known, &Default::default(), &|_| {})
                .expect("valid")
                .0
        ),
        "Key(String) EventTime Feature(String) Feature(Decimal { precision: 38, scale: 2 }) Feature(List(String)) Feature(Uuid)"
    );
    let view = intake(&[
        ("kind", "string"),
        ("price", "decimal(38,2)"),
        ("tags", "list<string>"),
        ("order", "uuid"),
    ]);
    assert_eq!(shown(view.open(&rows)), "a 1970-01-01 old 2.56 [b] 123e4567e89b12d3a456426614174000");
}

#[test]
fn a_file_that_has_lost_rows_or_would_take_too_much_is_refused() {
    let read = |bytes: &[u8]| shown(intake(&[]).open(&file("f", bytes)));
    let (header, whole) = (container("", "null", &[]).len(), container("", "null", &[(2, &ROW.repeat(2))]));
    assert_eq!(read(&whole), "a 1970-01-01; a 1970-01-01");
    for length in (5..whole.len()).filter(|length| *length != header) {
        let why = read(&whole[..length]);
        assert!(why.contains("truncated") || why.contains("damaged"), "{length}: {why}");
    }
    let field = |of: &str| format!(r#",{{"name":"x","type":{of}}}"#);
    let doubled = (1..30).map(|at| {
        let half = |name: &str| format!(r#"{{"name":"{name}","type":"t{}"}}"#, at - 1);
        field(&format!(r#"{{"type":"record","name":"t{at}","fields":[{},{}]}}"#, half("a"), half("b")))
    });
    let doubled = field(r#"{"type":"fixed","name":"t0","size":1}"#) + &doubled.collect::<String>();
    let huge = field(r#"["null",{"type":"fixed","name":"huge","size":2000000000}]"#);
    for (bytes, why) in [
        (container("", "null", &[(1, &ROW.repeat(3))]), "does not have the rows that it declares"),
        (container("", "null", &[(3, ROW)]), "damaged"),
        (container("", "null", &[(0, ROW)]), "does not have the rows that it declares"),
        (container("", "snappy", &[(1, b"\xff\xff\xff\xff\x0f\0\0\0\0")]), "too large"),
        (container("", "lzo", &[]), "not supported"),
        (container(&huge, "null", &[(1, &[ROW, b"\0"].concat())]), "too large"),
        (container(&doubled, "null", &[]), "too deep or too large"),
        (container(&field(r#"{"type":"array","items":"null"}"#), "null", &[]), "can only have nulls"),
    ] {
        assert_has(&read(&bytes), why);
    }
}
