//! Warns of certificates that expire.

use std::time::SystemTime;

use lineate_tls::{Acceptor, Expiry};
use lineate_types::TimestampUs;

/// What to do about it.
const ADVICE: &str =
    "renew it (`lineate cluster certificates --renew`) and replace the file; no restart is needed";

/// A line for each certificate of a server that is due for renewal. Reads files, so it must run on a blocking thread.
pub fn warnings(tls: Option<&Acceptor>) -> Vec<String> {
    let now = SystemTime::now();
    let due = expiries(tls).into_iter().filter(|expiry| expiry.due <= now);
    let line = |expiry: Expiry| {
        let which = if expiry.is_authority { "the certificate of its authority" } else { "its certificate" };
        let verb = if expiry.end < now { "expired" } else { "expires" };
        format!("{which} {verb} at {}; {ADVICE}", timestamp(expiry.end))
    };
    due.map(line).collect()
}

/// Whether no client accepts the certificate of a server any more. Reads files, so it must run on a blocking thread.
pub(crate) fn has_expired(tls: Option<&Acceptor>) -> bool {
    // Clients have their own file for the authority.
    expiries(tls).iter().any(|expiry| !expiry.is_authority && expiry.end < SystemTime::now())
}

/// The seconds until each certificate expires, by its label. Reads files, so it must run on a blocking thread.
pub(crate) fn seconds_left(tls: Option<&Acceptor>) -> Vec<(&'static str, f64)> {
    let now = timestamp(SystemTime::now());
    let left = |expiry: Expiry| {
        let label = if expiry.is_authority { "authority" } else { "server" };
        (label, (timestamp(expiry.end).0 - now.0) as f64 / 1e6)
    };
    expiries(tls).into_iter().map(left).collect()
}

fn expiries(tls: Option<&Acceptor>) -> Vec<Expiry> {
    tls.map(Acceptor::expiries).unwrap_or_default()
}

fn timestamp(time: SystemTime) -> TimestampUs {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    TimestampUs(i64::try_from(since.as_micros()).unwrap_or(i64::MAX))
}
