//! The service `Sources`.

use lineate_proto::v1::{
    ListSourcesRequest, PauseSourceRequest, ReplaySourceEvent, ReplaySourceRequest, ResumeSourceRequest,
    ResumedSource, RetrySourceEvent, RetrySourceRequest, SourceListing, SourceStatus, WaitForSourceEvent,
    WaitForSourceRequest, sources_server::Sources,
};
use lineate_service::{sources, streams::Events};

use super::{Service, grpc_service};

grpc_service! {
    impl Sources for Service, |Service(app), request| {
        type WaitStream = Events<WaitForSourceEvent>;
        type ReplayStream = Events<ReplaySourceEvent>;
        type RetryStream = Events<RetrySourceEvent>;

        fn list(ListSourcesRequest) -> SourceListing = sources::list(app, request.get_ref()).await?;
        fn wait(WaitForSourceRequest) -> Events<WaitForSourceEvent> = sources::wait(app, request.get_ref())?;
        fn pause(PauseSourceRequest) -> SourceStatus = sources::pause(app, request.get_ref()).await?;
        fn resume(ResumeSourceRequest) -> ResumedSource = sources::resume(app, request.get_ref()).await?;
        fn replay(ReplaySourceRequest) -> Events<ReplaySourceEvent> = sources::replay(app, request.get_ref())?;
        fn retry(RetrySourceRequest) -> Events<RetrySourceEvent> = sources::retry(app, request.get_ref())?;
    }
}
