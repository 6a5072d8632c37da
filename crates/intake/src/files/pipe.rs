//! A stream that another thread writes. The readers of archives and sheets borrow from their owners, so they stay on the stack of that thread.

use std::{
    io::{self, BufWriter, Cursor, Read, Write},
    sync::mpsc::{Receiver, SyncSender, sync_channel},
    thread::{self, JoinHandle},
};

use lineate_storage::catch_panic;

use super::{Stream, unreadable};
use crate::Result;

/// The size of a chunk in bytes. One is written, one waits, and one is read.
const CHUNK: usize = 64 * 1024;

/// Returns what `write` writes, and then its error. Dropping the stream fails the next write, and joins the thread.
///
/// # Errors
/// No thread can be started.
pub(super) fn piped(write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static) -> Result<Stream> {
    let (sender, receiver) = sync_channel(1);
    let run = move || {
        let mut chunks = BufWriter::with_capacity(CHUNK, Chunks(sender.clone()));
        let written = catch_panic(|| write(&mut chunks))
            .unwrap_or_else(|why| Err(io::Error::other(format!("it is damaged: {why}"))));
        if let Err(cause) = chunks.flush().and(written) {
            drop(sender.send(Err(cause)));
        }
    };
    let thread =
        thread::Builder::new().name("unpack".into()).spawn(run).map_err(|cause| unreadable(&cause))?;
    Ok(Box::new(Pipe { chunks: Some(receiver), chunk: Cursor::default(), thread: Some(thread) }))
}

struct Chunks(SyncSender<io::Result<Vec<u8>>>);

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send(Ok(bytes.to_vec())).map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Pipe {
    /// `None` after an error, which must not pass for the end.
    chunks: Option<Receiver<io::Result<Vec<u8>>>>,
    chunk: Cursor<Vec<u8>>,
    thread: Option<JoinHandle<()>>,
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let length = self.chunk.read(buffer)?;
            if length > 0 || buffer.is_empty() {
                return Ok(length);
            }
            let chunks = self.chunks.as_ref().ok_or(io::ErrorKind::BrokenPipe)?;
            let Ok(next) = chunks.recv() else { return Ok(0) };
            self.chunk = Cursor::new(next.inspect_err(|_| self.chunks = None)?);
        }
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        self.chunks = None;
        drop(self.thread.take().map(JoinHandle::join));
    }
}
