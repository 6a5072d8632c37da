//! The training set and a window in the same few bins, for a chart.

use super::{Reference, Tally, rare, shares};
use crate::{Kind, bins::Shape};

/// The most values that get a bar of their own.
const NAMED: usize = 12;

/// Some values, and how many rows have them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bar {
    /// Such as `7 < x <= 9`. It can be the value of a row.
    pub label: String,
    /// The rows of the training set.
    pub trained: u64,
    /// The rows of the window.
    pub served: u64,
}

impl Reference {
    /// Returns bars that count each row once. Empty ones are left out.
    pub fn bars(&self, tally: &Tally) -> Vec<Bar> {
        let (places, labels) = match &self.bins.shape {
            Shape::Whole => (vec![0], vec!["(present)".to_owned()]),
            Shape::Ranges { edges, .. } if edges.len() <= NAMED => {
                self.bins.described().into_iter().map(|bin| bin.label).enumerate().unzip()
            }
            Shape::Ranges { edges, .. } => ranges(self.bins.kind, edges),
            Shape::Values { values, .. } => self.texts(values, tally),
        };
        let mut bars: Vec<Bar> =
            labels.into_iter().map(|label| Bar { label, trained: 0, served: 0 }).collect();
        for (place, (trained, served)) in
            places.into_iter().zip(self.counts.bins.iter().zip(&tally.counts.bins))
        {
            if let Some(bar) = bars.get_mut::<usize>(place) {
                bar.trained += trained;
                bar.served += served;
            }
        }
        bars.push(Bar {
            label: "(missing)".to_owned(),
            trained: self.counts.missing,
            served: tally.counts.missing,
        });
        bars.retain(|bar| bar.trained + bar.served > 0);
        bars
    }

    /// The bar of each bin, and the label of each bar. The texts whose shares have changed most get their own.
    fn texts(&self, values: &[Box<[u8]>], tally: &Tally) -> (Vec<usize>, Vec<String>) {
        let kind = self.bins.kind;
        // A difference of roots ranks a lost rare value above the noise of a frequent one.
        let changes =
            shares(&self.counts).zip(shares(&tally.counts)).map(|(p, q)| (p.sqrt() - q.sqrt()).abs());
        let mut changed: Vec<_> = changes.zip(values.iter().enumerate()).collect();
        changed.sort_by(|(left, _), (right, _)| right.total_cmp(left));
        let mut named: Vec<(usize, String)> =
            changed.into_iter().take(NAMED).map(|(_, (bin, text))| (bin, kind.shown_text(text))).collect();
        named.sort_unstable();
        named.extend(tally.unlisted.text().map(|text| match rare::group_of(&self.bins, text) {
            Some(group) => (group, format!("{} (and some rare values)", kind.shown_text(text))),
            None => (values.len(), format!("{} (and any other new values)", kind.shown_text(text))),
        }));
        let place = |bin: usize| named.iter().position(|(own, _)| *own == bin).unwrap_or(named.len());
        let places = (0..self.counts.bins.len()).map(place).collect();
        (places, named.into_iter().map(|(_, label)| label).chain(["(all others)".to_owned()]).collect())
    }
}

/// The bar of each bin, and the label of each bar: ten steps from edge to edge, and the values beyond the extremes.
fn ranges(kind: Kind, edges: &[i64]) -> (Vec<usize>, Vec<String>) {
    let shown = |edge: &i64| match kind {
        Kind::Float => {
            let short: f64 = format!("{:.5e}", kind.number(*edge)).parse().unwrap_or_default();
            format!("{short:?}")
        }
        _ => kind.shown(*edge),
    };
    let mut low = edges.first().map(shown).unwrap_or_default();
    let (mut places, mut labels) = (vec![0, 1], vec![format!("x < {low}")]);
    let above_least = edges.get(1..).unwrap_or_default();
    for step in above_least.chunks(above_least.len().div_ceil(10).max(1)) {
        let high = step.last().map(shown).unwrap_or_default();
        let relation = if labels.len() == 1 { "<=" } else { "<" };
        places.extend(std::iter::repeat_n(labels.len(), 2 * step.len()));
        labels.push(format!("{low} {relation} x <= {high}"));
        low = high;
    }
    places.push(labels.len());
    labels.push(format!("x > {low}"));
    (places, labels)
}
