//! The tables, one module each. The rows of views and training sets are read from their files; [`system`] has tables about the store.

/// Implements `TableProvider::scan` with the async method `plan` of a table, which returns a `ScanExec`.
///
/// `async_trait` would give it bounds on its lifetimes. Under such bounds, the compiler cannot reuse what it knows about types, and needs
/// seconds for each table to find out that an `Expr` may be sent between threads. So the future is made in a function without bounds.
macro_rules! scan_with_plan {
    ($table:ident) => {
        fn scan<'a, 'b, 'c, 'd, 'e>(
            &'a self,
            engine: &'b dyn EngineSession,
            columns: Option<&'c Vec<usize>>,
            conditions: &'d [Expr],
            limit: Option<usize>,
        ) -> futures::future::BoxFuture<'e, EngineResult<Arc<dyn ExecutionPlan>>>
        where
            'a: 'e,
            'b: 'e,
            'c: 'e,
            'd: 'e,
        {
            fn planned<'a>(
                table: &'a $table,
                engine: &'a dyn EngineSession,
                columns: Vec<usize>,
                conditions: &'a [Expr],
                limit: Option<usize>,
            ) -> futures::future::BoxFuture<'a, EngineResult<Arc<dyn ExecutionPlan>>> {
                let planning = async move {
                    let plan = table.plan(engine, columns, conditions, limit).await?;
                    Ok(Arc::new(plan) as Arc<dyn ExecutionPlan>)
                };
                futures::FutureExt::boxed(planning)
            }
            let columns = columns.cloned().unwrap_or_else(|| (0..self.schema().fields().len()).collect());
            planned(self, engine, columns, conditions, limit)
        }
    };
}

mod dataset;
mod joined_labels;
pub(crate) mod system;
mod view;

pub(crate) use dataset::DatasetTable;
pub(crate) use joined_labels::JoinedLabels;
pub(crate) use view::{OneKey, ViewTable};
