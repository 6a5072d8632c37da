//! The plot and the table of a day.

use std::{ops::Range, time::Duration};

use super::{
    CACHE_BYTES_PER_KEY, NODES, Played,
    traffic::{LOOKUPS_PER_PUSH, Timed, Times},
};
use crate::{
    data::accounts::{LOOKED_UP, PUSHED_ROWS, Step},
    load::Latency,
    report::{Section, Table, figure, whole},
    workload::Bench,
};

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

pub(super) fn section(bench: &Bench, played: &[Played], times: &Times, in_memory: u64) -> Section {
    let (keys, per_second, quiet) = bench.scale.day;
    let end = played.last().map_or(quiet, |last| last.ended + quiet);
    Section {
        title: "A production day".into(),
        paragraphs: vec![
            format!(
                "{NODES} nodes serve {} keys with 11 features, each node with a cache of {} MB. A client sends {} lookups a second, of \
                 {LOOKED_UP} keys each. Most keys are among an active tenth. Another client pushes {PUSHED_ROWS} rows {} times a second. \
                 Latency counts from the time when a request was due. Every value is compared with an oracle, and the workload fails if \
                 one is wrong or a request fails. This is one run.",
                whole(keys),
                figure((keys * CACHE_BYTES_PER_KEY) as f64 / 1e6),
                figure(per_second),
                figure(per_second / f64::from(LOOKUPS_PER_PUSH)),
            ),
            "Lookups over time: `#` is the median, and `|` reaches up to the slowest. Below are the first letters of the steps.".into(),
            format!("```text\n{}```", plot(&times.lookups, played, end)),
        ],
        tables: vec![table(played, times)],
        notes: vec![format!(
            "All {} lookups were answered rightly. In the end, a node had at most {} keys in memory.",
            whole(times.lookups.len() as u64),
            whole(in_memory)
        )],
        ..Section::default()
    }
}

fn table(played: &[Played], times: &Times) -> Table {
    let columns = ["step", "took s", "lookups", "p50 ms", "p99 ms", "slowest ms", "slowest push ms"];
    let mut table = Table::new("From the beginning of each step to that of the next", &columns);
    let morning = Played { step: Step::Morning, began: Duration::ZERO, ended: Duration::ZERO };
    let ends = played.iter().map(|next| next.began).chain([Duration::MAX]);
    for (Played { step, began, ended }, end) in [&morning].into_iter().chain(played).zip(ends) {
        let (lookups, pushes) = (within(&times.lookups, *began..end), within(&times.pushes, *began..end));
        table.row([
            name(*step).to_owned(),
            figure((*ended - *began).as_secs_f64()),
            whole(lookups.count()),
            figure(lookups.quantile_ms(0.5)),
            figure(lookups.quantile_ms(0.99)),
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
