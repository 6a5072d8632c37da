//! The service `Admin` of the echo server. A client sends lookups only to a server whose health shows that it is new enough.

use lineate_proto::v1::{self, admin_server::Admin};
use lineate_state::level::Level;
use tonic::{Request, Response, Status};

type Answer<Reply> = Result<Response<Reply>, Status>;

/// Answers `Health` as a server of this release does, and refuses all other methods.
pub(super) struct OnlyHealth;

#[tonic::async_trait]
impl Admin for OnlyHealth {
    async fn health(&self, _: Request<v1::HealthRequest>) -> Answer<v1::HealthReply> {
        let Level(level) = Level::SUPPORTED;
        Ok(Response::new(v1::HealthReply {
            reads: true,
            supported_level: level,
            common_level: level,
            ..Default::default()
        }))
    }

    async fn status(&self, _: Request<v1::StatusRequest>) -> Answer<v1::StatusReply> {
        refuse()
    }

    async fn accept_clock(&self, _: Request<v1::AcceptClockRequest>) -> Answer<v1::AcceptClockReply> {
        refuse()
    }

    async fn found_cluster(&self, _: Request<v1::FoundClusterRequest>) -> Answer<v1::FoundClusterReply> {
        refuse()
    }

    async fn replace_node(&self, _: Request<v1::ReplaceNodeRequest>) -> Answer<v1::ReplaceNodeReply> {
        refuse()
    }

    async fn remove_node(&self, _: Request<v1::RemoveNodeRequest>) -> Answer<v1::RemoveNodeReply> {
        refuse()
    }

    async fn choose_leader(&self, _: Request<v1::ChooseLeaderRequest>) -> Answer<v1::ChooseLeaderReply> {
        refuse()
    }

    async fn compare_states(&self, _: Request<v1::CompareStatesRequest>) -> Answer<v1::CompareStatesReply> {
        refuse()
    }
}

fn refuse<Reply>() -> Answer<Reply> {
    Err(Status::unimplemented("the floor has no store to administer"))
}
