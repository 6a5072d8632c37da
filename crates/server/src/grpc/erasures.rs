//! The service `Erasures`.

use lineate_proto::v1::{
    EraseRowsEvent, ScheduleErasureRequest, ScheduledErasure, SweepRequest, erasures_server::Erasures,
};
use lineate_service::{erasure::sweeps, streams::Events};

use super::{Service, grpc_service};

grpc_service! {
    impl Erasures for Service, |Service(app), request| {
        type SweepStream = Events<EraseRowsEvent>;

        fn schedule(ScheduleErasureRequest) -> ScheduledErasure = sweeps::schedule(app, request.into_inner()).await?;
        fn sweep(SweepRequest) -> Events<EraseRowsEvent> = sweeps::sweep(app, request.get_ref())?;
    }
}
