//! Tests of queries with a real node in a temporary directory.

#![allow(clippy::panic, reason = "a helper that fails its test says why")]

mod event_expressions;
mod executors;
mod files;
mod hot_rows;
mod joins;
mod limits;
mod on_demand;
mod random;
mod reads;
mod spilling;
mod statements;
mod store;
mod views;
