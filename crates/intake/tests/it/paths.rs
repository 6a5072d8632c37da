//! Paths in `from`.

use arrow::{
    array::{Int64Array, ListArray, StructArray},
    datatypes::Int64Type,
};
use lineate_intake::paths;

use super::{
    as_saved::{assert_has, file, parquet, shown},
    *,
};

fn intake(features: &[(&str, &str)], from: &[(&str, &str)]) -> Intake {
    let sources = Some(from.iter().map(|(column, path)| (name(column), (*path).to_owned())).collect());
    Intake::new(&ViewDefinition {
        sources,
        created_time: None,
        naive_times_are_utc: true,
        ..weather(features)
    })
}

#[test]
fn a_path_finds_the_text_of_a_value() {
    let json = r#"{"a": {"b": 1, "c.d": [{"e": 0.10}], "n": null, "0": "x"}, "a.b": 2}"#;
    for (path, expected) in [
        ("a.b", Some("2")),
        ("a.c.d.0.e", Some("0.10")),
        ("a.c.d.1.e", Some("null")),
        ("a.n.x.y", Some("null")),
        ("a.0", Some("\"x\"")),
        ("a.c", None),
        ("a.b.c", None),
    ] {
        assert_eq!(paths::in_json(json, path), expected, "{path}");
    }
}

#[test]
fn all_formats_agree_on_nested_values() {
    let view = intake(&[("x", "int64")], &[("x", "d.list.1")]);
    let expected = "a 2024-01-01 9007199254740993; a 2024-01-01 -; a 2024-01-01 -";
    let documents = [r#"{"list":[1,9007199254740993]}"#, r#"{"list":[1]}"#, "null"];
    let objects = documents.map(|json| format!(r#"{{"origin":"a","at":"2024-01-01","d":{json}}}"#));
    let records = documents.map(|json| format!("a,2024-01-01,\"{}\"\n", json.replace('"', "\"\"")));
    for text in [objects.join("\n"), objects.concat(), format!("origin,at,d\n{}", records.concat())] {
        assert_eq!(shown(view.open(&file("f", &text))), expected, "{text}");
    }

    let lists = [vec![Some(1_i64), Some(9_007_199_254_740_993)], vec![Some(1)], vec![Some(1), Some(2)]];
    let lists: ArrayRef = Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>(lists.map(Some)));
    let (fields, children, _) = StructArray::from(table(vec![("list", lists)])).into_parts();
    let structs: ArrayRef =
        Arc::new(StructArray::new(fields, children, Some(vec![true, true, false].into())));
    let texts = |all: [&str; 3]| -> ArrayRef { Arc::new(StringArray::from(all.to_vec())) };
    let values: ArrayRef = Arc::new(Int64Array::from(vec![Some(9_007_199_254_740_993), None, None]));
    for nested in [structs, texts(documents)] {
        let columns = vec![("origin", texts(["a"; 3])), ("at", texts(["2024-01-01"; 3])), ("d", nested)];
        assert_eq!(view.convert(&table(columns.clone()), 0).expect("valid").column(2), &values);
        assert_eq!(shown(view.open(&parquet("f", columns))), expected);
    }
}

#[test]
fn keys_times_and_a_whole_feature_can_share_a_root() {
    let view = intake(&[("d", "json")], &[("origin", "d.k"), ("at", "d.t")]);
    let rows = file("f", r#"{"d":{"k":"a","t":"2024-01-01"}}"#);
    assert_eq!(shown(view.open(&rows)), r#"a 2024-01-01 {"k":"a","t":"2024-01-01"}"#);
}

#[test]
fn an_outer_field_does_not_stand_in_for_an_absent_nested_one() {
    let view = intake(&[("id", "int64")], &[("id", "data.id")]);
    let flat = file("f", r#"{"origin":"a","at":"2024-01-01","id":1}"#);
    let nested = file("f", r#"{"origin":"a","at":"2024-01-01","id":1,"data":{}}"#);
    assert_eq!(shown(view.open(&flat)), "a 2024-01-01 1");
    assert_has(&shown(view.open(&nested)), "nothing at `data.id`");
    let source = view.allowing_schema_changes().allowing_absent_fields(true);
    assert_eq!(shown(source.open(&flat)), "a 2024-01-01 1");
    let without_data = file("f", r#"{"origin":"a","at":"2024-01-01","id":1,"type":"ping"}"#);
    for rows in [without_data, nested] {
        assert_eq!(shown(source.open(&rows)), "a 2024-01-01 -");
    }
}
