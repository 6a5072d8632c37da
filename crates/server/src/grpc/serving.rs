//! The service `Serving`.

use lineate_proto::v1::{
    LogPredictionRowsRequest, LogPredictionsReply, LogPredictionsRequest, LookupColumnsReply,
    LookupColumnsRequest, serving_server::Serving,
};
use lineate_service::{lookup, predictions};

use super::{Service, grpc_service};

grpc_service! {
    impl Serving for Service, |Service(app), request| {
        fn lookup(LookupColumnsRequest) -> LookupColumnsReply = lookup::get_columns(app, request.into_inner()).await?;
        fn log_predictions(LogPredictionsRequest) -> LogPredictionsReply =
            predictions::log_receipt(app, request.into_inner()).await?;
        fn log_prediction_rows(LogPredictionRowsRequest) -> LogPredictionsReply =
            predictions::log_rows(app, request.into_inner()).await?;
    }
}
