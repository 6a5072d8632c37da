//! The uploaded files with the labels of a training set.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use lineate_intake::ForeignFile;
use lineate_node::{Node, Upload};
use lineate_types::{FileOptions, limits};

use crate::{DatasetRequest, Error, RefreshWaiter, Result, Targets};

/// What a request can say about its labels beside its first file.
#[derive(Debug, Clone, Default)]
pub struct LabelOptions {
    /// The uploads with further labels and their paths, in order.
    pub further_files: Vec<(u64, String)>,
    /// How the files are read.
    pub files: FileOptions,
    /// The rule by which the labels are split (`docs/formats/training-set-files.md#splits`).
    pub split: Option<String>,
    /// The columns to compute from later rows.
    pub targets: Targets,
    /// Waits for the scheduled refreshes that the labels need, unless the request names a snapshot.
    pub waiter: Option<Arc<dyn RefreshWaiter>>,
}

/// The files with their paths, at least one.
#[derive(Clone)]
pub(crate) struct LabelFiles {
    pub(crate) uploads: Arc<[(String, Arc<Upload>)]>,
    pub(crate) options: FileOptions,
}

impl LabelFiles {
    /// Takes all uploads of a request at once, so that none is left behind.
    ///
    /// # Errors
    /// One is gone or named twice, there are too many, or an option is invalid.
    pub(crate) fn take(node: &Node, request: &DatasetRequest, labels: &LabelOptions) -> Result<Self> {
        let further = labels.further_files.iter().map(|(upload, path)| (*upload, path));
        let named = [(request.spine, &request.spine_path)].into_iter().chain(further);
        let taken: Vec<_> =
            named.map(|(upload, path)| (path, node.writes().uploads().take(upload))).collect();
        if taken.len() > limits::LOAD_FILES {
            let (files, limit) = (taken.len(), limits::LOAD_FILES);
            return Err(Error::Invalid(format!(
                "the labels are in {files} files, but the limit is {limit}; join some"
            )));
        }
        lineate_intake::check_file_options(&labels.files).map_err(lineate_node::Error::from)?;
        let uploads = taken.into_iter().map(|(path, upload)| Ok((path.clone(), upload?)));
        let (uploads, mut seen): (Arc<[_]>, _) = (uploads.collect::<Result<_>>()?, BTreeSet::new());
        if let Some((path, _)) =
            uploads.iter().find(|(path, upload)| !seen.insert((Path::new(path), upload.info.hash)))
        {
            return Err(Error::Invalid(format!(
                "`{path}` is named twice, which would repeat its labels; name it once"
            )));
        }
        Ok(Self { uploads, options: labels.files.clone() })
    }

    pub(crate) fn open(&self) -> Result<Vec<ForeignFile>> {
        self.uploads.iter().map(|(path, upload)| Ok(ForeignFile::open_as(upload.path(), path)?)).collect()
    }

    /// The size of all of them.
    pub(crate) fn bytes(&self) -> u64 {
        self.uploads.iter().map(|(_, upload)| upload.info.bytes).sum()
    }

    /// The path for notices about the labels; empty if there are several.
    pub(crate) fn only_path(&self) -> &str {
        match &self.uploads[..] {
            [(path, _)] => path,
            _ => "",
        }
    }
}
