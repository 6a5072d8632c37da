//! The tags of views and services, for requests that cannot read them from the disk each time.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use lineate_types::{Name, NodeKind};

use super::App;
use crate::{Result, blocking};

/// With more definitions, the cache starts again.
const MOST_DEFINITIONS: usize = 16_384;

type Tags = Arc<BTreeMap<String, String>>;
/// By kind, project and name, with the size that the ledger had. Each change of a tag adds to the ledger.
type KnownTags = BTreeMap<(NodeKind, Name, Name), (u64, Tags)>;

#[derive(Default)]
pub(super) struct TagCache(Mutex<KnownTags>);

impl App {
    /// One tag of a view or service. It checks no access, so the request must have passed a check for that definition.
    ///
    /// # Errors
    /// The server is stopping.
    pub async fn tag(
        &self,
        kind: NodeKind,
        project: &Name,
        name: &Name,
        tag: &str,
    ) -> Result<Option<String>> {
        let size = self.node().meta().read().ledger().graph().size();
        let key = (kind, project.clone(), name.clone());
        let known = self.shared.tags.0.lock().unwrap_or_else(PoisonError::into_inner).get(&key).cloned();
        if let Some((_, tags)) = known.filter(|(read_at, _)| *read_at == size) {
            return Ok(tags.get(tag).cloned());
        }
        let app = self.clone();
        let reading = blocking(move || {
            let tags = Arc::new(app.node().definitions().annotations(kind, &key.1, &key.2).tags);
            let mut known = app.shared.tags.0.lock().unwrap_or_else(PoisonError::into_inner);
            if known.len() >= MOST_DEFINITIONS {
                known.clear();
            }
            known.insert(key, (size, tags.clone()));
            Ok(tags)
        });
        Ok(reading.await?.get(tag).cloned())
    }
}
