//! Which files are in the object store, and which belong there, as the applied commands say (`docs/design/cluster.md#object-stores`).

use std::{collections::BTreeMap, sync::Arc};

use lineate_state::{
    command::ObjectName,
    meta::{Meta, Objects, StoredObject},
};
use lineate_types::{Hash, TimestampUs};

use crate::{
    blobs::{ObjectFiles, Place},
    replica::{Observers, Replica},
};

impl Observers {
    /// Also tells reads which files are in the object store, before they see the state that refers to others.
    pub(crate) fn telling(self, files: &Arc<ObjectFiles>) -> Self {
        let (files, others) = (files.clone(), self.meta);
        let meta = Box::new(move |meta: &Meta| {
            others(meta);
            files.follow(meta.objects(), meta.ledger().log_id());
        });
        Self { meta, ..self }
    }
}

impl Replica {
    /// The files in the object store.
    pub fn objects(&self) -> Arc<Objects> {
        self.meta().objects().clone()
    }

    /// The objects whose files nothing refers to any more.
    pub fn unneeded_objects(&self) -> BTreeMap<ObjectName, StoredObject> {
        let objects = self.objects();
        if objects.all().is_empty() {
            return BTreeMap::new();
        }
        let named = self.named_blobs();
        let unneeded = objects.all().iter().filter(|(_, object)| !named.contains(&object.file));
        unneeded.map(|(name, object)| (*name, *object)).collect()
    }

    /// The large files of segments, training sets and models that are only on disks, if all of their content was committed before a time.
    /// Oldest first. Key indexes stay on the disks: they say which parts of a segment are needed.
    pub fn files_to_move(&self, before: TimestampUs, least_bytes: u64) -> Vec<Hash> {
        let mut old: Vec<(TimestampUs, Hash)> = Vec::new();
        {
            let rows = self.rows();
            let sealed = rows.histories().flat_map(|(_, history)| history.sealed.values());
            let segments = sealed.map(|sealed| &sealed.segment);
            old.extend(segments.filter_map(|segment| Some((segment.commit_times()?.max, segment.segment))));
        }
        {
            let meta = self.meta();
            for dataset in meta.datasets() {
                old.extend(dataset.files().map(|file| (dataset.created, file)));
            }
            for model in meta.models() {
                old.extend(model.files().map(|file| (model.created, file)));
            }
        }
        let placed = self.placed_files();
        old.retain(|(committed, file)| {
            let is_on_disks = placed.get(file).is_some_and(|placed| {
                placed.bytes >= least_bytes && !matches!(placed.place, Place::Object | Place::Everywhere)
            });
            *committed < before && is_on_disks
        });
        old.sort_unstable();
        old.dedup();
        old.into_iter().map(|(_, file)| file).collect()
    }
}
