//! Serves a node inside the caller's process, over in-memory pipes.

use std::{io, path::PathBuf, sync::Arc};

use lineate_evidence::{Signer, SigningOptions};
use lineate_node::{
    Node,
    api::{ObjectOptions, UploadInfo},
    sql::SqlPlugin,
};
use lineate_proto::v1::Progress;
use lineate_service::{
    App, Bounds, Result, access::Admission, checks, messages::progress_message, settings::node_options,
    upkeep,
};
use lineate_types::DurationUs;
use tokio::io::DuplexStream;

use crate::{listener::Connections, router::services};

/// The buffer size of a pipe.
const PIPE_BYTES: usize = 256 * 1024;

/// A node and its services in this process.
pub struct Embedded {
    node: Node,
    app: App,
    connections: Connections,
    opened: Opened,
}

/// The store that was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Opened {
    /// The store's identity.
    pub store_id: String,
    /// Whether it was created just now.
    pub created: bool,
}

impl Embedded {
    /// Opens the store in a directory, with keys that sign the checkpoints of its ledger, an engine for queries in SQL and on-demand features,
    /// and an object store for old files. With `create`, it is created if it does not exist. Without an engine, these queries and features are
    /// refused. `on_progress` is told how many entries were restored or replayed, and gets an empty progress when that is done.
    ///
    /// `cache_bytes` are for lookups, if not the default. The node fills them in the background, which slows other work down.
    ///
    /// # Errors
    /// The store does not exist, is in use, damaged, or from a newer release; or a key cannot be used.
    pub async fn open(
        data_dir: PathBuf,
        create: bool,
        signing: &SigningOptions,
        sql: Option<SqlPlugin>,
        objects: Option<ObjectOptions>,
        on_progress: fn(Progress),
        cache_bytes: Option<usize>,
    ) -> Result<Self> {
        let signer = Arc::new(Signer::new(signing)?);
        let options = node_options(data_dir, create, cache_bytes, None, sql, objects, signer.wanted_key());
        let node = Node::open_with_progress(options, move |step| on_progress(progress_message(step))).await?;
        let opened =
            Opened { store_id: node.data_dir().store_id().to_string(), created: node.data_dir().created() };
        let app = App::new(node.clone(), Admission::embedded(), Bounds::default(), signer, None, sql);
        upkeep::start(&app);
        Ok(Self { node, connections: Connections::new(&app, services(&app, None), None), app, opened })
    }

    /// The store that was opened.
    pub fn opened(&self) -> &Opened {
        &self.opened
    }

    /// Warnings of requests to erase rows that have missed their deadlines.
    pub fn overdue_erasures(&self) -> Vec<String> {
        checks::overdue_erasures(&self.app).into_values().collect()
    }

    /// Sets how long after a backup the log and dropped files are kept for the next one, if not for a day.
    pub fn set_keep_for_backups(&self, limit: DurationUs) {
        self.node.exports().set_keep_for_backups(limit);
    }

    /// Applies the setting `protect_records` (`docs/models/gates.md`), which is on by default.
    pub fn set_protect_records(&self, protect: bool) {
        self.app.set_protect_records(protect);
    }

    /// Makes files uploads for a load, without copying them. Calls `on_bytes` with the number of bytes hashed so far. No request can do this,
    /// because it reads with the rights of this process.
    ///
    /// # Errors
    /// There are too many uploads, or a file cannot be read in place.
    pub async fn upload_in_place(
        &self,
        paths: Vec<PathBuf>,
        on_bytes: impl Fn(u64) + Send + Sync + 'static,
    ) -> Result<Vec<UploadInfo>> {
        Ok(self.node.writes().upload_in_place(paths, on_bytes).await?)
    }

    /// A new connection to the services.
    ///
    /// # Errors
    /// There are too many connections.
    pub async fn connect(&self) -> io::Result<DuplexStream> {
        let (ours, theirs) = tokio::io::duplex(PIPE_BYTES);
        self.connections.adopt(theirs)?;
        Ok(ours)
    }

    /// Closes the connections and the store.
    ///
    /// # Errors
    /// The node failed while it ran.
    pub async fn close(&self) -> Result<()> {
        self.connections.drain(Bounds::default().drain_timeout).await;
        Ok(self.node.shutdown().await?)
    }
}
