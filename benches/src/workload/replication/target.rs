//! What clients of a cluster ask for.

use std::{
    io,
    sync::{Mutex, MutexGuard, PoisonError},
};

use arrow::array::Array;
use futures::stream;
use lineate_client::{Client, PushSummary, Rows};
use tokio::{sync::mpsc, task::JoinHandle};

use super::Request;
use crate::{Error, Result, data::cells, load::Target, peer::etcd::Connection, workload::lookup::turn};

/// Rows that are made before, and sent in turns.
const ROWS_MADE: u64 = 10_000;

pub(super) enum Requests {
    Pushes(Pushes),
    Lookups(Lookups),
    /// Keys below `keys`, one after the other.
    Etcd {
        request: Request,
        connections: Vec<Connection>,
        keys: u64,
        batch_rows: u64,
    },
}

/// Lookups of so many keys below `keys`.
pub(super) struct Lookups {
    pub(super) clients: Vec<Client>,
    pub(super) keys: u64,
    pub(super) entities: u64,
}

/// Pushes of a few rows. Each takes a stream that is idle, or opens one.
pub(super) struct Pushes {
    clients: Vec<Client>,
    batches: Vec<Rows>,
    idle: Mutex<Vec<Writer>>,
}

/// A stream with at most one batch under way.
struct Writer {
    rows: mpsc::Sender<Rows>,
    acknowledged: mpsc::Receiver<()>,
    pushing: JoinHandle<lineate_client::Result<PushSummary>>,
}

impl Target for Requests {
    async fn call(&self, number: u64) -> Result<()> {
        match self {
            Self::Pushes(pushes) => pushes.call(number).await,
            Self::Lookups(lookup) => lookup.call(number).await,
            Self::Etcd { request, connections, keys, batch_rows } => {
                let (connection, key) = (turn(connections, number)?, number % keys);
                match request {
                    Request::Write => connection.write(key).await,
                    Request::Batch => {
                        let first = number * batch_rows % keys;
                        connection.write_together(first..first + batch_rows).await
                    }
                    Request::Read => connection.read(key, false).await,
                    Request::OldRead => connection.read(key, true).await,
                }
            }
        }
    }
}

impl Target for Lookups {
    async fn call(&self, number: u64) -> Result<()> {
        let key = number * self.entities % self.keys;
        let entities = cells::entities((key..key + self.entities).map(|key| key % self.keys));
        let answer = turn(&self.clients, number)?.get_features(cells::NAME, entities, None).await?;
        match answer.features.columns().iter().any(|column| column.null_count() == 0) {
            true => Ok(()),
            false => Err(Error::Wrong(format!("a value is missing, of key {key} or those after it"))),
        }
    }
}

impl Pushes {
    /// Pushes of so many rows, to keys below `keys`.
    pub(super) fn new(clients: Vec<Client>, batch_rows: u64, keys: u64) -> Result<Self> {
        let firsts = (0..ROWS_MADE).step_by(batch_rows as usize);
        let batches =
            firsts.map(|first| cells::rows(first..first + batch_rows, keys)).collect::<Result<_>>()?;
        Ok(Self { clients, batches, idle: Mutex::default() })
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Writer>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Target for Pushes {
    async fn call(&self, number: u64) -> Result<()> {
        let idle = self.idle().pop();
        let mut writer = match idle {
            Some(writer) => writer,
            None => Writer::open(turn(&self.clients, number)?.clone()),
        };
        writer.write(turn(&self.batches, number)?.clone()).await?;
        self.idle().push(writer);
        Ok(())
    }
}

impl Writer {
    fn open(client: Client) -> Self {
        let (rows, to_send) = mpsc::channel(1);
        let (acknowledge, acknowledged) = mpsc::channel(1);
        let pushing = tokio::spawn(async move {
            let batches = stream::unfold(to_send, |mut to_send: mpsc::Receiver<Rows>| async move {
                to_send.recv().await.map(|rows| (Ok::<_, io::Error>(rows), to_send))
            });
            // The caller may have given up.
            client.push(cells::NAME, batches, move |_| acknowledge.try_send(()).unwrap_or_default()).await
        });
        Self { rows, acknowledged, pushing }
    }

    async fn write(&mut self, rows: Rows) -> Result<()> {
        if self.rows.send(rows).await.is_ok() && self.acknowledged.recv().await.is_some() {
            return Ok(());
        }
        let ended = (&mut self.pushing).await.map_err(|cause| Error::program("a writer", cause))?;
        Err(ended.map_or_else(Error::from, |_| Error::Wrong("a push ended before it was asked to".into())))
    }
}
