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
/// Of the subscriptions that write a table, or the partitions and tables behind it, the one that has not heard from its publisher for longest.
/// Its time is null while it copies a table or has no worker. A worker that fails at a conflict is started again and again, and can hear from
/// its publisher each time, so a new one does not count. Disabled subscriptions come last. They are found by name, because before
/// PostgreSQL 14 only superusers may read `pg_subscription.oid`.
const SUBSCRIPTION: &str = "
    WITH RECURSIVE relations (id) AS (
        SELECT c.oid FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace
        WHERE nspname || '.' || relname = $1 AND EXISTS (SELECT FROM pg_catalog.pg_subscription_rel)
        UNION
        SELECT behind.id FROM relations, LATERAL (
            SELECT inhrelid FROM pg_catalog.pg_inherits WHERE inhparent = relations.id
            UNION ALL
            SELECT refobjid FROM pg_catalog.pg_rewrite r JOIN pg_catalog.pg_depend ON objid = r.oid
            WHERE ev_class = relations.id AND classid = 'pg_catalog.pg_rewrite'::regclass AND refclassid = 'pg_catalog.pg_class'::regclass
        ) behind (id)
    )
    SELECT subname::text, max(latest_end_time) FILTER (
        WHERE srsubstate IN ('s', 'r') AND relid IS NULL AND latest_end_lsn IS NOT NULL AND backend_start < now() - interval '2 seconds'
    ), subname IN (
        SELECT s.subname FROM pg_catalog.pg_subscription s JOIN pg_catalog.pg_database d ON d.oid = s.subdbid
        WHERE d.datname = current_database() AND NOT s.subenabled
    )
    FROM relations JOIN pg_catalog.pg_subscription_rel ON srrelid = relations.id JOIN pg_catalog.pg_stat_subscription ON subid = srsubid
        LEFT JOIN pg_catalog.pg_stat_activity USING (pid)
    GROUP BY subname, srrelid ORDER BY 3, 2 NULLS FIRST LIMIT 1";
const ON_LOGICAL_REPLICA: &str = "the table is a logical replica, which cannot see the open transactions or the backlog of its publisher; \
                                  rows that these delay by more than `settle` can be missed";

pub(super) struct Bound {
    /// By the clock of the database.
    pub(super) cursor: TimestampUs,
    /// The same moment by the clock of the store, or a little earlier.
    pub(super) in_store: TimestampUs,
    pub(super) notices: Vec<String>,
}

impl Bound {
    /// Runs outside of a transaction, because one would keep its first view of other sessions.
    pub(super) fn find(
        session: &Session,
        table: &str,
        settle: DurationUs,
        sink: &mut Sink,
    ) -> Result<Self, Failure> {
        let asked = sink.now();
        let activity = session.query_one(ACTIVITY, &[APPLICATION], sink)?;
        let now = get::<Time>(&activity, 0)?.0;
        if !get::<bool>(&activity, 2)? {
            return Err(Failure::outage(format!(
                "the role cannot see the transactions of others, so it would miss rows that are committed late; run \
                 `GRANT pg_read_all_stats TO {}`",
                quoted(get::<&str>(&activity, 3)?)
            )));
        }
        let is_standby = get::<bool>(&activity, 1)?;
        let (held_at, notice) = if is_standby {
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
        // A standby has the subscriptions of its primary, but not their workers.
        let (published_at, of_subscription) =
            if is_standby { (None, None) } else { heard_from_publisher(session, table, sink)? };
        let cursor = held_at.into_iter().chain(published_at).fold(now, Ord::min).saturating_sub(settle);
        Ok(Self {
            cursor,
            in_store: asked.saturating_sub(DurationUs(now.0.saturating_sub(cursor.0))),
            notices: notice.into_iter().chain(of_subscription).collect(),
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

/// When the publisher of a table sent the last sign of life that its subscription has reached, and a notice. There is no time unless an
/// enabled subscription writes the table.
fn heard_from_publisher(
    session: &Session,
    table: &str,
    sink: &mut Sink,
) -> Result<(Option<TimestampUs>, Option<String>), Failure> {
    let Some(row) = session.query(SUBSCRIPTION, &[table], sink)?.pop() else { return Ok((None, None)) };
    let name = get::<&str>(&row, 0)?;
    // A migration often leaves a disabled subscription behind, while applications write the table.
    if get::<bool>(&row, 2)? {
        let notice = format!(
            "the subscription `{name}` is disabled, so the source does not wait for it; if it is enabled again, rows of its backlog can be \
             missed"
        );
        return Ok((None, Some(notice)));
    }
    match get::<Option<Time>>(&row, 1)? {
        Some(time) => Ok((Some(time.0), Some(ON_LOGICAL_REPLICA.to_owned()))),
        None => Err(Failure::outage(format!(
            "the subscription `{name}` that writes {table} is starting or failing, so rows that it brings later would be missed; see the \
             log of the database, or disable the subscription if it is no longer used"
        ))),
    }
}
