//! Uploads that no load will use are removed.

use lineate_client::{Client, UploadSource, Uploaded};
use lineate_server::Bounds;
use lineate_types::{ErrorKind, HasKind, limits};

use crate::served::{Served, lines};

async fn upload(client: &Client, bytes: Vec<u8>) -> Uploaded {
    let source = UploadSource::Bytes { name: "sales.ndjson".into(), bytes: bytes.into() };
    client.upload(source, |_| ()).await.expect("uploads")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_that_is_given_up_takes_only_its_own_uploads_with_it() {
    let served = Served::start(Bounds::default()).await;
    let client = Client::connect(&served.address).await.expect("connects");
    let other = upload(&client, lines(1)).await;
    let loading = client.for_load(3).await.expect("begins");
    for rows in [2, 3] {
        upload(&loading, lines(rows)).await;
    }
    assert_eq!(served.waiting_files().len(), 3);
    drop(loading);
    served.until("two are removed", |served| served.waiting_files().len() == 1).await;
    assert!(served.waiting_files()[0].ends_with(format!("upload-{}", other.upload_id)));
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_load_leaves_no_upload_even_without_a_hold() {
    let served = Served::start(Bounds::default()).await;
    let client = Client::connect(&served.address).await.expect("connects");
    for (view, first, copies) in [
        ("nowhere", lines(1), 1),
        ("sales", b"PK\x03\x04".to_vec(), 1),
        ("sales", lines(1), limits::LOAD_FILES),
    ] {
        let mut files = vec![upload(&client, first).await; copies];
        files.push(upload(&client, lines(2)).await);
        client.ingest(view, files, false, |_| ()).await.expect_err("is refused");
        served.until("they are removed", |served| served.waiting_files().is_empty()).await;
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn too_many_files_are_refused_before_the_first_upload() {
    let served = Served::start(Bounds::default()).await;
    let client = Client::connect(&served.address).await.expect("connects");
    let refusal = client.for_load(limits::LOAD_FILES + 1).await.expect_err("is refused");
    assert_eq!(refusal.kind(), ErrorKind::ResourceExhausted);
    let _open = client.for_load(limits::LOAD_FILES).await.expect("begins");
    served.stop().await;
}
