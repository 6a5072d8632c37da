//! Serves connections on threads of their own, one for each core, and answers lookups there
//! (`docs/design/lookups.md#serving-threads`).
//!
//! - [`ServingThreads`] take connections round-robin. A connection stays on its thread;
//! - a [`RequestExecutor`] runs lookups on the thread of their connection, and all other requests over HTTP/2 on the runtime of the server;
//! - a [`LookupQueue`] lets the lookups of a connection take turns with those of others, and refuses some if there are constantly too many;
//! - [`Lookups`] answers them without the layers of the router.
//!
//! Invariant: nothing on these threads takes long. What reads files, decodes rows or waits for a lock runs elsewhere.

mod executor;
mod lookups;
mod queue;
mod threads;

pub(crate) use executor::RequestExecutor;
pub(crate) use lookups::Lookups;
pub(crate) use queue::LookupQueue;
pub(crate) use threads::ServingThreads;
