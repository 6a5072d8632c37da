//! Tests of the aggregates against their definitions.

#![cfg(test)]

mod tree;
