//! Checkpoints: one version of a table as a Parquet file, from which readers start. This crate writes them, and never reads them.

use std::{io::Write, path::Path, sync::Arc};

use arrow::datatypes::{DataType as ArrowType, Field, Schema};
use arrow_json::ReaderBuilder;
use parquet::arrow::{ArrowWriter, arrow_writer::ArrowWriterOptions};
use serde_json::json;

use crate::{Error, Result, action::Action, directory, log};

/// The file that names the newest checkpoint.
const NEWEST: &str = "_last_checkpoint";
/// The number of actions that are converted at a time.
const BATCH_ACTIONS: usize = 1024;

/// Writes the checkpoint of a version whose entry describes the whole table.
///
/// # Errors
/// The directory cannot be written.
pub(crate) fn write(table: &Path, version: u64, mut actions: Vec<Action>) -> Result<()> {
    actions.retain(|action| action.commit_info.is_none());
    for action in &mut actions {
        if let Some(add) = &mut action.add {
            add.data_change = false;
        }
        if let Some(remove) = &mut action.remove {
            remove.data_change = false;
        }
    }
    let schema = Arc::new(schema());
    let options = ArrowWriterOptions::new().with_skip_arrow_metadata(true);
    let mut writer = ArrowWriter::try_new_with_options(Vec::new(), schema.clone(), options)?;
    let mut decoder = ReaderBuilder::new(schema).with_batch_size(BATCH_ACTIONS).build_decoder()?;
    for batch in actions.chunks(BATCH_ACTIONS) {
        decoder.serialize(batch)?;
        if let Some(rows) = decoder.flush()? {
            writer.write(&rows)?;
        }
    }
    put(table, &log::checkpoint_name(version), &writer.into_inner()?)?;
    put(table, NEWEST, json!({"version": version, "size": actions.len()}).to_string().as_bytes())
}

/// Writes a file of the log, as a whole or not at all.
fn put(table: &Path, name: &str, bytes: &[u8]) -> Result<()> {
    let log = table.join(log::DIRECTORY);
    let path = log.join(name);
    let failed = Error::file("write", &path);
    let mut file = directory::begin_file(table)?;
    file.write_all(bytes).and_then(|()| file.as_file().sync_all()).map_err(&failed)?;
    file.persist(&path).map_err(|refused| failed(refused.error))?;
    directory::sync(&log)
}

/// The fields of [`Action`] that a table of links uses.
fn schema() -> Schema {
    let text = |name: &str| Field::new(name, ArrowType::Utf8, true);
    let int = |name: &str| Field::new(name, ArrowType::Int32, true);
    let long = |name: &str| Field::new(name, ArrowType::Int64, true);
    let flag = |name: &str| Field::new(name, ArrowType::Boolean, true);
    let group = |name: &str, fields: Vec<Field>| Field::new_struct(name, fields, true);
    let map = |name: &str| {
        Field::new_map(
            name,
            "key_value",
            Field::new("key", ArrowType::Utf8, false),
            text("value"),
            false,
            true,
        )
    };
    let meta_data = vec![
        text("id"),
        text("name"),
        group("format", vec![text("provider"), map("options")]),
        text("schemaString"),
        Field::new_list("partitionColumns", text("element"), true),
        map("configuration"),
        long("createdTime"),
    ];
    let add = vec![
        text("path"),
        map("partitionValues"),
        long("size"),
        long("modificationTime"),
        flag("dataChange"),
        text("stats"),
    ];
    Schema::new(vec![
        group("protocol", vec![int("minReaderVersion"), int("minWriterVersion")]),
        group("metaData", meta_data),
        group("txn", vec![text("appId"), long("version"), long("lastUpdated")]),
        group("remove", vec![text("path"), long("deletionTimestamp"), flag("dataChange")]),
        group("add", add),
    ])
}
