//! Settings that are loaded from files, and reloaded when the files change.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use lineate_os::FileVersion;

use crate::Result;

/// The minimum interval between checks of the files.
const PAUSE: Duration = Duration::from_secs(1);

/// Settings loaded from files.
pub(crate) struct Reloaded<T> {
    files: Vec<PathBuf>,
    make: Box<dyn Fn() -> Result<T> + Send + Sync>,
    state: Mutex<State<T>>,
}

struct State<T> {
    made: Arc<T>,
    /// Those of the files when they were last read.
    versions: Vec<Option<FileVersion>>,
    checked: Instant,
}

impl<T: Send + Sync + 'static> Reloaded<T> {
    /// Loads the settings for the first time. `make` reads the files.
    ///
    /// # Errors
    /// Those of `make`.
    pub(crate) fn new(
        files: Vec<PathBuf>,
        make: impl Fn() -> Result<T> + Send + Sync + 'static,
    ) -> Result<Arc<Self>> {
        // Before the files are read: a change in between is then seen the next time.
        let versions = versions(&files);
        let state = State { made: Arc::new(make()?), versions, checked: Instant::now() };
        Ok(Arc::new(Self { files, make: Box::new(make), state: Mutex::new(state) }))
    }

    /// The newest settings that can be used.
    pub(crate) async fn current(self: &Arc<Self>) -> Arc<T> {
        if self.is_due() {
            let settings = self.clone();
            // If no thread can be spawned, the previous settings stay in use.
            let _ = tokio::task::spawn_blocking(move || settings.reload()).await;
        }
        self.lock().made.clone()
    }

    /// Like [`Self::current`], but blocks.
    pub(crate) fn current_blocking(&self) -> Arc<T> {
        if self.is_due() {
            self.reload();
        }
        self.lock().made.clone()
    }

    /// Whether it is time to check the files. Returns true for only one caller.
    fn is_due(&self) -> bool {
        let mut state = self.lock();
        let is_due = state.checked.elapsed() >= PAUSE;
        if is_due {
            state.checked = Instant::now();
        }
        is_due
    }

    /// Reloads the settings if a file has changed.
    fn reload(&self) {
        let versions = versions(&self.files);
        if self.lock().versions == versions {
            return;
        }
        let made = (self.make)();
        let mut state = self.lock();
        state.versions = versions;
        match made {
            Ok(made) => {
                state.made = Arc::new(made);
                tracing::info!("changed TLS files are in use");
            }
            Err(error) => {
                let cause = std::error::Error::source(&error).map(ToString::to_string);
                tracing::warn!(%error, cause, "changed TLS files cannot be used, those before stay in use");
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn versions(files: &[PathBuf]) -> Vec<Option<FileVersion>> {
    files.iter().map(|file| version(file)).collect()
}

/// None if there is no such file.
fn version(file: &Path) -> Option<FileVersion> {
    fs::metadata(file).ok().as_ref().map(FileVersion::of)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Error;

    #[test]
    fn a_changed_file_is_read_again_and_a_broken_one_changes_nothing() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("number");
        let read = |path: &Path| -> Result<u64> {
            let text = fs::read_to_string(path);
            let text = text.map_err(|source| Error::File { path: path.to_owned(), source })?;
            text.parse().map_err(|_| Error::Content { path: path.to_owned(), why: "no number".into() })
        };
        fs::write(&file, "1").expect("writes");
        let path = file.clone();
        let settings = Reloaded::new(vec![file.clone()], move || read(&path)).expect("is a number");
        for (text, expected) in [("23", 23), ("none", 23), ("456", 456)] {
            fs::write(&file, text).expect("writes");
            settings.reload();
            assert_eq!(*settings.lock().made, expected, "{text}");
        }
        fs::remove_file(&file).expect("removes");
        settings.reload();
        assert_eq!(*settings.lock().made, 456);
        assert!(!settings.is_due(), "a second has not passed");
    }
}
