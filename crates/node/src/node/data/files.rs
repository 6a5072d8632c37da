//! Blobs, and the disk space for new ones.

use std::sync::Arc;

use lineate_replica::blobs::NewBlobs;
use lineate_storage::blob::{BlobStore, Lease};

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
