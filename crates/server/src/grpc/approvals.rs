//! The service `Approvals`.

use lineate_proto::v1::{Approval, ApproveForRequest, approvals_server::Approvals};
use lineate_service::lineage::links;

use super::{Service, grpc_service};

grpc_service! {
    impl Approvals for Service, |Service(app), request| {
        fn approve(ApproveForRequest) -> Approval = links::approve_for(app, request.into_inner()).await?;
    }
}
