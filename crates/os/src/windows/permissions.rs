//! Who can access new files and directories. They inherit the access control list of their directory, unless they are private.

use std::{
    env,
    fs::{self, File, Metadata, Permissions},
    io,
    os::windows::{fs::OpenOptionsExt, process::CommandExt},
    path::{self, Path, PathBuf},
    process::Command,
};

use tempfile::Builder;

/// The owner of the file, the system and the administrators. Python's `os.mkdir` grants the same for mode 0o700.
const TRUSTED: [&str; 3] = ["*S-1-3-4", "*S-1-5-18", "*S-1-5-32-544"];
/// From `winbase.h`.
const CREATE_NO_WINDOW: u32 = 0x0800_0000;

/// Creates a directory that only its owner and administrators can access, and so is all that is created in it.
///
/// # Errors
/// Any I/O error, or the file system has no access control lists.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    restrict(path, "(OI)(CI)F").inspect_err(|_| {
        // The next attempt would use it as it is.
        let _ = fs::remove_dir(path);
    })
}

/// Creates a file that only its owner and administrators can access.
///
/// # Errors
/// It exists, any other I/O error, or the file system has no access control lists.
pub fn create_private_file(path: &Path) -> io::Result<File> {
    // It is not shared, so it cannot be opened for reading before it is restricted.
    let file = File::options().write(true).create_new(true).share_mode(0).open(path)?;
    if let Err(error) = restrict(path, "F") {
        drop(file);
        let _ = fs::remove_file(path);
        return Err(error);
    }
    Ok(file)
}

/// Creates a file with the permissions of its directory.
///
/// # Errors
/// It exists, or any other I/O error.
pub fn create_public_file(path: &Path) -> io::Result<File> {
    File::create_new(path)
}

/// Returns false: metadata does not include the access control list.
pub fn is_world_accessible(_: &Metadata) -> bool {
    false
}

/// The attributes of a file. Its replacement does not keep its access control list.
pub fn ordinary_permissions(metadata: &Metadata) -> Permissions {
    metadata.permissions()
}

/// Builds a temporary file that is to be renamed.
pub fn temporary_file() -> Builder<'static, 'static> {
    Builder::new()
}

/// Builds a temporary directory that is to be renamed.
pub fn temporary_directory() -> Builder<'static, 'static> {
    Builder::new()
}

/// Replaces the inherited access control list with one that grants `rights` to [`TRUSTED`]. `icacls` is a part of Windows.
fn restrict(path: &Path, rights: &str) -> io::Result<()> {
    let windows = env::var_os("SystemRoot").map_or_else(|| PathBuf::from(r"C:\Windows"), PathBuf::from);
    let ended = Command::new(windows.join(r"System32\icacls.exe"))
        // An absolute path cannot be mistaken for an option. `components` drops a separator at its end.
        .arg(path::absolute(path)?.components().as_path())
        .args(["/inheritance:r", "/grant:r"])
        .args(TRUSTED.map(|account| format!("{account}:{rights}")))
        .creation_flags(CREATE_NO_WINDOW)
        .output()?;
    if ended.status.success() {
        return Ok(());
    }
    let why = String::from_utf8_lossy(&ended.stderr);
    Err(io::Error::other(format!("icacls cannot make it private ({}); use a local NTFS drive", why.trim())))
}
