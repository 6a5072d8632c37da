//! The files of a store that are in an object store (`docs/design/cluster.md#object-stores`).
//!
//! Invariants:
//! - as long as the store refers to a file, its object stays. So a replica can remove its copy when it has applied the command that records
//!   the object;
//! - a dropped object never gets a file again. So it does not matter how late it is deleted, or how often.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lineate_storage::kv::KvBatch;
use lineate_types::Hash;
use minicbor::{Decode, Encode};

use super::{DatasetState, Meta, ModelState, layout};
use crate::{
    codec,
    command::{ChangeObjects, ObjectName, UploadedFile},
};

/// The objects of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Objects {
    all: BTreeMap<ObjectName, StoredObject>,
    /// The objects that are not dropped, by their files. Derived from `all`.
    of_files: BTreeMap<Hash, ObjectName>,
    /// For each term, the last name that its leader announced. Keeping every name would grow the state with each upload, and forgetting
    /// names would leave uploads behind that take effect late.
    announced: BTreeMap<u64, ObjectName>,
}

/// An object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct StoredObject {
    /// The file that it contains.
    #[n(0)]
    pub file: Hash,
    /// The size of the file in bytes.
    #[n(1)]
    pub bytes: u64,
    /// Whether it is to be deleted.
    #[n(2)]
    pub is_dropped: bool,
}

impl Objects {
    /// All objects, also those that are to be deleted.
    pub fn all(&self) -> &BTreeMap<ObjectName, StoredObject> {
        &self.all
    }

    /// The object of a file, and the size of the file in bytes. `None` if it has none, or only dropped ones.
    pub fn of_file(&self, file: &Hash) -> Option<(ObjectName, u64)> {
        let name = self.of_files.get(file)?;
        Some((*name, self.all.get(name)?.bytes))
    }

    /// A dropped object of a file, which may be deleted at any time, and the size of the file in bytes.
    pub fn dropped_of_file(&self, file: &Hash) -> Option<(ObjectName, u64)> {
        let dropped = self.all.iter().find(|(_, object)| object.is_dropped && object.file == *file);
        dropped.map(|(name, object)| (*name, object.bytes))
    }

    /// The files that have an object.
    pub fn files(&self) -> impl Iterator<Item = &Hash> {
        self.of_files.keys()
    }

    /// The last name that was announced in a term.
    pub fn last_announced(&self, term: u64) -> Option<ObjectName> {
        self.announced.get(&term).copied()
    }

    /// Whether this log has announced a name. Objects with other names belong to a newer log, or to another copy of the store.
    pub fn was_announced(&self, name: &ObjectName) -> bool {
        self.announced.get(&name.term).is_some_and(|last| name.is_up_to(last))
    }

    pub(super) fn announce(&mut self, name: ObjectName) {
        self.announced.insert(name.term, name);
    }

    pub(super) fn insert(&mut self, name: ObjectName, object: StoredObject) {
        if !object.is_dropped {
            self.of_files.insert(object.file, name);
        }
        self.all.insert(name, object);
    }
}

impl FromIterator<(ObjectName, StoredObject)> for Objects {
    fn from_iter<I: IntoIterator<Item = (ObjectName, StoredObject)>>(objects: I) -> Self {
        let mut all = Self::default();
        objects.into_iter().for_each(|(name, object)| all.insert(name, object));
        all
    }
}

impl Meta {
    /// The files that are in an object store.
    pub fn objects(&self) -> &Arc<Objects> {
        &self.objects
    }

    /// The files that a change is about, except those of deleted objects.
    pub(crate) fn files_of(&self, change: &ChangeObjects) -> BTreeSet<Hash> {
        let dropped = change.dropped.iter().filter_map(|name| self.objects.all.get(name));
        let uploaded = change.uploaded.values().map(|uploaded| uploaded.file);
        uploaded.chain(dropped.map(|object| object.file)).collect()
    }

    /// Filters files to those to which a training set or a model refers.
    pub(crate) fn files_among(&self, files: &BTreeSet<Hash>) -> BTreeSet<Hash> {
        let of_datasets = self.datasets().flat_map(DatasetState::files);
        let of_models = self.models().flat_map(ModelState::files);
        of_datasets.chain(of_models).filter(|file| files.contains(file)).collect()
    }

    /// Changes the objects. `named` are those of the files that the store refers to.
    pub(crate) fn change_objects(
        &mut self,
        change: ChangeObjects,
        named: &BTreeSet<Hash>,
        batch: &mut KvBatch,
    ) {
        let ChangeObjects { uploaded, dropped, deleted, announced } = change;
        let objects = Arc::make_mut(&mut self.objects);
        if let Some(name) = announced {
            batch.put(layout::announced_object(name.term), codec::encode(&name));
            objects.announce(name);
        }
        let mut put = |name: ObjectName, object: StoredObject| {
            batch.put(layout::object(&name), codec::encode(&object));
            object
        };
        for (name, UploadedFile { file, bytes }) in uploaded {
            let is_dropped = !named.contains(&file) || objects.of_files.contains_key(&file);
            objects.insert(name, put(name, StoredObject { file, bytes, is_dropped }));
        }
        for name in dropped {
            let Some(object) = objects.all.get(&name).copied() else { continue };
            if !object.is_dropped && !named.contains(&object.file) {
                objects.of_files.remove(&object.file);
                objects.insert(name, put(name, StoredObject { is_dropped: true, ..object }));
            }
        }
        for name in deleted {
            if objects.all.get(&name).is_some_and(|object| object.is_dropped) {
                objects.all.remove(&name);
                batch.delete(layout::object(&name));
            }
        }
    }
}
