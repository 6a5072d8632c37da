//! This process, its children and its host.

use std::{
    env, io,
    process::{self, Child, Command},
    sync::LazyLock,
    time::{Duration, Instant},
};

/// The limit of handles of a process.
const HANDLES: u64 = 1 << 24;
/// From `winerror.h`.
const ERROR_TOO_MANY_OPEN_FILES: i32 = 4;

/// The time since the first call. It includes sleep, and cannot be set. Without a [`boot_id`], its origin does not matter.
pub fn uptime() -> Duration {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    ORIGIN.elapsed()
}

/// Returns `None`: [`uptime`] cannot be compared between processes.
pub fn boot_id() -> Option<String> {
    None
}

/// The limit of open files and connections of this process.
pub fn descriptor_limit() -> u64 {
    HANDLES
}

/// Returns the limit, which is fixed.
///
/// # Errors
/// None.
pub fn raise_descriptor_limit() -> io::Result<u64> {
    Ok(HANDLES)
}

/// Whether the process has reached its limit of open files.
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    error.raw_os_error() == Some(ERROR_TOO_MANY_OPEN_FILES)
}

/// Does nothing.
///
/// # Errors
/// None.
pub fn lower_thread_priority() -> io::Result<()> {
    Ok(())
}

/// Does nothing: there are no signals for single processes. Ctrl-C reaches all children on the same console.
pub fn ask_to_stop(_: &Child) {}

/// Runs a program, and exits with its code. Returns only if it cannot be started.
pub fn hand_over(command: &mut Command) -> io::Error {
    match command.status() {
        Ok(status) => process::exit(status.code().unwrap_or(1)),
        Err(error) => error,
    }
}

/// The name of the user, according to the environment.
pub fn user() -> String {
    env::var("USERNAME").unwrap_or_else(|_| "unknown".to_owned())
}
