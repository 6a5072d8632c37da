//! Records and reads which loads `ingest --replace` has named, if they were not committed with the withdrawal.

use std::collections::{BTreeMap, BTreeSet};

use lineate_node::api::LoadedFile;
use lineate_state::{LoadId, meta::Meta};
use lineate_types::Hash;
pub(crate) use lineate_watch::fits_in_place;

use crate::{App, Result, blocking, lineage};

const PART_OF: &str = "part of ";

/// An entry in the text of an assertion `replacement`.
pub(crate) enum StatedLoad {
    Whole(LoadId),
    /// Only some of its files were named.
    Part(LoadId),
    /// The text is erased or damaged.
    Unknown,
}

/// Records that some loaded files replace a withdrawn load.
pub(crate) async fn record(app: &App, load: LoadId, files: Vec<LoadedFile>) -> Result<()> {
    let reader = app.clone();
    let new = blocking(move || {
        let known = texts(&reader, load)?;
        let statement = statement(&reader.node().meta().read(), load, &files);
        Ok(statement.filter(|(_, text)| !known.contains(text)))
    });
    let Some((about, text)) = new.await? else { return Ok(()) };
    app.node().records().record_replacement(app.principal(), about, text).await?;
    Ok(())
}

/// What [`record`] has recorded about a load. Blocks.
pub(crate) fn stated(app: &App, load: LoadId) -> Result<Vec<StatedLoad>> {
    let id = |name: &str| -> Option<LoadId> { name.strip_prefix("load:l")?.parse().ok().map(LoadId) };
    let parse = |entry: &str| match entry.strip_prefix(PART_OF) {
        Some(name) => id(name).map_or(StatedLoad::Unknown, StatedLoad::Part),
        None => id(entry).map_or(StatedLoad::Unknown, StatedLoad::Whole),
    };
    let texts = texts(app, load)?;
    Ok(texts.iter().flat_map(|text| text.split(", ")).map(parse).collect())
}

fn texts(app: &App, load: LoadId) -> Result<Vec<String>> {
    let records = app.node().meta().read().replacement_records(load)?;
    Ok(records.into_iter().map(|record| lineage::note(app, record).unwrap_or_default()).collect())
}

/// The record of a load, and the text about it. `None` if its withdrawal says it all.
fn statement(meta: &Meta, id: LoadId, files: &[LoadedFile]) -> Option<(Hash, String)> {
    let load = meta.load(id)?;
    let mut of_loads: BTreeMap<Hash, Vec<&LoadedFile>> = BTreeMap::new();
    for file in files {
        if file.commit_time > load.commit_time && Some(file.commit_time) != meta.withdrawn_at(load) {
            of_loads.entry(file.record).or_default().push(file);
        }
    }
    let mut entries: Vec<String> = Vec::new();
    for (record, named) in of_loads {
        let Some((LoadId(number), other)) = meta.load_of_record(&record) else { continue };
        let is_new = named.iter().any(|file| !file.skipped);
        let distinct: BTreeSet<Hash> = named.iter().map(|file| file.hash).collect();
        let contents: BTreeSet<Option<Hash>> =
            other.files.iter().map(|file| file.map(|file| other.content_of(file))).collect();
        if !is_new && (named.len() < other.files.len() || distinct.len() < contents.len()) {
            entries.push(format!("{PART_OF}load:l{number}"));
        } else if is_new || named.len() == files.len() || fits_in_place(meta, load, other) {
            // The others are files of later periods in a directory that was named as a whole.
            entries.push(format!("load:l{number}"));
        }
    }
    (!entries.is_empty()).then(|| (load.record, entries.join(", ")))
}
