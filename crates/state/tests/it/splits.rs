//! Training sets that are split, and their golden bytes (`docs/formats/state.md`, `docs/formats/record.md`).

use expect_test::expect;
use lineate_state::{
    command::{Command, CreateDataset, Reply, SplitDraft},
    level::{Level, RaiseLevel},
};

use crate::{golden::line, host::Host, stored::dataset};

fn split(last_column: &str) -> CreateDataset {
    let mut draft = dataset();
    draft.columns[1].name = last_column.into();
    draft.spine.split = Some(SplitDraft { rule: "key=id:80,10,10".into(), rows: [2, 0, 1] });
    draft
}

#[test]
fn a_gap_needs_level_14() {
    let mut host = Host::new();
    let mut draft = split("split");
    let rule = "time:2024-05-01T00:00:00Z,2024-06-01T00:00:00Z,gap=7d";
    draft.spine.split = Some(SplitDraft { rule: rule.into(), rows: [1, 0, 1] });
    for level in [Level::PARTS, Level::SKEW] {
        let nodes = [(1, level)].into();
        host.apply(Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes }));
        let reply = host.apply(Command::CreateDataset(draft.clone()));
        assert_eq!(matches!(reply, Reply::Refused(_)), level < Level::SKEW);
    }
}

#[test]
fn a_split_needs_level_3_and_its_column_and_is_recorded() {
    let (mut host, level) = (Host::new(), Level::WITHDRAWALS);
    assert!(matches!(host.apply(Command::CreateDataset(split("split"))), Reply::Refused(_)));
    host.apply(Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes: [(1, level)].into() }));
    assert!(matches!(host.apply(Command::CreateDataset(split("other"))), Reply::Refused(_)));
    let Reply::Versioned { record, .. } = host.apply(Command::CreateDataset(split("split"))) else {
        panic!("it is recorded");
    };
    host.restart();
    let record = host.store.meta.ledger().record(&record).expect("reads").expect("is there");
    let bytes = format!("{}record {}\n", line("spine", &split("split").spine), hex::encode(record.encode()));
    expect![[r#"
        spine 048658202b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b2b0c03647768656e02826f6b65793d69643a38302c31302c313083020001
        record a3000201676461746173657402af006170016664656c61797302010358208997334df542426377d2aff5cfefeef2e8f19da8fbef037d9ec7f2c28e3438cd0482582016a0c2bbf2aeb5b74d50e50df7ecfc19a4a3db553cc03d56593dbac689a2f34d58207b22df51d1c4337e0dbcac43d7047bd184c5d7f2063bcd57001fcf903bb11b4805a4005820d016bf5213eb38472e37a9eea8236b60e9fa78303b4ae5156d33b076a74b1661010202647768656e036f6b65793d69643a38302c31302c313006656576656e74071903e8080109800a030b83a200647768656e016974696d657374616d70a2006573706c69740165696e743634a200666f6e655f5f780165696e7436340c81a2000a01030d582028282828282828282828282828282828282828282828282828282828282828280e58205a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a
    "#]].assert_eq(&bytes);
}
