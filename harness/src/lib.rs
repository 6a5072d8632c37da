//! Real programs and small disks, for tests and benchmarks.
//!
//! - [`program`] finds or builds `lineate`.
//! - [`Node`] describes a `lineate serve` that keeps its port and its data across restarts.
//! - [`Cluster`] is several of them that know each other, and [`Partition`] says where the network between them is cut.
//! - [`Hosts`] are network namespaces for the nodes of a cluster. They are made in a [`sandbox`], which leaves nothing behind.
//! - [`Server`] is a running program that listens, [`Process`] any running program.
//! - [`Tmpfs`] is a disk that can be filled, and [`ReservedPorts`] are ports that no other test takes.
//! - [`eventually!`] and [`Deadline`] wait for a state, and [`Serial`] lets one test of a cluster run at a time.
//! - [`BackgroundCluster`] is what `cargo xtask cluster` runs.
//! - [`fuzz`] feeds parsers with random input.
//!
//! Invariants: no program outlives its handle, not even if a test panics, nor a tool that runs [`until_stopped`]; every
//! wait has a deadline; an error about a program ends with the last lines that it printed. Only a cluster in the background
//! outlives the process that started it.
//!
//! Deliberately absent: clients, and any knowledge of what a store holds.

mod background;
mod cluster;
mod deadline;
mod detached;
pub mod fuzz;
mod hosts;
mod network;
mod node;
mod page;
mod partition;
mod ports;
mod process;
mod program;
mod reserved;
pub mod sandbox;
mod serial;
mod server;
mod tmpfs;

pub use background::{BackgroundCluster, Doing};
pub use cluster::{Cluster, NodeFiles};
pub use deadline::{DEADLINE, Deadline};
pub use hosts::Hosts;
pub use node::Node;
pub use page::Page;
pub use partition::Partition;
pub use process::Process;
pub use program::program;
pub use reserved::ReservedPorts;
pub use rustix::process::Signal;
pub use serial::Serial;
pub use server::Server;
pub use tmpfs::Tmpfs;

use std::{io, path::PathBuf};

use tokio::signal::unix::{SignalKind, signal};

/// Why a program cannot be used, or what it did wrong.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// `lineate` does not build.
    #[error("cannot build `lineate`")]
    Build(#[from] xtask::Error),
    /// The operating system refuses something.
    #[error("cannot {doing} `{}`", path.display())]
    Io {
        /// What was tried: `run`.
        doing: &'static str,
        /// A file or a program.
        path: PathBuf,
        /// Why not.
        #[source]
        source: io::Error,
    },
    /// A program did not do what it should.
    #[error("`{}` {did}; its last output was:\n{output}", program.display())]
    Program {
        /// The program.
        program: PathBuf,
        /// What it did instead: `ended with exit status: 1 before it was ready`.
        did: String,
        /// The end of what it printed.
        output: String,
    },
    /// A cluster in the background cannot do what was asked.
    #[error("{0}")]
    Refused(String),
    /// This process was asked to end.
    #[error("stopped before it was done")]
    Stopped,
}

/// The result of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    fn io(doing: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io { doing, path, source }
    }
}

/// Does some work. If this process is asked to end meanwhile (SIGINT, SIGTERM, or by the program outside its [`sandbox`]), the work is
/// dropped, and its programs end.
///
/// # Errors
/// Those of the work, or [`Error::Stopped`].
pub async fn until_stopped<T, E: From<Error>>(work: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Error::io("catch", "SIGINT"))?;
    let mut terminate = signal(SignalKind::terminate()).map_err(Error::io("catch", "SIGTERM"))?;
    tokio::select! {
        done = work => done,
        _ = interrupt.recv() => Err(Error::Stopped.into()),
        _ = terminate.recv() => Err(Error::Stopped.into()),
        () = sandbox::closed() => Err(Error::Stopped.into()),
    }
}
