//! The event times that the labels of a training set could read. Since level 16.
//!
//! Its record also lists the loads of all other times, because a certificate must show that no row was left out.

use std::{collections::BTreeSet, ops::RangeInclusive};

use lineate_segment::segment::TimeRange;
use lineate_types::{
    DurationUs, Hash, HistoryId, MatchMode, Name, TimestampUs, VersionedName, ViewDefinition, ViewId,
};

use super::row_index::{ALL_TIMES, overlap};
use crate::{
    catalog::Catalog,
    command::CreateDataset,
    meta::{DatasetState, Meta},
};

/// What a training set could read through one view or target.
#[derive(Debug, Clone, Copy)]
pub struct DatasetReach {
    /// The record of the training set.
    pub dataset: Hash,
    /// The history whose loads and seals have the rows.
    pub history: HistoryId,
    event_times: TimeRange,
    /// The snapshot of the training set.
    pub snapshot: TimestampUs,
    /// Whether its labels can see rows that were withdrawn by the snapshot.
    pub sees_withdrawn: bool,
}

impl DatasetReach {
    /// Whether a row with one of these event times can change a value.
    pub fn overlaps(&self, event_times: TimeRange) -> bool {
        overlap(self.event_times, event_times)
    }
}

impl CreateDataset {
    /// The views of other projects that its service selects, even if they are no longer shared.
    pub fn foreign_views<'c>(&self, catalog: &'c Catalog) -> Vec<&'c ViewDefinition> {
        let mut versions = catalog.versions_of_service(&self.project, &self.service).iter();
        let service = versions.find(|service| service.version == self.service_version);
        service.map(|service| catalog.foreign_views(service)).unwrap_or_default()
    }

    /// Its own project, and those of its [foreign views](Self::foreign_views).
    pub fn projects(&self, catalog: &Catalog) -> BTreeSet<Name> {
        let owners = self.foreign_views(catalog).into_iter().map(|view| &view.project);
        owners.chain([&self.project]).cloned().collect()
    }
}

impl Meta {
    /// One reach for each view and target. `None` if they are unknown, so that the training set depends on all its inputs.
    pub fn reaches_of(&self, dataset: &DatasetState) -> Option<Vec<DatasetReach>> {
        let draft = &dataset.draft;
        let labels = draft.label_times?;
        let name = VersionedName { name: draft.service.clone(), version: Some(draft.service_version) };
        let service = self.catalog.service(&draft.project, &name).ok()?;
        let mut views: BTreeSet<(ViewId, DurationUs)> =
            service.features.iter().map(|feature| (feature.view, DurationUs(0))).collect();
        views.extend(draft.spine.targets().iter().map(|target| (target.view, target.after)));
        let reach_of = |(id, after): (ViewId, DurationUs)| {
            let view = self.catalog.view_by_id(id)?;
            // In no mode does a row count before its event time.
            let max = labels.max.saturating_add(after);
            let first = labels.min.saturating_add(after);
            let min = view.reach().map_or(TimestampUs::MIN, |back| first.saturating_sub(back));
            Some(DatasetReach {
                dataset: dataset.record,
                history: view.recorded_history(),
                event_times: TimeRange { min, max },
                snapshot: draft.snapshot,
                sees_withdrawn: draft.mode == Some(MatchMode::Served),
            })
        };
        views.into_iter().map(reach_of).collect()
    }

    /// Includes the event times of a load or seal, and of the rows that it has replaced.
    pub fn event_times_of(&self, history: HistoryId, record: &Hash) -> TimeRange {
        self.indexed_rows(history, record).map_or(ALL_TIMES, |rows| rows.event_times)
    }

    /// The snapshots of the readers that list a load or seal; all if that is unknown.
    pub fn listing_snapshots(
        &self,
        history: HistoryId,
        record: &Hash,
        sees_withdrawn: bool,
    ) -> RangeInclusive<TimestampUs> {
        let indexed = self.lineage_times.histories.get(&history).zip(self.indexed_rows(history, record));
        indexed.map_or(TimestampUs::MIN..=TimestampUs::MAX, |(index, rows)| {
            index.listing_snapshots(rows, sees_withdrawn)
        })
    }
}
