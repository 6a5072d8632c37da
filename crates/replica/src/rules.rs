//! The rules of a view, compiled for the canonical rows of one of its versions (`docs/rules.md`).
//!
//! They run before a command exists, so replicas never evaluate them. Null passes, an error counts as broken, and deletions are not judged.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{
        Array, ArrayRef, AsArray, BooleanArray, BooleanBufferBuilder, RecordBatch, StringArray,
        new_null_array,
    },
    buffer::BooleanBuffer,
    compute::filter_record_batch,
    datatypes::{Schema, SchemaRef},
};
use lineate_intake::values;
use lineate_segment::schema::ViewSchema;
use lineate_state::catalog::{
    Catalog,
    watches::{Action, BROKEN_RULES, Rule},
};
use lineate_storage::catch_panic;
use lineate_types::{DataType, Name, Notice, NoticeCode, Revision, ViewDefinition, ViewId};
use parking_lot::Mutex;

use crate::{
    Error, Result,
    expressions::{CompileExpression, Expression, WITHOUT_SQL, with_revision},
};

/// The rules for the rows of one view version.
#[derive(Debug)]
pub struct Rules {
    view: String,
    schema: ViewSchema,
    rules: Vec<CompiledRule>,
    revision: Revision,
    /// What each write is told about the rules that only the first revision can read.
    outdated: Vec<String>,
    /// `None` if no rule holds rows, or no view can take them.
    holding: Option<Holding>,
}

#[derive(Debug)]
struct CompiledRule {
    rule: Arc<Rule>,
    /// The positions of the columns that it uses, and their names in the rule.
    inputs: Vec<usize>,
    named: SchemaRef,
    expression: Arc<dyn Expression>,
}

/// Where held rows go.
#[derive(Debug)]
struct Holding {
    view: ViewDefinition,
    schema: ViewSchema,
    /// For each of its columns, the position in the judged rows.
    sources: Vec<Option<usize>>,
}

/// What the rules say about a batch.
#[derive(Debug)]
pub struct Verdict {
    /// The rows that may be written.
    pub kept: RecordBatch,
    /// The others, as rows of [`Rules::held_view`]. `None` if there are none, or no such view.
    pub held: Option<RecordBatch>,
    /// Which rows are not kept.
    pub is_stopped: BooleanBuffer,
    /// The rules that are broken.
    pub breaches: Breaches,
}

/// The rules that some rows break.
#[derive(Debug, Clone, Default)]
pub struct Breaches(Vec<Breach>);

#[derive(Debug, Clone)]
struct Breach {
    rule: Arc<Rule>,
    rows: u64,
    /// The first of them: its position from 0 if that is known, and its keys and event time.
    position: Option<u64>,
    keys: String,
}

/// What is needed of the catalog to compile rules without its lock.
pub(crate) struct RuleSource {
    pub(crate) catalog_version: u64,
    rules: Vec<Rule>,
    revision: Revision,
    newest: ViewDefinition,
    held: Vec<ViewDefinition>,
}

/// The compiled rules of view versions, as of one version of the catalog. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct RuleCache(Arc<Mutex<CachedRules>>);

type CachedRules = (u64, BTreeMap<ViewId, Arc<Rules>>);

impl RuleCache {
    pub(crate) fn get(&self, catalog_version: u64, view: ViewId, revision: Revision) -> Option<Arc<Rules>> {
        let (version, rules) = &*self.0.lock();
        rules.get(&view).filter(|rules| *version == catalog_version && rules.revision == revision).cloned()
    }

    pub(crate) fn keep(&self, catalog_version: u64, view: ViewId, compiled: Arc<Rules>) {
        let (version, rules) = &mut *self.0.lock();
        if *version != catalog_version {
            (*version, *rules) = (catalog_version, BTreeMap::new());
        }
        rules.insert(view, compiled);
    }
}

impl RuleSource {
    pub(crate) fn of(catalog: &Catalog, view: &ViewDefinition, rules: &[Rule], revision: Revision) -> Self {
        Self {
            catalog_version: catalog.version(),
            rules: rules.to_vec(),
            revision,
            newest: catalog.view_versions(&view.project, &view.name).pop().unwrap_or(view).clone(),
            held: catalog.held_versions(view).into_iter().cloned().collect(),
        }
    }

    /// Compiles the rules for a version. One that uses a column which the version lacks is left out.
    pub(crate) fn compile(self, view: &ViewDefinition, compile: Option<CompileExpression>) -> Result<Rules> {
        let compile = compile.ok_or_else(|| {
            Error::Invalid(format!("{view} has rules, which this program cannot check: {WITHOUT_SQL}"))
        })?;
        let (schema, newest) = (ViewSchema::of(view), ViewSchema::of(&self.newest));
        let (own, all) = (named_columns(view, &self.newest), named_columns(&self.newest, &self.newest));
        let fields = |schema: &ViewSchema, columns: &[(Name, DataType)]| -> Vec<_> {
            let named = schema.arrow().fields().iter().zip(columns);
            named.map(|(field, (name, _))| field.as_ref().clone().with_name(name.as_str())).collect()
        };
        let (mut named, mut lacking) = (fields(&schema, &own), fields(&newest, &all));
        lacking.retain(|field| own.iter().all(|(name, _)| name.as_str() != field.name()));
        named.extend(lacking);
        let (named, mut rules) = (Arc::new(Schema::new(named)), Vec::new());
        let mut outdated = Vec::new();
        for rule in self.rules {
            let read = |revision| compile(&rule.check, &with_revision(&named, revision));
            // An upgrade must not stop the writes to a view.
            let compiled = read(self.revision).or_else(|refusal| {
                let Ok(compiled) = read(Revision::FIRST) else { return Err(refusal) };
                outdated.push(format!(
                    "the rule `{}` ({}) can judge rows wrongly until you change it: {refusal}",
                    rule.name, rule.check
                ));
                Ok(compiled)
            });
            let compiled = compiled.map_err(|cause| {
                Error::Invalid(format!(
                    "rule `{}` does not fit {view}: {cause}; write to the newest version",
                    rule.name
                ))
            })?;
            if compiled.inputs.iter().all(|input| *input < own.len()) {
                let (named, inputs) = (Arc::new(named.project(&compiled.inputs)?), compiled.inputs);
                rules.push(CompiledRule {
                    rule: Arc::new(rule),
                    inputs,
                    named,
                    expression: compiled.expression,
                });
            }
        }
        let holds = rules.iter().any(|compiled| compiled.rule.otherwise == Action::Hold);
        let holding =
            self.held.into_iter().rev().filter(|_| holds).find_map(|held| Holding::of(held, view, &own));
        Ok(Rules { view: view.to_string(), schema, rules, revision: self.revision, outdated, holding })
    }
}

/// The keys, times and features of a version, by their names in the newest one.
fn named_columns(view: &ViewDefinition, newest: &ViewDefinition) -> Vec<(Name, DataType)> {
    let keys = view.keys.iter().map(|key| (key.name.clone(), key.key_type.data_type()));
    let (created, stated) = match view.stated_time() {
        Some(own) => (view.created_time.as_ref(), Some(newest.stated_time().unwrap_or(own))),
        None => (view.created_time.as_ref().map(|own| newest.written_created_time().unwrap_or(own)), None),
    };
    let times = [&newest.event_time].into_iter().chain(created).chain(stated);
    let times = times.map(|name| (name.clone(), DataType::Timestamp));
    let features = view.features.iter().map(|feature| {
        let renamed = newest.features.iter().find(|other| other.column == feature.column);
        (renamed.unwrap_or(feature).name.clone(), feature.data_type.clone())
    });
    keys.chain(times).chain(features).collect()
}

impl Holding {
    /// `None` if this version of the view with held rows lacks one of the columns.
    fn of(held: ViewDefinition, view: &ViewDefinition, columns: &[(Name, DataType)]) -> Option<Self> {
        let (schema, judged) = (ViewSchema::of(&held), ViewSchema::of(view));
        let created = schema.created_time().map(|_| judged.created_time());
        let stated = schema.stated_time().map(|_| judged.stated_time().or(judged.created_time()));
        let fixed = (0..=judged.event_time()).map(Some).chain(created).chain(stated);
        let features = held.features.iter().map(|feature| {
            columns
                .iter()
                .position(|(name, data_type)| (name, data_type) == (&feature.name, &feature.data_type))
        });
        let sources: Vec<Option<usize>> = fixed.chain(features).chain([Some(judged.deleted())]).collect();
        (0..columns.len()).all(|column| sources.contains(&Some(column))).then_some(Self {
            view: held,
            schema,
            sources,
        })
    }

    fn rows(&self, rows: &RecordBatch, broken: ArrayRef) -> Result<RecordBatch> {
        let of_rules =
            self.view.feature(BROKEN_RULES).map(|(position, _)| self.schema.features().start + position);
        let fields = self.schema.arrow().fields().iter().zip(&self.sources).enumerate();
        let columns = fields.map(|(position, (field, source))| match source {
            _ if Some(position) == of_rules => broken.clone(),
            Some(source) => rows.column(*source).clone(),
            None => new_null_array(field.data_type(), rows.num_rows()),
        });
        Ok(RecordBatch::try_new(self.schema.arrow().clone(), columns.collect())?)
    }
}

impl Rules {
    /// The view version that gets the held rows, if a rule holds any.
    pub fn held_view(&self) -> Option<&ViewDefinition> {
        self.holding.as_ref().map(|holding| &holding.view)
    }

    /// Converts canonical rows to those of [`Self::held_view`], with these values of `broken_rules`.
    ///
    /// # Errors
    /// They have other columns.
    pub fn as_held(&self, rows: &RecordBatch, broken: ArrayRef) -> Result<Option<RecordBatch>> {
        self.holding.as_ref().map(|holding| holding.rows(rows, broken)).transpose()
    }

    /// Judges canonical rows.
    ///
    /// # Errors
    /// They have other columns.
    pub fn judge(&self, rows: RecordBatch) -> Result<Verdict> {
        let is_judged = !rows.column(self.schema.deleted()).as_boolean().values();
        let (mut is_stopped, mut breaches, mut broken) =
            (BooleanBuffer::new_unset(rows.num_rows()), Vec::new(), Vec::new());
        // Rows that are not written get no warning.
        let (warning, stopping): (Vec<_>, Vec<_>) =
            self.rules.iter().partition(|compiled| compiled.rule.otherwise == Action::Warn);
        for compiled in stopping.into_iter().chain(warning) {
            let columns = compiled.inputs.iter().map(|input| rows.column(*input).clone()).collect();
            let mut marks = BooleanBufferBuilder::new(rows.num_rows());
            compiled.mark_broken(&RecordBatch::try_new(compiled.named.clone(), columns)?, &mut marks);
            let mut marks = &marks.finish() & &is_judged;
            if compiled.rule.otherwise == Action::Warn && !broken.is_empty() {
                marks = &marks & &!&is_stopped;
            }
            let Some(first) = marks.set_indices().next() else { continue };
            let (rule, count) = (compiled.rule.clone(), marks.count_set_bits() as u64);
            breaches.push(Breach {
                rule,
                rows: count,
                position: Some(first as u64),
                keys: self.keys_of(&rows, first),
            });
            if compiled.rule.otherwise != Action::Warn {
                is_stopped = &is_stopped | &marks;
                broken.push((compiled.rule.name.as_str(), marks));
            }
        }
        let breaches = Breaches(breaches);
        if broken.is_empty() {
            return Ok(Verdict { kept: rows, held: None, is_stopped, breaches });
        }
        let names = is_stopped.set_indices().map(|row| {
            let of_row = broken.iter().filter(|(_, marks)| marks.value(row));
            of_row.map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
        });
        let names: ArrayRef = Arc::new(StringArray::from_iter_values(names.collect::<Vec<_>>()));
        let stopped = filter_record_batch(&rows, &BooleanArray::from(is_stopped.clone()))?;
        let held = self.holding.as_ref().map(|holding| holding.rows(&stopped, names)).transpose()?;
        Ok(Verdict { kept: without(&rows, &is_stopped)?, held, is_stopped, breaches })
    }

    /// Refuses rows that break a rule with `reject`, or one with `hold` if they cannot be held. `file` is empty if they have none.
    ///
    /// # Errors
    /// They do.
    pub fn check(&self, breaches: &Breaches, may_hold: bool, file: &str) -> Result<()> {
        let may_hold = may_hold && self.holding.is_some();
        let is_fatal = |breach: &&Breach| match breach.rule.otherwise {
            Action::Warn => false,
            Action::Reject => true,
            Action::Hold => !may_hold,
        };
        let Some(breach) = breaches.0.iter().filter(is_fatal).min_by_key(|breach| breach.position) else {
            return Ok(());
        };
        let Rule { name, check, otherwise, .. } = breach.rule.as_ref();
        let advice = match otherwise {
            Action::Hold => {
                "no view can hold it, so correct it, or apply the definition again and write to the newest version"
            }
            _ => "correct it, or let the rule say `else: hold`",
        };
        let file = (!file.is_empty()).then(|| file.to_owned());
        let rule = format!("the rule `{name}` of {} ({check}); {advice}", self.view);
        Err(Error::BreaksRule { file, row: breach.first(), rule })
    }

    /// A notice for each rule that is broken or outdated.
    pub fn notices(&self, breaches: &Breaches, file: &str) -> Vec<Notice> {
        let notice = |breach: &Breach| {
            let (Rule { name, check, otherwise, .. }, first) = (breach.rule.as_ref(), breach.first());
            let (code, outcome) = match (otherwise, self.held_view()) {
                (Action::Warn, _) => (NoticeCode::RuleBroken, "written".to_owned()),
                (_, Some(held)) => (NoticeCode::RowsHeld, format!("held in `{}`", held.name)),
                (_, None) => (NoticeCode::RowsHeld, "held".to_owned()),
            };
            let message =
                format!("rows that break the rule `{name}` ({check}) are {outcome}, such as {first}");
            Notice::new(code, message).in_file(file).with_cause(first).with_rows(breach.rows)
        };
        let outdated =
            self.outdated.iter().cloned().map(|message| Notice::new(NoticeCode::Outdated, message));
        breaches.0.iter().map(notice).chain(outdated).collect()
    }

    fn keys_of(&self, rows: &RecordBatch, row: usize) -> String {
        let columns =
            rows.schema_ref().fields().iter().zip(rows.columns()).take(self.schema.event_time() + 1);
        let shown =
            columns.map(|(field, column)| format!("{}={}", field.name(), values::text(field, column, row)));
        shown.collect::<Vec<_>>().join(", ")
    }
}

/// Converts canonical rows of a version to those of `held`, which get `reason` in `broken_rules`.
///
/// # Errors
/// `held` lacks one of their columns.
pub fn hold_in(
    held: &ViewDefinition,
    view: &ViewDefinition,
    rows: &RecordBatch,
    reason: &str,
) -> Result<RecordBatch> {
    let holding = Holding::of(held.clone(), view, &named_columns(view, view)).ok_or_else(|| {
        Error::Invalid(format!(
            "some rows must be held, but {held} lacks a column of {view}; write to `{}` without a version",
            view.name
        ))
    })?;
    holding.rows(rows, Arc::new(StringArray::from(vec![reason; rows.num_rows()])))
}

/// The rows that are not marked.
///
/// # Errors
/// There is another number of marks.
pub fn without(rows: &RecordBatch, marks: &BooleanBuffer) -> Result<RecordBatch> {
    match marks.len() == rows.num_rows() {
        true => Ok(filter_record_batch(rows, &BooleanArray::from(!marks))?),
        false => Err(Error::Internal("two versions of a view read other rows from the same data".into())),
    }
}

impl CompiledRule {
    /// Appends for each row whether it breaks the rule. If the expression fails, the rows for which it does are found by halving.
    fn mark_broken(&self, rows: &RecordBatch, marks: &mut BooleanBufferBuilder) {
        let count = rows.num_rows();
        let values = catch_panic(|| self.expression.evaluate(rows)).ok().and_then(Result::ok);
        match values
            .as_ref()
            .and_then(|values| values.as_boolean_opt())
            .filter(|values| values.len() == count)
        {
            Some(values) => match values.nulls() {
                Some(nulls) => marks.append_buffer(&(&!values.values() & nulls.inner())),
                None => marks.append_buffer(&!values.values()),
            },
            None if count <= 1 => marks.append_n(count, true),
            None => {
                self.mark_broken(&rows.slice(0, count / 2), marks);
                self.mark_broken(&rows.slice(count / 2, count - count / 2), marks);
            }
        }
    }
}

impl Breaches {
    /// Adds those of later rows. `before` is the number of rows before them in their file or stream, if they have one.
    pub fn add(&mut self, later: Self, before: Option<u64>) {
        for breach in later.0 {
            match self.0.iter_mut().find(|known| known.rule == breach.rule) {
                Some(known) => known.rows += breach.rows,
                None => {
                    let position = breach.position.zip(before).map(|(own, before)| own + before);
                    self.0.push(Breach { position, ..breach });
                }
            }
        }
    }

    /// Names the same rows as the earlier batches of a stream did, so that clients can add up their notices.
    pub fn follow(&mut self, earlier: &mut Self) {
        for breach in &mut self.0 {
            match earlier.0.iter().find(|known| known.rule == breach.rule) {
                Some(known) => breach.position = known.position,
                None => earlier.0.push(breach.clone()),
            }
        }
    }
}

impl Breach {
    fn first(&self) -> String {
        self.position
            .map_or_else(|| format!("the row with {}", self.keys), |position| format!("row {}", position + 1))
    }
}
