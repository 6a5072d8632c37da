//! The processor time of another process.

use std::fs;

use crate::{Error, Result};

/// Ticks of `/proc` in a second, fixed on Linux whatever the kernel's own are.
const TICKS_PER_SECOND: f64 = 100.0;
/// Of the fields after the command's name, from 0: the time in user mode of a process, and of its children that have ended. The time in
/// the kernel follows each.
const OWN_FIELD: usize = 11;
const CHILDREN_FIELD: usize = 13;

/// A process whose processor time is watched.
#[derive(Debug, Clone, Copy)]
pub struct CpuTime {
    process_id: u32,
    start_s: f64,
}

impl CpuTime {
    /// Begins to watch.
    ///
    /// # Errors
    /// The process is gone.
    pub fn watch(process_id: u32) -> Result<Self> {
        Ok(Self { process_id, start_s: used_s(process_id, OWN_FIELD)? })
    }

    /// Watches it from its start on.
    pub(crate) const fn since_start(process_id: u32) -> Self {
        Self { process_id, start_s: 0.0 }
    }

    /// Seconds used by all children that this process has waited for.
    pub(crate) fn of_children_s() -> Result<f64> {
        used_s(std::process::id(), CHILDREN_FIELD)
    }

    /// Seconds used by all its threads since the watching began; steps of 10 ms.
    ///
    /// # Errors
    /// The process is gone.
    pub fn used_s(&self) -> Result<f64> {
        Ok(used_s(self.process_id, OWN_FIELD)? - self.start_s)
    }
}

fn used_s(process_id: u32, user_field: usize) -> Result<f64> {
    let path = format!("/proc/{process_id}/stat");
    let stat = fs::read_to_string(&path).map_err(Error::file(&path))?;
    seconds(&stat, user_field).ok_or_else(|| Error::program(path, "it has no processor times"))
}

fn seconds(stat: &str, user_field: usize) -> Option<f64> {
    // The name of the command stands in parentheses and may hold anything.
    let (_, fields) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = fields.split_whitespace().collect();
    let ticks = |field: usize| fields.get(field)?.parse::<f64>().ok();
    Some((ticks(user_field)? + ticks(user_field + 1)?) / TICKS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_and_system_time_are_added_whatever_the_name() {
        let stat = "7 (a) b (c) S 1 7 7 0 -1 4194560 2593 0 0 0 150 50 9 9 20 0 1 0 100 1000 500 1 1";
        assert_eq!(seconds(stat, OWN_FIELD), Some(2.0));
        assert_eq!(seconds(stat, CHILDREN_FIELD), Some(0.18));
        assert_eq!(seconds("7 (a) S 1", OWN_FIELD), None);
    }

    #[test]
    fn the_time_of_this_process_can_be_read() {
        let cpu = CpuTime::watch(std::process::id()).expect("it runs");
        assert!(cpu.used_s().expect("it runs") >= 0.0);
    }
}
