//! Blobs, and the disk space for new ones.

use std::sync::Arc;

use lineate_replica::blobs::NewBlobs;
use lineate_storage::blob::{BlobStore, Lease};
use lineate_types::Hash;

use crate::{Result, node::Node};

/// Blobs, and the disk space for new ones. Returned by [`Node::files`].
#[derive(Clone, Copy)]
pub struct FilesHandle<'a> {
    pub(in crate::node) node: &'a Node,
}

impl<'a> FilesHandle<'a> {
    /// The blob store. Writes through it may use the reserved disk space, so only use it to read, or to finish work in
    /// progress.
    pub fn blobs(self) -> &'a Arc<dyn BlobStore> {
        self.node.inner.replica.blobs.store()
    }

    /// Hashes a blob. In a cluster, a damaged copy is replaced or avoided. Not for async tasks.
    ///
    /// # Errors
    /// It is damaged, and no other node that can be reached has an intact copy.
    pub fn repair_if_damaged(self, blob: &Hash) -> Result<()> {
        self.node.inner.replica.blobs.repair_if_damaged(blob)
    }

    /// Like [`Self::repair_if_damaged`], unless the blob was intact a moment ago. For files without checksums of their own.
    ///
    /// # Errors
    /// Those of [`Self::repair_if_damaged`].
    pub fn ensure_intact(self, blob: &Hash) -> Result<()> {
        self.node.inner.replica.blobs.ensure_intact(blob)
    }

    /// Like [`Self::ensure_intact`], for a reader that finds and reports damage itself.
    pub fn prefer_intact(self, blob: &Hash) {
        self.node.inner.replica.blobs.prefer_intact(blob);
    }

    /// Returns a lease for writing blobs that a command will reference ([`RecordsHandle::make_version`](crate::RecordsHandle::make_version)).
    pub fn lease_blobs(self) -> Lease {
        self.node.inner.replica.blobs.lease()
    }

    /// Returns a writer for blobs of new data. It cannot use the reserved disk space.
    pub fn new_blobs(self, lease: &Lease) -> NewBlobs {
        self.node.inner.replica.blobs.new_blobs(lease)
    }

    /// Checks that the node may accept more data. When the disk is nearly full, the remaining space is reserved for
    /// finishing work in progress.
    ///
    /// # Errors
    /// Returns an error if the free space is below the reserve or cannot be determined.
    pub fn check_space(self) -> Result<()> {
        self.node.inner.replica.commands.check_space()
    }
}
