//! The plot and the table of a day.

use std::{ops::Range, time::Duration};

use super::{
    CACHE_BYTES_PER_KEY, EVENTS_PER_KEY, Played,
    traffic::{LOOKUPS_PER_PUSH, Timed, Times},
};
use crate::{
    data::accounts::{LOOKED_UP, PUSHED_ROWS, Step},
    load::{Latency, Spread},
    report::{Goal, Section, Table, figure, ratio, whole},
    workload::Bench,
};

/// The goal for the p99 around a load of all keys, in times the quiet one.
const MOST_TIMES_QUIET: f64 = 5.0;
/// Columns of the plot.
const WIDTH: u32 = 100;
/// Its lines, in milliseconds.
const LEVELS_MS: [u64; 9] = [10_000, 3_000, 1_000, 300, 100, 30, 10, 3, 1];

pub(super) const fn name(step: Step) -> &'static str {
    match step {
        Step::Morning => "morning",
        Step::Snapshot => "snapshot of all keys",
        Step::WrongLoad => "load of a wrong file",
        Step::Withdrawal => "withdrawal of that load",
        Step::Erasure => "erasure of one key",
        Step::Apply => "apply of a view and a service",
        Step::Restart => "restart of one node after the other",
    }
}

pub(super) fn section(
    bench: &Bench,
    nodes: u16,
    played: &[Played],
    times: &Times,
    in_memory: u64,
) -> Section {
    let (keys, per_second, quiet) = bench.scale.day;
    let evening = played.last().map_or(quiet, |last| last.ended + quiet);
    let end = evening + quiet;
    let quiet_ms = quiet_p99_ms(&times.lookups, played.iter().map(|step| step.ended).chain([evening]), quiet);
    let periods = periods(played, evening..end);
    let (title, servers) = match nodes {
        1 => ("A production day on one node", "One node serves".to_owned()),
        _ => ("A production day", format!("Each of {nodes} nodes serves")),
    };
    let goals = periods.iter().filter(|period| period.has_goal).map(|period| {
        let p99_ms = within(&times.lookups, period.span.clone()).quantile_ms(0.99);
        let what = format!("{}: p99 of lookups, times the quiet one", period.name);
        Goal::at_most(MOST_TIMES_QUIET, "x", what, Spread::of([p99_ms / quiet_ms]))
    });
    let refused = Spread::of([times.refused.len() as f64]);
    Section {
        title: title.into(),
        goals: goals.chain([Goal::at_most(0.0, "", "lookups that were refused for an overload", refused)]).collect(),
        paragraphs: vec![
            format!(
                "{servers} {} accounts with 11 features, and windows of {} purchases by account, by merchant and by 20 countries, with a \
                 cache of {} MB. A client sends {} lookups a second. Each has the keys of {LOOKED_UP} random purchases, so keys are chosen as \
                 often as they have events; but its first account was just pushed, or is the erased one. Another client pushes \
                 {PUSHED_ROWS} rows of accounts {} times a second. Latency counts from the time when a request was due. Every stored value \
                 and every count is compared with an oracle, and the workload fails if one is wrong or a request fails. Lookups that \
                 an overloaded server refuses are counted, and have no latency. This is one run.",
                whole(keys),
                whole(keys * EVENTS_PER_KEY),
                figure((keys * CACHE_BYTES_PER_KEY) as f64 / 1e6),
                figure(per_second),
                figure(per_second / f64::from(LOOKUPS_PER_PUSH)),
            ),
            format!(
                "The morning begins right after a first load of all keys. The *quiet* p99 is {} ms: the lowest of the evening and of the \
                 {} s after each step, with the same lookups and pushes.",
                figure(quiet_ms),
                figure(quiet.as_secs_f64()),
            ),
            "Lookups over time: `#` is the median, and `|` reaches up to the slowest. Below are the first letters of the steps.".into(),
            format!("```text\n{}```", plot(&times.lookups, played, end)),
        ],
        tables: vec![table(&periods, times, quiet_ms)],
        notes: vec![format!(
            "All {} answers were right. In the end, a node had at most {} keys in memory.",
            whole(times.lookups.len() as u64),
            whole(in_memory)
        )],
        ..Section::default()
    }
}

/// A row of the table.
struct Period {
    name: String,
    span: Range<Duration>,
    /// The time until its step was acknowledged.
    took: Option<Duration>,
    has_goal: bool,
}

fn periods(played: &[Played], evening: Range<Duration>) -> Vec<Period> {
    let plain = |name: &str, span: Range<Duration>| Period {
        name: name.to_owned(),
        span,
        took: None,
        has_goal: false,
    };
    let morning = Duration::ZERO..played.first().map_or(evening.start, |first| first.began);
    let mut periods = vec![Period { has_goal: true, ..plain(name(Step::Morning), morning) }];
    let ends = played.iter().skip(1).map(|next| next.began).chain([evening.start]);
    for (&Played { step, began, ended }, end) in played.iter().zip(ends) {
        let has_goal = matches!(step, Step::Snapshot);
        periods.push(Period { took: Some(ended - began), has_goal, ..plain(name(step), began..end) });
        if has_goal {
            periods.push(plain("- of it during the load", began..ended));
            periods.push(plain("- of it after its acknowledgement", ended..end));
        }
    }
    periods.push(plain("evening", evening));
    periods
}

/// The lowest p99 among some pauses. In any one of them, background work may still run, which would flatter the ratios.
fn quiet_p99_ms(lookups: &[Timed], starts: impl Iterator<Item = Duration>, length: Duration) -> f64 {
    let pauses = starts.map(|start| within(lookups, start..start + length));
    Spread::of(pauses.filter(|pause| pause.count() > 0).map(|pause| pause.quantile_ms(0.99))).min
}

fn table(periods: &[Period], times: &Times, quiet_ms: f64) -> Table {
    let columns = [
        "step",
        "took s",
        "lookups",
        "refused",
        "p50 ms",
        "p99 ms",
        "times quiet",
        "slowest ms",
        "slowest push ms",
    ];
    let mut table = Table::new("From the beginning of each step to that of the next", &columns);
    for Period { name, span, took, .. } in periods {
        let (lookups, pushes) = (within(&times.lookups, span.clone()), within(&times.pushes, span.clone()));
        table.row([
            name.clone(),
            took.map_or_else(|| "-".to_owned(), |took| figure(took.as_secs_f64())),
            whole(lookups.count()),
            whole(within(&times.refused, span.clone()).count()),
            figure(lookups.quantile_ms(0.5)),
            figure(lookups.quantile_ms(0.99)),
            ratio(lookups.quantile_ms(0.99), quiet_ms),
            figure(lookups.quantile_ms(1.0)),
            figure(pushes.quantile_ms(1.0)),
        ]);
    }
    table
}

/// Latency over time, on a logarithmic scale. The lowest line also has all that is faster.
fn plot(requests: &[Timed], played: &[Played], end: Duration) -> String {
    let spans = || (0..WIDTH).map(|column| end * column / WIDTH..end * (column + 1) / WIDTH);
    let line_of =
        |ms: f64| LEVELS_MS.iter().take_while(|level| ms < **level as f64).count().min(LEVELS_MS.len() - 1);
    let lines = |latency: Latency| {
        (latency.count() > 0).then(|| (line_of(latency.quantile_ms(1.0)), line_of(latency.quantile_ms(0.5))))
    };
    let columns: Vec<_> = spans().map(|span| lines(within(requests, span))).collect();
    let mut text = String::new();
    for (line, level) in LEVELS_MS.into_iter().enumerate() {
        let mark = |column: &Option<(usize, usize)>| match *column {
            Some((_, median)) if line == median => '#',
            Some((slowest, median)) if (slowest..median).contains(&line) => '|',
            _ => ' ',
        };
        text += format!("{:>6} ms {}", whole(level), columns.iter().map(mark).collect::<String>()).trim_end();
        text.push('\n');
    }
    let letter = |span: Range<Duration>| {
        let step = played.iter().rfind(|played| played.began < span.end && span.start <= played.ended);
        step.and_then(|played| name(played.step).chars().next()).unwrap_or('-')
    };
    text + &format!(
        "{:>9} {} {} s\n",
        "0 s",
        spans().map(letter).collect::<String>(),
        figure(end.as_secs_f64())
    )
}

/// The latencies of the requests that were due in a span of time.
fn within(requests: &[Timed], span: Range<Duration>) -> Latency {
    let mut latency = Latency::default();
    requests.iter().filter(|(due, _)| span.contains(due)).for_each(|(_, took)| latency.record(*took));
    latency
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_snapshot_is_split_and_the_calmest_pause_is_the_quiet_one() {
        let (second, ms) = (Duration::from_secs, Duration::from_millis);
        let played = [Played { step: Step::Snapshot, began: second(2), ended: second(3) }];
        let periods = periods(&played, second(5)..second(7));
        let spans: Vec<_> =
            periods.iter().map(|one| one.span.start.as_secs()..one.span.end.as_secs()).collect();
        assert_eq!(spans, [0..2, 2..5, 2..3, 3..5, 5..7]);
        let lookups = [(second(3), ms(90)), (second(6), ms(4))];
        let quiet_ms = quiet_p99_ms(&lookups, [3, 5, 7].into_iter().map(second), second(2));
        assert!((quiet_ms - 4.0).abs() < 0.1, "{quiet_ms}");
    }

    #[test]
    fn the_plot_shows_a_pause_above_its_step() {
        let (second, ms) = (Duration::from_secs, Duration::from_millis);
        let requests = [(second(0), ms(0)), (second(2), ms(4)), (second(2), ms(5)), (second(2), ms(200))];
        let played = [Played { step: Step::Erasure, began: second(2), ended: ms(2_500) }];
        let plot = plot(&requests, &played, second(100));
        let lines: Vec<&str> = plot.lines().skip(3).map(|line| line.get(..14).unwrap_or(line)).collect();
        let expected = [
            "   300 ms",
            "   100 ms   |",
            "    30 ms   |",
            "    10 ms   |",
            "     3 ms   #",
            "     1 ms #",
            "      0 s --e-",
        ];
        assert_eq!(lines, expected);
    }
}
