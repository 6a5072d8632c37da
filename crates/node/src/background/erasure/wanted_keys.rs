//! The entity keys that a preview counts, or that an erasure removes.

use std::{collections::BTreeMap, sync::Arc};

use lineate_replica::ErasedKeys;
use lineate_state::rows::RowErasure;
use lineate_types::{Name, ViewDefinition};

use super::rows_of_keys::RowsToErase;
use crate::{api::EntityKeys, read_log::key_of_tag};

/// Keys of any entities. Cheap to clone.
#[derive(Clone)]
pub struct WantedKeys(Source);

#[derive(Clone)]
enum Source {
    /// By the project and the name of their entity.
    Listed(Arc<BTreeMap<(Name, Name), RowsToErase>>),
    /// Those of an erasure, which are only known by their tags.
    Tagged(ErasedKeys, u64),
}

/// The wanted keys of one entity. Cheap to clone.
#[derive(Clone)]
pub struct WantedEntity(pub(super) RowsToErase);

impl WantedKeys {
    /// All rows of some keys.
    pub fn all_of(keys: &EntityKeys) -> Self {
        let listed = keys.iter().map(|(entity, keys)| (entity.clone(), RowsToErase::all_of(keys)));
        Self(Source::Listed(Arc::new(listed.collect())))
    }

    /// The rows of an erasure. Searches read less if its keys are given.
    pub fn of_erasure(erased: ErasedKeys, erasure: u64, keys: Option<&EntityKeys>) -> Self {
        let Some(keys) = keys else { return Self(Source::Tagged(erased, erasure)) };
        let listed = keys.iter().map(|(entity, keys)| {
            let erased = erased.of_entity(&entity.0, &entity.1);
            (entity.clone(), RowsToErase::of_erasure(&erased, erasure, keys))
        });
        Self(Source::Listed(Arc::new(listed.collect())))
    }

    /// The rows of an erasure in the view of a log of reads whose keys are tags.
    pub(super) fn of_tags(view: &ViewDefinition, erasure: &RowErasure) -> Self {
        let tags = erasure.keys.keys();
        let keys = tags.filter_map(|tag| Some((key_of_tag(tag).as_bytes().to_vec(), erasure.key(tag)?)));
        let rows = RowsToErase::Listed(Arc::new(keys.collect()));
        Self(Source::Listed(Arc::new([((view.project.clone(), view.entity.clone()), rows)].into())))
    }

    /// Returns the keys of an entity. `None` if it is known to have none.
    pub fn of_entity(&self, project: &Name, entity: &Name) -> Option<WantedEntity> {
        let rows = match &self.0 {
            Source::Listed(listed) => listed.get(&(project.clone(), entity.clone()))?.clone(),
            Source::Tagged(erased, erasure) => {
                if !erased.erasures().requests().may_erase(*erasure, project, entity) {
                    return None;
                }
                RowsToErase::Tagged(erased.of_entity(project, entity), *erasure)
            }
        };
        Some(WantedEntity(rows))
    }
}

impl WantedEntity {
    /// Whether an encoded key is wanted.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.0.get(key).is_some()
    }

    /// The encoded keys. `None` if only their tags are known.
    pub fn listed(&self) -> Option<impl Iterator<Item = &[u8]>> {
        match &self.0 {
            RowsToErase::Listed(keys) => Some(keys.keys().map(Vec::as_slice)),
            RowsToErase::Tagged(..) => None,
        }
    }
}
