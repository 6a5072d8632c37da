//! What the tables of one query have in common: the node, the time up to which they are read, and the caller.

use std::{
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use arrow::array::{Array, ArrayRef, RecordBatch};
use datafusion::common::ScalarValue;
use lineate_node::{
    Node,
    api::Freshness,
    sql::{MayRead, Query, SYSTEM, ScannedRows},
};
use lineate_segment::run::column_bytes;
use lineate_state::{catalog::Catalog, meta::Meta};
use lineate_types::{ClockCorrections, Name, TimestampUs, limits};
use tokio::{runtime::Handle, task::spawn_blocking};

use crate::{Error, Result, catalog::INFORMATION_SCHEMA, type_limits::is_parameter};

/// A node, and the runtime that serves it.
#[derive(Clone)]
pub(crate) struct ServedNode {
    pub(crate) node: Node,
    serving: Handle,
    /// The catalog of the last query. Most queries find the same one.
    catalog: Arc<Mutex<Arc<Catalog>>>,
}

/// The state of the node when a query begins.
pub(crate) struct Present {
    /// A commit time that includes everything that was acknowledged.
    time: TimestampUs,
    catalog: Arc<Catalog>,
}

/// One query.
pub(crate) struct Session {
    pub(crate) served: ServedNode,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) corrections: ClockCorrections,
    /// The commit time up to which all tables are read.
    pub(crate) up_to: TimestampUs,
    /// The training sets by project and name. Empty unless the query lists tables.
    pub(crate) datasets: Vec<(Name, Name)>,
    /// The schema of tables that are named without one.
    pub(crate) schema: String,
    /// The values of `$1`, `$2` and so on. Empty if there are none yet.
    pub(crate) parameters: Vec<ScalarValue>,
    pub(crate) scanned: Arc<ScannedRows>,
    may_read: MayRead,
}

impl ServedNode {
    /// Must be called in the runtime that serves the node.
    pub(crate) fn new(node: Node) -> Self {
        Self { node, serving: Handle::current(), catalog: Arc::default() }
    }

    /// Runs blocking work on a thread of the node. The threads of queries have a low priority, so one that holds a lock of the node
    /// could keep lookups waiting.
    ///
    /// # Errors
    /// The process cannot start a thread, or the work panics.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Node) -> T + Send + 'static,
    ) -> Result<T> {
        let node = self.node.clone();
        // A new thread has the priority of the one that starts it, so a task of the node does that.
        let working = self.serving.spawn(async move { spawn_blocking(move || work(&node)).await });
        Ok(working.await.flatten().map_err(lineate_node::Error::from)?)
    }

    /// Returns the time and the catalog for a query. Not for the threads of queries: it runs in the task of the request, like a lookup,
    /// and needs no other thread unless the catalog has changed.
    ///
    /// # Errors
    /// The leader of the cluster cannot be reached.
    pub(crate) async fn present(&self) -> Result<Present> {
        let time = self.node.lookup_time(None, Freshness::default()).await?.read_point();
        let known = Arc::clone(&self.last_catalog());
        if known.version() == self.node.catalog_version() {
            return Ok(Present { time, catalog: known });
        }
        let catalog = Arc::new(self.run(Node::catalog).await?);
        *self.last_catalog() = catalog.clone();
        Ok(Present { time, catalog })
    }

    /// Waits on a thread of a query for work that a task of the node does. Not for async tasks.
    ///
    /// # Errors
    /// The work panics, or the node stops.
    pub(crate) fn wait<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T> {
        Ok(self.serving.block_on(self.serving.spawn(work)).map_err(lineate_node::Error::from)?)
    }

    fn last_catalog(&self) -> MutexGuard<'_, Arc<Catalog>> {
        self.catalog.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Session {
    /// Begins a query. Its tables include everything that was acknowledged, unless it says up to when it reads.
    ///
    /// # Errors
    /// Its project or its parameters are invalid.
    pub(crate) async fn begin(
        served: &ServedNode,
        present: Present,
        query: &Query,
        lists_tables: bool,
    ) -> Result<Self> {
        let Present { time: now, catalog } = present;
        let up_to = query.up_to.map_or(now, |up_to| up_to.min(now));
        let datasets = match lists_tables {
            true => served.run(|node| stored_datasets(&node.meta().read())).await?,
            false => Vec::new(),
        };
        let project = query.project.as_ref().or(catalog.default_project());
        let schema = project.map_or_else(|| SYSTEM.to_owned(), ToString::to_string);
        // Its tables are only recognised if a statement names them with it.
        if schema == INFORMATION_SCHEMA {
            return Err(Error::NotFound(format!("`{schema}` is not a project; write `{schema}.tables`")));
        }
        Ok(Self {
            served: served.clone(),
            catalog,
            corrections: served.node.clock_corrections(),
            up_to,
            datasets,
            schema,
            parameters: values(query.parameters.as_ref())?,
            scanned: query.scanned.clone(),
            may_read: query.may_read.clone(),
        })
    }

    /// Whether the caller may read a project, or the whole store if none is named.
    pub(crate) fn may_read(&self, project: Option<&Name>) -> bool {
        (self.may_read)(project).is_ok()
    }

    /// # Errors
    /// The caller may not read a project.
    pub(crate) fn check_project(&self, project: &Name) -> Result<()> {
        (self.may_read)(Some(project)).map_err(Error::Forbidden)
    }

    /// The commit time up to which rows are read that show a time of day.
    ///
    /// # Errors
    /// The time is in the future.
    pub(crate) fn commit_time_at(&self, time: TimestampUs) -> Result<TimestampUs> {
        let now = self.served.node.now();
        if time > now {
            return Err(Error::Invalid(format!("{time} is in the future; the current time is {now}")));
        }
        Ok(self.corrections.commit_time_at(time).min(self.up_to))
    }

    /// The time of day up to which the query reads.
    pub(crate) fn present(&self) -> TimestampUs {
        self.corrections.time_of(self.up_to)
    }
}

/// The values of some parameters.
///
/// # Errors
/// There are several rows of them, one is too large, or it has an unsupported type.
fn values(parameters: Option<&RecordBatch>) -> Result<Vec<ScalarValue>> {
    let Some(parameters) = parameters else { return Ok(Vec::new()) };
    if parameters.num_rows() != 1 {
        let rows = parameters.num_rows();
        return Err(Error::Invalid(format!("the parameters have {rows} rows, but a query takes one")));
    }
    let value = |(column, number): (&ArrayRef, usize)| {
        if !is_parameter(column.data_type()) {
            return Err(Error::Invalid(format!(
                "parameter ${number} has the type {}, but it must be a single value, or a list of such values",
                column.data_type()
            )));
        }
        let (bytes, most) = (column_bytes(column), limits::SQL_TEXT_BYTES);
        if bytes > most {
            return Err(Error::Invalid(format!(
                "parameter ${number} has {bytes} bytes, but at most {most} are allowed"
            )));
        }
        Ok(ScalarValue::try_from_array(column, 0)?)
    };
    parameters.columns().iter().zip(1..).map(value).collect()
}

/// The training sets whose rows can be read, by project and name.
fn stored_datasets(meta: &Meta) -> Vec<(Name, Name)> {
    let stored = meta.datasets().filter(|dataset| !dataset.draft.files.is_empty());
    let mut names: Vec<(Name, Name)> =
        stored.map(|dataset| (dataset.draft.project.clone(), dataset.draft.name.clone())).collect();
    names.dedup();
    names
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("up_to", &self.up_to).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{ListArray, NullArray, StringArray},
        buffer::OffsetBuffer,
        datatypes::Field,
    };

    use super::*;

    #[test]
    fn parameters_take_as_much_memory_as_they_have_bytes() {
        let values = |column: ArrayRef| values(RecordBatch::try_from_iter([("1", column)]).ok().as_ref());
        let list = |items: ArrayRef| {
            let item = Arc::new(Field::new_list_field(items.data_type().clone(), true));
            Arc::new(ListArray::new(item, OffsetBuffer::from_lengths([items.len()]), items, None)) as ArrayRef
        };
        let text: ArrayRef = Arc::new(StringArray::from(vec!["JFK"]));
        assert_eq!(values(text.clone()).expect("a text").len(), 1);
        assert_eq!(values(list(text.clone())).expect("a list").len(), 1);
        let nulls: ArrayRef = Arc::new(NullArray::new(500_000_000));
        let large: ArrayRef = Arc::new(StringArray::from(vec!["x".repeat(limits::SQL_TEXT_BYTES + 1)]));
        for (column, why) in
            [(list(nulls), "single value"), (list(list(text)), "single value"), (large, "bytes")]
        {
            let refusal = values(column).expect_err(why).to_string();
            assert!(refusal.contains(why), "{refusal}");
        }
    }
}
