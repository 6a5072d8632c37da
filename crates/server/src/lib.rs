//! Serves a node over gRPC, Arrow Flight and HTTP, on one port or over in-memory pipes, and lookups also over RESP.
//!
//! - [`Server`] listens on an address; [`Embedded`] serves its own process. Both use the same router and services, so
//!   that commands behave the same with either.
//! - `grpc` implements the services of `proto/lineate/v1`, `flight` Arrow Flight, `pages` HTTP, `resp` the protocol of Redis.
//! - `doors` takes what other tools report, in their own protocols.
//! - Every request passes the `gate`. Lookups are answered on the threads of `serving`, and everything else goes through the `router`.
//!
//! Invariants:
//! - all network input is limited in size, number and time before it is decoded;
//! - every request has a caller, whose name is recorded with every change, and needs a role in its project (`access`);
//! - one table maps errors to status codes (`lineate_proto::status`), and only internal errors are logged as errors.
//!
//! Deliberately absent: features, loads and training sets themselves (see `lineate-node`, `lineate-training`), and an engine for SQL, which
//! the program plugs in (`lineate_node::sql`).

mod access;
mod activity;
mod answer;
mod app;
mod arrival;
mod bounds;
mod checkpoint;
mod commit_times;
mod comparison;
mod definitions;
mod doors;
mod embedded;
mod error;
mod flight;
mod gate;
mod grpc;
mod health;
mod listener;
mod members;
mod methods;
mod metrics;
mod origin;
mod pages;
mod peer;
mod principal;
mod read_ahead;
mod reader;
mod resp;
mod router;
mod server;
mod service;
mod serving;
mod silence;
mod sql;
mod tls;
mod trace;
mod upkeep;

pub use access::AllowedHost;
pub use bounds::Bounds;
pub use embedded::{Embedded, Opened};
pub use error::{Error, Result};
pub use lineate_evidence::SigningOptions;
pub use lineate_node::{Recovery, api::ObjectOptions, peers::RemoteJoins};
pub use lineate_state::level::Release;
pub use listener::ListenAddress;
pub use peer::{ClusterOptions, TaskPlugin};
pub use server::{ServeOptions, Server};
pub use tls::TlsOptions;
