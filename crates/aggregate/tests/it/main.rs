//! Tests of the aggregates against their definitions.

#![cfg(test)]

mod chronon;
mod pools;
mod slices;
mod tree;
