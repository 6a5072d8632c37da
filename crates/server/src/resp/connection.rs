//! Reads the commands of a connection and sends the answers.

use std::{io, pin::pin};

use bytes::{Buf, BytesMut};
use lineate_service::Bounds;
use lineate_types::limits;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::session::{Progress, Session};

/// The space for input that is free before each read.
const READ_BYTES: usize = 16 * 1024;
/// Larger buffers are freed when they are empty.
const KEPT_BYTES: usize = 256 * 1024;

/// Answers commands until the client disconnects, or until `stop` and all received commands are answered. Answers are sent before the
/// next commands are read, so a client that does not read them is not served either.
///
/// # Errors
/// The connection breaks, the client sends nothing for too long, or it does not read its answers.
pub(super) async fn serve(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    mut session: Session,
    bounds: &Bounds,
    stop: &CancellationToken,
) -> io::Result<()> {
    let (mut input, mut out) = (BytesMut::new(), Vec::new());
    // Made once, since it takes longer to set a timer than to look a feature up.
    let mut idle = pin!(sleep(bounds.idle_timeout));
    let mut stopped = pin!(stop.cancelled());
    loop {
        // Lets other tasks run if a client sends commands without a pause.
        tokio::task::coop::consume_budget().await;
        let progress = session.answer(&input, &mut out).await;
        if let Progress::Answered(bytes) = progress {
            input.advance(bytes);
            if out.len() < limits::RESP_UNSENT_BYTES {
                continue;
            }
        }
        if !out.is_empty() {
            let sending = async {
                stream.write_all(&out).await?;
                // Over TLS, the last bytes may be in a buffer.
                stream.flush().await
            };
            timeout(bounds.send_timeout, sending).await??;
            out.clear();
            out.shrink_to(KEPT_BYTES);
        }
        match progress {
            Progress::Answered(_) => {}
            Progress::Closed => return stream.shutdown().await,
            Progress::Incomplete => {
                if input.is_empty() && input.capacity() > KEPT_BYTES {
                    input = BytesMut::new();
                }
                input.reserve(READ_BYTES);
                let since = Instant::now();
                let received = loop {
                    tokio::select! {
                        received = stream.read_buf(&mut input) => break received?,
                        () = stopped.as_mut() => break 0,
                        // It may have been set for an earlier command.
                        () = idle.as_mut() => match bounds.idle_timeout.checked_sub(since.elapsed()) {
                            Some(left) => idle.set(sleep(left)),
                            None => return Err(io::ErrorKind::TimedOut.into()),
                        },
                    }
                };
                if received == 0 {
                    return Ok(());
                }
            }
        }
    }
}
