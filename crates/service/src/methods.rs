//! Metric labels for all known paths. Clients cannot create new labels, and counting a request does not allocate.

use std::borrow::Cow;

use axum::http::StatusCode;
use tonic::Code;

/// The label for all other paths.
const UNKNOWN: &str = "unknown";

/// Looks features up.
pub const LOOKUP: &str = "/lineate.v1.Online/GetFeatures";
/// Writes rows in batches.
pub const PUSH: &str = "/lineate.v1.Store/Push";
/// The label of lookups with Redis clients. Those that are answered together count as one request.
pub const RESP: &str = "resp";

pub(crate) const METHODS: &[&str] = &[
    "/arrow.flight.protocol.FlightService/DoAction",
    "/arrow.flight.protocol.FlightService/DoExchange",
    "/arrow.flight.protocol.FlightService/DoGet",
    "/arrow.flight.protocol.FlightService/DoPut",
    "/arrow.flight.protocol.FlightService/GetFlightInfo",
    "/arrow.flight.protocol.FlightService/GetSchema",
    "/arrow.flight.protocol.FlightService/Handshake",
    "/arrow.flight.protocol.FlightService/ListActions",
    "/arrow.flight.protocol.FlightService/ListFlights",
    "/arrow.flight.protocol.FlightService/PollFlightInfo",
    "/lineate.v1.Access/Grant",
    "/lineate.v1.Access/List",
    "/lineate.v1.Access/Revoke",
    "/lineate.v1.Admin/AcceptClock",
    "/lineate.v1.Admin/ChooseLeader",
    "/lineate.v1.Admin/CompareStates",
    "/lineate.v1.Admin/FoundCluster",
    "/lineate.v1.Admin/Health",
    "/lineate.v1.Admin/RemoveNode",
    "/lineate.v1.Admin/ReplaceNode",
    "/lineate.v1.Admin/Status",
    "/lineate.v1.Backups/Copy",
    "/lineate.v1.Backups/ListErased",
    "/lineate.v1.Catalog/Apply",
    "/lineate.v1.Catalog/ApplyWithProgress",
    "/lineate.v1.Catalog/Describe",
    "/lineate.v1.Catalog/List",
    "/lineate.v1.Catalog/PlanWithProgress",
    "/lineate.v1.Catalog/Search",
    "/lineate.v1.Catalog/SetDefaultProject",
    "/lineate.v1.Checks/List",
    "/lineate.v1.Checks/Run",
    "/lineate.v1.Datasets/Create",
    "/lineate.v1.Datasets/Download",
    "/lineate.v1.Datasets/List",
    "/lineate.v1.Datasets/Preview",
    "/lineate.v1.Datasets/Show",
    "/lineate.v1.Datasets/Verify",
    "/lineate.v1.DerivedViews/RefreshOutdated",
    "/lineate.v1.Ledger/Collect",
    "/lineate.v1.Ledger/Extend",
    "/lineate.v1.Ledger/Prove",
    "/lineate.v1.Ledger/ReplaceKey",
    "/lineate.v1.Ledger/Sign",
    "/lineate.v1.Lineage/Approve",
    "/lineate.v1.Lineage/Diff",
    "/lineate.v1.Lineage/DiffWithProgress",
    "/lineate.v1.Lineage/Erase",
    "/lineate.v1.Lineage/EraseRows",
    "/lineate.v1.Lineage/Link",
    "/lineate.v1.Lineage/Recall",
    "/lineate.v1.Lineage/RecallWithProgress",
    "/lineate.v1.Lineage/Remove",
    "/lineate.v1.Lineage/RemoveWithProgress",
    "/lineate.v1.Lineage/Retire",
    "/lineate.v1.Lineage/Show",
    "/lineate.v1.Lineage/Trace",
    "/lineate.v1.Lineage/Verify",
    "/lineate.v1.Models/DownloadFile",
    "/lineate.v1.Models/Evaluate",
    "/lineate.v1.Models/List",
    "/lineate.v1.Models/Promote",
    "/lineate.v1.Models/Register",
    "/lineate.v1.Models/Show",
    "/lineate.v1.Online/GetBatch",
    "/lineate.v1.Online/GetFeatures",
    "/lineate.v1.Online/GetFeaturesInPieces",
    "/lineate.v1.Roles/Revoke",
    "/lineate.v1.RowHashes/Check",
    "/lineate.v1.RowHashes/Record",
    "/lineate.v1.Runs/List",
    "/lineate.v1.Runs/RecordEvent",
    "/lineate.v1.Runs/Start",
    "/lineate.v1.Serving/LogPredictionRows",
    "/lineate.v1.Serving/LogPredictions",
    "/lineate.v1.Serving/Lookup",
    "/lineate.v1.Sources/List",
    "/lineate.v1.Sources/Pause",
    "/lineate.v1.Sources/Resume",
    "/lineate.v1.Sources/Retry",
    "/lineate.v1.Sources/Wait",
    "/lineate.v1.Store/CheckFileOptions",
    "/lineate.v1.Store/CountRows",
    "/lineate.v1.Store/Fill",
    "/lineate.v1.Store/FillValues",
    "/lineate.v1.Store/HoldUploads",
    "/lineate.v1.Store/Ingest",
    "/lineate.v1.Store/LinkDeltaTable",
    "/lineate.v1.Store/OpenSession",
    "/lineate.v1.Store/OpenWriter",
    "/lineate.v1.Store/PlanIngest",
    "/lineate.v1.Store/Push",
    "/lineate.v1.Store/Refresh",
    "/lineate.v1.Store/Upload",
    "/lineate.v1.Store/Withdraw",
];
pub(crate) const PAGES: &[&str] = &[
    "/",
    "/api/2.0/mlflow-artifacts/",
    "/api/2.0/mlflow/",
    "/api/v1/column-lineage",
    "/api/v1/events/lineage",
    "/api/v1/jobs",
    "/api/v1/jobs/",
    "/api/v1/lineage",
    "/api/v1/lineage/batch",
    "/api/v1/namespaces",
    "/api/v1/namespaces/",
    "/api/v1/search",
    "/api/v1/sources",
    "/api/v1/sources/",
    "/api/v1/stats/",
    "/api/v1/tags",
    "/approve",
    "/assets/",
    "/check",
    "/checks",
    "/differences",
    "/feast/",
    "/feature",
    "/get-online-features",
    "/health",
    "/health/ready",
    "/ledger/checkpoint",
    "/ledger/tile/",
    "/lineage",
    "/lineage.csv",
    "/lookup",
    "/metrics",
    "/node",
    "/openapi.json",
    "/operations",
    "/profile",
    "/promote",
    "/push",
    "/rows",
    "/search",
    "/sql",
    "/v1/lookup/",
    "/v1/predictions",
    "/v1/push/",
    "/v1/sql",
    "/verify",
    "/write-to-online-store",
];

/// The names of all Flight actions, in order.
pub const FLIGHT_ACTIONS: &[&str] = &[
    "CancelFlightInfo",
    "CancelQuery",
    "ClosePreparedStatement",
    "CloseSession",
    "CreatePreparedStatement",
    "SetSessionOptions",
    "create_dataset",
];

/// The label for a path.
pub fn known(path: &str, grpc: bool) -> &'static str {
    let known = match grpc {
        true => METHODS.binary_search(&path).ok().and_then(|place| METHODS.get(place)),
        // What is below a directory has one label.
        false => PAGES.iter().find(|page| {
            **page == path || (page.len() > 1 && page.ends_with('/') && path.starts_with(**page))
        }),
    };
    known.copied().unwrap_or(UNKNOWN)
}

/// The label for a gRPC code.
pub const fn grpc_code(code: Code) -> &'static str {
    match code {
        Code::Ok => "Ok",
        Code::Cancelled => "Cancelled",
        Code::Unknown => "Unknown",
        Code::InvalidArgument => "InvalidArgument",
        Code::DeadlineExceeded => "DeadlineExceeded",
        Code::NotFound => "NotFound",
        Code::AlreadyExists => "AlreadyExists",
        Code::PermissionDenied => "PermissionDenied",
        Code::ResourceExhausted => "ResourceExhausted",
        Code::FailedPrecondition => "FailedPrecondition",
        Code::Aborted => "Aborted",
        Code::OutOfRange => "OutOfRange",
        Code::Unimplemented => "Unimplemented",
        Code::Internal => "Internal",
        Code::Unavailable => "Unavailable",
        Code::DataLoss => "DataLoss",
        Code::Unauthenticated => "Unauthenticated",
    }
}

/// The label for an HTTP status.
pub fn http_code(status: StatusCode) -> Cow<'static, str> {
    match status {
        StatusCode::OK => Cow::Borrowed("200"),
        StatusCode::NOT_FOUND => Cow::Borrowed("404"),
        other => Cow::Owned(other.as_str().to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, fs, path::Path};

    use super::*;

    /// The paths of the services in the files that define them.
    fn defined() -> BTreeSet<String> {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../proto/lineate/v1");
        let mut defined = BTreeSet::new();
        for file in std::fs::read_dir(directory).expect("there are definitions") {
            let text = std::fs::read_to_string(file.expect("a file").path()).expect("is read");
            let mut service = "";
            for line in text.lines() {
                let mut words = line.split([' ', '(']).filter(|word| !word.is_empty());
                match (words.next(), words.next()) {
                    (Some("service"), Some(name)) => service = name,
                    (Some("rpc"), Some(method)) => {
                        defined.insert(format!("/lineate.v1.{service}/{method}"));
                    }
                    _ => {}
                }
            }
        }
        defined
    }

    /// Adds the paths of all pages that the files of a directory serve, each up to its first variable.
    fn add_served(directory: &Path, pages: &mut BTreeSet<String>) {
        for entry in fs::read_dir(directory).expect("is a directory") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                add_served(&path, pages);
                continue;
            }
            let text = fs::read_to_string(&path).expect("is read");
            let routes = text.split(".route(").filter_map(|rest| rest.trim_start().strip_prefix("\"/"));
            pages.extend(
                routes.filter_map(|rest| rest.split(['"', '{']).next()).map(|rest| format!("/{rest}")),
            );
        }
    }

    #[test]
    fn every_page_has_its_word_and_so_its_rule() {
        let mut pages = BTreeSet::new();
        for name in ["compat", "console", "server"] {
            add_served(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name).join("src"), &mut pages);
        }
        assert!(pages.contains("/metrics") && pages.contains("/ledger/tile/"), "{pages:?}");
        let unknown: Vec<_> = pages.iter().filter(|page| known(page, false) == UNKNOWN).collect();
        assert!(unknown.is_empty(), "add them to `PAGES` and to the table of rules: {unknown:?}");
    }

    #[test]
    fn every_method_has_its_word_and_nothing_else_has_one() {
        assert!(METHODS.is_sorted());
        let ours = METHODS.iter().filter(|method| method.starts_with("/lineate.v1."));
        assert_eq!(ours.map(|method| (*method).to_owned()).collect::<BTreeSet<_>>(), defined());
        assert_eq!(known("/lineate.v1.Online/GetFeatures", true), "/lineate.v1.Online/GetFeatures");
        assert_eq!(known("/health", false), "/health");
        assert_eq!(known("/ledger/tile/0/000", false), "/ledger/tile/");
        assert_eq!(known("/api/2.0/mlflow/runs/get", false), "/api/2.0/mlflow/");
        for (path, grpc) in [("/lineate.v1.Online/Made", true), ("/health", true), ("/x", false), ("", true)]
        {
            assert_eq!(known(path, grpc), UNKNOWN, "{path}");
        }
    }

    #[test]
    fn codes_have_the_words_they_always_had() {
        for number in 0..=16 {
            let code = Code::from_i32(number);
            assert_eq!(grpc_code(code), format!("{code:?}"));
        }
        for status in [200, 404, 503] {
            let status = StatusCode::from_u16(status).expect("a status");
            assert_eq!(http_code(status), status.as_u16().to_string());
        }
    }
}
