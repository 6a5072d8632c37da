//! No command is silent for long: if nothing was printed or shown for a second, a line says that it is still working.
//!
//! Everything that uses the terminal holds a [`Claim`], so the line never mixes with output, questions or other progress.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use indicatif::ProgressBar;
use lineate_client::v1::Progress;
use tokio::task::JoinHandle;

use super::progress::{self, PATIENCE, REFRESH};

/// A process has one terminal.
static TERMINAL: Mutex<Terminal> = Mutex::new(Terminal::UNUSED);

/// Shows the line during long silences, until it is dropped.
pub(crate) struct Watch(JoinHandle<()>);

/// The terminal is in use as long as this exists. A silence begins when the last claim is dropped.
pub(crate) struct Claim(());

struct Terminal {
    claims: usize,
    silent_since: Option<Instant>,
    line: Option<ProgressBar>,
}

impl Watch {
    /// Must be called in a runtime. It has a task of its own, so that it goes on while the command blocks.
    pub(crate) fn start() -> Self {
        Self(tokio::spawn(async {
            loop {
                terminal().check(Instant::now());
                tokio::time::sleep(REFRESH).await;
            }
        }))
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.0.abort();
        // Never released, because the task may check once more.
        terminal().claim();
    }
}

impl Claim {
    /// Clears the line, if it is shown.
    pub(crate) fn take() -> Self {
        terminal().claim();
        Self(())
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        terminal().claims -= 1;
    }
}

impl Terminal {
    const UNUSED: Self = Self { claims: 0, silent_since: None, line: None };

    fn claim(&mut self) {
        self.claims += 1;
        self.silent_since = None;
        if let Some(line) = self.line.take() {
            line.finish_and_clear();
        }
    }

    /// Shows the line if it is due.
    fn check(&mut self, now: Instant) {
        if self.claims > 0 || self.line.is_some() {
            return;
        }
        let silence = now.duration_since(*self.silent_since.get_or_insert(now));
        if silence >= PATIENCE {
            let working = Progress { phase: "working".to_owned(), ..Progress::default() };
            self.line = Some(progress::draw(&working, silence));
        }
    }
}

fn terminal() -> MutexGuard<'static, Terminal> {
    TERMINAL.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_appears_after_a_second_in_which_the_terminal_was_unused() {
        let (mut terminal, start) = (Terminal::UNUSED, Instant::now());
        let is_shown = |terminal: &mut Terminal, seconds: u32| {
            terminal.check(start + PATIENCE * seconds);
            terminal.line.is_some()
        };
        assert_eq!([0, 1].map(|seconds| is_shown(&mut terminal, seconds)), [false, true]);
        terminal.claim();
        assert_eq!([2, 9].map(|seconds| is_shown(&mut terminal, seconds)), [false, false]);
        terminal.claims -= 1;
        assert_eq!([10, 11].map(|seconds| is_shown(&mut terminal, seconds)), [false, true]);
    }
}
