//! Tests of removing training sets, views, aliases and entities.

use std::collections::BTreeMap;

use lineate_ledger::record::Kind;
use lineate_state::{
    Refusal,
    command::{Command, FilledFrom, Load, Promote, RegisterModel, Remove, RemoveEntity, Reply},
};
use lineate_storage::kv::OrderedKv;
use lineate_types::{Hash, HistoryId, NodeRef, ViewId};
use serde_json::json;

use crate::{
    host::{Host, STEP, TREE, hash, load, name, refusal},
    stored::dataset,
};

/// Returns the records of one kind, oldest first.
fn records(host: &Host, kind: Kind) -> Vec<Hash> {
    host.store.meta.ledger().entries_of(kind).map(|entry| entry.record).collect()
}

/// A removal as a node plans it now.
fn removal(host: &Host, records: impl IntoIterator<Item = Hash>) -> Remove {
    let records = records.into_iter().collect();
    let next = |id| host.store.rows.history(id).map_or(0, |history| history.next_sealed());
    let histories = host.store.meta.unread_without(&records).into_iter().map(|id| (id, next(id)));
    Remove { project: name("p"), histories: histories.collect(), records, note: hash(70), rows_only: None }
}

fn remove(host: &mut Host, records: impl IntoIterator<Item = Hash>) {
    let removal = removal(host, records);
    let reply = host.apply(Command::Remove(removal));
    assert!(matches!(reply, Reply::Recorded { .. }), "{reply:?}");
}

/// Whether any stored pair contains a hash.
fn is_stored(host: &Host, hash: &Hash) -> bool {
    let mut found = false;
    let scanned = host.kv.scan(TREE, b"", &mut |key, value| {
        found |= [key, value].iter().any(|bytes| bytes.windows(32).any(|part| part == hash.as_bytes()));
        Ok(())
    });
    scanned.expect("scans");
    found
}

#[test]
fn a_removed_training_set_leaves_no_hash_of_its_files() {
    let mut host = Host::new();
    let draft = dataset();
    let labels = draft.source.as_ref().expect("a label file").physical;
    let files = [labels, draft.spine.physical, draft.files[0].physical];
    host.apply(Command::CreateDataset(draft));
    let source: NodeRef = format!("source:{labels}").parse().expect("a node");
    assert!(host.store.meta.resolve(&source).is_ok() && files.iter().all(|file| is_stored(&host, file)));

    let created = records(&host, Kind::Dataset);
    remove(&mut host, created);
    assert_eq!(files.map(|file| is_stored(&host, &file)), [false; 3]);
    for store in [&host.store, &host.restored()] {
        assert!(store.meta.resolve(&source).is_err());
        assert_eq!(store.meta.erased_at() as i64 * STEP, host.now().0, "the log is truncated next");
    }
}

/// Defines `one` with another type, so that its new version starts with an empty history.
fn redefine(host: &mut Host, data_type: &str) {
    host.define(
        json!({
            "project": "p",
            "entities": [{"name": "thing", "keys": [{"name": "id", "type": "string"}]}],
            "views": [{
                "name": "one", "entity": "thing", "event_time": "at",
                "features": [{"name": "x", "type": data_type}]
            }]
        }),
        vec![],
    );
}

#[test]
fn the_files_of_a_removed_view_are_forgotten_unless_a_later_version_has_their_rows() {
    let mut host = Host::new();
    let file = Hash::of(&[1]);
    host.load(1, &[1], false);
    redefine(&mut host, "float64");
    let newest = host.store.meta.catalog().views().last().expect("a view");
    let (version, history) = (newest.id, newest.history);
    assert_ne!(history, HistoryId(1));
    let Command::Load(like) = load(version.0, &[1], false) else { unreachable!("it is a load") };
    let filled_from = Some(FilledFrom { view: ViewId(1), up_to: host.now() });
    let filled = host.apply(Command::Load(Load { sources: vec![], filled_from, ..like }));
    assert!(matches!(filled, Reply::Loaded { .. }), "{filled:?}");

    let services = records(&host, Kind::Service);
    let views = host.store.meta.view_record(ViewId(1)).expect("recorded");
    remove(&mut host, services.into_iter().chain([views]));
    assert!(host.store.meta.load_of_file(history, &file).is_some() && is_stored(&host, &file));

    let newest = host.store.meta.view_record(version).expect("recorded");
    remove(&mut host, [newest]);
    assert!(host.store.meta.load_of_file(history, &file).is_none() && !is_stored(&host, &file));
    assert_eq!(host.restored().meta.load_of_file(HistoryId(1), &file), None);
}

/// The node that plans a removal lists the files that become garbage.
#[test]
fn a_removal_is_refused_if_it_does_not_know_all_segments() {
    let mut host = Host::new();
    host.load(1, &[1], false);
    let services = records(&host, Kind::Service);
    let view = host.store.meta.view_record(ViewId(1)).expect("recorded");
    let planned = removal(&host, services.into_iter().chain([view]));
    assert_eq!(planned.histories, BTreeMap::from([(HistoryId(1), 1)]));
    host.load(1, &[2], false);
    let refused = refusal(host.apply(Command::Remove(planned.clone())));
    assert_eq!(refused, Refusal::SegmentsReplaced { history: HistoryId(1) });
    let of_another_catalog = Remove { histories: BTreeMap::new(), ..planned.clone() };
    assert_eq!(refusal(host.apply(Command::Remove(of_another_catalog))), Refusal::CatalogChanged);
    assert_eq!(host.store.rows.history(HistoryId(1)).map(|history| history.sealed.len()), Some(2));
    remove(&mut host, planned.records);
    assert_eq!(host.store.rows.history(HistoryId(1)).map(|history| history.sealed.len()), Some(0));
}

#[test]
fn a_model_can_be_removed_after_its_alias() {
    let mut host = Host::new();
    for run in [1, 2] {
        host.apply(Command::RegisterModel(RegisterModel {
            project: name("p"),
            name: name("m"),
            datasets: vec![],
            run: [run; 16],
            code: None,
            parameters: vec![],
            metrics: vec![],
            artifact: None,
            made_by: None,
            foreign: None,
        }));
    }
    let promote = |host: &mut Host, version| {
        let (project, model, alias) = (name("p"), name("m"), name("live"));
        host.apply(Command::Promote(Promote { project, model, version, alias, foreign: None }))
    };
    promote(&mut host, 1);
    promote(&mut host, 2);
    let models = records(&host, Kind::Model);
    let planned = removal(&host, [models[1]]);
    let refused = refusal(host.apply(Command::Remove(planned))).to_string();
    assert!(refused.contains("`lineate model remove-alias p/m live`"), "{refused}");

    let promotions = records(&host, Kind::Promotion);
    let planned = removal(&host, [promotions[0]]);
    let refused = refusal(host.apply(Command::Remove(planned))).to_string();
    assert!(refused.contains("was moved after it"), "{refused}");
    remove(&mut host, [promotions[1]]);
    let planned = removal(&host, [promotions[1]]);
    assert!(refusal(host.apply(Command::Remove(planned))).to_string().contains("was removed"));
    let alias: NodeRef = "model:p/m@live".parse().expect("a node");
    for store in [&host.store, &host.restored()] {
        assert!(store.meta.resolve(&alias).is_err());
        assert!(store.meta.models().all(|model| model.aliases.is_empty()));
        assert_eq!(store.meta.ledger().removed(), 0, "no version was removed");
    }

    // The alias can come back, and this is another record.
    let again = promote(&mut host, 2);
    assert_eq!(again, Reply::Promoted { record: models[1], previous: None });
    let promotions = records(&host, Kind::Promotion);
    assert_eq!(promotions.len(), 3);
    remove(&mut host, [promotions[2], models[1]]);
    assert_eq!(host.store.meta.models().count(), 1);
}

#[test]
fn an_entity_without_views_is_removed_and_its_name_gets_other_keys() {
    let entity = |name: &str, key: &str| json!({"name": name, "keys": [{"name": "id", "type": key}]});
    let target = |key: &str| json!({"project": "p", "entities": [entity("target", key)]});
    let remove = |host: &mut Host, entity: &str| {
        let (project, entity) = (name("p"), name(entity));
        host.apply(Command::RemoveEntity(RemoveEntity { project, entity, note: hash(70) }))
    };
    let mut host = Host::new();
    host.define(target("int64"), vec![]);
    let used = refusal(remove(&mut host, "thing")).to_string();
    assert!(used.contains("it is used by view:one@v1, view:two@v1"), "{used}");
    assert!(matches!(remove(&mut host, "target"), Reply::Recorded { .. }));
    assert!(refusal(remove(&mut host, "target")).to_string().contains("does not exist"));
    for store in [&host.store, &host.restored()] {
        assert_eq!((store.meta.catalog().entities().count(), store.meta.ledger().removed()), (1, 0));
    }
    host.define(target("string"), vec![]);

    let mut alone = Host::default();
    alone.define(target("int64"), vec![]);
    let only = refusal(remove(&mut alone, "target")).to_string();
    assert!(only.contains("`lineate remove project:p` removes both"), "{only}");
}
