//! What the rows of a file depend on, besides their segments.

use std::{io, sync::Arc};

use arrow::datatypes::{FieldRef, Schema, SchemaRef};
use lineate_segment::packed::RowPacker;
use lineate_types::{ClockCorrections, MatchMode};

use crate::table::Table;

/// Changes with the bytes of a file. Files of another format are deleted and written again.
const FORMAT: u32 = 1;

/// The columns of a table, and how it finds winners.
#[derive(Debug, Clone)]
pub(crate) struct Basis {
    columns: SchemaRef,
    /// `None` for events, of which all are kept.
    visibility: Option<(MatchMode, ClockCorrections)>,
}

impl Basis {
    pub(crate) fn of(table: &Table, corrections: &ClockCorrections) -> Self {
        match table {
            Table::Rows(history) => {
                Self::of_rows(history.layout().schema(), history.default_mode, corrections)
            }
            Table::Events(table) => Self::of_events(&table.columns),
        }
    }

    pub(crate) fn of_rows(columns: &SchemaRef, mode: MatchMode, corrections: &ClockCorrections) -> Self {
        Self { columns: columns.clone(), visibility: Some((mode, corrections.clone())) }
    }

    pub(crate) fn of_events(columns: &SchemaRef) -> Self {
        Self { columns: columns.clone(), visibility: None }
    }

    /// Whether a file with this basis has what a table needs. Columns that were added since are null in all of its segments.
    pub(crate) fn serves(&self, table: &Self) -> bool {
        let has_columns = Arc::ptr_eq(&self.columns, &table.columns)
            || table.columns.fields().starts_with(self.columns.fields());
        has_columns && self.visibility == table.visibility
    }

    /// A text for the rules, and one for each column. Values are in Arrow's row format, which can change with its version.
    pub(super) fn describe(&self) -> Vec<String> {
        let rules = format!("{FORMAT} {} {:?}", arrow::ARROW_VERSION, self.visibility);
        let columns = self.columns.fields().iter();
        [rules]
            .into_iter()
            .chain(columns.map(|field| format!("{} {}", field.name(), field.data_type())))
            .collect()
    }

    /// The basis that was described so, if it serves this one.
    pub(super) fn as_described(&self, texts: &[String]) -> Option<Self> {
        let fields = self.columns.fields().get(..texts.len().checked_sub(1)?)?;
        let mut basis = self.clone();
        if fields.len() < self.columns.fields().len() {
            basis.columns = Arc::new(Schema::new(fields.to_vec()));
        }
        (basis.describe() == texts).then_some(basis)
    }

    pub(super) fn packer(&self) -> io::Result<Arc<RowPacker>> {
        let nullable = |field: &FieldRef| field.as_ref().clone().with_nullable(true);
        let fields: Vec<_> = self.columns.fields().iter().map(nullable).collect();
        RowPacker::new(Arc::new(Schema::new(fields))).map(Arc::new).map_err(io::Error::other)
    }
}
