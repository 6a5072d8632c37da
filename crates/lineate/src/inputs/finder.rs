//! Turns an argument into local files. Objects and Delta tables are copied.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    path::{Path, PathBuf},
};

use lineate_client::{UploadSource, v1::Progress};

#[cfg(feature = "connectors")]
use super::delta::copy as copy_delta_table;
use super::{
    Inputs,
    objects::{self, Bucket},
    tree::Disk,
    unreadable,
    walk::{self, Found},
};
use crate::{
    error::Error,
    remote::{self, Cleanup},
};

/// Finds the files of one argument after the other. It blocks.
pub(super) struct Finder {
    pub(super) inputs: Inputs,
    /// Where copies are made.
    directory: PathBuf,
    /// Beyond so many files, nothing is downloaded.
    most_files: usize,
    buckets: BTreeMap<String, Bucket>,
}

impl Finder {
    pub(super) fn new(directory: PathBuf, most_files: usize) -> Self {
        Self { inputs: Inputs::default(), directory, most_files, buckets: BTreeMap::new() }
    }

    /// Adds the files that a path or a URL stands for.
    pub(super) fn add(&mut self, argument: &Path, show: &dyn Fn(Progress)) -> Result<(), Error> {
        let Some(url) = remote::url_of(argument) else { return self.add_local(argument, show) };
        let (bucket, key) = objects::split(url);
        let bucket: &Bucket = match self.buckets.entry(bucket.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(Bucket::open(bucket)?),
        };
        show(Progress { phase: "listing".to_owned(), ..Progress::default() });
        let copies = match walk::find(bucket, key)? {
            Found::DeltaTable => vec![copy_delta_table(argument, &self.directory, show)?],
            Found::Files(found) => {
                let files = self.inputs.files.len() + found.len();
                if files > self.most_files {
                    return Err(lineate_client::Error::TooManyFiles { files }.into());
                }
                let _cleanup = Cleanup::begin().map_err(|source| unreadable(argument, source))?;
                bucket.download(&found, &self.directory, show)?
            }
        };
        copies.into_iter().for_each(|copy| self.inputs.push_copy(copy));
        Ok(())
    }

    fn add_local(&mut self, path: &Path, show: &dyn Fn(Progress)) -> Result<(), Error> {
        let found = walk::find(&Disk, path)?;
        // If the working directory is in a partition, such as `city=Berlin`, its value counts like those in the argument.
        let partition =
            std::env::current_dir().ok().filter(|directory| directory.to_string_lossy().contains('='));
        let above = partition.unwrap_or_default();
        match found {
            Found::DeltaTable => {
                self.inputs.push_copy(copy_delta_table(&above.join(path), &self.directory, show)?)
            }
            Found::Files(files) => {
                self.inputs.files.extend(files.into_iter().map(|file| UploadSource::File(above.join(file))));
            }
        }
        Ok(())
    }
}

#[cfg(not(feature = "connectors"))]
fn copy_delta_table(table: &Path, _: &Path, _: &dyn Fn(Progress)) -> Result<super::LocalCopy, Error> {
    Err(Error::Input(format!(
        "{} is a table of Delta Lake, which this build cannot read; use one with the feature `connectors`, as from `cargo build \
         --release -p lineate`, or export its rows to Parquet, and name that",
        table.display()
    )))
}
