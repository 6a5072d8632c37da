//! Why a file does not fit its view, as `VIEW_rejected` shows it.

use lineate_node::Error;
use lineate_types::HasKind;

/// An error about the content of files.
pub(crate) struct Misfit {
    /// The name of the file that is wrong, if the error knows it.
    pub(crate) file: Option<String>,
    /// What is wrong, in the terms of the view's definition. It lacks that name, because a rejected file has a column for it.
    pub(crate) why: String,
}

impl Misfit {
    pub(crate) fn of(error: Error) -> Self {
        let (file, cause) = split_off_file(error);
        Self { file, why: cause.phrase().in_view().to_string() }
    }
}

fn split_off_file(error: Error) -> (Option<String>, Error) {
    match error {
        Error::Segment(lineate_segment::Error::InFile { file, cause }) => {
            (Some(file), Error::Segment(*cause))
        }
        Error::BreaksRule { file, row, rule } => (file, Error::BreaksRule { file: None, row, rule }),
        Error::EarlierVersion { view, name, read_by, source } => {
            let (file, cause) = split_off_file(*source);
            (file, Error::EarlierVersion { view, name, read_by, source: Box::new(cause) })
        }
        other => (None, other),
    }
}
