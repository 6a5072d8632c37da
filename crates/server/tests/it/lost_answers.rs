//! Answers that are lost after the change was made: the client sends it again, and is told what it was told the first time.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use futures::TryStreamExt;
use lineate_client::{Client, UploadSource, Uploaded};
use lineate_harness::eventually_async;
use lineate_proto::v1::{
    CreateDatasetRequest, DefinitionFile, EraseRequest, LinkRequest, RegisterModelRequest, RunEventRequest,
    StartRunRequest, StatusRequest, admin_client::AdminClient,
};
use lineate_server::Bounds;
use lineate_types::{ErrorKind, HasKind};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::Mutex,
    task::{JoinHandle, JoinSet},
    time::timeout,
};

use crate::served::{DEADLINE, Served, lines};

/// A way to a server on which answers can be lost.
struct Proxy {
    address: String,
    is_losing: Arc<AtomicBool>,
    connections: Arc<Mutex<JoinSet<()>>>,
    accepting: JoinHandle<()>,
}

impl Proxy {
    async fn start(server: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let address = listener.local_addr().expect("bound").to_string();
        let (is_losing, connections) =
            (Arc::new(AtomicBool::new(false)), Arc::<Mutex<JoinSet<()>>>::default());
        let accepting = tokio::spawn({
            let (is_losing, connections) = (is_losing.clone(), connections.clone());
            async move {
                while let Ok((client, _)) = listener.accept().await {
                    let server = TcpStream::connect(&server).await.expect("the server is there");
                    connections.lock().await.spawn(carry(client, server, is_losing.clone()));
                }
            }
        });
        Self { address, is_losing, connections, accepting }
    }

    /// Cuts every connection. Later ones lose nothing.
    async fn cut(&self) {
        self.connections.lock().await.shutdown().await;
        self.is_losing.store(false, Ordering::SeqCst);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn carry(client: TcpStream, server: TcpStream, is_losing: Arc<AtomicBool>) {
    let (mut asked, mut answers) = client.into_split();
    let (mut answered, mut requests) = server.into_split();
    let up = tokio::io::copy(&mut asked, &mut requests);
    let down = async {
        let mut bytes = vec![0; 64 * 1024];
        while let Ok(read @ 1..) = answered.read(&mut bytes).await {
            if !is_losing.load(Ordering::SeqCst) && answers.write_all(&bytes[..read]).await.is_err() {
                break;
            }
        }
    };
    tokio::select! { _ = up => {}, () = down => {} }
}

/// A server with one model, the way to it, and a client that has a session.
struct Shop {
    served: Served,
    proxy: Proxy,
    client: Client,
}

impl Shop {
    async fn open() -> Self {
        let served = Served::start(Bounds::default()).await;
        let proxy = Proxy::start(served.address.clone()).await;
        let client = Client::connect(&proxy.address).await.expect("connects");
        let shop = Self { served, proxy, client };
        shop.client.register_model(model("first"), Vec::new()).await.expect("registers");
        shop
    }

    /// Makes a change whose answer is lost once it is recorded.
    async fn losing<T>(&self, change: impl Future<Output = lineate_client::Result<T>>) -> T {
        let before = self.records().await;
        self.proxy.is_losing.store(true, Ordering::SeqCst);
        let cutting = async {
            eventually_async!(self.records().await != before, "the change is not recorded");
            self.proxy.cut().await;
            self.records().await
        };
        let both = async { tokio::join!(change, cutting) };
        let (changed, recorded) = timeout(DEADLINE, both).await.expect("in time");
        let changed = changed.expect("is answered");
        assert_eq!(self.records().await, recorded, "it happened again");
        changed
    }

    async fn records(&self) -> u64 {
        let mut admin = AdminClient::new(self.served.channel.clone());
        admin.status(StatusRequest {}).await.expect("tells").into_inner().ledger_entries
    }

    async fn upload(&self, name: &str, bytes: Vec<u8>) -> Uploaded {
        let source = UploadSource::Bytes { name: name.into(), bytes: bytes.into() };
        self.client.upload(source, |_| ()).await.expect("uploads")
    }

    async fn close(self) {
        drop((self.client, self.proxy));
        self.served.stop().await;
    }
}

fn model(name: &str) -> RegisterModelRequest {
    RegisterModelRequest { name: format!("shop/{name}"), ..RegisterModelRequest::default() }
}

fn definitions(feature: &str) -> Vec<DefinitionFile> {
    let yaml = format!(
        "project: shop\nentities: [{{name: place, keys: [{{name: row, type: int64}}]}}]\nviews:\n  - {{name: stock, \
         entity: place, event_time: at, features: [{{name: {feature}, type: int64}}]}}\n"
    );
    vec![DefinitionFile { name: "more.yaml".into(), yaml }]
}

#[tokio::test(flavor = "multi_thread")]
async fn definitions_are_applied_once() {
    let shop = Shop::open().await;
    let plan = shop.losing(shop.client.apply(definitions("count"))).await;
    assert!(plan.applied && plan.repeated && plan.changes.is_empty(), "{plan:?}");
    let plan = shop.client.apply(definitions("count")).await.expect("is in force");
    assert!(!plan.applied && plan.changes.iter().all(|change| change.name != "stock@v2"), "{plan:?}");
    shop.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_loaded_once_although_their_uploads_are_gone() {
    let shop = Shop::open().await;
    let first = shop.upload("first.ndjson", lines(10)).await;
    let known = shop.client.ingest("sales", vec![first], false, |_| ()).await.expect("loads");
    let files = vec![
        shop.upload("first.ndjson", lines(10)).await,
        shop.upload("second.ndjson", lines(20)).await,
        shop.upload("again.ndjson", lines(20)).await,
    ];
    let report = shop.losing(shop.client.ingest("sales", files, false, |_| ())).await;
    assert!(shop.served.waiting_files().is_empty());
    assert_eq!((report.rows, report.load_id, report.already_loaded), (20, known.load_id + 1, false));
    assert_eq!((report.view.as_str(), report.segments), ("sales@v1", 1));
    assert!(report.commit_time_us > known.commit_time_us && report.segment_bytes > 0, "{report:?}");
    let sources = report.sources.iter().map(|file| {
        (file.name.as_str(), file.rows, file.format.as_str(), file.skipped, file.record.as_str())
    });
    let expected = [
        ("first.ndjson", 10, "ndjson", true, known.record.as_str()),
        ("second.ndjson", 20, "ndjson", false, report.record.as_str()),
        ("again.ndjson", 20, "ndjson", true, report.record.as_str()),
    ];
    assert_eq!(sources.collect::<Vec<_>>(), expected);
    assert_eq!(shop.served.rows().await, 30);
    shop.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_that_is_gone_before_it_was_used_is_sent_again() {
    let shop = Shop::open().await;
    let file = shop.upload("sales.ndjson", lines(10)).await;
    let used = shop.served.ingest(file.upload_id.clone()).await.expect("begins");
    used.try_collect::<Vec<_>>().await.expect("loads");
    let report = shop.client.ingest("sales", vec![file], true, |_| ()).await.expect("loads");
    assert_eq!((report.rows, shop.served.rows().await), (10, 20));
    shop.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_training_set_is_made_once() {
    let shop = Shop::open().await;
    let rows = shop.upload("sales.ndjson", lines(10)).await;
    shop.client.ingest("sales", vec![rows], false, |_| ()).await.expect("loads");
    let spine = shop.upload("labels.csv", b"sku,event_timestamp\ns1,2014-01-01T00:00:00Z\n".to_vec()).await;
    let request = CreateDatasetRequest {
        name: "labels".into(),
        service: "shelf".into(),
        ..CreateDatasetRequest::default()
    };
    let made = shop.losing(shop.client.create_dataset(request, spine, |_| ())).await;
    assert_eq!((made.version, made.rows, made.matches[0].filled), (1, 1, 1));
    assert_eq!(made, shop.client.show_dataset("labels").await.expect("is there"));
    shop.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_model_is_registered_and_promoted_once() {
    let shop = Shop::open().await;
    let artifact = shop.upload("late.json", b"{}".to_vec()).await;
    let made =
        shop.losing(shop.client.register_model(model("late"), vec![("late.json".into(), artifact)])).await;
    assert_eq!((made.version, made.files[0].bytes), (1, 2));
    assert!(shop.client.list_models("", true).await.expect("lists").models.contains(&made));
    shop.client.register_model(model("late"), Vec::new()).await.expect("registers");

    shop.client.promote_model("late@v1", "production", None).await.expect("promotes");
    let promoted = shop.losing(shop.client.promote_model("late@v2", "production", None)).await;
    assert_eq!((promoted.model.as_str(), promoted.previous.as_str()), ("late@v2", "late@v1"));
    shop.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_their_events_and_links_are_recorded_once() {
    let shop = Shop::open().await;
    let start = StartRunRequest { job: "train".into(), ..StartRunRequest::default() };
    let started = shop.losing(shop.client.start_run(start)).await;
    assert_eq!((started.version, started.state.as_str()), (1, "started"));
    let event = RunEventRequest {
        run: started.run_id.clone(),
        metrics: [("loss".to_owned(), "0.5".to_owned())].into(),
        ..RunEventRequest::default()
    };
    let told = shop.losing(shop.client.record_run_event(event)).await;
    assert_eq!((&told.record, told.metrics.len()), (&started.record, 1));
    let link = LinkRequest { from: "model:first".into(), to: "run:train".into(), ..LinkRequest::default() };
    let linked = shop.losing(shop.client.link(link)).await;
    assert_eq!(linked.role, "was_derived_from");
    shop.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn texts_are_erased_once_and_so_is_the_name_of_who_asks() {
    let shop = Shop::open().await;
    let code = RegisterModelRequest { code: "abc".into(), ..model("late") };
    shop.client.register_model(code, Vec::new()).await.expect("registers");
    let request = |what: &str| EraseRequest {
        node: "model:late@v1".into(),
        what: vec![what.into()],
        ..EraseRequest::default()
    };
    let erased = shop.losing(shop.client.erase(request("code"))).await;
    assert_eq!((erased.records.len(), erased.texts.len(), erased.texts[0].before), (1, 1, false));
    // The session was opened under the name that is gone.
    let erased = shop.losing(shop.client.erase(request("principal"))).await;
    assert_eq!((erased.records.len(), erased.texts[0].before), (0, true));
    let made = shop.client.register_model(model("late"), Vec::new()).await.expect("registers");
    assert_eq!(made.version, 2);
    shop.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_refused_or_had_nothing_to_do_holds_up_nothing() {
    let shop = Shop::open().await;
    for version in 1..=3 {
        shop.client.apply(definitions("count")).await.expect("is applied, or in force");
        let unnamed =
            shop.client.promote_model("first", "production", None).await.expect_err("has no version");
        assert_eq!(unnamed.kind(), ErrorKind::Invalid, "{unnamed}");
        let unknown =
            shop.client.promote_model("nobody@v1", "production", None).await.expect_err("is not a model");
        assert_eq!(unknown.kind(), ErrorKind::NotFound, "{unknown}");
        let made = shop.client.register_model(model("late"), Vec::new()).await.expect("registers");
        assert_eq!(made.version, version);
    }
    shop.close().await;
}
