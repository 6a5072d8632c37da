//! The ledger as static files (c2sp.org/tlog-tiles): `/ledger/checkpoint` and `/ledger/tile/…`.

use axum::{
    Extension,
    extract::Path,
    http::header::{CACHE_CONTROL, CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use lineate_service::{App, Result, http::HttpError, ledger::tiles};

/// The signed head.
pub(super) async fn checkpoint(Extension(app): Extension<App>) -> Result<Response, HttpError> {
    let headers = [(CONTENT_TYPE, "text/plain; charset=utf-8"), (CACHE_CONTROL, "no-cache")];
    Ok((headers, tiles::checkpoint(&app).await?).into_response())
}

/// A tile. It never changes.
pub(super) async fn tile(
    Extension(app): Extension<App>,
    Path(path): Path<String>,
) -> Result<Response, HttpError> {
    let headers =
        [(CONTENT_TYPE, "application/octet-stream"), (CACHE_CONTROL, "max-age=31536000, immutable")];
    Ok((headers, tiles::tile(&app, &path).await?).into_response())
}
