//! Finds the recorded queries that are erased with the rows of some entity keys.
//!
//! A query is a sealed text: the name of labels or of another source, or a parameter of a run.
//! It is erased if it has a key as a literal. The query for the labels of a training set is also erased if the set has lost rows, because
//! it can select the person in other ways. A path counts as a query if its directories name a key, such as `user=17/`.
//!
//! Records with an event of another system are not searched. Erasing any of their texts makes MLflow and OpenLineage forget the whole
//! event, with the metrics, outputs or model files that it names.

mod query;

use std::collections::{BTreeMap, BTreeSet};

use lineate_intake::{folded, partitions_in};
use lineate_ledger::{Commitment, Record, record::Kind};
use lineate_node::{
    Cancellation, Node, OpenedText, QueryIndex, WantedEntity, WantedKeys,
    api::{OnProgress, Progress},
};
use lineate_types::{EntityDefinition, ErrorKind, HasKind, Hash, KeyType, Name};
use serde_json::Value;

pub use self::query::is_query;
use self::query::{Literals, Query};
use crate::Result;

/// The number of records between two reports of the progress.
const RECORDS_PER_REPORT: u64 = 1_024;

/// The result of a search.
#[derive(Debug, Default)]
pub(crate) struct FoundQueries {
    /// The commitments to the texts with the queries, by the record that has them.
    pub(crate) texts: BTreeMap<Hash, BTreeSet<Hash>>,
    /// The records that could not be searched, because they or their texts are lost or damaged.
    pub(crate) damaged: BTreeSet<Hash>,
}

/// An entity with wanted keys.
struct Entity {
    definition: EntityDefinition,
    keys: WantedEntity,
    /// Its project, and those whose services select its views.
    projects: BTreeSet<Name>,
    /// The names of its views, and of the columns that services read its keys from.
    views: BTreeSet<Name>,
    columns: BTreeSet<Name>,
    /// What data can call these columns, without case and punctuation.
    names_in_data: BTreeSet<String>,
}

struct QuerySearch<'a> {
    node: &'a Node,
    entities: Vec<Entity>,
    /// Training sets that have not lost rows yet, but would.
    losing: &'a BTreeSet<Hash>,
    /// The sources of the labels of the training sets that were searched.
    labels: BTreeSet<Hash>,
    /// See [`QueryIndex::key_columns`].
    key_columns: BTreeSet<String>,
    found: FoundQueries,
}

/// Searches the new records, and those in which an earlier search saw a query.
/// `losing` are training sets that count as having lost rows. Reads from disk.
///
/// # Errors
/// The caller disconnected, or a text is on nodes that cannot be reached.
pub(crate) fn find_queries(
    node: &Node,
    wanted: &WantedKeys,
    losing: &BTreeSet<Hash>,
    progress: &OnProgress,
    cancellation: &Cancellation,
) -> Result<FoundQueries> {
    let entities = entities(node, wanted);
    let mut index = node.erasures().row_eraser().query_index();
    for column in entities.iter().flat_map(|entity| &entity.names_in_data) {
        if index.key_columns.insert(column.clone()) {
            // Earlier searches have left out the paths that name it.
            index.searched = 0;
            index.with_queries.clear();
        }
    }
    let QueryIndex { searched, with_queries: known, key_columns } = index;
    let mut search = QuerySearch {
        node,
        entities,
        losing,
        labels: BTreeSet::new(),
        key_columns,
        found: FoundQueries::default(),
    };
    let size = node.meta().read().ledger().size();
    let total = size.saturating_sub(searched) + known.len() as u64;
    let mut with_queries = Vec::new();
    // Newest first, so that a training set comes before the source of its labels.
    for (done, seq) in (1..).zip((searched..size).rev().chain(known)) {
        cancellation.check()?;
        if done % RECORDS_PER_REPORT == 0 {
            progress(Progress {
                phase: "searching queries",
                done,
                total: Some(total),
                unit: "records",
                rows: 0,
            });
        }
        let entry = node.meta().read().ledger().entry_at(seq);
        let has_no_query = |kind| !matches!(kind, Kind::Dataset | Kind::Source | Kind::Run | Kind::RunEvent);
        let Some(entry) = entry.filter(|entry| !has_no_query(entry.kind)) else { continue };
        match search.search_record(entry.record) {
            Err(error) if error.kind() == ErrorKind::Corrupt => {
                tracing::warn!(record = %entry.record, %error, "a record cannot be searched for erased keys");
                search.found.damaged.insert(entry.record);
                with_queries.push(seq);
            }
            may_have_query => with_queries.extend(may_have_query?.then_some(seq)),
        }
    }
    let index = QueryIndex { searched: size, with_queries, key_columns: search.key_columns };
    node.erasures().row_eraser().set_query_index(index);
    Ok(search.found)
}

/// The titles of some records. An event of a run has that of the run. A source has none without its path, so its id stands for it.
pub(crate) fn titles(node: &Node, records: impl IntoIterator<Item = Hash>) -> Vec<String> {
    let title = |id: Hash| {
        let meta = node.meta().read();
        let named = match meta.ledger().record(&id) {
            Ok(Some(Record::RunEvent(event))) => event.run,
            _ => id,
        };
        let found = meta.ledger().graph().node(named).filter(|found| found.name.is_some());
        found.map_or_else(|| id.to_string(), |found| found.title())
    };
    records.into_iter().map(title).collect::<BTreeSet<String>>().into_iter().collect()
}

fn entities(node: &Node, wanted: &WantedKeys) -> Vec<Entity> {
    let meta = node.meta().read();
    let catalog = meta.catalog();
    let entity = |definition: &EntityDefinition| {
        let keys = wanted.of_entity(&definition.project, &definition.name)?;
        let views = catalog
            .every_view()
            .filter(|view| view.project == definition.project && view.entity == definition.name);
        let views: BTreeMap<_, Name> = views.map(|view| (view.id, view.name.clone())).collect();
        let features = catalog.every_service().flat_map(|service| &service.features);
        let mapped =
            features.filter(|feature| views.contains_key(&feature.view)).flat_map(|feature| &feature.keys);
        let columns = mapped.map(|key| &key.column).chain(definition.keys.iter().map(|key| &key.name));
        let columns: BTreeSet<Name> = columns.cloned().collect();
        let sources = catalog.every_view().filter(|view| view.project == definition.project);
        let sources = sources
            .flat_map(|view| view.sources.iter().flatten())
            .filter(|(column, _)| columns.contains(*column));
        let names = sources.map(|(_, source)| source.as_str()).chain(columns.iter().map(Name::as_str));
        let names_in_data = names.map(folded).collect();
        let readers = catalog
            .every_service()
            .filter(|service| service.features.iter().any(|feature| views.contains_key(&feature.view)));
        let projects =
            readers.map(|service| &service.project).chain([&definition.project]).cloned().collect();
        Some(Entity {
            definition: definition.clone(),
            keys,
            projects,
            views: views.into_values().collect(),
            columns,
            names_in_data,
        })
    };
    catalog.entities().filter_map(entity).collect()
}

impl QuerySearch<'_> {
    /// Returns whether a search for other keys may find something in the record.
    fn search_record(&mut self, id: Hash) -> Result<bool> {
        let Some(record) = self.record(&id)?.filter(|_| !self.labels.contains(&id)) else { return Ok(true) };
        let Some(project) = record.project() else { return Ok(false) };
        let mut may_have_query = false;
        let mut texts: Vec<Commitment> = Vec::new();
        match &record {
            Record::Dataset(dataset) => {
                return dataset
                    .spine
                    .sources()
                    .try_for_each(|source| self.search_labels(id, source, project))
                    .map(|()| true);
            }
            _ if record.foreign().is_some_and(|foreign| foreign.event.is_some()) => {}
            Record::Source(source) => texts.push(source.path),
            Record::Run(run) => texts.extend(run.parameters.values()),
            Record::RunEvent(event) => texts.extend(event.parameters.values()),
            _ => {}
        }
        for text in texts {
            let has_key = |query: &Query| {
                self.entities.iter().any(|entity| {
                    // Small numbers are in many queries of a warehouse, and most are not about this entity.
                    let literals = if entity.is_named_in(query) { Literals::All } else { Literals::Quoted };
                    query.names_a_table() && entity.has_key_in(query, project, literals)
                })
            };
            let is_path = matches!(record, Record::Source(_));
            let Some(words) = self.text(text)? else { continue };
            let queries = queries_in(&words);
            may_have_query |=
                queries.iter().any(Query::names_a_table) || (is_path && self.names_key_column(&words));
            if queries.iter().any(has_key) || is_path && self.has_key_in_path(&words, project) {
                self.found.texts.entry(id).or_default().insert(text.0);
            }
        }
        Ok(may_have_query)
    }

    fn search_labels(&mut self, dataset: Hash, source: Hash, project: &Name) -> Result<()> {
        self.labels.insert(source);
        let Some(Record::Source(source)) = self.record(&source)? else { return Ok(()) };
        let Some(path) = self.text(source.path)? else { return Ok(()) };
        if self.has_key_in_path(&path, project) {
            self.found.texts.entry(dataset).or_default().insert(source.path.0);
        }
        let Some(query) = Query::parse(&path) else { return Ok(()) };
        let has_lost_rows =
            self.losing.contains(&dataset) || self.node.meta().read().erased_rows(&dataset) > 0;
        if has_lost_rows
            || self.entities.iter().any(|entity| entity.has_key_in(&query, project, Literals::All))
        {
            self.found.texts.entry(dataset).or_default().insert(source.path.0);
        }
        Ok(())
    }

    fn names_key_column(&self, path: &str) -> bool {
        partitions_in(path).iter().any(|(column, _)| self.key_columns.contains(&folded(column)))
    }

    fn has_key_in_path(&self, path: &str, project: &Name) -> bool {
        self.entities.iter().any(|entity| {
            let condition = Query::of_path(path, |column| entity.names_in_data.contains(&folded(column)));
            entity.has_key_in(&condition, project, Literals::All)
        })
    }

    fn record(&self, id: &Hash) -> Result<Option<Record>> {
        Ok(self.node.meta().read().ledger().record(id)?)
    }

    /// Returns `None` if the text is erased.
    fn text(&self, commitment: Commitment) -> Result<Option<String>> {
        Ok(match self.node.texts().open_text(commitment)? {
            OpenedText::Text(text) => Some(String::from_utf8_lossy(&text).into_owned()),
            OpenedText::Erased => None,
        })
    }
}

impl Entity {
    /// Whether a query that was recorded in a project has a wanted key. Outside of its `projects`, it must name a view of the entity.
    fn has_key_in(&self, query: &Query, project: &Name, literals: Literals) -> bool {
        let names_project = || query.words().contains(self.definition.project.as_str());
        if !(self.projects.contains(project) || (names_project() && self.has_view_in(query))) {
            return false;
        }
        let types: Vec<KeyType> = self.definition.keys.iter().map(|key| key.key_type).collect();
        match self.keys.listed().filter(|_| types.len() > 1) {
            Some(keys) => query.has_any_of(&types, literals, keys),
            None => query.has_key(&types, literals, |key| self.keys.contains(key)),
        }
    }

    /// Whether a query names one of its views or key columns, or has its name as a part of another one, such as `customers`.
    fn is_named_in(&self, query: &Query) -> bool {
        self.has_view_in(query)
            || self.columns.iter().any(|column| query.words().contains(column.as_str()))
            || query.words().iter().any(|word| word.contains(self.definition.name.as_str()))
    }

    fn has_view_in(&self, query: &Query) -> bool {
        // The tables of a view are `view`, `view__history` and `view@v2`.
        let mut tables = query.words().iter().filter_map(|word| word.split("__").next()?.split('@').next());
        tables.any(|table| self.views.iter().any(|view| view.as_str() == table))
    }
}

/// The text as a query, or the queries among the strings of a document in JSON.
fn queries_in(text: &str) -> Vec<Query> {
    let Ok(document) = serde_json::from_str::<Value>(text) else {
        return Query::parse(text).into_iter().collect();
    };
    let (mut queries, mut values) = (Vec::new(), vec![&document]);
    while let Some(value) = values.pop() {
        match value {
            Value::String(text) => queries.extend(Query::parse(text)),
            Value::Array(items) => values.extend(items),
            Value::Object(fields) => values.extend(fields.values()),
            _ => {}
        }
    }
    queries
}
