//! Tables that are written as functions or with a time, such as `latest_at` and `training_set`.

mod snapshots;
mod statistics;
mod times;
mod training_set;

use std::sync::Arc;

use datafusion::execution::SessionState;

pub(super) use self::statistics::Statistics;
use super::{asof::AsofJoins, session::Session};
use crate::Result;

/// The functions that are tables, with those of the query engine.
pub(super) const NAMES: [&str; 7] = [
    times::AS_OF,
    statistics::DRIFT,
    "generate_series",
    times::LATEST_AT,
    statistics::PROFILE,
    "range",
    training_set::TRAINING_SET,
];

/// Adds the functions and their syntax to the state of a query.
///
/// # Errors
/// The query engine refuses them.
pub(super) fn register(state: &mut SessionState, session: &Arc<Session>) -> Result<()> {
    times::register(state, session)?;
    // Later planners are asked first. The one for times refuses all other versions of a table.
    state.register_relation_planner(Arc::new(snapshots::Snapshots(session.clone())))?;
    state.register_relation_planner(Arc::new(AsofJoins(crate::corrections::Rules::of(session.revision))))?;
    state.register_relation_planner(Arc::new(statistics::StatisticsFunctions(session.clone())))?;
    let training_sets = training_set::TrainingSets::new(session.clone(), state);
    Ok(state.register_relation_planner(Arc::new(training_sets))?)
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
        names.extend([statistics::DRIFT, statistics::PROFILE].map(str::to_owned));
        names.sort_unstable();
        assert_eq!(names, NAMES);
    }
}
