//! Authentication and authorization.
//!
//! Every request that a server answers passes [`App::admit`](crate::App::admit). It finds the caller by its token or certificate, compares
//! its roles with the table of routes, and returns an `App` for the request, with the caller and the role that is needed. Operations
//! check that role in the project that the request is about. Those that write and are reached by a method for reading ask for the role to
//! write. A [`Login`](crate::Login) does the same for clients of other protocols, which authenticate only once per connection.
//!
//! Invariants:
//! - a route that is not in the table is denied, and a test compares the table with the services;
//! - a request that comes without an `App` of its own has no roles;
//! - a change of access applies to the next request, and to the next message of a stream.
//!
//! Before anything was granted, everyone who can connect may do everything. Other machines can only connect then if they present a
//! certificate, or if the server runs with `--insecure`. That access ends with the first grant, which a follower may only learn of at the
//! read barrier of a request.

mod caller;
mod catch_up;
mod known;
mod need;
pub(crate) mod principal;
pub(crate) mod refused_tokens;
mod sender;
pub(crate) mod token;

pub use caller::Caller;
pub(crate) use catch_up::CatchUp;
pub(crate) use known::{Index, KnownCallers};
pub(crate) use need::Need;
pub use refused_tokens::log_refused_token;
pub use sender::{Admission, Sender, is_node_name, node_name};

/// The refusal of a caller that was admitted before the first grant, or with a role that it has lost.
pub const CLOSED_MEANWHILE: &str = "the first access was granted, or a role was revoked, after this request was admitted; retry with a token or a certificate";
