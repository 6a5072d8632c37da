//! Logs where refused tokens come from, at a bounded rate.
//!
//! Deliberately absent: the token, and the reason, which can quote its claims or name a person.

use std::{
    mem,
    net::IpAddr,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use axum::http::{HeaderMap, header::AUTHORIZATION};

use super::token::Token;
use crate::Error;

/// A process logs at most this many refusals in a period.
const LINES: u32 = 10;
const PERIOD: Duration = Duration::from_secs(60);

static RATE: Mutex<LogRate> = Mutex::new(LogRate { since: None, lines: 0, omitted: 0 });

struct LogRate {
    since: Option<Instant>,
    lines: u32,
    omitted: u64,
}

/// Logs a request that was not admitted, if it has a token that is not valid.
pub fn log_refused_token(address: Option<IpAddr>, headers: &HeaderMap, refusal: &Error) {
    if headers.contains_key(AUTHORIZATION) || Token::of_cookie(headers).is_some() {
        log(address, refusal);
    }
}

/// Logs the refusal of a client that has sent a token, if that is not valid.
pub(crate) fn log(address: Option<IpAddr>, refusal: &Error) {
    if !matches!(refusal, Error::Unauthenticated(_)) {
        return;
    }
    let admitted = RATE.lock().unwrap_or_else(PoisonError::into_inner).admit(Instant::now());
    if let Some(omitted) = admitted {
        let address = address.map_or_else(|| "none".to_owned(), |address| address.to_string());
        tracing::warn!(%address, omitted, "a token was refused");
    }
}

impl LogRate {
    /// If a line may be logged, returns how many were omitted since the last one.
    fn admit(&mut self, now: Instant) -> Option<u64> {
        if self.since.is_none_or(|since| now.duration_since(since) >= PERIOD) {
            (self.since, self.lines) = (Some(now), 0);
        }
        if self.lines == LINES {
            self.omitted += 1;
            return None;
        }
        self.lines += 1;
        Some(mem::take(&mut self.omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_period_says_how_many_lines_were_omitted() {
        let (mut rate, now) = (LogRate { since: None, lines: 0, omitted: 0 }, Instant::now());
        assert_eq!((0..25).filter_map(|_| rate.admit(now)).count(), 10);
        assert_eq!([rate.admit(now + PERIOD), rate.admit(now + PERIOD)], [Some(15), Some(0)]);
    }
}
