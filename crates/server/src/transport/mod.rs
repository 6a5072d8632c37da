//! What carries a connection: sockets, TLS, and who is at the other end.

pub(crate) mod origin;
mod stream;
pub(crate) mod tls;
#[cfg_attr(windows, path = "no_unix_socket.rs")]
pub(crate) mod unix_socket;

pub(crate) use stream::{Detached, Stream};
