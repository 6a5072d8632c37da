//! Checks that are queries. A query may only read the project of its check, even if its caller may read others.

use std::{collections::BTreeSet, sync::Arc};

use futures::StreamExt;
use lineate_node::sql::{MayRead, Query, QueryInput, QueryRows, SqlEngine};
use lineate_types::{ErrorKind, HasKind, Hash, LOST_FRACTION, Name, NodeKind, NodeRef, QUERY_WARNINGS};

use crate::{CheckResult, Finding, Result, State, Store, blocking, invalid, models};

/// Further rows of a failure are not counted.
const COUNTED_ROWS: usize = 10_000;

/// Fills in the result.
pub(crate) async fn run(store: &Store, statement: &str, result: &mut CheckResult) -> Result<()> {
    statement.clone_into(&mut result.query);
    let inputs = engine(store)?.plan(of_project(&result.project, statement)).await?.inputs;
    let (node, project) = (store.node.clone(), result.project.clone());
    let at_risk = blocking(move || {
        let dataset = |input: &QueryInput| match input.node.parse::<NodeRef>() {
            Ok(named @ NodeRef::Named { kind: NodeKind::Dataset, .. }) => {
                node.meta().read().resolve(&named).ok().map(|found| found.id)
            }
            _ => None,
        };
        let datasets: Vec<Hash> = inputs.iter().filter_map(dataset).collect();
        Ok(models::at_risk(&node, &project, &views_among(&inputs), &datasets))
    })
    .await?;
    // A result that an error leaves unknown names the models, too.
    if let Err(error) = count_rows(store, statement, result).await {
        result.summary.cause = Some(error.phrase());
    }
    at_risk.add_to(result);
    Ok(())
}

/// Fills in the summary.
async fn count_rows(store: &Store, statement: &str, result: &mut CheckResult) -> Result<()> {
    let (mut batches, mut rows) = (start(store, &result.project, statement).await?.batches, 0);
    while let Some(batch) = batches.next().await {
        rows += batch?.num_rows();
        if rows >= COUNTED_ROWS {
            break;
        }
    }
    let detail = match rows {
        0 => "its query returns no row".to_owned(),
        1 => "its query returns 1 row".to_owned(),
        COUNTED_ROWS.. => format!("its query returns at least {COUNTED_ROWS} rows"),
        rows => format!("its query returns {rows} rows"),
    };
    result.summary = Finding::new("", State::of(rows == 0), detail).measured(
        "rows",
        rows.min(COUNTED_ROWS) as f64,
        Some(0.0),
    );
    Ok(())
}

pub(crate) async fn start(store: &Store, project: &Name, statement: &str) -> Result<QueryRows> {
    query_warnings(store, project, statement).await?;
    Ok(engine(store)?.run(of_project(project, statement)).await?)
}

/// Why the result of a query may not be what its author means.
///
/// # Errors
/// Those of [`views_read`], or it drops a fraction that an earlier release kept. A check has no revision, and its result shows no warning.
pub async fn query_warnings(store: &Store, project: &Name, statement: &str) -> Result<Vec<String>> {
    let planned = engine(store)?.plan(of_project(project, statement)).await?;
    if let Some(why) = planned.columns.metadata().get(LOST_FRACTION) {
        return Err(invalid(why.as_str()));
    }
    let lines = planned.columns.metadata().get(QUERY_WARNINGS).into_iter().flat_map(|text| text.lines());
    Ok(lines.map(str::to_owned).collect())
}

/// The views that a query reads.
///
/// # Errors
/// It is invalid, or names a table that does not exist in its project.
pub async fn views_read(store: &Store, project: &Name, statement: &str) -> Result<BTreeSet<Name>> {
    Ok(views_among(&engine(store)?.plan(of_project(project, statement)).await?.inputs))
}

fn views_among(inputs: &BTreeSet<QueryInput>) -> BTreeSet<Name> {
    let view = |node: &str| match node.parse() {
        Ok(NodeRef::Named { kind: NodeKind::View, name, .. }) => Some(name.name),
        _ => None,
    };
    inputs.iter().filter_map(|input| view(&input.node)).collect()
}

/// Finds the mistakes of a query that do not depend on its tables, which may not be defined yet.
///
/// # Errors
/// It has one.
pub async fn plan_without_tables(store: &Store, project: &Name, statement: &str) -> Result<()> {
    let query = Query {
        may_read: Arc::new(|_| Err("no table is read".to_owned())),
        ..of_project(project, statement)
    };
    match engine(store)?.plan(query).await {
        Err(error) if error.kind() != ErrorKind::PermissionDenied => Err(error.into()),
        _ => Ok(()),
    }
}

fn engine(store: &Store) -> Result<&dyn SqlEngine> {
    store
        .engine
        .as_deref()
        .ok_or_else(|| invalid("this program was built without SQL, so it runs no queries"))
}

fn of_project(project: &Name, statement: &str) -> Query {
    let own = project.clone();
    let may_read: MayRead = Arc::new(move |project| match project == Some(&own) {
        true => Ok(()),
        false => Err(format!("a check may only read its own project, `{own}`")),
    });
    Query { project: Some(project.clone()), ..Query::new(statement.to_owned(), may_read) }
}
