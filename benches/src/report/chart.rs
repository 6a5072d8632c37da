//! All ratios to peers in one picture.

use super::{Bound, Goal, Part, figure};
use crate::load::Spread;

/// Positions and sizes, in pixels.
const WIDTH: f64 = 860.0;
const PLOT_LEFT: f64 = 520.0;
const PLOT_WIDTH: f64 = 320.0;
const TOP: f64 = 100.0;
const ROW_HEIGHT: f64 = 18.0;
/// The axis has those of these that lie within it.
const TICKS: [f64; 10] = [0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 100.0, 1_000.0];

/// The picture has its own background, so it is also legible on a page whose theme is not that of the system.
const STYLE: &str = "<style>
svg{font:12px sans-serif;color:#1f2328} text,circle{fill:currentColor} path{stroke:currentColor}
.paper{fill:#fff} .stripe{fill:#888;opacity:.1} .ahead{color:#0969da} .behind{color:#bc4c00} .neither{color:#656d76}
@media (prefers-color-scheme:dark){
svg{color:#e6edf3} .paper{fill:#0d1117} .ahead{color:#58a6ff} .behind{color:#f0883e} .neither{color:#9198a1}}
</style>";

/// The chart, SVG. `workloads` is as for [`render`](super::render).
pub fn chart(workloads: &[(String, Option<&Part>)]) -> String {
    let goals = workloads.iter().filter_map(|(_, part)| *part).flat_map(|part| &part.section.goals);
    let mut rows: Vec<(String, Spread)> =
        goals.filter(|goal| goal.peer().is_some()).map(|goal| (label(goal), advantage(goal))).collect();
    rows.sort_by(|(_, left), (_, right)| right.median.total_cmp(&left.median));
    // A run with a figure of zero has no place on the axis. Its line ends at the edge.
    let ends =
        rows.iter().flat_map(|(_, ratio)| [ratio.min, ratio.median, ratio.max]).filter(|end| end.is_normal());
    let Spread { min: least, max: most, .. } = Spread::of(ends.chain([0.3, 3.0]));
    let place = |ratio: f64| PLOT_LEFT + PLOT_WIDTH * (ratio.clamp(least, most) / least).log(most / least);
    let bottom = TOP + ROW_HEIGHT * rows.len() as f64;
    let height = bottom + 26.0;
    let mut lines = vec![
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}">"#
        ),
        STYLE.to_owned(),
        format!(r#"<rect class="paper" width="{WIDTH}" height="{height}"/>"#),
        text(
            10.0,
            20.0,
            "start",
            "How many times as good as its peer Lineate is. Dots are medians, and lines are ranges.",
        ),
        text(
            10.0,
            38.0,
            "start",
            "Grey: the range includes 1. No line: no range. †: the client limits it. The scale is logarithmic.",
        ),
        text(
            10.0,
            56.0,
            "start",
            "Unless noted, Lineate has loaded its rows before a training set or a query.",
        ),
        text(place(1.0) - 8.0, TOP - 26.0, "end", "← the peer is better"),
        text(place(1.0) + 8.0, TOP - 26.0, "start", "Lineate is better →"),
        format!(r#"<path d="M{:.1} {TOP}V{bottom}"/>"#, place(1.0)),
    ];
    for tick in TICKS.into_iter().filter(|tick| (least..=most).contains(tick)) {
        lines.push(format!(r#"<path d="M{:.1} {TOP}V{bottom}" opacity=".2"/>"#, place(tick)));
        lines.extend([TOP - 6.0, bottom + 16.0].map(|y| text(place(tick), y, "middle", &format!("{tick}x"))));
    }
    for (index, (label, ratio)) in rows.iter().enumerate() {
        let top = TOP + ROW_HEIGHT * index as f64;
        let y = top + ROW_HEIGHT / 2.0;
        if index.is_multiple_of(2) {
            lines.push(format!(r#"<rect class="stripe" y="{top}" width="{WIDTH}" height="{ROW_HEIGHT}"/>"#));
        }
        let class = match (ratio.min > 1.0, ratio.max < 1.0) {
            (true, _) => "ahead",
            (_, true) => "behind",
            _ => "neither",
        };
        let [left, middle, right] = [ratio.min, ratio.median, ratio.max].map(place);
        lines.extend([
            text(10.0, y + 4.0, "start", label),
            format!(r#"<g class="{class}">"#),
            text(PLOT_LEFT - 10.0, y + 4.0, "end", &format!("{}x", figure(ratio.median))),
            format!(r#"<path d="M{left:.1} {y}H{right:.1}" stroke-width="2"/>"#),
            format!(r#"<circle cx="{middle:.1}" cy="{y}" r="3.5"/></g>"#),
        ]);
    }
    lines.join("\n") + "\n</svg>\n"
}

/// The ratio, or its inverse if less is better.
fn advantage(goal: &Goal) -> Spread {
    match goal.bound {
        Bound::AtLeast(_) | Bound::MoreIsBetter => goal.measured,
        Bound::AtMost(_) | Bound::LessIsBetter => goal.measured.dividing(1.0),
    }
}

/// What was measured, without the words that say which way the ratio goes.
fn label(goal: &Goal) -> String {
    let short =
        goal.what.replace(", the fastest peer", "").replace(" sorts them", " sorting").replace('`', "");
    short.replace(": times as fast as ", " vs ").replace(", times ", " vs ")
}

fn text(x: f64, y: f64, anchor: &str, words: &str) -> String {
    let words = words.replace('&', "&amp;").replace('<', "&lt;");
    format!(r#"<text x="{x:.1}" y="{y}" text-anchor="{anchor}">{words}</text>"#)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_latency_is_a_loss() {
        let goal = Goal::at_most(1.0, "x", "`HMGET`: p99, times Redis", Spread::of([2.0, 4.0, 8.0]));
        assert_eq!(advantage(&goal), Spread::of([0.125, 0.25, 0.5]));
        assert_eq!(label(&goal), "HMGET: p99 vs Redis");
    }
}
