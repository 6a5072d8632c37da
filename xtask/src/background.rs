//! Runs the steps of the gate that only compile beside the others, which mostly wait for downloads, timeouts and elections.
//!
//! They run one after the other, at the lowest priority, so that no test is starved. Their output is kept until they have ended.

use std::{
    io::{self, Read, Seek},
    process::{Command, Stdio},
    sync::{
        atomic::{AtomicBool, Ordering},
        mpsc::Sender,
    },
    thread::sleep,
    time::{Duration, Instant},
};

use crate::{Error, process};

/// How often to check whether a step has ended, or is no longer needed.
const POLL: Duration = Duration::from_millis(200);

/// A step that has ended.
#[derive(Debug)]
pub(crate) struct Ended {
    /// Its name.
    pub(crate) name: &'static str,
    /// What it printed.
    pub(crate) output: String,
    /// Whether it passed.
    pub(crate) result: Result<(), Error>,
    /// How long it ran.
    pub(crate) took: Duration,
}

/// Runs named commands in order, and sends how each has ended. Once `stop` is set, the running one is killed and no other is started.
pub(crate) fn run(commands: Vec<(&'static str, Command)>, stop: &AtomicBool, ended: &Sender<Ended>) {
    for (name, command) in commands {
        let (started, program) = (Instant::now(), process::command_line(&command));
        let (output, result) = match run_one(at_low_priority(command), stop) {
            Ok(None) => return,
            Ok(Some((output, None))) => (output, Ok(())),
            Ok(Some((output, Some(status)))) => (output, Err(Error::Failed { program, status })),
            Err(source) => (String::new(), Err(Error::Run { program, source })),
        };
        if ended.send(Ended { name, output, result, took: started.elapsed() }).is_err() {
            return;
        }
    }
}

/// The output of a command, with its status if it failed; none if it was stopped.
fn run_one(mut command: Command, stop: &AtomicBool) -> io::Result<Option<(String, Option<String>)>> {
    let mut log = tempfile::tempfile()?;
    let mut child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log.try_clone()?).spawn()?;
    let status = loop {
        if stop.load(Ordering::Relaxed) {
            child.kill()?;
            return child.wait().map(|_| None);
        }
        match child.try_wait()? {
            Some(status) => break status,
            None => sleep(POLL),
        }
    };
    let mut output = Vec::new();
    log.rewind()?;
    log.read_to_end(&mut output)?;
    Ok(Some((String::from_utf8_lossy(&output).into_owned(), (!status.success()).then(|| status.to_string()))))
}

fn at_low_priority(command: Command) -> Command {
    if !cfg!(unix) {
        return command;
    }
    let mut nice = Command::new("nice");
    nice.args(["-n", "19"]).arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => nice.env(name, value),
            None => nice.env_remove(name),
        };
    }
    if let Some(directory) = command.get_current_dir() {
        nice.current_dir(directory);
    }
    nice
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]).env("WORD", "two");
        command
    }

    #[test]
    fn each_step_ends_with_its_output_and_its_result() {
        let (sender, receiver) = channel();
        let commands = vec![("a", shell("echo one; echo $WORD >&2; exit 3")), ("b", shell("nice"))];
        run(commands, &AtomicBool::new(false), &sender);
        let ended: Vec<_> =
            receiver.try_iter().map(|step| (step.name, step.output, step.result.is_ok())).collect();
        assert_eq!(ended, [("a", "one\ntwo\n".to_owned(), false), ("b", "19\n".to_owned(), true)]);
    }

    #[test]
    fn a_step_that_is_stopped_does_not_count_as_passed() {
        let (sender, receiver) = channel();
        run(vec![("a", shell("exec sleep 1000")), ("b", shell("true"))], &AtomicBool::new(true), &sender);
        assert_eq!(receiver.try_iter().count(), 0);
    }
}
