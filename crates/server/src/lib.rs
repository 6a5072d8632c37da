//! Serves a node over gRPC, Arrow Flight and HTTP, on one port or over in-memory pipes, and lookups also over RESP.
//!
//! - [`Server`] listens on an address; [`Embedded`] serves its own process. Both use the same router, so that commands behave the same with
//!   either.
//! - A connection goes from the `listener` through the `middleware` to a protocol: `grpc`, `flight` or `http`, which also has the routes of
//!   `lineate-compat` and `lineate-console`. Lookups are answered on the threads of `serving`, and everything else goes through the `router`.
//! - `resp` is the protocol of Redis, and `cluster` the traffic between nodes. Each has a port of its own.
//! - `console_relay` lets a browser reach the console of a server that only has a Unix socket.
//!
//! Invariants:
//! - all network input is limited in size, number and time before it is decoded;
//! - protocols only translate: every request of a client ends in an operation of `lineate-service`.
//!
//! Deliberately absent: an engine for SQL, which the program plugs in (`lineate_node::sql`).

mod cluster;
mod console_relay;
mod embedded;
mod flight;
mod grpc;
mod http;
mod listener;
mod middleware;
mod resp;
mod router;
mod server;
mod serving;
mod transport;

pub use cluster::ClusterOptions;
pub use console_relay::ConsoleRelay;
pub use embedded::{Embedded, Opened};
pub use lineate_evidence::SigningOptions;
pub use lineate_node::{Recovery, api::ObjectOptions, grow_into_cluster, peers::RemoteJoins};
pub use lineate_service::catalog::{ExactCase, project_of_file};
pub use lineate_service::report::report_document;
pub use lineate_service::{Bounds, Error, ListenAddress, Result, Webhook};
pub use lineate_state::level::{Level, Release};
pub use middleware::AllowedHost;
pub use server::{ServeOptions, Server};
pub use transport::tls::TlsOptions;
