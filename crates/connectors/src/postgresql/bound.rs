//! The cursor value up to which no further row can be committed.
//!
//! A row that `now()` has stamped is not older than its transaction. So the bound is the start of the oldest open transaction, minus
//! `settle`. It must be found before the statement that reads rows begins.

use lineate_sources::reader::{Failure, Sink};
use lineate_types::{DurationUs, TimestampUs};

use super::{
    session::{Session, Time, get},
    settings::APPLICATION,
    table::quoted,
};

/// Background workers count, because they write for schedulers and for logical replication. Of a prepared transaction, only the time of
/// its preparation is known.
const ACTIVITY: &str = "
    SELECT now(), pg_is_in_recovery(), pg_has_role('pg_read_all_stats', 'USAGE'), current_user::text,
        EXISTS (SELECT FROM pg_catalog.pg_stat_activity WHERE datname = current_database() AND state = 'disabled'),
        oldest.since, oldest.name
    FROM (SELECT) one LEFT JOIN (
        SELECT xact_start AS since, format('session %s (user `%s`, application `%s`)', pid, usename, application_name) AS name
        FROM pg_catalog.pg_stat_activity
        WHERE datname = current_database() AND xact_start IS NOT NULL
            AND backend_type NOT IN ('autovacuum worker', 'parallel worker', 'walsender')
            AND (application_name, usename) IS DISTINCT FROM ($1, session_user)
        UNION ALL
        SELECT prepared, format('the prepared transaction `%s`', gid) FROM pg_catalog.pg_prepared_xacts
        WHERE database = current_database()
        ORDER BY 1 LIMIT 1
    ) oldest ON true";
/// The time on the primary up to which a replica has its commits.
const REPLAYED: &str = "
    SELECT greatest(pg_last_xact_replay_timestamp(), (
        SELECT last_msg_send_time FROM pg_catalog.pg_stat_wal_receiver
        WHERE status = 'streaming' AND pg_last_wal_replay_lsn() >= latest_end_lsn
    ))";
const ON_REPLICA: &str = "the database is a replica, which cannot see open transactions of its primary; rows that are committed \
                          later than `settle` after their cursor value are missed";

pub(super) struct Bound {
    /// By the clock of the database.
    pub(super) cursor: TimestampUs,
    /// The same moment by the clock of the store, or a little earlier.
    pub(super) in_store: TimestampUs,
    pub(super) notice: Option<String>,
}

impl Bound {
    /// Runs outside of a transaction, because one would keep its first view of other sessions.
    pub(super) fn find(session: &Session, settle: DurationUs, sink: &mut Sink) -> Result<Self, Failure> {
        let asked = sink.now();
        let activity = session.query_one(ACTIVITY, &[APPLICATION], sink)?;
        let now = get::<Time>(&activity, 0)?.0;
        if !get::<bool>(&activity, 2)? {
            return Err(Failure::Outage(format!(
                "the role cannot see the transactions of others, so it would miss rows that are committed late; run \
                 `GRANT pg_read_all_stats TO {}`",
                quoted(get::<&str>(&activity, 3)?)
            )));
        }
        let (held_at, notice) = if get::<bool>(&activity, 1)? {
            (replayed(session, sink)?, Some(ON_REPLICA.to_owned()))
        } else if get::<bool>(&activity, 4)? {
            let why = "a session hides its transactions, so rows that it commits late would be missed; set `track_activities = on`";
            return Err(Failure::Outage(why.into()));
        } else {
            let (since, name) = (get::<Option<Time>>(&activity, 5)?, get::<Option<&str>>(&activity, 6)?);
            let since = since.map(|since| since.0);
            let slow = since.zip(name).filter(|(since, _)| *since < now.saturating_sub(settle));
            (
                since,
                slow.map(|(since, name)| {
                    format!("{name} has been open since {since}; later rows wait until it ends")
                }),
            )
        };
        let cursor = held_at.map_or(now, |time| time.min(now)).saturating_sub(settle);
        Ok(Self {
            cursor,
            in_store: asked.saturating_sub(DurationUs(now.0.saturating_sub(cursor.0))),
            notice,
        })
    }
}

/// `None` if the replica does not tell. Some hosted ones have their own kind of replication, and refuse these functions.
fn replayed(session: &Session, sink: &mut Sink) -> Result<Option<TimestampUs>, Failure> {
    let row = match session.query_one(REPLAYED, &[], sink) {
        Err(Failure::Outage(_)) => return Ok(None),
        row => row?,
    };
    match get::<Option<Time>>(&row, 0)? {
        Some(time) => Ok(Some(time.0)),
        None => Err(Failure::Outage(
            "the database is a replica that has not heard from its primary since it started".into(),
        )),
    }
}
