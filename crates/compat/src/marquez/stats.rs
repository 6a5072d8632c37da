//! The charts of Marquez's dashboard: the last 24 hours, or the last seven days in a time zone.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::timezone::Tz, datatypes::TimestampMicrosecondType, temporal_conversions::as_datetime_with_timezone,
};
use axum::{
    Extension, Json,
    extract::{Path, Query},
};
use lineate_ledger::record::Kind;
use lineate_service::{App, Error, Result, blocking};
use lineate_types::{Hash, Name, TimestampUs};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    MarquezReply, dataset_name, job_run,
    timeline::{EVENT_TYPES, PeriodEvents, Timeline},
    unknown,
};

const HOUR_US: i64 = 3_600_000_000;
/// The offset of every time zone is a multiple of this.
const QUARTER_US: i64 = HOUR_US / 4;
const QUARTERS_PER_DAY: i64 = 96;

/// What a client asks for.
#[derive(Debug, Deserialize)]
pub(super) struct ChartQuery {
    /// `DAY` or `WEEK`, in any case.
    period: String,
    /// The time zone of the days of a week, such as `Europe/Rome`. Without it, they are those of UTC.
    timezone: Option<String>,
}

/// One bar of a chart. The start is inclusive, and the end exclusive.
#[derive(Debug, Clone, Copy)]
struct Interval {
    start: TimestampUs,
    end: TimestampUs,
}

/// A version of a dataset that a run read or wrote.
struct Version {
    recorded: TimestampUs,
    namespace: String,
    name: String,
}

/// The newest run of each job.
type NewestRuns = BTreeMap<(Name, Name), Hash>;

impl Interval {
    fn json(self) -> Value {
        json!({"startInterval": self.start.to_string(), "endInterval": self.end.to_string()})
    }

    fn with_count(self, count: usize) -> Value {
        let mut shown = self.json();
        shown["count"] = json!(count);
        shown
    }
}

/// The events in each interval, or how many jobs, datasets or sources were listed at its end.
pub(super) async fn chart(
    Extension(app): Extension<App>,
    Extension(timeline): Extension<Arc<Timeline>>,
    Path(chart): Path<String>,
    Query(wanted): Query<ChartQuery>,
) -> MarquezReply {
    let count: fn(&App, &Timeline, &[Interval]) -> Result<Vec<Value>> = match chart.as_str() {
        "lineage-events" => events_by_type,
        "jobs" => |app, _, intervals| jobs(app, intervals),
        "datasets" => {
            |app, _, intervals| distinct(app, intervals, |one| (one.namespace.as_str(), one.name.as_str()))
        }
        "sources" => |app, _, intervals| distinct(app, intervals, |one| (one.namespace.as_str(), "")),
        _ => return Err(unknown("chart", &chart)),
    };
    let intervals = intervals(&wanted, app.commit_clock())?;
    Ok(Json(Value::Array(blocking(move || count(&app, &timeline, &intervals)).await?)))
}

/// The intervals of a period, oldest first. The last one contains `now`.
fn intervals(wanted: &ChartQuery, now: TimestampUs) -> Result<Vec<Interval>> {
    let bounds: Vec<i64> = match wanted.period.to_uppercase().as_str() {
        "DAY" => (-23..=1).map(|hours| (now.0.div_euclid(HOUR_US) + hours) * HOUR_US).collect(),
        "WEEK" => midnights(wanted.timezone.as_deref().unwrap_or("+00:00"), now)?,
        other => {
            return Err(Error::Invalid(format!("`{other}` is not a period; it must be `DAY` or `WEEK`")));
        }
    };
    let pairs = bounds.iter().zip(bounds.iter().skip(1));
    Ok(pairs.map(|(start, end)| Interval { start: TimestampUs(*start), end: TimestampUs(*end) }).collect())
}

/// The starts of the last seven days and of the next one. Not every day has 24 hours.
fn midnights(zone: &str, now: TimestampUs) -> Result<Vec<i64>> {
    // Arrow knows zones by their names in a program that has DataFusion, which asks for their table.
    let zone = zone.parse::<Tz>().map_err(|_| {
        Error::Invalid(format!("`{zone}` is not a time zone; write it like `Europe/Rome` or `+01:00`"))
    })?;
    let date = |us: i64| {
        as_datetime_with_timezone::<TimestampMicrosecondType>(us, zone).map(|time| time.date_naive())
    };
    let quarters = -8 * QUARTERS_PER_DAY..2 * QUARTERS_PER_DAY;
    let near = quarters.map(|quarter| (now.0.div_euclid(QUARTER_US) + quarter) * QUARTER_US);
    let all: Vec<i64> = near.filter(|us| date(*us) != date(*us - 1)).collect();
    let past = all.partition_point(|us| *us <= now.0);
    Ok(all.into_iter().take(past + 1).skip(past.saturating_sub(7)).collect())
}

/// Counts events by their own times.
fn events_by_type(app: &App, timeline: &Timeline, intervals: &[Interval]) -> Result<Vec<Value>> {
    let Some((first, last)) = intervals.first().zip(intervals.last()) else { return Ok(Vec::new()) };
    timeline.within(app, &(first.start..last.end), |found| bars_of(found, intervals))
}

fn bars_of(found: &PeriodEvents<'_>, intervals: &[Interval]) -> Result<Vec<Value>> {
    found.check_complete()?;
    let mut sent = found.events.iter().peekable();
    let mut bars = Vec::new();
    for interval in intervals {
        let mut counts = [0_usize; EVENT_TYPES.len()];
        while let Some((_, event)) = sent.next_if(|((time, _), _)| *time < interval.end) {
            if let Some(count) = event.event_type.and_then(|position| counts.get_mut(usize::from(position))) {
                *count += 1;
            }
        }
        let mut bar = interval.json();
        for (event_type, count) in EVENT_TYPES.into_iter().zip(counts) {
            bar[event_type.to_lowercase()] = json!(count);
        }
        bars.push(bar);
    }
    Ok(bars)
}

fn jobs(app: &App, intervals: &[Interval]) -> Result<Vec<Value>> {
    let mut newest = NewestRuns::new();
    let mut bars = Vec::new();
    for (interval, begun) in intervals.iter().zip(begun_runs(app, intervals)) {
        newest.extend(begun);
        bars.push(interval.with_count(newest.len()));
    }
    Ok(bars)
}

/// Counts the distinct keys of what the newest runs at the end of each interval had read and written by then.
fn distinct(app: &App, intervals: &[Interval], key: fn(&Version) -> (&str, &str)) -> Result<Vec<Value>> {
    let mut newest: BTreeMap<(Name, Name), Vec<Version>> = BTreeMap::new();
    let mut bars = Vec::new();
    for (interval, begun) in intervals.iter().zip(begun_runs(app, intervals)) {
        for (job, run) in begun {
            newest.insert(job, versions_of(app, run)?);
        }
        let known = newest.values().flatten().filter(|version| version.recorded < interval.end);
        let keys: BTreeSet<(&str, &str)> = known.map(key).collect();
        bars.push(interval.with_count(keys.len()));
    }
    Ok(bars)
}

/// For each interval, the newest run of each job that began in it. The first one also has those that began earlier.
fn begun_runs(app: &App, intervals: &[Interval]) -> Vec<NewestRuns> {
    let mut begun = vec![NewestRuns::new(); intervals.len()];
    app.records().for_each(Kind::Run, |run| {
        let place = intervals.partition_point(|interval| interval.end <= run.commit_time);
        if let Some((runs, job)) = begun.get_mut(place).zip(run.project.zip(run.name)) {
            runs.insert(job, run.id);
        }
    });
    begun
}

fn versions_of(app: &App, run: Hash) -> Result<Vec<Version>> {
    let Some(run) = job_run(app, run)? else { return Ok(Vec::new()) };
    let version = |id: &Hash| {
        let (namespace, name) = dataset_name(app, id)?;
        let recorded = app.records().node(*id)?.commit_time;
        Some(Version { recorded, namespace, name })
    };
    Ok(run.inputs.union(&run.outputs).filter_map(version).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of intervals, the start of the first one, and the end of the last one.
    fn extent(period: &str, timezone: &str, now: &str) -> Result<String> {
        let wanted = ChartQuery { period: period.to_owned(), timezone: Some(timezone.to_owned()) };
        let all = intervals(&wanted, now.parse().expect("a time"))?;
        Ok(format!("{} {} {}", all.len(), all[0].start, all[all.len() - 1].end))
    }

    #[test]
    fn a_chart_that_may_lack_events_is_refused() {
        assert!(bars_of(&PeriodEvents { events: Vec::new(), evicted: None }, &[]).is_ok());
        assert!(bars_of(&PeriodEvents { events: Vec::new(), evicted: Some(TimestampUs(0)) }, &[]).is_err());
    }

    #[test]
    fn a_chart_ends_with_the_current_hour_or_day() {
        let hours = extent("day", "+05:45", "2026-03-10T20:30:00Z").expect("intervals");
        assert_eq!(hours, "24 2026-03-09T21:00:00.000000Z 2026-03-10T21:00:00.000000Z");
        for now in ["2026-03-10T18:15:00Z", "2026-03-11T18:14:59Z"] {
            let days = extent("WEEK", "+05:45", now).expect("intervals");
            assert_eq!(days, "7 2026-03-04T18:15:00.000000Z 2026-03-11T18:15:00.000000Z");
        }
        assert!(extent("WEEK", "Atlantis", "2026-03-10T20:30:00Z").is_err());
        assert!(extent("YEAR", "+00:00", "2026-03-10T20:30:00Z").is_err());
    }
}
