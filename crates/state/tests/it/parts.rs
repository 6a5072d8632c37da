//! Training sets in parts, the hash of a download, and their golden bytes (`docs/formats/state.md`, `docs/formats/record.md`).

use expect_test::expect;
use lineate_ledger::{
    Commitment, Record,
    record::{File, Parts},
};
use lineate_segment::segment::TimeRange;
use lineate_state::{
    command::{
        Command, CreateDataset, DatasetErasure, FileDraft, RemainingDataset, Remove, Reply, Request,
        RowErasureStep, RowsOfOtherKeys, SpineDraft,
    },
    level::{Level, RaiseLevel},
    meta::DatasetState,
    rows::ErasedPeriod,
};
use lineate_types::{Hash, TimestampUs};

use crate::{
    golden::line,
    host::{Host, hash, name, refusal},
    stored::dataset,
};

/// Ten rows, with a sample of three.
fn in_parts() -> CreateDataset {
    let files = vec![File { bytes: 20, rows: 4 }, File { bytes: 30, rows: 6 }];
    let parts = Parts { location: Commitment(hash(60)), hashes: Commitment(hash(61)), files };
    CreateDataset { source: None, parts: Some(parts), ..dataset() }
}

fn in_two_files() -> CreateDataset {
    let files = [(62, 1), (63, 2)].map(|(byte, rows)| FileDraft { physical: hash(byte), bytes: 5, rows });
    CreateDataset { files: files.into(), download: Some(hash(64)), ..dataset() }
}

fn raise(host: &mut Host, level: Level) {
    host.apply(Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes: [(1, level)].into() }));
    assert_eq!(host.store.meta.level(), level);
}

fn created(host: &mut Host, draft: CreateDataset) -> DatasetState {
    let reply = host.apply(Command::CreateDataset(draft));
    assert!(matches!(reply, Reply::Versioned { .. }), "{reply:?}");
    host.store.meta.datasets().last().expect("is recorded").clone()
}

/// Begins an erasure, and returns its step that leaves two of three rows.
fn erasure_of(host: &mut Host, set: &DatasetState, download: Option<Hash>) -> DatasetErasure {
    let erasure = host.begin_erasure();
    let hashes: Vec<Hash> =
        host.store.meta.hashes_of_rows(&set.record).expect("are read").into_iter().collect();
    DatasetErasure {
        erasure,
        dataset: set.record,
        replaced: set.files().collect(),
        spine: SpineDraft { physical: hash(53), rows: 2, ..set.draft.spine.clone() },
        files: [54, 55].map(|byte| FileDraft { physical: hash(byte), bytes: 4, rows: 1 }).into(),
        rewritten: host.rewritten(&hashes),
        download,
        remaining: None,
    }
}

fn erase(step: DatasetErasure) -> Command {
    Command::EraseRows(RowErasureStep::Dataset(step))
}

#[test]
fn golden_bytes_of_removed_and_remaining_rows() {
    let remove = Remove {
        project: name("p"),
        records: [].into(),
        note: hash(17),
        histories: [].into(),
        rows_only: Some(true),
    };
    let remaining = RemainingDataset { hashes: hash(17), cleared_columns: ["a".to_owned()].into() };
    let rows = RowsOfOtherKeys { period: Some((TimestampUs(1), TimestampUs(2))) };
    let period = ErasedPeriod { erasure: Some(3), at: TimestampUs(4), rows };
    let lines =
        [line("command", &Command::Remove(remove)), line("remaining", &remaining), line("period", &period)];
    expect![[r#"
        command 048215818561708058201111111111111111111111111111111111111111111111111111111111111111a0f5
        remaining 048258201111111111111111111111111111111111111111111111111111111111111111816161
        period 0483030481820102
    "#]]
    .assert_eq(&lines.concat());
}

#[test]
fn parts_and_the_hash_of_a_download_need_level_13() {
    let mut host = Host::new();
    raise(&mut host, Level::GOVERNANCE);
    let set = created(&mut host, dataset());
    for draft in [in_parts(), in_two_files()] {
        let refused = refusal(host.apply(Command::CreateDataset(draft))).to_string();
        assert!(refused.contains("level"), "{refused}");
    }
    let step = erasure_of(&mut host, &set, Some(hash(65)));
    let refused = refusal(host.apply(erase(step.clone()))).to_string();
    assert!(refused.contains("level"), "{refused}");

    raise(&mut host, Level::PARTS);
    assert_eq!(host.apply(erase(step)), Reply::Done);
    host.restart();
    assert_eq!(host.store.meta.datasets().next().expect("stays").draft.download_hash(), Some(hash(65)));
}

#[test]
fn the_record_counts_the_rows_of_the_parts_and_an_erasure_only_changes_the_sample() {
    let mut host = Host::new();
    raise(&mut host, Level::PARTS);
    let set = created(&mut host, in_parts());
    let step = erasure_of(&mut host, &set, Some(hash(65)));
    assert_eq!(host.apply(erase(step)), Reply::Done);
    host.restart();
    let meta = &host.store.meta;
    let Some(Record::Dataset(record)) = meta.ledger().record(&set.record).expect("reads") else {
        panic!("it is a training set");
    };
    assert_eq!((record.rows, &record.parts), (10, &in_parts().parts));
    let draft = &meta.datasets().next().expect("stays").draft;
    assert_eq!((draft.rows, draft.all_rows(), draft.download_hash()), (2, 10, None));
    assert_eq!(draft.matches, in_parts().matches);
    let is_erased = |byte| meta.ledger().erased().contains(&Commitment(hash(byte)));
    assert_eq!([40, 60, 61].map(is_erased), [true, false, false], "only the hashes of the sample");
}

/// Backups excuse the absence of a replaced file.
#[test]
fn a_file_that_an_erasure_keeps_is_not_replaced() {
    let mut host = Host::new();
    raise(&mut host, Level::PARTS);
    let set = created(&mut host, in_two_files());
    let mut step = DatasetErasure { rewritten: Vec::new(), ..erasure_of(&mut host, &set, None) };
    step.files[0] = set.draft.files[0];
    let request =
        Request { agent: hash(90), position: None, command: erase(step), texts: None, erasures: None };
    assert_eq!(request.replaced_files().collect::<Vec<_>>(), [hash(43), hash(63)]);
}

#[test]
fn the_times_of_labels_need_level_16_and_follow_the_download() {
    let label_times = Some(TimeRange { min: TimestampUs(1), max: TimestampUs(2) });
    let draft = CreateDataset { label_times, ..in_two_files() };
    let command = Command::CreateDataset(draft.clone());
    assert!(line("command", &command).trim_end().ends_with("4040820102"));
    let mut host = Host::new();
    raise(&mut host, Level::PARTS);
    assert!(refusal(host.apply(command)).to_string().contains("level"));
    raise(&mut host, Level::AGEING);
    assert_eq!(created(&mut host, draft).draft.label_times, label_times);
}

#[test]
fn golden_bytes_of_parts_and_downloads() {
    let mut host = Host::new();
    raise(&mut host, Level::PARTS);
    let set = created(&mut host, in_parts());
    let record = host.store.meta.ledger().record(&set.record).expect("reads").expect("is there");
    let step = DatasetErasure { rewritten: Vec::new(), ..erasure_of(&mut host, &set, Some(hash(65))) };
    let commands = [Command::CreateDataset(in_parts()), Command::CreateDataset(in_two_files()), erase(step)];
    let commands = commands.map(|command| line("command", &command)).concat();
    expect![[r#"
        command 048207819061706664656c61797364626f7468018200801903e88558202b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b0c03647768656e02038382647768656e6974696d657374616d7082654c6162656c65696e74363482666f6e655f5f7865696e743634818358202c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c0a038183636f6e65020158202828282828282828282828282828282828282828282828282828282828282828f6f6f6a30058203c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c0158203d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d0282a200140104a200181e0106
        command 048207819161706664656c61797364626f7468018200801903e88558202b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b0c03647768656e02038382647768656e6974696d657374616d7082654c6162656c65696e74363482666f6e655f5f7865696e743634828358203e3e3e3e3e3e3e3e3e3e3e3e3e3e3e3e3e3e3e3e3e3e3e3e3e3e3e3e3e3e3e3e05018358203f3f3f3f3f3f3f3f3f3f3f3f3f3f3f3f3f3f3f3f3f3f3f3f3f3f3f3f3f3f3f3f05028183636f6e65020158202828282828282828282828282828282828282828282828282828282828282828865820292929292929292929292929292929292929292929292929292929292929292909036363737658202a2a2a2a2a2a2a2a2a2a2a2a2a2a2a2a2a2a2a2a2a2a2a2a2a2a2a2a2a2a2a2a58202d2d2d2d2d2d2d2d2d2d2d2d2d2d2d2d2d2d2d2d2d2d2d2d2d2d2d2d2d2d2d2df6f6f658204040404040404040404040404040404040404040404040404040404040404040
        command 0482181c8182038187015820e4c979cc059a649d4d67b5ba2a67d1367cf95b62550b833265d75b22b9fb45d78258202b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b58202c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c2c85582035353535353535353535353535353535353535353535353535353535353535350c02647768656e028283582036363636363636363636363636363636363636363636363636363636363636360401835820373737373737373737373737373737373737373737373737373737373737373704018058204141414141414141414141414141414141414141414141414141414141414141
        record a3000201676461746173657402b0006170016664656c61797302010358208997334df542426377d2aff5cfefeef2e8f19da8fbef037d9ec7f2c28e3438cd0482582016a0c2bbf2aeb5b74d50e50df7ecfc19a4a3db553cc03d56593dbac689a2f34d58207b22df51d1c4337e0dbcac43d7047bd184c5d7f2063bcd57001fcf903bb11b4805a2010202647768656e06656576656e74071903e8080109800a0a0b83a200647768656e016974696d657374616d70a200654c6162656c0165696e743634a200666f6e655f5f780165696e7436340c81a2000a01030d582028282828282828282828282828282828282828282828282828282828282828280e58205a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a10a30058203c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c0158203d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d3d0282a200140104a200181e0106
    "#]].assert_eq(&format!("{commands}record {}\n", hex::encode(record.encode())));
}
