//! Bounds how many row files are open. The index of a closed file stays in memory, so opening it again reads nothing.

use std::{
    collections::VecDeque,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

use lineate_storage::disk::{Disk, DiskFile, OsDisk};
use parking_lot::{Mutex, RwLock};

/// Empty while its file is closed.
type DescriptorSlot = RwLock<Option<Arc<dyn DiskFile>>>;

/// The open files, in the order in which they were opened. Reading an open file does not lock this.
pub(crate) struct DescriptorPool {
    capacity: usize,
    opened: Mutex<VecDeque<Weak<DescriptorSlot>>>,
}

/// A file that is opened when it is read, and closed when it is dropped or its pool needs room.
pub(crate) struct PooledFile {
    path: PathBuf,
    slot: Arc<DescriptorSlot>,
    pool: Arc<DescriptorPool>,
}

impl DescriptorPool {
    pub(super) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { capacity, opened: Mutex::default() })
    }

    pub(super) fn file(self: &Arc<Self>, path: PathBuf) -> PooledFile {
        PooledFile { path, slot: Arc::default(), pool: self.clone() }
    }

    /// Notes an opened file, and returns the one to close instead.
    fn admit(&self, slot: &Arc<DescriptorSlot>) -> Option<Arc<DescriptorSlot>> {
        let mut opened = self.opened.lock();
        opened.push_back(Arc::downgrade(slot));
        if opened.len() > self.capacity { opened.pop_front()?.upgrade() } else { None }
    }
}

impl PooledFile {
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The result stays open while the caller has it.
    pub(super) fn open(&self) -> io::Result<Arc<dyn DiskFile>> {
        if let Some(file) = self.slot.read().as_ref() {
            return Ok(file.clone());
        }
        let file = OsDisk.open_to_read(&self.path)?;
        *self.slot.write() = Some(file.clone());
        if let Some(oldest) = self.pool.admit(&self.slot) {
            *oldest.write() = None;
        }
        Ok(file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_of_files_is_read_with_few_descriptors() {
        let path = std::env::current_exe().expect("a file that exists");
        let pool = DescriptorPool::new(3);
        let files: Vec<PooledFile> = (0..10).map(|_| pool.file(path.clone())).collect();
        let mut descriptors = Vec::new();
        for file in files.iter().chain(&files) {
            let opened = file.open().expect("opens");
            assert!(Arc::ptr_eq(&opened, &file.open().expect("is open")));
            descriptors.push(Arc::downgrade(&opened));
            assert!(descriptors.iter().filter_map(Weak::upgrade).count() <= 3);
        }
        // A descriptor would keep the erased rows of a deleted file on the disk.
        drop(files);
        assert!(descriptors.iter().all(|descriptor| descriptor.strong_count() == 0));
    }
}
