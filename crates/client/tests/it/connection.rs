//! Connecting, uploading, following long work.

use std::{
    io::Write,
    sync::{Arc, Mutex},
    time::Duration,
};

use lineate_client::{
    Client, Error, UploadSource,
    v1::{ErrorDetail, LoadReport, error_detail::Remedy},
};
use lineate_types::{ErrorCode, ErrorKind, HasKind, limits};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use crate::{older_server::FakeNode, server::FakeStore};

#[tokio::test]
async fn nobody_there_is_said_plainly() {
    // It does not listen, and keeps other tests from taking the port.
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("binds");
    let address = socket.local_addr().expect("bound").to_string();
    let error = Client::connect(&address).await.expect_err("no server listens");
    assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(error.to_string().contains(&address), "{error}");
}

/// A server that is stopped, and any other program that listens.
#[tokio::test]
async fn a_port_that_accepts_and_says_nothing_is_no_server() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("binds");
    let address = listener.local_addr().expect("bound").to_string();
    let connecting = tokio::time::timeout(std::time::Duration::from_secs(60), Client::connect(&address));
    let error = connecting.await.expect("ends").expect_err("the server does not answer");
    assert!(matches!(error, Error::Silent { .. }), "{error:?}");
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(error.to_string().contains(&address), "{error}");
}

#[tokio::test]
async fn a_request_without_an_answer_ends_when_its_time_is_over() {
    let held = Arc::new(Mutex::new(Vec::new()));
    let client = Client::over(move || {
        let (ours, theirs) = tokio::io::duplex(64 * 1024);
        held.lock().expect("not poisoned").push(theirs);
        async { Ok(ours) }
    });
    let client = client.with_timeout(Duration::from_millis(200));
    let reading = tokio::time::timeout(Duration::from_secs(60), client.status());
    let changing = tokio::time::timeout(Duration::from_secs(60), client.approve("model:m", ""));
    let errors = [
        reading.await.expect("ends").expect_err("there is no answer"),
        changing.await.expect("ends").expect_err("there is no answer"),
    ];
    for error in errors {
        assert!(matches!(error, Error::TimedOut { .. }), "{error:?}");
        assert_eq!(error.reason(), Some(ErrorCode::TimedOut.into()));
        assert!(error.to_string().contains("may still take effect"), "{error}");
    }
}

#[tokio::test]
async fn a_change_and_the_session_that_it_needs_share_one_timeout() {
    let store = FakeStore::default();
    store.client().revoke_access("ann").await.expect("revokes");
    let timeouts = store.timeouts.lock().expect("not poisoned").clone();
    assert!(matches!(timeouts[..], [session, change] if change < session), "{timeouts:?}");
}

/// Redis, a web server, and any other program on the wrong port.
#[tokio::test]
async fn another_program_is_not_taken_for_a_server() {
    for answer in ["-ERR unknown command 'PRI'\r\n", "HTTP/1.1 400 Bad Request\r\n\r\n"] {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let address = listener.local_addr().expect("bound").to_string();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let read = stream.read(&mut [0; 1024]).await;
                    let written = stream.write_all(answer.as_bytes()).await;
                    // Until the client has read it.
                    read.and(written).and(stream.read(&mut [0; 1024]).await)
                });
            }
        });
        let connecting = tokio::time::timeout(Duration::from_secs(60), Client::connect(&address));
        let error = connecting.await.expect("ends").expect_err("is another program");
        assert!(matches!(error, Error::Foreign { .. }), "{error:?}");
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().contains(&address), "{error}");
    }
}

#[tokio::test]
async fn a_node_that_says_nothing_does_not_hold_up_the_next_one() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("binds");
    let list = format!("{},{}", silent.local_addr().expect("bound"), FakeNode::current().serve().await);
    // One of them alone is given up after ten seconds.
    let connecting = tokio::time::timeout(std::time::Duration::from_secs(8), Client::connect(&list));
    let client = connecting.await.expect("does not wait for the first one").expect("the second one answers");
    let uploaded = client.upload(UploadSource::Bytes { name: "b".into(), bytes: "abc".into() }, |_| ()).await;
    assert_eq!(uploaded.expect("goes to the second one").bytes, 3);
}

#[tokio::test]
async fn a_file_arrives_whole() {
    let store = FakeStore::default();
    let bytes: Vec<u8> = (0..2 * limits::CHUNK_BYTES + 17).map(|n| (n % 251) as u8).collect();
    let mut file = tempfile::NamedTempFile::new().expect("temporary file");
    file.write_all(&bytes).expect("writes");
    let source = UploadSource::File(file.path().to_owned());
    let uploaded = store.client().upload(source, |_| ()).await.expect("uploads");
    assert_eq!((uploaded.upload_id.as_str(), uploaded.bytes), ("u1", bytes.len() as u64));
    let written = store.written.lock().expect("not poisoned");
    assert_eq!(written.uploads, [bytes]);
}

#[tokio::test]
async fn a_missing_file_is_named() {
    let source = UploadSource::File("no/such.parquet".into());
    let error = FakeStore::default().client().upload(source, |_| ()).await.expect_err("no file");
    assert_eq!(error.kind(), ErrorKind::NotFound);
    assert!(error.to_string().contains("no/such.parquet"), "{error}");
}

/// Loads a file into a store that first answers with these failures.
async fn load_after(failures: impl Iterator<Item = ErrorDetail>) -> Result<LoadReport, Error> {
    let store = FakeStore::default();
    store.failed_loads.lock().expect("not poisoned").extend(failures);
    let client = store.client();
    let file =
        client.upload(UploadSource::Bytes { name: "rows.csv".into(), bytes: "1".into() }, |_| ()).await?;
    client.ingest("weather", vec![file], false, |_| ()).await
}

#[tokio::test]
async fn an_upload_that_is_lost_in_an_outage_uses_up_no_attempt() {
    let outage = ErrorDetail { kind: "unavailable".into(), retry_after_us: Some(1), ..Default::default() };
    let lost = ErrorDetail { kind: "not_found".into(), remedy: Remedy::Upload.into(), ..Default::default() };
    // There are 16 attempts.
    load_after([outage, lost.clone()].into_iter().cycle().take(18)).await.expect("loads");
    let error = load_after(std::iter::repeat_n(lost, 100)).await.expect_err("gives up");
    assert_eq!(error.kind(), ErrorKind::NotFound);
}

#[tokio::test]
async fn long_work_reports_progress_and_ends_with_its_result() {
    let mut phases = Vec::new();
    let report = FakeStore::default()
        .client()
        .ingest("weather", vec![], false, |progress| phases.push(progress.phase))
        .await
        .expect("ingests");
    assert_eq!((phases, report.rows), (vec!["reading".to_owned()], 2));
}
