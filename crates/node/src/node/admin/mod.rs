//! The handles for running a node and its cluster.

mod cluster;
mod health;
mod maintenance;
mod tasks;
mod time;

pub use cluster::ClusterHandle;
pub use health::HealthHandle;
pub use maintenance::MaintenanceHandle;
pub use tasks::TasksHandle;
pub use time::TimeHandle;
