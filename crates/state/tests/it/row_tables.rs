//! Row tables in the state, and the golden bytes of their commands (`docs/formats/command.md#row-tables`).

use expect_test::expect;
use lineate_ledger::{Commitment, row_table::PlaceSpans};
use lineate_state::{
    Refusal,
    command::{
        Command, HistoryErasure, OldHashesErasure, RemoveOldRows, Reply, RowErasureStep, RowTable,
        RowTableChange,
    },
    level::{Level, RaiseLevel},
};
use lineate_types::{HistoryId, TimestampUs};

use crate::{
    golden::line,
    host::{Host, hash, refusal},
};

fn first_table(page: u8) -> RowTableChange {
    let span = |first: u64, last: u64| PlaceSpans::select(&[first, last], |_| true);
    let table = RowTable {
        pages: vec![hash(page)],
        listed: span(1, 5),
        emptied: span(1, 1),
        erased: span(2, 3),
        changed: span(4, 4),
        with_old_hashes: span(3, 3),
    };
    RowTableChange { table, replaced: Vec::new(), rewritten: Vec::new() }
}

#[test]
fn golden_bytes_of_row_tables() {
    let history = HistoryId(3);
    let commands = [
        Command::RemoveOldRows(RemoveOldRows {
            history,
            before: TimestampUs(20),
            inputs: vec![0],
            outputs: Vec::new(),
            note: hash(70),
            table: Some(first_table(71)),
        }),
        Command::EraseRows(RowErasureStep::History(HistoryErasure {
            erasure: 1,
            history,
            inputs: Vec::new(),
            outputs: Vec::new(),
            records: [].into(),
            rewritten: Vec::new(),
            remaining: None,
            table: Some(first_table(71)),
            of_other_keys: None,
        })),
        Command::EraseRows(RowErasureStep::OldHashes(OldHashesErasure {
            erasure: 1,
            history,
            pages: vec![hash(71)],
            texts: [hash(72)].into(),
            rewritten: Vec::new(),
            is_last: true,
        })),
        Command::EraseRows(RowErasureStep::RehashTable { history, change: first_table(71) }),
    ];
    let text = commands.map(|command| line("command", &command)).concat();
    expect![[r#"
        command 04821681860314810080582046464646464646464646464646464646464646464646464646464646464646468386815820474747474747474747474747474747474747474747474747474747474747474781820105818201018182020381820404818203038080
        command 0482181c818201818801038080a080f68386815820474747474747474747474747474747474747474747474747474747474747474781820105818201018182020381820404818203038080
        command 0482181c818214818601038158204747474747474747474747474747474747474747474747474747474747474747815820484848484848484848484848484848484848484848484848484848484848484880f5
        command 0482181c81821582038386815820474747474747474747474747474747474747474747474747474747474747474781820105818201018182020381820404818203038080
    "#]].assert_eq(&text);
}

#[test]
fn a_table_needs_level_16_and_replaces_only_the_one_that_it_was_made_from() {
    let history = HistoryId(1);
    let rehash = |change: RowTableChange| Command::EraseRows(RowErasureStep::RehashTable { history, change });
    let mut host = Host::new();
    assert!(matches!(host.apply(rehash(first_table(70))), Reply::Refused(_)));
    let level = Level::AGEING;
    host.apply(Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes: [(1, level)].into() }));
    assert_eq!(host.apply(rehash(first_table(71))), Reply::Done);
    assert_eq!(refusal(host.apply(rehash(first_table(72)))), Refusal::SegmentsReplaced { history });

    let next = RowTableChange {
        replaced: vec![hash(71)],
        rewritten: host.rewritten(&[hash(71)]),
        ..first_table(73)
    };
    assert_eq!(host.apply(rehash(next.clone())), Reply::Done);
    for meta in [&host.store.meta, &host.restored().meta] {
        assert_eq!(meta.row_table(history), Some(&next.table));
        assert!(meta.ledger().replaced_pages().contains(&Commitment(hash(71))));
        assert_eq!(meta.texts().blob_of(&hash(71)).expect("is read"), None);
    }
}
