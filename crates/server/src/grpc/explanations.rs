//! The service `Explanations`.

use lineate_proto::v1::{
    ChangedPredictionsPart, EvidencePart, ExplainReply, ExplainRequest, RecallPredictionsRequest,
    RecalledPredictions, explanations_server::Explanations,
};
use lineate_service::streams::Events;

use super::{Service, grpc_service};

grpc_service! {
    impl Explanations for Service, |Service(app), request| {
        type ArchiveStream = Events<EvidencePart>;
        type ChangedPredictionsStream = Events<ChangedPredictionsPart>;
        type RecallPredictionsStream = Events<RecalledPredictions>;

        fn explain(ExplainRequest) -> ExplainReply = lineate_service::explain::explain(app, request.get_ref()).await?;
        fn archive(ExplainRequest) -> Events<EvidencePart> =
            lineate_service::explain::archive(app, request.get_ref()).await?;
        fn changed_predictions(RecallPredictionsRequest) -> Events<ChangedPredictionsPart> =
            lineate_service::explain::changed_predictions(app, request.into_inner()).await?;
        fn recall_predictions(RecallPredictionsRequest) -> Events<RecalledPredictions> =
            lineate_service::explain::recall_predictions(app, request.into_inner()).await?;
    }
}
