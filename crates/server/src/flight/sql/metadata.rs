//! What drivers ask about a database: its catalogs, schemas and tables, and what it supports.

use arrow::{
    array::RecordBatch,
    datatypes::{DataType, Field, Schema, SchemaRef},
};
use arrow_flight::sql::{
    Command, CommandGetSqlInfo, Nullable, Searchable, XdbcDataType,
    metadata::{SqlInfoData, XdbcTypeInfo, XdbcTypeInfoData, XdbcTypeInfoDataBuilder},
};
use lineate_node::sql::{CATALOG, SYSTEM, SchemaInfo};
use lineate_service::{App, Error, Result, sql};

use super::{Driver, facts};

/// The type of the tables of projects.
const TABLE: &str = "TABLE";
/// The type of the tables about the store.
const SYSTEM_TABLE: &str = "SYSTEM TABLE";
/// The number of facts that a driver can ask for at once.
const FACTS: usize = 1_000;
/// The column with the position of a column in its key.
const SEQUENCE: (&str, DataType, bool) = ("key_sequence", DataType::Int32, false);
/// Names of types, and their numbers in ODBC.
const TYPES: [(&str, XdbcDataType); 10] = [
    ("BOOLEAN", XdbcDataType::XdbcBit),
    ("INTEGER", XdbcDataType::XdbcInteger),
    ("BIGINT", XdbcDataType::XdbcBigint),
    ("REAL", XdbcDataType::XdbcReal),
    ("DOUBLE", XdbcDataType::XdbcDouble),
    ("DECIMAL", XdbcDataType::XdbcDecimal),
    ("VARCHAR", XdbcDataType::XdbcVarchar),
    ("BYTEA", XdbcDataType::XdbcVarbinary),
    ("DATE", XdbcDataType::XdbcDate),
    ("TIMESTAMP", XdbcDataType::XdbcTimestamp),
];

/// The columns of the result of a command.
///
/// # Errors
/// The command is not supported.
pub(super) fn schema(command: &Command) -> Result<SchemaRef> {
    Ok(match command.clone() {
        Command::CommandGetCatalogs(command) => command.into_builder().schema(),
        Command::CommandGetDbSchemas(command) => command.into_builder().schema(),
        Command::CommandGetTables(command) => command.into_builder().schema(),
        Command::CommandGetTableTypes(command) => command.into_builder().schema(),
        Command::CommandGetSqlInfo(_) => facts()?.schema(),
        Command::CommandGetXdbcTypeInfo(_) => types()?.schema(),
        Command::CommandGetPrimaryKeys(_) => keys(&[""], &[("key_name", DataType::Utf8, true), SEQUENCE]),
        Command::CommandGetImportedKeys(_)
        | Command::CommandGetExportedKeys(_)
        | Command::CommandGetCrossReference(_) => {
            let (name, rule) = (|name| (name, DataType::Utf8, true), |name| (name, DataType::UInt8, false));
            keys(
                &["pk_", "fk_"],
                &[
                    SEQUENCE,
                    name("fk_key_name"),
                    name("pk_key_name"),
                    rule("update_rule"),
                    rule("delete_rule"),
                ],
            )
        }
        other => return Err(unsupported(&other)),
    })
}

/// The result of a command.
///
/// # Errors
/// The command is not supported, or the leader of the cluster cannot be reached.
pub(super) async fn batch(app: &App, command: Command, driver: Driver) -> Result<RecordBatch> {
    let batch = match command {
        Command::CommandGetCatalogs(command) => {
            let mut catalogs = command.into_builder();
            catalogs.append(CATALOG);
            catalogs.build()
        }
        Command::CommandGetDbSchemas(command) => {
            let mut schemas = command.into_builder();
            for schema in sql::schemas(app, false).await? {
                schemas.append(CATALOG, schema.name);
            }
            schemas.build()
        }
        Command::CommandGetTables(command) => {
            let mut tables = command.into_builder();
            for SchemaInfo { name, tables: of_schema } in sql::schemas(app, tables.include_schema()).await? {
                let kind = if name == SYSTEM { SYSTEM_TABLE } else { TABLE };
                for table in of_schema {
                    let columns = driver.columns(table.columns.unwrap_or_else(|| Schema::empty().into()));
                    tables.append(CATALOG, &name, &table.name, kind, &columns).map_err(unbuilt)?;
                }
            }
            tables.build()
        }
        Command::CommandGetTableTypes(command) => {
            let mut types = command.into_builder();
            types.append(SYSTEM_TABLE);
            types.append(TABLE);
            types.build()
        }
        Command::CommandGetSqlInfo(CommandGetSqlInfo { info }) => {
            if info.len() > FACTS {
                return Err(Error::Invalid(format!("ask for at most {FACTS} facts at once")));
            }
            facts()?.record_batch(info)
        }
        Command::CommandGetXdbcTypeInfo(command) => types()?.record_batch(command.data_type),
        // No table declares keys.
        other => Ok(RecordBatch::new_empty(schema(&other)?)),
    };
    batch.map_err(unbuilt)
}

/// The columns of a list of keys: those that name a column, with each prefix, and then others.
fn keys(prefixes: &[&str], others: &[(&str, DataType, bool)]) -> SchemaRef {
    let parts = [("catalog", true), ("db_schema", true), ("table", false), ("column", false)];
    let names = prefixes.iter().flat_map(|prefix| {
        parts.map(|(part, nullable)| Field::new(format!("{prefix}{part}_name"), DataType::Utf8, nullable))
    });
    let others =
        others.iter().map(|(name, data_type, nullable)| Field::new(*name, data_type.clone(), *nullable));
    Schema::new(names.chain(others).collect::<Vec<_>>()).into()
}

fn facts() -> Result<SqlInfoData> {
    facts::all().map_err(unbuilt)
}

fn types() -> Result<XdbcTypeInfoData> {
    let mut types = XdbcTypeInfoDataBuilder::new();
    for (name, data_type) in TYPES {
        types.append(XdbcTypeInfo {
            type_name: name.to_owned(),
            data_type,
            sql_data_type: data_type,
            nullable: Nullable::NullabilityNullable,
            case_sensitive: data_type == XdbcDataType::XdbcVarchar,
            searchable: Searchable::Full,
            ..XdbcTypeInfo::default()
        });
    }
    types.build().map_err(unbuilt)
}

fn unbuilt(cause: impl ToString) -> Error {
    lineate_node::Error::Internal(cause.to_string()).into()
}

fn unsupported(command: &Command) -> Error {
    let name = command.type_url().rsplit('.').next().unwrap_or_default();
    Error::Invalid(format!("{name} is not supported"))
}
