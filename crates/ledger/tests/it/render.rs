//! Renders walks and records in all formats.

use std::collections::BTreeMap;

use expect_test::expect;
use lineate_ledger::{
    graph::{At, Direction, WalkOptions, WalkPage},
    record::{Kind, RunState},
    render::{self, RecordContext, RenderContext, RunDetails, Unsealed},
};
use lineate_types::{Hash, limits};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::{arbitrary, graph::Ledger, samples};

fn told() -> Ledger {
    Ledger::with(&samples::story().into_iter().map(|(_, record)| record).collect::<Vec<_>>())
}

fn walk(text: &str, trace: &WalkOptions) -> WalkPage {
    let ledger = told();
    let start = ledger.graph.resolve(&text.parse().expect("a reference"), None, trace.at).expect("there").id;
    ledger.graph.walk(start, trace).expect("there")
}

#[test]
fn a_tree_shows_each_node_once_and_then_refers_to_it() {
    let text = render::tree(&walk("model:delay_model", &WalkOptions::default()), RenderContext::nothing());
    expect![[r#"
        model:flights/delay_model@v2  b3:45717d14f3fb
        └─ run:flights/train@v1  b3:7da0a407b985
           └─ dataset:flights/delays@v3  336,776 rows  b3:07aea0b11364
              ├─ service:flights/delay_model@v1  b3:40ba085a3f67
              │  └─ view:flights/weather@v1  b3:b14e19e77d1c
              ├─ view:flights/weather@v1  b3:b14e19e77d1c  (↑ seen above)
              ├─ load:flights/l17  100 rows  b3:b8dd6bfb8fcc
              │  ├─ view:flights/weather@v1  b3:b14e19e77d1c  (↑ seen above)
              │  └─ source  100 rows  b3:ee647bd32b43
              ├─ seal from 2013-06-01T12:00:00.000001Z  30 rows  b3:dd35a6ace35a
              │  └─ view:flights/weather@v1  b3:b14e19e77d1c  (↑ seen above)
              ├─ run:flights/train@v1  b3:7da0a407b985  (↑ seen above)
              └─ source  100 rows  b3:ee647bd32b43  (claimed)  (↑ seen above)
    "#]]
    .assert_eq(&text);
}

#[test]
fn many_loads_of_a_view_are_one_line_except_for_those_with_a_note() {
    let mut ledger = Ledger::with(&[samples::genesis()]);
    let views = ["weather", "winds"].map(|name| ledger.add(&samples::view(name, 1, None)));
    let service = ledger.add(&samples::service(1, &views));
    let mut load = |number: u64| {
        let source = ledger.add(&samples::source(&format!("{number}.csv")));
        ledger.add(&samples::load(number, views[usize::from(number.is_multiple_of(5))], &[source]))
    };
    let loads: Vec<Hash> = (1..=12).map(&mut load).collect();
    let collections: Vec<Hash> =
        loads.chunks(6).map(|loads| ledger.add(&samples::collection(loads))).collect();
    let dataset = ledger.add(&samples::dataset(1, service, &[], &collections));
    let page = ledger.graph.walk(dataset, &WalkOptions::default()).expect("there");
    let note = |id: Hash| (id == loads[2]).then(|| "(marked)".to_owned());
    let tree = render::folded_tree(&page, RenderContext { note: &note, ..RenderContext::nothing() });
    assert!(tree.is_folded);
    expect![[r#"
        dataset:flights/delays@v1  336,776 rows  b3:96af752f8d13
        ├─ service:flights/delay_model@v1  b3:ffd8767f605a
        │  ├─ view:flights/winds@v1  b3:706cf9d8e2b2
        │  └─ view:flights/weather@v1  b3:b14e19e77d1c
        ├─ 9 loads of flights/weather@v1  900 rows  first l1 on 1970-01-01, last l12 on 1970-01-01
        │  ├─ view:flights/weather@v1  b3:b14e19e77d1c  (↑ seen above)
        │  └─ 9 sources  900 rows  first on 1970-01-01, last on 1970-01-01
        ├─ load:flights/l3  100 rows  b3:d3d424828b86  (marked)
        │  ├─ view:flights/weather@v1  b3:b14e19e77d1c  (↑ seen above)
        │  └─ source  100 rows  b3:356ef6c24df0
        ├─ load:flights/l5  100 rows  b3:e9d47f747c67
        │  ├─ view:flights/winds@v1  b3:706cf9d8e2b2  (↑ seen above)
        │  └─ source  100 rows  b3:2003b154cc4f
        └─ load:flights/l10  100 rows  b3:f9ef20d7d3e4
           ├─ view:flights/winds@v1  b3:706cf9d8e2b2  (↑ seen above)
           └─ source  100 rows  b3:f15018d3baaa
    "#]]
    .assert_eq(&tree.text);
}

#[test]
fn a_tree_that_starts_at_an_event_shows_it() {
    let walk = walk("b3:d071c717c513", &WalkOptions { depth: Some(1), ..WalkOptions::default() });
    expect![[r#"
        run_event completed  b3:d071c717c513
        └─ run:flights/train@v1  b3:7da0a407b985  …
    "#]]
    .assert_eq(&render::tree(&walk, RenderContext::nothing()));
}

#[test]
fn a_tree_down_shows_what_was_made_from_a_node() {
    let trace = WalkOptions { direction: Direction::Down, depth: Some(2), ..WalkOptions::default() };
    expect![[r#"
        view:flights/weather@v1  b3:b14e19e77d1c
        ├─ service:flights/delay_model@v1  b3:40ba085a3f67
        │  └─ dataset:flights/delays@v3  336,776 rows  b3:07aea0b11364
        │     ├─ run:flights/train@v1  b3:7da0a407b985  …
        │     └─ eval:flights/delay_model@v2  b3:52a56776b82e
        ├─ load:flights/l17  100 rows  b3:b8dd6bfb8fcc
        │  ├─ dataset:flights/delays@v3  336,776 rows  b3:07aea0b11364  (↑ seen above)
        │  └─ collection of 2 members  b3:abc9e61a4692
        ├─ seal from 2013-06-01T12:00:00.000001Z  30 rows  b3:dd35a6ace35a
        │  ├─ dataset:flights/delays@v3  336,776 rows  b3:07aea0b11364  (↑ seen above)
        │  └─ collection of 2 members  b3:abc9e61a4692  (↑ seen above)
        ├─ dataset:flights/delays@v3  336,776 rows  b3:07aea0b11364  (↑ seen above)
        ├─ assertion owner  b3:cdde218697cb
        └─ erasure of 2 texts  b3:2352020fd78b
    "#]]
    .assert_eq(&render::tree(&walk("view:weather", &trace), RenderContext::nothing()));
}

#[test]
fn sealed_text_is_shown_with_control_characters_escaped() {
    let path = samples::source("s3://bucket/weather.parquet").id();
    let note = move |id: Hash| (id == path).then(|| "s3://bucket/\u{1b}[2Jx\n\u{202e}y".to_owned());
    let text = render::tree(
        &walk("load:l17", &WalkOptions::default()),
        RenderContext { note: &note, ..RenderContext::nothing() },
    );
    expect![[r#"
        load:flights/l17  100 rows  b3:b8dd6bfb8fcc
        ├─ view:flights/weather@v1  b3:b14e19e77d1c
        └─ source  100 rows  b3:ee647bd32b43  s3://bucket/\u{1b}[2Jx\u{a}\u{202e}y
    "#]]
    .assert_eq(&text);
}

#[test]
fn every_format_shows_rows_without_a_record() {
    let trace = WalkOptions { direction: Direction::Down, depth: Some(0), ..WalkOptions::default() };
    let page = walk("view:weather", &trace);
    let since = "2024-05-01T00:00:00Z".parse().expect("a time");
    let rows = Unsealed { rows: 1_234, at_most: false, since };
    let unsealed = BTreeMap::from([(page.start, rows)]);
    let context = RenderContext { unsealed: &unsealed, ..RenderContext::nothing() };
    expect![[r#"
        view:flights/weather@v1  b3:b14e19e77d1c  …
        └─ unsealed  1,234 rows since 2024-05-01T00:00:00.000000Z, not recorded yet
    "#]]
    .assert_eq(&render::tree(&page, context));
    let expected = serde_json::json!(
        {"rows": 1_234, "at_most": false, "since": "2024-05-01T00:00:00.000000Z"}
    );
    assert_eq!(render::json(&page, context)["nodes"][0]["unsealed"], expected);
    assert!(render::dot(&page, context).contains("unsealed  1,234 rows"));
    let start = format!("lineate:b3-{}", page.start.to_hex());
    assert_eq!(render::prov_json(&page, context)["entity"][&start]["lineate:unsealedRows"], 1_234);
    let one = Unsealed { rows: 1, at_most: true, since };
    expect!["unsealed  at most 1 row since 2024-05-01T00:00:00.000000Z, not recorded yet"]
        .assert_eq(&one.to_string());
}

#[test]
fn every_format_says_if_more_pages_follow() {
    let page = walk("model:delay_model", &WalkOptions { limit: 2, ..WalkOptions::default() });
    let nothing = RenderContext::nothing();
    expect![[r#"
        model:flights/delay_model@v2  b3:45717d14f3fb
        └─ run_event completed  b3:d071c717c513
        … not complete: 2 nodes on this page, more follow
    "#]]
    .assert_eq(&render::tree(&page, nothing));
    assert!(render::dot(&page, nothing).contains("not complete"));
    let json = render::json(&page, nothing);
    assert_eq!(json["complete"], false);
    assert!(json["cursor"].is_string());
    let prov = render::prov_json(&page, nothing);
    let start = format!("lineate:b3-{}", page.start.to_hex());
    assert_eq!(prov["entity"][&start]["lineate:complete"], false);
}

#[test]
fn every_page_of_a_walk_shows_all_its_nodes() {
    let ledger = told();
    let trace = WalkOptions { limit: 3, ..WalkOptions::default() };
    let start =
        ledger.graph.resolve(&"model:delay_model".parse().expect("ok"), None, trace.at).expect("there");
    let mut page = ledger.graph.walk(start.id, &trace).expect("there");
    loop {
        let text = render::tree(&page, RenderContext::nothing());
        // The events of a run are drawn as the run.
        for found in page.nodes.iter().filter(|found| found.node.kind != Some(Kind::RunEvent)) {
            assert!(text.contains(&found.node.id.short()), "{text}");
        }
        let Some(cursor) = &page.cursor else { break };
        page = ledger.graph.resume(cursor, 3).expect("there");
    }
}

#[test]
fn nodes_below_the_maximum_depth_of_a_tree_are_counted() {
    let mut ledger = Ledger::default();
    let mut last = ledger.add(&samples::run(0, &[]));
    for number in 1..100 {
        last = ledger.add(&samples::run(number, &[last]));
    }
    let walk = ledger.graph.walk(last, &WalkOptions::default()).expect("there");
    let text = render::tree(&walk, RenderContext::nothing());
    assert_eq!(text.lines().count(), limits::TRACE_TREE_DEPTH + 2);
    assert!(text.ends_with("└─ … and 35 deeper, see the JSON form\n"), "{text}");
}

#[test]
fn json_contains_all_information() {
    let page = walk("load:l17", &WalkOptions { agents: true, ..WalkOptions::default() });
    let text = serde_json::to_string_pretty(&render::json(&page, RenderContext::nothing())).expect("JSON");
    expect![[r#"
        {
          "start": "b3:b8dd6bfb8fccc597465396444dbfecbb3d72498f664b9f3a9d93475db3753aa0",
          "direction": "up",
          "size": 17,
          "root": null,
          "complete": true,
          "depth_limited": false,
          "cursor": null,
          "nodes": [
            {
              "id": "b3:b8dd6bfb8fccc597465396444dbfecbb3d72498f664b9f3a9d93475db3753aa0",
              "kind": "load",
              "title": "load:flights/l17",
              "seq": 4,
              "commit_time": "1970-01-01T00:00:00.001004Z",
              "project": "flights",
              "name": "l17",
              "rows": 100,
              "depth": 0,
              "depth_limited": false
            },
            {
              "id": "b3:b14e19e77d1ce54a8bb3e0e15c1fe965f4016caf0821cb1cf840d882af35e716",
              "kind": "view",
              "title": "view:flights/weather@v1",
              "seq": 2,
              "commit_time": "1970-01-01T00:00:00.001002Z",
              "project": "flights",
              "name": "weather",
              "version": 1,
              "depth": 1,
              "depth_limited": false
            },
            {
              "id": "b3:ee647bd32b43e8346a79be2c4e4f4e65055eac35f1d1eba38d3a96dfe3830575",
              "kind": "source",
              "title": "source",
              "seq": 1,
              "commit_time": "1970-01-01T00:00:00.001001Z",
              "project": "flights",
              "rows": 100,
              "depth": 1,
              "depth_limited": false
            },
            {
              "id": "b3:0758a4e1b1de075181b6a9e9756995827a6d8982435b723a892b1a4002f4d49e",
              "kind": "agent",
              "title": "agent",
              "seq": 4,
              "commit_time": "1970-01-01T00:00:00.001004Z",
              "depth": 1,
              "depth_limited": false
            }
          ],
          "edges": [
            {
              "from": "b3:b8dd6bfb8fccc597465396444dbfecbb3d72498f664b9f3a9d93475db3753aa0",
              "role": "specialization_of",
              "to": "b3:b14e19e77d1ce54a8bb3e0e15c1fe965f4016caf0821cb1cf840d882af35e716"
            },
            {
              "from": "b3:b8dd6bfb8fccc597465396444dbfecbb3d72498f664b9f3a9d93475db3753aa0",
              "role": "was_derived_from",
              "to": "b3:ee647bd32b43e8346a79be2c4e4f4e65055eac35f1d1eba38d3a96dfe3830575"
            },
            {
              "from": "b3:b8dd6bfb8fccc597465396444dbfecbb3d72498f664b9f3a9d93475db3753aa0",
              "role": "was_attributed_to",
              "to": "b3:0758a4e1b1de075181b6a9e9756995827a6d8982435b723a892b1a4002f4d49e"
            }
          ]
        }"#]]
    .assert_eq(&text);
}

#[test]
fn dot_escapes_all_text() {
    let page = walk("load:l17", &WalkOptions::default());
    let path = samples::source("s3://bucket/weather.parquet").id();
    let note = move |id: Hash| (id == path).then(|| r#"C:\new "files""#.to_owned());
    expect![[r#"
        digraph lineage {
          rankdir=LR;
          node [shape=box];
          "b3:b8dd6bfb8fccc597465396444dbfecbb3d72498f664b9f3a9d93475db3753aa0" [label="load:flights/l17\n100 rows\nb3:b8dd6bfb8fcc", shape=ellipse];
          "b3:b14e19e77d1ce54a8bb3e0e15c1fe965f4016caf0821cb1cf840d882af35e716" [label="view:flights/weather@v1\nb3:b14e19e77d1c", shape=ellipse];
          "b3:ee647bd32b43e8346a79be2c4e4f4e65055eac35f1d1eba38d3a96dfe3830575" [label="source\n100 rows\nC:\\new \"files\"\nb3:ee647bd32b43", shape=ellipse];
          "b3:b8dd6bfb8fccc597465396444dbfecbb3d72498f664b9f3a9d93475db3753aa0" -> "b3:b14e19e77d1ce54a8bb3e0e15c1fe965f4016caf0821cb1cf840d882af35e716" [label="specialization_of"];
          "b3:b8dd6bfb8fccc597465396444dbfecbb3d72498f664b9f3a9d93475db3753aa0" -> "b3:ee647bd32b43e8346a79be2c4e4f4e65055eac35f1d1eba38d3a96dfe3830575" [label="was_derived_from"];
        }
    "#]].assert_eq(&render::dot(&page, RenderContext { note: &note, ..RenderContext::nothing() }));
}

#[test]
fn prov_json_uses_the_relations_of_prov() {
    let page = walk("deployment:production", &WalkOptions { agents: true, ..WalkOptions::default() });
    let prov = render::prov_json(&page, RenderContext::nothing());
    let sections: Vec<String> = prov
        .as_object()
        .expect("an object")
        .iter()
        .map(|(section, members)| {
            format!("{section} {}", members.as_object().map_or(0, |members| members.len()))
        })
        .collect();
    expect![[r#"
        prefix 1
        activity 3
        entity 7
        agent 2
        used 2
        wasAssociatedWith 3
        wasGeneratedBy 2
        wasAttributedTo 5
        wasInfluencedBy 3
        wasDerivedFrom 4
        hadMember 1
        specializationOf 2"#]]
    .assert_eq(&sections.join("\n"));
}

/// Resolves everything to its id or commitment.
const BY_ID: RecordContext<'static> =
    RecordContext { text: &|sealed| sealed.to_string().into(), node: &|id| id.to_string().into() };

#[test]
fn a_record_is_shown_with_all_its_fields() {
    let story = samples::story();
    let (_, seal) = story.iter().find(|(_, record)| record.kind() == Kind::Seal).expect("there");
    expect![[r#"
        {
          "project": "flights",
          "view": "b3:b14e19e77d1ce54a8bb3e0e15c1fe965f4016caf0821cb1cf840d882af35e716",
          "earlier_views": [],
          "rows": 30,
          "first_commit": "2013-06-01T12:00:00.000001Z",
          "last_commit": "2013-06-01T12:00:00.000009Z",
          "hashes": "b3:3eabc97cdc0e3349b38b3b2128effeda7a6f7818d7ada557f836eabb147ae2ab",
          "agents": [
            {
              "agent": "b3:0758a4e1b1de075181b6a9e9756995827a6d8982435b723a892b1a4002f4d49e",
              "rows": 10
            },
            {
              "agent": "b3:d173a903430c36284bdd84918442572c2384907c2020001f98e15c7db5ca1884",
              "rows": 20
            }
          ]
        }"#]]
    .assert_eq(&serde_json::to_string_pretty(&render::record(seal, BY_ID)).expect("JSON"));
}

proptest! {
    #[test]
    fn all_ids_and_commitments_of_a_record_are_shown(record in arbitrary::record()) {
        let shown = serde_json::to_string(&render::record(&record, BY_ID)).expect("JSON");
        for edge in record.edges() {
            prop_assert!(shown.contains(&edge.target.to_string()), "{edge:?}: {shown}");
        }
        for sealed in record.commitments() {
            prop_assert!(shown.contains(&sealed.to_string()), "{sealed}: {shown}");
        }
    }
}

#[test]
fn openlineage_has_a_run_for_everything_that_was_made() {
    let page = walk("model:delay_model", &WalkOptions::default());
    let path = samples::source("s3://bucket/weather.parquet").id();
    let note = move |id: Hash| (id == path).then(|| "s3://bucket/weather.parquet".to_owned());
    let context = RenderContext { note: &note, ..RenderContext::nothing() };
    let run = told().graph.resolve(&"run:train".parse().expect("ok"), None, At::Newest).expect("there").id;
    let details = RunDetails { uuid: [0x11; 16], job: samples::name("train"), state: RunState::Running };
    let events = render::openlineage(&page, context, &|id| (id == run).then(|| details.clone()));
    let events = events.as_array().expect("a list");
    let names = |event: &Value, side: &str| -> Vec<String> {
        let data = event[side].as_array().expect("data").iter();
        data.map(|data| format!("{} {}", data["namespace"], data["name"]).replace('"', "")).collect()
    };
    let event = |job: &str| events.iter().find(|event| event["job"]["name"] == job).expect("there");
    let (load, training) = (event("load:flights/l17"), event("train"));
    assert_eq!(names(load, "inputs"), ["s3://bucket weather.parquet"]);
    assert_eq!(names(load, "outputs"), ["lineate load:flights/l17"]);
    assert!(load["run"]["runId"].as_str().is_some_and(|uuid| uuid.get(14..15) == Some("8")));
    assert!(names(training, "inputs").contains(&"lineate dataset:flights/delays".to_owned()));
    assert!(names(training, "outputs").contains(&"lineate model:flights/delay_model".to_owned()));
    assert_eq!(training["run"]["runId"], "11111111-1111-1111-1111-111111111111");
    assert_eq!(training["eventType"], "RUNNING");
    assert_eq!(training["run"]["facets"]["lineate_trace"]["complete"], true);

    let alone = walk("view:weather", &WalkOptions { depth: Some(0), ..WalkOptions::default() });
    let events = render::openlineage(&alone, RenderContext::nothing(), &|_| None);
    assert_eq!(events[0]["dataset"]["name"], "view:flights/weather", "there is always one: {events}");
    assert_eq!(events[0]["dataset"]["facets"]["lineate_trace"]["depth_limited"], false);
}

#[test]
fn a_bill_of_materials_names_the_training_sets_of_a_model() {
    let page = walk("model:delay_model", &WalkOptions::default());
    let bom = render::cyclonedx(&page, RenderContext::nothing());
    let components = bom["components"].as_array().expect("components");
    let find = |name: &str| components.iter().find(|component| component["name"] == name).expect("there");
    let model = &bom["metadata"]["component"];
    assert_eq!((&model["type"], &model["version"]), (&json!("machine-learning-model"), &json!("2")));
    let dataset = &find("delays")["bom-ref"];
    assert_eq!(model["modelCard"]["modelParameters"]["datasets"], json!([{"ref": dataset}]));
    let dependencies = bom["dependencies"].as_array().expect("dependencies");
    let of = |component: &Value| {
        let found = dependencies.iter().find(|dependency| dependency["ref"] == component["bom-ref"]);
        found.expect("there")["dependsOn"].clone()
    };
    let run = find("train");
    assert_eq!(of(model), json!([run["bom-ref"]]));
    assert!(of(run).as_array().expect("inputs").contains(dataset));
}
