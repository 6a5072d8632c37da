//! Records the facet `symlinks`. A path and its names are a source in the project of the event, with all of them as its foreign name.
//!
//! Only changes are recorded, and none that is older than what is known.

use std::collections::{BTreeMap, BTreeSet};

use lineate_node::api::{ForeignMetadata, ForeignName, Imported, SourceRequest};
use lineate_service::{App, Result, blocking};
use lineate_types::{Hash, Name, TimestampUs};

use super::{
    event::Dataset,
    record::{AT_ONCE, Recorder},
};
use crate::datasets::{
    self, DatasetId,
    aliases::{self, NAMES, Report},
};

/// The most bytes of a namespace and a name in a symlink.
const NAME_BYTES: usize = 4_096;

/// When some datasets had their symlinks.
#[derive(Clone, Copy)]
pub(super) enum Moment {
    /// At the time of the event.
    Event,
    /// When a run began to read them. Its later events repeat them, also if a table has moved since.
    Read(Option<TimestampUs>),
}

impl Recorder<'_> {
    /// Records what the symlinks of some datasets of an event change, and what follows from that for earlier runs.
    pub(super) async fn record_symlinks(
        &self,
        bytes: &[u8],
        datasets: Vec<&Dataset<'_>>,
        moment: Moment,
    ) -> Result<()> {
        let all: Vec<_> = names_by_path(&datasets).into_iter().collect();
        if all.is_empty() {
            return Ok(());
        }
        let event = Hash::of(bytes).to_hex();
        let mut recorded = Vec::with_capacity(all.len());
        for some in all.chunks(AT_ONCE) {
            let recording: Vec<_> = some
                .iter()
                .map(|(path, names)| self.record_report(event.as_str(), path, names, moment))
                .collect();
            recorded.extend(futures::future::try_join_all(recording).await?);
        }
        for ((path, _), _) in all.iter().zip(recorded).filter(|(_, is_recorded)| *is_recorded) {
            self.link_early_readers(path, None).await?;
        }
        Ok(())
    }

    /// Returns whether this event has a record of the path. If it is sent again, it finds that, and finishes what was interrupted.
    async fn record_report(
        &self,
        event: &str,
        path: &DatasetId,
        names: &[DatasetId],
        moment: Moment,
    ) -> Result<bool> {
        let (project, text) = (self.project_name()?, serde_json::json!([path, names]).to_string());
        let once = ForeignName::new("symlinks of event", [event, text.as_str()]);
        if !self.app.records().imported(&once).await?.is_empty() {
            return Ok(true);
        }
        let time = match moment {
            Moment::Event => self.time,
            Moment::Read(began) => began.into_iter().chain(self.time).min(),
        };
        let is_later = move |known: TimestampUs| {
            time.is_none_or(|time| time > known || (time == known && matches!(moment, Moment::Event)))
        };
        let (reading, own, reported) =
            (self.reading.clone(), project.clone(), (path.clone(), names.to_vec()));
        if !blocking(move || is_change(&reading, &own, &reported.0, &reported.1, is_later)).await? {
            return Ok(false);
        }
        let source = SourceRequest {
            project: Some(project),
            location: format!("symlinks of {}", datasets::location(path)),
            run: None,
            foreign: ForeignMetadata { time, name: Some(text), event: None },
        };
        self.import(once, lists(path, names), Imported::Source(source)).await?;
        Ok(true)
    }
}

/// The names that some datasets give to paths. If several paths have one name, the last one gets it.
fn names_by_path(datasets: &[&Dataset<'_>]) -> BTreeMap<DatasetId, Vec<DatasetId>> {
    let fits = |(namespace, name): &DatasetId| namespace.len() + name.len() <= NAME_BYTES;
    let mut found: BTreeMap<DatasetId, Vec<DatasetId>> = BTreeMap::new();
    let mut taken = BTreeSet::new();
    // Each symlink has a copy of the name of its dataset.
    for dataset in datasets.iter().rev().filter(|dataset| fits(&dataset.id())) {
        let Some(symlinks) = dataset.symlinks() else { continue };
        if symlinks.len() == 0 {
            found.entry(dataset.id()).or_default();
        }
        let usable = symlinks.filter(|[path, name]| path != name && fits(path) && fits(name));
        for [path, name] in usable.take(NAMES - 1) {
            if found.get(&path).is_none_or(|names| names.len() < NAMES - 1) && taken.insert(name.clone()) {
                found.entry(path).or_default().push(name);
            }
        }
    }
    found.values_mut().for_each(|names| names.sort());
    found
}

/// The names under which a report is found.
fn lists(path: &DatasetId, names: &[DatasetId]) -> Vec<ForeignName> {
    names.iter().map(aliases::with_name).chain([aliases::of_path(path)]).collect()
}

/// Whether a report is news to the caller, or to those who may only read its project, and no later one contradicts it. It reads from disk.
fn is_change(
    reading: &App,
    project: &Name,
    path: &DatasetId,
    names: &[DatasetId],
    is_later: impl Fn(TimestampUs) -> bool,
) -> Result<bool> {
    let is_own =
        |id: &&Hash| reading.records().node(**id).and_then(|node| node.project).as_ref() == Some(project);
    let (mut is_news, mut newest) = (false, BTreeSet::new());
    for list in lists(path, names) {
        let all = datasets::readable(reading, &list)?;
        let own = all.iter().rfind(is_own);
        is_news |= own.is_none() && !names.is_empty();
        newest.extend(own.into_iter().chain(all.last()).copied());
    }
    for id in newest {
        let Some(known) = Report::read(reading, id)? else { continue };
        if known.path != *path || known.names != names {
            if !is_later(known.time) {
                return Ok(false);
            }
            is_news = true;
        }
    }
    Ok(is_news)
}
