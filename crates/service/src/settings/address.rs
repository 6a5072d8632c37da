//! Where a server listens: on a port, or on a Unix socket.

use std::{fmt, net::SocketAddr, path::PathBuf, str::FromStr};

/// How the address of a Unix socket begins.
const UNIX: &str = "unix:";

/// An address to listen on, written `127.0.0.1:7401` or `unix:PATH`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListenAddress {
    /// An IP address and a port; port 0 picks a free port.
    Tcp(SocketAddr),
    /// The path of a Unix socket, which only its owner can open.
    Unix(PathBuf),
}

impl From<SocketAddr> for ListenAddress {
    fn from(address: SocketAddr) -> Self {
        Self::Tcp(address)
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => write!(f, "{address}"),
            Self::Unix(path) => write!(f, "{UNIX}{}", path.display()),
        }
    }
}

impl FromStr for ListenAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let address = match text.split_at_checked(UNIX.len()) {
            Some((scheme, path)) if scheme.eq_ignore_ascii_case(UNIX) && !path.is_empty() => {
                Some(Self::Unix(path.into()))
            }
            _ => text.parse().ok().map(Self::Tcp),
        };
        address.ok_or_else(|| {
            "expected an IP address with a port, such as 127.0.0.1:7401, or unix:PATH".to_owned()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_port_or_a_path() {
        for text in ["127.0.0.1:7401", "[::1]:0", "unix:/run/lineate/socket", "unix:socket"] {
            let address: ListenAddress = text.parse().expect(text);
            assert_eq!(address.to_string(), text);
        }
        for text in ["", "localhost:7401", "127.0.0.1", "unix:", "/run/lineate/socket"] {
            assert!(text.parse::<ListenAddress>().is_err_and(|why| why.contains("unix:PATH")), "{text}");
        }
    }
}
