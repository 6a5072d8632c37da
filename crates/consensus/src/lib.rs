//! Replication of opaque commands: one Raft log, commit times, linearizable reads.
//!
//! A synchronous core ([`core`]) without I/O, clock or randomness wraps raft-rs. A driver ([`Driver`]) adds threads
//! and the wall clock; a [`SteppedDriver`] runs the same code without them, for the simulation. Callers use a [`Handle`], and a
//! [`StateMachine`] interprets the commands. Invariants:
//! - a command is acknowledged only when it is durable on a quorum and applied;
//! - commit times strictly increase along the log, across crashes, leader changes and clocks that step back;
//! - no command gets a commit time at or below the time of an answered read;
//! - the log is truncated only up to a checkpoint, and the same write records the checkpoint;
//! - a state is only used if the entries of this log produced it, which its chain proves ([`standing`]);
//! - all input from a network or a disk passes through our own codecs with size limits before it reaches raft-rs;
//! - after a failure of the log, the state machine or raft-rs, all requests are rejected.
//!
//! A store has one log. Its formats contain a group id anyway, so that several logs per store would not need new ones.
//!
//! Deliberately absent: the meaning of commands, and sockets.

mod chain;
mod codec;
pub mod core;
mod driver;
mod error;
mod options;
mod ports;

pub use core::{
    Follower, GroupStatus, LogBeginning, LogOrder, Members, NoMajority, ReadPoint, Standing, Survey,
    checkpoint, committed, set_only_voter, standing,
};
pub use driver::{
    CheckpointTask, Counts, Driver, Failure, Handle, Reply, Served, SteppedDriver, Submitted, Time,
};
pub use error::{Error, Result};
pub use options::Options;
pub use ports::{
    BoxError, Checkpointing, Clock, ClockFault, Command, Local, LogPosition, Obtain, Outbox, StateMachine,
};
