//! The other names of a dataset, which the facet `symlinks` gives.
//!
//! A report says which names, such as tables, the data at a path has now. A name stands for the path that reported it last, until that
//! path reports without it. A version that was written under a name belongs to the path that the name stood for then, so it stays there
//! when a table is moved or renamed.
//!
//! A report counts for the callers who may read its project, until it is erased.

use std::ops::Range;

use lineate_ledger::Record;
use lineate_node::api::ForeignName;
use lineate_service::{App, Result, blocking};
use lineate_types::{Hash, TimestampUs};

use super::{DatasetId, location, readable};

/// The most names of a dataset. The nearest ones count.
pub(crate) const NAMES: usize = 16;
/// Only this many of the newest reports of a path are read.
const REPORTS: usize = 16;
/// A place in the ledger after all records.
pub(crate) const NOW: u64 = u64::MAX;

/// Where data is, and a name that it has there.
pub(crate) type Symlink = [DatasetId; 2];

/// What a caller knows of the names of a dataset.
pub(crate) struct Aliases {
    /// Those that it has now. The one that was asked for is the first.
    pub(crate) names: Vec<DatasetId>,
    /// These and its earlier ones, each with the places in the ledger at which it meant this dataset.
    pub(crate) periods: Vec<(DatasetId, Range<u64>)>,
    /// The reports from which this follows.
    pub(crate) records: Vec<Hash>,
}

/// The names that a path has.
pub(crate) struct Report {
    pub(crate) path: DatasetId,
    pub(crate) names: Vec<DatasetId>,
    /// When it had them. A clock that is ahead does not count.
    pub(crate) time: TimestampUs,
}

/// The name of all reports of a path.
pub(crate) fn of_path(path: &DatasetId) -> ForeignName {
    ForeignName::new("symlinks from", [location(path).as_str()])
}

/// The name of all reports that have a name.
pub(crate) fn with_name(name: &DatasetId) -> ForeignName {
    ForeignName::new("symlinks to", [location(name).as_str()])
}

impl Report {
    /// Returns `None` if it was erased meanwhile. Not for async tasks: it reads from disk.
    ///
    /// # Errors
    /// The record is lost or damaged.
    pub(crate) fn read(app: &App, id: Hash) -> Result<Option<Self>> {
        tracing::debug!(records = 1, "reading earlier reports");
        let record = app.records().record(&id)?;
        let found = record.as_ref().and_then(Record::foreign).zip(app.records().entry(&id));
        let Some((foreign, entry)) = found else { return Ok(None) };
        let recorded = app.time_of(entry.commit_time);
        let time = foreign.claimed_time.map_or(recorded, |time| time.min(recorded));
        let text = foreign.name.map(|name| app.records().erasable_text(name)).transpose()?.flatten();
        let parsed = text.and_then(|sealed| serde_json::from_slice(sealed.text()).ok());
        Ok(parsed.map(|(path, names)| Self { path, names, time }))
    }
}

/// The reports that a caller may read, and that are before a place in the ledger.
struct History<'a> {
    reading: &'a App,
    before: u64,
}

impl History<'_> {
    /// Those with a name and their places, oldest first.
    fn list(&self, name: &ForeignName) -> Result<Vec<(u64, Hash)>> {
        let placed = |id: Hash| Some((self.reading.records().entry(&id)?.seq, id));
        let all = readable(self.reading, name)?.into_iter().filter_map(placed);
        Ok(all.filter(|(place, _)| *place < self.before).collect())
    }

    /// The place of the first one with a name after a place, or [`NOW`].
    fn next(&self, name: &ForeignName, after: u64) -> Result<u64> {
        Ok(self.list(name)?.into_iter().map(|(place, _)| place).find(|place| *place > after).unwrap_or(NOW))
    }

    /// The last path that reported a name before a place, and the place of its next report.
    fn holder(&self, name: &DatasetId, before: u64) -> Result<Option<(DatasetId, u64)>> {
        let last = self.list(&with_name(name))?.into_iter().rfind(|(place, _)| *place < before);
        let Some((place, id)) = last else { return Ok(None) };
        let Some(Report { path, .. }) = Report::read(self.reading, id)? else { return Ok(None) };
        let until = self.next(&of_path(&path), place)?;
        Ok(Some((path, until)))
    }

    /// The path that a name stands for, or else the name itself. With it comes the place since which it stands for no other.
    fn root(&self, name: &DatasetId) -> Result<(DatasetId, u64)> {
        let (mut root, mut passed) = (name.clone(), Vec::new());
        for _ in 1..NAMES {
            match self.holder(&root, NOW)? {
                Some((_, until)) if until != NOW => return Ok((root, until)),
                Some((path, _)) if !passed.contains(&path) => passed.push(std::mem::replace(&mut root, path)),
                _ => break,
            }
        }
        Ok((root, 0))
    }

    /// Adds the names that a path has or had, from the place `since` on.
    fn add_names(&self, path: &DatasetId, since: u64, found: &mut Aliases) -> Result<()> {
        let mut reports = Vec::new();
        for (place, id) in self.list(&of_path(path))?.into_iter().rev().take(REPORTS) {
            reports.extend(Report::read(self.reading, id)?.map(|report| (place, id, report.names)));
        }
        let mut until = NOW;
        for (number, (place, id, names)) in reports.iter().enumerate() {
            let earlier = reports.get(number + 1).map(|(.., names)| names.as_slice()).unwrap_or_default();
            let is_renamed = earlier.iter().any(|name| !names.contains(name));
            for name in names {
                // A report can come late, so it also explains what happened while the name stood for no path.
                let start = match is_renamed {
                    true => *place,
                    false => self.holder(name, *place)?.map_or(0, |(_, until)| until.min(*place)),
                };
                let period = start.max(since)..until.min(self.next(&with_name(name), *place)?);
                if period.end == NOW {
                    if found.names.len() == NAMES || found.names.contains(name) {
                        continue;
                    }
                    found.names.push(name.clone());
                }
                found.periods.push((name.clone(), period));
            }
            found.records.push(*id);
            until = *place;
        }
        Ok(())
    }
}

impl Aliases {
    /// Follows the symlinks of a name. Not for async tasks: it reads from disk.
    ///
    /// # Errors
    /// This node does not lead, or a record is lost or damaged.
    pub(crate) fn of(reading: &App, dataset: DatasetId) -> Result<Self> {
        Self::before(reading, dataset, NOW)
    }

    /// The same, by the reports before a place in the ledger.
    fn before(reading: &App, dataset: DatasetId, before: u64) -> Result<Self> {
        let history = History { reading, before };
        let (root, since) = history.root(&dataset)?;
        let mut found = Self::alone(root, since);
        for number in 0..NAMES {
            let Some(path) = found.names.get(number).cloned() else { break };
            let periods = found.periods.iter().filter(|(name, _)| *name == path);
            let since = periods.map(|(_, period)| period.start).min().unwrap_or_default();
            history.add_names(&path, since, &mut found)?;
        }
        let Some(asked) = found.names.iter().position(|name| *name == dataset) else {
            return Ok(Self::alone(dataset, 0));
        };
        found.names.swap(0, asked);
        Ok(found)
    }

    fn alone(dataset: DatasetId, since: u64) -> Self {
        Self { names: vec![dataset.clone()], periods: vec![(dataset, since..NOW)], records: Vec::new() }
    }

    /// Whether the dataset has one name, which never meant another.
    pub(crate) fn is_plain(&self) -> bool {
        matches!(self.periods.as_slice(), [(_, period)] if period.start == 0)
    }

    /// Whether a name meant this dataset at a place in the ledger.
    pub(crate) fn had(&self, name: &DatasetId, place: u64) -> bool {
        self.periods.iter().any(|(known, period)| known == name && period.contains(&place))
    }
}

/// The names of a dataset.
///
/// # Errors
/// Those of [`Aliases::of`].
pub(crate) async fn of(reading: &App, namespace: &str, name: &str) -> Result<Aliases> {
    before(reading, namespace, name, NOW).await
}

/// The names of the dataset that a name meant at a place in the ledger.
///
/// # Errors
/// Those of [`Aliases::of`].
pub(crate) async fn before(reading: &App, namespace: &str, name: &str, place: u64) -> Result<Aliases> {
    let dataset = (namespace.to_owned(), name.to_owned());
    for reports in [of_path(&dataset), with_name(&dataset)] {
        if !reading.records().imported(&reports).await?.is_empty() {
            let reading = reading.clone();
            return blocking(move || Aliases::before(&reading, dataset, place)).await;
        }
    }
    Ok(Aliases::alone(dataset, 0))
}
