//! A Unix socket that only its owner can open.
//!
//! Invariants:
//! - other users can never connect, also not while the server starts;
//! - the file of a server that was killed is replaced. The file of a server that runs is not;
//! - a server removes its file before it closes the socket. So a file that refuses connections belongs to no server.

pub(crate) use std::os::unix::net::UnixStream as BlockingStream;

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io,
    os::unix::{
        fs::{DirBuilderExt, FileTypeExt, MetadataExt, PermissionsExt},
        net::SocketAddr,
    },
    path::{Path, PathBuf},
};

use tokio::net::{UnixListener, UnixSocket};

pub(crate) use tokio::net::UnixStream;

/// The mode of the directory, if the server makes it.
const DIRECTORY_MODE: u32 = 0o700;
/// The mode of the socket.
const SOCKET_MODE: u32 = 0o600;
/// Connections that wait to be accepted.
const BACKLOG: u32 = 1024;

/// A Unix socket that is listened on.
pub(crate) struct OwnSocket {
    /// Before the listener, because fields are dropped in this order.
    _file: SocketFile,
    listener: UnixListener,
}

impl OwnSocket {
    /// Listens on an absolute path, and makes its directory if there is none.
    ///
    /// # Errors
    /// The path is too long, there is another file, or a server listens there.
    pub(crate) fn bind(path: &Path) -> io::Result<Self> {
        if SocketAddr::from_pathname(path).is_err() {
            let bytes = path.as_os_str().len();
            let why =
                format!("a path of {bytes} bytes is too long for a socket; choose one with at most 100");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        }
        let directory = path.parent().unwrap_or(Path::new("/"));
        DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(directory)?;
        // The lock serializes servers that start at the same time, and is held only briefly. Some network file
        // systems cannot lock directories.
        let directory = File::open(directory)?;
        let _ = directory.lock();
        remove_stale(path)?;
        let socket = UnixSocket::new_stream()?;
        socket.bind(path)?;
        let file = SocketFile::of(path)?;
        // Connections are refused until it listens, so there is no moment in which others can open it.
        fs::set_permissions(path, Permissions::from_mode(SOCKET_MODE))?;
        Ok(Self { _file: file, listener: socket.listen(BACKLOG)? })
    }

    /// Waits for the next connection.
    pub(crate) async fn accept(&self) -> io::Result<UnixStream> {
        self.listener.accept().await.map(|(stream, _)| stream)
    }
}

/// Removes the file that a server has left behind.
fn remove_stale(path: &Path) -> io::Result<()> {
    let found = match fs::symlink_metadata(path) {
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found?,
    };
    if !found.file_type().is_socket() {
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, "there is another file with this name"));
    }
    match BlockingStream::connect(path) {
        Ok(_) => Err(io::Error::new(io::ErrorKind::AddrInUse, "another server listens there")),
        Err(cause) if cause.kind() == io::ErrorKind::ConnectionRefused => fs::remove_file(path),
        Err(cause) => Err(cause),
    }
}

/// The file of a socket. Removed when this is dropped, unless another file has its name by then.
struct SocketFile {
    path: PathBuf,
    device: u64,
    inode: u64,
}

impl SocketFile {
    fn of(path: &Path) -> io::Result<Self> {
        let metadata = fs::symlink_metadata(path)?;
        Ok(Self { path: path.to_owned(), device: metadata.dev(), inode: metadata.ino() })
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let found = fs::symlink_metadata(&self.path);
        if found.is_ok_and(|found| (found.dev(), found.ino()) == (self.device, self.inode)) {
            // The next server replaces it if this fails.
            let _ = fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).expect("exists").mode() & 0o777
    }

    #[tokio::test]
    async fn only_the_owner_can_open_a_socket() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("new/socket");
        let socket = OwnSocket::bind(&path).expect("binds");
        assert_eq!((mode(&path), mode(path.parent().expect("a directory"))), (SOCKET_MODE, DIRECTORY_MODE));
        let client = UnixStream::connect(&path).await.expect("connects");
        socket.accept().await.expect("accepts");
        drop((client, socket));
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn a_socket_is_replaced_unless_a_server_listens_there() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("socket");
        // Without the file that would remove it, as if the server was killed.
        drop(UnixListener::bind(&path).expect("binds"));
        assert!(path.exists());
        let running = OwnSocket::bind(&path).expect("replaces it");
        let second = OwnSocket::bind(&path).map(drop).expect_err("is in use");
        assert_eq!(second.kind(), io::ErrorKind::AddrInUse);
        assert!(UnixStream::connect(&path).await.is_ok());

        fs::remove_file(&path).expect("removes");
        fs::write(&path, "precious").expect("writes");
        drop(running);
        assert_eq!(fs::read(&path).expect("reads"), b"precious");
        let other = OwnSocket::bind(&path).map(drop).expect_err("is not a socket");
        assert_eq!(other.kind(), io::ErrorKind::AlreadyExists);
    }

    #[tokio::test]
    async fn a_path_that_is_too_long_is_refused() {
        let long = Path::new("/tmp").join("x".repeat(120));
        let error = OwnSocket::bind(&long).map(drop).expect_err("is too long").to_string();
        assert!(error.contains("125 bytes"), "{error}");
    }
}
