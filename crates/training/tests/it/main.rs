//! Tests of training sets with a real node in a temporary directory.

mod changed_events;
mod contract;
mod cut_off;
mod flights;
mod label_join;
mod online;
mod parts;
mod progress;
mod recall;
mod reserve;
mod row_erasure;
mod store;
mod training_sets;
mod windows;
