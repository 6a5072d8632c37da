//! Erasable texts survive the loss of the stored state. Neither damage nor erasure invalidates a proof.

use std::{
    path::{Path, PathBuf},
    process::Command as Process,
    sync::Arc,
};

use futures::future::join_all;
use lineate_harness::eventually_async;
use lineate_ledger::{Commitment, Record};
use lineate_node::{
    Error, Node, OpenedText,
    api::{LoadFile, LoadRequest, ModelRequest},
};
use lineate_state::{
    Refusal,
    command::{Command, Erase},
};
use lineate_training::DatasetRequest;
use lineate_types::{
    ErrorKind, Fingerprint, HasKind, Hash, NodeRef, Principal, SessionId, SessionPosition, limits,
};

use crate::{
    cluster::Cluster,
    store::{
        blob_path, definitions, happened, line, load, load_request, look, open, open_with, push, push_as,
        seal, tester, values, view,
    },
};

/// The path of the newest source, and the agent of the newest load.
fn committed(node: &Node) -> (Commitment, Commitment) {
    let meta = node.meta().read();
    let path = meta.ledger().records().filter_map(|record| match record {
        Ok(Record::Source(source)) => Some(source.path),
        _ => None,
    });
    let agent = meta.ledger().records().filter_map(|record| match record {
        Ok(Record::Load(load)) => Some(load.principal),
        _ => None,
    });
    (path.last().expect("a source"), agent.last().expect("a load"))
}

fn root(node: &Node) -> String {
    node.meta().read().ledger().tree().root().to_string()
}

fn text(node: &Node, commitment: Commitment) -> OpenedText {
    node.texts().open_text(commitment).expect("opens")
}

/// The number of referenced texts, without the names of agents.
fn texts(node: &Node) -> usize {
    let meta = node.meta().read();
    meta.texts().blobs().map(|(_, named)| named).sum::<usize>() - meta.agents().len()
}

async fn close(node: Node) {
    node.shutdown().await.expect("ends");
    drop(node);
}

/// The files in a directory that contain some text.
fn holding(place: &Path, text: &str) -> Vec<PathBuf> {
    // `grep` is much faster than reading hundreds of megabytes in an unoptimized test.
    let found = Process::new("grep").args(["-rlF", text]).arg(place).output().expect("looks");
    String::from_utf8(found.stdout).expect("paths").lines().map(PathBuf::from).collect()
}

/// Waits until no file contains some text.
async fn gone(place: &Path, text: &str) {
    eventually_async!(holding(place, text).is_empty(), "{:?}", holding(place, text));
}

/// Loads files with one row each.
async fn load_files(node: &Node, principal: &Principal, files: &[(&str, i64)], again: bool) {
    let mut request = LoadRequest { again, ..load_request(node, line("a", 1)).await };
    request.files.clear();
    for (path, value) in files {
        let upload = load_request(node, line("a", *value)).await.files.remove(0).upload;
        request.files.push(LoadFile { path: (*path).to_owned(), upload, hash: None });
    }
    node.writes().ingest(principal, request, Arc::new(|_| ())).await.expect("loads");
}

/// Pushes one row, as the first request of an epoch.
async fn push_in(node: &Node, principal: &Principal, session: (SessionId, u32)) -> Result<(), Error> {
    let (session, epoch) = session;
    let position = SessionPosition { session, epoch, sequence: 1, fingerprint: Fingerprint::default() };
    push_as(node, principal, &view(node), line("w", 7), Some(position)).await.map(|_| ())
}

/// A model with two texts. It is rejected if `metric` is not a number.
pub(crate) fn model(name: &str, texts: &str, metric: &str) -> ModelRequest {
    ModelRequest {
        project: None,
        name: name.parse().expect("a name"),
        datasets: Vec::new(),
        artifact: Vec::new(),
        code: Some(format!("{texts}-code")),
        parameters: vec![("depth".into(), format!("{texts}-depth"))],
        metrics: vec![("auc".into(), metric.into())],
        run: None,
        foreign: Default::default(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn texts_and_agents_survive_the_loss_of_the_stored_state() {
    let place = tempfile::tempdir().expect("a directory");
    let node = open(place.path(), limits::CACHE_BYTES).await;
    load(&node, line("a", 1)).await;
    let ((path, agent), before) = (committed(&node), root(&node));
    close(node).await;
    std::fs::remove_dir_all(place.path().join("kv")).expect("loses the key-value store");
    let node = open(place.path(), limits::CACHE_BYTES).await;
    assert_eq!(root(&node), before);
    assert_eq!(text(&node, path), OpenedText::Text("rows.ndjson".into()));
    assert_eq!(text(&node, agent), OpenedText::Text(tester().0.into()));
    load(&node, line("b", 2)).await;
    assert_eq!(committed(&node).1, agent, "the same principal is the same agent");
    close(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_texts_of_many_loads_share_a_file_and_can_be_erased_from_it() {
    let place = tempfile::tempdir().expect("a directory");
    let node = open(place.path(), limits::CACHE_BYTES).await;
    let mut paths = Vec::new();
    for number in 1..=140 {
        let path = format!("zq-{number:03}.ndjson");
        load_files(&node, &tester(), &[(path.as_str(), number)], false).await;
        paths.push((committed(&node).0, OpenedText::Text(path.into())));
    }
    let blobs = place.path().join("blobs");
    eventually_async!(holding(&blobs, "zq-").len() < 40, "{:?}", holding(&blobs, "zq-"));

    node.erasures().erase(&tester(), &"load:l1".parse().expect("a node"), &[], None).await.expect("erases");
    gone(place.path(), "zq-001").await;
    paths[0].1 = OpenedText::Erased;
    close(node).await;
    let node = open(place.path(), limits::CACHE_BYTES).await;
    for (commitment, expected) in paths {
        assert_eq!(text(&node, commitment), expected);
    }
    let check = node.maintenance().verify_store(Arc::new(|_| ())).await.expect("checks");
    assert_eq!((check.faults, check.unnamed_blobs), (vec![], 0));
    close(node).await;
}

/// With another secret on each node or after each start, all principals would become new agents each time.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_secret_is_replaced_by_the_same_one_each_time() {
    let place = tempfile::tempdir().expect("a directory");
    let node = open(place.path(), limits::CACHE_BYTES).await;
    load(&node, line("a", 1)).await;
    let before = committed(&node).1;
    let blob = {
        let meta = node.meta().read();
        let genesis = meta.ledger().genesis().expect("is the first record");
        meta.texts().blob_of(&genesis.secret.0).expect("is read").expect("is kept").to_hex()
    };
    close(node).await;
    std::fs::remove_file(place.path().join("blobs").join(&blob[..2]).join(&blob)).expect("loses the secret");
    let mut agents = Vec::new();
    for (id, value) in [("b", 2), ("c", 3)] {
        let node = open(place.path(), limits::CACHE_BYTES).await;
        load(&node, line(id, value)).await;
        agents.push(committed(&node).1);
        close(node).await;
    }
    assert!(agents[0] != before && agents[0] == agents[1], "{agents:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_text_affects_no_others_and_can_be_erased() {
    let place = tempfile::tempdir().expect("a directory");
    let node = open(place.path(), limits::CACHE_BYTES).await;
    load_files(&node, &tester(), &[("zq-first", 1), ("zq-second", 2)], false).await;
    let second = committed(&node).0;
    close(node).await;
    let [blob] = &holding(place.path(), "zq-first")[..] else { unreachable!("one blob holds it") };
    assert_eq!(holding(place.path(), "zq-second"), std::slice::from_ref(blob));
    let mut bytes = std::fs::read(blob).expect("reads");
    let at = bytes.windows(8).position(|window| window == b"zq-first").expect("the path is there");
    bytes[at] ^= 1;
    std::fs::write(blob, bytes).expect("damages");

    let node = open(place.path(), limits::CACHE_BYTES).await;
    assert_eq!(text(&node, second), OpenedText::Text("zq-second".into()));
    assert_eq!(values(&look(&node, &["a".into()]).await), [Some(2)]);
    let check = node.maintenance().verify_store(Arc::new(|_| ())).await.expect("checks");
    let [fault] = &check.faults[..] else { unreachable!("one blob is damaged: {:?}", check.faults) };
    assert!(fault.problem.ends_with("1 text is unreadable"), "{fault}");
    node.erasures().erase(&tester(), &"load:l1".parse().expect("a node"), &[], None).await.expect("erases");
    assert_eq!(holding(place.path(), "q-first"), Vec::<PathBuf>::new());
    let check = node.maintenance().verify_store(Arc::new(|_| ())).await.expect("checks");
    assert_eq!((check.faults, check.texts_gone), (Vec::new(), 2));
    close(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn erasing_texts_changes_no_record_and_no_proof() {
    let place = tempfile::tempdir().expect("a directory");
    let node = open(place.path(), limits::CACHE_BYTES).await;
    load_files(&node, &tester(), &[("zq-path", 1)], false).await;
    let ((path, agent), entry) = (committed(&node), node.meta().read().ledger().entries().last());
    let words = ["path".to_owned(), "principal".to_owned()];
    node.erasures()
        .erase(&tester(), &"load:l1".parse().expect("a node"), &words, None)
        .await
        .expect("erases");
    assert_eq!(holding(place.path(), "zq-path"), Vec::<PathBuf>::new());
    assert_eq!(holding(place.path(), &tester().0), Vec::<PathBuf>::new());
    let before = root(&node);
    close(node).await;
    let node = open(place.path(), limits::CACHE_BYTES).await;
    assert_eq!((text(&node, path), text(&node, agent)), (OpenedText::Erased, OpenedText::Erased));
    assert_eq!(root(&node), before);
    assert!(node.meta().read().ledger().entries().any(|known| Some(known) == entry));
    let check = node.maintenance().verify_store(Arc::new(|_| ())).await.expect("checks");
    assert_eq!((check.faults, check.texts_gone), (vec![], 2));
    load(&node, line("b", 2)).await;
    assert_ne!(committed(&node).1, agent, "who was erased is a new agent");
    close(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_secret_of_the_store_is_never_returned_as_a_salt() {
    let place = tempfile::tempdir().expect("a directory");
    let node = open(place.path(), limits::CACHE_BYTES).await;
    load(&node, line("a", 1)).await;
    let genesis = node.meta().read().ledger().genesis().cloned().expect("is the first record");
    assert_eq!(text(&node, genesis.secret), OpenedText::Text(Vec::new()));
    assert_eq!(node.texts().salt(genesis.secret).expect("reads"), None);
    assert!(node.texts().salt(committed(&node).0).expect("reads").is_some());
    close(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_first_requests_create_one_agent() {
    let place = tempfile::tempdir().expect("a directory");
    let node = open(place.path(), limits::CACHE_BYTES).await;
    let agents = || node.meta().read().agents().len();
    let (principal, before) = (Principal("many".into()), agents());
    let opened = join_all((0..32).map(|_| node.writes().open_session(&principal, None))).await;
    assert!(opened.iter().all(Result::is_ok), "{opened:?}");
    assert_eq!(agents(), before + 1);
    close(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_principal_is_one_agent_whichever_node_leads() {
    let mut cluster = Cluster::of(3, 0, None).await;
    let ada = Principal("ada".into());
    // Returns the node that led, and the agent of each model so far.
    let register = async |node: Node| {
        node.records().register_model(&ada, model("m", "zq", "0.5")).await?;
        let meta = node.meta().read();
        let records = meta.ledger().records().map(|record| record.expect("is read"));
        let models = records.filter(|record| matches!(record, Record::Model(_)));
        let agents: Vec<Commitment> = models.map(|record| record.principal().expect("an agent")).collect();
        Ok::<_, Error>((node.cluster().peer(), agents))
    };
    let (leader, before) = cluster.lead(&register).await;
    cluster.stop_node(leader).await;
    let (_, after) = cluster.lead(&register).await;
    assert!(after.len() > before.len() && after.iter().all(|agent| *agent == before[0]), "{after:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_erasure_is_rejected() {
    let place = tempfile::tempdir().expect("a directory");
    let node = open(place.path(), limits::CACHE_BYTES).await;
    load(&node, line("a", 1)).await;
    let (path, agent) = committed(&node);
    let record = node.meta().read().ledger().records().find_map(|record| match record {
        Ok(Record::Source(source)) => Some(Record::Source(source).id()),
        _ => None,
    });
    let erase = |texts: &[Commitment]| {
        let texts = texts.iter().map(|text| text.0).collect();
        Command::Erase(Erase { about: record.expect("a source"), texts, rewritten: Vec::new(), order: None })
    };
    let before = root(&node);
    let foreign = node.propose(&tester(), erase(&[path, agent])).await.expect_err("the agent's name");
    assert!(foreign.to_string().contains("nothing was erased"), "{foreign}");
    let refused = node.propose(&tester(), erase(&[path])).await.expect_err("its blob has it still");
    assert!(matches!(refused, Error::Refused(Refusal::TextsChanged)), "{refused}");
    assert_eq!((text(&node, path), root(&node)), (OpenedText::Text("rows.ndjson".into()), before));
    close(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_principal_leaves_no_name_and_returns_as_a_new_agent() {
    let place = tempfile::tempdir().expect("a directory");
    let node = open(place.path(), limits::CACHE_BYTES).await;
    let ada = Principal("zq-unique".into());
    let session = node.writes().open_session(&ada, None).await.expect("opens");
    push_in(&node, &ada, session).await.expect("pushes");
    let resumed = node.writes().open_session(&ada, Some(session.0)).await.expect("it is theirs");
    load_files(&node, &ada, &[("a.ndjson", 1)], false).await;
    let agent = committed(&node).1;
    let named = NodeRef::Id(agent.0);
    node.erasures().erase(&tester(), &named, &["principal".into()], None).await.expect("erases");
    assert_eq!(holding(place.path(), &ada.0), Vec::<PathBuf>::new());
    close(node).await;

    let node = open(place.path(), limits::CACHE_BYTES).await;
    let refused = push_in(&node, &ada, resumed).await.expect_err("not theirs");
    assert_eq!(refused.kind(), ErrorKind::PermissionDenied, "{refused}");
    let refused = node.writes().open_session(&ada, Some(session.0)).await.expect_err("not theirs");
    assert_eq!(refused.kind(), ErrorKind::PermissionDenied, "{refused}");
    let session = node.writes().open_session(&ada, None).await.expect("opens");
    push_in(&node, &ada, session).await.expect("pushes");
    load_files(&node, &ada, &[("b.ndjson", 2)], false).await;
    assert_ne!(committed(&node).1, agent);
    close(node).await;
}

/// The files below a directory that hold one of some hashes, or have one as their name.
fn with_hashes(place: &Path, hashes: &[Hash]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for hash in hashes {
        // `grep` looks at lines, so a part without a line feed has to do.
        let part = hash.as_bytes().windows(8).find(|part| !part.contains(&b'\n')).expect("a part");
        let pattern: String = part.iter().map(|byte| format!("\\x{byte:02x}")).collect();
        let mut grep = Process::new("grep");
        let output = grep.env("LC_ALL", "C").args(["-rlaP", &pattern]).arg(place).output().expect("looks");
        found.extend(String::from_utf8(output.stdout).expect("paths").lines().map(PathBuf::from));
        let hex = hash.to_hex().to_string();
        found.extend(Some(place.join("blobs").join(&hex[..2]).join(&hex)).filter(|path| path.exists()));
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn soon_after_an_erasure_no_file_holds_a_name_of_what_was_erased() {
    let place = tempfile::tempdir().expect("a directory");
    let open = || open_with(place.path(), 0, 512 * 1024);
    let node = open().await.expect("opens");
    node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
    let mut erase = Vec::new();
    for (name, value) in [("zq-ada", 1), ("zq-bea", 2)] {
        load_files(&node, &Principal(name.into()), &[(name, value)], false).await;
        let (path, agent) = committed(&node);
        let meta = node.meta().read();
        let tag = meta.agents().iter().find(|(_, known)| **known == agent.0).map(|(tag, _)| *tag);
        let file = meta.loads().last().and_then(|(_, load)| load.files[0]);
        let blobs =
            [path, agent].map(|text| meta.texts().blob_of(&text.0).expect("is read").expect("is kept"));
        let hashes = [tag.expect("an agent"), file.expect("a file"), blobs[0], blobs[1]];
        erase.push((format!("load:l{value}"), hashes));
    }
    for (load, hashes) in &erase {
        assert!(!with_hashes(place.path(), hashes).is_empty(), "they are found while they are there");
        let words = ["path", "principal", "hashes"].map(ToOwned::to_owned);
        node.erasures().erase(&tester(), &load.parse().expect("a node"), &words, None).await.expect("erases");
    }
    // Once while the node works, and once because it ends.
    eventually_async!(
        with_hashes(place.path(), &erase[0].1).is_empty(),
        "{:?}",
        with_hashes(place.path(), &erase[0].1)
    );
    load_files(&node, &Principal("zq-eve".into()), &[("zq-eve", 3)], false).await;
    let (path, _) = committed(&node);
    let blob = node.meta().read().texts().blob_of(&path.0).expect("is read").expect("is kept");
    node.erasures().erase(&tester(), &"load:l3".parse().expect("a node"), &[], None).await.expect("erases");
    close(node).await;
    assert_eq!(with_hashes(place.path(), &[blob]), Vec::<PathBuf>::new());
    let node = open().await.expect("opens");
    let check = node.maintenance().verify_store(Arc::new(|_| ())).await.expect("checks");
    assert_eq!((check.faults, check.unnamed_blobs), (vec![], 0));
    assert_eq!(values(&look(&node, &["a".into()]).await), [Some(3)]);
    close(node).await;
}

/// Creates a load, a sealed run and a training set. Returns their records, each with its commitment and its logical hashes.
async fn hashed_records(node: &Node) -> Vec<(Hash, Commitment, Vec<Hash>)> {
    load(node, line("a", 1)).await;
    push(node, &view(node), line("b", 2)).await;
    seal(node).await;
    let mut sink = node.writes().upload().await.expect("uploads");
    sink.write(format!("event_timestamp,id,label\n{},a,7\n", happened(3)).into()).await.expect("writes");
    let request = DatasetRequest {
        project: None,
        name: "d".parse().expect("a name"),
        service: "s".parse().expect("a name"),
        spine: sink.finish().await.expect("finishes").id,
        spine_path: "labels.csv".into(),
        time_column: "event_timestamp".into(),
        mode: None,
        snapshot: None,
        run: None,
        window_rows: limits::TRAINING_WINDOW_ROWS,
    };
    lineate_training::create(node, &tester(), request, Default::default(), Arc::new(|_| ()))
        .await
        .expect("creates");
    let records: Vec<Record> =
        node.meta().read().ledger().records().map(|record| record.expect("is read")).collect();
    let hashed = records.iter().filter_map(|record| {
        let (commitment, count) = match record {
            Record::Load(load) => (load.hashes, 1),
            Record::Seal(seal) => (seal.hashes, 1),
            // The hashes after those of the columns are names of blobs.
            Record::Dataset(dataset) => (dataset.hashes, dataset.columns.len()),
            _ => return None,
        };
        let hashes = node.texts().open_hashes(commitment).expect("reads").expect("are kept");
        Some((record.id(), commitment, hashes[..count].to_vec()))
    });
    hashed.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn logical_hashes_are_only_in_their_sealed_text_until_it_is_erased() {
    let place = tempfile::tempdir().expect("a directory");
    let open = || open_with(place.path(), 0, 512 * 1024);
    let mut node = open().await.expect("opens");
    node.definitions().apply(&tester(), &definitions(), false).await.expect("applies");
    let records = hashed_records(&node).await;
    assert_eq!(records.iter().map(|(_, _, hashes)| hashes.len()).collect::<Vec<_>>(), [1, 1, 4]);
    // In the first round, the log has all commands. After an erasure, a checkpoint replaces them.
    for erased in 0..=records.len() {
        let blobs: Vec<Option<Hash>> = records
            .iter()
            .map(|(_, text, _)| node.meta().read().texts().blob_of(&text.0).expect("is read"))
            .collect();
        assert_eq!(blobs.iter().flatten().count(), records.len() - erased);
        close(node).await;
        for ((_, _, hashes), blob) in records.iter().zip(blobs) {
            let expected: Vec<PathBuf> = blob.iter().map(|blob| blob_path(place.path(), blob)).collect();
            for hash in hashes {
                assert_eq!(with_hashes(place.path(), &[*hash]), expected, "after {erased} erasures");
            }
        }
        // The search can read these files: it finds a commitment in them.
        let found = with_hashes(place.path(), &[records[2].1.0]);
        let is_in = |folder: &str| found.iter().any(|file| file.starts_with(place.path().join(folder)));
        let is_checkpoint = |file: &PathBuf| std::fs::read(file).expect("reads").starts_with(b"LINECKPT");
        let is_in_history = if erased == 0 { is_in("log") } else { found.iter().any(is_checkpoint) };
        assert!(is_in("kv") && is_in_history, "after {erased} erasures: {found:?}");

        let Some((record, _, _)) = records.get(erased) else { break };
        node = open().await.expect("opens");
        node.erasures()
            .erase(&tester(), &NodeRef::Id(*record), &["hashes".into()], None)
            .await
            .expect("erases");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skipped_file_leaves_no_unreferenced_text() {
    let place = tempfile::tempdir().expect("a directory");
    let node = open(place.path(), limits::CACHE_BYTES).await;
    load_files(&node, &tester(), &[("zq-path.ndjson", 1)], false).await;
    let before = texts(&node);
    load_files(&node, &tester(), &[("zq-path.ndjson", 1)], false).await;
    assert_eq!(texts(&node), before, "nothing was loaded");
    load_files(&node, &tester(), &[("zq-path.ndjson", 1), ("b", 2), ("zq-path.ndjson", 2)], false).await;
    assert_eq!(texts(&node), before + 3, "one file was loaded: its path, its hash, that of its rows");
    node.erasures().erase(&tester(), &"load:l1".parse().expect("a node"), &[], None).await.expect("erases");
    gone(place.path(), "zq-path").await;
    close(node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn texts_of_rejected_commands_are_removed_from_shared_blobs() {
    let place = tempfile::tempdir().expect("a directory");
    let node = open(place.path(), limits::CACHE_BYTES).await;
    load(&node, line("a", 1)).await;
    let ((path, agent), before) = (committed(&node), texts(&node));
    node.records()
        .register_model(&tester(), model("m", "zq-alone", "no number"))
        .await
        .expect_err("no number");
    gone(place.path(), "zq-alone").await;

    let blobs = |node: &Node| node.meta().read().texts().blobs().count();
    let blobs_before = blobs(&node);
    let models: Vec<ModelRequest> = (0..32)
        .map(|number| match number % 2 {
            0 => model(&format!("m{number}"), "zq-good", "0.5"),
            _ => model(&format!("m{number}"), "zq-bad", "no number"),
        })
        .collect();
    let tester = tester();
    let registered =
        join_all(models.into_iter().map(|model| node.records().register_model(&tester, model))).await;
    assert_eq!(registered.iter().filter(|outcome| outcome.is_ok()).count(), 16);
    assert_eq!(texts(&node), before + 32);
    assert!(blobs(&node) < blobs_before + 16, "commands that come together share blobs");
    assert!(node.meta().read().texts().with_unreferenced().next().is_some());
    close(node).await;

    let node = open(place.path(), limits::CACHE_BYTES).await;
    assert_eq!(holding(place.path(), "zq-bad"), Vec::<PathBuf>::new());
    assert_eq!((texts(&node), node.meta().read().texts().with_unreferenced().next()), (before + 32, None));
    assert_eq!(text(&node, path), OpenedText::Text("rows.ndjson".into()));
    assert_eq!(text(&node, agent), OpenedText::Text(tester.0.clone().into()));
    let check = node.maintenance().verify_store(Arc::new(|_| ())).await.expect("checks");
    assert_eq!(check.faults, []);
    node.definitions().apply(&tester, &definitions(), false).await.expect("applies");
    close(node).await;
}
