//! Servers that are older than the client, and clusters that are being upgraded.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};

use lineate_client::{
    Client, Error, UploadSource,
    v1::{
        self, HealthReply,
        admin_server::{Admin, AdminServer},
        store_server::StoreServer,
    },
};
use lineate_types::{ErrorKind, HasKind};
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, transport::Server};

use crate::server::FakeStore;

/// A node on a port of its own.
#[derive(Clone, Default)]
pub(crate) struct FakeNode {
    store: FakeStore,
    /// Its next answers to `Health`. The last one stays.
    health: Arc<Mutex<VecDeque<HealthReply>>>,
    health_requests: Arc<AtomicUsize>,
}

impl FakeNode {
    /// A node with the release of the client.
    pub(crate) fn current() -> Self {
        Self::answering([levels(own_level(), own_level())])
    }

    fn answering(health: impl IntoIterator<Item = HealthReply>) -> Self {
        Self { health: Arc::new(Mutex::new(health.into_iter().collect())), ..Self::default() }
    }

    /// Starts to serve, and returns the address.
    pub(crate) async fn serve(&self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let address = listener.local_addr().expect("bound").to_string();
        let services = Server::builder()
            .add_service(AdminServer::new(self.clone()))
            .add_service(StoreServer::new(self.store.clone()));
        tokio::spawn(services.serve_with_incoming(TcpListenerStream::new(listener)));
        address
    }

    fn uploads(&self) -> usize {
        self.store.written.lock().expect("not poisoned").uploads.len()
    }
}

#[tonic::async_trait]
impl Admin for FakeNode {
    async fn health(&self, _: Request<v1::HealthRequest>) -> Result<Response<HealthReply>, Status> {
        self.health_requests.fetch_add(1, Ordering::Relaxed);
        let mut health = self.health.lock().expect("not poisoned");
        let next = if health.len() > 1 { health.pop_front() } else { health.front().cloned() };
        Ok(Response::new(next.expect("an answer")))
    }

    async fn status(&self, _: Request<v1::StatusRequest>) -> Result<Response<v1::StatusReply>, Status> {
        Ok(Response::new(v1::StatusReply::default()))
    }

    async fn remove_node(
        &self,
        _: Request<v1::RemoveNodeRequest>,
    ) -> Result<Response<v1::RemoveNodeReply>, Status> {
        Ok(Response::new(v1::RemoveNodeReply { changed: true }))
    }

    async fn accept_clock(
        &self,
        _: Request<v1::AcceptClockRequest>,
    ) -> Result<Response<v1::AcceptClockReply>, Status> {
        Err(Status::unimplemented("no test sets a clock"))
    }

    async fn found_cluster(
        &self,
        _: Request<v1::FoundClusterRequest>,
    ) -> Result<Response<v1::FoundClusterReply>, Status> {
        Err(Status::unimplemented("no test founds a cluster"))
    }

    async fn replace_node(
        &self,
        _: Request<v1::ReplaceNodeRequest>,
    ) -> Result<Response<v1::ReplaceNodeReply>, Status> {
        Err(Status::unimplemented("no test adds a node"))
    }

    async fn choose_leader(
        &self,
        _: Request<v1::ChooseLeaderRequest>,
    ) -> Result<Response<v1::ChooseLeaderReply>, Status> {
        Err(Status::unimplemented("no test chooses a leader"))
    }

    async fn compare_states(
        &self,
        _: Request<v1::CompareStatesRequest>,
    ) -> Result<Response<v1::CompareStatesReply>, Status> {
        Err(Status::unimplemented("no test compares states"))
    }
}

fn own_level() -> u32 {
    env!("CARGO_PKG_VERSION_MINOR").parse().expect("a number")
}

fn levels(supported_level: u32, common_level: u32) -> HealthReply {
    HealthReply { reads: true, writes: true, supported_level, common_level, ..HealthReply::default() }
}

async fn upload(client: &Client) -> Result<(), Error> {
    client.upload(UploadSource::Bytes { name: "b".into(), bytes: "abc".into() }, |_| ()).await.map(drop)
}

#[tokio::test]
async fn an_older_server_gets_only_requests_about_its_status_and_members() {
    let (own, previous) = (own_level(), own_level() - 1);
    // Servers up to 0.19 leave out both levels.
    for (level, release) in [(0, "0.19 or earlier".to_owned()), (previous, format!("0.{previous}"))] {
        let node = FakeNode::answering([levels(level, level)]);
        let client = Client::connect(&node.serve().await).await.expect("connects");

        let error = upload(&client).await.expect_err("is refused");
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert_eq!(
            error.to_string(),
            format!(
                "the server runs Lineate {release}, which is older than this client (0.{own}); upgrade the server first, or use the \
                 client of its release"
            )
        );
        let session = client.open_session(None).await.expect_err("is refused");
        assert_eq!((session.kind(), node.uploads()), (ErrorKind::Invalid, 0));

        client.status().await.expect("shows the status");
        assert!(client.remove_node(3).await.expect("removes a node"));
    }
}

#[tokio::test]
async fn a_server_that_is_new_enough_is_asked_once() {
    for level in [own_level(), own_level() + 1] {
        let node = FakeNode::answering([levels(level, level)]);
        let client = Client::connect(&node.serve().await).await.expect("connects");
        upload(&client).await.expect("uploads");
        upload(&client).await.expect("uploads");
        assert_eq!(node.health_requests.load(Ordering::Relaxed), 1);
    }
}

#[tokio::test]
async fn a_request_waits_until_the_cluster_has_raised_its_level() {
    let mixed = levels(own_level(), own_level() - 1);
    let node = FakeNode::answering([mixed.clone(), mixed, levels(own_level(), own_level())]);
    let client = Client::connect(&node.serve().await).await.expect("connects");
    upload(&client).await.expect("uploads");
    upload(&client).await.expect("uploads");
    assert_eq!((node.health_requests.load(Ordering::Relaxed), node.uploads()), (3, 2));
}

#[tokio::test]
async fn a_new_node_of_a_mixed_cluster_is_refused() {
    let node = FakeNode::answering([levels(own_level(), own_level() - 1)]);
    let client = Client::connect(&node.serve().await).await.expect("connects");
    let error = client.count_rows("weather", Vec::new()).await.expect_err("is refused");
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    let expected = format!("the cluster still works as Lineate 0.{}", own_level() - 1);
    assert!(error.to_string().starts_with(&expected), "{error}");
}

#[tokio::test]
async fn a_node_that_waits_for_its_cluster_is_left_for_the_next_one() {
    let reasons = vec!["this node belongs to no cluster yet".to_owned()];
    let waiting = FakeNode::answering([HealthReply { reads: false, reasons, ..levels(own_level(), 0) }]);
    let member = FakeNode::current();
    let addresses = format!("{},{}", waiting.serve().await, member.serve().await);
    upload(&Client::connect(&addresses).await.expect("connects")).await.expect("uploads");
    assert_eq!((waiting.uploads(), member.uploads()), (0, 1));
}
