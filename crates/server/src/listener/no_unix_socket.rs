//! Takes the place of `unix_socket` on Windows, where tokio has no Unix sockets.

use std::{io, path::Path};

// No connection is ever accepted, so any types with the same methods will do.
pub(super) use std::net::TcpStream as BlockingStream;
pub(super) use tokio::net::TcpStream as UnixStream;

/// A Unix socket, which cannot exist.
pub(super) enum OwnSocket {}

impl OwnSocket {
    /// Always fails.
    pub(super) fn bind(_: &Path) -> io::Result<Self> {
        let why = "Unix sockets are not supported on Windows; listen on an address such as 127.0.0.1:7401";
        Err(io::Error::new(io::ErrorKind::Unsupported, why))
    }

    pub(super) async fn accept(&self) -> io::Result<UnixStream> {
        match *self {}
    }
}
