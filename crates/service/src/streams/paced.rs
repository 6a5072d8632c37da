//! Back-pressure for pushes while the memory for requests is scarce (`docs/design/apis.md#messages-that-arrive`).

use futures::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};
use lineate_node::RequestMemory;
use tokio::sync::watch;

use super::Events;

/// Has `write` answer each batch of a stream once. While memory is scarce, a batch is only read when those before it are answered. So
/// many writers slow down before any is refused, and none waits for another.
pub fn paced<Batch: 'static, Answer: 'static>(
    batches: impl Stream<Item = Batch> + Send + 'static,
    write: impl FnOnce(BoxStream<'static, Batch>) -> Events<Answer>,
) -> Events<Answer> {
    let (answered, count) = watch::channel(0_u64);
    let batches = stream::unfold((batches.boxed(), 0, count), |(mut batches, read, mut count)| async move {
        if RequestMemory::is_scarce() {
            count.wait_for(|answered| *answered == read).await.ok()?;
        }
        Some((batches.next().await?, (batches, read + 1, count)))
    });
    write(batches.fuse().boxed()).inspect(move |_| answered.send_modify(|count| *count += 1)).boxed()
}
