//! The threads that serve connections.
//!
//! A connection stays on its thread, so if a few have most of the work, their threads can be busy while others are idle.

use std::{
    io,
    sync::atomic::{AtomicUsize, Ordering},
    thread::{self, JoinHandle},
};

use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::transport::{Detached, Stream};

/// One thread for each core. They end when this is dropped.
pub(crate) struct ServingThreads {
    threads: Vec<ServingThread>,
    /// Counts connections, which the threads take round-robin.
    next: AtomicUsize,
    stop: CancellationToken,
}

/// A thread with a runtime, which runs its tasks in the order in which they became ready.
struct ServingThread {
    runtime: Handle,
    thread: JoinHandle<()>,
}

impl ServingThreads {
    /// Starts them.
    ///
    /// # Errors
    /// The process cannot start a thread, or open a file.
    pub(crate) fn start() -> io::Result<Self> {
        let (threads, next) = (Vec::new(), AtomicUsize::new(0));
        // If one cannot be started, those before it end.
        let mut serving = Self { threads, next, stop: CancellationToken::new() };
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            let thread = ServingThread::start(serving.stop.clone())?;
            serving.threads.push(thread);
        }
        Ok(serving)
    }

    /// Serves a connection on the next thread. `tracker` counts it.
    pub(crate) fn serve<Serving>(
        &self,
        tracker: &TaskTracker,
        stream: Stream,
        serve: impl FnOnce(Stream) -> Serving + Send + 'static,
    ) where
        Serving: Future<Output = ()> + Send + 'static,
    {
        let stream = stream.detach();
        let serving = async move {
            // It is registered again, so that its input wakes this thread and no other.
            match stream.and_then(Detached::attach) {
                Ok(stream) => serve(stream).await,
                Err(cause) => tracing::warn!(%cause, "a connection was lost"),
            }
        };
        let turn = self.next.fetch_add(1, Ordering::Relaxed) % self.threads.len().max(1);
        if let Some(thread) = self.threads.get(turn) {
            tracker.spawn_on(serving, &thread.runtime);
        }
    }
}

impl Drop for ServingThreads {
    fn drop(&mut self) {
        self.stop.cancel();
        for ServingThread { thread, .. } in self.threads.drain(..) {
            // A task that panics does not end its thread.
            let _ = thread.join();
        }
    }
}

impl ServingThread {
    fn start(stop: CancellationToken) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let thread = thread::Builder::new().name("serving".to_owned()).spawn(move || run(runtime, &stop))?;
        Ok(Self { runtime: handle, thread })
    }
}

/// Runs tasks until the server stops.
fn run(runtime: Runtime, stop: &CancellationToken) {
    runtime.block_on(stop.cancelled());
    // A lookup that reads files may go on for a moment.
    runtime.shutdown_background();
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };

    use super::*;

    #[tokio::test]
    async fn connections_are_served_on_threads_that_end_with_the_server() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let address = listener.local_addr().expect("is bound");
        let (threads, tracker) = (ServingThreads::start().expect("starts"), TaskTracker::new());
        for _ in 0..3 {
            let mut client = TcpStream::connect(address).await.expect("connects");
            let (stream, _) = listener.accept().await.expect("accepts");
            threads.serve(&tracker, Stream::Tcp(stream), |mut stream| async move {
                let thread = thread::current().name().unwrap_or_default().to_owned();
                stream.write_all(thread.as_bytes()).await.expect("sends");
            });
            let mut thread = String::new();
            client.read_to_string(&mut thread).await.expect("receives");
            assert_eq!(thread, "serving");
        }
        tracker.close();
        tracker.wait().await;
        // It returns only when they have ended.
        drop(threads);
    }
}
