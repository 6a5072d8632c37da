//! Queries in SQL: the engine that answers them, and those that are being answered.

use std::{
    collections::BTreeMap,
    ops::RangeInclusive,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use lineate_node::sql::{MayRead, SqlEngine, SqlTimeouts, StartSql};
use lineate_types::Principal;
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::refusals::Place;
use crate::{App, Error, Result};

/// The queries of a server.
pub(crate) struct Sql {
    start: Option<StartSql>,
    /// Started with the first query, since its threads are not needed before.
    engine: OnceCell<Arc<dyn SqlEngine>>,
    pub(crate) running: RunningQueries,
}

/// The answers to queries. A client can ask for the rows of one query several times, so its answers are numbered.
type QueryStreams = BTreeMap<(Uuid, u64), (Principal, CancellationToken)>;

/// The queries that are being answered here, with their callers. Clones share them.
#[derive(Clone, Default)]
pub struct RunningQueries(Arc<Mutex<QueryStreams>>);

/// An answer to a query. It is listed until this is dropped.
pub(crate) struct RunningQuery {
    key: (Uuid, u64),
    running: RunningQueries,
    /// Cancelled when its caller asks for it.
    pub(crate) cancelled: CancellationToken,
}

impl Sql {
    /// Without `start`, queries are refused.
    pub(crate) fn new(start: Option<StartSql>) -> Self {
        Self { start, engine: OnceCell::new(), running: RunningQueries::default() }
    }
}

impl RunningQueries {
    /// Notes that a query of this caller is being answered.
    pub(crate) fn begin(&self, id: Uuid, caller: Principal) -> RunningQuery {
        let cancelled = CancellationToken::new();
        let mut running = self.lock();
        let last = running.range(answers_of(id)).next_back();
        let key = (id, last.map_or(0, |((_, number), _)| number + 1));
        running.insert(key, (caller, cancelled.clone()));
        RunningQuery { key, running: self.clone(), cancelled }
    }

    /// Cancels a query of this caller. Returns false if no such query is being answered here.
    pub fn cancel(&self, id: Uuid, caller: &Principal) -> bool {
        let running = self.lock();
        let mut is_answered = false;
        for (_, (_, cancelled)) in running.range(answers_of(id)).filter(|(_, (owner, _))| owner == caller) {
            cancelled.cancel();
            is_answered = true;
        }
        is_answered
    }

    fn lock(&self) -> MutexGuard<'_, QueryStreams> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn answers_of(id: Uuid) -> RangeInclusive<(Uuid, u64)> {
    (id, 0)..=(id, u64::MAX)
}

impl Drop for RunningQuery {
    fn drop(&mut self) {
        self.running.lock().remove(&self.key);
    }
}

impl App {
    /// Whether this program has an engine for queries and on-demand features.
    pub fn has_sql(&self) -> bool {
        self.sql().start.is_some()
    }

    /// The engine that answers queries.
    ///
    /// # Errors
    /// It cannot be started, or this server has none.
    pub(crate) async fn sql_engine(&self) -> Result<&Arc<dyn SqlEngine>> {
        let sql = self.sql();
        let start = sql.start.ok_or_else(|| {
            Error::Invalid(
                "this server does not answer queries in SQL: the program was built without it; `cargo install --locked --path crates/lineate` builds all of it".into(),
            )
        })?;
        let (node, bounds) = (self.node().clone(), self.bounds());
        let timeouts = SqlTimeouts { query: bounds.query_timeout, idle: bounds.send_timeout };
        sql.engine.get_or_try_init(|| async move { Ok::<_, Error>(start(node, timeouts)?) }).await
    }

    /// What the caller may read. This is asked when the time of a query is known, because only then is a follower sure to know the
    /// newest callers.
    pub(crate) fn may_read(&self) -> MayRead {
        let app = self.clone();
        Arc::new(move |project| {
            let checked = app.check_access().and_then(|()| match project {
                // Lists ask about every project, so this does not count as a refusal.
                Some(project) if app.may_use(project) => Ok(()),
                Some(project) => Err(app.missing_role(Place::Project(project))),
                None => app.check_everywhere(),
            });
            checked.map_err(|refusal| refusal.to_string())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_caller_cancels_a_query_and_only_while_it_is_answered() {
        let (running, id) = (RunningQueries::default(), Uuid::from_u128(7));
        let [ann, bob] = ["ann", "bob"].map(|name| Principal(name.into()));
        let query = running.begin(id, ann.clone());
        assert!(!running.cancel(id, &bob) && !running.cancel(Uuid::from_u128(8), &ann));
        assert!(!query.cancelled.is_cancelled());
        assert!(running.cancel(id, &ann) && query.cancelled.is_cancelled());
        drop(query);
        assert!(!running.cancel(id, &ann));
    }

    #[test]
    fn each_answer_to_a_query_can_be_cancelled_until_it_ends() {
        let (running, id, ann) = (RunningQueries::default(), Uuid::from_u128(7), Principal("ann".into()));
        let [first, second, third] = [(); 3].map(|()| running.begin(id, ann.clone()));
        drop(first);
        drop(third);
        assert!(running.cancel(id, &ann) && second.cancelled.is_cancelled());
        let fourth = running.begin(id, ann.clone());
        drop(second);
        assert!(running.cancel(id, &ann) && fourth.cancelled.is_cancelled());
    }
}
