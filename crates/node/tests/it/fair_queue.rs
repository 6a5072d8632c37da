//! Large pushes wait in a fair queue before the log.

use std::{pin::pin, time::Duration};

use futures::FutureExt;
use lineate_node::InputRows;
use tokio::time::timeout;

use crate::store::{line, open, tester, view};

/// If a push kept its permit until its answer is read, one client could stop the large pushes of all others.
#[tokio::test(flavor = "multi_thread")]
async fn a_push_whose_client_reads_no_answers_holds_up_no_other() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), 1 << 20).await;
    let pusher = node.writes().pusher(&tester(), &view(&node));
    // Two of them are too large to be in the log together.
    let lines: String = (0..2_000).map(|row| line(&format!("{row:0>400}"), row)).collect();
    let prepare =
        async || pusher.prepare(InputRows::Ndjson(lines.clone().into()), 0, None).await.expect("fits");
    let (first, stalled, last) = (prepare().await, prepare().await, prepare().await);

    let first = pusher.write(first).await.expect("is queued");
    let mut stalled = pin!(pusher.write(stalled));
    drop(stalled.as_mut().now_or_never());
    first.await.expect("is written");
    let writing = async { pusher.write(last).await.expect("is queued").await };
    timeout(Duration::from_secs(60), writing).await.expect("gets a permit").expect("is written");
}
