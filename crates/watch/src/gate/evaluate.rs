//! Stores the outputs of a model version beside the labels of a test set, and records their metrics.
//!
//! They are a training set with the service and the snapshot of the test set. So it has the same features, and erasures reach it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{ArrayRef, RecordBatch},
    compute::{cast, concat, kernels::cmp::distinct},
    datatypes::{Field, Schema},
    ipc::writer::StreamWriter,
};
use lineate_intake::{ForeignFile, SpineIntake};
use lineate_ledger::record::{Certainty, Role};
use lineate_node::{
    Node, Upload,
    api::{LinkRequest, OnProgress},
};
use lineate_state::{
    catalog::watches::Metric,
    command::{Command, Evaluate},
    meta::{DatasetState, EvaluationState, ModelState},
};
use lineate_training::DatasetRequest;
use lineate_types::{Hash, Name, NodeRef, Principal, VersionedName, limits};

use super::{
    groups::check_uncut,
    scored::{ALL_ROWS, Scored},
    test_rows::{self, TestRows, position_of},
};
use crate::{Result, blocking, invalid, models, unreadable};

const OUTPUT: &str = "output";
/// How many rows of each group count, unless the caller says.
const DEFAULT_K: u32 = 10;
/// The most values of `k` in one evaluation.
const MOST_KS: usize = 16;

/// An evaluation to compute.
pub struct EvaluationRequest {
    /// The model version.
    pub model: ModelState,
    /// The test set, of the same project.
    pub test: DatasetState,
    /// Its column with the labels.
    pub label: String,
    /// A file with an output for each of its rows, in their order, and the name of the file.
    pub outputs: (Arc<Upload>, String),
}

/// Which rows are evaluated, and how they are ranked.
#[derive(Debug, Clone, Default)]
pub struct EvaluationOptions {
    /// The part of the test set's split that the outputs are for. `None` for all rows.
    pub split: Option<String>,
    /// The column that says which rows are ranked together. It adds `ndcg@k` and `recall@k`.
    pub group: Option<String>,
    /// The values of `k`. Empty means 10.
    pub k: Vec<u32>,
    /// The agents of the caller's groups that are approvers of a gate of the model.
    pub approving_groups: BTreeSet<Hash>,
}

impl EvaluationOptions {
    /// The metrics of rankings that are asked for.
    fn rankings(&self) -> Result<Vec<Metric>> {
        let given: BTreeSet<u32> = self.k.iter().copied().collect();
        if given.contains(&0) || given.len() > MOST_KS {
            return Err(invalid(format!("`k` must be at least 1, and can have up to {MOST_KS} values")));
        }
        if self.group.is_none() && !given.is_empty() {
            return Err(invalid("`k` needs `group`, the column that says which rows are ranked together"));
        }
        let default = (self.group.is_some() && given.is_empty()).then_some(DEFAULT_K);
        Ok(given.into_iter().chain(default).flat_map(|k| [Metric::NdcgAt(k), Metric::RecallAt(k)]).collect())
    }
}

/// Evaluates a version. A repetition adds another training set, and no use of the test set.
///
/// # Errors
/// The outputs do not fit the labels, no metric can be computed from them, the test set lacks the part, or its groups have no such
/// metrics.
pub async fn evaluate(
    node: &Node,
    principal: &Principal,
    request: EvaluationRequest,
    options: EvaluationOptions,
    progress: OnProgress,
) -> Result<EvaluationState> {
    let EvaluationRequest { model, test, label, outputs: (upload, path) } = request;
    let rankings = options.rankings()?;
    let (reader, set, name, asked) = (node.clone(), test.clone(), label.clone(), options.clone());
    let (rows, outputs) = blocking(move || {
        let rows = TestRows::new(&reader, &set, asked.split.as_deref())?;
        asked.group.iter().try_for_each(|group| check_uncut(&rows, group))?;
        let outputs = checked_outputs(&rows, &name, &asked, &ForeignFile::open_as(upload.path(), &path)?)?;
        Ok((rows, outputs))
    })
    .await?;
    let EvaluationOptions { split, group, approving_groups, .. } = options;
    let draft = &test.draft;
    let stem: String = model.draft.name.as_str().chars().take(50).collect();
    let name = Name::new(format!("{}_evaluation", stem.trim_end_matches('_')))
        .map_err(|cause| invalid(cause.to_string()))?;
    let request = DatasetRequest {
        project: Some(draft.project.clone()),
        name: name.clone(),
        service: VersionedName { name: draft.service.clone(), version: Some(draft.service_version) },
        spine: upload_labels(node, rows, outputs).await?,
        spine_path: format!(
            "outputs of {} on {}",
            models::title(&model),
            test_rows::title(&test, split.as_deref())
        ),
        time_column: draft.spine.time_column.clone(),
        mode: draft.mode,
        snapshot: Some(draft.snapshot),
        run: None,
        window_rows: limits::TRAINING_WINDOW_ROWS,
    };
    let version = lineate_training::create(
        node,
        principal,
        request,
        lineate_training::LabelOptions::default(),
        progress,
    )
    .await?
    .versioned
    .version;
    let stored = node.records().dataset(&draft.project, &VersionedName { name, version: Some(version) })?;
    for to in [model.record, test.record] {
        let (from, to, role) = (NodeRef::Id(stored.record), NodeRef::Id(to), Role::WasDerivedFrom);
        let (columns, foreign) = Default::default();
        node.records()
            .link(principal, LinkRequest { from, role, to, columns, certainty: Certainty::Claimed, foreign })
            .await?;
    }
    let (reader, name, by, outputs) = (node.clone(), label.clone(), group.clone(), stored.record);
    let metrics = blocking(move || {
        let (scored, _) = Scored::of_stored(&TestRows::new(&reader, &stored, None)?, &name, by.as_deref())?;
        metrics(&scored, &rankings)
    })
    .await?;
    let groups = Some(approving_groups).filter(|groups| !groups.is_empty());
    let evaluate =
        Evaluate { model: model.record, test: test.record, outputs, label, metrics, split, group, groups };
    node.records().of_watch(&principal.into(), &[], |_| Command::Evaluate(evaluate)).await?;
    let recorded = node.meta().read().evaluations().iter().rfind(|one| one.draft.outputs == outputs).cloned();
    Ok(recorded.ok_or_else(|| {
        lineate_node::Error::Internal("an evaluation is missing after it was recorded".into())
    })?)
}

/// Reads the outputs, and checks them before anything is stored. Blocks.
fn checked_outputs(
    tested: &TestRows,
    label: &str,
    options: &EvaluationOptions,
    file: &ForeignFile,
) -> Result<ArrayRef> {
    let test = &tested.set;
    let (rows, title) = (tested.count(), test_rows::title(test, options.split.as_deref()));
    if rows > limits::TEST_SET_ROWS || rows == 0 {
        let most = limits::TEST_SET_ROWS;
        return Err(invalid(format!("{title} has {rows} rows, and a test set has 1 to {most}")));
    }
    let position = position_of(test, label)?;
    if position >= test.draft.spine.columns as usize {
        return Err(invalid(format!("`{label}` is a feature of {title}; name a column of its labels")));
    }
    let (mut parts, mut count, mut beside) = (Vec::new(), 0, BTreeMap::<_, Vec<_>>::new());
    for batch in SpineIntake::without_time([]).open(file)? {
        let batch = batch?;
        let only = batch.columns().first().filter(|_| batch.num_columns() == 1);
        let column = batch.column_by_name(OUTPUT).or(only);
        parts.push(
            column
                .ok_or_else(|| {
                    invalid(format!("the outputs need the column `{OUTPUT}`, or only one column; their rows are in the order of the test set"))
                })?
                .clone(),
        );
        let labels = test.draft.columns.iter().take(test.draft.spine.columns as usize).enumerate();
        for (position, label) in labels.filter(|(_, label)| only.is_none() && label.name != OUTPUT) {
            batch
                .column_by_name(&label.name)
                .into_iter()
                .for_each(|part| beside.entry((position, &label.name)).or_default().push(part.clone()));
        }
        count += batch.num_rows() as u64;
        if count > rows {
            return Err(invalid(format!(
                "there are more outputs than the {rows} rows of {title}; each row needs one, in their order"
            )));
        }
    }
    if count < rows {
        return Err(invalid(format!(
            "there are {count} outputs for the {rows} rows of {title}; each row needs one, in their order, even if its label is null"
        )));
    }
    for ((position, name), sent) in beside {
        if let Some(row) = first_difference(&joined(&tested.column(position)?)?, &joined(&sent)?) {
            return Err(invalid(format!(
                "row {} of the outputs has another `{name}` than that of {title}; outputs are matched by position, so keep the order of the test set",
                row + 1
            )));
        }
    }
    metrics(&Scored::of(tested, label, options.group.as_deref(), &parts)?.0, &options.rankings()?)?;
    joined(&parts)
}

fn joined(parts: &[ArrayRef]) -> Result<ArrayRef> {
    concat(&parts.iter().map(AsRef::as_ref).collect::<Vec<_>>()).map_err(unreadable)
}

/// Only integers and text are compared: keys are such, and a file can have rounded others.
fn first_difference(stored: &ArrayRef, sent: &ArrayRef) -> Option<usize> {
    let kind = Some(stored.data_type()).filter(|kind| kind.is_integer() || kind.is_string())?;
    distinct(stored, &cast(sent, kind).ok()?).ok()?.values().set_indices().next()
}

/// All metrics that labels and outputs of this kind have, and those of `rankings`, as decimal text.
fn metrics(scored: &Scored, rankings: &[Metric]) -> Result<Vec<(String, String)>> {
    let measure = |metric: Metric| {
        scored.measure(metric, ALL_ROWS).map(|value| (metric.to_string(), value.to_string()))
    };
    let of_classes = if measure(Metric::F1).is_ok() { Metric::BINARY } else { Metric::MACRO };
    let wanted = Metric::ALL.into_iter().chain(Metric::OF_LEVEL_14).chain(of_classes);
    let mut metrics: Vec<_> = wanted.filter_map(|metric| measure(metric).ok()).collect();
    if metrics.is_empty() {
        return Err(invalid("no row of the test set has a label"));
    }
    for metric in rankings {
        metrics.push(measure(*metric).map_err(|why| invalid(format!("there is no `{metric}`: {why}")))?);
    }
    Ok(metrics)
}

/// Uploads the labels of the test set, with the outputs as their last column.
async fn upload_labels(node: &Node, tested: TestRows, outputs: ArrayRef) -> Result<u64> {
    let mut name = OUTPUT.to_owned();
    while tested.set.draft.columns.iter().any(|column| column.name == name) {
        name.insert_str(0, "model_");
    }
    let (node, runtime) = (node.clone(), tokio::runtime::Handle::current());
    blocking(move || {
        let positions: Vec<usize> = (0..tested.set.draft.spine.columns as usize).collect();
        let (of_labels, labels) = (tested.schema(positions.clone())?, tested.batches(positions)?);
        let fields = of_labels.fields().iter().cloned().chain([Arc::new(Field::new(
            name,
            outputs.data_type().clone(),
            true,
        ))]);
        let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
        let mut writer = StreamWriter::try_new(Vec::new(), &schema).map_err(unreadable)?;
        let (mut sink, mut done) = (runtime.block_on(node.writes().upload())?, 0);
        for batch in labels {
            let batch = batch?;
            if batch.num_rows() == 0 {
                continue;
            }
            let columns = batch.columns().iter().cloned().chain([outputs.slice(done, batch.num_rows())]);
            done += batch.num_rows();
            RecordBatch::try_new(schema.clone(), columns.collect())
                .and_then(|rows| writer.write(&rows))
                .map_err(unreadable)?;
            runtime.block_on(sink.write(std::mem::take(writer.get_mut()).into()))?;
        }
        runtime.block_on(sink.write(writer.into_inner().map_err(unreadable)?.into()))?;
        Ok(runtime.block_on(sink.finish())?.id)
    })
    .await
}
