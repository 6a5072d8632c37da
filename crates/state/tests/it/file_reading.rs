//! What level 4 stores about files, and its golden bytes (`docs/formats/state.md`, `docs/formats/record.md`).

use expect_test::expect;
use lineate_ledger::Record;
use lineate_state::{
    LoadId,
    catalog::authored::Definitions,
    command::{Command, CreateDataset, Reply, SourceDraft},
    level::{Level, RaiseLevel},
};
use lineate_types::{DateOrder, DecimalMark, FileOptions, Hash, HistoryId};
use serde_json::json;

use crate::{
    golden::line,
    host::{Host, load},
    plans::{base, read, with},
    stored::dataset,
};

/// A load of one file, always with the same bytes, in a partition.
fn partitioned(partition: u8) -> (Command, SourceDraft) {
    let Command::Load(mut load) = load(1, &[1], false) else { unreachable!("a load") };
    let source = &mut load.sources[0];
    (source.identity, source.path) = (Some(Hash::of(&[partition; 2])), Hash::of(&[partition; 3]));
    source.read_as = Some(vec![("separator".into(), ";".into())]);
    let source = source.clone();
    (Command::Load(load), source)
}

#[test]
fn new_types_and_views_without_keys_need_level_4() {
    let catalog = Host::default().store.meta.catalog().clone();
    let level = |file: &Definitions| catalog.plan(file).expect("is valid").resolved.level();
    assert_eq!(level(&read(base())), Level::FIRST);
    for (pointer, value) in [
        ("/views/0/features/0/type", json!("uint64")),
        ("/views/0/features/0/type", json!("map<string,struct<a:list<duration>>>")),
        ("/entities/1/keys/0/type", json!("uint64")),
        ("/entities/1/keys", json!([])),
    ] {
        assert_eq!(level(&with(pointer, value)), Level::FILES, "{pointer}");
    }
    let mut file = json!({"project": "p", "views": [{"name": "fx", "event_time": "t", "features": []}]});
    assert_eq!(level(&read(file.clone())), Level::FILES);
    file["entities"] = json!([{"name": "global", "keys": [{"name": "k", "type": "int64"}]}]);
    assert!(catalog.plan(&read(file)).expect_err("has keys").to_string().contains("`keys: []`"));
}

#[test]
fn identities_readings_and_further_labels_need_level_4() {
    let (mut host, level) = (Host::new(), Level::FILES);
    let further = SourceDraft { path: Hash::of(b"further"), ..dataset().source.expect("a file") };
    let labels =
        Command::CreateDataset(CreateDataset { further_sources: Some(vec![Some(further)]), ..dataset() });
    for command in [partitioned(7).0, labels.clone()] {
        assert!(
            matches!(host.apply(command), Reply::Refused(refusal) if refusal.to_string().contains("needs level 4"))
        );
    }
    host.apply(Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes: [(1, level)].into() }));
    let loaded =
        [7, 8, 7].map(|partition| matches!(host.apply(partitioned(partition).0), Reply::Loaded { .. }));
    assert_eq!(loaded, [true, true, false]);
    let Reply::Versioned { record: trained, .. } = host.apply(labels) else { panic!("it is recorded") };
    host.restart();
    let meta = &host.store.meta;
    let known = [&[8, 8][..], &[1]].map(|file| meta.load_of_file(HistoryId(1), &Hash::of(file)));
    assert_eq!(known, [Some(LoadId(2)), None]);
    let record = |id: &Hash| meta.ledger().record(id).expect("reads").expect("is there");
    let state = meta.load(LoadId(1)).expect("a load");
    let (Record::Load(first), Record::Dataset(trained)) = (record(&state.record), record(&trained)) else {
        panic!("other kinds of records");
    };
    assert_eq!(meta.ledger().graph().node(first.sources[0]).and_then(|node| node.file), Some(Hash::of(&[1])));

    let mut options = FileOptions::default();
    (options.separator, options.nulls, options.skip_rows) = (Some(';'), vec!["-".into()], Some(2));
    (options.decimal_mark, options.date_order) = (Some(DecimalMark::Comma), Some(DateOrder::DayFirst));
    (options.time_formats, options.time_zone) = (vec!["%F".into()], Some("UTC".into()));
    let bytes = [
        line("options", &options),
        line("source", &partitioned(7).1),
        line("load", state),
        line("spine", &trained.spine),
        format!("record {}\n", hex::encode(record(&first.sources[0]).encode())),
    ];
    expect![[r#"
        options 04a700183b0181612d02010300048162254605635554430602
        source 0488582048fc721fbbc172e0925fa27af1671de225ba927134802998b10a1568a188652b0101636373765820a9212be7af3bfa10daaa68c06f350c6be8cc81f0d79c05c267be0bbf1489a41e5820b7d770040f780e9deff6bc038abea66e108b88d098d16d24cd7486eb671060b2818269736570617261746f72613b5820b61a88067f87e61c0b94928b87356bb18d60fce316c3ed43f780bd367db75ade
        load 048b0101815820b61a88067f87e61c0b94928b87356bb18d60fce316c3ed43f780bd367db75ade183c5820d966b5ed552cf1ed12f16825d6b82613231a4de8be1bf54d630be8721432f0d80101190154f6f6a15820b61a88067f87e61c0b94928b87356bb18d60fce316c3ed43f780bd367db75ade582048fc721fbbc172e0925fa27af1671de225ba927134802998b10a1568a188652b
        spine 04a4005820d016bf5213eb38472e37a9eea8236b60e9fa78303b4ae5156d33b076a74b1661010202647768656e0481582015799d4a8ff50007568207c29105e1f775e34f2eef7034dcee900fd648b3b529
        record a300020166736f7572636502a4006170015820a9212be7af3bfa10daaa68c06f350c6be8cc81f0d79c05c267be0bbf1489a41e02a4005820b7d770040f780e9deff6bc038abea66e108b88d098d16d24cd7486eb671060b201010201036363737605818269736570617261746f72613b
    "#]].assert_eq(&bytes.concat());
}
