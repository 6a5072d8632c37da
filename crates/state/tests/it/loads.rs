//! Tests of bulk loads, also of the same files.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{Record, record::Kind};
use lineate_state::{
    LoadId, Refusal,
    command::{Command, FilledFrom, Load, Reply},
};
use lineate_types::{Hash, HistoryId, ViewId};
use proptest::prelude::*;
use serde_json::json;

use crate::host::{Host, load, refusal};

fn loaded(reply: Reply) -> LoadId {
    match reply {
        Reply::Loaded { load, .. } => load,
        other => unreachable!("it should be loaded: {other:?}"),
    }
}

#[test]
fn one_command_commits_and_records_a_load() {
    let mut host = Host::new();
    let load = loaded(host.load(1, &[1, 2], false));
    let state = host.store.meta.load(load).expect("is known").clone();
    assert_eq!(state.files, [Some(Hash::of(&[1])), Some(Hash::of(&[2]))]);
    let sealed = &host.store.rows.history(HistoryId(1)).expect("has rows").sealed;
    let commits: Vec<_> = sealed.values().map(|run| run.segment.commit_times().map(|at| at.max)).collect();
    assert_eq!(commits, [Some(state.commit_time)]);
    let Some(Record::Load(record)) = host.store.meta.ledger().record(&state.record).expect("is read") else {
        panic!("no record")
    };
    assert_eq!((record.rows, record.sources.len()), (2, 2));
}

proptest! {
    #[test]
    fn indexes_of_loads_agree_with_a_scan(steps in proptest::collection::vec((1..3_u32, 0..4_u8, any::<bool>()), 0..12)) {
        let mut host = Host::new();
        for (view, file, restarts) in steps {
            loaded(host.load(view, &[file], true));
            if restarts {
                host.restart();
            }
        }
        let meta = &host.store.meta;
        for (id, load) in meta.loads() {
            let of_history: Vec<_> = meta.loads().filter(|(_, other)| other.history == load.history).collect();
            prop_assert!(meta.loads_of(load.history).eq(of_history.iter().copied()));
            let later = of_history.iter().copied().filter(|(other, _)| *other > id);
            prop_assert!(meta.loads_after(load.history, load.commit_time).eq(later));
            prop_assert_eq!(meta.load_committed_at(load.history, load.commit_time), Some((id, load)));
            prop_assert_eq!(meta.load_of_record(&load.record), Some((id, load)));
            prop_assert_eq!(meta.file_totals(load.history).files, of_history.len());
            let files: BTreeSet<Hash> = load.files.iter().flatten().copied().collect();
            let same = meta.loads().map(|(_, other)| other).filter(|other| other.files == load.files);
            prop_assert!(same.eq(meta.loads_with_hashes(&files)));
        }
    }
}

#[test]
fn load_with_a_wrong_row_count_changes_nothing() {
    let mut host = Host::new();
    let size = host.store.meta.ledger().size();
    let Command::Load(right) = load(1, &[1, 2], false) else { unreachable!("it is a load") };
    let no_files = Load { sources: vec![], segments: vec![], ..right.clone() };
    let one_file = Load { sources: right.sources[..1].to_vec(), ..right };
    for wrong in [no_files, one_file] {
        let reply = host.apply(Command::Load(wrong));
        assert!(matches!(reply, Reply::Refused(_)), "{reply:?}");
    }
    assert_eq!((host.store.meta.ledger().size(), host.store.meta.loads().count()), (size, 0));
}

#[test]
fn files_come_into_several_histories_or_into_none() {
    let mut host = Host::new();
    let of_view = |view, files: &[u8]| match load(view, files, false) {
        Command::Load(load) => load,
        _ => unreachable!("it is a load"),
    };
    host.load(2, &[1], false);
    let size = host.store.meta.ledger().size();
    let known = host.apply(Command::LoadAll(vec![of_view(1, &[1]), of_view(2, &[1])]));
    assert_eq!(refusal(known), Refusal::FileAlreadyLoaded);
    assert!(matches!(host.apply(Command::LoadAll(vec![])), Reply::Refused(_)));
    assert_eq!((host.store.meta.ledger().size(), host.store.meta.loads().count()), (size, 1));
    assert!(host.store.rows.history(HistoryId(1)).is_none());

    let first = loaded(host.apply(Command::LoadAll(vec![of_view(1, &[2]), of_view(2, &[2])])));
    assert_eq!(first, LoadId(2));
    for store in [&host.store, &host.restored()] {
        let loads: Vec<_> = store.meta.loads().skip(1).map(|(id, load)| (id, load.history)).collect();
        assert_eq!(loads, [(first, HistoryId(1)), (LoadId(3), HistoryId(2))]);
        let commits: Vec<_> = store.meta.loads().skip(1).map(|(_, load)| load.commit_time).collect();
        assert_eq!(commits, [host.now(); 2]);
        let rows = |id| store.rows.history(HistoryId(id)).map(|history| history.sealed.len());
        assert_eq!([rows(1), rows(2)], [Some(1), Some(2)]);
    }
}

/// Each version is filled from all earlier ones, so there are millions of ways back to the first one.
#[test]
fn each_history_is_searched_once_for_a_file() {
    const VERSIONS: u32 = 24;
    let mut host = Host::new();
    let first = loaded(host.load(1, &[1], false));
    let (mut versions, mut histories) = (vec![ViewId(1)], BTreeSet::from([HistoryId(1)]));
    for number in 1..=VERSIONS {
        // No earlier version has the same types, so this one starts with an empty history.
        let data_type = |bit: u32| if (number >> bit) & 1 == 0 { "int64" } else { "float64" };
        let feature = |bit: u32| json!({"name": format!("x{bit}"), "type": data_type(bit)});
        let features: Vec<_> =
            [json!({"name": "x", "type": "float64"})].into_iter().chain((0..5).map(feature)).collect();
        let view = json!({"name": "one", "entity": "thing", "event_time": "at", "features": features});
        let entity = json!({"name": "thing", "keys": [{"name": "id", "type": "string"}]});
        host.define(json!({"project": "p", "entities": [entity], "views": [view]}), vec![]);
        let newest = host.store.meta.catalog().views().last().expect("a view");
        let (version, history) = (newest.id, newest.history);
        for view in &versions {
            let Command::Load(mut like) = load(version.0, &[1], false) else { unreachable!("it is a load") };
            like.segments.iter_mut().for_each(|segment| segment.history = history);
            let filled_from = Some(FilledFrom { view: *view, up_to: host.now() });
            loaded(host.apply(Command::Load(Load { sources: vec![], filled_from, ..like })));
        }
        versions.push(version);
        histories.insert(history);
    }
    assert_eq!(histories.len(), versions.len());
    let last = *histories.last().expect("there are some");
    for store in [&host.store, &host.restored()] {
        assert_eq!(store.meta.load_of_file(last, &Hash::of(&[1])), Some(first));
        assert_eq!(store.meta.load_of_file(last, &Hash::of(&[9])), None);
    }
}

proptest! {
    #[test]
    fn file_is_loaded_once_per_view_unless_requested(
        loads in prop::collection::vec((1..=2_u32, prop::collection::btree_set(0..5_u8, 1..4), prop::bool::weighted(0.2), any::<bool>()), 1..40),
    ) {
        let mut host = Host::new();
        // The loads of each file, by view and file.
        let mut there: BTreeMap<(u32, u8), BTreeSet<LoadId>> = BTreeMap::new();
        for (view, files, again, restarts) in loads {
            let files: Vec<u8> = files.into_iter().collect();
            let is_known = files.iter().any(|file| there.contains_key(&(view, *file)));
            let reply = host.load(view, &files, again);
            if is_known && !again {
                prop_assert_eq!(refusal(reply), Refusal::FileAlreadyLoaded);
            } else {
                let load = loaded(reply);
                for file in &files {
                    there.entry((view, *file)).or_default().insert(load);
                }
            }
            if restarts {
                host.restart();
            }
            for ((view, file), by) in &there {
                let first = host.store.meta.load_of_file(HistoryId(*view), &Hash::of(&[*file]));
                prop_assert_eq!(first, by.first().copied());
            }
        }
        let recorded = host.store.meta.ledger().entries_of(Kind::Load).count();
        prop_assert_eq!(recorded, there.into_values().flatten().collect::<BTreeSet<_>>().len());
    }
}
