//! The service `Reports`.

use lineate_proto::v1::{ReportEvent, ReportRequest, reports_server::Reports};
use lineate_service::{report, streams::Events};

use super::{Service, grpc_service};

grpc_service! {
    impl Reports for Service, |Service(app), request| {
        type ReportStream = Events<ReportEvent>;

        fn report(ReportRequest) -> Events<ReportEvent> = report::report(app, request.get_ref())?;
    }
}
