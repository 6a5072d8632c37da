//! Online lookups. They follow the point-in-time contract with T = S = `as_of`, and answer from the hot table if it knows all rows
//! (`docs/design/lookups.md#the-hot-table`).
//!
//! A lookup obtains its time (`moment`), resolves its plan (`plan`), encodes its keys (`keys`), and finds the row of each entity
//! in the hot table (`table`). What the table does not know is read on a blocking thread (`lookup::stored_rows`), from runs,
//! segments, and local copies of their current rows (`row_files`). The caller then makes a reply of the packed rows (`found_rows`).
//!
//! Aggregates are computed from trees of events (`table::events`), and become packed rows, too. A service with aggregates or with keys
//! from features (`key_features`) is looked up in steps (`lookup::steps`).
//!
//! In a cluster, every node does this with its own rows. The thread that applies the log feeds the table of its node, and a read point
//! is only returned when everything up to it is applied there. With many nodes, each table has some of the keys, and a lookup asks other
//! nodes for the rest (`lookup::nodes`).
//!
//! Invariants:
//! - the answer depends only on the rows committed at or below `as_of`. The table is only a cache;
//! - no lock is held while decoding segments or across an await.
//!
//! Deliberately absent: a cache for lookups at past times, anything that changes the store, and the protocols of lookups (see
//! `lineate-server`).

mod api;
mod found_rows;
mod hashed_keys;
mod key_features;
mod keys;
mod lookup;
mod moment;
mod plan;
mod row;
mod row_files;
mod skyline;
mod table;

pub use api::{CacheStats, LookupReply, Status};
pub use found_rows::{EncodedFeatures, FeatureValue, FoundRows};
pub use keys::LookupKeys;
pub use lookup::{LookupCaches, Online};
pub use moment::Moment;
pub use plan::LookedUp;
pub use plan::LookupPlan;
pub use table::WindowMemory;
pub use table::bytes_per_event;
