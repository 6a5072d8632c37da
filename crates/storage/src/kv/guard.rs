//! Guards calls to a third-party engine. A panic is reported as corruption, and any failure poisons the store.

use std::{
    path::{Path, PathBuf},
    sync::OnceLock,
    thread,
    time::Duration,
};

use crate::{Error, Result, catch_panic};

/// How long to wait for a free file descriptor: five minutes.
const DESCRIPTOR_ATTEMPTS: u32 = 3_000;
const DESCRIPTOR_PAUSE: Duration = Duration::from_millis(100);

/// Guards the calls of one open store.
#[derive(Debug)]
pub(super) struct EngineGuard {
    engine: &'static str,
    directory: PathBuf,
    poison: OnceLock<String>,
}

impl EngineGuard {
    pub(super) fn new(engine: &'static str, directory: &Path) -> Self {
        Self { engine, directory: directory.to_owned(), poison: OnceLock::new() }
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns an error if the store is poisoned.
    pub(super) fn check_alive(&self) -> Result<()> {
        match self.poison.get() {
            Some(reason) => Err(Error::Poisoned { store: "the key-value store", reason: reason.clone() }),
            None => Ok(()),
        }
    }

    /// Runs a call. An error or a panic poisons the store.
    pub(super) fn run<T>(&self, call: impl FnOnce() -> Result<T>) -> Result<T> {
        caught(self.engine, &self.directory, call).map_err(|error| self.poisoned(error))
    }

    /// Poisons the store, and returns the error.
    pub(super) fn poisoned(&self, error: Error) -> Error {
        // If the store is poisoned already, keep the first reason.
        let _ = self.poison.set(error.to_string());
        error
    }

    /// Returns the error for a damaged store.
    pub(super) fn corrupt(&self, found: String) -> Error {
        Error::corrupt(self.directory.display().to_string(), found)
    }
}

/// Runs a call, and converts a panic to [`Error::Corrupt`].
pub(super) fn caught<T>(
    engine: &'static str,
    directory: &Path,
    call: impl FnOnce() -> Result<T>,
) -> Result<T> {
    catch_panic(call).unwrap_or_else(|reason| {
        Err(Error::corrupt(directory.display().to_string(), format!("{engine} panicked: {reason}")))
    })
}

/// Repeats a step while the process has no free file descriptor. That usually passes, and a failure would poison the store.
pub(super) fn waiting_for_descriptors<T>(mut step: impl FnMut() -> Result<T>) -> Result<T> {
    for attempt in 1..DESCRIPTOR_ATTEMPTS {
        match step() {
            Err(error @ Error::Descriptors { .. }) => {
                if attempt == 1 {
                    tracing::warn!(%error, "the key-value store waits for a file descriptor");
                }
                thread::sleep(DESCRIPTOR_PAUSE);
            }
            other => return other,
        }
    }
    step()
}

/// Closes a store. If its files are damaged, the engine may panic, which is only logged.
pub(super) fn close<T>(store: T) {
    if let Err(reason) = catch_panic(|| drop(store)) {
        tracing::warn!(%reason, "failed to close a damaged key-value store");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panic_is_corruption_and_poisons_the_store_with_the_first_reason() {
        let guard = EngineGuard::new("an engine", Path::new("kv"));
        assert!(guard.check_alive().is_ok());
        let call = || -> Result<()> { panic!("page {} is gone", 7) };
        let error = guard.run(call).expect_err("panicked");
        assert_eq!(error.to_string(), "kv is corrupt: an engine panicked: page 7 is gone");
        assert!(guard.run(|| Err::<(), _>(Error::invalid("later"))).is_err());
        let refused = guard.check_alive().expect_err("poisoned").to_string();
        assert!(refused.contains("page 7 is gone"), "{refused}");
    }

    #[test]
    fn a_panic_of_the_engine_is_not_printed() {
        let guard = EngineGuard::new("an engine", Path::new("kv"));
        assert!(guard.run(|| Ok(crate::unwinding::is_silent())).expect("runs"));
    }

    #[test]
    fn only_a_step_without_a_descriptor_is_repeated() {
        let source = || std::io::Error::other("a test");
        let mut errors = vec![
            Error::Io { doing: "sync", path: "db".into(), source: source() },
            Error::Descriptors { doing: "open", path: "db".into(), source: source() },
        ];
        let outcome = waiting_for_descriptors(|| errors.pop().map_or(Ok(()), Err));
        assert!(matches!(outcome, Err(Error::Io { .. })), "{outcome:?}");
    }
}
