//! Where a store can have more about a person than a report has.

use std::collections::BTreeSet;

use lineate_types::{DurationUs, Name};

use crate::App;

/// For rows that were found, and that the caller does not get.
pub(super) const NOT_AUDITED: &str =
    "a project that you do not audit has rows of the person; ask an auditor of the whole store";

/// For reads that were answered, and could not be committed.
pub(super) const READS_WAIT: &str =
    "the latest reads could not be recorded yet; free space on the disk of the leader, and repeat the report";

/// What no erasure finds, and the reads that no report has.
const LIMITS: [&str; 7] = [
    "rows that mention the person only in a feature or a label, and not as the key of an entity",
    "values in the rows of others: what windows, derived views and training sets have taken from the person's rows",
    "keys in definitions, column names, paths and other metadata, and in events of OpenLineage and MLflow",
    "copies outside of the store: source files, topics, backups, exports and downloads",
    "lookups of other keys, also if a window or a derived view has computed their values from the person's rows",
    "reads that another node has answered in the last ten seconds or could not record yet, or that a node has lost in a crash",
    "reads that a node has dropped because its buffer was full; the check `system.reads` shows that for an hour",
];

/// For a training set in which the person has no label.
pub(super) fn in_rows_of_others(dataset: &str) -> String {
    format!("training set {dataset} has values of the person only in the rows of others")
}

/// What follows from the settings of the person's projects, and then the limits of every search.
pub(super) fn limits(app: &App, projects: &BTreeSet<Name>) -> Vec<String> {
    let mut limits = BTreeSet::new();
    let governed = app.node().access().governed();
    for project in projects {
        limits.insert(match governed.get(project) {
            Some(governed) => {
                let (since, kept) = (app.time_of(governed.since), DurationUs(governed.keep_us));
                format!(
                    "reads in project {project} from before it was governed ({since}), or older than {kept}"
                )
            }
            None => format!("reads in project {project}, which are not recorded because it is not governed"),
        });
    }
    limits.into_iter().chain(LIMITS.map(str::to_owned)).collect()
}
