//! Dedicated threads for the traffic between nodes: a busy server must not look dead to the others.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

/// Enough to receive heartbeats while a large message is decoded.
const THREADS: usize = 2;

/// A runtime that can be dropped anywhere.
pub(in crate::cluster) struct PeerRuntime(Option<Runtime>);

impl PeerRuntime {
    /// Starts the threads that all links share. They do everything but send messages of the Raft log.
    pub(in crate::cluster) fn start() -> io::Result<Self> {
        Self::with_threads(THREADS, "peers")
    }

    /// Starts the thread that sends messages of the Raft log to one node. With several threads, the one that is woken for a message
    /// would wake the next one to look for more work.
    pub(in crate::cluster) fn start_for_link() -> io::Result<Self> {
        Self::with_threads(1, "link")
    }

    fn with_threads(threads: usize, name: &str) -> io::Result<Self> {
        let runtime =
            Builder::new_multi_thread().worker_threads(threads).thread_name(name).enable_all().build()?;
        Ok(Self(Some(runtime)))
    }

    pub(in crate::cluster) fn handle(&self) -> &Handle {
        self.0.as_ref().expect("invariant: the runtime is there until it is dropped").handle()
    }
}

impl Drop for PeerRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
