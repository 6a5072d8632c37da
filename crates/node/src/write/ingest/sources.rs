//! The files of a load: their uploads, how they are read, and what identifies them.

use std::sync::Arc;

use lineate_bulk::StagedFile;
use lineate_intake::{ForeignFile, Intake, Reading};
use lineate_replica::Replica;
use lineate_types::{FileOptions, Hash, Name, TimestampUs, ViewDefinition, limits};

use crate::{
    Error, Result,
    api::{LoadFile, LoadWithOptions, UploadInfo},
    write::{Upload, earlier_version::calendar_of},
};

/// The context of the hash that identifies a file with values in its path (`docs/formats/state.md`).
const IDENTITY_DOMAIN: &str = "lineate 2026 partitioned file v1";
/// The context of the hash that stands for the content of one of several sheets.
const SHEET_DOMAIN: &str = "lineate 2026 sheet of a workbook v1";

/// The context of the hash that identifies a file by the name of its load and its position in it.
const ONCE_DOMAIN: &str = "lineate 2026 named load v1";

/// The stored columns that come from the path of a file, with their values.
pub(super) type PathValues = Vec<(Name, Option<String>)>;

/// A file to load.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) path: String,
    pub(super) upload: Arc<Upload>,
    format: &'static str,
    /// What stands for its rows: the hash of its bytes, of these and its sheet, or of its unpacked bytes once it is recognised.
    pub(super) content: Hash,
    /// What loads know it by: its content, and the values in its path if the view takes any. Recognising it can change that.
    pub(super) identity: Hash,
    /// The hash of the name of its load and of its position there. In loads from before level 11, this is also its identity.
    pub(super) load_name: Option<Hash>,
    /// Whether it is loaded even if the view has it, because it has overwritten another file of a source.
    pub(super) is_again: bool,
    pub(super) values: PathValues,
    /// Whether it is one of several sheets of a workbook. Then equal bytes do not mean equal rows.
    pub(super) is_sheet: bool,
    /// Whether the source of the view has read it. Then rows without a created time get `known`.
    pub(super) may_lack_created_times: bool,
    pub(super) known: Option<TimestampUs>,
}

/// All files of a request.
#[derive(Clone)]
pub(super) struct Sources {
    pub(super) files: Arc<[Source]>,
    /// Whether the request has a name, which decides instead of the content whether a view has the files.
    pub(super) is_named: bool,
    /// Whether the source of the view has listed them. Then it is chance that they are loaded together.
    pub(super) is_of_source: bool,
    /// Those of the request and of the version that it names. Earlier versions use them too, so that all get the same values.
    options: FileOptions,
    replica: Replica,
}

impl Sources {
    /// Checks the files of a request for a view. `taken` has the upload of each.
    ///
    /// # Errors
    /// There are none or too many, an upload is gone, or a format is unknown.
    pub(super) async fn of(
        replica: &Replica,
        request: &LoadWithOptions,
        view: &ViewDefinition,
        taken: Vec<Result<Arc<Upload>>>,
    ) -> Result<Self> {
        if request.files.is_empty() {
            return Err(Error::Invalid("no file was given; name at least one".into()));
        }
        if request.files.len() > limits::LOAD_FILES {
            return Err(Error::ResourceExhausted(format!(
                "too many files: {}, but the limit for one load is {}",
                request.files.len(),
                limits::LOAD_FILES
            )));
        }
        let options = view.file_options(&request.options);
        let intake =
            Intake::new(view).with_reading(request.reading.clone()).with_file_options(options.clone());
        let (requested, view) = (request.files.clone(), view.clone());
        let opening = tokio::task::spawn_blocking(move || {
            let files = requested.into_iter().zip(taken);
            files.map(|(file, upload)| Source::of(&view, &intake, file, upload?)).collect()
        });
        let files: Result<Arc<[Source]>> = opening.await?;
        let mut files = files?;
        if let Some(name) = &request.once {
            for (position, file) in (0_u64..).zip(Arc::make_mut(&mut files)) {
                let hash = Hash::in_domain(ONCE_DOMAIN, &[&position.to_le_bytes(), name.as_bytes()].concat());
                file.load_name = Some(hash);
            }
        }
        Ok(Self {
            files,
            is_named: request.once.is_some(),
            is_of_source: false,
            options,
            replica: replica.clone(),
        })
    }

    /// How a version of the view reads these files. Those that are skipped can still settle what is ambiguous in the others, but each
    /// file of a source is read as if it were alone.
    pub(super) fn intake(&self, view: &ViewDefinition, reading: Reading) -> Intake {
        let intake = Intake::new(view).with_reading(reading).with_file_options(self.options.clone());
        let intake = intake.with_calendar(calendar_of(&self.replica.meta(), view));
        if self.is_of_source {
            return intake;
        }
        let files = self.files.clone();
        let open = move |position: usize| {
            files
                .get(position)
                .expect("invariant: the reader asks only for the files that it was told of")
                .open()
        };
        intake.for_load(self.files.len(), open)
    }
}

impl Source {
    fn of(view: &ViewDefinition, intake: &Intake, file: LoadFile, upload: Arc<Upload>) -> Result<Self> {
        let UploadInfo { id, hash, .. } = upload.info;
        if let Some(stated) = file.hash.filter(|stated| *stated != hash) {
            return Err(Error::Invalid(format!(
                "upload {id} has the hash {hash}, but the request says {stated}; send the file again"
            )));
        }
        let opened = upload.open(&file.path)?;
        let format = opened.format()?.family();
        let values = path_values(view, intake, &opened)?;
        let sheet = intake.sheet_used(&opened)?;
        let of_sheet =
            |name: &String| Hash::in_domain(SHEET_DOMAIN, &[&hash.as_bytes()[..], name.as_bytes()].concat());
        let (content, is_sheet) = (sheet.as_ref().map_or(hash, of_sheet), sheet.is_some());
        Ok(Self {
            path: file.path,
            upload,
            format,
            content,
            identity: identity(content, values.iter()),
            load_name: None,
            is_again: false,
            values,
            is_sheet,
            may_lack_created_times: false,
            known: None,
        })
    }

    pub(super) fn open(&self) -> lineate_intake::Result<ForeignFile> {
        self.upload.open(&self.path)
    }

    /// The BLAKE3 hash of its bytes.
    pub(super) fn hash(&self) -> Hash {
        self.upload.info.hash
    }

    /// The file in a load that has so many of its rows.
    pub(super) fn staged(&self, rows: u64, read_as: Option<Vec<(String, String)>>) -> StagedFile {
        StagedFile {
            path: self.path.clone(),
            physical: self.hash(),
            identity: self.identity,
            bytes: self.upload.info.bytes,
            rows,
            format: self.format.into(),
            read_as,
            load_name: None,
        }
    }
}

/// The values that a view takes from the path of a file, ordered by stored column.
pub(super) fn path_values(view: &ViewDefinition, intake: &Intake, file: &ForeignFile) -> Result<PathValues> {
    let used = intake.partitions_used(file)?.into_iter();
    let mut values: PathValues =
        used.filter_map(|(column, value)| Some((view.stored_column(&column)?.0.clone(), value))).collect();
    values.sort();
    Ok(values)
}

/// The hash of a file's content and of some values in its path. Without values, it is that of the content.
pub(super) fn identity<'a>(content: Hash, values: impl Iterator<Item = &'a (Name, Option<String>)>) -> Hash {
    let mut values = values.peekable();
    if values.peek().is_none() {
        return content;
    }
    let mut bytes = content.as_bytes().to_vec();
    for text in values.flat_map(|(column, value)| [Some(column.as_str()), value.as_deref()]) {
        bytes.extend(text.map_or(u64::MAX, |text| text.len() as u64).to_le_bytes());
        bytes.extend(text.unwrap_or_default().as_bytes());
    }
    Hash::in_domain(IDENTITY_DOMAIN, &bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_identity_of_a_file_with_values_in_its_path() {
        let (content, name) = (Hash::of(b"rows"), |text: &str| text.parse::<Name>().expect("a name"));
        assert_eq!(identity(content, [].iter()), content);
        let values = [(name("city"), Some("Bonn".to_owned())), (name("day"), None)];
        assert_eq!(
            identity(content, values.iter()).to_string(),
            "b3:23bd9f2e6a4257f0ce2800a53aafae02b60a473e9ffab04ce004f27737808da1"
        );
    }
}
