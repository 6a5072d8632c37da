//! Finds the caller of a request.

use axum::extract::Request;
use lineate_service::{App, Result, methods};

use crate::transport::origin::sender_of;

/// Checks that a request may be sent, and adds an app with its caller to it.
///
/// # Errors
/// The caller is unknown, or lacks the role.
pub(crate) async fn admit(app: &App, request: &mut Request, is_grpc: bool) -> Result<()> {
    let (path, sender) = (methods::known(request.uri().path(), is_grpc), sender_of(request));
    let headers = request.headers();
    if let Some(admitted) = app.admit(path, headers, sender).await? {
        request.extensions_mut().insert(admitted);
    }
    Ok(())
}
