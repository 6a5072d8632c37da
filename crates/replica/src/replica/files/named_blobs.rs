//! Finds the blobs that the state and the log reference, and removes the others.

use std::collections::{BTreeMap, BTreeSet};

use lineate_segment::segment::SegmentInfo;
use lineate_state::command::{Command, FileDraft, RowErasureStep, SpineDraft};
use lineate_types::Hash;

use crate::{
    Result,
    blobs::{Place, PlacedFile, PlacedFiles, Space},
    replica::{Replica, State},
};

impl State {
    /// Every blob that a manifest, a training set, a model or the ledger names, and where in a cluster it belongs.
    pub(crate) fn placed_files(&self) -> PlacedFiles {
        let mut named = PlacedFiles::new();
        self.add_data_files(&mut named);
        let meta = self.meta.read();
        for file in meta.objects().files() {
            if let Some(placed) = named.get_mut(file) {
                placed.place = Place::Object;
            }
        }
        // Last, so that they stay on every node even if they are also something else.
        named.extend(meta.texts().blobs().map(|(blob, _)| (*blob, ON_EVERY_NODE)));
        let ledger = meta.ledger().files();
        named.extend(ledger.map(|file| (file.blob, PlacedFile { bytes: file.bytes, ..ON_EVERY_NODE })));
        named
    }

    /// Those of some blobs that the state names. Unlike [`Self::named_blobs`], this does not visit the blobs of texts or sort any others.
    pub(crate) fn named_among(&self, wanted: &BTreeSet<Hash>) -> BTreeSet<Hash> {
        let mut files: Vec<(Hash, PlacedFile)> = Vec::new();
        self.add_data_files(&mut files);
        let meta = self.meta.read();
        let files =
            files.into_iter().map(|(file, _)| file).chain(meta.ledger().files().map(|file| file.blob));
        let texts = wanted.iter().copied().filter(|blob| meta.texts().has_blob(blob));
        files.filter(|file| wanted.contains(file)).chain(texts).collect()
    }

    /// Adds the files of segments, training sets and models.
    fn add_data_files(&self, named: &mut impl Extend<(Hash, PlacedFile)>) {
        {
            let rows = self.rows.read();
            let sealed = rows.histories().flat_map(|(_, history)| history.sealed.values());
            named.extend(sealed.flat_map(|sealed| files_of_segment(&sealed.segment)));
        }
        let meta = self.meta.read();
        for dataset in meta.datasets().filter(|dataset| dataset.rows_removed.is_none()) {
            named.extend(files_of_dataset(&dataset.draft.spine, &dataset.draft.files));
        }
        let artifacts = meta.models().filter_map(|model| model.draft.artifact.as_ref());
        named.extend(artifacts.flat_map(|artifact| large_files(&artifact.files)));
    }

    /// Every blob that the state names.
    pub(crate) fn named_blobs(&self) -> BTreeSet<Hash> {
        self.placed_files().into_keys().collect()
    }
}

impl Replica {
    /// Every blob that the state or the log names, and where in a cluster it belongs.
    pub fn placed_files(&self) -> PlacedFiles {
        let mut named = self.state.placed_files();
        named.extend(self.commands.status().checkpoint.map(|checkpoint| (checkpoint.hash, ON_EVERY_NODE)));
        named
    }

    /// Every blob that the state or the log names.
    pub fn named_blobs(&self) -> BTreeSet<Hash> {
        self.placed_files().into_keys().collect()
    }

    /// Removes the blobs that an earlier process left behind. Must be called before any other use of the blobs, and
    /// after the whole log is applied, because only then does the state reference all blobs that are needed.
    ///
    /// # Errors
    /// Returns an error if a blob cannot be removed.
    pub async fn remove_left_over(&self) -> Result<()> {
        self.keeps_for_backup().await?;
        let (replica, last_index) = (self.clone(), self.commands.status().last_index);
        self.blobs.remove_left_over(move || replica.named_blobs(), last_index).await
    }

    /// Removes blobs that became garbage, unless something references them.
    ///
    /// # Errors
    /// Returns an error if a blob cannot be removed.
    pub async fn remove_garbage(&self) -> Result<()> {
        let reviewed = self.keeps_for_backup().await;
        let (replica, commands) = (self.clone(), self.commands.clone());
        let last_index = move || commands.status().last_index;
        let named_among = move |candidates: &BTreeSet<Hash>| {
            let mut named = replica.state.named_among(candidates);
            named.extend(replica.commands.status().checkpoint.map(|checkpoint| checkpoint.hash));
            named
        };
        self.blobs.remove_garbage(named_among, last_index).await?;
        reviewed.map(drop)
    }
}

/// Erasable texts and checkpoints. Every node needs them, and they are small.
const ON_EVERY_NODE: PlacedFile = PlacedFile { place: Place::Everywhere, bytes: 0 };

/// The files that a command adds to the state, if they do not belong on every node.
pub(crate) fn files_placed_by(command: &Command) -> PlacedFiles {
    match command {
        Command::CreateDataset(create) => files_of_dataset(&create.spine, &create.files),
        Command::EraseRows(RowErasureStep::Dataset(step)) => files_of_dataset(&step.spine, &step.files),
        Command::RegisterModel(register) => {
            register.artifact.iter().flat_map(|artifact| large_files(&artifact.files)).collect()
        }
        _ => command.new_segments().into_iter().flat_map(files_of_segment).collect(),
    }
}

/// What the files of [`files_placed_by`] may use on the disks of other nodes. Sealing completes earlier work; all others are new data.
pub(crate) const fn space_for(command: &Command) -> Space {
    match command {
        Command::Seal(_) => Space::Reserve,
        _ => Space::Free,
    }
}

/// Where new files belong that a command is about to add to the state. Those of `segments` are among them.
pub(crate) fn places_of(files: BTreeSet<Hash>, segments: &[SegmentInfo]) -> BTreeMap<Hash, Place> {
    let mut places: BTreeMap<Hash, Place> = files.into_iter().map(|file| (file, Place::Hash(file))).collect();
    places.extend(segments.iter().flat_map(files_of_segment).map(|(file, placed)| (file, placed.place)));
    places
}

fn files_of_segment(segment: &SegmentInfo) -> [(Hash, PlacedFile); 2] {
    let place = Place::of_segment(segment);
    let files = [(segment.segment, segment.segment_bytes), (segment.key_index, segment.key_index_bytes)];
    files.map(|(hash, bytes)| (hash, PlacedFile { place, bytes }))
}

fn files_of_dataset(spine: &SpineDraft, files: &[FileDraft]) -> PlacedFiles {
    large_files(files).chain([large_file(spine.physical, spine.bytes)]).collect()
}

fn large_files(files: &[FileDraft]) -> impl Iterator<Item = (Hash, PlacedFile)> {
    files.iter().map(|file| large_file(file.physical, file.bytes))
}

/// A file of a training set or a model.
const fn large_file(hash: Hash, bytes: u64) -> (Hash, PlacedFile) {
    (hash, PlacedFile { place: Place::Hash(hash), bytes })
}
