//! The operations of a store, each with its check of access. gRPC, Flight, RESP, pages and the routes of other tools call them.
//!
//! Every operation takes an [`App`], which is the store as one caller may use it. Requests and replies are the messages of
//! `proto/lineate/v1`, rows are Arrow batches, and a stream that fails ends with a status of gRPC.
//!
//! - [`catalog`], [`writes`], [`sources`], [`lookup`], [`predictions`], [`views`], [`datasets`], [`sql`], [`profile`]: definitions and features;
//! - [`runs`], [`models`], [`lineage`], [`users`], [`records`], [`ledger`], [`verify`], [`erasure`]: provenance;
//! - [`checks`]: what watches data and models;
//! - [`admin`], [`upkeep`]: the server and its cluster.
//!
//! The other modules are what operations and protocols share: access, errors and their responses ([`http`]), the table of routes, the names of
//! [`methods`], messages, streams and metrics.
//!
//! Invariants:
//! - an app does not hand out its node, so no protocol takes the lock of the state;
//! - every request has a caller, whose name is recorded with every change, and needs a role in its project ([`access`]);
//! - one table maps errors to status codes (`lineate_proto::status`), and only internal errors are logged as errors.
//!
//! Deliberately absent: sockets and routers (see `lineate-server`), and the work itself (see `lineate-node`, `lineate-training`).

pub mod access;
pub mod admin;
mod app;
pub mod audit;
mod blocking;
pub mod bodies;
pub mod catalog;
pub mod certificates;
pub mod checks;
pub mod datasets;
pub mod erasure;
mod error;
pub mod explain;
pub mod health;
pub mod http;
pub mod json_size;
pub mod ledger;
pub mod lineage;
pub mod lookup;
pub mod messages;
pub mod methods;
pub mod metrics;
pub mod model_files;
pub mod models;
pub mod network;
pub mod predictions;
pub mod preview;
pub mod profile;
pub mod reads;
mod receipt;
pub mod records;
mod replacements;
pub mod report;
pub mod routes;
pub mod runs;
pub mod settings;
pub mod sources;
pub mod sql;
pub mod streams;
pub mod trace;
pub mod upkeep;
pub mod users;
pub mod verify;
pub mod views;
pub mod writes;

pub use access::token::token_in;
pub use app::{AccessWatch, App, Login, RunningQueries, WeakApp};
pub use blocking::blocking;
pub use error::{Error, Result};
pub use lineate_watch::alerts::Webhook;
pub use settings::{Bounds, ListenAddress};
