//! A program that outlives this one, and is found again by its pid file.
//!
//! Invariant: no unrelated process is ever signalled. The pid file also says when the process started. If the operating system gave
//! its id to another process, that one started at another time.

use std::{
    fs::{self, OpenOptions},
    io,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use rustix::{
    io::Errno,
    process::{Pid, Signal, kill_process},
};

use crate::{Error, Result};

/// The interval at which a process is polled.
const PAUSE: Duration = Duration::from_millis(10);

/// A program in the background.
#[derive(Debug)]
pub(crate) struct Detached {
    pid_file: PathBuf,
}

/// A process that has not ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Alive {
    pub(crate) id: i32,
    /// Whether it was stopped by a signal (SIGSTOP).
    pub(crate) is_paused: bool,
    /// In clock ticks after the system started.
    started: u64,
}

impl Detached {
    /// The program that this pid file names, if it exists.
    pub(crate) fn new(pid_file: PathBuf) -> Self {
        Self { pid_file }
    }

    /// Starts the program, unless it runs. What it prints is appended to the file `log`.
    ///
    /// # Errors
    /// There is no such program, or a file cannot be written.
    #[allow(clippy::zombie_processes, reason = "it outlives this process")]
    pub(crate) fn start(&self, command: &mut Command, log: &Path) -> Result<()> {
        if self.alive().is_some() {
            return Ok(());
        }
        let stdout =
            OpenOptions::new().create(true).append(true).open(log).map_err(Error::io("write", log))?;
        let stderr = stdout.try_clone().map_err(Error::io("write", log))?;
        // A group of its own does not get the signals of a terminal.
        command.stdin(Stdio::null()).stdout(stdout).stderr(stderr).process_group(0);
        let child = command.spawn().map_err(Error::io("run", command.get_program()))?;
        // If it has ended already, there is nothing to find again.
        let Some(Alive { id, started, .. }) = look(child.id().cast_signed()) else { return Ok(()) };
        fs::write(&self.pid_file, format!("{id} {started}\n")).map_err(Error::io("write", &self.pid_file))
    }

    /// The process, if it runs or is paused.
    pub(crate) fn alive(&self) -> Option<Alive> {
        let text = fs::read_to_string(&self.pid_file).ok()?;
        let (id, started) = text.trim().split_once(' ')?;
        let started: u64 = started.parse().ok()?;
        look(id.parse().ok()?).filter(|alive| alive.started == started)
    }

    /// Sends a signal, unless the process has ended.
    ///
    /// # Errors
    /// It belongs to another user.
    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        let Some(process) = self.alive().and_then(|alive| Pid::from_raw(alive.id)) else { return Ok(()) };
        match kill_process(process, signal) {
            Ok(()) | Err(Errno::SRCH) => Ok(()),
            Err(errno) => Err(Error::io("signal the process of", &self.pid_file)(io::Error::from(errno))),
        }
    }

    /// Waits until the process has ended. Returns false if it has not after `most`.
    pub(crate) fn wait_for_end(&self, most: Duration) -> bool {
        self.wait_while(most, |_| true)
    }

    /// Likewise until it is paused or has ended. A process only stops when it is next scheduled.
    pub(crate) fn wait_for_pause(&self, most: Duration) -> bool {
        self.wait_while(most, |alive| !alive.is_paused)
    }

    fn wait_while(&self, most: Duration, holds: impl Fn(Alive) -> bool) -> bool {
        let deadline = Instant::now() + most;
        while self.alive().is_some_and(&holds) {
            if Instant::now() >= deadline {
                return false;
            }
            thread::sleep(PAUSE);
        }
        true
    }
}

/// Looks for a process, as described in proc(5).
fn look(id: i32) -> Option<Alive> {
    let text = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    // The name of the program is in parentheses, and can contain anything.
    let (_, fields) = text.rsplit_once(')')?;
    let mut fields = fields.split_whitespace();
    // The state is field 3, and the start time field 22.
    let state = fields.next()?;
    let started = fields.nth(18)?.parse().ok()?;
    // Processes in these states have exited, but have not been reaped.
    let has_ended = ["Z", "X"].contains(&state);
    (!has_ended).then_some(Alive { id, is_paused: ["T", "t"].contains(&state), started })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_found_again_and_another_one_is_left_alone() {
        let directory = tempfile::tempdir().expect("a directory");
        let (pid_file, log) = (directory.path().join("pid"), directory.path().join("log"));
        let program = Detached::new(pid_file.clone());
        program.signal(Signal::KILL).expect("there is none");
        program.start(Command::new("sleep").arg("600"), &log).expect("starts");
        let alive = Detached::new(pid_file.clone()).alive().expect("runs");
        program.signal(Signal::STOP).expect("runs");
        assert!(program.wait_for_pause(Duration::from_secs(30)));
        assert!(program.alive().expect("is there").is_paused);

        // As if the id had belonged to an earlier process.
        fs::write(&pid_file, format!("{} {}\n", alive.id, alive.started - 1)).expect("writes");
        assert_eq!(program.alive(), None);
        program.signal(Signal::KILL).expect("does nothing");
        assert!(look(alive.id).is_some(), "a foreign process was killed");

        fs::write(&pid_file, format!("{} {}\n", alive.id, alive.started)).expect("writes");
        program.signal(Signal::KILL).expect("is killed");
        assert!(program.wait_for_end(Duration::from_secs(30)));
    }
}
