//! The wire: messages and services generated from `proto/lineate/v1`, and their conversions to the types of `lineate-types`.
//!
//! Invariants:
//! - [`status`] is the only table between error kinds, gRPC codes and HTTP statuses, for server and client;
//! - converting a value to a message and back returns the same value; an invalid message is an error here, never
//!   a default.
//!
//! Deliberately absent: behaviour. The server implements the services, the client calls them.

pub mod any;
pub mod codec;
mod convert;
mod error;
mod notices;
pub mod peer;
pub mod reference;
pub mod status;
pub mod v1;

pub use convert::{cell_status, file_options, hash, match_mode};
pub use error::Error;
pub use notices::{actions, phrase};
pub use reference::Reference;

/// The files of [`v1`] with their comments, as an encoded `FileDescriptorSet`.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/lineate.v1.bin"));

/// Metadata of a request: its answer may lack what was acknowledged less than this long before, in microseconds. Then any node of a cluster can
/// show definitions and records, even if there is no leader. Lookups have a field for it.
pub const MAX_STALENESS: &str = "lineate-max-staleness-us";

/// Metadata of a request with a stream of answers: the caller skips empty messages. The server then sends one whenever it had nothing to send
/// for as many seconds as the metadata of the answer says under this name. So a longer silence means that the answer is lost.
pub const KEEP_ALIVE: &str = "lineate-keep-alive";

/// Metadata of a `DoGet` for the result of a statement: the caller wants to know how many rows the query has read. The server then
/// regularly sends a message without a header, whose `app_metadata` is a [`v1::Progress`].
pub const QUERY_PROGRESS: &str = "lineate-query-progress";

/// Metadata of an upload: the id of the [`v1::UploadHold`] that it belongs to.
pub const UPLOAD_HOLD: &str = "lineate-upload-hold";

/// Metadata of the Arrow schema in the answer to a lookup that named a model: the version of that model, `project/name@vN`.
pub const SCHEMA_MODEL: &str = "lineate.model";

/// Beside [`SCHEMA_MODEL`]: the version of the service, `project/name@vN`.
pub const SCHEMA_SERVICE: &str = "lineate.service";

/// The name of a detail of errors: the [`ErrorCode`](lineate_types::ErrorCode).
pub const CODE: &str = "code";

/// The name of a detail of errors: the column that is wrong.
pub const COLUMN: &str = "column";
/// The name of a detail of errors: the type that the column should have, or `not null`.
pub const EXPECTED: &str = "expected";

/// The name of a detail of errors: the nodes that cannot be reached, if the others are no majority of the cluster. A retry helps only when some
/// of them are back.
pub const MISSING_NODES: &str = "missing_nodes";
