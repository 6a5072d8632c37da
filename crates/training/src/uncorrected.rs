//! Repeats the join of a training set with on-demand features that lack the corrections to SQL, as the checker of a certificate does.
//!
//! A client cannot do this for expressions with hidden inputs, because the training set lacks these.

use std::{collections::BTreeMap, sync::Arc};

use lineate_node::{Cancellation, Node, ServicePlan, api::OnProgress};
use lineate_segment::schema::lineate_type;
use lineate_state::{catalog::ExpressionEngine, meta::DatasetState};
use lineate_types::{DataType, OnDemandFeature, Revision, ServiceDefinition, VersionedName};

use crate::{
    Result,
    create::histories,
    join::{Hashed, Join},
    verify::recorded_hashes,
    worker::Worker,
};

/// Returns the on-demand features of a verified training set that have the recorded values without the corrections, too. `revision` is
/// how the checker reads them.
///
/// # Errors
/// Those of [`verify`](crate::verify()).
pub async fn equal_without_corrections(
    node: &Node,
    dataset: DatasetState,
    revision: Revision,
    progress: OnProgress,
) -> Result<Vec<String>> {
    let title = format!("{}@v{}", dataset.draft.name, dataset.version);
    let project = dataset.draft.project.clone();
    let progress = node.tasks().list_work("verification", Some(project), title).following(progress);
    let joiner = node.clone();
    node.tasks()
        .work(|cancellation| async move { compare(joiner, dataset, revision, progress, cancellation).await })
        .await
}

async fn compare(
    node: Node,
    dataset: DatasetState,
    revision: Revision,
    progress: OnProgress,
    cancellation: Cancellation,
) -> Result<Vec<String>> {
    let name =
        VersionedName { name: dataset.draft.service.clone(), version: Some(dataset.draft.service_version) };
    let own = node.definitions().service_plan(Some(&dataset.draft.project), &name)?;
    let snapshot = node.reads().snapshot(Some(dataset.draft.snapshot), &histories(&own)).await?;
    let repeat = move || -> Result<Vec<String>> {
        let service = without_corrections(&own, revision, &node.definitions().expression_engine());
        if service.returned_on_demand().next().is_none() {
            return Ok(Vec::new());
        }
        let plan = Arc::new(node.reads().plan_in(node.meta().read().catalog(), &service)?);
        let (recorded, _) = recorded_hashes(&node, &dataset)?;
        let names = dataset.draft.columns.iter().map(|column| &column.name);
        let recorded: BTreeMap<_, _> = names.zip(recorded).collect();
        let (mode, corrections) =
            (dataset.draft.mode, node.time().clock_corrections().recorded_by(dataset.created));
        let worker =
            Worker { node, plan, snapshot, mode, corrections, is_verification: true, progress, cancellation };
        let join = Join::open(&worker, &dataset.draft.spine)?;
        let joined = join.run("computing without corrections", Hashed::Features, None, None)?;
        let columns = worker.plan.output.fields().iter().zip(joined.hashes);
        let equal = columns
            .skip(worker.plan.stored_features())
            .filter(|(field, hash)| recorded.get(field.name()) == Some(hash));
        Ok(equal.map(|(field, _)| field.name().clone()).collect())
    };
    tokio::task::spawn_blocking(repeat).await?
}

/// The service in a revision without corrections. It lacks the expressions that this revision refuses, and those that use them.
fn without_corrections(
    plan: &ServicePlan,
    revision: Revision,
    engine: &impl ExpressionEngine,
) -> ServiceDefinition {
    let stored = plan.output.fields().iter().take(plan.stored_features()).chain(&plan.hidden);
    let stored = stored.filter_map(|field| Some((field.name().clone(), lineate_type(field)?)));
    let sent = plan.request_columns().iter();
    let sent = sent.map(|(name, data_type)| (name.to_string(), data_type.clone()));
    let time = (OnDemandFeature::AS_OF.to_owned(), DataType::Timestamp);
    let mut known: BTreeMap<String, DataType> = stored.chain(sent).chain([time]).collect();
    let mut service = ServiceDefinition { revision, ..plan.service.clone() };
    if let Some(on_demand) = &mut service.on_demand {
        on_demand.features.retain_mut(|feature| {
            let Some(expression) = with_own_type(feature, &known, plan.service.revision, revision, engine)
            else {
                return false;
            };
            feature.expression = expression;
            known.entry(feature.name.to_string()).or_insert_with(|| feature.data_type.clone());
            true
        });
    }
    service
}

/// The expression of a feature, written so that it has the type of the feature in a revision. `None` if there is no such form.
/// `defined_in` is the revision of its service.
fn with_own_type(
    feature: &OnDemandFeature,
    known: &BTreeMap<String, DataType>,
    defined_in: Revision,
    revision: Revision,
    engine: &impl ExpressionEngine,
) -> Option<String> {
    let inputs = feature.inputs.iter().map(|name| Some((name.clone(), known.get(name)?.clone())));
    let inputs = inputs.collect::<Option<Vec<_>>>()?;
    let fits = |text: &str| {
        engine.check(revision, text, &inputs).is_ok_and(|found| found.data_type == feature.data_type)
    };
    let plain = defined_in.for_checker(&feature.expression);
    if fits(&plain) {
        return Some(plain);
    }
    let sql_type = match feature.data_type {
        DataType::Int32 => "INT".to_owned(),
        DataType::Int64 => "BIGINT".to_owned(),
        DataType::UInt64 => "BIGINT UNSIGNED".to_owned(),
        DataType::Float32 => "FLOAT".to_owned(),
        DataType::Float64 => "DOUBLE".to_owned(),
        DataType::Decimal { precision, scale } => format!("DECIMAL({precision}, {scale})"),
        _ => return None,
    };
    // The expression can end with a comment. A cast that loses something returns null, as in the checker, so it hides no difference.
    let value = format!("({}\n)", feature.expression);
    let cast = format!("CAST({value} AS {sql_type})");
    Some(defined_in.for_checker(&format!("CASE WHEN {cast} = {value} THEN {cast} END")))
        .filter(|text| fits(text))
}
