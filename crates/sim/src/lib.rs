//! A cluster in one thread, in which everything that happens is decided by a seed.
//!
//! Each node has the real driver, consensus core and state machine, on a disk in memory. Clients push rows, load files and make training
//! sets. The leader seals and compacts runs, and removes and erases what it should. Meanwhile messages are lost, delayed, duplicated and
//! reordered; nodes are cut off, paused and killed; disks are slow, full, fail or are lost; clocks are wrong; members change; and nodes
//! are upgraded.
//!
//! - [`run`] runs a cluster with some [`Settings`]. Equal settings produce equal runs. [`Runs`] tries many seeds.
//! - `invariants` says what is checked after each event, and `acknowledged` what is checked at the end.
//! - `faults` says what goes wrong.
//!
//! Invariants:
//! - a run uses one thread, no clock, and no random number that does not come from its seed;
//! - what happens to the log, to commands and to reads is decided by the code of the product (`docs/testing.md`). Threads, clocks, the
//!   network and the disks are simulated, and so is the work of `lineate-node` around the log: building commands, and copying files.
//!
//! Deliberately absent: Parquet files, lookups, and the removal of files to which nothing refers.

mod acknowledged;
mod client;
mod commands;
mod disk;
mod error;
mod faults;
mod invariants;
mod membership;
mod network;
mod node;
mod process;
mod release;
mod rows;
mod runs;
mod schedule;
mod settings;
mod simulation;
mod state;
mod trace;
mod upkeep;

pub use error::{Error, Result};
pub use runs::{Found, Runs, run_many};
pub use settings::{Flaw, Settings};
pub use simulation::{Failure, Report, run};
