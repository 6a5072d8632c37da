//! Which parts of a split training set a model was trained on. The run of the model has them as a parameter.

use lineate_ledger::Record;
use lineate_node::Node;
use lineate_state::meta::{DatasetState, ModelState};
use lineate_types::SPLIT_PARTS;

/// Some of `train`, `validation` and `test`. The default has none, and stands for all rows of a training set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Parts([bool; SPLIT_PARTS.len()]);

impl Parts {
    /// The parts that the run of a model names for a training set, as in `parts_of_dataset:shop/churn@v1` = `train, validation`.
    /// Any other text means all rows, and so does an erased one. Blocks.
    pub fn trained_on(node: &Node, model: &ModelState, set: &DatasetState) -> Self {
        let parameter = format!("parts_of_dataset:{}/{}@v{}", set.draft.project, set.draft.name, set.version);
        let facts = {
            let meta = node.meta().read();
            match meta.ledger().record(&model.record) {
                Ok(Some(Record::Model(recorded))) => meta.run_facts(recorded.run).ok().flatten(),
                _ => None,
            }
        };
        let text =
            facts.and_then(|facts| node.texts().text(*facts.parameters.get(&parameter)?)).unwrap_or_default();
        let named: Vec<&str> = text.split(',').map(str::trim).collect();
        match set.draft.spine.split.is_some() && named.iter().all(|name| SPLIT_PARTS.contains(name)) {
            true => Self(SPLIT_PARTS.map(|part| named.contains(&part))),
            false => Self::default(),
        }
    }

    /// Their names, or `None` for all rows.
    pub fn names(self) -> Option<Vec<&'static str>> {
        (self != Self::default()).then(|| self.select(SPLIT_PARTS).collect())
    }

    /// How many rows they had when the set was made.
    pub fn rows(self, set: &DatasetState) -> u64 {
        match &set.draft.spine.split {
            Some(split) if self != Self::default() => self.select(split.rows).sum(),
            _ => set.draft.all_rows(),
        }
    }

    fn select<T>(self, of_each_part: [T; SPLIT_PARTS.len()]) -> impl Iterator<Item = T> {
        of_each_part.into_iter().zip(self.0).filter_map(|(value, is_chosen)| is_chosen.then_some(value))
    }
}
