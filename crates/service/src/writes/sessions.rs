//! Sessions, in which a retried request takes effect once.

use lineate_proto::v1::{OpenSessionRequest, Session};
use lineate_types::SessionId;

use crate::{App, Result};

/// Opens a session, or starts the next epoch of one.
///
/// # Errors
/// The session is unknown, or belongs to another principal.
pub async fn open_session(app: &App, request: OpenSessionRequest) -> Result<Session> {
    let resume = request.session_id.map(SessionId);
    let (SessionId(session_id), epoch) = app.node().writes().open_session(app.principal(), resume).await?;
    Ok(Session { session_id, epoch })
}
