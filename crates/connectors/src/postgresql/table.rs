//! What the catalog says about a table, and the SQL that formats its rows as JSON for intake.

use arrow::datatypes::{DataType, Field, Schema, TimeUnit};
use lineate_sources::reader::{Columns, Failure, Identity};
use lineate_types::limits::INTAKE_LINE_BYTES;
use tokio_postgres::Row;

use super::session::{Session, get};
use crate::tables::{self, Heartbeat};

const RELATION: &str = "
    SELECT oid::int8, relkind::text, row_security_active(oid) FROM pg_catalog.pg_class WHERE oid = $1::regclass";
/// Looks through domains and arrays, down to the type of single values.
const COLUMNS: &str = "
    WITH RECURSIVE layers (number, name, type, arrays) AS (
        SELECT attnum, attname, atttypid, 0 FROM pg_catalog.pg_attribute
        WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped
        UNION ALL
        SELECT number, name, CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END, arrays + (typtype <> 'd')::int4
        FROM layers JOIN pg_catalog.pg_type t ON t.oid = type WHERE typtype = 'd' OR typcategory = 'A' AND typelem <> 0
    )
    SELECT name::text, typname::text, typnamespace = 'pg_catalog'::regnamespace, typtype::text, arrays
    FROM layers JOIN pg_catalog.pg_type t ON t.oid = type WHERE NOT (typtype = 'd' OR typcategory = 'A' AND typelem <> 0)
    ORDER BY number";

/// A table or view. It cannot be changed or replaced until the transaction ends.
pub(super) struct Table {
    /// Its quoted name with the alias `t`.
    pub(super) from: String,
    pub(super) oid: i64,
    pub(super) kind: TableKind,
    /// Whether policies filter its rows for this role.
    pub(super) has_row_security: bool,
    pub(super) columns: Vec<Column>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TableKind {
    Table,
    View,
    /// A materialized view or a foreign table. Its rows are written in other transactions than those that set their values.
    Copy,
}

pub(super) struct Column {
    pub(super) name: String,
    pub(super) kind: ValueKind,
    /// In how many arrays the values are nested. The dimensions of one array do not count.
    pub(super) arrays: i32,
}

/// The types that differ in how they are formatted or checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueKind {
    Bool,
    Integer,
    Oid,
    Real,
    Double,
    Numeric,
    Money,
    Bytes,
    Date,
    Interval,
    Timestamp,
    TimestampWithZone,
    /// Of pgvector.
    Vector,
    Text,
    /// Its JSON can have any shape.
    Other,
}

impl Table {
    /// Locks and describes `SCHEMA.TABLE`, in a transaction.
    pub(super) fn lock(
        session: &Session,
        name: &str,
        heartbeat: &mut impl Heartbeat,
    ) -> Result<Self, Failure> {
        let name = name.splitn(2, '.').map(quoted).collect::<Vec<_>>().join(".");
        // `LOCK` refuses materialized views, and needs more rights.
        session.execute(&format!("SELECT FROM {name} LIMIT 0"), heartbeat)?;
        let relation = session.query_one(RELATION, &[&name], heartbeat)?;
        let kind = match get::<&str>(&relation, 1)? {
            "v" => TableKind::View,
            "m" | "f" => TableKind::Copy,
            _ => TableKind::Table,
        };
        let columns = session.query(COLUMNS, &[&name], heartbeat)?;
        Ok(Self {
            from: format!("{name} t"),
            oid: get(&relation, 0)?,
            kind,
            has_row_security: get(&relation, 2)?,
            columns: columns.iter().map(Column::of).collect::<Result<_, _>>()?,
        })
    }

    /// The columns that a view uses, with types that fit the same types of features as their JSON.
    pub(super) fn schema(&self, wanted: &Columns) -> Schema {
        let fields =
            self.used(wanted).map(|column| Field::new(column.name.clone(), column.data_type(), true));
        Schema::new(fields.collect::<Vec<_>>())
    }

    /// The notice about the other columns, except for a cursor.
    pub(super) fn left_out(&self, wanted: &Columns, cursor: Option<&str>) -> Option<String> {
        let mut names = self.names();
        let read = tables::selected(&wanted.used, &names);
        names.retain(|name| Some(*name) != cursor);
        tables::left_out(&names, &read)
    }

    /// An expression for a row as the text of a JSON object. A row that intake would refuse for its size is cut just beyond that limit.
    pub(super) fn json(&self, wanted: &Columns) -> String {
        let values: Vec<String> = self
            .used(wanted)
            .map(|column| format!("{} AS {}", column.value(), quoted(&column.name)))
            .collect();
        let (values, most) = (values.join(", "), INTAKE_LINE_BYTES + 1);
        format!(
            "pg_catalog.left((SELECT pg_catalog.row_to_json(r.*) FROM (SELECT {values}) r)::text, {most})"
        )
    }

    /// The statement that counts the keys or events that a view would have.
    pub(super) fn count_statement(&self, wanted: &Columns) -> String {
        let from = &self.from;
        let mut names = wanted.keys_and_time.clone();
        names.retain(|names| !wanted.event_time.contains(names));
        let keys = self.grouping(&names);
        if wanted.identity == Identity::KeysAndTime && !keys.is_empty() {
            return format!(
                "SELECT count(*) FROM (SELECT FROM {from} GROUP BY {}) entities",
                keys.join(", ")
            );
        }
        let ids = self.grouping(&wanted.ids);
        let time = self.grouping(&wanted.event_time);
        if wanted.identity != Identity::Event || ids.is_empty() || time.is_empty() {
            return format!("SELECT count(*) FROM {from}");
        }
        // Each row without an id is an event of its own.
        let events = format!("CASE WHEN num_nulls({}) > 0 THEN count(*) ELSE 1 END", ids.join(", "));
        let identity = [keys, time, ids].concat().join(", ");
        format!(
            "SELECT coalesce(sum(events), 0)::int8 FROM (SELECT {events} AS events FROM {from} GROUP BY {identity}) identities"
        )
    }

    /// The expressions that group rows by some columns of a view.
    fn grouping(&self, wanted: &[Vec<String>]) -> Vec<String> {
        let read = tables::selected(wanted, &self.names());
        let mut expressions: Vec<String> = Vec::new();
        for column in self.columns.iter().filter(|column| read.contains(&column.name.as_str())) {
            // `json` cannot be compared, and `citext` would join keys that the view tells apart.
            let cast = if column.kind == ValueKind::Other { "::text" } else { "" };
            expressions.push(format!("{}{cast}", column.reference()));
        }
        expressions
    }

    fn names(&self) -> Vec<&str> {
        self.columns.iter().map(|column| column.name.as_str()).collect()
    }

    fn used(&self, wanted: &Columns) -> impl Iterator<Item = &Column> {
        let read = tables::selected(&wanted.used, &self.names());
        self.columns.iter().filter(move |column| read.contains(&column.name.as_str()))
    }
}

impl Column {
    /// How SQL refers to it.
    pub(super) fn reference(&self) -> String {
        format!("t.{}", quoted(&self.name))
    }

    fn of(row: &Row) -> Result<Self, Failure> {
        let kind = match (get::<&str>(row, 1)?, get::<bool>(row, 2)?, get::<&str>(row, 3)?) {
            ("bool", true, _) => ValueKind::Bool,
            ("int2" | "int4" | "int8", true, _) => ValueKind::Integer,
            ("oid", true, _) => ValueKind::Oid,
            ("float4", true, _) => ValueKind::Real,
            ("float8", true, _) => ValueKind::Double,
            ("numeric", true, _) => ValueKind::Numeric,
            ("money", true, _) => ValueKind::Money,
            ("bytea", true, _) => ValueKind::Bytes,
            ("date", true, _) => ValueKind::Date,
            ("interval", true, _) => ValueKind::Interval,
            ("timestamp", true, _) => ValueKind::Timestamp,
            ("timestamptz", true, _) => ValueKind::TimestampWithZone,
            ("vector" | "halfvec", false, "b") => ValueKind::Vector,
            ("json" | "jsonb", true, _) | (_, _, "c") | (_, false, "b") => ValueKind::Other,
            _ => ValueKind::Text,
        };
        Ok(Self { name: get(row, 0)?, kind, arrays: get(row, 4)? })
    }

    fn data_type(&self) -> DataType {
        match self.kind {
            // The type of an array does not say how many dimensions it has.
            _ if self.arrays > 0 => DataType::Null,
            ValueKind::Bool => DataType::Boolean,
            ValueKind::Integer | ValueKind::Oid => DataType::Int64,
            ValueKind::Real | ValueKind::Double => DataType::Float64,
            ValueKind::Numeric | ValueKind::Money => DataType::Decimal128(38, 9),
            ValueKind::Bytes => DataType::Binary,
            ValueKind::Date => DataType::Date32,
            ValueKind::Interval => DataType::Duration(TimeUnit::Microsecond),
            ValueKind::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, None),
            ValueKind::TimestampWithZone => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
            ValueKind::Text => DataType::Utf8,
            ValueKind::Vector | ValueKind::Other => DataType::Null,
        }
    }

    /// An expression whose JSON intake reads as the same value.
    fn value(&self) -> String {
        let column = self.reference();
        let base64 = |bytes: &str| format!("translate(encode({bytes}, 'base64'), chr(10), '')");
        match (self.kind, self.arrays) {
            // The shortest digits of a float32 would be another float64.
            (ValueKind::Real, 0) => format!("{column}::float8"),
            (ValueKind::Real, 1) => format!("{column}::float8[]"),
            (ValueKind::Vector, 0) => format!("{column}::float4[]::float8[]"),
            (ValueKind::Oid, 0) => format!("{column}::int8"),
            (ValueKind::Money, 0) => format!("{column}::numeric"),
            (ValueKind::Money, 1) => format!("{column}::numeric[]"),
            (ValueKind::Bytes, 0) => base64(&column),
            // `unnest` would flatten further dimensions. Intake rejects their hexadecimal form.
            (ValueKind::Bytes, 1) => format!(
                "CASE array_ndims({column}) WHEN 1 THEN pg_catalog.to_json(ARRAY(SELECT {} FROM unnest({column}) \
                 WITH ORDINALITY u (bytes, number) ORDER BY u.number)) ELSE pg_catalog.to_json({column}) END",
                base64("u.bytes")
            ),
            // In the zone of the session, the end of the year 9999 can be beyond what RFC 3339 has.
            (ValueKind::TimestampWithZone, 0) => format!(
                "CASE WHEN isfinite({column}) THEN (pg_catalog.to_json({column} AT TIME ZONE 'UTC') #>> '{{}}') || 'Z' \
                 ELSE {column}::text END"
            ),
            _ => column,
        }
    }
}

/// An identifier in SQL.
pub(super) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
