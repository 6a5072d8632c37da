//! The typed client of Lineate, for servers and for embedded nodes.
//!
//! Invariants:
//! - the binary and all end-to-end tests access a node only through this crate;
//! - requests are retried a limited number of times while a server is unavailable. Changes are requests of a session,
//!   so that they take effect once however often they are sent;
//! - every request is bounded: by a timeout, or for a stream of answers by a limit on the silence of the server;
//! - a server that is older than this client gets only requests about its status and its members;
//! - the size of messages is limited in both directions.
//!
//! Deliberately absent: formatted output and table files (see the binary), and any knowledge of where rows are stored.

mod access;
mod admin;
mod backups;
mod batch;
mod catalog;
mod change;
mod channels;
mod checks;
mod connect;
mod datasets;
mod download;
mod error;
mod explain;
mod hints;
mod input;
mod into_view;
pub mod ipc;
mod large_lookup;
mod ledger;
mod lineage;
mod live;
mod model_files;
mod models;
mod new_node;
mod online;
mod parts;
mod pieces;
mod predictions;
mod preview;
mod probe;
mod project;
mod push;
mod release;
mod report;
mod retry;
mod route;
mod row_ranges;
mod runs;
mod shares;
mod silence;
mod sources;
mod spread;
mod sql;
mod token;
mod upload;
mod withdraw;
mod work;

pub use access::{GrantToken, Granted};
pub use backups::{Erased, StoreCopy};
pub use batch::FeatureBatch;
pub use catalog::ApplyOptions;
pub use connect::{Client, ConnectOptions, DEFAULT_ADDRESS, Endpoint};
pub use datasets::DatasetRows;
pub use download::DatasetFile;
pub use error::Error;
pub use input::check_input;
pub use into_view::IntoView;
pub use lineate_proto::v1;
pub use lineate_types::{CountsFrom, Past};
pub use model_files::ModelDownload;
pub use online::Answer;
pub use predictions::Predictions;
pub use preview::Preview;
pub use push::{PushSummary, Rows, RowsPayload};
pub use report::ReportEvents;
pub use route::TlsFiles;
pub use row_ranges::schema_of;
pub use token::Token;
pub use upload::{UploadSource, Uploaded};

/// The result of this crate.
pub type Result<T> = std::result::Result<T, Error>;
