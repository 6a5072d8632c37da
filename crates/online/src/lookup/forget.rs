//! Removes erased rows from the hot tables (`docs/design/erasure-and-backup.md#erasing-rows`).
//!
//! A node knows an erased key only by its tag, so it computes the tags of all keys in a table. It does this after every source is merged,
//! because a source can be a copy of rows from before the erasure.

use lineate_replica::{Error, Result};

use super::Online;
use crate::table::HotHistory;

impl Online {
    /// Removes what was erased from all tables.
    pub(super) async fn forget_all_erased(&self) {
        while let Some(history) = self.hot().next_to_forget() {
            let (online, forgetting) = (self.clone(), history.clone());
            let forgotten = tokio::task::spawn_blocking(move || online.forget_erased(&forgetting)).await;
            if let Err(error) = forgotten.map_err(Error::from).flatten() {
                tracing::warn!(history = %history.id, %error, "the hot table of a history is rebuilt");
                history.write().end(false);
                self.caches.changed.notify_one();
            }
        }
    }

    /// Drops the rows of all keys that were ever erased. The next lookup of such a key reads what it has now.
    fn forget_erased(&self, history: &HotHistory) -> Result<()> {
        let (erased, shards) = {
            let table = history.read();
            (table.last_erased(), table.shards())
        };
        let view = self.replica.rows().newest_view(history.id).map(|view| view.definition.clone());
        if let Some(view) = view {
            // The keys of the table do not tell which rows were erased because of a foreign key, so it is rebuilt.
            if !self.replica.foreign_keys(&view).is_empty() {
                history.write().end(false);
                self.caches.changed.notify_one();
                return Ok(());
            }
            let keys = self.replica.read_erased_keys()?.of_entity(&view.project, &view.entity);
            for shard in 0..shards {
                let gone = history.read().keys_in(shard, |key| keys.get(key).is_some());
                for key in gone {
                    history.write().forget(&key, self.hot().hash(&key));
                }
            }
        }
        history.write().forgot(erased);
        Ok(())
    }
}
