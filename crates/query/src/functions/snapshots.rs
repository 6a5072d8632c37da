//! Tables at the snapshot of a training set: `view AT (SNAPSHOT => 'late@v1')`.

use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc};

use datafusion::{
    catalog::default_table_source::provider_as_source,
    common::TableReference,
    error::Result as EngineResult,
    logical_expr::{
        LogicalPlanBuilder,
        planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning},
    },
    sql::{
        parser::Statement,
        sqlparser::ast::{
            Expr, FunctionArg, FunctionArgExpr, FunctionArguments, TableFactor, TableVersion, Value, Visit,
            Visitor,
        },
    },
};
use lineate_types::{TimestampUs, VersionedName};

use super::project_of;
use crate::{Error, Result, catalog::TableName, error::passed_on, session::Session, tables::ViewTable};

/// Plans tables with a snapshot.
#[derive(Debug)]
pub(crate) struct Snapshots {
    session: Arc<Session>,
    /// The commit times, by the names of training sets as they are written.
    times: BTreeMap<String, TimestampUs>,
}

/// The training sets that a statement names, at most one for each table.
struct NamedDatasets(Vec<String>);

impl Snapshots {
    /// Looks up the snapshots that a statement names. Planning cannot do that, because it cannot wait for a thread of the node.
    ///
    /// # Errors
    /// A training set does not exist, or the caller may not read its project.
    pub(crate) async fn find(session: &Arc<Session>, statement: &Statement) -> Result<Self> {
        let mut times = BTreeMap::new();
        for written in named_datasets(statement) {
            let reference = TableReference::parse_str(&written);
            let project = project_of(session, &reference)?;
            session.check_project(&project)?;
            let name = reference.table().parse::<VersionedName>();
            let name = name.map_err(|cause| Error::Invalid(cause.to_string()))?;
            let dataset = session.served.run(move |node| node.dataset(&project, &name)).await??;
            times.insert(written, dataset.draft.snapshot);
        }
        Ok(Self { session: session.clone(), times })
    }

    /// The commit time at which a table is read, if it names a snapshot.
    fn time_of(&self, table: &TableFactor) -> Option<TimestampUs> {
        self.times.get(dataset_of(table)?).copied()
    }

    fn open(&self, table: &TableReference, snapshot: TimestampUs) -> Result<ViewTable> {
        let project = project_of(&self.session, table)?;
        let name: TableName = table.table().parse()?;
        Ok(ViewTable::open(&self.session, &project, &name)?.at_snapshot(snapshot))
    }
}

impl RelationPlanner for Snapshots {
    fn plan_relation(
        &self,
        relation: TableFactor,
        planner: &mut dyn RelationPlannerContext,
    ) -> EngineResult<RelationPlanning> {
        let (snapshot, name, alias) = match (self.time_of(&relation), relation) {
            (Some(snapshot), TableFactor::Table { name, alias, .. }) => (snapshot, name, alias),
            (_, other) => return Ok(RelationPlanning::Original(Box::new(other))),
        };
        let name = planner.object_name_to_table_reference(name)?;
        let table = self.open(&name, snapshot).map_err(passed_on)?;
        let plan = LogicalPlanBuilder::scan(name, provider_as_source(Arc::new(table)), None)?.build()?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, alias))))
    }
}

impl Visitor for NamedDatasets {
    type Break = ();

    fn pre_visit_table_factor(&mut self, table: &TableFactor) -> ControlFlow<()> {
        self.0.extend(dataset_of(table).map(ToOwned::to_owned));
        ControlFlow::Continue(())
    }
}

fn named_datasets(statement: &Statement) -> Vec<String> {
    match statement {
        Statement::Statement(statement) => {
            let mut named = NamedDatasets(Vec::new());
            // This visitor never breaks off.
            let _: ControlFlow<()> = statement.visit(&mut named);
            named.0
        }
        Statement::Explain(explain) => named_datasets(&explain.statement),
        // They are refused.
        Statement::CopyTo(_) | Statement::CreateExternalTable(_) | Statement::Reset(_) => Vec::new(),
    }
}

/// The name in `table AT (SNAPSHOT => 'name')`. `None` for any other table.
fn dataset_of(table: &TableFactor) -> Option<&str> {
    let TableFactor::Table { version: Some(TableVersion::Function(Expr::Function(at))), args: None, .. } =
        table
    else {
        return None;
    };
    let FunctionArguments::List(list) = &at.args else { return None };
    let [FunctionArg::Named { name, arg: FunctionArgExpr::Expr(Expr::Value(value)), .. }] =
        list.args.as_slice()
    else {
        return None;
    };
    let Value::SingleQuotedString(dataset) = &value.value else { return None };
    let is_snapshot =
        at.name.to_string().eq_ignore_ascii_case("at") && name.value.eq_ignore_ascii_case("snapshot");
    is_snapshot.then_some(dataset.as_str())
}
