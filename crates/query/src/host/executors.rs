//! The executors of a server. One is started if none is idle, so there are at most as many as queries can run at once.

use std::{
    fs, io,
    path::PathBuf,
    process::{Child, ExitStatus},
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    thread::Thread,
    time::{Duration, Instant},
};

use lineate_node::Node;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{Resources, supervisor};
use crate::{
    Error, Result,
    protocol::{self, Receiver, Sender, link},
};

/// Reads of tables that work at the same time, for each thread of a query. Some of them wait for a disk or another node.
const TURNS_PER_THREAD: usize = 4;

/// All executors.
pub(super) struct Executors {
    pub(super) node: Node,
    pub(super) resources: Resources,
    /// A read of a table has one of these while it works. So the memory of the server grows slowly enough for the supervisor.
    pub(super) turns: Semaphore,
    supervisor: OnceLock<Thread>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// With the times since when they are. The last one is taken first, so that the others expire.
    idle: Vec<(Executor, Instant)>,
    busy: Vec<Arc<Busy>>,
}

/// An executor with a query.
pub(super) struct Busy {
    pub(super) process: Arc<Process>,
    /// Cancelled when the caller of the query is gone.
    pub(super) gone: CancellationToken,
}

struct Executor {
    process: Arc<Process>,
    receiver: Receiver,
}

/// The process of an executor. Dropping it kills it, and removes its files.
pub(super) struct Process {
    pub(super) id: u32,
    pub(super) sender: Sender,
    /// Where it writes what does not fit into memory.
    pub(super) directory: PathBuf,
    /// About how much memory the server needs for its reads.
    pub(super) read_bytes: AtomicUsize,
    /// What its operators may keep.
    granted_bytes: AtomicUsize,
    child: Mutex<Child>,
    /// Why it was killed.
    stopped: Mutex<Option<String>>,
}

/// An executor for one query. Dropping this kills it, unless it is kept.
pub(super) struct Lease<'e> {
    executors: &'e Executors,
    /// Only taken when this is dropped.
    executor: Option<Executor>,
    is_kept: bool,
}

impl Executors {
    /// Starts their supervisor, which ends when they are dropped.
    ///
    /// # Errors
    /// The operating system refuses a thread.
    pub(super) fn start(node: Node, resources: Resources) -> Result<Arc<Self>> {
        let turns = Semaphore::new(TURNS_PER_THREAD * resources.threads.get());
        let executors =
            Arc::new(Self { node, resources, turns, supervisor: OnceLock::new(), state: Mutex::default() });
        let supervisor = supervisor::start(Arc::downgrade(&executors)).map_err(cannot_start)?;
        executors.supervisor.get_or_init(|| supervisor);
        Ok(executors)
    }

    /// Takes an idle executor, or starts one. It is killed soon after `gone` is cancelled. Blocks.
    ///
    /// # Errors
    /// The operating system refuses a process or a directory.
    pub(super) fn lease(&self, gone: CancellationToken) -> Result<Lease<'_>> {
        let executor = loop {
            let idle = self.state().idle.pop();
            match idle {
                Some((executor, _)) if executor.process.is_alive() => break executor,
                Some(_) => {}
                None => break self.spawn().map_err(cannot_start)?,
            }
        };
        self.state().busy.push(Arc::new(Busy { process: executor.process.clone(), gone }));
        self.wake_supervisor();
        Ok(Lease { executors: self, executor: Some(executor), is_kept: false })
    }

    /// Returns how much of the wanted memory the operators of a query may keep. A query always gets an equal share, even if others have
    /// taken all. These are refused when they next ask, and spill.
    pub(super) fn grant(&self, process: &Process, wanted_bytes: usize) -> usize {
        let state = self.state();
        let others = state.busy.iter().filter(|busy| busy.process.id != process.id);
        let others: Vec<usize> = others.map(|busy| busy.process.granted_bytes.load(Relaxed)).collect();
        let granted = wanted_bytes.min(share(self.resources.memory_bytes, &others));
        process.granted_bytes.store(granted, Relaxed);
        granted
    }

    /// Kills the executor of a query, unless that has ended. It could already have the query of another caller.
    pub(super) fn stop(&self, query: &Arc<Busy>, why: String) {
        let state = self.state();
        if state.busy.iter().any(|busy| Arc::ptr_eq(busy, query)) {
            query.process.stop(why);
        }
    }

    pub(super) fn busy(&self) -> Vec<Arc<Busy>> {
        self.state().busy.clone()
    }

    pub(super) fn idle_ids(&self) -> Vec<u32> {
        self.state().idle.iter().map(|(executor, _)| executor.process.id).collect()
    }

    /// Ends the idle executors that are chosen, by their id and by how long they have been idle. Blocks.
    pub(super) fn retire(&self, is_chosen: impl Fn(u32, Duration) -> bool) {
        let mut state = self.state();
        let retired =
            state.idle.extract_if(.., |(executor, since)| is_chosen(executor.process.id, since.elapsed()));
        let retired: Vec<_> = retired.collect();
        // Waiting for their end must not hold up queries.
        drop(state);
        drop(retired);
    }

    fn spawn(&self) -> io::Result<Executor> {
        let store = self.node.data_dir();
        let directory = store.tmp_dir().join(format!("sql-{}", Uuid::new_v4()));
        let mut command = (self.resources.executor)()?;
        command
            .env(protocol::BLOBS, store.blobs_dir())
            .env(protocol::DIRECTORY, &directory)
            .env(protocol::MEMORY_BYTES, self.resources.memory_bytes.to_string())
            .env(protocol::THREADS, self.resources.threads.to_string());
        let (child, connection) = lineate_os::spawn_connected(command)?;
        let (sender, receiver) = link(connection);
        let process = Process {
            id: child.id(),
            sender,
            read_bytes: AtomicUsize::new(0),
            granted_bytes: AtomicUsize::new(0),
            child: Mutex::new(child),
            stopped: Mutex::default(),
            directory,
        };
        Ok(Executor { process: Arc::new(process), receiver })
    }

    fn wake_supervisor(&self) {
        if let Some(supervisor) = self.supervisor.get() {
            supervisor.unpark();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        locked(&self.state)
    }
}

impl Drop for Executors {
    fn drop(&mut self) {
        self.wake_supervisor();
    }
}

impl Process {
    /// Kills it. `why` completes "the query was stopped, because".
    fn stop(&self, why: String) {
        locked(&self.stopped).get_or_insert(why);
        // It may have ended. If another thread has the child, that one is ending it.
        let _ = self.child.try_lock().map(|mut child| child.kill());
    }

    pub(super) fn is_stopped(&self) -> bool {
        locked(&self.stopped).is_some()
    }

    /// The error of a query whose executor has closed its connection. Blocks.
    pub(super) fn why_it_ended(&self) -> Error {
        let status = self.end().map_or_else(|cause| cause.to_string(), |status| status.to_string());
        if let Some(why) = locked(&self.stopped).as_ref() {
            return Error::exhausted(format!("the query was stopped, because {why}"));
        }
        tracing::warn!(status, "the process of a query ended");
        Error::exhausted(format!(
            "the process of the query ended with {status}. It may have needed too much memory, as for very long texts or lists"
        ))
    }

    fn is_alive(&self) -> bool {
        !self.is_stopped() && locked(&self.child).try_wait().is_ok_and(|status| status.is_none())
    }

    fn end(&self) -> io::Result<ExitStatus> {
        let mut child = locked(&self.child);
        child.kill()?;
        child.wait()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Err(error) = self.end() {
            tracing::warn!(%error, "cannot end the process of a query");
        }
        // It may not exist. What is left is removed when the store is opened.
        let _ = fs::remove_dir_all(&self.directory);
    }
}

impl Lease<'_> {
    pub(super) fn parts(&mut self) -> (&Process, &mut Receiver) {
        let executor = self.executor.as_mut().expect("invariant: it is only taken when the lease is dropped");
        (&executor.process, &mut executor.receiver)
    }

    /// Keeps the executor for the next query.
    pub(super) fn keep(mut self) {
        self.is_kept = true;
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        let Some(executor) = self.executor.take() else { return };
        let mut state = self.executors.state();
        state.busy.retain(|busy| !Arc::ptr_eq(&busy.process, &executor.process));
        if self.is_kept {
            executor.process.granted_bytes.store(0, Relaxed);
            state.idle.push((executor, Instant::now()));
        }
        // Waiting for its end must not hold up queries.
        drop(state);
    }
}

/// The most that a query gets of a pool, if other queries have so much.
fn share(pool_bytes: usize, others: &[usize]) -> usize {
    let holders = others.iter().filter(|bytes| **bytes > 0).count();
    pool_bytes.saturating_sub(others.iter().sum()).max(pool_bytes / (holders + 1))
}

fn cannot_start(cause: io::Error) -> Error {
    Error::unavailable(format!("cannot start a process for the query: {}", cause.kind()))
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_gets_what_is_free_and_at_least_an_equal_share() {
        for (others, expected) in
            [(&[][..], 900), (&[0, 0], 900), (&[100], 800), (&[900], 450), (&[900, 450], 300)]
        {
            assert_eq!(share(900, others), expected, "{others:?}");
        }
    }
}
