//! Lets a store in this process read the files of a load where they are. Sending them would copy each byte several times.

use std::path::{Path, PathBuf};

use lineate_client::{UploadSource, Uploaded};
use lineate_server::Embedded;
use lineate_types::limits;

use crate::output::progress::Bar;

/// Returns the files as uploads. `None` if they must be sent, such as a pipe; sending also explains what is wrong with a file.
pub(super) async fn offer(store: &Embedded, files: &[UploadSource]) -> Option<Vec<Uploaded>> {
    if files.len() > limits::LOAD_FILES {
        return None;
    }
    let paths: Vec<PathBuf> =
        files.iter().map(|file| file.path().map(Path::to_owned)).collect::<Option<_>>()?;
    let bytes: Option<u64> = paths.iter().map(|path| Some(path.metadata().ok()?.len())).sum();
    let mut bar = Bar::new();
    let uploads = store.upload_in_place(paths, bar.bytes("hashing", bytes)).await.ok()?;
    let uploads = files.iter().zip(uploads).map(|(source, upload)| Uploaded {
        source: source.clone(),
        upload_id: upload.id.to_string(),
        hash: upload.hash.to_string(),
        bytes: upload.bytes,
    });
    Some(uploads.collect())
}
