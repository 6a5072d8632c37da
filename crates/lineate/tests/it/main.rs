//! The binary as people and scripts use it: real processes, a real server on a loopback port, real files.

#![allow(clippy::panic, reason = "a helper that fails its test says why")]

mod access;
mod auditing;
mod backup;
mod backup_times;
mod cancelled_queries;
mod certificates;
mod changes;
mod clock;
mod cluster;
mod dataset;
mod delta;
mod descriptors;
mod erase;
mod erase_rows;
mod errors;
mod event_copies;
mod evidence;
mod faults;
mod files;
mod first_console;
mod help;
mod infer;
mod interrupt;
mod job;
mod ledger;
mod node_hints;
mod ordinary;
mod program;
mod projects;
mod recall;
mod released;
mod runs;
mod serve;
mod serving;
mod show;
mod sql;
mod trials;
mod tutorial;
mod upgrade;
mod values;
mod verify;
mod versions;
mod watch;
mod without_sql;
