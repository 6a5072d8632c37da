//! Peers: other people's programs that do the same work on the same data in the same run.

pub mod etcd;
pub mod graph;
pub mod postgresql;
pub mod python;
pub mod redis;
pub mod redis_benchmark;
pub(crate) mod resp;
