//! The stored rows of views: reading and counting them, and their copies in Delta tables.

pub mod activity;
pub mod delta_tables;
pub mod key_rows;
pub mod row_counts;
pub mod rows;
