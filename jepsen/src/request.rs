//! Requests of a run. Each of them ends: one that takes too long is a finding, which says what was asked for.

use std::time::Duration;

use tokio::time::timeout;

use crate::{Error, Result};

/// How long a request may take, including retries.
const REQUEST_DEADLINE: Duration = Duration::from_secs(240);

/// Waits for the answer to a request. `doing` says what was asked for.
///
/// # Errors
/// It was refused, or there is no answer in time.
pub(crate) async fn ask<T, E: Into<lineate_client::Error>>(
    doing: impl Into<String>,
    request: impl Future<Output = Result<T, E>>,
) -> Result<T> {
    let doing = doing.into();
    match timeout(REQUEST_DEADLINE, request).await {
        Ok(answer) => answer.map_err(|refusal| Error::asking(doing)(refusal.into())),
        Err(_) => {
            let why = format!("the server hangs: {doing} has no answer after {REQUEST_DEADLINE:?}");
            Err(Error::violation(why))
        }
    }
}
