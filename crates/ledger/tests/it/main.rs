//! Integration tests of the ledger.

mod arbitrary;
mod canonical;
mod graph;
mod many_loads;
mod merkle;
mod record;
mod render;
mod samples;
mod walk;
