//! The ledger as static files (c2sp.org/tlog-tiles).

use lineate_evidence::tile::{Content, Tile, bundle};

use crate::{App, Error, Result, blocking};

const UNSIGNED: &str = "this store signs no checkpoints; start the server with --signing-key FILE (`lineate ledger new-key FILE` makes one)";

/// The signed head. On a follower, it includes everything that was acknowledged before.
///
/// # Errors
/// The store signs no checkpoints, or this node cannot catch up with its cluster.
pub async fn checkpoint(app: &App) -> Result<String> {
    if app.network().is_some() {
        app.include_acknowledged().await?;
    }
    let signed = app.signed_checkpoint().await?;
    if signed.verifier.is_none() {
        return Err(lineate_node::Error::NotFound(UNSIGNED.to_owned()).into());
    }
    Ok(signed.note)
}

/// The tile with this path. It never changes.
///
/// # Errors
/// There is no such tile yet.
pub async fn tile(app: &App, path: &str) -> Result<Vec<u8>> {
    let missing = || Error::from(lineate_node::Error::NotFound(format!("the ledger has no tile {path}")));
    let tile = Tile::parse(path).ok_or_else(missing)?;
    let mut found = read(app, tile).await?;
    if found.is_none() && app.network().is_some() {
        // Perhaps this node has not applied all that the checkpoint of another one covers.
        app.include_acknowledged().await?;
        found = read(app, tile).await?;
    }
    found.ok_or_else(missing)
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
