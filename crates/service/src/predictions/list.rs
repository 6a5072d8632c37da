//! Lists logged predictions a page at a time, the newest first.
//!
//! Every row but a tombstone is listed, even if its id is repeated, or it is held or withdrawn. Logs are sorted by id, so each page reads
//! a few columns of all their rows. Only the rows of the page stay in memory.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{AsArray, RecordBatch, UInt32Array},
    compute::take_record_batch,
};
use lineate_node::{
    Error as NodeError, ForeignKey, LogLayout, PredictionLog, ViewRows, WantedRows,
    api::{EntityKeys, Freshness},
    ranked_history_schema,
};
use lineate_proto::v1::erase_rows_request::EntityKey;
use lineate_segment::schema::{COMMIT_TIME_COLUMN, DELETED_COLUMN, ORDINAL_COLUMN};
use lineate_state::catalog::{Catalog, watches::holds_rows_of};
use lineate_types::{Name, TimestampUs, ViewDefinition, Withdrawals, limits};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::{
    RowPosition,
    cells::{self, cell},
    logs,
};
use crate::{
    App, Error, Result, blocking, erasure, lookup, reads::Action, views::key_rows::commit_positions,
};

const PAGE_ROWS: usize = 50;

/// Which predictions to list.
pub struct PredictionFilter {
    /// The project of the logs.
    pub project: Name,
    /// `name` or `name@vN`; empty for all models.
    pub model: String,
    /// An entity whose key the predictions must have.
    pub entity: Option<EntityKey>,
    /// The last row of the previous page.
    pub before: Option<RowPosition>,
}

/// One page of predictions.
pub struct PredictionPage {
    /// The newest first.
    pub predictions: Vec<ListedPrediction>,
    /// How many all pages have.
    pub total: u64,
    /// How many the previous pages have.
    pub newer: u64,
    /// How many predictions of the wanted models have no key of the wanted entity. They can still be about it.
    pub without_key: u64,
    /// The logs that were removed or replaced.
    pub not_searched: Vec<String>,
}

/// A row of a log, without its features.
pub struct ListedPrediction {
    /// Tells it from other rows with its id.
    pub position: RowPosition,
    /// Its id.
    pub id: String,
    /// The version of its model, `project/name@vN`.
    pub model: String,
    /// The time of its lookup.
    pub as_of: Option<TimestampUs>,
    /// The keys of its entities, by their names in the service.
    pub keys: Vec<(String, Value)>,
    /// What the model predicted.
    pub output: Value,
    /// Whether it went to the held rows of the log.
    pub is_held: bool,
    /// Whether a fill copied it from another view, such as that of the held rows.
    pub is_copy: bool,
    /// Whether it was withdrawn.
    pub is_withdrawn: bool,
}

/// A log, or the view with its held rows.
struct OpenLog {
    view: ViewDefinition,
    rows: ViewRows,
    foreign_keys: Vec<ForeignKey>,
}

/// The search of one request. Its methods block.
struct Listing {
    app: App,
    filter: PredictionFilter,
    keys: Option<EntityKeys>,
    /// Whether a row had any key of the wanted entity.
    has_seen_entity: bool,
    cancelled: CancellationToken,
    page: PredictionPage,
}

/// The entities whose keys the logs of a project can have, as `project/name`. Its own come first: any service whose columns fit a log adds
/// its entities, even if no row is from that service.
pub fn entities(app: &App, project: &Name) -> Vec<String> {
    let keys = logs(app, project).into_iter().flat_map(|log| foreign_keys(app, &log));
    let catalog = app.catalog();
    let services = catalog.every_service().filter(|service| service.project == *project);
    let shared: BTreeSet<(&Name, &Name)> = services
        .flat_map(|service| catalog.foreign_views(service))
        .map(|view| (&view.project, &view.entity))
        .collect();
    let sorted: BTreeSet<(bool, String)> = keys
        .filter(|key| app.may_use(&key.project) || shared.contains(&key.entity()))
        .map(|key| (key.project != *project, format!("{}/{}", key.project, key.entity)))
        .collect();
    sorted.into_iter().map(|(_, entity)| entity).collect()
}

/// Reads a page, and records that as a scan of each log.
///
/// # Errors
/// The caller lacks the role in the project, the model does not exist, no log has keys of the entity, or there are too many heavy requests.
pub async fn page(app: &App, filter: PredictionFilter) -> Result<PredictionPage> {
    app.check_project(&filter.project)?;
    let up_to = lookup::time(app, None, Freshness::default()).await?.read_point();
    let keys = filter.entity.as_ref().map(|sent| logged_keys(app, &filter.project, sent)).transpose()?;
    let permit = app.heavy_permit_for(Some(filter.project.clone()))?;
    let (catalog, mut views, mut opened) = (app.catalog(), Vec::new(), Vec::new());
    for log in logs(app, &filter.project) {
        views.extend(catalog.held_versions(&log).pop().cloned());
        views.push(log);
    }
    let not_searched = not_searched(&catalog, &filter.project, &views);
    for view in views {
        app.record_scan_of_view(Action::Query, &view).await?;
        if let Some(keys) = &keys {
            app.note_read_of(Action::Lookup, &format!("view:{}/{view}", view.project), keys);
        }
        let opening = app.node().reads().open_rows(
            Arc::new(view.clone()),
            up_to,
            WantedRows::EVERYTHING,
            Arc::default(),
        );
        let rows = opening.await?;
        opened.push(OpenLog { foreign_keys: foreign_keys(app, &view), view, rows });
    }
    let cancelled = app.stop().child_token();
    // Ends the search if the caller disconnects.
    let _guard = cancelled.clone().drop_guard();
    let page = PredictionPage { predictions: Vec::new(), total: 0, newer: 0, without_key: 0, not_searched };
    let mut listing = Listing { app: app.clone(), filter, keys, has_seen_entity: false, cancelled, page };
    blocking(move || {
        let _permit = permit;
        for log in &opened {
            listing.add(log)?;
        }
        listing.finish()
    })
    .await
}

impl Listing {
    /// Counts the wanted rows of a log, and merges the newest ones into the page.
    fn add(&mut self, log: &OpenLog) -> Result<()> {
        let columns = log.columns();
        let mut newest: BTreeMap<(TimestampUs, i64), RecordBatch> = BTreeMap::new();
        let all = log.rows.clone().without(Withdrawals::default());
        all.read(0..limits::BUCKETS, &columns, None, &mut |batch| {
            self.check_cancelled()?;
            let wanted = self.wanted(log, &batch)?;
            let mut candidates = Vec::new();
            for ((position, is_wanted), row) in commit_positions(&batch).zip(wanted).zip(0_u32..) {
                if !is_wanted {
                    continue;
                }
                self.page.total += 1;
                let is_newer = self.filter.before.as_ref().is_some_and(|last| {
                    (position, &log.view.name) >= ((last.committed, last.ordinal), &last.view)
                });
                match is_newer {
                    true => self.page.newer += 1,
                    false => candidates.push((position, row)),
                }
            }
            candidates.sort_unstable();
            for (position, row) in candidates.into_iter().rev().take(PAGE_ROWS) {
                newest.insert(position, take_record_batch(&batch, &UInt32Array::from(vec![row]))?);
                if newest.len() > PAGE_ROWS {
                    newest.pop_first();
                }
            }
            Ok(())
        })?;
        let withdrawn = self.withdrawn(log, newest.keys().copied().collect())?;
        let (catalog, fills) = (self.app.catalog(), self.fills(log));
        for ((committed, ordinal), row) in newest {
            let position = RowPosition { committed, ordinal, view: log.view.name.clone() };
            self.page.predictions.push(ListedPrediction {
                is_copy: fills.contains(&committed),
                is_withdrawn: withdrawn.contains(&(committed, ordinal)),
                ..log.prediction(&catalog, position, &row)
            });
        }
        self.page.predictions.sort_by(|one, other| other.position.cmp(&one.position));
        self.page.predictions.truncate(PAGE_ROWS);
        Ok(())
    }

    /// For each row, whether it is a prediction of the wanted model and entity. Counts those that have no key of the entity.
    fn wanted(&mut self, log: &OpenLog, batch: &RecordBatch) -> lineate_node::Result<Vec<bool>> {
        let mut wanted = vec![self.keys.is_none(); batch.num_rows()];
        let mut has_keys = wanted.clone();
        for ((project, entity), keys) in self.keys.iter().flatten() {
            for foreign in log.foreign_keys.iter().filter(|key| key.entity() == (project, entity)) {
                foreign.visit(batch, |row, found| {
                    if let Some((is_wanted, has_key)) = wanted.get_mut(row).zip(has_keys.get_mut(row)) {
                        *has_key = true;
                        *is_wanted |= keys.iter().any(|key| key.as_bytes() == found);
                    }
                })?;
            }
        }
        self.has_seen_entity |= has_keys.contains(&true);
        let deleted = batch.column(batch.schema_ref().index_of(DELETED_COLUMN)?).as_boolean();
        let model = self.filter.model.as_str();
        let is_of_model = |row: usize| {
            let title = cell(batch, LogLayout::MODEL, row);
            let version = title.as_str().and_then(|title| title.rsplit('/').next()).unwrap_or_default();
            version == model || version.split('@').next() == Some(model)
        };
        let counts = |row: usize| !deleted.value(row) && (model.is_empty() || is_of_model(row));
        for (row, (is_wanted, has_key)) in wanted.iter_mut().zip(has_keys).enumerate() {
            *is_wanted = *is_wanted && counts(row);
            self.page.without_key += u64::from(!has_key && counts(row));
        }
        Ok(wanted)
    }

    /// Those of some rows that are withdrawn.
    fn withdrawn(
        &self,
        log: &OpenLog,
        mut rows: BTreeSet<(TimestampUs, i64)>,
    ) -> Result<BTreeSet<(TimestampUs, i64)>> {
        if rows.is_empty() || !self.app.node().meta().read().has_withdrawn_rows() {
            return Ok(BTreeSet::new());
        }
        log.rows.read(0..limits::BUCKETS, &log.columns(), None, &mut |batch| {
            for position in commit_positions(&batch) {
                rows.remove(&position);
            }
            self.check_cancelled()
        })?;
        Ok(rows)
    }

    /// The times at which fills copied rows into a log.
    fn fills(&self, log: &OpenLog) -> BTreeSet<TimestampUs> {
        let meta = self.app.node().meta().read();
        let fills = meta.loads_of(log.view.history).filter(|(_, load)| load.kind().is_copy());
        fills.map(|(_, load)| meta.clock_corrections().time_of(load.commit_time)).collect()
    }

    fn check_cancelled(&self) -> lineate_node::Result<()> {
        if self.cancelled.is_cancelled() { Err(NodeError::Cancelled) } else { Ok(()) }
    }

    /// Refuses a misspelled model, an alias or an entity that no row has, whose empty list would say that there were no predictions.
    fn finish(self) -> Result<PredictionPage> {
        let PredictionFilter { project, model, .. } = &self.filter;
        if self.page.without_key > 0 && !self.has_seen_entity {
            return Err(Error::Invalid(format!(
                "no prediction in the logs of project `{project}` has a key of this entity; choose another entity or project"
            )));
        }
        if self.page.total == 0 && !model.is_empty() {
            let found = self.app.model(&format!("{project}/{model}"))?;
            let (name, version) = (found.draft.name.as_str(), found.version);
            if model != name && *model != format!("{name}@v{version}") {
                return Err(Error::Invalid(format!(
                    "logs name versions, and not aliases; write `{name}@v{version}`, or `{name}` for all versions"
                )));
            }
        }
        self.app.metrics().rows_read(self.page.predictions.len() as u64);
        Ok(self.page)
    }
}

impl OpenLog {
    /// The positions of the columns that a list needs.
    fn columns(&self) -> Vec<usize> {
        let fixed = [LogLayout::KEY, LogLayout::TIME, LogLayout::MODEL, LogLayout::SERVICE];
        let is_needed = |name: &str| {
            fixed.contains(&name)
                || [DELETED_COLUMN, COMMIT_TIME_COLUMN, ORDINAL_COLUMN].contains(&name)
                || name.starts_with(LogLayout::LOOKED_UP_AT)
                || is_output(name)
                || self.is_key(name)
        };
        let schema = ranked_history_schema(&self.view);
        (0..schema.fields().len()).filter(|column| is_needed(schema.field(*column).name())).collect()
    }

    fn is_key(&self, column: &str) -> bool {
        self.foreign_keys.iter().flat_map(ForeignKey::fields).any(|field| field.name() == column)
    }

    /// Reads a batch of one row.
    fn prediction(&self, catalog: &Catalog, position: RowPosition, row: &RecordBatch) -> ListedPrediction {
        let value = |name: &str| cell(row, name, 0);
        let text = |name: &str| cells::text(row, name, 0);
        let log = PredictionLog::of(&self.view);
        let service = log.and_then(|log| log.service(catalog, &text(LogLayout::SERVICE)));
        let of_service = service.map(|(_, columns)| columns).unwrap_or_default();
        let is_taken = |name: &Name| of_service.values().any(|feature| feature.name == *name);
        let keys = of_service.iter().filter(|(_, feature)| self.is_key(feature.name.as_str()));
        let outputs =
            self.view.features.iter().filter(|one| is_output(one.name.as_str()) && !is_taken(&one.name));
        let output = outputs.map(|feature| value(feature.name.as_str())).find(|output| !output.is_null());
        let past = log.map(|log| log.lookup_times(is_taken)).unwrap_or_default();
        let mut times = past.into_iter().map(Name::as_str).chain([LogLayout::TIME]);
        ListedPrediction {
            position,
            id: text(LogLayout::KEY),
            model: cells::model(&self.view, row, 0),
            as_of: times.find_map(|name| text(name).parse::<TimestampUs>().ok()),
            keys: keys.map(|(name, feature)| (name.clone(), value(feature.name.as_str()))).collect(),
            output: output.unwrap_or_default(),
            is_held: holds_rows_of(&self.view).is_some(),
            is_copy: false,
            is_withdrawn: false,
        }
    }
}

/// The keys of entities in a log, with the names that its columns have for users.
fn foreign_keys(app: &App, log: &ViewDefinition) -> Vec<ForeignKey> {
    let shown = |stored: &str| {
        let feature = log.features.iter().find(|feature| feature.column.as_str() == stored);
        feature.map(|feature| feature.name.to_string())
    };
    let keys = app.node().erasures().row_eraser().foreign_keys(log);
    keys.iter().filter_map(|key| key.in_copy(shown)).collect()
}

/// Encodes a key. Refuses an entity that the logs cannot be searched for.
fn logged_keys(app: &App, project: &Name, sent: &EntityKey) -> Result<EntityKeys> {
    let (of, entity) = erasure::rows::entity_of(app, sent)?;
    let is_logged = entities(app, project).contains(&format!("{of}/{entity}"));
    let check_access = |of: &Name| if is_logged { Ok(()) } else { app.check_project(of) };
    let keys = erasure::rows::keys_of(app, std::slice::from_ref(sent), check_access)?;
    match is_logged {
        true => Ok(keys),
        false => Err(Error::Invalid(format!("no log of project `{project}` has keys of `{of}/{entity}`"))),
    }
}

/// The last version of each log of a project whose rows are in none of these views.
fn not_searched(catalog: &Catalog, project: &Name, searched: &[ViewDefinition]) -> Vec<String> {
    let all =
        catalog.every_view().filter(|view| view.project == *project && PredictionLog::of(view).is_some());
    let others = all.filter(|log| searched.iter().all(|view| view.history != log.history));
    let last: BTreeMap<_, String> = others.map(|log| (log.history, log.to_string())).collect();
    last.into_values().collect()
}

fn is_output(column: &str) -> bool {
    column == LogLayout::OUTPUT || column.starts_with("output_")
}
