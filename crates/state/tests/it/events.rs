//! Tests of events and aggregates: their plans, their copies, and their lineage.

use std::collections::BTreeSet;

use expect_test::expect;
use lineate_ledger::Record;
use lineate_segment::segment::{SegmentCommit, SegmentInfo, TimeRange};
use lineate_state::{
    Refusal,
    catalog::{Catalog, Revising, authored::Definitions},
    command::{Command, CopiedRows, Define, Load, Remove, Reply, RowErasureStep},
    level::{Level, RaiseLevel},
};
use lineate_types::{DurationUs, HistoryId, NoticeCode, TimestampUs, ViewDefinition, ViewId};
use serde_json::{Value, json};

use crate::{
    host::{Host, hash, load, name, refusal, segment},
    plans::{read, show},
    sources::WithoutExpressions,
};

fn payments() -> Value {
    json!({
        "name": "payments", "entity": "card", "event_time": "paid_at", "created_time": "known_at", "identity": ["id"],
        "retention": "90d",
        "features": [
            {"name": "id", "type": "string"}, {"name": "merchant_id", "type": "int64"}, {"name": "amount", "type": "float64"},
            {"name": "channel", "type": "string"}, {"name": "fee", "type": "decimal(38,9)"}
        ]
    })
}

fn stats(entity: &str, aggregate: Value) -> Value {
    json!({"name": "stats", "entity": entity, "events": "payments", "aggregates": [aggregate]})
}

fn spent() -> Value {
    json!({"name": "spent", "sum": "amount", "over": ["1h", "30d"]})
}

fn file(views: Value, services: Value) -> Value {
    let entities = json!([
        {"name": "card", "keys": [{"name": "card_id", "type": "string"}]},
        {"name": "merchant", "keys": [{"name": "merchant_id", "type": "int64"}]},
        {"name": "shop", "keys": [{"name": "channel", "type": "int64"}]}
    ]);
    json!({"project": "bank", "entities": entities, "views": views, "services": services})
}

fn fraud() -> Value {
    json!([{"name": "fraud", "features": ["stats.*"]}])
}

pub(crate) fn upgraded() -> Host {
    let mut host = Host::default();
    let level = Level::COMPUTED_FEATURES;
    host.apply(Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes: [(1, level)].into() }));
    host
}

fn define(host: &mut Host, file: Value) -> Reply {
    let plan = host.store.meta.catalog().plan(&read(file)).expect("valid");
    host.apply(Command::Define(Define {
        catalog_version: plan.catalog_version,
        resolved: plan.resolved,
        assertions: vec![],
    }))
}

fn error_of(file: Value) -> String {
    match serde_json::from_value::<Definitions>(file) {
        Ok(file) => Catalog::default().plan(&file).expect_err("refused").to_string(),
        Err(error) => error.to_string(),
    }
}

fn only_copy(host: &Host) -> ViewDefinition {
    let copies = host.store.meta.catalog().copies_of(HistoryId(1));
    assert_eq!(copies.len(), 1);
    copies[0].clone()
}

#[test]
fn aggregates_expand_to_features_for_each_bucket_and_window() {
    let paid = json!({"name": "paid", "count": "*", "over": ["24h", "1w"], "for_each": {"channel": ["Web Shop"], "merchant_id": [7, -1]}});
    // Before their events.
    let plan = Catalog::default()
        .plan(&read(file(json!([stats("card", paid), payments()]), fraud())))
        .expect("valid");
    let names: Vec<&str> =
        plan.resolved.views[1].features.iter().map(|feature| feature.name.as_str()).collect();
    let expected = [
        "paid_web_shop_7_24h",
        "paid_web_shop_7_1w",
        "paid_web_shop_minus_1_24h",
        "paid_web_shop_minus_1_1w",
    ];
    assert_eq!(names, expected);
    assert_eq!(plan.resolved.level(), Level::COMPUTED_FEATURES);
}

#[test]
fn what_cannot_be_computed_is_refused_with_the_way_out() {
    let with =
        |entity: &str, aggregate: Value| file(json!([payments(), stats(entity, aggregate)]), json!([]));
    let of = |mut aggregate: Value| {
        aggregate["name"] = json!("a");
        aggregate.as_object_mut().expect("an object").entry("over").or_insert(json!(["1h"]));
        with("card", aggregate)
    };
    let changed = |field: &str, value: Value| {
        let mut events = payments();
        events[field] = value;
        file(json!([events, stats("card", spent())]), json!([]))
    };
    let mut with_ttl = stats("card", spent());
    with_ttl["ttl"] = json!("1d");
    let of_stats = json!({"name": "more", "entity": "card", "events": "stats", "aggregates": [spent()]});
    let keyed = |keys: Value| {
        let features = json!(["payments.id", {"view": "stats", "keys": keys}]);
        file(json!([payments(), stats("merchant", spent())]), json!([{"name": "s", "features": features}]))
    };
    for (file, expected) in [
        (of(json!({})), "it has no function"),
        (of(json!({"sum": "amount", "max": "amount"})), "make one aggregate of each"),
        (of(json!({"sum": "amont"})), "did you mean `amount`?"),
        (of(json!({"sum": "channel"})), "`count`, `distinct` and `last_k` take it"),
        (of(json!({"percentile": "amount"})), "`at: 0.95`"),
        (of(json!({"percentile": "amount", "at": 95})), "must be from 0 to 1"),
        (of(json!({"last_k": "amount", "k": 257})), "from 1 to 256"),
        (of(json!({"sum": "amount", "k": 2})), "only for `last_k`"),
        (of(json!({"mode": "channel", "k": 2})), "remove it"),
        (of(json!({"top_k": "channel"})), "`k: 3`"),
        (of(json!({"histogram": "channel", "k": 257})), "from 1 to 256"),
        (of(json!({"top_k": "amount", "k": 3})), "`top_k: CAST(amount AS VARCHAR)`"),
        (of(json!({"distinct": "channel", "unique": true})), "`unique` is only for `last_k`"),
        (of(json!({"avg": "amount", "half_life": "1h"})), "only for `sum` and `count`"),
        (of(json!({"sum": "amount", "half_life": "0s"})), "it is zero"),
        (of(json!({"sum": "amount", "half_life": "10s"})), "at most `over: [42m40s]`"),
        (of(json!({"count": "*", "half_life": "1h", "over": "all"})), "more than 256 half-lives"),
        (of(json!({"distinct": "channel", "over": "all"})), "give it a length"),
        (of(json!({"sum": "amount", "over": "all"})), "or remove its `retention`"),
        (of(json!({"sum": "amount", "offset": ["90d"]})), "1h with an offset of 90d needs events"),
        (of(json!({"sum": "amount", "over": []})), "it has no window"),
        (of(json!({"sum": "amount", "over": ["0s"]})), "never has an event"),
        (of(json!({"sum": "amount", "over": ["91d"]})), "raise its `retention`"),
        (of(json!({"sum": "amount", "over": ["1h", "1h"]})), "`a_1h` occurs twice"),
        (of(json!({"sum": "amount", "where": "amount"})), "write a condition"),
        (of(json!({"count": "*", "for_each": {"channel": [false]}})), "in quotes"),
        (of(json!({"count": "*", "for_each": {"merchant_id": Vec::from_iter(0..65)}})), "65 buckets"),
        (with("shop", spent()), "give both the same type"),
        (changed("identity", Value::Null), "retention: rows count for ever"),
        (changed("identity", json!("id")), "write `identity: [id]`"),
        (changed("identity", json!(["card_id"])), "leave it out"),
        (file(json!([payments(), with_ttl]), json!([])), "no `ttl`"),
        (file(json!([payments(), stats("card", spent()), of_stats]), json!([])), "cannot be aggregated"),
        (keyed(json!({"merchant_id": "cards.home"})), "is not a view of this service"),
        (keyed(json!({"merchant_id": "payments.amount"})), "give both the same type"),
        (keyed(json!({"merchant_id": "stats.spent_1h"})), "only one such step"),
    ] {
        let error = error_of(file);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn windows_and_pools_of_long_decimals_need_level_18_in_any_revision() {
    let raise = |host: &mut Host, level: Level| {
        host.apply(Command::RaiseLevel(RaiseLevel {
            level,
            release: "test".into(),
            nodes: [(1, level)].into(),
        }))
    };
    let channels = json!({"name": "channels", "last_k": "channel", "k": 3, "over": ["1h"]});
    let with_window = |mut aggregate: Value| {
        (aggregate["name"], aggregate["over"]) = (json!("fees"), json!(["1h"]));
        file(json!([payments(), stats("card", aggregate)]), json!([]))
    };
    let with_pool = |pool: &str| {
        let pooled = json!({"view": "payments", "features": ["fee"], "keys": {"card_id": "stats.channels_1h"}, "pool": pool});
        file(
            json!([payments(), stats("card", channels.clone())]),
            json!([{"name": "s", "features": ["stats.*", pooled]}]),
        )
    };
    let windows = [json!({"sum": "fee"}), json!({"variance": "fee"}), json!({"count": "*", "by": "fee"})];
    for file in windows.map(with_window).into_iter().chain(["avg", "max", "mode"].map(with_pool)) {
        let mut host = Host::default();
        raise(&mut host, Level::SHARES);
        assert!(refusal(define(&mut host, file.clone())).to_string().contains("need level 18"), "{file}");
        // The pooled view is now in the catalog, and no longer among the new definitions.
        assert_eq!(define(&mut host, with_window(json!({"distinct": "fee"}))), Reply::Done);
        assert_eq!(define(&mut host, with_pool("distinct")), Reply::Done);
        assert!(refusal(define(&mut host, file.clone())).to_string().contains("need level 18"), "{file}");
        raise(&mut host, Level::KEPT_PAST);
        assert_eq!(define(&mut host, file), Reply::Done);
    }
}

#[test]
fn offsets_and_lifetimes_are_named_and_need_level_11() {
    let mut events = payments();
    events["retention"] = Value::Null;
    let lags = json!({"name": "spent", "sum": "amount", "over": ["7d", "all"], "offset": ["0d", "1w"]});
    let both = file(json!([events, stats("card", lags)]), json!([]));
    let plan = Catalog::default().plan(&read(both.clone())).expect("valid");
    let view = &plan.resolved.views[1];
    let described = view.features.iter().map(|feature| {
        format!("{} = {}", feature.name, view.aggregate(feature.name.as_str()).expect("an aggregate"))
    });
    let expected = [
        "spent_7d = sum(amount) over 7d",
        "spent_7d_before_1w = sum(amount) over 7d before 7d",
        "spent_all = sum(amount) over all",
        "spent_all_before_1w = sum(amount) over all before 7d",
    ];
    assert_eq!(described.collect::<Vec<_>>(), expected);
    assert_eq!((plan.resolved.level(), view.reach()), (Level::RANKING_FEATURES, None));
    assert!(!view.aggregate("spent_7d").expect("an aggregate").needs_level_11());

    let mut host = upgraded();
    assert!(refusal(define(&mut host, both.clone())).to_string().contains("need level 11"));
    let level = Level::RANKING_FEATURES;
    host.apply(Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes: [(1, level)].into() }));
    assert_eq!(define(&mut host, both), Reply::Done);

    // A retention can only come when `all` goes.
    let plan_of = |views: Value| host.store.meta.catalog().plan(&read(file(views, json!([]))));
    let error = plan_of(json!([payments()])).expect_err("refused").to_string();
    assert!(error.contains("stats@v1 aggregates these events with `over: all`"), "{error}");
    assert!(plan_of(json!([payments(), stats("card", spent())])).is_ok());
}

/// The warnings in the plan of a file, a line each, without those about its revision.
fn warnings_of(catalog: &Catalog, file: Value) -> String {
    let plan = catalog.plan(&read(file)).expect("valid");
    let notices = plan.changes.iter().flat_map(|change| &change.notices);
    let notices = notices.filter(|notice| notice.code != NoticeCode::Outdated);
    notices.map(|notice| notice.message.as_str()).collect::<Vec<_>>().join("\n")
}

/// A file with one aggregate of events that are known after a delay.
fn delayed(delay: &str, mut aggregate: Value) -> Value {
    let mut events = payments();
    events["created_time"] = json!(format!("paid_at + {delay}"));
    aggregate["name"] = json!("a");
    file(json!([events, stats("card", aggregate)]), json!([]))
}

#[test]
fn windows_over_delayed_events_are_told_their_step() {
    let cases = [
        ("59m", json!({"sum": "amount", "over": "7d"}), ""),
        ("1h", json!({"sum": "amount", "over": "7d"}), "write `step: 1h`"),
        ("1d", json!({"sum": "amount", "over": "1d"}), "write `step: 1d`"),
        ("1d", json!({"sum": "amount", "over": "1d", "step": "1d"}), ""),
        ("1d6h", json!({"sum": "amount", "over": "7d"}), "write `step: 1d` and `offset: 6h`"),
        ("1d6h", json!({"sum": "amount", "over": "1d", "step": "1d"}), "write `offset: 6h`"),
        ("1d6h", json!({"sum": "amount", "over": "1d", "step": "1d", "offset": "6h"}), ""),
        ("1mo", json!({"sum": "amount", "over": "90d"}), "`last_k`"),
    ];
    for (delay, aggregate, advice) in cases {
        let warnings = warnings_of(&Catalog::default(), delayed(delay, aggregate));
        assert!(warnings.contains(advice) && warnings.is_empty() == advice.is_empty(), "{delay}: {warnings}");
    }
}

#[test]
fn only_a_new_window_without_events_is_refused() {
    let daily = json!({"sum": "amount", "over": "1d"});
    assert!(error_of(delayed("1d6h", daily.clone())).contains("can never have an event"));
    let mut host = upgraded();
    assert_eq!(define(&mut host, delayed("1m", daily.clone())), Reply::Done);
    let warnings = warnings_of(host.store.meta.catalog(), delayed("1d6h", daily));
    assert!(warnings.contains("can never have an event"), "{warnings}");
}

#[test]
fn steps_and_kept_nulls_are_checked_and_need_level_14() {
    let cases = [
        (json!({"sum": "amount", "over": "1d", "step": "1d"}), "can never have an event"),
        (json!({"sum": "amount", "over": "36h", "step": "1d"}), "not a multiple"),
        (json!({"sum": "amount", "over": "7d", "step": "0d"}), "it is zero"),
        (json!({"sum": "amount", "over": "90d", "step": "1d"}), "plus one step of 1d"),
        (json!({"sum": "amount", "over": "7d", "nulls": "keep"}), "only for `last_k`"),
        (json!({"last_k": "amount", "k": 2, "over": "7d", "nulls": "keep", "unique": true}), "remove one"),
    ];
    for (aggregate, expected) in cases {
        let error = error_of(delayed("2d", aggregate));
        assert!(error.contains(expected), "{error}");
    }
    let stepped = delayed("1d", json!({"sum": "amount", "over": "7d", "step": "1d"}));
    let mut local = stepped.clone();
    local["views"][0]["files"] = json!({"time_zone": "Europe/Berlin"});
    let error = error_of(local);
    assert!(error.contains("Europe/Berlin") && error.contains("--upgrade"), "{error}");
    for new in [stepped, delayed("1m", json!({"last_k": "amount", "k": 2, "over": "7d", "nulls": "keep"}))] {
        assert!(refusal(define(&mut upgraded(), new)).to_string().contains("need level 14"));
    }
}

#[test]
fn only_steps_of_weeks_change_with_the_seventh_revision() {
    for (step, changes) in [("1d", false), ("6h", false), ("1w", true)] {
        let (mut host, level) = (Host::default(), Level::KEPT_PAST);
        host.apply(Command::RaiseLevel(RaiseLevel {
            level,
            release: "test".into(),
            nodes: [(1, level)].into(),
        }));
        let file = read(delayed("1m", json!({"sum": "amount", "over": "14d", "step": step})));
        let plan_at = |host: &Host, level, upgrade| {
            let catalog = host.store.meta.catalog();
            catalog.plan_revising(&file, &WithoutExpressions, Revising::at(level, upgrade)).expect("valid")
        };
        let sixth = plan_at(&host, Level::SHARES, false);
        let define =
            Define { catalog_version: sixth.catalog_version, resolved: sixth.resolved, assertions: vec![] };
        assert_eq!(host.apply(Command::Define(define)), Reply::Done);

        let again = plan_at(&host, level, false);
        let mut details = again.changes.iter().flat_map(crate::plans::details);
        assert_eq!(details.any(|line| line.contains("weeks begin on Thursday")), changes, "{step}");
        assert!(again.resolved.views.is_empty(), "{step}");

        let upgraded = plan_at(&host, level, true).resolved.views;
        let aggregates = upgraded.iter().filter_map(|view| view.aggregate("a_14d"));
        let expected = changes.then_some("sum(amount) over 14d in steps of 7d from Monday");
        assert_eq!(aggregates.map(ToString::to_string).next().as_deref(), expected, "{step}");
    }
}

#[test]
fn groups_are_checked_and_need_level_17() {
    let cases = [
        (json!({"variance": "amount", "by": "channel", "over": "7d"}), "`by` is only for"),
        (json!({"sum": "amount", "by": "channel", "over": "7d", "half_life": "1d"}), "with `half_life`"),
        (json!({"sum": "amount", "by": "channel", "over": "all"}), "`by` cannot be over `all`"),
        (json!({"count": "*", "by": "amount", "over": "7d"}), "by: `amount` has type"),
        (json!({"count": "*", "by": "chanel", "over": "7d"}), "did you mean `channel`"),
    ];
    for (aggregate, expected) in cases {
        let error = error_of(delayed("1m", aggregate));
        assert!(error.contains(expected), "{error}");
    }
    let new = delayed("1m", json!({"sum": "amount", "by": "channel", "over": "7d"}));
    assert!(refusal(define(&mut upgraded(), new)).to_string().contains("need level 17"));
}

#[test]
fn store_refuses_events_until_all_nodes_know_them() {
    let refused = refusal(define(&mut Host::default(), file(json!([payments()]), json!([]))));
    assert!(refused.to_string().contains("upgrade all nodes first"), "{refused}");
}

#[test]
fn changed_aggregate_must_be_confirmed_and_added_one_need_not() {
    let mut host = upgraded();
    define(&mut host, file(json!([payments(), stats("card", spent())]), fraud()));
    let plan = |aggregate| {
        host.store
            .meta
            .catalog()
            .plan(&read(file(json!([payments(), stats("card", aggregate)]), fraud())))
            .expect("valid")
    };
    assert!(plan(spent()).is_empty());
    assert_eq!(
        plan(json!({"name": "spent", "sum": "amount", "over": ["1h", "30d", "60d"]})).changed_answers,
        []
    );
    let changed = plan(json!({"name": "spent", "max": "amount", "over": ["1h"]}));
    assert_eq!(
        changed.changed_answers[0].differences,
        ["stats__spent_1h is max(amount) over 1h instead of sum(amount) over 1h", "stats__spent_30d is gone"]
    );
    expect![[r#"
        unchanged entity card
            keys card_id string
        unchanged entity merchant
            keys merchant_id int64
        unchanged entity shop
            keys channel int64
        unchanged view payments@v1
            warning: it has revision 1, in which a correction without a created time loses to the row that it corrects; `lineate apply --upgrade` makes a corrected version (docs/upgrading.md#revisions)
        changed view stats@v2
            spent_1h: sum(amount) over 1h -> max(amount) over 1h
            - spent_30d
          ! service fraud@v1 stays on stats@v1
        changed service fraud@v2
            1 feature of stats@v2
            stats: stats@v1 -> stats@v2
            - stats__spent_30d
    "#]]
    .assert_eq(&show(&changed));
}

#[test]
fn no_service_reads_a_copy_before_it_has_the_earlier_events() {
    let mut host = upgraded();
    define(&mut host, file(json!([payments()]), json!([])));
    host.load(1, &[1], false);
    let (loaded_at, views) = (host.now(), json!([payments(), stats("merchant", spent())]));
    let is_too_early = |reply| refusal(reply).to_string().contains("still being copied");
    assert!(is_too_early(define(&mut host, file(views.clone(), fraud()))));
    assert_eq!(define(&mut host, file(views.clone(), json!([]))), Reply::Done);
    host.restart();
    assert!(is_too_early(define(&mut host, file(views.clone(), fraud()))));

    let copy = only_copy(&host);
    let earlier = |max: TimestampUs| {
        let commit = SegmentCommit::Column(TimeRange { min: loaded_at, max });
        let segments = vec![SegmentInfo { commit, ..segment(copy.history.0, 9, 10) }];
        Command::CompleteCopy(CopiedRows { view: copy.id, segments })
    };
    assert!(refusal(host.apply(earlier(host.now()))).to_string().contains("only lacks events"));
    assert_eq!(host.apply(earlier(loaded_at)), Reply::Done);
    assert_eq!(refusal(host.apply(earlier(loaded_at))), Refusal::SegmentsReplaced { history: copy.history });
    host.restart();
    assert_eq!(define(&mut host, file(views, fraud())), Reply::Done);
    assert_eq!(host.store.rows.history(copy.history).expect("has rows").sealed.len(), 1);
    assert_eq!(host.store.meta.catalog().kept_for(copy.history), Some(DurationUs(90 * 86_400_000_000)));
}

#[test]
fn earlier_events_are_refused_if_an_erasure_has_begun_since_they_were_read() {
    let mut host = upgraded();
    define(&mut host, file(json!([payments()]), json!([])));
    host.load(1, &[1], false);
    define(&mut host, file(json!([payments(), stats("merchant", spent())]), json!([])));
    let complete = Command::CompleteCopy(CopiedRows { view: only_copy(&host).id, segments: vec![] });
    host.apply(Command::EraseRows(RowErasureStep::Begin {
        keys: [(hash(44), None)].into(),
        order: hash(25),
    }));
    assert_eq!(refusal(host.apply(complete.clone())), Refusal::RowsErased);
    host.erasures = Some(1);
    assert_eq!(host.apply(complete), Reply::Done);
}

#[test]
fn load_without_rows_for_a_copy_is_outdated() {
    let mut host = upgraded();
    define(&mut host, file(json!([payments(), stats("merchant", spent())]), fraud()));
    assert_eq!(refusal(host.load(1, &[1], false)), Refusal::CatalogChanged);
    let (Command::Load(without), copy) = (load(1, &[1], false), only_copy(&host)) else { unreachable!() };
    let copies = Some(vec![CopiedRows { view: copy.id, segments: vec![segment(copy.history.0, 9, 10)] }]);
    assert!(matches!(host.apply(Command::Load(Load { copies, ..without })), Reply::Loaded { .. }));
    assert_eq!(host.store.rows.history(copy.history).expect("has rows").sealed.len(), 1);
}

#[test]
fn copy_gets_the_features_that_its_events_get() {
    let mut host = upgraded();
    define(&mut host, file(json!([payments(), stats("merchant", spent())]), fraud()));
    let (before, mut events) = (only_copy(&host), payments());
    events["features"].as_array_mut().expect("a list").push(json!({"name": "tip", "type": "float64"}));
    define(&mut host, file(json!([events]), json!([])));
    host.restart();
    let after = only_copy(&host);
    let columns: Vec<&str> = after.features.iter().map(|feature| feature.column.as_str()).collect();
    assert_eq!(
        (after.history, columns),
        (before.history, vec!["card_id", "id", "amount", "channel", "fee", "tip"])
    );
    assert_eq!(host.store.rows.newest_view(after.history).expect("known").definition.id, after.id);
    assert_eq!(host.store.meta.catalog().views().count(), 3, "copies are hidden");
}

#[test]
fn events_stay_while_they_are_aggregated_and_the_copy_goes_with_its_last_reader() {
    let mut host = upgraded();
    define(&mut host, file(json!([payments(), stats("merchant", spent())]), json!([])));
    let meta = &host.store.meta;
    let [events, stats] = [1, 3].map(|view| meta.view_record(ViewId(view)).expect("recorded"));
    let Some(Record::View(record)) = meta.ledger().record(&stats).expect("reads") else {
        panic!("not a view")
    };
    assert_eq!(record.inputs, Some(BTreeSet::from([events])));
    let error = meta.check_removable(&name("bank"), &[events].into()).expect_err("in use").to_string();
    assert!(error.contains("it is used by view:stats@v1"), "{error}");

    let unread = meta.unread_without(&[stats].into());
    assert!(unread.contains(&only_copy(&host).history));
    let histories = unread.into_iter().map(|history| (history, 0)).collect();
    host.apply(Command::Remove(Remove {
        project: name("bank"),
        records: [stats].into(),
        note: hash(1),
        histories,
        rows_only: None,
    }));
    host.restart();
    assert_eq!(host.store.meta.catalog().histories(), BTreeSet::from([HistoryId(1)]));
    assert!(matches!(host.load(1, &[1], false), Reply::Loaded { .. }));
}
