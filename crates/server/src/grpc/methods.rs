//! Which operation answers which method.

use futures::{StreamExt, stream};
use lineate_proto::v1::{
    AcceptClockReply, AcceptClockRequest, ApplyRequest, Approval, ApproveRequest, BackdateEvent,
    BackdateRequest, CallerListing, CatalogListing, CheckFileOptionsReply, CheckReport, ChooseLeaderReply,
    ChooseLeaderRequest, CollectRequest, CompareStatesReply, CompareStatesRequest, CopyReply, CopyRequest,
    CountRowsRequest, CreateDatasetEvent, CreateDatasetRequest, Dataset, DatasetListing, DefaultProject,
    Definition, DescribeRequest, DiffEvent, DiffReply, DiffRequest, DownloadDatasetEvent,
    DownloadDatasetRequest, DownloadModelFileEvent, DownloadModelFileRequest, EraseRequest, EraseRowsEvent,
    EraseRowsRequest, ErasedParts, Erasure, EvaluateModelEvent, EvaluateModelRequest, EvidencePart,
    ExtendRequest, ExtensionProof, FileOptions, FillEvent, FillRequest, FillValuesEvent, FillValuesRequest,
    FoundClusterReply, FoundClusterRequest, GetBatchEvent, GetBatchRequest, GetFeaturesReply,
    GetFeaturesRequest, GovernReply, GovernRequest, GrantAccessReply, GrantAccessRequest, HealthReply,
    HealthRequest, HoldUploadsRequest, InclusionProof, IngestEvent, IngestPlanEvent, IngestRequest, Link,
    LinkDeltaTableRequest, LinkRequest, LinkedDeltaTable, ListCallersRequest, ListCatalogRequest,
    ListChecksRequest, ListDatasetsRequest, ListErasedRequest, ListModelsRequest, ListRunsRequest,
    ListSharesRequest, Model, ModelListing, NodeDetail, OpenSessionRequest, Piece, Plan, PlanEvent,
    PreviewEvent, PromoteModelRequest, Promotion, ProveRequest, PushAck, PushRequest, RecallEvent,
    RecallReply, RecallRequest, RefreshEvent, RefreshOutdatedEvent, RefreshOutdatedRequest, RefreshRequest,
    RegisterModelRequest, Removal, RemoveEvent, RemoveNodeReply, RemoveNodeRequest, RemoveRequest,
    ReplaceKeyReply, ReplaceKeyRequest, ReplaceNodeReply, ReplaceNodeRequest, RetireRequest, Retirement,
    RevokeAccessReply, RevokeAccessRequest, RevokeRoleReply, RevokeRoleRequest, RowCounts, Run,
    RunChecksEvent, RunChecksRequest, RunEventRequest, RunListing, SearchReply, SearchRequest, Session,
    SetDefaultProjectRequest, ShareListing, ShareRequest, SharedView, ShowDatasetRequest, ShowModelRequest,
    ShowNodeRequest, SignRequest, SignedHead, StartRunRequest, StatusReply, StatusRequest, TraceReply,
    TraceRequest, UnshareReply, UnshareRequest, UploadHold, UploadReply, UploadRequest, VerifyDatasetEvent,
    VerifyDatasetRequest, VerifyEvent, VerifyRequest, WithdrawEvent, WithdrawRequest, access_server::Access,
    admin_server::Admin, backups_server::Backups, catalog_server::Catalog, checks_server::Checks,
    datasets_server::Datasets, derived_views_server::DerivedViews, governance_server::Governance,
    ledger_server::Ledger, lineage_server::Lineage, models_server::Models, online_server::Online,
    roles_server::Roles, runs_server::Runs, shares_server::Shares, store_server::Store,
};
use lineate_service::{
    App, Result,
    admin::{self, backups, comparison, grants, shares},
    blocking, catalog, checks, datasets, erasure, ledger,
    lineage::{self, diff, links, recall, show},
    lookup, model_files, models, preview, runs,
    streams::Events,
    verify,
    views::{delta_tables, row_counts},
    writes::{backdating, loads, refreshes, sessions, uploads, withdrawals},
};
use tonic::{Request, Streaming};

use super::{
    Service, grpc_service,
    upload::{chunks, hold_named_in},
};

grpc_service! {
    impl Catalog for Service, |Service(app), request| {
        type ApplyWithProgressStream = Events<PlanEvent>;
        type PlanWithProgressStream = Events<PlanEvent>;

        fn apply(ApplyRequest) -> Plan = catalog::apply(app, request.into_inner()).await?;
        fn apply_with_progress(ApplyRequest) -> Events<PlanEvent> =
            catalog::apply_with_progress(app, request.into_inner()).await?;
        fn plan_with_progress(ApplyRequest) -> Events<PlanEvent> =
            catalog::plan_with_progress(app, request.into_inner()).await?;
        fn list(ListCatalogRequest) -> CatalogListing =
            read(app, request, |app, request| catalog::list(app, &request.project)).await?;
        fn describe(DescribeRequest) -> Definition =
            read(app, request, lineage::columns::describe).await?;
        fn search(SearchRequest) -> SearchReply = read(app, request, catalog::search::search).await?;
        fn set_default_project(SetDefaultProjectRequest) -> DefaultProject =
            catalog::set_default_project(app, request.into_inner()).await?;
    }
}

grpc_service! {
    impl Store for Service, |Service(app), request| {
        type HoldUploadsStream = Events<UploadHold>;
        type IngestStream = Events<IngestEvent>;
        type IngestDifferencesStream = Events<IngestEvent>;
        type PlanIngestStream = Events<IngestPlanEvent>;
        type FillValuesStream = Events<FillValuesEvent>;
        type FillStream = Events<FillEvent>;
        type BackdateStream = Events<BackdateEvent>;
        type RefreshStream = Events<RefreshEvent>;
        type WithdrawStream = Events<WithdrawEvent>;
        type PushStream = Events<PushAck>;

        fn upload(Streaming<UploadRequest>) -> UploadReply = {
            let hold = hold_named_in(request.metadata());
            uploads::store(app, hold, chunks(request.into_inner())).await?
        };
        fn hold_uploads(HoldUploadsRequest) -> Events<UploadHold> = uploads::hold(app);
        fn check_file_options(FileOptions) -> CheckFileOptionsReply =
            loads::check_file_options(app, request.into_inner())?;
        fn ingest(IngestRequest) -> Events<IngestEvent> = loads::ingest(app, request.into_inner())?;
        fn ingest_differences(lineate_proto::v1::IngestDifferencesRequest) -> Events<IngestEvent> =
            lineate_service::writes::differences::ingest(app, request.into_inner())?;
        fn plan_ingest(IngestRequest) -> Events<IngestPlanEvent> = loads::plan(app, request.into_inner())?;
        fn fill_values(FillValuesRequest) -> Events<FillValuesEvent> =
            loads::fill_values(app, request.into_inner())?;
        fn fill(FillRequest) -> Events<FillEvent> = loads::fill(app, request.into_inner())?;
        fn backdate(BackdateRequest) -> Events<BackdateEvent> =
            backdating::backdate(app, request.into_inner())?;
        fn refresh(RefreshRequest) -> Events<RefreshEvent> = refreshes::refresh(app, request.into_inner())?;
        fn withdraw(WithdrawRequest) -> Events<WithdrawEvent> =
            withdrawals::withdraw(app, request.into_inner())?;
        fn open_session(OpenSessionRequest) -> Session =
            sessions::open_session(app, request.into_inner()).await?;
        fn push(Streaming<PushRequest>) -> Events<PushAck> = super::push::acks(app.clone(), request);
        fn count_rows(CountRowsRequest) -> RowCounts = {
            let CountRowsRequest { view, ranges } = request.into_inner();
            row_counts::count(app, &view, &ranges).await?
        };
        fn link_delta_table(LinkDeltaTableRequest) -> LinkedDeltaTable =
            delta_tables::link(app, request.into_inner()).await?;
    }
}

grpc_service! {
    impl DerivedViews for Service, |Service(app), request| {
        type RefreshOutdatedStream = Events<RefreshOutdatedEvent>;

        fn refresh_outdated(RefreshOutdatedRequest) -> Events<RefreshOutdatedEvent> =
            refreshes::refresh_outdated(app, &request.into_inner())?;
    }
}

grpc_service! {
    impl Online for Service, |Service(app), request| {
        type GetFeaturesInPiecesStream = Events<Piece>;
        type GetBatchStream = Events<GetBatchEvent>;

        fn get_features(GetFeaturesRequest) -> GetFeaturesReply =
            super::lookup::sendable(lookup::get_features(app, request.into_inner()).await?)?;
        fn get_features_in_pieces(Streaming<Piece>) -> Events<Piece> =
            lookup::get_features_in_pieces(app, request.into_inner()).await?;
        fn get_batch(GetBatchRequest) -> Events<GetBatchEvent> =
            lookup::get_batch(app, request.into_inner()).await?;
    }
}

grpc_service! {
    impl Datasets for Service, |Service(app), request| {
        type CreateStream = Events<CreateDatasetEvent>;
        type DownloadStream = Events<DownloadDatasetEvent>;
        type VerifyStream = Events<VerifyDatasetEvent>;
        type PreviewStream = Events<PreviewEvent>;

        fn create(CreateDatasetRequest) -> Events<CreateDatasetEvent> =
            datasets::create(app, request.into_inner())?;
        fn list(ListDatasetsRequest) -> DatasetListing = {
            let ListDatasetsRequest { project, all_versions } = request.into_inner();
            DatasetListing { datasets: datasets::list(app, &project, all_versions) }
        };
        fn show(ShowDatasetRequest) -> Dataset = datasets::show(app, &request.into_inner().dataset)?;
        fn download(DownloadDatasetRequest) -> Events<DownloadDatasetEvent> =
            datasets::download(app, request.into_inner().dataset).await?;
        fn verify(VerifyDatasetRequest) -> Events<VerifyDatasetEvent> =
            datasets::verify(app, request.get_ref())?;
        fn preview(Streaming<Piece>) -> Events<PreviewEvent> = preview::run(app, request.into_inner()).await?;
    }
}

grpc_service! {
    impl Models for Service, |Service(app), request| {
        type DownloadFileStream = Events<DownloadModelFileEvent>;
        type EvaluateStream = Events<EvaluateModelEvent>;

        fn register(RegisterModelRequest) -> Model = models::register(app, request.into_inner()).await?;
        fn evaluate(EvaluateModelRequest) -> Events<EvaluateModelEvent> =
            checks::gates::evaluate(app, request.into_inner())?;
        fn promote(PromoteModelRequest) -> Promotion = models::promote(app, request.into_inner()).await?;
        fn list(ListModelsRequest) -> ModelListing = read(app, request, models::list).await?;
        fn show(ShowModelRequest) -> Model = read(app, request, models::show).await?;
        fn download_file(DownloadModelFileRequest) -> Events<DownloadModelFileEvent> =
            model_files::download(app, request.into_inner()).await?;
    }
}

grpc_service! {
    impl Checks for Service, |Service(app), request| {
        type RunStream = Events<RunChecksEvent>;

        fn run(RunChecksRequest) -> Events<RunChecksEvent> = checks::run(app, request.into_inner())?;
        fn list(ListChecksRequest) -> CheckReport = checks::list_with_examples(app, request.get_ref()).await?;
    }
}

grpc_service! {
    impl Runs for Service, |Service(app), request| {
        fn start(StartRunRequest) -> Run = runs::start(app, request.into_inner()).await?;
        fn record_event(RunEventRequest) -> Run = runs::record_event(app, request.into_inner()).await?;
        fn list(ListRunsRequest) -> RunListing = read(app, request, runs::list).await?;
    }
}

grpc_service! {
    impl Lineage for Service, |Service(app), request| {
        type VerifyStream = Events<VerifyEvent>;
        type EraseRowsStream = Events<EraseRowsEvent>;
        type RemoveWithProgressStream = Events<RemoveEvent>;
        type DiffWithProgressStream = Events<DiffEvent>;
        type RecallWithProgressStream = Events<RecallEvent>;

        fn trace(TraceRequest) -> TraceReply = read(app, request, lineage::trace).await?;
        fn show(ShowNodeRequest) -> NodeDetail =
            read(app, request, |app, request| show::node(app, &request.node)).await?;
        fn verify(VerifyRequest) -> Events<VerifyEvent> = verify::run(app, request.into_inner())?;
        fn erase(EraseRequest) -> Erasure = erasure::texts::erase(app, request.into_inner()).await?;
        fn erase_rows(EraseRowsRequest) -> Events<EraseRowsEvent> =
            erasure::rows::erase(app, request.into_inner())?;
        fn remove(RemoveRequest) -> Removal = erasure::nodes::remove(app, request.into_inner()).await?;
        fn remove_with_progress(RemoveRequest) -> Events<RemoveEvent> =
            erasure::nodes::remove_with_progress(app, request.into_inner())?;
        fn retire(RetireRequest) -> Retirement = erasure::nodes::retire(app, request.into_inner()).await?;
        fn approve(ApproveRequest) -> Approval = links::approve(app, request.into_inner()).await?;
        fn link(LinkRequest) -> Link = links::link(app, request.into_inner()).await?;
        fn diff(DiffRequest) -> DiffReply =
            read(app, request, |app, request| diff::nodes(app, request, &|_| ())).await?;
        fn diff_with_progress(DiffRequest) -> Events<DiffEvent> =
            diff::with_progress(app, request.into_inner());
        fn recall(RecallRequest) -> RecallReply = recall::datasets(app, request.into_inner()).await?;
        fn recall_with_progress(RecallRequest) -> Events<RecallEvent> =
            recall::with_progress(app, request.into_inner())?;
    }
}

grpc_service! {
    impl Ledger for Service, |Service(app), request| {
        type CollectStream = Events<EvidencePart>;

        fn sign(SignRequest) -> SignedHead = ledger::sign(app).await?;
        fn prove(ProveRequest) -> InclusionProof =
            ledger::prove(app.clone(), &request.into_inner().node).await?;
        fn extend(ExtendRequest) -> ExtensionProof =
            ledger::extend(app, request.into_inner().old_size).await?;
        fn collect(CollectRequest) -> Events<EvidencePart> =
            ledger::evidence::collect(app, request.into_inner()).await?;
        fn replace_key(ReplaceKeyRequest) -> ReplaceKeyReply =
            ledger::replace_key(app, request.into_inner()).await?;
    }
}

grpc_service! {
    impl Admin for Service, |Service(app), request| {
        fn status(StatusRequest) -> StatusReply = admin::status(app).await?;
        fn health(HealthRequest) -> HealthReply = admin::health(app, request.into_inner()).await?;
        fn accept_clock(AcceptClockRequest) -> AcceptClockReply =
            admin::accept_clock(app, request.into_inner()).await?;
        fn found_cluster(FoundClusterRequest) -> FoundClusterReply = admin::found_cluster(app).await?;
        fn replace_node(ReplaceNodeRequest) -> ReplaceNodeReply =
            admin::replace_node(app, request.into_inner()).await?;
        fn remove_node(RemoveNodeRequest) -> RemoveNodeReply =
            admin::remove_node(app, request.into_inner()).await?;
        fn choose_leader(ChooseLeaderRequest) -> ChooseLeaderReply =
            admin::choose_leader(app, request.into_inner()).await?;
        fn compare_states(CompareStatesRequest) -> CompareStatesReply = comparison::compare(app).await?;
    }
}

grpc_service! {
    impl Backups for Service, |Service(app), request| {
        type CopyStream = Events<CopyReply>;
        type ListErasedStream = Events<ErasedParts>;

        fn copy(Streaming<CopyRequest>) -> Events<CopyReply> =
            backups::copy(app, request.into_inner()).await?;
        fn list_erased(ListErasedRequest) -> Events<ErasedParts> =
            stream::iter(backups::list_erased(app, request.into_inner())?).map(Ok).boxed();
    }
}

grpc_service! {
    impl Access for Service, |Service(app), request| {
        fn grant(GrantAccessRequest) -> GrantAccessReply = grants::grant(app, request.into_inner()).await?;
        fn list(ListCallersRequest) -> CallerListing = grants::list(app.clone()).await?;
        fn revoke(RevokeAccessRequest) -> RevokeAccessReply =
            grants::revoke(app, request.into_inner()).await?;
    }
}

grpc_service! {
    impl Roles for Service, |Service(app), request| {
        fn revoke(RevokeRoleRequest) -> RevokeRoleReply = grants::revoke_role(app, request.into_inner()).await?;
    }
}

grpc_service! {
    impl Governance for Service, |Service(app), request| {
        fn govern(GovernRequest) -> GovernReply = grants::govern(app, request.into_inner()).await?;
    }
}

grpc_service! {
    impl Shares for Service, |Service(app), request| {
        fn share(ShareRequest) -> SharedView = shares::share(app, request.into_inner()).await?;
        fn unshare(UnshareRequest) -> UnshareReply = shares::unshare(app, request.into_inner()).await?;
        fn list(ListSharesRequest) -> ShareListing = read(app, request, |app, _| Ok(shares::list(app))).await?;
    }
}

/// Runs an operation that reads from disk on a blocking thread.
async fn read<Message: Send + 'static, Reply: Send + 'static>(
    app: &App,
    request: Request<Message>,
    operation: fn(&App, &Message) -> Result<Reply>,
) -> Result<Reply> {
    let (app, message) = (app.clone(), request.into_inner());
    blocking(move || operation(&app, &message)).await
}
