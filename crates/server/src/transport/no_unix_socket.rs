//! Takes the place of `unix_socket` on Windows, where tokio has no Unix sockets.

use std::{io, path::Path};

// No connection is ever accepted, so any types with the same methods will do.
pub(crate) use std::net::TcpStream as BlockingStream;
pub(crate) use tokio::net::TcpStream as UnixStream;

/// A Unix socket, which cannot exist.
pub(crate) enum OwnSocket {}

impl OwnSocket {
    /// Always fails.
    pub(crate) fn bind(_: &Path) -> io::Result<Self> {
        let why = "Unix sockets are not supported on Windows; listen on an address such as 127.0.0.1:7401";
        Err(io::Error::new(io::ErrorKind::Unsupported, why))
    }

    pub(crate) async fn accept(&self) -> io::Result<UnixStream> {
        match *self {}
    }
}
