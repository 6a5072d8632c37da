//! Finds a backup whose log is put together from two logs of one store.
//!
//! A store keeps its id after `cluster recover`, and in a copy of its data directory, but its log goes on with other entries. A program that
//! takes over the log of an earlier backup without comparing it writes a manifest that lists parts of both. All its hashes are right, and it
//! restores to a state that no store ever had.
//!
//! Invariant: a log is only reported if no store can have had it. So a splice that breaks no rule is not found here.

use std::collections::BTreeMap;

use lineate_consensus::LogOrder;
use lineate_storage::{
    blob::BlobStore,
    log::{LogEntry, decode_part},
};
use lineate_types::Hash;

use crate::{Found, Manifest, Result};

/// Checks the logs of the backups in a directory. Parts that they share are read once.
pub(crate) struct LogCheck<'a> {
    blobs: &'a dyn BlobStore,
    /// For each part that was read: the order before it, and the order after it or the objection to it.
    checked: BTreeMap<Hash, (LogOrder, Result<LogOrder, String>)>,
    /// The answers of [`Self::is_sound`], by the names of the backups.
    sound: BTreeMap<String, bool>,
}

impl<'a> LogCheck<'a> {
    pub(crate) const fn new(blobs: &'a dyn BlobStore) -> Self {
        Self { blobs, checked: BTreeMap::new(), sound: BTreeMap::new() }
    }

    /// Returns what is wrong with the log of the backup `name`, or `None` if nothing is. `found` are all backups in the directory.
    ///
    /// # Errors
    /// A part of the log is missing or damaged, or another release wrote it.
    pub(crate) fn problem_of(
        &mut self,
        name: &str,
        manifest: &Manifest,
        found: &[Found],
    ) -> Result<Option<String>> {
        // A single part is from a single log.
        if manifest.log.len() < 2 {
            return Ok(None);
        }
        Ok(self.objection(manifest, found)?.map(|why| {
            format!(
                "backup {name} has other data than the store had: its log is put together from two different logs ({why}), as after \
                 `lineate cluster recover` or from a copy of the data directory"
            )
        }))
    }

    fn objection(&mut self, manifest: &Manifest, found: &[Found]) -> Result<Option<String>> {
        let mut order = manifest.beginning()?.order();
        for (position, part) in manifest.log.iter().enumerate() {
            for Found { name, manifest: earlier } in found {
                let Ok(earlier) = earlier else { continue };
                let Some(replaced) = replaced_part(earlier, manifest, position) else { continue };
                // Damage of the earlier backup says nothing about this one.
                let Ok(Some(theirs)) = self.first_entry(&replaced) else { continue };
                let is_conflict =
                    self.first_entry(&part.hash)?.is_some_and(|ours| !order.allows_both(&ours, &theirs));
                if is_conflict && self.is_sound(name, earlier, found) {
                    return Ok(Some(format!(
                        "it is that of backup {name} only before entry {}",
                        theirs.index
                    )));
                }
            }
            match self.follow(order, &part.hash)? {
                Ok(after) => order = after,
                Err(why) => return Ok(Some(why)),
            }
        }
        Ok(None)
    }

    /// Whether an earlier backup has a single log, as far as is known. If not, it explains why a later one does not continue it.
    fn is_sound(&mut self, name: &str, manifest: &Manifest, found: &[Found]) -> bool {
        if let Some(known) = self.sound.get(name) {
            return *known;
        }
        let is_sound = matches!(self.objection(manifest, found), Ok(None));
        self.sound.insert(name.to_owned(), is_sound);
        is_sound
    }

    /// Returns the order after a part, or why it cannot follow.
    fn follow(&mut self, before: LogOrder, part: &Hash) -> Result<Result<LogOrder, String>> {
        if let Some((_, after)) = self.checked.get(part).filter(|(known, _)| *known == before) {
            return Ok(after.clone());
        }
        let (mut order, mut objection) = (before, None);
        for entry in decode_part(self.blobs.read(part)?)? {
            objection = objection.or(order.objection_to(&entry)?);
        }
        let after = objection.map_or(Ok(order), Err);
        self.checked.insert(*part, (before, after.clone()));
        Ok(after)
    }

    fn first_entry(&self, part: &Hash) -> Result<Option<LogEntry>> {
        Ok(decode_part(self.blobs.read(part)?)?.into_iter().next())
    }
}

/// The last part of an earlier backup, if a later one has all parts before it, and another one in its place, which is `position`.
fn replaced_part(earlier: &Manifest, later: &Manifest, position: usize) -> Option<Hash> {
    let (last, complete) = earlier.log.split_last()?;
    let is_continued = position > 0
        && complete.len() == position
        && earlier.until < later.until
        && earlier.end <= later.end
        && later.log.starts_with(complete);
    (is_continued && later.log.get(position) != Some(last)).then_some(last.hash)
}
