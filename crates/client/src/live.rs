//! Streams of answers. While the server works without a result, it sends empty messages, so a longer silence means that the answer is lost.

use std::time::Duration;

use futures::{Stream, stream};
use lineate_proto::KEEP_ALIVE;
use tokio::{task::coop, time::timeout};
use tonic::{Response, Status, Streaming};

use crate::{Error, Result};

/// How long the first answer may take. Servers give up a moment before.
const BEGINNING: Duration = Duration::from_secs(310);
/// How many empty messages in a row may be missing.
const MISSED: u32 = 4;

/// A stream of answers that ends with an error if the server is silent for too long.
pub(crate) struct Live<T> {
    messages: Streaming<T>,
    /// The maximum if the server has promised no empty messages.
    longest_silence: Duration,
}

impl<T: Default + PartialEq> Live<T> {
    /// Waits until a stream begins.
    ///
    /// # Errors
    /// The server refuses the request, or does not answer.
    pub(crate) async fn begin(
        beginning: impl Future<Output = std::result::Result<Response<Streaming<T>>, Status>>,
    ) -> Result<Self> {
        let response = timeout(BEGINNING, beginning).await;
        let response = response.map_err(|_| Error::TimedOut { waited: BEGINNING })??;
        let pause =
            response.metadata().get(KEEP_ALIVE).and_then(|seconds| seconds.to_str().ok()?.parse().ok());
        let longest_silence =
            pause.map_or(Duration::MAX, |seconds| Duration::from_secs(seconds).saturating_mul(MISSED));
        Ok(Self { messages: response.into_inner(), longest_silence })
    }

    /// The next answer; `None` at the end.
    ///
    /// # Errors
    /// The server fails, or is silent.
    pub(crate) async fn next(&mut self) -> Result<Option<T>> {
        // Yields now and then, so that the task notices an interrupt even if the next answer is always there.
        coop::consume_budget().await;
        loop {
            match timeout(self.longest_silence, self.messages.message()).await {
                Ok(Ok(Some(message))) if message == T::default() => {}
                Ok(message) => return Ok(message?),
                Err(_) => {
                    let seconds = self.longest_silence.as_secs();
                    return Err(Error::lost(format!("the server was silent for {seconds} s")));
                }
            }
        }
    }

    /// The answers as a stream.
    pub(crate) fn into_stream(self) -> impl Stream<Item = Result<T>> {
        stream::try_unfold(self, |mut answers| async move {
            let next = answers.next().await?;
            Ok::<_, Error>(next.map(|message| (message, answers)))
        })
    }
}
