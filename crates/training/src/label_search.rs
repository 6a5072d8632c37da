//! Finds what stored training sets have of some entities.
//!
//! A row is the entity's own, and is removed, if
//! - its label has the key as one of the service or of a target, or as a copy of a foreign key beside the view's own key;
//! - its label is that of a logged prediction for the entity.
//!
//! Any other label stays. It loses the values of an event that has the key in a foreign key, those that it got by the key in a feature
//! or in a list, and those that were computed from either.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
};

use arrow::{
    array::{Array, AsArray, BooleanBufferBuilder, RecordBatch},
    buffer::BooleanBuffer,
    datatypes::TimestampMicrosecondType,
};
use lineate_node::{
    ForeignKey, Node, PredictionLog, ReferringRows, ServicePlan, ViewPlan, WantedEntity, WantedKeys,
    spawn_low_priority,
};
use lineate_segment::matcher::Visibility;
use lineate_state::{command::CreateDataset, meta::DatasetState};
use lineate_types::{
    DurationUs, EntityKey, Feature, HistoryId, MatchMode, Pooling, TimestampUs, VersionedName, ViewDefinition,
};

use crate::{
    Error, Result,
    entity_labels::EntityLabels,
    join::{KeySets, LabelJoin, late_changes, visibility_in, withdrawn},
    spine::StoredSpine,
    targets::{TargetPlan, with_targets},
};

/// A search of training sets for some keys.
pub(crate) struct LabelSearch {
    node: Node,
    wanted: WantedKeys,
    /// The view versions whose foreign keys refer to wanted entities.
    referring_views: Vec<Arc<ViewDefinition>>,
    /// What was found in those of their histories that a training set has read.
    referring_rows: BTreeMap<HistoryId, Arc<ReferringRows>>,
}

/// What to look for in one training set.
struct Criteria {
    labels: EntityLabels<WantedEntity>,
    /// The views of wanted entities whose keys come from features.
    keyed_by_features: Vec<(ViewPlan, WantedEntity, Loss)>,
    /// Finds those keys again, and has the service. `None` if no view that is searched has any.
    join: Option<(LabelJoin, Arc<ServicePlan>)>,
    joined: Vec<JoinedView>,
    /// Copies of foreign keys, by the names of their columns in the training set.
    copies: Vec<(ForeignKey, WantedEntity, Loss)>,
}

/// A view of the service or of a target, some of whose rows refer to wanted entities.
struct JoinedView {
    plan: ViewPlan,
    /// How long after the time of each label it was joined.
    after: DurationUs,
    rows: Arc<ReferringRows>,
    visibility: Visibility,
    loss: Loss,
}

/// What a row loses if it meets a criterion.
#[derive(Clone)]
enum Loss {
    Row,
    /// Its values in these columns.
    Values(Vec<String>),
}

/// What a training set loses.
pub(crate) struct Losses {
    /// For each row, whether it is about others and stays.
    pub(crate) others: BooleanBuffer,
    /// For each row of some columns, whether its value becomes null.
    pub(crate) cleared: BTreeMap<String, BooleanBuffer>,
}

/// The [`Losses`] that were found so far.
struct Marks {
    others: BooleanBufferBuilder,
    cleared: BTreeMap<String, BooleanBufferBuilder>,
}

impl LabelSearch {
    pub(crate) fn new(node: &Node, wanted: WantedKeys) -> Self {
        let views: Vec<ViewDefinition> = node.meta().read().catalog().views().cloned().collect();
        let mut search =
            Self { node: node.clone(), wanted, referring_views: Vec::new(), referring_rows: BTreeMap::new() };
        let referring = views.into_iter().filter(|view| !search.foreign_keys(view).is_empty());
        search.referring_views = referring.map(Arc::new).collect();
        search
    }

    /// Whether a training set was joined with a view that refers to wanted entities. Then it must be searched before the view loses
    /// its rows, because only these tell which labels they belong to. The same holds for the source of a key from a feature.
    ///
    /// # Errors
    /// Its service does not exist.
    pub(crate) fn needs_rows(&self, dataset: &DatasetState) -> Result<bool> {
        let is_referring =
            |plan: &ViewPlan| !plan.key_features.is_empty() || !self.foreign_keys(&plan.view).is_empty();
        if self.referring_views.is_empty() {
            return Ok(false);
        }
        let (plan, targets) =
            (self.plan_of(&dataset.draft)?, TargetPlan::of_spine(&self.node, &dataset.draft.spine)?);
        Ok(with_targets(&plan, &targets).views.iter().any(is_referring))
    }

    /// Returns what a training set has of the wanted entities, if anything.
    ///
    /// # Errors
    /// The training set or a segment is damaged.
    pub(crate) async fn losses(&mut self, dataset: &DatasetState) -> Result<Option<Losses>> {
        if dataset.rows_removed.is_some() {
            return Ok(None);
        }
        let plan = self.plan_of(&dataset.draft)?;
        let targets = TargetPlan::of_spine(&self.node, &dataset.draft.spine)?;
        let mut joined = self.joined_views(&plan, dataset, dataset.draft.mode, DurationUs(0)).await?;
        let mut copies = self.copies_in_features(&plan);
        for TargetPlan { draft, plan, .. } in &targets {
            joined.extend(self.joined_views(plan, dataset, Some(MatchMode::Event), draft.after).await?);
            copies.extend(self.copies_in_features(plan));
        }
        copies.extend(self.copies_in_labels(&dataset.draft));
        let keyed = plan.views.iter().filter(|view| !view.key_features.is_empty());
        let keyed_by_features: Vec<_> = keyed
            .filter_map(|view| {
                let wanted = self.wanted.of_entity(&view.view.project, &view.view.entity)?;
                Some((view.clone(), wanted, Loss::of_key(&plan, view)))
            })
            .collect();
        // Keys that the service returns are also found after their source has lost its rows.
        for (view, _, loss) in &keyed_by_features {
            let wanted = self.wanted.of_entity(&view.view.project, &view.view.entity);
            if let (Some(key), Some(wanted)) = (plan.key_in_training_set(view), wanted) {
                copies.push((key, wanted, loss.clone()));
            }
        }
        let join = match keyed_by_features.is_empty()
            && joined.iter().all(|view| view.plan.key_features.is_empty())
        {
            true => None,
            false => Some((self.join_again(&plan, dataset).await?, plan.clone())),
        };
        let read = with_targets(&plan, &targets);
        let criteria = Criteria {
            labels: EntityLabels::of(&read, |project, entity| self.wanted.of_entity(project, entity)),
            keyed_by_features,
            join,
            joined,
            copies,
        };
        let (node, draft) = (self.node.clone(), dataset.draft.clone());
        spawn_low_priority(move || criteria.losses(&node, &draft)).await?
    }

    /// Whether the definitions allow that a training set had something of the wanted entities. Reads no rows.
    ///
    /// # Errors
    /// Its service does not exist.
    pub(crate) fn may_have_had_keys(&self, dataset: &DatasetState) -> Result<bool> {
        let plan = self.plan_of(&dataset.draft)?;
        let targets = TargetPlan::of_spine(&self.node, &dataset.draft.spine)?;
        let has_keys = |read: &ViewPlan| {
            self.wanted.of_entity(&read.view.project, &read.view.entity).is_some()
                || !self.foreign_keys(&read.view).is_empty()
        };
        Ok(with_targets(&plan, &targets).views.iter().any(has_keys)
            || !self.copies_in_labels(&dataset.draft).is_empty())
    }

    /// Opens the rows that a training set was joined with.
    async fn join_again(&self, plan: &Arc<ServicePlan>, dataset: &DatasetState) -> Result<LabelJoin> {
        let CreateDataset { spine, mode, snapshot, .. } = &dataset.draft;
        let corrections = self.node.time().clock_corrections().recorded_by(dataset.created);
        let join =
            LabelJoin::open(&self.node, plan.clone(), &spine.time_column, *snapshot, &Arc::default()).await?;
        join.seeing(|view| {
            visibility_in(view, *mode, *snapshot, &corrections, withdrawn(&self.node, view).until(*snapshot))
        })
    }

    fn plan_of(&self, draft: &CreateDataset) -> Result<Arc<ServicePlan>> {
        let service = VersionedName { name: draft.service.clone(), version: Some(draft.service_version) };
        Ok(self.node.definitions().service_plan(Some(&draft.project), &service)?)
    }

    /// The foreign keys of a view that refer to wanted entities.
    fn foreign_keys(&self, view: &ViewDefinition) -> Vec<(ForeignKey, WantedEntity)> {
        let with_keys = |key: &ForeignKey| {
            let (project, entity) = key.entity();
            let wanted = self.wanted.of_entity(project, entity)?;
            let key = key.narrowed_to(wanted.listed());
            Some((key, wanted))
        };
        self.node.erasures().row_eraser().foreign_keys(view).iter().filter_map(with_keys).collect()
    }

    async fn joined_views(
        &mut self,
        service: &ServicePlan,
        dataset: &DatasetState,
        mode: Option<MatchMode>,
        after: DurationUs,
    ) -> Result<Vec<JoinedView>> {
        let draft = &dataset.draft;
        let mut joined = Vec::new();
        for plan in &service.views {
            if self.foreign_keys(&plan.view).is_empty() {
                continue;
            }
            let rows = match self.referring_rows.entry(plan.view.history) {
                Entry::Occupied(known) => known.get().clone(),
                Entry::Vacant(place) => {
                    let finding = self
                        .node
                        .erasures()
                        .row_eraser()
                        .referring_rows(plan.view.clone(), self.wanted.clone());
                    place.insert(Arc::new(finding.await?)).clone()
                }
            };
            let default_mode = plan.view.default_mode();
            let visibility = Visibility {
                mode: mode.unwrap_or(default_mode),
                default_mode,
                snapshot: draft.snapshot,
                ttl: plan.view.ttl,
                corrections: self.node.time().clock_corrections().recorded_by(dataset.created),
                withdrawals: withdrawn(&self.node, plan).until(draft.snapshot),
                late_changes: late_changes(&self.node, plan),
            };
            if !rows.is_empty() {
                let visibility = with_late_changes(&self.node, plan, rows.clone(), visibility).await?;
                joined.push(JoinedView {
                    plan: plan.clone(),
                    after,
                    rows,
                    visibility,
                    loss: Loss::of_joined(service, plan),
                });
            }
        }
        Ok(joined)
    }

    /// The foreign keys that the service returns. They find a row also after the view has lost it to its retention.
    fn copies_in_features(&self, service: &ServicePlan) -> Vec<(ForeignKey, WantedEntity, Loss)> {
        let of_view = |plan: &ViewPlan| {
            let copies = self.copies(&plan.view, |stored| {
                let (position, _) = plan.features.column_with_name(stored)?;
                Some(service.output.fields().get(*plan.columns.get(position)?)?.name().clone())
            });
            copies
                .into_iter()
                .map(|(key, wanted)| (key, wanted, Loss::of_joined(service, plan)))
                .collect::<Vec<_>>()
        };
        // A sum or a number of keys is not a key.
        let returns_keys = |plan: &&ViewPlan| !matches!(plan.pooling, Some(Pooling::Sum | Pooling::Distinct));
        service.views.iter().filter(returns_keys).flat_map(of_view).collect()
    }

    /// The foreign keys in labels that were selected from a view of the same project, or of the owner of a shared view: they have its key,
    /// and its names for features.
    fn copies_in_labels(&self, draft: &CreateDataset) -> Vec<(ForeignKey, WantedEntity, Loss)> {
        let is_label = |name: &str| {
            draft.columns.iter().take(draft.spine.columns as usize).any(|column| column.name == name)
                && draft.spine.targets().iter().all(|target| target.name.as_str() != name)
        };
        let projects = draft.projects(self.node.meta().read().catalog());
        let is_source = |view: &&Arc<ViewDefinition>| {
            projects.contains(&view.project) && view.keys.iter().all(|key| is_label(key.name.as_str()))
        };
        let mut copies: Vec<(ForeignKey, WantedEntity, Loss)> = Vec::new();
        for view in self.referring_views.iter().filter(is_source) {
            let label_of = |stored: &str| {
                let is_stored = |feature: &&Feature| feature.column.as_str() == stored;
                Some(view.features.iter().find(is_stored)?.name.to_string()).filter(|name| is_label(name))
            };
            for (key, wanted) in self.copies(view, label_of) {
                if copies.iter().all(|(known, ..)| *known != key) {
                    copies.push((key, wanted, Loss::Row));
                }
            }
        }
        copies
    }

    fn copies(
        &self,
        view: &ViewDefinition,
        copy_of: impl Fn(&str) -> Option<String>,
    ) -> Vec<(ForeignKey, WantedEntity)> {
        let keys = self.foreign_keys(view).into_iter();
        keys.filter_map(|(key, wanted)| Some((key.in_copy(&copy_of)?, wanted))).collect()
    }
}

/// Returns a visibility that hides the late changes of the keys with referring rows, as the training set did.
async fn with_late_changes(
    node: &Node,
    plan: &ViewPlan,
    referring: Arc<ReferringRows>,
    visibility: Visibility,
) -> Result<Visibility> {
    if visibility.late_change_rule().is_none() {
        return Ok(visibility);
    }
    let wanted = lineate_node::WantedRows::EVERYTHING;
    let rows = node.reads().open_rows(plan.view.clone(), visibility.snapshot, wanted, Arc::default()).await?;
    let find = move || -> Result<Visibility> { Ok(rows.find_late_changes(&visibility, referring.keys())?) };
    spawn_low_priority(find).await?
}

impl Criteria {
    fn losses(&self, node: &Node, draft: &CreateDataset) -> Result<Option<Losses>> {
        let open = |file| {
            // A damaged key would not be found.
            node.files().repair_if_damaged(file)?;
            StoredSpine::open(node.files().blobs().as_ref(), file)
        };
        let mut marks = Marks::all(draft.rows);
        if !self.labels.is_empty() || !self.joined.is_empty() || self.join.is_some() {
            self.mark_labels(&open(&draft.spine.physical)?, draft, &mut marks)?;
        }
        if !self.copies.is_empty() {
            let mut first = 0;
            for file in &draft.files {
                first = self.mark_copies(&open(&file.physical)?, first, &mut marks)?;
            }
        }
        if !marks.cleared.is_empty() {
            draft.files.iter().try_fold(0, |first, file| marks.skip_nulls(&open(&file.physical)?, first))?;
        }
        Ok(marks.finish())
    }

    fn mark_labels(&self, spine: &StoredSpine, draft: &CreateDataset, marks: &mut Marks) -> Result<()> {
        let time = draft.spine.time_column.as_str();
        let of_joined = self
            .joined
            .iter()
            .flat_map(|view| view.plan.key_columns.iter().map(|column| column.as_str()).chain([time]));
        let of_join = self.join.iter().flat_map(|(_, plan)| KeySets::of(plan).columns(spine.schema(), time));
        let columns =
            [self.labels.columns(spine.schema()), positions(spine, of_joined), of_join.collect()].concat();
        each_batch(spine, columns, 0, |labels, first| {
            let others = self.labels.others(labels, |wanted, key, _| wanted.contains(key.as_bytes()))?;
            (!&others).set_indices().try_for_each(|row| marks.add(first + row, &Loss::Row))?;
            for (plan, wanted, loss) in &self.keyed_by_features {
                for (row, key) in self.keys(plan, labels)? {
                    if key.is_some_and(|key| wanted.contains(key.as_bytes())) {
                        marks.add(first + row, loss)?;
                    }
                }
            }
            for JoinedView { plan, after, rows, visibility, loss } in &self.joined {
                let times = labels.column_by_name(time);
                let times = times.and_then(|times| times.as_primitive_opt::<TimestampMicrosecondType>());
                let times = times.ok_or_else(|| Error::Output(format!("column `{time}` has no times")))?;
                for (row, key) in self.keys(plan, labels)? {
                    let at = TimestampUs(times.value(row)).saturating_add(*after);
                    let is_found = |key: EntityKey| match loss {
                        Loss::Row => rows.has_label(key.as_bytes(), at, visibility),
                        Loss::Values(_) => rows.has_winner(key.as_bytes(), at, visibility, &plan.view),
                    };
                    if key.is_some_and(is_found) {
                        marks.add(first + row, loss)?;
                    }
                }
            }
            Ok(())
        })
        .map(drop)
    }

    /// The keys of some labels in a view, each with the number of its label.
    fn keys(&self, view: &ViewPlan, labels: &RecordBatch) -> Result<Vec<(usize, Option<EntityKey>)>> {
        match self.join.as_ref().filter(|_| !view.key_features.is_empty()) {
            Some((join, _)) => join.keys(view, labels),
            None => Ok(view.keys(labels)?.into_iter().enumerate().collect()),
        }
    }

    /// Marks the rows of a file, which begins at a row of the training set. Returns the row after it.
    fn mark_copies(&self, file: &StoredSpine, first: usize, marks: &mut Marks) -> Result<usize> {
        let names = self.copies.iter().flat_map(|(key, ..)| key.fields()).map(|field| field.name().as_str());
        each_batch(file, positions(file, names), first, |rows, first| {
            let mut found = Vec::new();
            for (foreign_key, wanted, loss) in &self.copies {
                foreign_key.visit(rows, |row, key| {
                    found.extend(wanted.contains(key).then_some((first + row, loss)))
                })?;
            }
            found.into_iter().try_for_each(|(row, loss)| marks.add(row, loss))
        })
    }
}

impl Loss {
    /// For a label that was joined to an erased row of a view.
    fn of_joined(service: &ServicePlan, view: &ViewPlan) -> Self {
        if PredictionLog::of(&view.view).is_some() && view.key_features.is_empty() {
            return Self::Row;
        }
        let depends = |other: &&ViewPlan| other.with_key_sources().any(|source| source.alias == view.alias);
        Self::of_columns(service, service.views.iter().filter(depends).flat_map(ViewPlan::positions))
    }

    /// For a label that got an erased key of a view from features.
    fn of_key(service: &ServicePlan, view: &ViewPlan) -> Self {
        let keys = view.key_features.iter().filter_map(|key| {
            let source = service.views.get(key.view)?;
            source.positions().nth(source.features.column_with_name(key.feature.name())?.0)
        });
        Self::of_columns(service, view.positions().chain(keys))
    }

    /// The columns of some stored features, unless they are hidden, and the on-demand features that are computed from them.
    fn of_columns(service: &ServicePlan, features: impl Iterator<Item = usize>) -> Self {
        let lost: BTreeSet<usize> =
            features.flat_map(|feature| service.computed_from(feature).chain([feature])).collect();
        let fields = lost.into_iter().filter_map(|position| service.output.fields().get(position));
        Self::Values(fields.map(|field| field.name().clone()).collect())
    }
}

impl Marks {
    fn all(rows: u64) -> Self {
        let rows = usize::try_from(rows).expect("invariant: addresses have 64 bits");
        Self { others: filled(rows, true), cleared: BTreeMap::new() }
    }

    fn add(&mut self, row: usize, loss: &Loss) -> Result<()> {
        let rows = self.others.len();
        match loss {
            _ if row >= rows => return Err(Error::Output("it has more rows than were recorded".to_owned())),
            Loss::Row => self.others.set_bit(row, false),
            Loss::Values(columns) => {
                for column in columns {
                    self.cleared
                        .entry(column.clone())
                        .or_insert_with(|| filled(rows, false))
                        .set_bit(row, true);
                }
            }
        }
        Ok(())
    }

    /// Unmarks the values of a file that are null already, so that a repeated search finds nothing. Returns the row after the file.
    fn skip_nulls(&mut self, file: &StoredSpine, first: usize) -> Result<usize> {
        each_batch(file, positions(file, self.cleared.keys().map(String::as_str)), first, |rows, first| {
            for (column, marks) in &mut self.cleared {
                let (values, end) = (rows.column_by_name(column), marks.len().min(first + rows.num_rows()));
                let nulls = (first..end).filter(|row| values.is_none_or(|it| it.is_null(row - first)));
                nulls.for_each(|row| marks.set_bit(row, false));
            }
            Ok(())
        })
    }

    fn finish(mut self) -> Option<Losses> {
        let cleared = self.cleared.into_iter().map(|(column, mut marks)| (column, marks.finish()));
        let cleared: BTreeMap<_, _> = cleared.filter(|(_, marks)| marks.has_true()).collect();
        let others = self.others.finish();
        (others.has_false() || !cleared.is_empty()).then_some(Losses { others, cleared })
    }
}

fn filled(rows: usize, mark: bool) -> BooleanBufferBuilder {
    let mut marks = BooleanBufferBuilder::new(rows);
    marks.append_n(rows, mark);
    marks
}

fn positions<'n>(table: &StoredSpine, names: impl Iterator<Item = &'n str>) -> Vec<usize> {
    names.filter_map(|name| Some(table.schema().column_with_name(name)?.0)).collect()
}

/// Reads some columns of a table, and passes each batch with the number of its first row. Numbers begin at `first`. Returns the next one.
fn each_batch(
    table: &StoredSpine,
    mut columns: Vec<usize>,
    mut first: usize,
    mut take: impl FnMut(&RecordBatch, usize) -> Result<()>,
) -> Result<usize> {
    columns.sort_unstable();
    columns.dedup();
    for window in table.windows() {
        for batch in table.read(&window, &columns)? {
            let batch = batch?;
            take(&batch, first)?;
            first += batch.num_rows();
        }
    }
    Ok(first)
}
