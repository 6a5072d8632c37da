//! Keeps views current from their sources (`docs/sources.md`, `docs/design/sources.md`).
//!
//! The leader runs a task for each source. [`Sources`] starts and ends them, and has the operations on a source. A task gets rows from a
//! [`reader`] of a topic or table, or looks for `files` itself. `messages` converts them, and `commit` writes them.
//!
//! Invariants:
//! - rows, rejected messages and the new position are one command, which applies only at the position that its sender knew;
//! - a task keeps nothing that the next one needs, so any failure is handled by starting again at the stored position;
//! - hosts and secrets are only in [`Connections`], and no message has a secret.
//!
//! Deliberately absent: the large libraries (see `lineate-connectors`), and checks of access (see `lineate-service`).

pub mod bucket;
pub mod commit;
mod connection;
mod files;
mod following;
mod listing;
mod messages;
mod mirror;
mod misfit;
mod operations;
pub mod reader;
mod removals;
mod replay;
mod rewrites;
mod task;

pub use connection::{Connection, Connections, PythonDatabase, PythonReader, System};
pub use operations::{Resumed, Sources};
pub use reader::Connectors;
