//! This process, its children and its host.

use std::{
    env, fs, io,
    os::unix::{fs::MetadataExt, process::CommandExt},
    process::{Child, Command},
    time::Duration,
};

use rustix::{
    io::Errno,
    process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, setpriority_process, setrlimit},
    time::{ClockId, clock_gettime},
};

/// The clock that measures the uptime, including sleep.
#[cfg(target_os = "linux")]
const UPTIME: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const UPTIME: ClockId = ClockId::Monotonic;
/// The file in which Linux identifies the current boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// The soft limit of open files that macOS accepts if there is no hard limit. It refuses an infinite one.
const MACOS_OPEN_MAX: u64 = 10_240;
/// The niceness of threads with a low priority, from 0 to 19. Under `SCHED_IDLE` they could starve.
const NICENESS: i32 = 10;

/// How long the host has been running, including sleep. It cannot be set.
pub fn uptime() -> Duration {
    let uptime = clock_gettime(UPTIME);
    Duration::from_secs(uptime.tv_sec.unsigned_abs()) + Duration::from_nanos(uptime.tv_nsec.unsigned_abs())
}

/// Identifies the boot that [`uptime`] counts from. `None` if the host does not provide it.
pub fn boot_id() -> Option<String> {
    let boot_id = fs::read_to_string(BOOT_ID).ok()?;
    Some(boot_id.trim().to_owned()).filter(|boot_id| !boot_id.is_empty())
}

/// The limit of open files and connections of this process.
pub fn descriptor_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Raises the soft limit to the hard limit, and returns the new limit. Call it once when the process starts. The
/// default of 1,024 exists for programs that use `select`.
///
/// # Errors
/// Any I/O error. The limit is unchanged.
pub fn raise_descriptor_limit() -> io::Result<u64> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = match maximum {
        None if cfg!(target_os = "macos") => current.map(|current| current.max(MACOS_OPEN_MAX)),
        maximum => maximum,
    };
    if current != wanted {
        setrlimit(Resource::Nofile, Rlimit { current: wanted, maximum })?;
    }
    Ok(descriptor_limit())
}

/// Whether the process or the machine has reached its limit of open files.
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

/// Lowers the priority of the calling thread, and of the threads that it starts. Does nothing if that would affect the whole
/// process, which is everywhere but on Linux.
///
/// # Errors
/// Any I/O error.
pub fn lower_thread_priority() -> io::Result<()> {
    if cfg!(target_os = "linux") {
        setpriority_process(None, NICENESS)?;
    }
    Ok(())
}

/// Asks a child to stop, with SIGTERM. It must not have been waited for.
pub fn ask_to_stop(child: &Child) {
    // It may have ended meanwhile.
    let _ = kill_process(Pid::from_child(child), Signal::TERM);
}

/// Runs a program in place of this process. Returns only if it cannot be started.
pub fn hand_over(command: &mut Command) -> io::Error {
    command.exec()
}

/// The name of the effective user from `/etc/passwd`, or their uid.
pub fn user() -> String {
    // The owner of /proc/self is the effective user. Unlike environment variables, it cannot be forged.
    let Ok(uid) = fs::metadata("/proc/self").map(|metadata| metadata.uid()) else {
        return env::var("USER").unwrap_or_else(|_| "unknown".to_owned());
    };
    let accounts = fs::read_to_string("/etc/passwd").unwrap_or_default();
    name_of(uid, &accounts).unwrap_or_else(|| uid.to_string())
}

fn name_of(uid: u32, accounts: &str) -> Option<String> {
    accounts.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        let number = fields.nth(1)?;
        (number.parse() == Ok(uid) && !name.is_empty()).then(|| name.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_found_by_number() {
        let accounts = "root:x:0:0:root:/:/bin/sh\n\nbroken\nann:x:1000:1000::/:/bin/sh\n";
        assert_eq!(name_of(1000, accounts).as_deref(), Some("ann"));
        assert_eq!(name_of(7, accounts), None);
    }
}
