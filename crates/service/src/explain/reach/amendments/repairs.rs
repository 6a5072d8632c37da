//! Finds files of a source that look like repairs of a load. Only the user knows whether they are, since a job may reuse a name.

use std::{collections::BTreeSet, path::Path};

use lineate_ledger::Record;
use lineate_node::impact;
use lineate_types::Hash;

use crate::{App, Result, lineage};

/// Says which later file may repair a file of a load that its last replacement lacks. Takes their records. Blocks.
pub(super) fn note(app: &App, load: Hash, replacement: Option<Hash>) -> Result<Option<String>> {
    let (mut lacking, later) = {
        let meta = app.node().meta().read();
        let Some((_, state)) = impact::load_of(&meta, load) else { return Ok(None) };
        let next = replacement.and_then(|record| impact::load_of(&meta, record));
        let files: &[Option<Hash>] = next.map(|(_, next)| next.files.as_slice()).unwrap_or_default();
        if files.len() >= state.files.len() {
            return Ok(None);
        }
        let kept: BTreeSet<Hash> = files.iter().flatten().copied().collect();
        let lacking: Vec<bool> =
            state.files.iter().map(|file| file.is_none_or(|file| !kept.contains(&file))).collect();
        let later: Vec<_> = meta
            .loads_after(state.history, state.commit_time)
            .filter(|(_, other)| Some(other.record) != replacement && meta.withdrawn_at(other).is_none())
            .map(|(id, other)| (id.0, other.record))
            .collect();
        (lacking.into_iter(), later)
    };
    let mut sources = sources_of(app, load)?;
    sources.retain(|_| lacking.next().unwrap_or(false));
    let stems: BTreeSet<String> = sources
        .into_iter()
        .filter_map(|source| watched_path(app, source))
        .map(|path| Path::new(&path).with_extension("").to_string_lossy().into_owned())
        .collect();
    if stems.is_empty() {
        return Ok(None);
    }
    for (number, record) in later {
        let mut paths = sources_of(app, record)?.into_iter().filter_map(|source| watched_path(app, source));
        if let Some(path) = paths.find(|path| has_stem(path, &stems)) {
            return Ok(Some(format!(
                "{path} of load:l{number} may repair this load, but did not replace it, so the list and the corrected values lack its \
                 rows until it came; see \"Repair a file of a watched folder\" in the manual"
            )));
        }
    }
    Ok(None)
}

fn sources_of(app: &App, load: Hash) -> Result<Vec<Hash>> {
    let Some(Record::Load(load)) = app.records().record(&load)? else { return Ok(Vec::new()) };
    Ok(load.sources)
}

/// The path of a file that a source has read, without its version.
fn watched_path(app: &App, source: Hash) -> Option<String> {
    let text = lineage::note(app, source)?;
    let (path, version) = text.rsplit_once(" (")?;
    version.contains(" bytes, ").then(|| path.to_owned())
}

/// `part-1.csv` and `part-1-fixed.csv` have the stem `part-1`, but `part-10.csv` does not.
fn has_stem(path: &str, stems: &BTreeSet<String>) -> bool {
    let mut starts = path.match_indices(['.', '-', '_', ' ']).filter_map(|(end, _)| path.get(..end));
    stems.contains(path) || starts.any(|start| stems.contains(start))
}
