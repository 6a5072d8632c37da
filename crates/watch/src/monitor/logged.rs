//! Tells the writer of predictions what a monitor would find later: that their model is served other definitions than it was trained on.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use arrow::array::{AsArray, RecordBatch};
use lineate_node::{Node, PredictionLog};
use lineate_state::catalog::Reviewer;
use lineate_types::{Name, ViewDefinition, ViewId};

use super::{definitions::Definitions, services_of, training_sets};
use crate::{Result, blocking, models};

/// How many pairs of a model and a service are compared for one batch.
const PAIRS: usize = 16;
/// How many comparisons are remembered.
const REMEMBERED: usize = 1024;

/// A version of a log, and the titles of a model and a service in it.
type Pair = (ViewId, String, String);

/// The warning for each pair that was compared, if it has one. Versions never change, so it stays true. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Redefinitions(Arc<Mutex<BTreeMap<Pair, Option<String>>>>);

impl Redefinitions {
    /// The warnings for rows in their stored columns. There are none unless the view is a log of predictions.
    pub(crate) async fn in_rows(
        &self,
        node: &Node,
        view: &ViewDefinition,
        rows: &RecordBatch,
    ) -> Result<Vec<String>> {
        let mut warnings = Vec::new();
        for pair in PredictionLog::of(view).and_then(|_| pairs(view, rows)).unwrap_or_default() {
            let known = self.lock().get(&pair).cloned();
            warnings.extend(match known {
                Some(warning) => warning,
                None => {
                    let (redefinitions, node) = (self.clone(), node.clone());
                    blocking(move || Ok(redefinitions.compare(&node, pair))).await?
                }
            });
        }
        Ok(warnings)
    }

    /// A model or a service that does not exist yet is not remembered. Blocks.
    fn compare(&self, node: &Node, pair: Pair) -> Option<String> {
        let (catalog, (view, model, service)) = (node.catalog(), &pair);
        let view = catalog.view_by_id(*view)?;
        let title = model.strip_prefix(&format!("{}/", view.project)).unwrap_or(model);
        let name = Name::new(title.split_once('@')?.0).ok()?;
        let trained = {
            let meta = node.meta().read();
            let model = meta
                .model_versions(&view.project, &name)
                .iter()
                .find(|model| models::title(model) == title)?;
            services_of(&meta, &training_sets(&meta, model))
        };
        let (served, _) = PredictionLog::of(view)?.service(&catalog, service)?;
        let engine = node.definitions().expression_engine();
        let mut definitions =
            Definitions::new(Reviewer { catalog: &catalog, engine: &engine }, &trained, &[]);
        let warning = definitions.changed_in(served).map(|(trained, columns)| {
            format!(
                "{}/{title} was trained on {}/{trained}, but gets another definition of {columns} from {}/{served}",
                view.project, trained.project, served.project
            )
        });
        let mut known = self.lock();
        if known.len() >= REMEMBERED {
            known.clear();
        }
        known.insert(pair, warning.clone());
        warning
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Pair, Option<String>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The first few distinct pairs in rows of a log.
fn pairs(view: &ViewDefinition, rows: &RecordBatch) -> Option<Vec<Pair>> {
    let column =
        |name: &str| rows.column_by_name(view.feature(name)?.1.column.as_str())?.as_string_opt::<i32>();
    let (titles, mut distinct) = (column("model")?.iter().zip(column("service")?), BTreeSet::new());
    let new = titles.filter_map(|(model, service)| model.zip(service)).filter(|pair| distinct.insert(*pair));
    Some(new.take(PAIRS).map(|(model, service)| (view.id, model.to_owned(), service.to_owned())).collect())
}
