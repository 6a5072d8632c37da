//! Loopback ports for programs that must be told where to listen.
//!
//! A port that was free a moment ago is not enough. The system may give it to an outgoing connection before the program starts, or while
//! it is down. And the socket that probed it stays open in any child process that another thread is about to start.

use std::{
    hash::{BuildHasher, RandomState},
    io,
    net::{Ipv4Addr, SocketAddr},
    ops::Range,
};

use tokio::net::TcpSocket;

/// Below the ephemeral ports of Linux, and above those that Lineate uses by default.
const PORTS: Range<u16> = 10_000..30_000;
/// How many places are tried.
const ATTEMPTS: u32 = 100;

/// Consecutive loopback ports that no other reservation gets while this one lives.
///
/// Each has a socket that is bound and never listens. So connections are refused until a server listens there, which it can do with
/// `SO_REUSEADDR`, as all of ours do.
#[derive(Debug)]
pub struct ReservedPorts {
    first: u16,
    count: u16,
    _sockets: Vec<TcpSocket>,
}

impl ReservedPorts {
    /// Reserves `count` ports.
    ///
    /// # Errors
    /// There are not that many consecutive free ports.
    pub fn new(count: u16) -> io::Result<Self> {
        let random = RandomState::new();
        let places = u64::from((PORTS.end - PORTS.start).saturating_sub(count).max(1));
        for attempt in 0..ATTEMPTS {
            match Self::at(PORTS.start + (random.hash_one(attempt) % places) as u16, count) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                reserved => return reserved,
            }
        }
        Err(io::Error::new(io::ErrorKind::AddrInUse, format!("{count} consecutive ports are not free")))
    }

    fn at(first: u16, count: u16) -> io::Result<Self> {
        let mut sockets: Vec<_> = (first..).take(count.into()).map(reserve).collect::<io::Result<_>>()?;
        // Only Linux lets a server bind an address that another socket has.
        if !cfg!(target_os = "linux") {
            sockets.clear();
        }
        Ok(Self { first, count, _sockets: sockets })
    }

    /// The lowest port.
    pub const fn first(&self) -> u16 {
        self.first
    }

    /// All ports, in ascending order.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> + use<> {
        (self.first..).take(self.count.into()).map(loopback)
    }
}

/// A port of this machine.
pub(crate) fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

fn reserve(port: u16) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    // The option is set afterwards, so that binding fails if another socket has the port.
    socket.bind(loopback(port))?;
    socket.set_reuseaddr(true)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_server_can_come_and_go_at_a_port_that_stays_reserved() {
        let reserved = ReservedPorts::new(2).expect("free ports");
        let address = reserved.addresses().last().expect("two ports");
        assert_eq!(
            TcpStream::connect(address).expect_err("no server").kind(),
            io::ErrorKind::ConnectionRefused
        );

        let server = TcpListener::bind(address).expect("listens");
        TcpStream::connect(address).expect("connects");
        drop(server);
        assert_eq!(
            ReservedPorts::at(address.port(), 1).expect_err("reserved").kind(),
            io::ErrorKind::AddrInUse
        );
    }
}
