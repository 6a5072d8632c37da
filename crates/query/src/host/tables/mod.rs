//! The tables, one module each. The rows of views and training sets are read from their files; [`system`] has tables about the store.
//!
//! There is one catalog. Each project is a schema in it. Everything here blocks.

mod dataset;
mod inputs;
mod joined_labels;
mod system;
mod table_name;
mod view;
mod view_source;

use std::{collections::BTreeMap, fmt, sync::Arc};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use dataset::DatasetTable;
use joined_labels::JoinedLabels;
use lineate_node::sql::{self, QueryInput, SYSTEM, SchemaInfo};
use lineate_segment::{merge::MarkedRows, segment::ReadCounts};
use lineate_types::{Name, ServiceDefinition, VersionedName};
use table_name::{Shows, TableName};
pub(super) use view::ViewTable;

use super::session::Session;
use crate::{
    Error, Result,
    protocol::{
        Averages, Part, Purpose, Qualified, ScanRequest, ScanSize, Segments, TableKind, TableRef, required,
    },
};

/// Takes rows. It fails if nothing reads them any more.
pub(crate) type Take<'t> = dyn FnMut(RecordBatch) -> lineate_node::Result<()> + 't;

/// Like [`Take`], for an executor.
pub(crate) type TakePiece<'t> = dyn FnMut(Piece) -> lineate_node::Result<()> + 't;

/// Some rows of a scan.
pub(crate) enum Piece {
    Rows(RecordBatch),
    /// They are in the segment at this place, which the executor reads itself.
    Marked(usize, MarkedRows),
}

/// A table, as one query sees it.
pub(crate) trait Table {
    fn schema(&self) -> SchemaRef;

    fn kind(&self) -> TableKind {
        TableKind::Other
    }

    /// Only a table with the features of a service has any.
    fn averages(&self) -> Averages {
        Averages::new()
    }

    /// What it reads, for the lineage of the result. `None` if it is about the store.
    fn input(&self) -> Option<QueryInput> {
        None
    }

    /// Plans to read some rows and columns.
    ///
    /// # Errors
    /// Statistics are wanted, and the rows cannot be opened.
    fn scan(&self, request: ScanRequest) -> Result<(Arc<dyn Source>, ScanSize)>;
}

/// Rows that a scan reads, in one or more parts. Shown by `EXPLAIN`.
pub(crate) trait Source: fmt::Display + Send + Sync {
    /// Reads the rows of a part. Only a join has labels. Must end when `take` fails.
    ///
    /// # Errors
    /// The rows cannot be read, or `take` fails.
    fn read(&self, part: &Part, labels: Option<RecordBatch>, take: &mut Take<'_>) -> Result<()>;

    /// Like [`Self::read`], but may leave rows in their segments.
    ///
    /// # Errors
    /// Those of [`Self::read`].
    fn read_pieces(&self, part: &Part, labels: Option<RecordBatch>, take: &mut TakePiece<'_>) -> Result<()> {
        self.read(part, labels, &mut |batch| take(Piece::Rows(batch)))
    }

    /// The columns as they are stored, and the segments from which an executor can read them.
    ///
    /// # Errors
    /// The rows cannot be opened.
    fn segments(&self) -> Result<Option<(SchemaRef, Segments)>> {
        Ok(None)
    }

    /// What was read of segments so far, for all parts. `None` if the rows are elsewhere.
    fn reads(&self) -> Option<&ReadCounts> {
        None
    }
}

/// Opens a table. Only a join has `labels`.
///
/// # Errors
/// There is none with this name, or the caller may not read its project.
pub(super) fn open(
    session: &Arc<Session>,
    wanted: &TableRef,
    labels: Option<SchemaRef>,
) -> Result<Box<dyn Table>> {
    if session.derivation.is_some() {
        inputs::check(wanted, &session.schema)?;
    }
    Ok(match wanted {
        TableRef::Named(table) if table.schema == SYSTEM => system::open(session, &table.name)?,
        TableRef::Named(table) => open_stored(session, table)?,
        TableRef::Earlier { table, time } => Box::new(ViewTable::open(session, table)?.at(time)?),
        TableRef::Joined { service, time_column } => {
            Box::new(JoinedLabels::open(session, service, &required(labels)?, time_column)?)
        }
    })
}

/// Plans to read a table, and records the read first, unless the caller only gets the names and types of columns.
///
/// # Errors
/// The read cannot be recorded, or as [`Table::scan`].
pub(super) fn scan(
    session: &Session,
    table: &dyn Table,
    request: ScanRequest,
) -> Result<(Arc<dyn Source>, ScanSize)> {
    let keys = request.narrowed.as_ref().and_then(|narrowed| narrowed.keys.as_deref());
    match (table.kind(), keys, table.input()) {
        _ if session.purpose == Purpose::Describe => {}
        (TableKind::View(view), Some([key]), _) => session.note_key(&view, key),
        (_, _, Some(input)) => session.record_scan(&input)?,
        (_, _, None) => {}
    }
    table.scan(request)
}

/// The projects that the caller may read, and `system`.
pub(super) fn schema_names(session: &Session) -> Vec<String> {
    let projects = session.catalog.projects().into_iter().filter(|project| session.may_read(Some(project)));
    projects.map(ToString::to_string).chain([SYSTEM.to_owned()]).collect()
}

/// The tables of a schema, in their newest versions. Others can be named, but are not listed. Most people want only the newest.
pub(super) fn table_names(session: &Session, schema: &str) -> Vec<String> {
    if schema == SYSTEM {
        return system::names();
    }
    let Some(project) = Name::new(schema).ok().filter(|project| session.may_read(Some(project))) else {
        return Vec::new();
    };
    let views = session.catalog.views().filter(|view| view.project == project && view.aggregates().is_none());
    let mut versions: Vec<_> = views.collect();
    versions.sort_by_key(|view| view.version);
    let newest: BTreeMap<&Name, _> = versions.into_iter().map(|view| (&view.name, view)).collect();
    let name = |name: &Name, shows: Shows| {
        TableName { of: VersionedName { name: name.clone(), version: None }, shows }.to_string()
    };
    let tables = [Shows::View, Shows::Events, Shows::History];
    let of_views = newest.into_values().flat_map(|view| tables.map(|shows| name(&view.name, shows)));
    let datasets = dataset::names(session, &project);
    of_views.chain(datasets.iter().map(|dataset| name(dataset, Shows::Dataset))).collect()
}

/// All schemas and their tables. With columns, those tables are left out whose columns cannot be read.
pub(super) fn list(session: &Arc<Session>, with_columns: bool) -> Vec<SchemaInfo> {
    let table = |schema: &str, name: String| {
        if !with_columns {
            return Some(sql::TableInfo { name, columns: None });
        }
        let named = TableRef::Named(Qualified { schema: schema.to_owned(), name: name.clone() });
        let found = open(session, &named, None);
        let found =
            found.inspect_err(|error| tracing::warn!(schema, table = name, %error, "cannot list a table"));
        Some(sql::TableInfo { columns: Some(found.ok()?.schema()), name })
    };
    let schema = |name: String| {
        let tables =
            table_names(session, &name).into_iter().filter_map(|found| table(&name, found)).collect();
        SchemaInfo { name, tables }
    };
    schema_names(session).into_iter().map(schema).collect()
}

/// Opens a view, a history or a training set.
fn open_stored(session: &Arc<Session>, table: &Qualified) -> Result<Box<dyn Table>> {
    let project = session.project_of(table)?;
    let TableName { of, shows } = table.name.parse()?;
    if shows == Shows::Dataset {
        return Ok(Box::new(DatasetTable::open(session, &project, &of)?));
    }
    match ViewTable::open(session, table) {
        Ok(table) => Ok(Box::new(table)),
        Err(_) if session.served.node.records().dataset(&project, &of).is_ok() => {
            Err(Error::NotFound(format!("`{of}` is a training set; its table is `{of}__dataset`")))
        }
        Err(unknown) => Err(unknown),
    }
}

/// The averages that a service returns. A column of labels can have the name of a hidden one.
fn averages_of(session: &Session, service: &ServiceDefinition) -> Averages {
    session.catalog.averages_of_decimals(service.features.iter().filter(|feature| !feature.is_hidden()))
}

/// The name of a training set or a service.
fn versioned(named: &Qualified) -> Result<VersionedName> {
    named.name.parse::<VersionedName>().map_err(|cause| Error::Invalid(cause.to_string()))
}
