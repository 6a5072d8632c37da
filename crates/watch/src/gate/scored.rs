//! The labels and outputs of an evaluation, as a whole and in slices.

use std::collections::BTreeMap;

use arrow::array::ArrayRef;
use lineate_node::Node;
use lineate_state::{
    catalog::watches::{Gate, Metric},
    meta::DatasetState,
};
use lineate_statistics::{
    Kind, Values,
    metrics::{Measured, Pair},
};

use super::{
    groups::Groups,
    test_rows::{TestRows, position_of},
};
use crate::{
    LEAST_ROWS, Result, invalid,
    pairs::{Classes, Scorer},
    unreadable,
};

/// The name of the slice with all rows.
pub(super) const ALL_ROWS: &str = "(all rows)";
/// A column with at most so many numbers has a slice for each. Others have deciles.
const FEW_NUMBERS: usize = 10;

/// The rows that have a label.
pub(super) struct Scored {
    pairs: Vec<Pair>,
    scorer: Scorer,
    /// The positions of the pairs of each slice that is large enough.
    slices: BTreeMap<String, Vec<u32>>,
    groups: Option<Groups>,
}

/// The slices of one column.
struct Slicing {
    names: Vec<String>,
    of_rows: Vec<u32>,
}

impl Scored {
    /// Reads a training set whose last column of labels has the outputs. Single columns and pairs make the slices. Blocks.
    ///
    /// If the outputs are for another set with the same labels, `of_gate` has the gate's own rows. These make the slices, which would
    /// otherwise vanish in a set whose features are missing.
    pub(super) fn read(
        node: &Node,
        outputs: &DatasetState,
        of_gate: Option<&TestRows>,
        gate: &Gate,
    ) -> Result<Self> {
        let rows = TestRows::new(node, outputs, None)?;
        if of_gate.is_some_and(|tested| tested.count() != rows.count()) {
            return Err(invalid(
                "a version was evaluated on other rows than the test set has now; evaluate it again",
            ));
        }
        let (mut scored, is_labelled) = Self::of_stored(&rows, &gate.label, gate.group.as_deref())?;
        let mut columns = Vec::new();
        for name in &gate.slices {
            let sliced = of_gate.filter(|tested| position_of(&tested.set, name).is_ok()).unwrap_or(&rows);
            let mut of_column = Slicing::of(name, &sliced.column(position_of(&sliced.set, name)?)?)?;
            let mut marks = is_labelled.iter();
            of_column.of_rows.retain(|_| marks.next() == Some(&true));
            columns.push(of_column);
        }
        for (place, first) in columns.iter().enumerate() {
            scored.add_slices(first, None);
            columns.iter().skip(place + 1).for_each(|second| scored.add_slices(first, Some(second)));
        }
        Ok(scored)
    }

    /// Like [`Self::of`], for rows whose last column of labels has the outputs.
    pub(super) fn of_stored(rows: &TestRows, label: &str, group: Option<&str>) -> Result<(Self, Vec<bool>)> {
        let last = (rows.set.draft.spine.columns as usize).saturating_sub(1);
        Self::of(rows, label, group, &rows.column(last)?)
    }

    /// Pairs the labels of some rows with outputs, without slices. Also returns which rows have a label. Blocks.
    pub(super) fn of(
        rows: &TestRows,
        label: &str,
        group: Option<&str>,
        output_parts: &[ArrayRef],
    ) -> Result<(Self, Vec<bool>)> {
        let mut classes = Classes::default();
        let mut read = |what, parts: &[ArrayRef]| -> Result<Vec<Option<f64>>> {
            Ok(parts.iter().map(|part| classes.read(what, part)).collect::<Result<Vec<_>>>()?.concat())
        };
        let labels = read("labels", &rows.column(position_of(&rows.set, label)?)?)?;
        let outputs = read("outputs", output_parts)?;
        if let Some(row) =
            labels.iter().zip(&outputs).position(|(label, output)| label.is_some() && output.is_none())
        {
            return Err(invalid(format!(
                "output {} is null, NaN or infinite; each row with a label needs one",
                row + 1
            )));
        }
        let pairs: Vec<Pair> =
            labels.iter().zip(outputs).filter_map(|(label, output)| label.zip(output)).collect();
        let is_labelled: Vec<bool> = labels.iter().map(Option::is_some).collect();
        let groups = group.map(|name| Groups::read(rows, name, &is_labelled)).transpose()?;
        let scorer = classes.scorer(&pairs).for_outputs(output_parts);
        Ok((Self { scorer, pairs, slices: BTreeMap::new(), groups }, is_labelled))
    }

    fn add_slices(&mut self, first: &Slicing, second: Option<&Slicing>) {
        let mut found: BTreeMap<(u32, Option<u32>), Vec<u32>> = BTreeMap::new();
        for (row, slice) in first.of_rows.iter().enumerate() {
            found
                .entry((*slice, second.and_then(|second| second.of_rows.get(row)).copied()))
                .or_default()
                .push(row as u32);
        }
        for ((own, other), rows) in found.into_iter().filter(|(_, rows)| rows.len() as u64 >= LEAST_ROWS) {
            let names = [(first, own)].into_iter().chain(second.zip(other));
            let names: Vec<&str> = names
                .filter_map(|(slicing, slice)| Some(slicing.names.get(slice as usize)?.as_str()))
                .collect();
            self.slices.insert(names.join(" and "), rows);
        }
    }

    pub(super) fn rows(&self) -> u64 {
        self.pairs.len() as u64
    }

    /// [`ALL_ROWS`], and then the names of the others.
    pub(super) fn slices(&self) -> impl Iterator<Item = &str> {
        [ALL_ROWS].into_iter().chain(self.slices.keys().map(String::as_str))
    }

    /// The number of groups, if the rows have any.
    pub(super) fn groups(&self) -> Option<u64> {
        self.groups.as_ref().map(Groups::count)
    }

    /// Whether a slice consists of whole groups, but too few to judge their rankings.
    pub(super) fn has_few_groups(&self, slice: &str) -> bool {
        self.groups.as_ref().zip(self.slices.get(slice)).is_some_and(|(groups, rows)| {
            let mut sorted = rows.clone();
            groups.whole(&mut sorted).is_some_and(|whole| (whole.len() as u64) < LEAST_ROWS)
        })
    }

    pub(super) fn measure(&self, metric: Metric, slice: &str) -> Measured {
        let rows = self.slices.get(slice);
        if rows.is_none() && slice != ALL_ROWS {
            return Err("the current version was evaluated on other rows; evaluate it again");
        }
        match (self.groups.as_ref().filter(|_| metric.needs_groups()), rows) {
            (None, None) => self.scorer.measure(metric, &self.pairs),
            (None, Some(rows)) => self.scorer.measure(metric, &self.pairs_at(rows)),
            (Some(groups), _) => {
                let mut sorted: Vec<u32> =
                    rows.cloned().unwrap_or_else(|| (0..self.pairs.len() as u32).collect());
                let whole = groups.whole(&mut sorted).ok_or("the slice has only some rows of a group")?;
                self.scorer.measure_groups(metric, whole.into_iter().map(|rows| self.pairs_at(rows)))
            }
        }
    }

    fn pairs_at(&self, rows: &[u32]) -> Vec<Pair> {
        rows.iter().filter_map(|row| self.pairs.get(*row as usize)).copied().collect()
    }
}

impl Slicing {
    /// Each text is a slice, and so are the missing values.
    fn of(name: &str, parts: &[ArrayRef]) -> Result<Self> {
        let kind = parts.first().map_or(Kind::Null, |part| Kind::of(part.data_type()));
        let mut slicing = Self { names: vec![format!("{name} is missing")], of_rows: Vec::new() };
        if kind == Kind::Nested {
            return Err(invalid(format!("`{name}` has lists, maps or structs, which make no slices")));
        }
        if !kind.is_ordered() {
            let mut known: BTreeMap<Vec<u8>, u32> = BTreeMap::new();
            for part in parts {
                let added = kind.texts(part, |text| {
                    let slice = text.map(|text| {
                        *known.entry(text.to_vec()).or_insert_with(|| {
                            slicing.names.push(format!("{name} = {}", kind.shown_text(text)));
                            slicing.names.len() as u32 - 1
                        })
                    });
                    slicing.of_rows.push(slice.unwrap_or(0));
                });
                added.map_err(unreadable)?;
            }
            return Ok(slicing);
        }
        let mut values = Values::new(kind);
        parts.iter().try_for_each(|part| values.add(part)).map_err(unreadable)?;
        let profile = values.finish();
        let used: Vec<usize> = profile
            .counts
            .bins
            .iter()
            .enumerate()
            .filter(|(_, rows)| **rows > 0)
            .map(|(bin, _)| bin)
            .collect();
        let (of_bins, labels) = match used.len() <= FEW_NUMBERS {
            true => (
                (0..profile.counts.bins.len()).collect(),
                profile.bins.described().into_iter().map(|bin| bin.label).collect(),
            ),
            false => profile.bins.deciles(),
        };
        let named = |label: &String| {
            if label.contains('x') { label.replacen('x', name, 1) } else { format!("{name} = {label}") }
        };
        slicing.names.extend(labels.iter().map(named));
        for part in parts {
            let slice = |bin: Option<usize>| {
                bin.and_then(|bin| of_bins.get(bin)).map_or(0, |slice| *slice as u32 + 1)
            };
            profile.bins.visit(part, |bin| slicing.of_rows.push(slice(bin))).map_err(unreadable)?;
        }
        Ok(slicing)
    }
}
