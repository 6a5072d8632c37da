//! The stored rows of views: reading and counting them, and their copies in Delta tables.

pub mod delta_tables;
pub mod row_counts;
pub mod rows;
