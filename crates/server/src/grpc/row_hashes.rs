//! The service `RowHashes`.

use lineate_proto::v1::{
    CheckRowHashesRequest, RecordRowHashesRequest, RowHashesEvent, row_hashes_server::RowHashes,
};
use lineate_service::{erasure::row_hashes, streams::Events};

use super::{Service, grpc_service};

grpc_service! {
    impl RowHashes for Service, |Service(app), request| {
        type CheckStream = Events<RowHashesEvent>;
        type RecordStream = Events<RowHashesEvent>;

        fn check(CheckRowHashesRequest) -> Events<RowHashesEvent> = row_hashes::check(app, request.get_ref())?;
        fn record(RecordRowHashesRequest) -> Events<RowHashesEvent> = row_hashes::record(app, request.get_ref())?;
    }
}
