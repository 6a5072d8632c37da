//! Tells whether some rows of a load have stayed when single files of it were withdrawn.

use std::collections::BTreeSet;

use lineate_ledger::Record;
use lineate_node::impact;
use lineate_state::meta::LoadState;
use lineate_types::{Hash, TimestampUs};

use crate::{App, Result};

/// What the withdrawals of files mean for some rows of their load.
pub(super) struct WithdrawnFiles {
    /// What the lineage calls the withdrawn rows.
    pub(super) title: String,
    /// The commit times of the withdrawals.
    pub(super) times: Vec<TimestampUs>,
    /// Whether all the rows have stayed. `None` if that cannot be known.
    pub(super) have_stayed: Option<bool>,
}

impl WithdrawnFiles {
    /// Returns `None` unless a single file of the load was withdrawn. `positions` are those of the rows, if they are known. Blocks.
    pub(super) fn of(app: &App, record: &Hash, positions: Option<&BTreeSet<u64>>) -> Result<Option<Self>> {
        let load = app.node().meta().read().load_of_record(record).map(|(_, load)| load.clone());
        let Some(load) = load else { return Ok(None) };
        let Some(mut last) = app.node().reads().kept_load(&load)? else { return Ok(None) };
        let first_withdrawal = last.commit_time;
        let mut times = vec![first_withdrawal];
        // Each load is later than the one before, so this ends.
        while let Some(next) = app.node().reads().kept_load(&last)? {
            times.push(next.commit_time);
            last = next;
        }
        let (title, ended) = {
            let meta = app.node().meta().read();
            let withdrawal = meta.withdrawals().iter().rfind(|one| one.at == first_withdrawal);
            (withdrawal.map(|one| impact::title_of_rows(&meta, &one.rows)), meta.withdrawn_at(&last))
        };
        times.extend(ended);
        let have_stayed = match (ended, positions) {
            (Some(_), _) => Some(false),
            (None, Some(positions)) => are_kept(app, &load, positions, &last)?,
            (None, None) => None,
        };
        Ok(title.map(|title| Self { title, times, have_stayed }))
    }
}

/// Whether `kept` has the files of all rows at some positions of `load`. `None` if their hashes are erased or repeated.
fn are_kept(
    app: &App,
    load: &LoadState,
    positions: &BTreeSet<u64>,
    kept: &LoadState,
) -> Result<Option<bool>> {
    let Some(Record::Load(record)) = app.records().record(&load.record)? else { return Ok(None) };
    let (mut start, mut is_certain, mut is_gone) = (0_u64, true, false);
    for (id, hash) in record.sources.iter().zip(&load.files) {
        let Some(Record::Source(source)) = app.records().record(id)? else { return Ok(None) };
        let end = start + source.file.map_or(0, |file| file.rows);
        if positions.range(start..end).next().is_some() {
            let count = |of: &LoadState| of.files.iter().filter(|file| *file == hash).count();
            is_certain &= hash.is_some() && count(kept) == count(load);
            is_gone |= hash.is_some() && count(kept) == 0 && !kept.files.contains(&None);
        }
        start = end;
    }
    // If rows were left out, positions do not say which file.
    Ok((start == load.rows && (is_certain || is_gone)).then_some(!is_gone))
}
