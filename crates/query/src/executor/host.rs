//! The connection to the server.

use std::{
    collections::HashMap,
    io, process,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    thread,
};

use arrow::array::RecordBatch;

use crate::{
    Error, Result,
    protocol::{Call, Part, Reads, Receiver, Reply, Sender, Task, ToExecutor, ToHost, link, required},
};

/// A message with its batch. The host sends one task at a time, and few replies to a call, so their channels need no other bound.
type WithBatch<M> = (M, Option<RecordBatch>);

/// The server.
pub(super) struct Host {
    sender: Sender,
    next_call: AtomicU64,
    /// The calls that wait for replies, by their numbers.
    waiting: Mutex<HashMap<u64, mpsc::Sender<WithBatch<Reply>>>>,
}

/// A call that was made. After it is dropped, its replies are ignored.
struct Made<'h> {
    host: &'h Host,
    number: u64,
    replies: mpsc::Receiver<WithBatch<Reply>>,
}

impl Host {
    /// Returns the host, and the tasks that it sends. The process exits when the connection ends.
    ///
    /// # Errors
    /// The operating system refuses a thread or a file descriptor.
    pub(super) fn connect() -> io::Result<(Arc<Self>, mpsc::Receiver<WithBatch<Task>>)> {
        let (sender, receiver) = link(lineate_os::parent_connection()?);
        let host = Arc::new(Self { sender, next_call: AtomicU64::new(0), waiting: Mutex::default() });
        let ((received, tasks), receiving) = (mpsc::channel(), host.clone());
        thread::Builder::new()
            .name("sql-host".to_owned())
            .spawn(move || receiving.receive(receiver, &received))?;
        Ok((host, tasks))
    }

    /// # Errors
    /// The host has ended.
    pub(super) fn send(&self, message: &ToHost, batch: Option<&RecordBatch>) -> Result<()> {
        self.sender.send(message, batch)
    }

    /// Makes a call that has one reply. Blocks.
    ///
    /// # Errors
    /// It fails.
    pub(super) fn call(&self, call: Call, batch: Option<&RecordBatch>) -> Result<WithBatch<Reply>> {
        self.make(call, batch)?.next()
    }

    /// Reads a part of a scan, and returns what the host has read of segments. Blocks.
    ///
    /// # Errors
    /// The rows cannot be read, or `take` fails.
    pub(super) fn read(
        &self,
        part: Part,
        labels: Option<&RecordBatch>,
        take: &mut dyn FnMut(Reply, RecordBatch) -> Result<()>,
    ) -> Result<Reads> {
        let made = self.make(Call::Read(part), labels)?;
        let mut receive = || loop {
            match made.next()? {
                (Reply::Done(reads), _) => return Ok(reads),
                (reply, batch) => take(reply, required(batch)?)?,
            }
            self.send(&ToHost::More(made.number), None)?;
        };
        let read = receive();
        self.send(&ToHost::Stop(made.number), None)?;
        read
    }

    fn make(&self, call: Call, batch: Option<&RecordBatch>) -> Result<Made<'_>> {
        let (number, (sender, replies)) = (self.next_call.fetch_add(1, Ordering::Relaxed), mpsc::channel());
        self.waiting().insert(number, sender);
        let made = Made { host: self, number, replies };
        self.send(&ToHost::Call { number, call }, batch)?;
        Ok(made)
    }

    /// Never waits for another thread, so the host can always send.
    fn receive(&self, mut receiver: Receiver, tasks: &mpsc::Sender<WithBatch<Task>>) {
        let error = loop {
            let (message, batch) = match receiver.receive() {
                Ok(received) => received,
                Err(error) => break error,
            };
            // If a channel is closed, nothing waits for the message any more.
            match message {
                ToExecutor::Task(task) => drop(tasks.send((task, batch))),
                ToExecutor::Reply { call, reply } => {
                    if let Some(replies) = self.waiting().get(&call) {
                        drop(replies.send((reply, batch)));
                    }
                }
            }
        };
        if !matches!(error, Error::Disconnected) {
            // If this fails, the host is gone.
            let _ = self.send(&ToHost::Ended { failure: Some(error.into()), is_idle: false }, None);
        }
        process::exit(0)
    }

    fn waiting(&self) -> MutexGuard<'_, HashMap<u64, mpsc::Sender<WithBatch<Reply>>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Made<'_> {
    fn next(&self) -> Result<WithBatch<Reply>> {
        match self.replies.recv().map_err(|_| Error::Disconnected)? {
            (Reply::Failed(failure), _) => Err(failure.into()),
            other => Ok(other),
        }
    }
}

impl Drop for Made<'_> {
    fn drop(&mut self) {
        self.host.waiting().remove(&self.number);
    }
}

/// The error for a reply that does not fit its call.
pub(super) fn unexpected() -> Error {
    Error::internal("the server's reply does not fit the call of the query")
}
