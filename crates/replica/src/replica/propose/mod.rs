//! Proposes commands on behalf of principals, and answers retried requests.

mod agents;
pub(super) mod commands;
mod repeated_requests;
