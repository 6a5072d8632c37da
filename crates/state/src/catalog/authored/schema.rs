//! Derives the JSON Schema that `lineate schema` prints. It is checked in, so that only tests depend on `schemars`.
//!
//! The comments of the fields in this folder are its descriptions, and so the text of `docs/reference/definitions.md`.

use std::{borrow::Cow, path::Path};

use schemars::{JsonSchema, Schema, SchemaGenerator, generate::SchemaSettings, json_schema};

use super::{
    BucketValue, CreatedTime, Definitions, Fraction, Identity, Limit, NaiveTimes, Selection,
    selection::SelectionMap,
};

/// Stands for [`lineate_types::Name`].
pub(super) enum Name {}

/// Stands for [`lineate_types::CountsFrom`].
pub(super) enum CountsFrom {}

/// Stands for [`lineate_types::Past`].
pub(super) enum Past {}

/// Stands for [`crate::catalog::watches::LeakKind`].
pub(super) enum LeakKind {}

/// A condition that each new row must meet.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
#[allow(dead_code)]
pub(super) struct Rule {
    /// The name.
    name: Name,
    /// The condition in SQL, such as `amount >= 0`. Null passes.
    check: String,
    /// What happens to a row that breaks it: `warn` writes it, `reject` refuses its whole load or batch, and `hold` puts it
    /// into quarantine. Default: `warn`.
    #[schemars(rename = "else", example = &"warn", example = &"reject", example = &"hold")]
    otherwise: Option<String>,
}

/// Says how a type with its own parser is written.
macro_rules! written_as {
    ($type:ty, $schema:expr) => {
        impl JsonSchema for $type {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> Cow<'static, str> {
                concat!("Written", stringify!($type)).into()
            }

            fn json_schema(generator: &mut SchemaGenerator) -> Schema {
                let schema: fn(&mut SchemaGenerator) -> Schema = $schema;
                schema(generator)
            }
        }
    };
}

written_as!(Name, |_| json_schema!({"type": "string", "pattern": "^[a-z](_?[a-z0-9])*_?$", "maxLength": 63}));
written_as!(CreatedTime, String::json_schema);
written_as!(
    NaiveTimes,
    |_| json_schema!({"type": "string", "pattern": "^[uU][tT][cC]$", "examples": ["utc"]})
);
written_as!(
    CountsFrom,
    |_| json_schema!({"type": "string", "pattern": "^(own_time|arrival)$", "examples": ["own_time", "arrival"]})
);
written_as!(
    Past,
    |_| json_schema!({"type": "string", "pattern": "^(keep|restate)$", "examples": ["keep", "restate"]})
);
written_as!(LeakKind, |_| {
    let kinds = crate::catalog::watches::LeakKind::ALL.map(|kind| kind.as_str());
    json_schema!({"type": "string", "pattern": format!("^({})$", kinds.join("|")), "examples": kinds})
});
written_as!(Fraction, |_| json_schema!({"type": "number", "minimum": 0, "maximum": 1}));
written_as!(Limit, Fraction::json_schema);
written_as!(BucketValue, |_| json_schema!({"type": ["string", "integer", "boolean"]}));
written_as!(Identity, |generator| json_schema!({"anyOf": [
    generator.subschema_for::<Vec<Name>>(),
    {"type": "string", "pattern": "^[rR][oO][wW]$", "examples": ["row"]},
]}));
written_as!(Selection, |generator| json_schema!({"anyOf": [
    {"type": "string", "pattern": "[.]"},
    generator.subschema_for::<SelectionMap>(),
]}));

#[test]
fn the_schema_of_definitions_is_current() {
    let schema = SchemaSettings::draft07().into_generator().into_root_schema_for::<Definitions>();
    let package = std::env::var("CARGO_MANIFEST_DIR").expect("cargo sets it");
    let path = Path::new(&package).join("../../schemas/definitions.json");
    expect_test::expect_file![path].assert_eq(&format!("{:#}\n", schema.as_value()));
}

#[test]
fn the_schema_of_a_rule_has_the_fields_that_its_parser_takes() {
    let schema = schemars::schema_for!(Rule);
    let fields = schema.as_value()["properties"].as_object().expect("a map").keys();
    let fields: Vec<_> = fields.map(|field| format!("`{field}`")).collect();
    let error = serde_json::from_str::<crate::catalog::watches::Rule>(r#"{"unknown": 1}"#)
        .expect_err("no such field");
    assert!(error.to_string().contains(&format!("expected one of {} at", fields.join(", "))), "{error}");
}
