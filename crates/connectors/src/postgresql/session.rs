//! A blocking connection to a database. Every wait has a limit, and ends within seconds if the sink is closed.
//!
//! It has a runtime of its own, which only runs while the reader waits. So nothing is read ahead while the store is busy.

use std::{
    error::Error as _,
    pin::{Pin, pin},
    time::{Duration, Instant},
};

use futures::TryStreamExt;
use lineate_sources::{Connection, reader::Failure};
use lineate_types::TimestampUs;
use tokio::{runtime::Runtime, task::JoinHandle, time::timeout};
use tokio_postgres::{
    Client, Error, Row, RowStream,
    types::{FromSql, ToSql, Type},
};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::settings::Settings;
use crate::tables::Heartbeat;

/// For connecting, and for statements that read no rows of the table.
const SHORT_LIMIT: Duration = Duration::from_secs(60);
/// For the next row of a table. The server may have to scan and sort all of it first.
const LONG_LIMIT: Duration = Duration::from_secs(3_600);
const HEARTBEAT: Duration = Duration::from_secs(1);
/// For ending a statement or a session politely.
const FAREWELL_LIMIT: Duration = Duration::from_secs(2);
/// PostgreSQL counts from the year 2000.
const EPOCH_US: i64 = 946_684_800_000_000;
/// At a higher level of isolation, a table that is truncated and filled again meanwhile would look empty.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY; SET LOCAL lock_timeout = '30s'; \
                     SET LOCAL extra_float_digits = 3; SET LOCAL IntervalStyle = iso_8601; SET LOCAL DateStyle = ISO";

/// An open connection.
pub(super) struct Session {
    client: Client,
    connection: JoinHandle<Result<(), Error>>,
    tls: MakeRustlsConnect,
    runtime: Runtime,
}

/// The rows of a running statement.
pub(super) struct Rows<'a> {
    session: &'a Session,
    stream: Pin<Box<RowStream>>,
}

/// A timestamp. One without a zone is read as UTC, and `-infinity` is the least value.
pub(super) struct Time(pub(super) TimestampUs);

impl Session {
    /// Reads the secrets, and connects.
    pub(super) fn open(connection: &Connection, heartbeat: &mut impl Heartbeat) -> Result<Self, Failure> {
        let unusable = |why: String| Failure::outage(format!("connection `{}`: {why}", connection.name));
        let authorities =
            std::env::home_dir().map(|home| home.join(".postgresql/root.crt")).filter(|file| file.exists());
        let settings = Settings::of(connection.read_options().map_err(Failure::outage)?, authorities)
            .map_err(unusable)?;
        let tls = settings.tls.connector().map_err(unusable)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|cause| unusable(cause.to_string()))?;
        let connected = within(&runtime, SHORT_LIMIT, settings.config.connect(tls.clone()), heartbeat)?;
        let (client, driver) = connected.map_err(|cause| unusable(described(&cause)))?;
        Ok(Self { client, connection: runtime.spawn(driver), tls, runtime })
    }

    /// Begins a read-only transaction, in which values are formatted without loss.
    pub(super) fn begin(&self, heartbeat: &mut impl Heartbeat) -> Result<(), Failure> {
        self.execute(BEGIN, heartbeat)
    }

    /// Runs short statements without results.
    pub(super) fn execute(&self, statements: &str, heartbeat: &mut impl Heartbeat) -> Result<(), Failure> {
        self.wait(SHORT_LIMIT, self.client.batch_execute(statements), heartbeat)
    }

    /// Runs a short statement with few rows, and with texts as its parameters.
    pub(super) fn query(
        &self,
        statement: &str,
        texts: &[&str],
        heartbeat: &mut impl Heartbeat,
    ) -> Result<Vec<Row>, Failure> {
        let parameters: Vec<(&(dyn ToSql + Sync), Type)> =
            texts.iter().map(|text| (text as &(dyn ToSql + Sync), Type::TEXT)).collect();
        self.wait(SHORT_LIMIT, self.client.query_typed(statement, &parameters), heartbeat)
    }

    /// Like [`Session::query`], for a statement with one row.
    pub(super) fn query_one(
        &self,
        statement: &str,
        texts: &[&str],
        heartbeat: &mut impl Heartbeat,
    ) -> Result<Row, Failure> {
        let row = self.query(statement, texts, heartbeat)?.pop();
        row.ok_or_else(|| Failure::Outage("the database does not describe itself as PostgreSQL does".into()))
    }

    /// Starts a statement that can take long and have many rows.
    pub(super) fn stream(
        &self,
        statement: &str,
        heartbeat: &mut impl Heartbeat,
    ) -> Result<Rows<'_>, Failure> {
        let parameters = std::iter::empty::<(&(dyn ToSql + Sync), Type)>();
        let stream = self.wait(LONG_LIMIT, self.client.query_typed_raw(statement, parameters), heartbeat)?;
        Ok(Rows { session: self, stream: Box::pin(stream) })
    }

    /// Ends the transaction and the session. Dropping it does so too, but the server logs that as an error.
    pub(super) fn close(self) {
        let Self { client, connection, runtime, .. } = self;
        let farewell = async move {
            let _ = client.batch_execute("COMMIT").await;
            drop(client);
            let _ = connection.await;
        };
        let _ = runtime.block_on(async { timeout(FAREWELL_LIMIT, farewell).await });
    }

    fn wait<T>(
        &self,
        limit: Duration,
        future: impl Future<Output = Result<T, Error>>,
        heartbeat: &mut impl Heartbeat,
    ) -> Result<T, Failure> {
        let answer = within(&self.runtime, limit, future, heartbeat).inspect_err(|_| self.cancel())?;
        answer.map_err(|cause| Failure::outage(described(&cause)))
    }

    /// Otherwise the server goes on with a statement until it has a row to send.
    fn cancel(&self) {
        let token = self.client.cancel_token();
        let _ = self
            .runtime
            .block_on(async { timeout(FAREWELL_LIMIT, token.cancel_query(self.tls.clone())).await });
    }
}

impl Rows<'_> {
    /// The next row. `None` only if the server has confirmed that there are no more.
    pub(super) fn next_row(&mut self, heartbeat: &mut impl Heartbeat) -> Result<Option<Row>, Failure> {
        self.session.wait(LONG_LIMIT, self.stream.try_next(), heartbeat)
    }
}

impl<'a> FromSql<'a> for Time {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn std::error::Error + Sync + Send>> {
        Ok(Self(match i64::from_be_bytes(raw.try_into()?) {
            i64::MIN => TimestampUs::MIN,
            since_2000 => TimestampUs(since_2000.saturating_add(EPOCH_US)),
        }))
    }

    fn accepts(of: &Type) -> bool {
        *of == Type::TIMESTAMPTZ || *of == Type::TIMESTAMP
    }
}

/// A value of a row.
pub(super) fn get<'a, T: FromSql<'a>>(row: &'a Row, column: usize) -> Result<T, Failure> {
    row.try_get(column).map_err(|cause| Failure::outage(described(&cause)))
}

fn within<T>(
    runtime: &Runtime,
    limit: Duration,
    future: impl Future<Output = T>,
    heartbeat: &mut impl Heartbeat,
) -> Result<T, Failure> {
    let mut future = pin!(future);
    let since = Instant::now();
    while since.elapsed() < limit {
        if let Ok(output) = runtime.block_on(async { timeout(HEARTBEAT, future.as_mut()).await }) {
            return Ok(output);
        }
        heartbeat.beat()?;
    }
    Err(Failure::outage(format!("the database has not answered for {} seconds", limit.as_secs())))
}

/// The library has the reason only in the source of its error.
fn described(error: &Error) -> String {
    match (error.as_db_error(), error.source()) {
        (Some(refusal), _) => format!("PostgreSQL says: {}", refusal.message()),
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    }
}
