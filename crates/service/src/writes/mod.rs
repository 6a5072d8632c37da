//! How rows arrive: pushed in batches, or uploaded as files and then loaded.

pub mod labels;
pub mod loads;
pub mod push;
pub mod sessions;
pub mod uploads;
