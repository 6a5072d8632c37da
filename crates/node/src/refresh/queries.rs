//! Plans the queries of the derived views in a definition file.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::datatypes::{DataType as ArrowType, Field};
use lineate_segment::{matcher::ReadTime, schema::lineate_type};
use lineate_state::{
    Error as StateError,
    catalog::{
        Catalog, QueryOutcome, Revising,
        authored::{Definitions, QueryColumn, QueryPlan},
    },
};
use lineate_types::{
    Action, DataType, ErrorKind, HasKind, Name, Notice, NoticeCode, Phrase, Problem, Revision, TimestampUs,
    ViewDefinition, ViewId, phrase,
};
use tokio::{runtime::Handle, task::spawn_blocking};

use crate::{
    Error, Node, Result,
    sql::{Derivation, FoundInputs, PlannedQuery, Query, QueryDoubts, SqlEngine},
};

/// Returns a definition file with the plans of its queries, ready to be planned or applied. Also returns what the query of each view
/// probably does not mean as it is written.
///
/// # Errors
/// A query or one of its inputs is invalid, views read each other, or no executor can be started.
pub async fn plan_queries(
    node: &Node,
    engine: &Arc<dyn SqlEngine>,
    file: Definitions,
    revising: Revising,
) -> Result<(Definitions, BTreeMap<Name, Vec<Notice>>)> {
    let (node, engine, runtime) = (node.clone(), engine.clone(), Handle::current());
    let planning = move || {
        let (project, mut warnings) = (&file.project, BTreeMap::new());
        let plan_query = |catalog: &Catalog, name: &Name, sql: &str, revision: Revision| {
            let plan_with = |names: &BTreeSet<Name>| {
                let mut views: Vec<ViewDefinition> =
                    names.iter().flat_map(|name| catalog.view_versions(project, name)).cloned().collect();
                views.sort_by_key(|view| view.id);
                let derivation = Derivation::revised(views, ReadTime::at(node.time().now()), revision);
                let query = Query::of_derived_view(project, sql, derivation.clone());
                (runtime.block_on(engine.plan(query)), derivation)
            };
            // Copying all views for each query would take as long as the square of their number.
            let mut names = possible_names(sql);
            names.insert(name.clone());
            let (planned, derivation) = loop {
                let (planned, derivation) = plan_with(&names);
                let named = derivation.found().named.clone();
                if named.is_subset(&names) {
                    break (planned, derivation);
                }
                // It spells a name in another way, such as with escapes.
                names.extend(named);
            };
            let doubts = derivation.warnings();
            let wrong = if revision.tells_subquery_keys_apart() { Vec::new() } else { wrong_values(&doubts) };
            let mut notices: Vec<Notice> =
                doubts.pitfalls.iter().map(|pitfall| Notice::new(NoticeCode::SqlPitfall, pitfall)).collect();
            notices.extend(wrong.iter().map(|why| Notice::new(NoticeCode::Outdated, why)));
            notices.extend(retention_warnings(catalog, &derivation));
            warnings.insert(name.clone(), notices);
            let found = derivation.found();
            let plan = planned.map(|planned| query_plan(&planned, &derivation.views, &found));
            let has_query = |view: &ViewDefinition| {
                view.name == *name && view.derived().is_some_and(|derived| derived.sql.trim() == sql.trim())
            };
            // Only a view that already has such a query may keep it.
            let plan = match wrong.into_iter().next() {
                Some(why) if !derivation.views.iter().any(has_query) => {
                    Err(StateError::from(Problem::invalid(why)))
                }
                _ => plan.map_err(state_error),
            };
            QueryOutcome { named: found.named.clone(), plan }
        };
        let planned = node.catalog().plan_queries(&file, revising, plan_query)?;
        Ok((planned, warnings))
    };
    spawn_blocking(planning).await?
}

/// What a query computes wrongly in a revision that does not tell the keys of subqueries apart.
fn wrong_values(doubts: &QueryDoubts) -> Vec<Phrase> {
    let mut wrong = Vec::new();
    for name in &doubts.confused_names {
        wrong.push(phrase!(
            "the values can be wrong: a subquery compares one of several columns named `{name}` with the outer query, \
             and this revision can take the wrong one; run {apply_upgrade}, or rename it first, as in \
             `JOIN (SELECT {name} AS other FROM …)`";
            apply_upgrade = Action::apply_upgrade()
        ));
    }
    if doubts.has_merged_keys {
        wrong.push(phrase!(
            "the values can be wrong: if a subquery compares two values that differ only in an operator, such as \
             `a + b` and `a - b`, with the outer query, this revision computes only one of them; \
             run {apply_upgrade}, or write `b + a` for the first";
            apply_upgrade = Action::apply_upgrade()
        ));
    }
    wrong
}

/// A warning for each input whose history or events a planned query reads further back than they are kept.
fn retention_warnings(catalog: &Catalog, derivation: &Derivation) -> Vec<Notice> {
    let histories = derivation.scanned_histories().clone();
    let scans = derivation.scanned_times();
    let warnings = histories.into_iter().filter_map(|history| {
        let kept_for = catalog.kept_for(history)?;
        let start = scans.get(&history)?.min;
        if derivation.at.saturating_sub(kept_for) <= start {
            return None;
        }
        let ViewDefinition { name, event_time, .. } = derivation.views.iter().rfind(|view| view.history == history)?;
        let effect = if start == TimestampUs::MIN {
            format!("results leave out older rows; raise the retention, or give `{event_time}` a lower bound in the `WHERE` of the query")
        } else {
            "refreshes that lack older rows are refused or skipped; raise the retention, or shorten the window".to_owned()
        };
        let message = format!("the query sees only the last {kept_for} of {name}, which has a retention, so {effect}");
        Some(Notice::new(NoticeCode::OnlyKeptRows, message))
    });
    warnings.collect()
}

/// The words of a query that can be names of views, without endings such as `__history`.
fn possible_names(sql: &str) -> BTreeSet<Name> {
    let words = sql.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    words.filter_map(|word| Name::new(word.split("__").next()?.to_ascii_lowercase()).ok()).collect()
}

fn query_plan(planned: &PlannedQuery, views: &[ViewDefinition], found: &FoundInputs) -> QueryPlan {
    let inputs: Vec<ViewDefinition> =
        views.iter().filter(|view| found.opened.contains(&view.id)).cloned().collect();
    let source = |(view, column): &(ViewId, String)| {
        Some((inputs.iter().position(|input| input.id == *view)?, column.clone()))
    };
    // Functions such as `row_number` return unsigned integers, too. They are stored as `int64`.
    let is_unsigned = |(view, column): &(ViewId, String)| {
        let stored =
            inputs.iter().find(|input| input.id == *view).and_then(|input| input.stored_column(column));
        stored.is_some_and(|(_, data_type)| data_type.contains(&DataType::UInt64))
    };
    let keeps_unsigned = |position: usize| found.sources.get(position).into_iter().flatten().any(is_unsigned);
    let columns = planned.columns.fields().iter().enumerate().map(|(position, field)| QueryColumn {
        name: field.name().clone(),
        data_type: feature_type(field, keeps_unsigned(position)).ok_or_else(|| field.data_type().to_string()),
        sources: found
            .sources
            .get(position)
            .into_iter()
            .flatten()
            .filter_map(source)
            .collect::<BTreeSet<_>>(),
    });
    QueryPlan { columns: columns.collect(), inputs }
}

/// The type of the feature that stores a column of a result. `None` if there is none.
fn feature_type(field: &Field, keeps_unsigned: bool) -> Option<DataType> {
    Some(match field.data_type() {
        ArrowType::Int8 | ArrowType::Int16 | ArrowType::UInt8 | ArrowType::UInt16 => DataType::Int32,
        ArrowType::UInt64 if keeps_unsigned => DataType::UInt64,
        ArrowType::Duration(_) => DataType::Duration,
        ArrowType::UInt32 | ArrowType::UInt64 => DataType::Int64,
        ArrowType::Float16 => DataType::Float32,
        ArrowType::LargeUtf8 => DataType::String,
        ArrowType::LargeBinary => DataType::Bytes,
        ArrowType::FixedSizeBinary(16) => DataType::Uuid,
        ArrowType::Timestamp(..) => DataType::Timestamp,
        ArrowType::Date64 => DataType::Date,
        ArrowType::List(item) | ArrowType::LargeList(item) => {
            DataType::List(Box::new(feature_type(item, keeps_unsigned)?))
        }
        _ => lineate_type(field)?,
    })
}

/// Only a mistake in the query is one in the definition. After other errors, the same file can be applied again.
fn state_error(error: Error) -> StateError {
    match error.kind() {
        ErrorKind::Invalid | ErrorKind::NotFound => Problem::invalid(error.phrase()).into(),
        kind => lineate_state::Refusal::other(kind, &error.phrase()).into(),
    }
}
