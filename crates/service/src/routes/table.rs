//! Every method, page and Flight action. Each part is sorted.

use lineate_types::AccessRole;

use super::{
    Action::{self, Download, Lookup, Query},
    AnsweredBy::{self, Asked, AtReadPoint, Leader, LeaderUnlessStale, UpToDate},
    Route, Rule,
};

const OPEN: Rule = Rule::Open;
const READ: Rule = Rule::Project(AccessRole::Read);
const WRITE: Rule = Rule::Project(AccessRole::Write);
const AUDIT: Rule = Rule::Audit;
const OPERATE: Rule = Rule::Project(AccessRole::Operate);
const OPERATE_STORE: Rule = Rule::Store(AccessRole::Operate);

/// Stands for every path that is not in the table. During an upgrade, the leader may have a method that this node lacks.
pub const UNKNOWN: Route = route("unknown", Rule::Denied, Leader);

/// Looks features up. Redis clients are admitted as for this method.
pub const LOOKUP: Route = route("/lineate.v1.Online/GetFeatures", READ, AtReadPoint).or_serve().reads(Lookup);

/// The methods of gRPC and Flight. Those of `lineate.v1` can also be sent as JSON.
pub static METHODS: &[Route] = &[
    route("/arrow.flight.protocol.FlightService/DoAction", READ, Leader),
    // For the historical features of Feast, which are a new training set, the operation asks for the role to write.
    route("/arrow.flight.protocol.FlightService/DoExchange", READ, AtReadPoint).reads(Lookup),
    route("/arrow.flight.protocol.FlightService/DoGet", READ, UpToDate).reads(Download),
    // The parameters of a query and checking a source of Feast need no more than reading. For rows, labels and the saved data sets of Feast,
    // operations ask for the role to write.
    route("/arrow.flight.protocol.FlightService/DoPut", READ, Leader),
    route("/arrow.flight.protocol.FlightService/GetFlightInfo", READ, Leader).reads(Query),
    route("/arrow.flight.protocol.FlightService/GetSchema", READ, Leader),
    route("/arrow.flight.protocol.FlightService/Handshake", READ, Leader),
    route("/arrow.flight.protocol.FlightService/ListActions", READ, Leader),
    route("/arrow.flight.protocol.FlightService/ListFlights", READ, Leader),
    route("/arrow.flight.protocol.FlightService/PollFlightInfo", READ, Leader),
    route("/lineate.v1.Access/Grant", OPERATE_STORE, Leader),
    route("/lineate.v1.Access/List", OPERATE_STORE, Leader),
    route("/lineate.v1.Access/Revoke", OPERATE_STORE, Leader),
    route("/lineate.v1.Admin/AcceptClock", OPERATE_STORE, Asked).at_any_level(),
    route("/lineate.v1.Admin/ChooseLeader", OPERATE_STORE, Leader).at_any_level(),
    route("/lineate.v1.Admin/CompareStates", OPERATE_STORE, Leader),
    route("/lineate.v1.Admin/FoundCluster", OPERATE_STORE, Asked).at_any_level(),
    route("/lineate.v1.Admin/Health", OPEN, Asked),
    route("/lineate.v1.Admin/RemoveNode", OPERATE_STORE, Leader).at_any_level(),
    route("/lineate.v1.Admin/ReplaceNode", OPERATE_STORE, Leader).at_any_level(),
    route("/lineate.v1.Admin/Status", READ, Asked).at_any_level(),
    route("/lineate.v1.Approvals/Approve", WRITE, Leader).or_audit(),
    route("/lineate.v1.Backups/Copy", Rule::Backup, UpToDate),
    route("/lineate.v1.Backups/ListErased", Rule::Backup, Leader),
    // Unless it only plans, the operation asks for the role to write.
    route("/lineate.v1.Catalog/Apply", READ, Leader),
    route("/lineate.v1.Catalog/ApplyWithProgress", WRITE, Leader),
    route("/lineate.v1.Catalog/Describe", READ, LeaderUnlessStale),
    route("/lineate.v1.Catalog/List", READ, LeaderUnlessStale),
    route("/lineate.v1.Catalog/PlanWithProgress", READ, Leader),
    route("/lineate.v1.Catalog/Search", READ, LeaderUnlessStale),
    route("/lineate.v1.Catalog/SetDefaultProject", OPERATE_STORE, Leader),
    route("/lineate.v1.Checks/List", READ, Leader),
    // Results are only recorded for callers with the role to write.
    route("/lineate.v1.Checks/Run", READ, Leader),
    route("/lineate.v1.Datasets/Create", WRITE, Leader),
    route("/lineate.v1.Datasets/Download", READ, UpToDate).reads(Download),
    route("/lineate.v1.Datasets/List", READ, LeaderUnlessStale),
    route("/lineate.v1.Datasets/Preview", READ, AtReadPoint).reads(Query),
    route("/lineate.v1.Datasets/Show", READ, LeaderUnlessStale),
    route("/lineate.v1.Datasets/Verify", READ, UpToDate),
    route("/lineate.v1.DerivedViews/RefreshOutdated", WRITE, Leader),
    route("/lineate.v1.Erasures/Schedule", OPERATE, Leader),
    route("/lineate.v1.Erasures/Sweep", OPERATE, Leader),
    route("/lineate.v1.Exclusions/Admit", OPERATE, Leader),
    route("/lineate.v1.Exclusions/Erase", OPERATE, Leader).or_audit(),
    route("/lineate.v1.Exclusions/Schedule", OPERATE, Leader),
    route("/lineate.v1.Explanations/Archive", AUDIT, Leader).reads(Download),
    route("/lineate.v1.Explanations/ChangedPredictions", READ, Leader).reads(Query),
    route("/lineate.v1.Explanations/Explain", READ, Leader).reads(Lookup),
    route("/lineate.v1.Explanations/RecallPredictions", READ, Leader).reads(Query),
    route("/lineate.v1.Governance/Govern", OPERATE_STORE, Leader),
    route("/lineate.v1.Leaks/Find", READ, UpToDate).reads(Query),
    route("/lineate.v1.Ledger/Collect", READ, Leader),
    route("/lineate.v1.Ledger/Extend", READ, Leader),
    route("/lineate.v1.Ledger/Prove", READ, Leader),
    route("/lineate.v1.Ledger/ReplaceKey", OPERATE_STORE, Leader),
    route("/lineate.v1.Ledger/Sign", READ, Leader),
    route("/lineate.v1.Lineage/Approve", WRITE, Leader).or_audit(),
    route("/lineate.v1.Lineage/Diff", READ, LeaderUnlessStale),
    route("/lineate.v1.Lineage/DiffWithProgress", READ, LeaderUnlessStale),
    route("/lineate.v1.Lineage/Erase", OPERATE, Leader).or_audit(),
    route("/lineate.v1.Lineage/EraseRows", OPERATE, Leader).or_audit(),
    route("/lineate.v1.Lineage/Link", WRITE, Leader),
    route("/lineate.v1.Lineage/Recall", READ, Leader),
    route("/lineate.v1.Lineage/RecallWithProgress", READ, Leader),
    route("/lineate.v1.Lineage/Remove", OPERATE, Leader),
    route("/lineate.v1.Lineage/RemoveWithProgress", OPERATE, Leader),
    route("/lineate.v1.Lineage/Retire", OPERATE, Leader),
    route("/lineate.v1.Lineage/Show", READ, LeaderUnlessStale),
    route("/lineate.v1.Lineage/Trace", READ, LeaderUnlessStale),
    route("/lineate.v1.Lineage/Verify", READ, UpToDate),
    route("/lineate.v1.Models/DownloadFile", READ, UpToDate).or_serve().reads(Download),
    route("/lineate.v1.Models/Evaluate", WRITE, Leader).or_audit(),
    route("/lineate.v1.Models/List", READ, LeaderUnlessStale),
    route("/lineate.v1.Models/Promote", WRITE, Leader),
    route("/lineate.v1.Models/Register", WRITE, Leader),
    route("/lineate.v1.Models/Show", READ, LeaderUnlessStale).or_serve(),
    route("/lineate.v1.Online/GetBatch", READ, AtReadPoint).reads(Lookup),
    LOOKUP,
    route("/lineate.v1.Online/GetFeaturesInPieces", READ, AtReadPoint).or_serve().reads(Lookup),
    route("/lineate.v1.Parts/Begin", WRITE, Leader),
    route("/lineate.v1.Parts/Commit", WRITE, Leader),
    route("/lineate.v1.Parts/Join", READ, UpToDate).reads(Query),
    route("/lineate.v1.Parts/List", READ, LeaderUnlessStale),
    route("/lineate.v1.Parts/Verify", READ, UpToDate),
    route("/lineate.v1.Parts/WaitForRefreshes", WRITE, Leader),
    route("/lineate.v1.Reports/Report", AUDIT, Leader).reads(Download),
    route("/lineate.v1.Roles/Revoke", OPERATE_STORE, Leader),
    route("/lineate.v1.RowHashes/Check", READ, Leader),
    route("/lineate.v1.RowHashes/Record", OPERATE, Leader),
    route("/lineate.v1.Runs/List", READ, LeaderUnlessStale),
    route("/lineate.v1.Runs/RecordEvent", WRITE, Leader),
    route("/lineate.v1.Runs/Start", WRITE, Leader),
    route("/lineate.v1.Serving/LogPredictionRows", WRITE, Leader).or_serve(),
    route("/lineate.v1.Serving/LogPredictions", WRITE, Leader).or_serve(),
    route("/lineate.v1.Serving/Lookup", READ, AtReadPoint).or_serve().reads(Lookup),
    route("/lineate.v1.Shares/List", READ, Leader),
    route("/lineate.v1.Shares/Share", OPERATE, Leader),
    route("/lineate.v1.Shares/Unshare", OPERATE, Leader),
    route("/lineate.v1.Sources/List", READ, Leader),
    route("/lineate.v1.Sources/Pause", WRITE, Leader),
    route("/lineate.v1.Sources/Replay", WRITE, Leader),
    // To accept a gap, the operation asks for the role to operate.
    route("/lineate.v1.Sources/Resume", WRITE, Leader),
    route("/lineate.v1.Sources/Retry", WRITE, Leader),
    route("/lineate.v1.Sources/Wait", READ, Leader),
    route("/lineate.v1.Store/Backdate", WRITE, Leader),
    route("/lineate.v1.Store/CheckFileOptions", WRITE, Leader),
    route("/lineate.v1.Store/CountRows", READ, AtReadPoint).reads(Query),
    route("/lineate.v1.Store/Fill", WRITE, Leader),
    route("/lineate.v1.Store/FillValues", WRITE, Leader),
    route("/lineate.v1.Store/HoldUploads", WRITE, Leader).or_audit(),
    route("/lineate.v1.Store/Ingest", WRITE, Leader),
    route("/lineate.v1.Store/IngestDifferences", WRITE, Leader),
    route("/lineate.v1.Store/LinkDeltaTable", OPERATE, Leader),
    route("/lineate.v1.Store/OpenSession", WRITE, Leader).or_serve().or_audit(),
    route("/lineate.v1.Store/PlanIngest", WRITE, Leader),
    route("/lineate.v1.Store/Push", WRITE, Leader),
    route("/lineate.v1.Store/Refresh", WRITE, Leader),
    route("/lineate.v1.Store/Upload", WRITE, Leader).or_audit(),
    route("/lineate.v1.Store/Withdraw", WRITE, Leader).or_audit(),
];

/// The routes of HTTP.
pub static PAGES: &[Route] = &[
    route("/", READ, Asked),
    // For what changes something, operations ask for the role to write.
    route("/api/2.0/mlflow-artifacts/*", READ, Leader),
    route("/api/2.0/mlflow/*", READ, Leader),
    route("/api/v1/column-lineage", READ, Leader),
    route("/api/v1/events/lineage", READ, Leader),
    route("/api/v1/jobs", READ, Leader),
    route("/api/v1/jobs/*", READ, Leader),
    route("/api/v1/lineage", READ, Leader),
    route("/api/v1/lineage/batch", WRITE, Leader),
    route("/api/v1/namespaces", READ, Leader),
    route("/api/v1/namespaces/*", READ, Leader),
    route("/api/v1/search", READ, Leader),
    route("/api/v1/sources", READ, Leader),
    route("/api/v1/sources/*", READ, Leader),
    route("/api/v1/stats/*", READ, Leader),
    route("/api/v1/tags", READ, Leader),
    route("/approve", WRITE, Leader).or_audit(),
    route("/archive", AUDIT, Leader).reads(Download),
    route("/assets/*", READ, Asked),
    // It tells a reader which role it lacks. For a project, operations ask for the role to audit.
    route("/audit", READ, Asked).reads(Query),
    route("/check", READ, Asked),
    route("/checks", READ, Asked),
    route("/differences", READ, Asked),
    route("/explain", READ, Asked).reads(Lookup),
    route("/feast/*/get-online-features", READ, AtReadPoint).or_serve().reads(Lookup),
    route("/feast/*/push", WRITE, Leader),
    route("/feast/*/write-to-online-store", WRITE, Leader),
    route("/feature", READ, Asked),
    route("/get-online-features", READ, AtReadPoint).or_serve().reads(Lookup),
    route("/health", OPEN, Asked),
    route("/health/ready", OPEN, Asked),
    route("/leaks", READ, Asked).reads(Query),
    route("/ledger/checkpoint", READ, Asked),
    route("/ledger/tile/*", READ, Asked),
    route("/lineage", READ, Asked),
    route("/lineage.csv", READ, Asked),
    route("/lookup", READ, Asked).reads(Lookup),
    route("/metrics", Rule::Metrics, Asked).at_any_level(),
    route("/node", READ, Asked),
    route("/openapi.json", READ, Asked),
    route("/operations", READ, Asked),
    route("/predictions", READ, Asked).reads(Query),
    route("/profile", READ, Asked).reads(Query),
    route("/promote", WRITE, Leader),
    route("/push", WRITE, Leader),
    route("/report", AUDIT, Leader).reads(Download),
    route("/rows", READ, Asked).reads(Lookup),
    route("/search", READ, Asked),
    route("/signin", OPEN, Asked),
    route("/signin/done", OPEN, Asked),
    // It shows a browser only its own cookie.
    route("/signin/token", OPEN, Asked),
    route("/signout", OPEN, Asked),
    route("/sql", READ, Asked).reads(Query),
    route("/v1/explain/*", READ, Asked).reads(Lookup),
    route("/v1/lookup/*", READ, AtReadPoint).or_serve().reads(Lookup),
    route("/v1/predictions", WRITE, Leader).or_serve(),
    route("/v1/push/*", WRITE, Leader),
    route("/v1/sql", READ, Asked).reads(Query),
    route("/verify", READ, Asked),
    route("/write-to-online-store", WRITE, Leader),
];

/// The actions of Flight, by their names. `DoAction` has admitted their requests, and has chosen the node.
pub static FLIGHT_ACTIONS: &[Route] = &[
    route("CancelFlightInfo", READ, Leader),
    route("CancelQuery", READ, Leader),
    route("ClosePreparedStatement", READ, Leader),
    route("CloseSession", READ, Leader),
    route("CreatePreparedStatement", READ, Leader).reads(Query),
    route("SetSessionOptions", READ, Leader),
    route("create_dataset", WRITE, Leader),
];

const fn route(path: &'static str, rule: Rule, answered_by: AnsweredBy) -> Route {
    Route {
        path,
        rule,
        admits_serve: false,
        admits_audit: false,
        answered_by,
        action: None,
        is_for_any_level: false,
    }
}

impl Route {
    const fn or_serve(self) -> Self {
        Self { admits_serve: true, ..self }
    }

    const fn or_audit(self) -> Self {
        Self { admits_audit: true, ..self }
    }

    const fn at_any_level(self) -> Self {
        Self { is_for_any_level: true, ..self }
    }

    const fn reads(self, action: Action) -> Self {
        Self { action: Some(action), ..self }
    }
}
