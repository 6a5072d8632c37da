//! Functions: those that are tables, such as `latest_at` and `training_set`, and the limits of those that compute values.

mod few_steps;
mod long_texts;
mod snapshots;
mod times;
mod training_set;

use std::sync::Arc;

use datafusion::{common::TableReference, execution::SessionState};
use lineate_types::Name;
pub(crate) use long_texts::{LongText, bounded, makes_long_texts};
pub(crate) use snapshots::Snapshots;

use crate::{Error, Result, asof::AsofJoins, session::Session};

/// The functions that are tables, with those of the query engine.
pub(crate) const NAMES: [&str; 5] =
    [times::AS_OF, "generate_series", times::LATEST_AT, "range", training_set::TRAINING_SET];

/// Adds the functions and their syntax to the state of a query.
///
/// # Errors
/// The query engine refuses them.
pub(crate) fn register(state: &mut SessionState, session: &Arc<Session>, snapshots: Snapshots) -> Result<()> {
    times::register(state, session)?;
    // Later planners are asked first. The one for times refuses all other versions of a table.
    state.register_relation_planner(Arc::new(snapshots))?;
    state.register_relation_planner(Arc::new(AsofJoins))?;
    Ok(state.register_relation_planner(Arc::new(training_set::TrainingSets(session.clone())))?)
}

/// The project of a name such as `flights.weather`.
///
/// # Errors
/// It is not the name of a project.
pub(crate) fn project_of(session: &Session, name: &TableReference) -> Result<Name> {
    let project = Name::new(name.schema().unwrap_or(&session.schema));
    project.map_err(|cause| Error::Invalid(cause.to_string()))
}

#[cfg(test)]
mod tests {
    use datafusion::execution::SessionStateDefaults;

    use super::*;

    #[test]
    fn all_functions_of_the_query_engine_are_known() {
        let mut names =
            vec![times::AS_OF.to_owned(), times::LATEST_AT.to_owned(), training_set::TRAINING_SET.to_owned()];
        names.extend(
            SessionStateDefaults::default_table_functions().iter().map(|function| function.name().to_owned()),
        );
        names.sort_unstable();
        assert_eq!(names, NAMES);
    }
}
