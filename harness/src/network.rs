//! The network between the nodes of a cluster on one machine: a TCP proxy for each direction between two nodes.
//!
//! A cut is silent, as between two machines: connections stay open, and nothing arrives. When the network heals, the
//! connections that were cut are closed. So nothing that was sent before arrives late.
//!
//! If nodes are on [`Hosts`], the proxies of each one are on its host. Then what they forward crosses the network between the hosts.

use std::{
    fs::File,
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::mpsc as threads,
    thread::{self, JoinHandle},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    runtime::{Builder, Runtime},
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::{Partition, hosts::Hosts};

/// The maximum number of bytes that are forwarded at a time.
const BUFFER_BYTES: usize = 64 * 1024;
/// Chunks of a stream that can be in flight at a time.
const ON_THEIR_WAY: usize = 32;
/// The connect timeout. Without it, an attempt that begins during packet loss would back off for longer and longer.
const CONNECT_PATIENCE: Duration = Duration::from_secs(2);
/// How long to wait when no connection can be accepted, such as with too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The link from one node to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Link {
    /// The node that connects.
    pub(crate) from: usize,
    /// The node that it connects to.
    pub(crate) to: usize,
    /// The loopback port of the proxy.
    pub(crate) port: u16,
    /// Where `to` listens.
    pub(crate) target: SocketAddr,
}

/// What happens to the bytes that nodes send.
#[derive(Debug, Clone, Default)]
struct Conditions {
    partition: Partition,
    /// How long they take.
    delay: Duration,
}

/// All proxies. Dropping it closes them.
#[derive(Debug)]
pub(crate) struct Network {
    /// None only while it is dropped.
    conditions: Option<watch::Sender<Conditions>>,
    threads: Vec<JoinHandle<()>>,
}

impl Network {
    /// Listens at all links. The nodes need not run yet.
    ///
    /// # Errors
    /// A port is in use.
    pub(crate) fn start(links: &[Link]) -> io::Result<Self> {
        let (sender, conditions) = watch::channel(Conditions::default());
        let thread = serve_in_thread(None, links.to_vec(), conditions)?;
        Ok(Self { conditions: Some(sender), threads: vec![thread] })
    }

    /// As [`Self::start`], with the proxies of each node on its host.
    ///
    /// # Errors
    /// A port is in use, or this process may not use the hosts.
    pub(crate) fn start_on(hosts: Hosts, links: &[Link]) -> io::Result<Self> {
        let (sender, conditions) = watch::channel(Conditions::default());
        let mut network = Self { conditions: Some(sender), threads: Vec::new() };
        for host in hosts.numbers() {
            let links = links.iter().copied().filter(|link| link.from == host).collect();
            let host = File::open(hosts.namespace(host))?;
            network.threads.push(serve_in_thread(Some(host), links, conditions.clone())?);
        }
        Ok(network)
    }

    /// Cuts the network where this says so, and nowhere else.
    pub(crate) fn set(&self, partition: Partition) {
        self.change(|conditions| conditions.partition = partition);
    }

    /// Sets the latency of all links.
    pub(crate) fn delay(&self, delay: Duration) {
        self.change(|conditions| conditions.delay = delay);
    }

    fn change(&self, change: impl FnOnce(&mut Conditions)) {
        if let Some(conditions) = &self.conditions {
            conditions.send_modify(change);
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // The threads end when there is no sender.
        drop(self.conditions.take());
        for thread in self.threads.drain(..) {
            // If it panicked, the panic was printed already.
            let _ = thread.join();
        }
    }
}

/// Starts a thread with the proxies of some links. Returns when they listen.
fn serve_in_thread(
    host: Option<File>,
    links: Vec<Link>,
    mut conditions: watch::Receiver<Conditions>,
) -> io::Result<JoinHandle<()>> {
    let (report, listening) = threads::channel();
    let thread = thread::Builder::new().name("network".to_owned()).spawn(move || {
        let (runtime, listeners) = match listen(host.as_ref(), &links) {
            Ok(opened) => opened,
            Err(error) => {
                // The other end waits for it.
                let _ = report.send(Err(error));
                return;
            }
        };
        let _ = report.send(Ok(()));
        runtime.block_on(async {
            for (listener, link) in listeners {
                tokio::spawn(serve(listener, link, conditions.clone()));
            }
            // An error means that the network was dropped.
            while conditions.changed().await.is_ok() {}
        });
    })?;
    let ended = |_| Err(io::Error::other("the thread of the network ended"));
    listening.recv().unwrap_or_else(ended).map(|()| thread)
}

/// Moves this thread to a host, if there is one, and listens there.
fn listen(host: Option<&File>, links: &[Link]) -> io::Result<(Runtime, Vec<(std::net::TcpListener, Link)>)> {
    if let Some(host) = host {
        Hosts::enter(host)?;
    }
    let bind = |link: &Link| {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, link.port))?;
        listener.set_nonblocking(true)?;
        Ok((listener, *link))
    };
    let listeners = links.iter().map(bind).collect::<io::Result<_>>()?;
    // A socket is on the host of the thread that makes it, so there is one thread only.
    Ok((Builder::new_current_thread().enable_all().build()?, listeners))
}

async fn serve(listener: std::net::TcpListener, link: Link, conditions: watch::Receiver<Conditions>) {
    let Ok(listener) = TcpListener::from_std(listener) else { return };
    loop {
        match listener.accept().await {
            Ok((near, _)) => {
                tokio::spawn(relay(near, link, conditions.clone()));
            }
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
}

/// Forwards bytes in both directions until one end closes, or until the connection was cut and the network has healed.
async fn relay(near: TcpStream, link: Link, conditions: watch::Receiver<Conditions>) {
    tokio::select! {
        // Check this first, so that bytes that are still on their way are not delivered after healing.
        biased;
        () = cut_and_healed(link, conditions.clone()) => {}
        _ = connect(near, link, conditions) => {}
    }
}

async fn cut_and_healed(link: Link, mut conditions: watch::Receiver<Conditions>) {
    let is_whole = |conditions: &Conditions| {
        let partition = &conditions.partition;
        partition.passes(link.from, link.to) && partition.passes(link.to, link.from)
    };
    // An error means that the network is gone, which also ends the connection.
    if conditions.wait_for(|conditions| !is_whole(conditions)).await.is_ok() {
        drop(conditions.wait_for(is_whole).await);
    }
}

async fn connect(near: TcpStream, link: Link, conditions: watch::Receiver<Conditions>) -> io::Result<()> {
    let Link { from, to, target, .. } = link;
    // If the forward direction is cut, the connection is not made. If the return direction is cut, it is not answered.
    if conditions.clone().wait_for(|conditions| conditions.partition.passes(from, to)).await.is_err() {
        return Ok(());
    }
    let far = timeout(CONNECT_PATIENCE, TcpStream::connect(target)).await??;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let ((near_read, near_write), (far_read, far_write)) = (near.into_split(), far.into_split());
    tokio::select! {
        ended = pass(near_read, far_write, (from, to), conditions.clone()) => ended,
        ended = pass(far_read, near_write, (to, from), conditions) => ended,
    }
}

/// Bytes, and when they arrive.
type Part = (Instant, Vec<u8>);

/// Forwards bytes in one direction, from one node to another.
async fn pass(
    source: OwnedReadHalf,
    sink: OwnedWriteHalf,
    way: (usize, usize),
    conditions: watch::Receiver<Conditions>,
) -> io::Result<()> {
    let (sender, parts) = mpsc::channel(ON_THEIR_WAY);
    tokio::try_join!(send(source, sender, conditions.clone()), arrive(parts, sink, way, conditions))
        .map(|((), ())| ())
}

/// Reads until one end closes.
async fn send(
    mut source: OwnedReadHalf,
    parts: mpsc::Sender<Part>,
    conditions: watch::Receiver<Conditions>,
) -> io::Result<()> {
    loop {
        let mut bytes = Vec::with_capacity(BUFFER_BYTES);
        if source.read_buf(&mut bytes).await? == 0 {
            return Ok(());
        }
        let due = Instant::now() + conditions.borrow().delay;
        if parts.send((due, bytes)).await.is_err() {
            return Ok(());
        }
    }
}

/// Writes what was read, when it is due. If the link is cut then, this fails when it has healed.
async fn arrive(
    mut parts: mpsc::Receiver<Part>,
    mut sink: OwnedWriteHalf,
    (from, to): (usize, usize),
    mut conditions: watch::Receiver<Conditions>,
) -> io::Result<()> {
    while let Some((due, bytes)) = parts.recv().await {
        if due > Instant::now() {
            sleep_until(due).await;
        }
        let passes = |conditions: &Conditions| conditions.partition.passes(from, to);
        if !passes(&conditions.borrow()) {
            // An error means that the network is gone, which also ends the connection.
            drop(conditions.wait_for(passes).await);
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        sink.write_all(&bytes).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        net::{TcpListener, TcpStream},
        time::Duration,
    };

    use super::*;
    use crate::ReservedPorts;

    /// Two ends of a connection from node 1 to node 2, and the network between them.
    fn connected() -> (Network, TcpStream, TcpStream) {
        let target = TcpListener::bind("127.0.0.1:0").expect("a port");
        let proxy = ReservedPorts::new(1).expect("a port");
        let link = Link { from: 1, to: 2, port: proxy.first(), target: target.local_addr().expect("bound") };
        let network = Network::start(&[link]).expect("listens");
        let near = TcpStream::connect(("127.0.0.1", link.port)).expect("connects");
        let (far, _) = target.accept().expect("is connected");
        for end in [&near, &far] {
            end.set_read_timeout(Some(Duration::from_secs(30))).expect("is not zero");
        }
        (network, near, far)
    }

    #[test]
    fn a_cut_connection_is_silent_and_closed_when_the_network_heals() {
        let (network, mut near, mut far) = connected();
        let mut received = [0; 3];
        near.write_all(b"one").expect("sends");
        far.read_exact(&mut received).expect("arrives");
        far.write_all(b"two").expect("sends");
        near.read_exact(&mut received).expect("arrives");
        assert_eq!(&received, b"two");

        network.set(Partition::apart(2));
        near.write_all(b"six").expect("the cut is silent");
        far.set_read_timeout(Some(Duration::from_millis(200))).expect("is not zero");
        far.read_exact(&mut received).expect_err("nothing arrives");
        far.set_read_timeout(Some(Duration::from_secs(30))).expect("is not zero");
        network.set(Partition::None);
        let mut rest = Vec::new();
        // It may be closed in any way.
        drop(far.read_to_end(&mut rest));
        assert_eq!(rest, b"", "nothing arrives late");
    }

    #[test]
    fn a_ring_passes_bytes_one_way() {
        let (network, mut near, mut far) = connected();
        // Node 1 hears node 2, and node 2 hears only node 3.
        network.set(Partition::Ring(3));
        let mut received = [0; 3];
        far.write_all(b"one").expect("sends");
        near.read_exact(&mut received).expect("arrives");
        near.write_all(b"two").expect("sends");
        far.set_read_timeout(Some(Duration::from_millis(200))).expect("is not zero");
        far.read_exact(&mut received).expect_err("nothing arrives");
    }

    #[test]
    fn a_slow_network_delivers_late_and_in_order() {
        let (network, mut near, mut far) = connected();
        let delay = Duration::from_millis(100);
        network.delay(delay);
        let since = std::time::Instant::now();
        near.write_all(b"one").expect("sends");
        near.write_all(b"two").expect("sends");
        let mut received = [0; 6];
        far.read_exact(&mut received).expect("arrives");
        assert_eq!(&received, b"onetwo");
        assert!(since.elapsed() >= delay, "{:?}", since.elapsed());
    }
}
