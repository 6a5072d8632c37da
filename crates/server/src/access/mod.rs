//! Authentication and authorization.
//!
//! Every request that this server answers passes [`App::admit`](crate::app::App::admit). It finds the caller by its token or certificate,
//! compares its roles with the rule of the method, and adds to the request an `App` of its own, with the caller and the role that is
//! needed. The handlers check that role in the project that the request is about. A [`Login`] does the same for clients of other protocols,
//! which authenticate only once per connection.
//!
//! Invariants:
//! - a method without a rule cannot be added: a test compares the table with the services;
//! - a request that comes without an `App` of its own has no roles;
//! - a change of access applies to the next request, and to the next message of a stream.
//!
//! Before anything was granted, everyone who can connect may do everything. Other machines can only connect then if they present a
//! certificate, or if the server runs with `--insecure`. That access ends with the first grant, which a follower may only learn of at the
//! read barrier of a request.

mod admission;
mod caller;
mod catch_up;
mod checks;
mod hosts;
mod known;
mod login;
mod per_caller;
mod rules;
mod watched;

pub(crate) use admission::Admission;
pub(crate) use caller::Caller;
pub(crate) use catch_up::CatchUp;
pub(crate) use checks::CLOSED_MEANWHILE;
pub use hosts::AllowedHost;
pub(crate) use hosts::HostCheck;
pub(crate) use known::KnownCallers;
pub(crate) use login::Login;
pub(crate) use per_caller::PerCaller;
pub(crate) use watched::Watched;
