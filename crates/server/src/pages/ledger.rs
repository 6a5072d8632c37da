//! The ledger as static files (c2sp.org/tlog-tiles): `/ledger/checkpoint` and `/ledger/tile/…`.

use axum::{
    Extension,
    extract::Path,
    http::header::{CACHE_CONTROL, CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use lineate_evidence::tile::{Content, Tile, bundle};

use crate::{Error, Result, app::App, gate::Refused, grpc::blocking};

/// The signed head. On a follower, it includes everything that was acknowledged before.
pub(super) async fn checkpoint(Extension(app): Extension<App>) -> Result<Response, Refused> {
    if app.network().is_some() {
        app.node().include_acknowledged().await.map_err(Error::from)?;
        app.check_access()?;
    }
    let signed = app.signed_checkpoint().await?;
    if signed.verifier.is_none() {
        return Err(Refused(Error::from(lineate_node::Error::NotFound(UNSIGNED.to_owned()))));
    }
    let headers = [(CONTENT_TYPE, "text/plain; charset=utf-8"), (CACHE_CONTROL, "no-cache")];
    Ok((headers, signed.note).into_response())
}

const UNSIGNED: &str = "this store signs no checkpoints; start the server with --signing-key FILE (`lineate ledger new-key FILE` makes one)";

/// A tile. It never changes.
pub(super) async fn tile(
    Extension(app): Extension<App>,
    Path(path): Path<String>,
) -> Result<Response, Refused> {
    let missing = || Error::from(lineate_node::Error::NotFound(format!("the ledger has no tile {path}")));
    let tile = Tile::parse(&path).ok_or_else(missing)?;
    let mut found = read(&app, tile).await?;
    if found.is_none() && app.network().is_some() {
        // Perhaps this node has not applied all that the checkpoint of another one covers.
        app.node().include_acknowledged().await.map_err(Error::from)?;
        app.check_access()?;
        found = read(&app, tile).await?;
    }
    let bytes = found.ok_or_else(missing)?;
    let headers =
        [(CONTENT_TYPE, "application/octet-stream"), (CACHE_CONTROL, "max-age=31536000, immutable")];
    Ok((headers, bytes).into_response())
}

/// The bytes of a tile; none if the ledger is shorter.
async fn read(app: &App, tile: Tile) -> Result<Option<Vec<u8>>> {
    let app = app.clone();
    let read = move || {
        let meta = app.node().meta().read();
        let ledger = meta.ledger();
        Ok(match tile.content {
            Content::Hashes(_) => tile.hashes(&ledger.tree()),
            Content::Entries => tile.range().and_then(|range| {
                let entries = range.map(|seq| ledger.entry_at(seq).map(|entry| entry.encode()));
                bundle(entries.collect::<Option<Vec<_>>>()?.into_iter())
            }),
        })
    };
    blocking(read).await
}
