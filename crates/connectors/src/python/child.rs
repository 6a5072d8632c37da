//! The child process of one reading, and the frames that it sends (`docs/design/sources.md#the-reader-in-python`).
//!
//! It starts in an empty private directory, with only the variables that its connection lists. Its requests go to its standard input, so
//! no secret is in an argument. It ends when that input does, and so with the server.

use std::{
    env,
    io::{self, BufRead, BufReader, Read, Write},
    process::{self, ChildStderr, ChildStdin, ChildStdout, Command, Stdio},
    sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    thread,
    time::{Duration, Instant},
};

use lineate_sources::{
    PythonReader,
    reader::{Failure, Sink},
};
use serde::Serialize;
use tempfile::TempDir;

/// Precedes the first frame. Python can print other text while it starts.
const GREETING: &[u8] = b"lineate-reader 1\n";
/// The most bytes before the greeting, and of a line of the standard error.
const TEXT_BYTES: u64 = 64 * 1024;
/// The most bytes of a frame.
const FRAME_BYTES: u32 = 256 * 1024 * 1024;
/// How long a query may take before its next rows.
const SILENCE: Duration = Duration::from_secs(3_600);
/// How often a waiting reader checks whether it should go on.
const PULSE: Duration = Duration::from_millis(250);
/// The variables without which Python does not start on Windows.
const SYSTEM_VARIABLES: [&str; 1] = ["SYSTEMROOT"];
const INSTALL: &str =
    "install the Python package from the repository with `pip install './python[sql,iceberg]'`";

/// What the child sends.
pub(super) enum Frame {
    /// JSON that describes the table.
    Table(Vec<u8>),
    /// Some rows as an Arrow stream of their own.
    Rows(Vec<u8>),
    /// JSON that ends the rows.
    Trailer(Vec<u8>),
}

/// A running child. Dropping this kills it.
pub(super) struct Child {
    process: process::Child,
    requests: ChildStdin,
    frames: Receiver<io::Result<(u8, Vec<u8>)>>,
    /// Gets the last line of its standard error when that ends. The child closes it before it loads a driver.
    last_words: Receiver<String>,
    _directory: TempDir,
}

impl Child {
    pub(super) fn start(reader: &PythonReader) -> Result<Self, Failure> {
        let Some(interpreter) = &reader.interpreter else {
            return Err(Failure::outage(format!(
                "the server finds no Python; name one in its setting `python`, and {INSTALL}"
            )));
        };
        let cannot_start = |cause: io::Error| {
            Failure::outage(format!(
                "{} cannot be started: {cause}; name an interpreter in the setting `python`, and {INSTALL}",
                interpreter.display()
            ))
        };
        let directory = private_directory().map_err(cannot_start)?;
        let names = reader.environment.iter().map(String::as_str).chain(SYSTEM_VARIABLES);
        let mut process = Command::new(interpreter)
            .args(["-m", "lineate.reader"])
            .current_dir(directory.path())
            .env_clear()
            .env("TMPDIR", directory.path())
            .envs(names.filter_map(|name| Some((name, env::var_os(name)?))))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(cannot_start)?;

        let pipes = process.stdin.take().zip(process.stdout.take()).zip(process.stderr.take());
        let ((requests, output), errors) = pipes.expect("invariant: all three are piped");
        let ((frame_sender, frames), (line_sender, last_words)) = (sync_channel(1), sync_channel(1));
        let child = Self { process, requests, frames, last_words, _directory: directory };
        let named = || thread::Builder::new().name("source-child".to_owned());
        named().spawn(move || pass_frames(output, &frame_sender)).map_err(cannot_start)?;
        named().spawn(move || drop(line_sender.send(last_line(errors)))).map_err(cannot_start)?;
        Ok(child)
    }

    /// Sends a request as a line of JSON. If the child has ended, the next frame says why.
    pub(super) fn request(&mut self, request: &impl Serialize) {
        let mut line =
            serde_json::to_vec(request).expect("invariant: the keys of maps in requests are texts");
        line.push(b'\n');
        if let Err(error) = self.requests.write_all(&line) {
            tracing::debug!(%error, "the reader in Python takes no request");
        }
    }

    /// Waits for the next frame.
    pub(super) fn next_frame(&mut self, sink: &mut Sink) -> Result<Frame, Failure> {
        let since = Instant::now();
        loop {
            match self.frames.recv_timeout(PULSE) {
                Ok(Ok((b'T', table))) => return Ok(Frame::Table(table)),
                Ok(Ok((b'R', rows))) => return Ok(Frame::Rows(rows)),
                Ok(Ok((b'E', trailer))) => return Ok(Frame::Trailer(trailer)),
                Ok(Ok((b'F', why))) => {
                    return Err(Failure::outage(String::from_utf8_lossy(&why).into_owned()));
                }
                Ok(Ok(_)) => return Err(confused("a frame of an unknown kind")),
                Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
                    return Err(confused(&error.to_string()));
                }
                Ok(Err(_)) | Err(RecvTimeoutError::Disconnected) => return Err(self.early_end()),
                Err(RecvTimeoutError::Timeout) if since.elapsed() < SILENCE => sink.alive()?,
                Err(RecvTimeoutError::Timeout) => {
                    return Err(Failure::Outage(
                        "its reader in Python was silent for an hour, and was ended".into(),
                    ));
                }
            }
        }
    }

    fn early_end(&mut self) -> Failure {
        let last_words = self.last_words.recv_timeout(Duration::from_secs(5)).unwrap_or_default();
        if last_words.contains("No module named") {
            return Failure::outage(format!(
                "its reader in Python does not start: {last_words}; {INSTALL}, name another interpreter in the setting `python`, or list \
                 `PYTHONPATH` in the `environment` of the connection"
            ));
        }
        // The signal does not change the status of a process that has ended.
        let status = self.process.kill().and_then(|()| self.process.wait());
        let said = match status {
            Ok(status) if last_words.is_empty() => format!(" ({status})"),
            _ => format!(": {last_words}"),
        };
        Failure::outage(format!(
            "its reader in Python has ended before the last row, so nothing was written{said}"
        ))
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        if let Err(error) = self.process.kill().and_then(|()| self.process.wait().map(drop)) {
            tracing::debug!(%error, "failed to end a reader in Python");
        }
    }
}

/// The failure if the child does not keep to the protocol.
pub(super) fn confused(what: &str) -> Failure {
    Failure::outage(format!(
        "its reader in Python has sent {what}, so nothing was written; the Python package must be of the server's release"
    ))
}

fn private_directory() -> io::Result<TempDir> {
    let mut builder = tempfile::Builder::new();
    #[cfg(unix)]
    builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
    builder.prefix("lineate-reader-").tempdir()
}

/// Passes on each frame with its kind, until one fails or nothing receives them.
fn pass_frames(output: ChildStdout, frames: &SyncSender<io::Result<(u8, Vec<u8>)>>) {
    let mut output = BufReader::new(output);
    let mut next = skip_to_greeting(&mut output).and_then(|()| read_frame(&mut output));
    loop {
        let is_last = next.is_err();
        if frames.send(next).is_err() || is_last {
            return;
        }
        next = read_frame(&mut output);
    }
}

fn skip_to_greeting(output: &mut impl BufRead) -> io::Result<()> {
    let (mut start, mut text) = (output.take(TEXT_BYTES), Vec::new());
    while start.read_until(b'\n', &mut text)? > 0 {
        if text.ends_with(GREETING) {
            return Ok(());
        }
    }
    match start.limit() {
        0 => Err(io::Error::new(io::ErrorKind::InvalidData, "no greeting")),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// A frame is its kind in one byte, its length in four, and its content.
fn read_frame(output: &mut impl Read) -> io::Result<(u8, Vec<u8>)> {
    let mut head = [0; 5];
    output.read_exact(&mut head)?;
    let [kind, length @ ..] = head;
    let length = u32::from_le_bytes(length);
    if length > FRAME_BYTES {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("a row of more than {FRAME_BYTES} bytes"),
        ));
    }
    let mut content = vec![0; length as usize];
    output.read_exact(&mut content)?;
    Ok((kind, content))
}

/// Reads to the end, and returns the last line. One that is too long is left out, since a part of a secret would not be hidden.
fn last_line(errors: ChildStderr) -> String {
    let (mut errors, mut last, mut is_cut) = (BufReader::new(errors), String::new(), false);
    loop {
        let mut line = Vec::new();
        let Ok(length @ 1..) = errors.by_ref().take(TEXT_BYTES).read_until(b'\n', &mut line) else {
            return last;
        };
        let was_cut = std::mem::replace(&mut is_cut, length as u64 == TEXT_BYTES);
        if !was_cut && !is_cut && !line.trim_ascii().is_empty() {
            last = String::from_utf8_lossy(line.trim_ascii()).into_owned();
        }
    }
}
