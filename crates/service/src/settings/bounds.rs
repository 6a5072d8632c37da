//! Limits that an operator can set.

use std::time::Duration;

use lineate_types::limits;

/// The limit on connections, and the timeouts of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bounds {
    /// The maximum number of connections. Excess ones are closed immediately.
    pub connections: usize,
    /// How long a connection may stay open without a request.
    pub idle_timeout: Duration,
    /// How long a client may stop reading a response that occupies a thread.
    pub send_timeout: Duration,
    /// How long a query in SQL may take, with the time in which its client reads the result.
    pub query_timeout: Duration,
    /// How long requests in flight may take to finish during shutdown.
    pub drain_timeout: Duration,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            connections: limits::CONNECTIONS,
            idle_timeout: Duration::from_secs(600),
            send_timeout: Duration::from_secs(60),
            query_timeout: Duration::from_secs(3600),
            drain_timeout: Duration::from_secs(20),
        }
    }
}
