//! Who has read a version of data.

use lineate_ledger::{
    graph::{At, Direction},
    record::Role,
};
use lineate_types::Hash;

use crate::App;

/// The newest records that name a version as their input, newest first, in any project.
pub fn newest(app: &App, version: Hash, most: usize) -> Vec<Hash> {
    let meta = app.node().meta().read();
    let edges = meta.ledger().graph().edges(version, Direction::Down, At::Newest);
    let readers: Vec<Hash> = edges.filter(|edge| edge.role == Role::Used).map(|edge| edge.target).collect();
    readers.into_iter().rev().take(most).collect()
}
