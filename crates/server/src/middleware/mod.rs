//! What a request passes between its connection and its protocol: the check of its host, limits, and the admission of its caller.

pub(crate) mod activity;
mod admit;
pub(crate) mod gate;
mod hosts;
pub(crate) mod keep_alive;
mod per_caller;
mod request_body;
mod response_body;
mod watched;

pub(crate) use admit::{WITH_TOKEN, admit, refuse_page};
pub use hosts::AllowedHost;
pub(crate) use hosts::HostCheck;
pub(crate) use per_caller::PerCaller;
pub(crate) use watched::Watched;
