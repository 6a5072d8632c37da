//! One statement: from its text to its rows.

mod by_key;
mod planned;

use std::sync::Arc;

use by_key::ByKey;
use datafusion::execution::{SendableRecordBatchStream, SessionState};
use lineate_node::sql::{PlannedQuery, Query};
use planned::Planned;

use crate::{
    Result,
    session::{Present, ServedNode, Session},
    statement,
};

/// A statement that is ready to run, for one session.
pub(crate) enum Prepared {
    /// It only selects the rows of one key.
    ByKey(ByKey),
    /// The query engine has planned it.
    Planned(Planned),
}

impl Prepared {
    /// Prepares a statement, starting from a state without tables.
    ///
    /// # Errors
    /// It is invalid or too large, does more than reading, or names a table that the caller may not read.
    pub(crate) async fn new(
        served: ServedNode,
        present: Present,
        state: Arc<SessionState>,
        query: Query,
    ) -> Result<Self> {
        let parsed = statement::parse(&query.statement)?;
        let lists_tables = statement::lists_tables(&parsed.statement)?;
        let session = Arc::new(Session::begin(&served, present, &query, lists_tables).await?);
        if let Some(by_key) = ByKey::of(&session, &parsed) {
            return Ok(Self::ByKey(by_key));
        }
        Ok(Self::Planned(Planned::new(session, SessionState::clone(&state), parsed).await?))
    }

    /// The columns of the result and the types of the parameters.
    ///
    /// # Errors
    /// The statement has an error that is only found when it is optimized.
    pub(crate) async fn describe(self) -> Result<PlannedQuery> {
        match self {
            Self::ByKey(by_key) => Ok(by_key.describe()),
            Self::Planned(planned) => planned.describe().await,
        }
    }

    /// Begins to compute the rows.
    ///
    /// # Errors
    /// Values for parameters are missing, or the disk cannot be examined.
    pub(crate) async fn start(self) -> Result<SendableRecordBatchStream> {
        match self {
            Self::ByKey(by_key) => by_key.start().await,
            Self::Planned(planned) => planned.start().await,
        }
    }
}
