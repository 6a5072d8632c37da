//! Tests of plans: their changes, and the errors of invalid definitions.

use expect_test::{Expect, expect};
use lineate_state::{
    catalog::{Catalog, Plan, authored::Definitions},
    command::{AssertionDraft, Command, Define, Reply},
};
use lineate_types::{Hash, MatchMode, Notice, Phrase, Severity, ViewId};
use serde_json::{Value, json};

use crate::host::{Host, refusal};

pub(crate) fn base() -> Value {
    json!({
        "project": "flights",
        "entities": [
            {"name": "airport", "keys": [{"name": "origin", "type": "string"}]},
            {"name": "route", "keys": [{"name": "origin", "type": "string"}, {"name": "dest", "type": "string"}]}
        ],
        "views": [{
            "name": "weather", "entity": "airport", "event_time": "event_timestamp", "ttl": "3h",
            "owner": "ops@example.com", "features": [{"name": "temp", "type": "float64"}]
        }],
        "services": [{
            "name": "delay",
            "features": ["weather.temp", {"view": "weather", "as": "dest_weather", "keys": {"origin": "dest"}}]
        }]
    })
}

/// Returns the base definitions with one value replaced.
pub(crate) fn with(pointer: &str, value: Value) -> Definitions {
    let mut file = base();
    *file.pointer_mut(pointer).expect("the place exists") = value;
    read(file)
}

pub(crate) fn read(file: Value) -> Definitions {
    serde_json::from_value(file).expect("reads")
}

fn applied(file: &Value) -> Catalog {
    let mut host = Host::default();
    host.define(file.clone(), vec![]);
    host.store.meta.catalog().clone()
}

/// The details and the notices of a change, as a plan shows them.
pub(crate) fn details(change: &lineate_state::catalog::Change) -> Vec<String> {
    let line = |notice: &Notice| match notice.code.severity() {
        Severity::Note => notice.message.to_string(),
        Severity::Warning => format!("warning: {}", notice.message),
    };
    change.details.iter().cloned().chain(change.notices.iter().map(line)).collect()
}

pub(crate) fn show(plan: &Plan) -> String {
    let mut text = String::new();
    for change in &plan.changes {
        text += &format!("{} {} {}\n", change.kind, change.what, change.name);
        details(change).iter().for_each(|detail| text += &format!("    {detail}\n"));
        change.breaks.iter().for_each(|breaks| text += &format!("  ! {breaks}\n"));
    }
    text
}

fn check(catalog: &Catalog, file: &Definitions, expected: &Expect) {
    let text = match catalog.plan(file) {
        Ok(plan) => show(&plan),
        Err(error) => format!("error: {error}\n"),
    };
    expected.assert_eq(&text);
}

#[test]
fn first_plan_is_new_and_second_is_unchanged() {
    check(
        &Catalog::default(),
        &read(base()),
        &expect![[r#"
        new entity airport
            keys origin string
        new entity route
            keys origin string, dest string
        new view weather@v1
            1 feature of entity airport
        new service delay@v1
            2 features of weather@v1, weather@v1 as dest_weather
    "#]],
    );
    let catalog = applied(&base());
    assert!(catalog.plan(&read(base())).expect("plans").is_empty());
    check(
        &catalog,
        &read(base()),
        &expect![[r#"
        unchanged entity airport
            keys origin string
        unchanged entity route
            keys origin string, dest string
        unchanged view weather@v1
        unchanged service delay@v1
            2 features of weather@v1, weather@v1 as dest_weather
    "#]],
    );
}

#[test]
fn added_feature_shares_the_history_and_services_stay_pinned() {
    let catalog = applied(&base());
    let features = json!([{"name": "wind", "type": "float64"}, {"name": "temp", "type": "float64"}]);
    let file = with("/views/0/features", features);
    check(
        &catalog,
        &file,
        &expect![[r#"
            unchanged entity airport
                keys origin string
            unchanged entity route
                keys origin string, dest string
            changed view weather@v2
                + wind float64
              ! service delay@v1 stays on weather@v1
              ! rows written to weather must include `wind`, null if unknown; writes to weather@v1 need no change
            changed service delay@v2
                3 features of weather@v2, weather@v2 as dest_weather
                dest_weather: weather@v1 -> weather@v2
                weather: weather@v1 -> weather@v2
                + dest_weather__wind
        "#]],
    );
    let plan = catalog.plan(&file).expect("plans");
    let [view] = plan.resolved.views.as_slice() else { panic!("one view") };
    let before = catalog.views().next().expect("v1");
    assert_eq!((view.version, view.history), (2, before.history));
}

/// Returns definitions with one complete view. The patch replaces fields of the view.
pub(crate) fn one_view(patch: &Value) -> Value {
    let mut file = base();
    let feature = |name: &str, data_type: &str| json!({"name": name, "type": data_type});
    let mut view = json!({
        "name": "weather", "entity": "airport", "event_time": "seen", "created_time": "known", "ttl": "3h",
        "features": [feature("temp", "float64"), feature("wind", "int64")]
    });
    for (field, value) in patch.as_object().expect("an object") {
        view[field] = value.clone();
    }
    let entity = json!({"name": "field", "keys": [{"name": "origin", "type": "string"}]});
    file["entities"].as_array_mut().expect("a list").push(entity);
    file["views"] = json!([view]);
    file["services"] = json!([]);
    file
}

/// What a plan says about the earlier rows if a view gets a created time.
fn untimed(created: &str) -> String {
    format!(
        ", which have no `{created}` and count as known only from when they were written; if the files have it, ingest them again \
         instead"
    )
}

#[test]
fn other_changes_of_a_view_start_an_empty_history() {
    let (temp, wind) = (json!({"name": "temp", "type": "float64"}), json!({"name": "wind", "type": "int64"}));
    let gust = json!({"name": "gust", "type": "int64"});
    let cases = [
        (json!({}), json!({"created_time": null})),
        (json!({}), json!({"created_time": "told"})),
        (json!({"created_time": null}), json!({})),
        (json!({}), json!({"features": [temp]})),
        (json!({}), json!({"features": [temp, gust]})),
        (json!({}), json!({"features": [{"name": "temp", "type": "float32"}, wind]})),
        (json!({}), json!({"entity": "field"})),
        (json!({}), json!({"entity": "route"})),
        (json!({}), json!({"event_time": "at"})),
        (json!({}), json!({"created_time": null, "features": [temp, wind, gust]})),
    ];
    let mut text = String::new();
    for (before, after) in cases {
        let catalog = applied(&one_view(&before));
        let plan = catalog.plan(&read(one_view(&after))).expect("plans");
        let ([view], Some(was)) = (plan.resolved.views.as_slice(), catalog.views().next()) else {
            panic!("one view: {after}")
        };
        assert_eq!((view.version, view.history == was.history), (2, false), "{before} -> {after}");
        let change = plan.changes.iter().find(|change| change.what == "view").expect("is named");
        let how = match after.get("entity") == Some(&json!("route")) {
            true => "its rows must be ingested again".to_owned(),
            false if before["created_time"].is_null() && before.get("created_time").is_some() => {
                format!("`lineate fill weather` loads the rows of earlier versions{}", untimed("known"))
            }
            false => "`lineate fill weather` loads the rows of earlier versions".to_owned(),
        };
        let mut breaks = vec![format!("weather@v2 starts empty: {how}")];
        if after["features"].as_array().is_some_and(|features| features.len() == 2 && features[1] == gust) {
            let hint = "if `gust` is `wind` under a new name, add `was: wind` to it, and it keeps its values";
            breaks.push(hint.to_owned());
        }
        assert_eq!(change.breaks, breaks, "{after}");
        text += &format!("{}\n", change.details.join("; "));
    }
    expect![[r#"
        created_time: known -> none
        created_time: known -> told
        created_time: none -> known
        - wind int64
        + gust int64; - wind int64
        temp: float64 -> float32
        entity: airport -> field
        entity: airport -> route; keys: origin string -> origin string, dest string
        event_time: seen -> at
        created_time: known -> none; + gust int64
    "#]]
    .assert_eq(&text);
}

#[test]
fn a_plan_says_if_no_row_can_get_the_new_type() {
    let catalog = applied(&one_view(&json!({})));
    let features = json!([{"name": "temp", "type": "string"}, {"name": "wind", "type": "int64"}]);
    let plan = catalog.plan(&read(one_view(&json!({"features": features})))).expect("plans");
    let change = plan.changes.iter().find(|change| change.what == "view").expect("is named");
    let why = "float64 never becomes string, so its rows must be ingested again with the new type";
    assert_eq!(change.breaks, [format!("weather@v2 starts empty: {why}")]);
}

#[test]
fn new_ttl_and_added_or_renamed_features_keep_the_rows() {
    let (temp, wind) = (json!({"name": "temp", "type": "float64"}), json!({"name": "wind", "type": "int64"}));
    let gust = json!({"name": "gust", "type": "int64"});
    let renamed = json!({"name": "temperature", "type": "float64", "was": "temp"});
    let cases = [
        json!({"ttl": "4h"}),
        json!({"ttl": null}),
        json!({"naive_times": "utc"}),
        json!({"features": [wind, temp]}),
        json!({"features": [wind, temp, gust]}),
        json!({"ttl": "4h", "features": [temp, wind, gust]}),
        json!({"features": [renamed, wind]}),
    ];
    let mut text = String::new();
    for after in cases {
        let catalog = applied(&one_view(&json!({})));
        let plan = catalog.plan(&read(one_view(&after))).expect("plans");
        let ([view], Some(was)) = (plan.resolved.views.as_slice(), catalog.views().next()) else {
            panic!("one view: {after}")
        };
        assert_eq!((view.version, view.history), (2, was.history), "{after}");
        assert!(was.features.iter().all(|old| view.features.iter().any(|new| new.column == old.column)));
        let change = plan.changes.iter().find(|change| change.what == "view").expect("is named");
        text += &format!(
            "{}{}\n",
            change.details.join("; "),
            Phrase::join(&change.breaks, "").replace("rows", " ! rows")
        );
    }
    expect![[r#"
        ttl: 3h -> 4h
        ttl: 3h -> none
        naive_times are UTC: false -> true
        the order of its features
        + gust int64 ! rows written to weather must include `gust`, null if unknown; writes to weather@v1 need no change
        ttl: 3h -> 4h; + gust int64 ! rows written to weather must include `gust`, null if unknown; writes to weather@v1 need no change
        temp -> temperature ! rows written to weather must include `temperature`, null if unknown; writes to weather@v1 need no change
    "#]].assert_eq(&text);
    let twice = one_view(&json!({"features": [renamed, temp]}));
    let refused = applied(&one_view(&json!({}))).plan(&read(twice)).expect_err("temp is still there");
    assert!(refused.to_string().contains("remove the old name of a renamed feature"), "{refused}");
}

#[test]
fn a_created_time_can_follow_from_the_event_time() {
    let catalog = applied(&one_view(&json!({"created_time": "seen + 24h"})));
    let view = catalog.views().next().expect("v1");
    assert_eq!(view.created_time.as_ref().map(ToString::to_string).as_deref(), Some("known_at"));
    assert_eq!((view.known_after(), view.default_mode()), ("1d".parse().ok(), MatchMode::Known));
    // Clients show it like this, and send it again.
    let shown = json!({"created_time": "known_at", "from": {"known_at": "seen + 1d"}});
    assert!(catalog.plan(&read(one_view(&shown))).expect("plans").is_empty());
    // The rows have the other created times.
    let later = catalog.plan(&read(one_view(&json!({"created_time": "seen + 2d"})))).expect("plans");
    assert_ne!(later.resolved.views.first().map(|later| later.history), Some(view.history));
    let change = later.changes.iter().find(|change| change.what == "view").expect("is named");
    let warning = "warning: rows are known after 2d, but expire after 3h; ttl counts from the event time";
    assert_eq!(details(change), ["created_time: seen + 1d -> seen + 2d", warning]);
    let other = catalog.plan(&read(one_view(&json!({"created_time": "at + 1d"})))).expect_err("another time");
    assert!(other.to_string().contains("write `seen + 1d`"), "{other}");
}

#[test]
fn undoing_a_change_brings_the_rows_back() {
    let mut host = Host::default();
    host.define(base(), vec![]);
    let mut narrow = base();
    narrow["views"][0]["features"][0]["type"] = json!("float32");
    host.define(narrow, vec![]);
    let catalog = host.store.meta.catalog();
    let plan = catalog.plan(&read(base())).expect("plans");
    let ([view], Some(first)) = (plan.resolved.views.as_slice(), catalog.views().next()) else {
        panic!("one view")
    };
    assert_eq!((view.version, view.history), (3, first.history));
    let change = plan.changes.iter().find(|change| change.what == "view").expect("is named");
    let again = "weather@v3 has the rows of weather@v1 again; `lineate fill weather` adds those that only later versions have";
    assert_eq!(change.breaks.first().map(Phrase::as_str), Some(again));
    let answers = &plan.changed_answers.first().expect("the service changes").differences;
    assert_eq!(answers.first().map(String::as_str), Some("weather has the rows of weather@v1 again"));
    let moved = plan.moved_writes.first().expect("they go elsewhere");
    let also: Vec<(&str, &str)> =
        moved.also.iter().map(|also| (also.view.as_str(), also.read_by.as_str())).collect();
    assert_eq!((moved.from.as_str(), moved.to.as_str()), ("weather@v2", "weather@v3"));
    assert_eq!(also, [("weather@v2", "delay@v2")]);
}

#[test]
fn a_rename_can_be_declared_after_it_was_applied() {
    let feature = |name: &str, was: Value| json!({"name": name, "type": "int64", "was": was});
    let temp = json!({"name": "temp", "type": "float64"});
    let renamed = |was: Value| one_view(&json!({"features": [temp, feature("gust", was)]}));
    let mut host = Host::default();
    host.define(one_view(&json!({})), vec![]);
    host.define(renamed(Value::Null), vec![]);
    let plan = host.store.meta.catalog().plan(&read(renamed(json!("wind")))).expect("plans");
    let first = host.store.meta.catalog().views().next().expect("v1").clone();
    let change = plan.changes.iter().find(|change| change.what == "view").expect("is named");
    assert_eq!((change.name.as_str(), &change.details[..]), ("weather@v3", &["wind -> gust".to_owned()][..]));
    assert!(change.breaks[0].starts_with("weather@v3 has the rows of weather@v1 again"), "{change:?}");
    let [view] = plan.resolved.views.as_slice() else { panic!("one view") };
    assert_eq!((view.history, view.features[1].column.as_str()), (first.history, "wind"));

    // From then on, the same definition changes nothing.
    host.define(renamed(json!("wind")), vec![]);
    let again = host.store.meta.catalog().plan(&read(renamed(json!("wind")))).expect("plans");
    assert!(again.is_empty() && again.changes.iter().all(|change| change.breaks.is_empty()), "{again:?}");
}

#[test]
fn a_rename_that_comes_too_late_says_what_to_do() {
    let mut host = Host::default();
    host.define(one_view(&json!({})), vec![]);
    // Another feature is gone, so the rows of the first version cannot be used as they are.
    let renamed =
        |was: Value| one_view(&json!({"features": [{"name": "gust", "type": "int64", "was": was}]}));
    host.define(renamed(Value::Null), vec![]);
    let plan = host.store.meta.catalog().plan(&read(renamed(json!("wind")))).expect("plans");
    assert!(plan.is_empty());
    let change = plan.changes.iter().find(|change| change.what == "view").expect("is named");
    assert!(
        Phrase::join(&change.breaks, "").contains("apply the definition of weather@v1 again"),
        "{change:?}"
    );
}

#[test]
fn only_changed_names_in_the_data_are_shown() {
    let feature = |name: &str, from: &str| json!({"name": name, "type": "float64", "from": from});
    let with = |second: Value| one_view(&json!({"features": [feature("temp", "Temp"), second]}));
    let catalog = applied(&with(feature("wind", "Wind")));
    let plan = catalog.plan(&read(with(feature("wind", "Wind (kt)")))).expect("plans");
    let change = plan.changes.iter().find(|change| change.what == "view").expect("is named");
    assert_eq!(change.details, ["names in the data: wind from `Wind` -> wind from `Wind (kt)`"]);
}

#[test]
fn a_renamed_feature_is_recognised_in_a_new_history() {
    let column = |patch: Value| {
        let catalog = applied(&one_view(&json!({})));
        let plan = catalog.plan(&read(one_view(&patch))).expect("plans");
        plan.resolved
            .views
            .first()
            .expect("one view")
            .features
            .first()
            .expect("one feature")
            .column
            .to_string()
    };
    let renamed = json!([{"name": "temperature", "type": "float32", "was": "temp"}]);
    assert_eq!(column(json!({"features": renamed})), "temp");
    // Its stored column is a time now.
    assert_eq!(column(json!({"features": renamed, "created_time": "temp"})), "temperature");
}

#[test]
fn default_mode_depends_on_the_created_time() {
    let mode = |patch: Value| applied(&one_view(&patch)).views().next().expect("one").default_mode();
    assert_eq!(mode(json!({})), MatchMode::Known);
    assert_eq!(mode(json!({"created_time": null})), MatchMode::Event);
}

#[test]
fn plan_says_if_a_view_starts_empty() {
    let catalog = applied(&base());
    let mut changed = base();
    changed["views"][0]["created_time"] = json!("known");
    check(
        &catalog,
        &read(changed),
        &expect![[r#"
            unchanged entity airport
                keys origin string
            unchanged entity route
                keys origin string, dest string
            changed view weather@v2
                created_time: none -> known
              ! weather@v2 starts empty: `lineate fill weather` loads the rows of earlier versions, which have no `known` and count as known only from when they were written; if the files have it, ingest them again instead
              ! service delay@v1 stays on weather@v1
            changed service delay@v2
                2 features of weather@v2, weather@v2 as dest_weather
                dest_weather: weather@v1 -> weather@v2
                weather: weather@v1 -> weather@v2
        "#]],
    );
}

#[test]
fn owners_and_tags_create_no_version() {
    let catalog = applied(&base());
    let plan = catalog.plan(&with("/views/0/owner", json!("else@example.com"))).expect("plans");
    assert!(plan.is_empty());
    assert_eq!(plan.notes.first().map(|note| note.text.as_str()), Some("else@example.com"));
}

#[test]
fn descriptions_of_features_are_notes_and_those_of_entities_are_not() {
    let mut file = base();
    file["entities"][0]["description"] = json!("where the weather is measured");
    file["views"][0]["features"][0]["description"] = json!("in °C");
    let plan = Catalog::default().plan(&read(file)).expect("plans");
    let notes: Vec<_> = plan.notes.iter().map(|note| (note.predicate, note.text.as_str())).collect();
    assert_eq!(notes, [("owner", "ops@example.com"), ("column_descriptions", "temp=in °C")]);
    let entity = plan.changes.first().expect("the entity comes first");
    assert_eq!(
        entity.details,
        ["keys origin string", "the descriptions of an entity and its keys are not stored"]
    );
}

#[test]
fn errors_of_definitions_suggest_a_fix() {
    let catalog = applied(&base());
    let cases = [
        ("/project", json!("system")),
        ("/entities/0/keys/0/type", json!("int64")),
        ("/entities/0/keys/0/type", json!("float64")),
        ("/views/0/entity", json!("airprot")),
        ("/views/0/features/0/type", json!("flaot64")),
        ("/views/0/features/0/name", json!("origin")),
        ("/views/0/ttl", json!("3 hours")),
        ("/services/0/features/0", json!("wether.temp")),
        ("/services/0/features/0", json!("weather.tmp")),
        ("/services/0/features/0", json!("weather@v7.temp")),
        ("/services/0/features/1/as", json!("weather")),
        ("/services/0/features/1/keys", json!({"orign": "dest"})),
        ("/services/0/features", json!(["weather.temp", "weather.*"])),
        ("/services/0/features", json!([])),
    ];
    let mut text = String::new();
    for (pointer, value) in cases {
        let error = catalog.plan(&with(pointer, value.clone())).expect_err(pointer);
        text += &format!("{pointer} = {value}\n    {error}\n");
    }
    expect![[r#"
        /project = "system"
            project `system` is reserved, since tables about the store have this name in SQL; choose another one
        /entities/0/keys/0/type = "int64"
            entity `airport`: its keys are (origin string) and cannot change, but the file has (origin int64); define an entity with another name
        /entities/0/keys/0/type = "float64"
            entity `airport`: key `origin`: a key cannot be float64; it can be bool, int64, string, bytes, date, timestamp, uuid, uint64
        /views/0/entity = "airprot"
            view `weather`: entity `flights/airprot` does not exist; did you mean `airport`?
        /views/0/features/0/type = "flaot64"
            view `weather`: feature `temp`: `flaot64` is not a type: `flaot64` is unknown; did you mean `float64`?
        /views/0/features/0/name = "origin"
            view `weather`: column `origin` occurs twice; names must be unique
        /views/0/ttl = "3 hours"
            view `weather`: ttl: `3 hours` is not a duration: its unit is unknown; expected one of w d h m s ms us
        /services/0/features/0 = "wether.temp"
            service `delay`: view `flights/wether` does not exist; did you mean `weather`?
        /services/0/features/0 = "weather.tmp"
            service `delay`: feature `tmp` is not in view `weather@v1`; did you mean `temp`?
        /services/0/features/0 = "weather@v7.temp"
            service `delay`: view `weather@v7` does not exist; its newest version is v1
        /services/0/features/1/as = "weather"
            service `delay`: column `weather__temp` occurs twice; rename one of the views with `as`
        /services/0/features/1/keys = {"orign":"dest"}
            service `delay`: `orign` is not a key of view `weather@v1`; its keys are origin string
        /services/0/features = ["weather.temp","weather.*"]
            service `delay`: column `weather__temp` occurs twice; rename one of the views with `as`
        /services/0/features = []
            service `delay`: it has no features; a service needs at least one
    "#]].assert_eq(&text);
}

#[test]
fn a_service_takes_all_features_but_those_that_it_excludes() {
    let mut file = one_view(&json!({}));
    let mut selected = |selection: Value| {
        file["services"] = json!([{"name": "delay", "features": [selection]}]);
        let parsed =
            serde_json::from_value::<Definitions>(file.clone()).map_err(|error| error.to_string())?;
        let plan = Catalog::default().plan(&parsed).map_err(|error| error.to_string())?;
        let features = plan.resolved.services.iter().flat_map(|service| &service.features);
        Ok::<_, String>(features.map(|feature| feature.feature.to_string()).collect::<Vec<_>>())
    };
    assert_eq!(selected(json!({"view": "weather", "exclude": ["temp"]})), Ok(vec!["wind".to_owned()]));
    let unknown = selected(json!({"view": "weather", "exclude": ["tmp"]})).expect_err("unknown");
    assert!(unknown.contains("did you mean `temp`?"), "{unknown}");
    let both = json!({"view": "weather", "features": ["wind"], "exclude": ["temp"]});
    let refused = selected(both).expect_err("both");
    assert!(refused.contains("`exclude` leaves features out"), "{refused}");
}

#[test]
fn request_column_with_two_key_types_is_rejected() {
    let keys = |file: &mut Value, features: Value| {
        let text = json!({"name": "store", "keys": [{"name": "store", "type": "string"}, {"name": "sku", "type": "int64"}]});
        let number = json!({"name": "bay", "keys": [{"name": "store", "type": "int64"}]});
        file["entities"].as_array_mut().expect("a list").extend([text, number]);
        let view = |name: &str, entity: &str| json!({"name": name, "entity": entity, "event_time": "t", "features": [{"name": "x", "type": "bool"}]});
        file["views"].as_array_mut().expect("a list").extend([view("stock", "store"), view("bays", "bay")]);
        file["services"][0]["features"] = features;
    };
    let refused = |features: Value| {
        let mut file = base();
        keys(&mut file, features);
        Catalog::default().plan(&read(file)).map(drop).map_err(|error| error.to_string())
    };
    let clash = |column: &str, known: &str, other: &str| {
        Err(format!(
            "service `delay`: column `{column}` is used for a key of type {known} and one of type {other}; \
             map one of them to another column with `keys`"
        ))
    };
    assert_eq!(refused(json!(["stock.x", "bays.x"])), clash("store", "string", "int64"));
    assert_eq!(refused(json!(["bays.x", "stock.x"])), clash("store", "int64", "string"));
    let one_view = json!([{"view": "stock", "as": "dst", "keys": {"store": "sku"}}]);
    assert_eq!(refused(one_view), clash("sku", "string", "int64"));
    let mapped = json!(["stock.x", {"view": "bays", "keys": {"store": "bay"}}]);
    assert_eq!(refused(mapped), Ok(()));
}

#[test]
fn parser_rejects_unknown_fields_and_bare_views() {
    for (pointer, value, expected) in [
        (
            "/views/0",
            json!({"name": "w", "entity": "airport", "event_time": "t", "features": [], "tll": "3h"}),
            "unknown field `tll`",
        ),
        ("/services/0/features/0", json!("weather"), "write `weather.*` for all features of view `weather`"),
        ("/project", json!("Flights"), "it must begin with a lower-case letter, a to z"),
    ] {
        let mut file = base();
        *file.pointer_mut(pointer).expect("exists") = value;
        let error = serde_json::from_value::<Definitions>(file).expect_err(pointer).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn rejected_assertion_changes_nothing() {
    let mut host = Host::default();
    let plan = host.store.meta.catalog().plan(&read(base())).expect("plans");
    let good = AssertionDraft {
        service: false,
        project: "flights".parse().expect("a name"),
        name: "weather".parse().expect("a name"),
        predicate: "owner".into(),
        value: Some(Hash::of(b"owner")),
        replaces: None,
    };
    let bad = [
        AssertionDraft { name: "wether".parse().expect("a name"), ..good.clone() },
        AssertionDraft { predicate: "Not a name".into(), ..good.clone() },
        AssertionDraft { replaces: Some(Hash::of(b"nothing")), ..good.clone() },
        AssertionDraft { value: None, ..good.clone() },
    ];
    let define = |assertions| {
        let (catalog_version, resolved) = (plan.catalog_version, plan.resolved.clone());
        Command::Define(Define { catalog_version, resolved, assertions })
    };
    for bad in bad {
        let reply = host.apply(define(vec![good.clone(), bad.clone()]));
        assert!(matches!(reply, Reply::Refused(_)), "{bad:?}");
        host.restart();
        let meta = &host.store.meta;
        assert_eq!((meta.ledger().size(), meta.catalog().views().count()), (0, 0), "{bad:?}");
    }
    let reply = host.apply(define(vec![good]));
    assert_eq!((reply, host.store.meta.ledger().size()), (Reply::Done, 3));
}

#[test]
fn plan_lists_changed_features_and_keys_of_a_service() {
    let catalog = applied(&base());
    let features =
        json!([{"view": "weather", "as": "dest_weather", "keys": {"origin": "goal"}}, "weather.temp"]);
    check(
        &catalog,
        &with("/services/0/features", features),
        &expect![[r#"
        unchanged entity airport
            keys origin string
        unchanged entity route
            keys origin string, dest string
        unchanged view weather@v1
        changed service delay@v2
            2 features of weather@v1, weather@v1 as dest_weather
            dest_weather: keys {origin: dest} -> {origin: goal}
    "#]],
    );
    let features = json!(["weather.temp", {"view": "weather", "as": "home"}]);
    check(
        &catalog,
        &with("/services/0/features", features),
        &expect![[r#"
        unchanged entity airport
            keys origin string
        unchanged entity route
            keys origin string, dest string
        unchanged view weather@v1
        changed service delay@v2
            2 features of weather@v1, weather@v1 as home
            + home__temp
            - dest_weather__temp
    "#]],
    );
}

#[test]
fn service_with_an_unknown_view_is_rejected() {
    let mut host = Host::default();
    let plan = host.store.meta.catalog().plan(&read(base())).expect("plans");
    let (catalog_version, mut resolved) = (plan.catalog_version, plan.resolved);
    resolved.services[0].features[1].view = ViewId(99);
    let reply = host.apply(Command::Define(Define { catalog_version, resolved, assertions: vec![] }));
    assert_eq!(refusal(reply).to_string(), "view `number 99` does not exist");
    assert_eq!(host.store.meta.catalog(), &Catalog::default());
    assert_eq!(host.store.meta.ledger().size(), 0);
}

#[test]
fn a_plan_says_which_live_services_answer_differently() {
    let (temp, wind) =
        (json!({"name": "temp", "type": "float64"}), json!({"name": "wind", "type": "float64"}));
    let home = json!({"view": "weather", "as": "dest_weather", "keys": {"origin": "dest"}});
    let cases = [
        ("/views/0/ttl", json!("4h")),
        ("/views/0/ttl", json!(null)),
        ("/views/0/created_time", json!("known")),
        ("/views/0/features", json!([{"name": "temp", "type": "float32"}])),
        ("/services/0/features", json!(["weather.temp"])),
        ("/services/0/features", json!([home, "weather.temp"])),
        ("/services/0/features/1/keys", json!({"origin": "goal"})),
        // What is only added, or said beside a definition, changes no answer.
        ("/views/0/features", json!([wind, temp])),
        ("/views/0/naive_times", json!("utc")),
        ("/views/0/owner", json!("else@example.com")),
        ("/services/0/name", json!("other")),
    ];
    let mut text = String::new();
    for (pointer, value) in cases {
        let mut file = base();
        if file.pointer(pointer).is_none() {
            let (parent, field) = pointer.rsplit_once('/').expect("a path");
            file.pointer_mut(parent).expect("exists")[field] = value.clone();
        } else {
            *file.pointer_mut(pointer).expect("exists") = value.clone();
        }
        let plan = applied(&base()).plan(&read(file)).expect("plans");
        text += &format!("{pointer} = {value}\n");
        for service in &plan.changed_answers {
            assert_eq!((service.from.as_str(), service.to.as_str()), ("delay@v1", "delay@v2"));
            text += &format!("    {}\n", service.differences.join("; "));
        }
    }
    expect![[r#"
        /views/0/ttl = "4h"
            weather: rows count for 4h instead of for 3h; dest_weather: rows count for 4h instead of for 3h
        /views/0/ttl = null
            weather: rows count for ever instead of for 3h; dest_weather: rows count for ever instead of for 3h
        /views/0/created_time = "known"
            weather is null until weather@v2 has rows; dest_weather is null until weather@v2 has rows
        /views/0/features = [{"name":"temp","type":"float32"}]
            weather is null until weather@v2 has rows; dest_weather is null until weather@v2 has rows
        /services/0/features = ["weather.temp"]
            dest_weather__temp is gone
        /services/0/features = [{"view":"weather","as":"dest_weather","keys":{"origin":"dest"}},"weather.temp"]
            the columns are in another order
        /services/0/features/1/keys = {"origin":"goal"}
            dest_weather is looked up by other keys
        /views/0/features = [{"name":"wind","type":"float64"},{"name":"temp","type":"float64"}]
            the columns are in another order
        /views/0/naive_times = "utc"
        /views/0/owner = "else@example.com"
        /services/0/name = "other"
    "#]].assert_eq(&text);
}

#[test]
fn a_new_feature_under_an_old_name_is_another_one() {
    let mut host = Host::default();
    let mut file = base();
    file["services"][0]["features"] = json!(["weather@v1.temp"]);
    host.define(file.clone(), vec![]);
    let temperature = json!({"name": "temperature", "type": "float64", "was": "temp"});
    file["views"][0]["features"] = json!([temperature]);
    host.define(file.clone(), vec![]);
    file["views"][0]["features"] = json!([temperature, {"name": "temp", "type": "float64"}]);
    host.define(file.clone(), vec![]);
    file["services"][0]["features"] = json!(["weather.temp"]);
    let plan = host.store.meta.catalog().plan(&read(file)).expect("plans");
    let service = plan.changed_answers.first().expect("one");
    assert_eq!(service.differences, ["weather__temp has the values of another feature"]);
}

#[test]
fn rows_of_a_view_also_go_to_earlier_versions_that_a_service_reads() {
    let mut host = Host::default();
    host.define(base(), vec![]);
    let receivers = |host: &Host, name: &str| -> Vec<String> {
        let catalog = host.store.meta.catalog();
        let (project, wanted) = ("flights".parse().expect("a name"), name.parse().expect("a name"));
        let receivers = catalog.receivers(&project, &wanted).expect("exists");
        let shown = receivers.iter().map(|receiver| match receiver.read_by {
            Some(service) => format!("{} for {service}", receiver.view),
            None => receiver.view.to_string(),
        });
        shown.collect()
    };
    let mut file = base();
    let mut change = |pointer: &str, value: Value| {
        *file.pointer_mut(pointer).expect("exists") = value;
        host.define(file.clone(), vec![]);
        receivers(&host, "weather")
    };
    // The same history.
    assert_eq!(change("/views/0/ttl", json!("4h")), ["weather@v2"]);
    assert_eq!(change("/views/0/event_time", json!("at")), ["weather@v3", "weather@v2 for delay@v2"]);
    assert_eq!(
        change("/services/0/features/0", json!("weather@v1.temp")),
        ["weather@v3", "weather@v2 for delay@v2"]
    );
    assert_eq!(
        change("/views/0/event_time", json!("seen")),
        ["weather@v4", "weather@v3 for delay@v3", "weather@v2 for delay@v2"]
    );
    assert_eq!(receivers(&host, "weather@v1"), ["weather@v1"]);
    assert_eq!(receivers(&host, "weather@v4"), ["weather@v4"]);
}

/// The base definitions with another TTL and a retention.
fn keeping(ttl: Option<&str>, retention: &str) -> Value {
    let mut file = base();
    file["views"][0]["ttl"] = json!(ttl);
    file["views"][0]["retention"] = json!(retention);
    file
}

#[test]
fn a_retention_is_at_least_the_ttl() {
    for (ttl, expected) in [(Some("3h"), "keep them for at least 3h"), (None, "add a `ttl` of at most 2h")] {
        let refused = Catalog::default().plan(&read(keeping(ttl, "2h"))).expect_err("too short").to_string();
        assert!(refused.contains(expected), "{refused}");
    }
}

#[test]
fn a_shorter_retention_only_changes_answers_about_the_past() {
    let plan = |before: &Value, after: &Value| applied(before).plan(&read(after.clone())).expect("plans");
    let shorter = plan(&base(), &keeping(Some("3h"), "6d"));
    let [service] = shorter.changed_answers.as_slice() else { panic!("one service") };
    assert_eq!((service.from.as_str(), service.to.as_str()), ("delay@v1", "delay@v2"));
    let lacks = "rows of weather older than 6d are removed, so answers about earlier times lack them";
    assert_eq!(service.differences, [lacks]);
    let [view] = shorter.resolved.views.as_slice() else { panic!("one view") };
    let kept = shorter.shorter_retentions.first().expect("one");
    assert_eq!((kept.history, kept.kept_for.to_string()), (view.history, "6d".to_owned()));

    // A service that is not in the file reads the same rows.
    let mut without_service = keeping(Some("3h"), "6d");
    without_service["services"] = json!([]);
    let unchanged = plan(&base(), &without_service);
    let [service] = unchanged.changed_answers.as_slice() else { panic!("one service") };
    assert_eq!((service.from.as_str(), service.to.as_str()), ("delay@v1", "delay@v1"));

    let longer = plan(&keeping(Some("3h"), "5d"), &keeping(Some("3h"), "6d"));
    assert!(longer.changed_answers.is_empty() && longer.shorter_retentions.is_empty());

    // An earlier version of the service still returns all rows.
    let mut for_ever = base();
    for_ever["views"][0]["ttl"] = json!(null);
    let delayed = plan(&for_ever, &keeping(Some("3h"), "6d"));
    assert!(delayed.shorter_retentions.is_empty());
    let view = delayed.changes.iter().find(|change| change.what == "view").expect("is named");
    let reason = "rows are kept for ever while service delay@v1 reads weather@v1";
    assert!(view.breaks.iter().any(|line| line.starts_with(reason)), "{:?}", view.breaks);
}
