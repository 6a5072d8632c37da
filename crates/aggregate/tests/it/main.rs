//! Tests of the aggregates against their definitions.

#![cfg(test)]

mod chronon;
mod slices;
mod tree;
