//! The minimum role for each method, Flight action and page.

use lineate_types::AccessRole;

/// What a caller needs for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Nothing, not even authentication.
    Open,
    /// This role in the project that the request is about. A request about no project needs it in any, and a list leaves out what the
    /// caller may not see.
    Project(AccessRole),
    /// This role in all projects.
    Store(AccessRole),
}

const READ: Rule = Rule::Project(AccessRole::Read);
const WRITE: Rule = Rule::Project(AccessRole::Write);
const OPERATE: Rule = Rule::Project(AccessRole::Operate);
const OPERATE_STORE: Rule = Rule::Store(AccessRole::Operate);

/// Methods and pages by their paths, and Flight actions by their names.
const RULES: &[(&str, Rule)] = &[
    ("/", READ),
    // For what changes something, operations ask for the role to write.
    ("/api/2.0/mlflow-artifacts/", READ),
    ("/api/2.0/mlflow/", READ),
    ("/api/v1/column-lineage", READ),
    ("/api/v1/events/lineage", READ),
    ("/api/v1/jobs", READ),
    ("/api/v1/jobs/", READ),
    ("/api/v1/lineage", READ),
    ("/api/v1/lineage/batch", WRITE),
    ("/api/v1/namespaces", READ),
    ("/api/v1/namespaces/", READ),
    ("/api/v1/search", READ),
    ("/api/v1/sources", READ),
    ("/api/v1/sources/", READ),
    ("/api/v1/stats/", READ),
    ("/api/v1/tags", READ),
    ("/approve", WRITE),
    ("/arrow.flight.protocol.FlightService/DoAction", READ),
    // For the historical features of Feast, which are a new training set, the operation asks for the role to write.
    ("/arrow.flight.protocol.FlightService/DoExchange", READ),
    ("/arrow.flight.protocol.FlightService/DoGet", READ),
    // The parameters of a query and checking a source of Feast need no more than reading. For rows, labels and the saved data sets of Feast,
    // operations ask for the role to write.
    ("/arrow.flight.protocol.FlightService/DoPut", READ),
    ("/arrow.flight.protocol.FlightService/GetFlightInfo", READ),
    ("/arrow.flight.protocol.FlightService/GetSchema", READ),
    ("/arrow.flight.protocol.FlightService/Handshake", READ),
    ("/arrow.flight.protocol.FlightService/ListActions", READ),
    ("/arrow.flight.protocol.FlightService/ListFlights", READ),
    ("/arrow.flight.protocol.FlightService/PollFlightInfo", READ),
    ("/assets/", READ),
    ("/check", READ),
    ("/checks", READ),
    ("/differences", READ),
    // For rows, operations ask for the role to write.
    ("/feast/", READ),
    ("/feature", READ),
    ("/get-online-features", READ),
    ("/health", Rule::Open),
    ("/health/ready", Rule::Open),
    ("/ledger/checkpoint", READ),
    ("/ledger/tile/", READ),
    ("/lineage", READ),
    ("/lineage.csv", READ),
    ("/lineate.v1.Access/Grant", OPERATE_STORE),
    ("/lineate.v1.Access/List", OPERATE_STORE),
    ("/lineate.v1.Access/Revoke", OPERATE_STORE),
    ("/lineate.v1.Admin/AcceptClock", OPERATE_STORE),
    ("/lineate.v1.Admin/ChooseLeader", OPERATE_STORE),
    ("/lineate.v1.Admin/CompareStates", OPERATE_STORE),
    ("/lineate.v1.Admin/FoundCluster", OPERATE_STORE),
    ("/lineate.v1.Admin/Health", Rule::Open),
    ("/lineate.v1.Admin/RemoveNode", OPERATE_STORE),
    ("/lineate.v1.Admin/ReplaceNode", OPERATE_STORE),
    ("/lineate.v1.Admin/Status", READ),
    ("/lineate.v1.Backups/Copy", OPERATE_STORE),
    ("/lineate.v1.Backups/ListErased", OPERATE_STORE),
    ("/lineate.v1.Catalog/Apply", WRITE),
    ("/lineate.v1.Catalog/ApplyWithProgress", WRITE),
    ("/lineate.v1.Catalog/Describe", READ),
    ("/lineate.v1.Catalog/List", READ),
    ("/lineate.v1.Catalog/PlanWithProgress", WRITE),
    ("/lineate.v1.Catalog/Search", READ),
    ("/lineate.v1.Catalog/SetDefaultProject", OPERATE_STORE),
    ("/lineate.v1.Checks/List", READ),
    // Results are only recorded for callers with the role to write.
    ("/lineate.v1.Checks/Run", READ),
    ("/lineate.v1.Datasets/Create", WRITE),
    ("/lineate.v1.Datasets/Download", READ),
    ("/lineate.v1.Datasets/List", READ),
    ("/lineate.v1.Datasets/Preview", READ),
    ("/lineate.v1.Datasets/Show", READ),
    ("/lineate.v1.Datasets/Verify", READ),
    ("/lineate.v1.DerivedViews/RefreshOutdated", WRITE),
    ("/lineate.v1.Ledger/Collect", READ),
    ("/lineate.v1.Ledger/Extend", READ),
    ("/lineate.v1.Ledger/Prove", READ),
    ("/lineate.v1.Ledger/ReplaceKey", OPERATE_STORE),
    ("/lineate.v1.Ledger/Sign", READ),
    ("/lineate.v1.Lineage/Approve", WRITE),
    ("/lineate.v1.Lineage/Diff", READ),
    ("/lineate.v1.Lineage/DiffWithProgress", READ),
    ("/lineate.v1.Lineage/Erase", OPERATE),
    ("/lineate.v1.Lineage/EraseRows", OPERATE),
    ("/lineate.v1.Lineage/Link", WRITE),
    ("/lineate.v1.Lineage/Recall", READ),
    ("/lineate.v1.Lineage/RecallWithProgress", READ),
    ("/lineate.v1.Lineage/Remove", OPERATE),
    ("/lineate.v1.Lineage/RemoveWithProgress", OPERATE),
    ("/lineate.v1.Lineage/Retire", OPERATE),
    ("/lineate.v1.Lineage/Show", READ),
    ("/lineate.v1.Lineage/Trace", READ),
    ("/lineate.v1.Lineage/Verify", READ),
    ("/lineate.v1.Models/DownloadFile", READ),
    ("/lineate.v1.Models/Evaluate", WRITE),
    ("/lineate.v1.Models/List", READ),
    ("/lineate.v1.Models/Promote", WRITE),
    ("/lineate.v1.Models/Register", WRITE),
    ("/lineate.v1.Models/Show", READ),
    ("/lineate.v1.Online/GetBatch", READ),
    ("/lineate.v1.Online/GetFeatures", READ),
    ("/lineate.v1.Online/GetFeaturesInPieces", READ),
    ("/lineate.v1.Roles/Revoke", OPERATE_STORE),
    ("/lineate.v1.RowHashes/Check", READ),
    ("/lineate.v1.RowHashes/Record", OPERATE),
    ("/lineate.v1.Runs/List", READ),
    ("/lineate.v1.Runs/RecordEvent", WRITE),
    ("/lineate.v1.Runs/Start", WRITE),
    ("/lineate.v1.Serving/LogPredictionRows", WRITE),
    ("/lineate.v1.Serving/LogPredictions", WRITE),
    ("/lineate.v1.Serving/Lookup", READ),
    ("/lineate.v1.Sources/List", READ),
    ("/lineate.v1.Sources/Pause", WRITE),
    // To accept a gap, the operation asks for the role to operate.
    ("/lineate.v1.Sources/Resume", WRITE),
    ("/lineate.v1.Sources/Retry", WRITE),
    ("/lineate.v1.Sources/Wait", READ),
    ("/lineate.v1.Store/CheckFileOptions", WRITE),
    ("/lineate.v1.Store/CountRows", READ),
    ("/lineate.v1.Store/Fill", WRITE),
    ("/lineate.v1.Store/FillValues", WRITE),
    ("/lineate.v1.Store/HoldUploads", WRITE),
    ("/lineate.v1.Store/Ingest", WRITE),
    ("/lineate.v1.Store/LinkDeltaTable", OPERATE),
    ("/lineate.v1.Store/OpenSession", WRITE),
    ("/lineate.v1.Store/OpenWriter", WRITE),
    ("/lineate.v1.Store/PlanIngest", WRITE),
    ("/lineate.v1.Store/Push", WRITE),
    ("/lineate.v1.Store/Refresh", WRITE),
    ("/lineate.v1.Store/Upload", WRITE),
    ("/lineate.v1.Store/Withdraw", WRITE),
    ("/lookup", READ),
    ("/metrics", READ),
    ("/node", READ),
    ("/openapi.json", READ),
    ("/operations", READ),
    ("/profile", READ),
    ("/promote", WRITE),
    ("/push", WRITE),
    ("/rows", READ),
    ("/search", READ),
    ("/sql", READ),
    ("/v1/lookup/", READ),
    ("/v1/predictions", WRITE),
    ("/v1/push/", WRITE),
    ("/v1/sql", READ),
    ("/verify", READ),
    ("/write-to-online-store", WRITE),
    ("CancelFlightInfo", READ),
    ("CancelQuery", READ),
    ("ClosePreparedStatement", READ),
    ("CloseSession", READ),
    ("CreatePreparedStatement", READ),
    ("SetSessionOptions", READ),
    ("create_dataset", WRITE),
];

/// The rule for a method, a page or a Flight action. Unknown ones need the role to read.
pub(crate) fn of(name: &str) -> Rule {
    let found = RULES.binary_search_by_key(&name, |(known, _)| *known);
    found.ok().and_then(|place| RULES.get(place)).map_or(READ, |(_, rule)| *rule)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::methods;

    #[test]
    fn everything_that_can_be_asked_for_has_a_rule() {
        assert!(RULES.is_sorted_by_key(|(name, _)| *name));
        let asked: BTreeSet<&str> =
            [methods::METHODS, methods::PAGES, methods::FLIGHT_ACTIONS].concat().into_iter().collect();
        let ruled: BTreeSet<&str> = RULES.iter().map(|(name, _)| *name).collect();
        assert_eq!(ruled, asked);
    }

    #[test]
    fn only_probes_are_open() {
        let open = RULES.iter().filter(|(_, rule)| *rule == Rule::Open).map(|(name, _)| *name);
        let expected = ["/health", "/health/ready", "/lineate.v1.Admin/Health"];
        assert_eq!(open.collect::<Vec<_>>(), expected);
        assert_eq!((of("/lineate.v1.Store/Push"), of("/nowhere")), (WRITE, READ));
    }
}
