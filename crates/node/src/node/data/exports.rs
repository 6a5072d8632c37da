//! What leaves the store: copies for backups, and Delta tables whose files are the segments.

use std::path::PathBuf;

use lineate_replica::StoreCopy;
use lineate_types::{TimestampUs, ViewDefinition};
use tokio::task::spawn_blocking;

use crate::{
    Result,
    background::LinkedTable,
    node::{Inner, Node},
};

/// What leaves the store: copies for backups, and Delta tables whose files are the segments. Returned by [`Node::exports`].
#[derive(Clone, Copy)]
pub struct ExportsHandle<'a> {
    pub(in crate::node) node: &'a Node,
}

impl ExportsHandle<'_> {
    /// Begins a copy of the store that has everything that was acknowledged before this call.
    ///
    /// # Errors
    /// Returns an error if the leader cannot be reached, or if this node is far behind.
    pub async fn copy_store(self) -> Result<StoreCopy> {
        let Inner { replica, files, .. } = self.node.inner.as_ref();
        StoreCopy::begin(replica.clone(), files.log().clone()).await
    }

    /// Seals the rows of a view, and creates its table or brings it up to date. From then on the table follows the segments, also after a
    /// restart. Also returns the commit time up to which it has all rows.
    ///
    /// # Errors
    /// Returns an error if the segments of the view cannot be read as a table, if one is lost, or if the disk is full.
    pub async fn link_delta_table(self, view: ViewDefinition) -> Result<(LinkedTable, TimestampUs)> {
        let tables = self.node.inner.background.delta_tables.clone();
        tables.check(&view)?;
        let up_to = self.node.reads().snapshot(None, &[view.history]).await?.at();
        let table =
            self.node.change(|_| async move { spawn_blocking(move || tables.link(&view)).await? }).await?;
        Ok((table, up_to))
    }

    /// Deletes the table of a view, if it has one. Returns its directory.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be written.
    pub async fn unlink_delta_table(self, view: ViewDefinition) -> Result<PathBuf> {
        let tables = self.node.inner.background.delta_tables.clone();
        self.node.change(|_| async move { spawn_blocking(move || tables.unlink(&view)).await? }).await
    }

    /// Deletes the tables of all versions of a view. Returns the directory that has all tables.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be read or written.
    pub async fn unlink_delta_tables(self, view: ViewDefinition) -> Result<PathBuf> {
        let tables = self.node.inner.background.delta_tables.clone();
        self.node
            .change(|_| async move { spawn_blocking(move || tables.unlink_versions(&view)).await? })
            .await
    }
}
