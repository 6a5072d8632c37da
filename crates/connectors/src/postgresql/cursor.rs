//! Reads the rows whose cursor has passed the position, and checks by counting that none was missed.
//!
//! The position follows the last row that was read, not the bound. So a late row is still read if no newer one was.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    time::{Duration, Instant},
};

use lineate_sources::reader::{
    Commit, EXPIRY_COMPARISONS, Envelope, Failure, Gap, Identity, Offsets, Progress, Request, Sink,
};
use lineate_types::{DurationUs, Phrase, TimestampUs, phrase};

use super::{
    batch::Batch,
    bound::Bound,
    position::{CursorPosition, TableId, YEAR_ONE, start_of},
    session::{Session, Time, get},
    snapshots::send_all_rows,
    surplus::SurplusCount,
    survey::ErasureSurvey,
    table::{Table, TableKind, ValueKind},
};
use crate::tables::{self, Heartbeat};

/// A long range is cut into commits of at least so many rows or bytes, so that a failure does not repeat all of it.
const COMMIT_ROWS: usize = 250_000;
const COMMIT_BYTES: usize = 256 << 20;
const RECOUNT_PERIOD: Duration = Duration::from_secs(3_600);
/// The same while there is a doubt, so that a repair shows soon.
const DOUBTED_RECOUNT_PERIOD: Duration = Duration::from_secs(60);

/// The second value says whether the zone of the session is UTC all year.
const DATABASE: &str = "
    SELECT oid::int8, (SELECT bool_and(extract(timezone FROM now() + months * interval '1 month') = 0) FROM generate_series(0, 11) months),
        has_function_privilege('pg_catalog.pg_control_system()', 'EXECUTE')
    FROM pg_catalog.pg_database WHERE datname = current_database()";
const CLUSTER: &str = "SELECT system_identifier::text FROM pg_catalog.pg_control_system()";

/// A source with a cursor.
pub(super) struct Cursor<'a> {
    pub(super) request: &'a Request,
    pub(super) table: &'a str,
    pub(super) column: &'a str,
}

/// Its table, within one transaction.
struct Opened<'a> {
    session: &'a Session,
    table: Table,
    id: TableId,
    /// The cursor in SQL.
    cursor: String,
    notices: Vec<String>,
}

impl Cursor<'_> {
    pub(super) fn follow(&self, settle: DurationUs, sink: &mut Sink) -> Result<Infallible, Failure> {
        let mut stored = tables::stored::<CursorPosition>(self.request)?;
        let mut counted: Option<Instant> = None;
        let mut survey = ErasureSurvey::new(self.request);
        let mut surplus = SurplusCount::default();
        let mut doubt: Option<Phrase> = None;
        let mut compared_until =
            TimestampUs(stored.as_ref().and_then(|position| position.compared).unwrap_or(0));
        // The time up to which a caller waits for a comparison. Later callers do not put it off.
        let mut awaited: Option<TimestampUs> = None;
        loop {
            let session = Session::open(&self.request.connection, sink)?;
            let bound = Bound::find(&session, self.table, settle, sink)?;
            let opened = self.open(&session, sink)?;
            let mut position = stored.take().unwrap_or_else(|| CursorPosition::start(opened.id.clone(), 0));
            let is_rebuilt = self.request.source.compare.is_some() && !position.table.is_same(&opened.id);
            if is_rebuilt {
                // Only the comparison below commits this position, together with the rows before it.
                position =
                    CursorPosition::after(opened.id.clone(), position.pass.saturating_add(1), bound.cursor);
            } else if position.next().is_none() {
                position.table = opened.id.clone();
            } else if !position.table.is_same(&opened.id) {
                return Err(Failure::Stop(phrase!(
                    "table {} was recreated or is in another database now, so the position may not fit its rows; {accept} reads it \
                     from its start, but only a source with `compare` deletes the rows that it no longer has",
                    self.table;
                    accept = tables::accept_gap(self.request)
                )));
            }
            sink.columns(opened.table.schema(&self.request.columns))?;

            let period = recount_period(doubt.is_some());
            if !is_rebuilt && counted.is_none_or(|counted| counted.elapsed() >= period) {
                doubt = self.recount(&opened, &mut position, sink)?;
                counted = Some(Instant::now());
            }
            let notices = bound.notices.iter().chain(&opened.notices).cloned().collect();
            let progress = Progress {
                doubt: doubt.as_ref().or(surplus.doubt.as_ref()).cloned(),
                notices,
                ..Progress::default()
            };
            // The source counts as reached from its first rows on, so a doubt must be known before them.
            if doubt.is_some() {
                sink.progress(progress.clone())?;
            }
            if !is_rebuilt {
                survey.run_if_due(&session, &opened.table, &opened.cursor, position.to_position(), sink)?;
            }
            self.read(&opened, &mut position, bound.cursor, &progress, sink)?;
            let mut compared = None;
            if self.request.source.compare.is_some() && awaited.is_none() && sink.wanted() > compared_until {
                awaited = Some(sink.wanted());
            }
            let ends_wait = awaited.is_some_and(|time| time <= bound.in_store);
            let has_released_rows = self.request.source.compare.is_some()
                && sink.last_release()? > position.compared.map(TimestampUs);
            if ends_wait || has_released_rows || self.is_comparison_due(&position, sink)? {
                compared_until = compared_until.max(bound.in_store);
                awaited = None;
                compared = Some(self.send_whole_table(&opened, &mut position, sink)?);
                doubt = None;
            }
            surplus.run_if_due(&session, &opened.table, &self.request.columns, bound.in_store, sink)?;
            session.close();
            if let Some(commit) = compared {
                sink.commit(commit)?;
            }
            sink.progress(Progress {
                complete_until: awaited.is_none().then_some(bound.in_store),
                doubt: doubt.as_ref().or(surplus.doubt.as_ref()).cloned(),
                ..progress
            })?;
            let pause = tables::period(self.request).min(self.until_comparison(&position, sink));
            let last_comparison = self.request.source.compare.and(position.compared).map(TimestampUs);
            stored = Some(position);
            sink.sleep_until_release(pause, last_comparison)?;
        }
    }

    /// How long it is until the whole table must be compared.
    fn until_comparison(&self, position: &CursorPosition, sink: &Sink) -> Duration {
        let Some(period) = self.request.source.compare else { return Duration::MAX };
        let left_us =
            position.compared.map_or(0, |last| last.saturating_add(period.0).saturating_sub(sink.now().0));
        Duration::from_micros(left_us.max(0).unsigned_abs())
    }

    /// Whether its period has passed, or a part of it if a restored row has expired.
    fn is_comparison_due(&self, position: &CursorPosition, sink: &mut Sink) -> Result<bool, Failure> {
        let Some(period) = self.request.source.compare else { return Ok(false) };
        let Some(last) = position.compared else { return Ok(true) };
        let now = sink.now();
        let age = now.0.saturating_sub(last);
        Ok(age >= period.0
            || (age >= period.0 / i64::from(EXPIRY_COMPARISONS) && sink.has_expired_rows(now)?))
    }

    /// Sends all rows, and returns the commit that compares them with the view. The cursor stays where it is, since open transactions
    /// can still add rows after it.
    fn send_whole_table(
        &self,
        opened: &Opened<'_>,
        position: &mut CursorPosition,
        sink: &mut Sink,
    ) -> Result<Commit, Failure> {
        // Counted first, so that the comparison has all rows that count as read.
        let missed = self.missed(opened, position, sink)?;
        position.give_up(&missed);
        let last = position.compared.map(TimestampUs);
        let cursor = Some(opened.cursor.as_str());
        let time =
            send_all_rows(self.request, opened.session, &opened.table, self.table, cursor, last, sink)?;
        position.compared = Some(time.0);
        Ok(Commit {
            position: position.to_position(),
            origin: format!("{}, compared at {time}", self.request.source),
            offsets: Offsets::new(),
            snapshot: Some(time),
        })
    }

    pub(super) fn skip_gap(&self) -> Result<Option<Gap>, Failure> {
        let Some(mut position) = tables::stored::<CursorPosition>(self.request)? else { return Ok(None) };
        let session = Session::open(&self.request.connection, &mut ())?;
        let opened = self.open(&session, &mut ())?;
        let (source, has_no_identity) =
            (&self.request.source, self.request.columns.identity == Identity::Row);
        let description = if position.next().is_some() && !position.table.is_same(&opened.id) {
            position = CursorPosition::start(opened.id.clone(), position.pass.saturating_add(1));
            let twice = if has_no_identity { ", and those that the new one has too count twice" } else { "" };
            Some(format!(
                "{source} was recreated, and is read from its start; rows of the old table that were not read are lost; those that were \
                 read stay{twice}"
            ))
        } else {
            let missed = self.missed(&opened, &position, &mut ())?;
            let first = missed.keys().next().copied();
            first.zip(self.describe(&missed)).map(|(first, rows)| {
                if has_no_identity {
                    position.give_up(&missed);
                    format!(
                        "{source} has {rows}; they are lost, because reading again would double the others"
                    )
                } else {
                    position.rewind(first);
                    format!("{source} has {rows}; all rows from {} on are read again", start_of(first))
                }
            })
        };
        session.close();
        Ok(description.map(|description| Gap { position: position.to_position(), description }))
    }

    /// Begins the transaction, and checks the cursor.
    fn open<'s>(&self, session: &'s Session, heartbeat: &mut impl Heartbeat) -> Result<Opened<'s>, Failure> {
        session.begin(heartbeat)?;
        let table = Table::lock(session, self.table, heartbeat)?;
        let database = session.query_one(DATABASE, &[], heartbeat)?;
        let cluster = match get::<bool>(&database, 2)? {
            true => Some(get::<String>(&session.query_one(CLUSTER, &[], heartbeat)?, 0)?),
            false => None,
        };
        let id = TableId {
            cluster,
            database: get(&database, 0)?,
            oid: (table.kind != TableKind::View).then_some(table.oid),
        };

        let name = self.column;
        let Some(column) = table.columns.iter().find(|column| column.name == name) else {
            return Err(Failure::outage(format!(
                "table {} has no column `{name}` for `cursor`; letter case matters",
                self.table
            )));
        };
        let of_zone = match (column.kind, column.arrays) {
            (ValueKind::TimestampWithZone, 0) => None,
            (ValueKind::Timestamp, 0) if get::<bool>(&database, 1)? => Some(format!(
                "the cursor `{name}` has no time zone, and is read as UTC like the database's own times"
            )),
            // Local times repeat when clocks are set back, and nothing says whose they are.
            (ValueKind::Timestamp, 0) => {
                return Err(Failure::outage(format!(
                    "the cursor `{name}` has no time zone, and that of the database is not UTC; if its values are in UTC, run \
                     `ALTER ROLE ... SET TimeZone = 'UTC'` for the role of the connection; otherwise change its type to `timestamptz`"
                )));
            }
            _ => {
                return Err(Failure::outage(format!(
                    "the cursor `{name}` is not a timestamp, so nothing tells when all earlier rows are committed; name a `timestamptz` \
                     column that is set to `now()` at each write, or remove `cursor` to read whole snapshots"
                )));
            }
        };
        let of_copy = (table.kind == TableKind::Copy).then(|| {
            "the rows of a materialized view or foreign table are missed if they appear later than `settle` after their cursor value"
                .to_owned()
        });
        let of_policies = table
            .has_row_security
            .then(|| "rows that row-level security hides from this role are not read".to_owned());
        let notices = [of_zone, of_copy, of_policies, table.left_out(&self.request.columns, Some(name))];
        let cursor = column.reference();
        Ok(Opened { session, table, id, cursor, notices: notices.into_iter().flatten().collect() })
    }

    /// Reads and commits the rows up to a bound, inclusive.
    fn read(
        &self,
        opened: &Opened<'_>,
        position: &mut CursorPosition,
        bound: TimestampUs,
        progress: &Progress,
        sink: &mut Sink,
    ) -> Result<(), Failure> {
        let mut from = position.next().max(self.since());
        if from.unwrap_or(YEAR_ONE) > bound {
            return Ok(());
        }
        // Literals without a type get that of the cursor, so its index is used.
        let (cursor, table, json) =
            (&opened.cursor, &opened.table.from, opened.table.json(&self.request.columns));
        let lower = from.map(|from| format!(" AND {cursor} >= '{from}'")).unwrap_or_default();
        let statement =
            format!("SELECT {cursor}, {json} FROM {table} WHERE {cursor} <= '{bound}'{lower} ORDER BY 1");
        let mut rows = opened.session.stream(&statement, sink)?;

        let mut batch = Batch::new(self.request);
        let (mut count, mut bytes) = (0, 0);
        let mut last: Option<TimestampUs> = None;
        // The start of the places of rows with the last cursor value, and their number.
        let (mut prefix, mut number) = (String::new(), 0_u64);
        while let Some(row) = rows.next_row(sink)? {
            let (time, text) = (get::<Time>(&row, 0)?.0, get::<&str>(&row, 1)?);
            let value = time.max(YEAR_ONE);
            if last != Some(value) {
                if let Some(last) = last.filter(|_| count >= COMMIT_ROWS || bytes >= COMMIT_BYTES) {
                    batch.flush(sink)?;
                    sink.commit(self.commit(position, from, last))?;
                    sink.progress(progress.clone())?;
                    (from, count, bytes) = (position.next(), 0, 0);
                }
                (last, number) = (Some(value), 0);
                prefix = format!("{}/{}/{}/{value}", self.table, self.column, position.pass);
            }
            (count, bytes, number) = (count + 1, bytes + text.len(), number + 1);
            position.advance(time);
            let time = (time != TimestampUs::MIN).then_some(time);
            batch.push(
                Envelope { place: format!("{prefix}/{number}"), time, ..Envelope::default() },
                text,
                sink,
            )?;
        }
        batch.flush(sink)?;
        last.map_or(Ok(()), |last| sink.commit(self.commit(position, from, last)))
    }

    fn commit(&self, position: &CursorPosition, from: Option<TimestampUs>, to: TimestampUs) -> Commit {
        let origin = match from {
            Some(from) => format!("{}, from {from} to {to}", self.request.source),
            None => format!("{}, up to {to}", self.request.source),
        };
        Commit { position: position.to_position(), origin, offsets: Offsets::new(), snapshot: None }
    }

    /// Returns why rows may be missing. Commits the hours in doubt, so that neither a restart nor the next day forgets them.
    fn recount(
        &self,
        opened: &Opened<'_>,
        position: &mut CursorPosition,
        sink: &mut Sink,
    ) -> Result<Option<Phrase>, Failure> {
        let missed = self.missed(opened, position, sink)?;
        if position.doubt(&missed) {
            let origin = self.request.source.to_string();
            sink.commit(Commit {
                position: position.to_position(),
                origin,
                offsets: Offsets::new(),
                snapshot: None,
            })?;
        }
        let (cursor, table) = (&opened.cursor, &opened.table.from);
        let statement =
            format!("SELECT FROM {table} WHERE {cursor} IS NULL OR {cursor} = 'infinity' LIMIT 1");
        // A comparison reads such rows.
        let has_nulls = self.request.source.compare.is_none()
            && opened.session.stream(&statement, sink)?.next_row(sink)?.is_some();

        let remedy = if self.request.columns.identity == Identity::Row {
            "gives them up"
        } else {
            "reads that time again"
        };
        let of_count = self.describe(&missed).map(|rows| {
            phrase!(
                "the table has {rows}; they were committed later than `settle` allows, or with an old cursor value; set their cursor to \
                 `now()`, or pause the source and run {accept}, which {remedy}";
                accept = tables::accept_gap(self.request)
            )
        });
        let of_nulls = has_nulls.then(|| {
            phrase!(
                "rows whose `{}` is null or infinity are never read; set it to `now()` in them, or add `compare` to the source",
                self.column
            )
        });
        Ok([of_count, of_nulls]
            .into_iter()
            .flatten()
            .reduce(|one, other| Phrase::join([one, other], "; also, ")))
    }

    /// How many more rows than were read the table has, by hour. An update moves a row to a later hour, so fewer are no sign of anything.
    fn missed(
        &self,
        opened: &Opened<'_>,
        position: &CursorPosition,
        heartbeat: &mut impl Heartbeat,
    ) -> Result<BTreeMap<i64, u64>, Failure> {
        let (cursor, table) = (&opened.cursor, &opened.table.from);
        let since = self.since().unwrap_or(YEAR_ONE);
        let ranges = position.counted_ranges().into_iter().map(|(from, to)| (from.max(since), to));
        let conditions: Vec<String> = ranges
            .filter(|(from, to)| from < to)
            .map(|(from, to)| format!("{cursor} >= '{from}' AND {cursor} < '{to}'"))
            .collect();
        let mut present = BTreeMap::new();
        if !conditions.is_empty() {
            let hour = format!("floor(floor(extract(epoch FROM {cursor})) / 3600)::int8");
            let statement =
                format!("SELECT {hour}, count(*) FROM {table} WHERE {} GROUP BY 1", conditions.join(" OR "));
            let mut rows = opened.session.stream(&statement, heartbeat)?;
            while let Some(row) = rows.next_row(heartbeat)? {
                present.insert(get::<i64>(&row, 0)?, get::<i64>(&row, 1)?.unsigned_abs());
            }
        }
        Ok(position.missed(&present))
    }

    /// `None` if no row was missed.
    fn describe(&self, missed: &BTreeMap<i64, u64>) -> Option<String> {
        let (from, to) = (start_of(*missed.keys().next()?), start_of(missed.keys().next_back()? + 1));
        let rows = match missed.values().sum::<u64>() {
            1 => "1 row that was".to_owned(),
            rows => format!("{rows} rows that were"),
        };
        Some(format!("at least {rows} not read, with `{}` between {from} and {to}", self.column))
    }

    fn since(&self) -> Option<TimestampUs> {
        self.request.source.since.filter(|since| *since >= YEAR_ONE)
    }
}

pub(super) fn recount_period(has_doubt: bool) -> Duration {
    if has_doubt { DOUBTED_RECOUNT_PERIOD } else { RECOUNT_PERIOD }
}
