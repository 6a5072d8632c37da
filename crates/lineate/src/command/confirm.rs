//! Asking for confirmation on the terminal.

use std::{
    io::{self, BufRead, IsTerminal, Write},
    sync::atomic::{AtomicBool, Ordering},
};

use crate::{error::Error, output::silence::Claim};

/// Whether a question waits for its answer. A process asks one at a time.
static IS_ASKING: AtomicBool = AtomicBool::new(false);

/// Whether there is a terminal to ask on.
pub(super) fn can_ask() -> bool {
    io::stdin().is_terminal()
}

/// Whether a question waits for its answer. Commands change nothing before that.
pub(super) fn is_asking() -> bool {
    IS_ASKING.load(Ordering::Relaxed)
}

/// Prints a question to standard error and waits for the answer. Only `yes` and `y` confirm.
///
/// # Errors
/// The terminal is closed.
pub(super) async fn confirmed(question: String) -> Result<bool, Error> {
    let _claim = Claim::take();
    IS_ASKING.store(true, Ordering::Relaxed);
    let asked = tokio::task::spawn_blocking(move || -> io::Result<bool> {
        let mut terminal = io::stderr();
        write!(terminal, "{question} Type yes to confirm: ")?;
        terminal.flush()?;
        let mut answer = String::new();
        io::stdin().lock().read_line(&mut answer)?;
        Ok(is_yes(&answer))
    });
    let answer = asked.await;
    IS_ASKING.store(false, Ordering::Relaxed);
    Ok(answer.map_err(io::Error::other)??)
}

fn is_yes(answer: &str) -> bool {
    ["yes", "y"].iter().any(|yes| answer.trim().eq_ignore_ascii_case(yes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_yes_confirms() {
        for (answer, confirms) in
            [("yes\n", true), ("y\r\n", true), ("Y\n", true), ("", false), ("\n", false), ("yep\n", false)]
        {
            assert_eq!(is_yes(answer), confirms, "{answer:?}");
        }
    }
}
