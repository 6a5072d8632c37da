//! What is defined, as it is shown.

use std::collections::BTreeSet;

use lineate_client::v1::{
    AcceptedLeak, Annotations, CatalogListing, Column, Definition, Entity, Service, View,
    definition::Definition as Kind,
    service::Feature,
    view::{Aggregate, Identity, Source},
};
use lineate_types::DurationUs;
use serde_json::{Map, Value, json};

use crate::{
    command::reading::files_document,
    output::{
        Page, Report, number,
        table::{Side, Table},
    },
};

impl Report for CatalogListing {
    fn text(&self, page: &mut Page) {
        let mut table = Table::new([
            ("DEFINITION", Side::Left),
            ("KEYS", Side::Left),
            ("FEATURES", Side::Right),
            ("OWNER", Side::Left),
        ]);
        for definition in self.definitions.iter().filter_map(|one| one.definition.as_ref()) {
            let keys =
                |keys: &[Column]| keys.iter().map(|key| key.name.as_str()).collect::<Vec<_>>().join(", ");
            let owner = |beside: &Option<Annotations>| {
                beside.as_ref().and_then(|beside| beside.owner.clone()).unwrap_or_default()
            };
            match definition {
                Kind::Entity(entity) => {
                    table.row([title(definition), keys(&entity.keys), String::new(), String::new()]);
                }
                Kind::View(view) => table.row([
                    title(definition),
                    keys(&view.keys),
                    number::count(view.features.len() as u64),
                    owner(&view.annotations),
                ]),
                Kind::Service(service) => table.row([
                    title(definition),
                    keys(&service.keys),
                    number::count(service.features.len() as u64),
                    owner(&service.annotations),
                ]),
            }
        }
        match self.definitions.is_empty() {
            true => page.line("there are no definitions yet; add some with `lineate apply FILE`"),
            false => page.table(&table),
        }
        let projects: BTreeSet<&str> = self.definitions.iter().filter_map(project).collect();
        if projects.len() > 1 {
            page.note(&format!("names without a project mean {}", self.default_project));
        }
    }

    fn json(&self) -> Value {
        json!({
            "definitions": self.definitions.iter().map(Report::json).collect::<Vec<_>>(),
            "default_project": number::text_or_null(&self.default_project),
        })
    }
}

impl Report for Definition {
    fn text(&self, page: &mut Page) {
        let Some(definition) = &self.definition else { return };
        page.title(&title(definition), "");
        match definition {
            Kind::Entity(entity) => page.facts([("keys", columns(&entity.keys))]),
            Kind::View(view) => show_view(page, view),
            Kind::Service(service) => show_service(page, service),
        }
    }

    fn json(&self) -> Value {
        match &self.definition {
            None => Value::Null,
            Some(Kind::Entity(entity)) => entity_document(entity),
            Some(Kind::View(view)) => view_document(view),
            Some(Kind::Service(service)) => service_document(service),
        }
    }
}

fn project(definition: &Definition) -> Option<&str> {
    definition.definition.as_ref().map(|definition| match definition {
        Kind::Entity(entity) => entity.project.as_str(),
        Kind::View(view) => view.project.as_str(),
        Kind::Service(service) => service.project.as_str(),
    })
}

fn title(definition: &Kind) -> String {
    match definition {
        Kind::Entity(entity) => format!("entity:{}/{}", entity.project, entity.name),
        Kind::View(view) => format!("view:{}/{}@v{}", view.project, view.name, view.version),
        Kind::Service(service) => {
            let retired = if service.retired { " (retired)" } else { "" };
            format!("service:{}/{}@v{}{retired}", service.project, service.name, service.version)
        }
    }
}

fn show_view(page: &mut Page, view: &View) {
    let history = if view.shares_history { "shared with an earlier version" } else { "" };
    let sources: Vec<String> =
        view.sources.iter().map(|(column, source)| format!("{column} from `{source}`")).collect();
    let removed = view.removed_before_us.map(|before| format!("rows from before {}", number::time(before)));
    let no_ttl = if view.aggregates.is_empty() { "no limit" } else { "" };
    let never = || format!("no time yet; run `lineate refresh {}`", view.name);
    let refreshed = view.refreshed_at_us.map_or_else(never, number::time);
    let files = lineate_proto::file_options(view.file_options.clone()).ok();
    let facts = [
        ("entity", view.entity.clone()),
        ("keys", columns(&view.keys)),
        ("event time", view.event_time.clone()),
        ("created time", view.created_time.clone().unwrap_or_default()),
        ("past", view.past.clone().unwrap_or_default()),
        ("identity", view.identity.as_ref().map(identity).unwrap_or_default()),
        ("unique ids", if view.unique_ids { "once for each key" } else { "" }.to_owned()),
        ("source", view.source.as_ref().map(source).unwrap_or_default()),
        ("events", view.events.clone()),
        ("query", view.sql.iter().flat_map(|sql| sql.lines()).map(str::trim).collect::<Vec<_>>().join(" ")),
        ("refresh", schedule(view).unwrap_or_default()),
        ("refreshed for", view.sql.as_ref().map(|_| refreshed).unwrap_or_default()),
        ("refresh failed", view.refresh_error.clone().unwrap_or_default()),
        ("time to live", view.ttl_us.map_or_else(|| no_ttl.to_owned(), duration)),
        ("retention", view.retention_us.map(duration).unwrap_or_default()),
        ("removed", removed.unwrap_or_default()),
        ("fresh", view.fresh_us.map(duration).unwrap_or_default()),
        ("mode", view.default_mode.clone()),
        ("history", history.to_owned()),
        ("names in data", sources.join(", ")),
        (
            "files",
            files
                .filter(|options| !options.is_empty())
                .map(|options| options.to_string())
                .unwrap_or_default(),
        ),
    ];
    page.facts(
        facts
            .into_iter()
            .chain(accepted(&view.accept))
            .chain(beside(view.annotations.as_ref(), &view.record)),
    );
    warn(page, view.revision_warning.as_deref());
    page.gap();
    let said = view.annotations.as_ref();
    let mut table = match view.aggregates.is_empty() {
        true => described_table(&["FEATURE", "TYPE", "DESCRIPTION"], said),
        false => described_table(&["FEATURE", "TYPE", "AGGREGATE", "DESCRIPTION"], said),
    };
    for (position, feature) in view.features.iter().enumerate() {
        let aggregate = view.aggregates.get(position).map(|aggregate| aggregate.summary.as_str());
        let cells = [feature.name.as_str(), feature.r#type.as_str()].into_iter().chain(aggregate);
        table.row(cells.chain([description(said, &feature.name)]));
    }
    page.table(&table);
    if !view.rules.is_empty() {
        page.gap();
        let rules = view.rules.iter();
        page.facts(
            rules.map(|rule| {
                (format!("rule {}", rule.name), format!("{}, else {}", rule.check, rule.otherwise))
            }),
        );
    }
}

fn warn(page: &mut Page, warning: Option<&str>) {
    if let Some(warning) = warning {
        page.gap();
        page.line(&format!("warning: {warning}"));
    }
}

fn schedule(view: &View) -> Option<String> {
    let since = view.refresh_since_us.map(|since| format!(" since {}", number::time(since)));
    let until = view.refresh_until_us.map(|until| format!(" until {}", number::time(until)));
    Some(format!(
        "every {}{}{}",
        duration(view.refresh_every_us?),
        since.unwrap_or_default(),
        until.unwrap_or_default()
    ))
}

fn source(source: &Source) -> String {
    let settings = [
        Some(source.origin.clone()),
        source.format.clone(),
        source.every_us.map(|every| format!("every {}", duration(every))),
        source.settle_us.map(|settle| format!("settle {}", duration(settle))),
        source.since_us.map(|since| format!("since {}", number::time(since))),
        (source.known == "source").then(|| "known at its own times".to_owned()),
        source.changes.as_ref().map(|changes| format!("changes {changes}")),
        source.compare_us.map(|period| format!("compared every {}", duration(period))),
        source.where_json.as_ref().map(|conditions| format!("where {conditions}")),
        source.deleted_json.as_ref().map(|conditions| format!("deleted if {conditions}")),
        source.max_drift.map(|limit| format!("max drift {limit}")),
    ];
    settings.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn identity(identity: &Identity) -> String {
    match identity.is_row {
        true => "row".to_owned(),
        false => format!("[{}]", identity.features.join(", ")),
    }
}

fn show_service(page: &mut Page, service: &Service) {
    let said = service.annotations.as_ref();
    let request = service.request.iter().map(|column| match description(said, &column.name) {
        "" => format!("{} {}", column.name, column.r#type),
        description => format!("{} {} ({description})", column.name, column.r#type),
    });
    let facts = [("keys", columns(&service.keys)), ("requests have", request.collect::<Vec<_>>().join(", "))];
    page.facts(
        facts
            .into_iter()
            .chain(accepted(&service.accept))
            .chain(beside(service.annotations.as_ref(), &service.record)),
    );
    warn(page, service.revision_warning.as_deref());
    page.gap();
    let mut table = described_table(&["COLUMN", "TYPE", "FROM", "BY", "DESCRIPTION"], said);
    let hidden = service.hidden.iter().map(|feature| (feature, " (hidden)"));
    for (feature, mark) in service.features.iter().map(|feature| (feature, "")).chain(hidden) {
        let pool = if feature.pool.is_empty() { String::new() } else { format!(" ({})", feature.pool) };
        table.row([
            format!("{}{mark}", feature.column),
            feature.r#type.clone(),
            match feature.expression.as_str() {
                "" => format!("{}.{}", feature.view, feature.feature),
                expression => expression.to_owned(),
            },
            feature.key_columns.join(", ") + &pool,
            description(said, &feature.column).to_owned(),
        ]);
    }
    page.table(&table);
}

/// A table of columns. The last title is left out if no column has a description.
fn described_table(titles: &[&str], said: Option<&Annotations>) -> Table {
    let has_descriptions = said.is_some_and(|said| !said.columns.is_empty());
    let shown = titles.len() - usize::from(!has_descriptions);
    Table::new(titles.iter().take(shown).map(|title| (*title, Side::Left)))
}

/// The description of a column, or an empty text.
fn description<'a>(said: Option<&'a Annotations>, column: &str) -> &'a str {
    said.and_then(|said| said.columns.get(column)).map_or("", String::as_str)
}

fn beside(beside: Option<&Annotations>, record: &str) -> [(&'static str, String); 4] {
    let Annotations { owner, description, tags, .. } = beside.cloned().unwrap_or_default();
    let mut tags: Vec<String> = tags.iter().map(|(key, value)| format!("{key}={value}")).collect();
    tags.sort_unstable();
    [
        ("owner", owner.unwrap_or_default()),
        ("description", description.unwrap_or_default()),
        ("tags", tags.join("  ")),
        ("record", record.to_owned()),
    ]
}

fn columns(columns: &[Column]) -> String {
    columns.iter().map(|column| format!("{} {}", column.name, column.r#type)).collect::<Vec<_>>().join(", ")
}

fn duration(micros: i64) -> String {
    DurationUs(micros).to_string()
}

fn entity_document(entity: &Entity) -> Value {
    json!({
        "kind": "entity",
        "project": entity.project,
        "name": entity.name,
        "keys": column_documents(&entity.keys),
    })
}

fn view_document(view: &View) -> Value {
    let features = view.features.iter().enumerate().map(|(position, feature)| {
        json!({
            "aggregate": view.aggregates.get(position).map(aggregate_document),
            "name": feature.name,
            "type": feature.r#type,
            "column": feature.stored_column,
            "description": number::text_or_null(description(view.annotations.as_ref(), &feature.name)),
        })
    });
    let mut document = json!({
        "kind": "view",
        "project": view.project,
        "name": view.name,
        "version": view.version,
        "entity": view.entity,
        "keys": column_documents(&view.keys),
        "event_time": view.event_time,
        "created_time": view.created_time,
        "ttl": view.ttl_us.map(duration),
        "retention": view.retention_us.map(duration),
        "removed_before": view.removed_before_us.map(number::time),
        "naive_times_are_utc": view.naive_times_are_utc,
        "default_mode": view.default_mode,
        "shares_history": view.shares_history,
        "features": features.collect::<Vec<_>>(),
        "identity": view.identity.as_ref().map(|identity| match identity.is_row {
            true => json!("row"),
            false => json!(identity.features),
        }),
        "events": number::text_or_null(&view.events),
        "sql": view.sql,
        "refresh": view.refresh_every_us.map(|every| {
            let mut schedule = json!({"every": duration(every), "since": view.refresh_since_us.map(number::time)});
            if let (Some(fields), Some(until)) = (schedule.as_object_mut(), view.refresh_until_us) {
                fields.insert("until".to_owned(), number::time(until).into());
            }
            schedule
        }),
        "refreshed_at": view.refreshed_at_us.map(number::time),
        "refresh_error": view.refresh_error,
        "fresh": view.fresh_us.map(duration),
        "rules": Value::from_iter(
            view.rules.iter().map(|rule| json!({"name": rule.name, "check": rule.check, "else": rule.otherwise}))
        ),
        "names_in_data": view.sources,
        "files": view.file_options.as_ref().map(files_document),
        "record": view.record,
        "revision": view.revision.max(1),
        "revision_warning": view.revision_warning,
    });
    document["past"] = json!(view.past);
    document["unique_ids"] = view.unique_ids.into();
    document["accept"] = accepted_documents(&view.accept);
    document["source"] = view.source.as_ref().map_or(Value::Null, source_document);
    annotated(document, view.annotations.as_ref())
}

/// The source as a definition has it, with the defaults filled in.
fn source_document(source: &Source) -> Value {
    let settings = [
        ("connection", Some(source.connection.clone())),
        ("files", source.files.clone()),
        ("topic", source.topic.clone()),
        ("format", source.format.clone()),
        ("table", source.table.clone()),
        ("cursor", source.cursor.clone()),
        ("delta", source.delta.clone()),
        ("every", source.every_us.map(duration)),
        ("settle", source.settle_us.map(duration)),
        ("since", source.since_us.map(number::time)),
        // Only a view with a created time may state it.
        ("known", Some(source.known.clone()).filter(|known| known != "arrival")),
        ("changes", source.changes.clone()),
        ("compare", source.compare_us.map(duration)),
    ];
    let texts = settings.into_iter().filter_map(|(name, value)| Some((name.to_owned(), json!(value?))));
    let conditions = [("where", &source.where_json), ("deleted", &source.deleted_json)]
        .into_iter()
        .filter_map(|(name, text)| Some((name.to_owned(), serde_json::from_str(text.as_ref()?).ok()?)));
    let max_drift = source.max_drift.map(|limit| ("max_drift".to_owned(), json!(limit)));
    Value::Object(texts.chain(conditions).chain(max_drift).collect())
}

fn aggregate_document(aggregate: &Aggregate) -> Value {
    json!({
        "function": aggregate.function.trim_end_matches("_by"),
        "value": aggregate.value,
        "over": if aggregate.over_all { "all".to_owned() } else { duration(aggregate.window_us) },
        "where": number::text_or_null(&aggregate.filter),
        "for": aggregate.bucket,
        "at": aggregate.at,
        "k": aggregate.k,
        "offset": (aggregate.offset_us != 0).then(|| duration(aggregate.offset_us)),
        "unique": aggregate.unique,
        "half_life": aggregate.half_life_us.map(duration),
        "step": aggregate.step_us.map(duration),
        "nulls": if aggregate.keeps_nulls { "keep" } else { "skip" },
        "by": number::text_or_null(&aggregate.by),
    })
}

fn service_document(service: &Service) -> Value {
    let said = service.annotations.as_ref();
    let feature_document = |feature: &Feature| {
        json!({
            "column": feature.column,
            "type": feature.r#type,
            "view": feature.view,
            "alias": feature.alias,
            "feature": feature.feature,
            "key_columns": feature.key_columns,
            "pool": number::text_or_null(&feature.pool),
            "expression": number::text_or_null(&feature.expression),
            "description": number::text_or_null(description(said, &feature.column)),
        })
    };
    let features: Vec<Value> = service.features.iter().map(feature_document).collect();
    let hidden: Vec<Value> = service.hidden.iter().map(feature_document).collect();
    let request = service.request.iter().map(|column| {
        let description = number::text_or_null(description(said, &column.name));
        json!({"name": column.name, "type": column.r#type, "description": description})
    });
    let document = json!({
        "kind": "service",
        "project": service.project,
        "name": service.name,
        "version": service.version,
        "keys": column_documents(&service.keys),
        "request": request.collect::<Vec<_>>(),
        "hidden": hidden,
        "accept": accepted_documents(&service.accept),
        "features": features,
        "record": service.record,
        "retired": service.retired,
        "revision": service.revision.max(1),
        "revision_warning": service.revision_warning,
    });
    annotated(document, service.annotations.as_ref())
}

/// A fact for each accepted finding.
fn accepted(accept: &[AcceptedLeak]) -> impl Iterator<Item = (&'static str, String)> {
    accept.iter().map(|AcceptedLeak { kind, feature, why }| match feature.as_str() {
        "" => ("accepts", format!("{kind}: {why}")),
        feature => ("accepts", format!("{kind} for {feature}: {why}")),
    })
}

fn accepted_documents(accept: &[AcceptedLeak]) -> Value {
    let document = |one: &AcceptedLeak| json!({"kind": one.kind, "feature": number::text_or_null(&one.feature), "why": one.why});
    accept.iter().map(document).collect()
}

fn annotated(mut document: Value, beside: Option<&Annotations>) -> Value {
    let Annotations { owner, description, tags, .. } = beside.cloned().unwrap_or_default();
    if let Value::Object(fields) = &mut document {
        let tags: Map<String, Value> = tags.into_iter().map(|(key, value)| (key, json!(value))).collect();
        fields.extend([
            ("owner".to_owned(), json!(owner)),
            ("description".to_owned(), json!(description)),
            ("tags".to_owned(), Value::Object(tags)),
        ]);
    }
    document
}

fn column_documents(columns: &[Column]) -> Vec<Value> {
    columns.iter().map(|column| json!({"name": column.name, "type": column.r#type})).collect()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn column(name: &str, data_type: &str) -> Column {
        Column { name: name.into(), r#type: data_type.into(), stored_column: String::new() }
    }

    #[test]
    fn a_view_shows_what_decides_its_answers_and_who_answers_for_it() {
        let annotations = Annotations {
            owner: Some("ops@example.com".into()),
            description: None,
            tags: [("tier".to_owned(), "1".to_owned())].into(),
            columns: [("temp".to_owned(), "in °C".to_owned())].into(),
        };
        let view = View {
            project: "flights".into(),
            name: "weather".into(),
            version: 2,
            entity: "airport".into(),
            keys: vec![column("origin", "string")],
            event_time: "event_timestamp".into(),
            ttl_us: Some(3 * 3_600_000_000),
            default_mode: "event".into(),
            features: vec![column("temp", "float64")],
            annotations: Some(annotations),
            record: "b3:77".into(),
            shares_history: true,
            ..View::default()
        };
        let definition = Definition { definition: Some(Kind::View(view)), column_trace: None };
        let mut page = Page::default();
        definition.text(&mut page);
        expect![[r#"
            view:flights/weather@v2
              entity        airport
              keys          origin string
              event time    event_timestamp
              time to live  3h
              mode          event
              history       shared with an earlier version
              owner         ops@example.com
              tags          tier=1
              record        b3:77

              FEATURE   TYPE      DESCRIPTION
              temp      float64   in °C
        "#]]
        .assert_eq(page.as_str());
        let document = definition.json();
        assert_eq!(document["owner"], "ops@example.com");
        assert_eq!(document["tags"]["tier"], "1");
        assert_eq!((&document["ttl"], &document["description"]), (&json!("3h"), &Value::Null));
    }
}
