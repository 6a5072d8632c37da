//! Statements that only select the rows of one key: `SELECT temp FROM weather WHERE origin = 'JFK'`. Planning would take longer than
//! reading these rows, so they are read directly, without an executor.
//!
//! Nothing is refused here. Any other statement is planned, also if it only has an unknown column or a value of another type. So errors
//! and conversions are always those of the query engine.

use std::sync::Arc;

use arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::common::ScalarValue;
use lineate_node::sql::Query;
use lineate_types::EntityKey;

use super::{
    engine::{Caller, Output},
    session::Session,
    tables::{Table, ViewTable},
};
use crate::{
    Result,
    protocol::{Purpose, Qualified},
    statement::Selection,
    values,
};

/// A statement that selects some columns of exactly the rows of one key.
pub(super) struct ByKey {
    table: ViewTable,
    key: EntityKey,
    /// Positions in the schema of the table.
    columns: Vec<usize>,
    schema: SchemaRef,
    parameters: Vec<ScalarValue>,
}

impl ByKey {
    /// Returns `None` if the statement has to be planned.
    ///
    /// # Errors
    /// Its parameters are invalid.
    pub(super) fn of(session: &Arc<Session>, query: &Query) -> Result<Option<Self>> {
        // Only a plan says what the columns of a derived view depend on.
        if query.derivation.is_some() {
            return Ok(None);
        }
        let parameters = values::parameters(query.parameters.as_ref())?;
        let selection = Selection::of(&query.statement, &parameters);
        Ok(selection.and_then(|selection| Self::of_selection(session, selection, parameters)))
    }

    fn of_selection(
        session: &Arc<Session>,
        selection: Selection,
        parameters: Vec<ScalarValue>,
    ) -> Option<Self> {
        let Selection { table, columns, conditions } = selection;
        let table = ViewTable::open(session, &Qualified::of(&table, &session.schema)).ok()?;
        let (key, all) = (values::entity_key(table.view(), &conditions)?, table.schema());
        let columns: Vec<usize> = match columns {
            Some(names) => names.iter().map(|name| all.index_of(name).ok()).collect::<Option<_>>()?,
            None => (0..all.fields().len()).collect(),
        };
        let schema = Arc::new(all.project(&columns).ok()?);
        Some(Self { table, key, columns, schema, parameters })
    }

    /// Blocks.
    ///
    /// # Errors
    /// The rows cannot be read, or the caller is gone.
    pub(super) fn answer(self, session: &Session, purpose: Purpose, caller: &Caller) -> Result<()> {
        if purpose == Purpose::Describe {
            session.inputs().extend(self.table.input());
            let field = |(value, number): (&ScalarValue, usize)| {
                Field::new(format!("${number}"), value.data_type(), true)
            };
            let fields: Vec<Field> = self.parameters.iter().zip(1..).map(field).collect();
            caller.send(Output::Parameters(Arc::new(Schema::new(fields))))?;
            return Ok(caller.send(Output::Columns(self.schema))?);
        }
        session.note_key(self.table.view(), &self.key);
        caller.send(Output::Columns(self.schema))?;
        self.table.read_key(self.key, self.columns, &mut |batch| caller.send(Output::Rows(batch)))
    }
}
