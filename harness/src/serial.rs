//! Runs the tests that start real clusters one at a time.
//!
//! A cluster is several servers and their clients. Two of them on a small machine starve each other, and lose leaders that no test
//! asked to lose. The lock is a file, so it also holds if each test has a process of its own.

use std::{
    cell::RefCell,
    env,
    fs::File,
    sync::{Arc, Weak},
};

thread_local! {
    /// The lock that this thread holds. A test may start a second cluster.
    static HELD: RefCell<Weak<File>> = const { RefCell::new(Weak::new()) };
}

/// While it lives, no other test of this build gets one.
#[derive(Debug)]
#[must_use = "the lock is released when this is dropped"]
pub struct Serial {
    _locked: Arc<File>,
}

impl Serial {
    /// Waits until no other test has one.
    ///
    /// # Panics
    /// If the directory of the test program cannot be written.
    pub fn acquire() -> Self {
        let locked = HELD.with_borrow(Weak::upgrade).unwrap_or_else(|| {
            let program = env::current_exe().expect("the test program has a path");
            // The Python tests lock the program under test, and may run at the same time.
            let shared = env::var_os("LINEATE_BIN").and_then(|lineate| File::open(lineate).ok());
            let file = shared.unwrap_or_else(|| {
                // Each test program has a directory of its own, somewhere below this one.
                let builds = program.ancestors().find(|directory| directory.ends_with("build"));
                let beside = builds.unwrap_or(&program);
                File::create(beside.with_file_name("serial-tests.lock")).expect("creates the lock")
            });
            file.lock().expect("takes the lock");
            Arc::new(file)
        });
        HELD.set(Arc::downgrade(&locked));
        Self { _locked: locked }
    }
}
