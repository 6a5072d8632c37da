//! Tests with keys of their own, and a small provider on loopback. Time is an argument, so none of them waits.

mod browser;
mod mock;
mod renewal;
mod tokens;

use std::time::{SystemTime, UNIX_EPOCH};

use lineate_types::{Name, TimestampUs};

use crate::{ProviderOptions, Providers, Refusal};

fn now() -> TimestampUs {
    TimestampUs(SystemTime::now().duration_since(UNIX_EPOCH).expect("is after 1970").as_micros() as i64)
}

fn after(time: TimestampUs, seconds: i64) -> TimestampUs {
    TimestampUs(time.0 + seconds * 1_000_000)
}

fn options(issuer: &str) -> ProviderOptions {
    ProviderOptions {
        name: Name::new("corp").expect("a name"),
        issuer: issuer.to_owned(),
        audience: "lineate".to_owned(),
        groups_claim: None,
        keys_file: None,
        console: None,
    }
}

async fn refresh(providers: &Providers, now: TimestampUs) {
    for task in providers.refresh(now) {
        task.await.expect("does not panic");
    }
}

/// Checks that something is refused for good, and for this reason.
#[track_caller]
fn assert_invalid<T>(result: Result<T, Refusal>, expected: &str) {
    match result {
        Err(Refusal::Invalid(why)) => assert!(why.contains(expected), "expected `{expected}` in `{why}`"),
        Err(other) => panic!("expected `{expected}`, got {other:?}"),
        Ok(_) => panic!("expected `{expected}`, but it is accepted"),
    }
}
