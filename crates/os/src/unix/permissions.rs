//! Who can access new files and directories. The umask applies to all of them.

use std::{
    fs::{DirBuilder, File, Metadata, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt},
    path::Path,
};

use tempfile::Builder;

/// Creates a directory that only its owner can access. Another process may create it at the same time.
///
/// # Errors
/// Any I/O error.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Creates a file that only its owner can access.
///
/// # Errors
/// It exists, or any other I/O error.
pub fn create_private_file(path: &Path) -> io::Result<File> {
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

/// Creates a file that all users can read, and only its owner can write.
///
/// # Errors
/// It exists, or any other I/O error.
pub fn create_public_file(path: &Path) -> io::Result<File> {
    File::options().write(true).create_new(true).mode(0o644).open(path)
}

/// Whether all users of the machine have some access to a file or directory.
pub fn is_world_accessible(metadata: &Metadata) -> bool {
    metadata.mode() & 0o007 != 0
}

/// The permissions of a file that its replacement keeps: all but set-user-id and the like.
pub fn ordinary_permissions(metadata: &Metadata) -> Permissions {
    Permissions::from_mode(metadata.mode() & 0o777)
}

/// Builds a temporary file that is to be renamed. It has the permissions of any file that a program writes.
pub fn temporary_file() -> Builder<'static, 'static> {
    with_mode(0o666)
}

/// Builds a temporary directory that is to be renamed. It has the permissions of any directory that a program creates.
pub fn temporary_directory() -> Builder<'static, 'static> {
    with_mode(0o777)
}

fn with_mode(mode: u32) -> Builder<'static, 'static> {
    let mut builder = Builder::new();
    builder.permissions(Permissions::from_mode(mode));
    builder
}
