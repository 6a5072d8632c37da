//! Directories, partitions, standard input and options about files, on every route (`docs/files.md`).

use std::fs;

use lineate_harness::Server;
use lineate_types::Hash;
use serde_json::{Value, json};

use crate::program::{Place, Run, run_in, serve};

const SHOP: &str = "\
project: p
entities: [{name: city, keys: [{name: city, type: string}]}]
views:
  - name: sales
    entity: city
    event_time: at
    from: {at: When}
    features: [{name: x, type: float64, from: Amount}, {name: note, type: string}]
services: [{name: m, features: [sales.x]}]
";
/// The same in each partition.
const PART: &str = "When,Amount,note\n2024-01-01T00:00:00Z,1.5,a\n";
/// Its date is ambiguous, and has no zone.
const GERMAN: &str = "city;When;Amount;note\nUlm;03.04.2024 12:00;1.234,5;-\n";
const GERMAN_OPTIONS: &str = "--date-order dmy --time-zone Europe/Berlin --null-text -";

struct Shop {
    place: Place,
    server: Server,
}

impl Shop {
    fn new() -> Self {
        let place = Place::new();
        let shop = Self { server: serve(place.path()), place };
        shop.run("apply -", SHOP).json();
        shop
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.place.path().join(name).parent().expect("a directory")).expect("creates");
        self.place.write(name, text);
    }

    fn run(&self, line: &str, input: &str) -> Run {
        let target = ["--addr", &self.server.address, "--format", "json"];
        run_in(self.place.path(), &line.split(' ').chain(target).collect::<Vec<_>>(), input)
    }

    fn json(&self, line: &str) -> Value {
        self.run(line, "").json()
    }

    /// Runs a command that writes rows, and returns some of their columns.
    fn rows(&self, line: &str, columns: &[&str]) -> Vec<Value> {
        self.json(&format!("{line} --output out.ndjson --force"));
        let rows = self.place.read("out.ndjson");
        let rows = rows.lines().map(|row| serde_json::from_str::<Value>(row).expect("JSON"));
        rows.map(|row| columns.iter().map(|column| row[column].clone()).collect()).collect()
    }

    fn rows_of(&self, city: &str) -> Vec<Value> {
        let mut rows = self.rows("export sales", &["city", "at", "x", "note"]);
        rows.retain(|row| row[0] == city);
        rows
    }
}

fn each(list: &Value, field: &str) -> Value {
    list.as_array().expect("a list").iter().map(|item| item[field].clone()).collect()
}

#[test]
fn equal_bytes_in_other_partitions_are_other_files() {
    let shop = Shop::new();
    for file in ["t/city=Bonn/p.csv", "t/city=Kiel/p.csv", "t/city=Kiel/twice.csv", "t/_SUCCESS"] {
        shop.write(file, PART);
    }
    let hash = Hash::of(PART.as_bytes()).to_string();
    let first = shop.json("ingest sales t");
    assert_eq!(each(&first["sources"], "skipped"), json!([false, false, true]));
    assert_eq!(each(&first["sources"], "hash"), json!([hash, hash, hash]));
    let traced = shop.json("trace --file t/city=Bonn/p.csv");
    assert_eq!(each(&traced["nodes"], "file")[0], hash);

    shop.write("t/city=Jena/p.csv", PART);
    let planned = shop.json("ingest sales t/**/p.csv --plan");
    assert_eq!((&planned["views"][0]["rows"], &planned["views"][0]["skipped_files"]), (&json!(1), &json!(2)));
    assert_eq!(each(&shop.json("ingest sales t/*/p.csv")["sources"], "skipped"), json!([true, false, true]));
    assert_eq!(shop.json("ingest sales t")["already_loaded"], true);
    assert_eq!(shop.json("ingest sales t --replace load:l2 --yes")["rows"], 1);
    shop.json("withdraw load:l1 --yes");
    assert_eq!(shop.json("ingest sales t")["rows"], 2);
    assert_eq!(shop.rows_of("Kiel"), [json!(["Kiel", "2024-01-01T00:00:00.000000Z", 1.5, "a"])]);

    shop.write("u/city=Gera/p.json", r#"{"When": "2024-01-01T00:00:00Z", "Amount": 2, "note": null}"#);
    assert_eq!(shop.json("push sales u/city=Gera/p.json")["rows"], 1);
    assert_eq!(shop.rows_of("Gera")[0][2], 2.0);
    assert_eq!(shop.json("verify")["verified"], true);
}

#[test]
fn options_mean_the_same_on_every_route_and_are_recorded() {
    let shop = Shop::new();
    let of = |city: &str| [json!([city, "2024-04-03T10:00:00.000000Z", 1234.5, null])];
    shop.write("de.csv", GERMAN);
    assert!(shop.run("ingest sales de.csv --time-zone UTC", "").error().1.contains("--date-order"));
    assert_eq!(shop.run("ingest sales de.csv --time-zone Mars", "").code, Some(2));
    shop.run(&format!("ingest sales - {GERMAN_OPTIONS}"), GERMAN).json();
    assert_eq!(shop.rows_of("Ulm"), of("Ulm"));
    let source = &shop.json("show load:l1")["related"][0]["fields"];
    assert_eq!((&source["path"]["text"], &source["format"]), (&json!("standard input"), &json!("csv")));
    assert_eq!(source["read_as"]["separator"], ";");
    let traced = each(&shop.json("trace load:l1")["nodes"], "read_as");
    assert!(traced.as_array().expect("a list").contains(&source["read_as"]), "{traced}");

    let pushed = shop.run(&format!("push sales {GERMAN_OPTIONS}"), &GERMAN.replace("Ulm", "Hof")).json();
    assert_eq!(shop.rows_of("Hof"), of("Hof"));
    assert_ne!(pushed["notices"], json!([]));
    let line = r#"{"city": "Aue", "When": "03.04.2024 12:00", "Amount": 1234.5}"#;
    assert!(shop.run(&format!("push sales {GERMAN_OPTIONS}"), line).error().1.contains("--allow-absent"));
    shop.run(&format!("push sales {GERMAN_OPTIONS} --allow-absent"), line).json();
    assert_eq!(shop.rows_of("Aue"), of("Aue"));
    let both = format!("[{}, {line}]", line.replace('}', r#", "note": "a"}"#));
    assert!(shop.run(&format!("push sales {GERMAN_OPTIONS}"), &both).error().1.contains("--allow-absent"));

    let files = "files: {nulls: ['-', -999], date_order: mdy, time_zone: Europe/Berlin}\n    from: {at";
    let defined = SHOP.replace("from: {at", files);
    for (right, wrong) in [("Europe/Berlin", "Mars"), ("-999", "NULL"), ("mdy", "ymd")] {
        let (kind, message) = shop.run("apply -", &defined.replace(right, wrong)).error();
        assert!(
            kind == "invalid" && message.contains("view `sales`: files: ") && message.contains(wrong),
            "{message}"
        );
    }
    let plan = shop.run("apply - --yes", &defined).json().to_string();
    assert!(plan.contains(r#"files: none -> {nulls: [\"-\", \"-999\"], date_order: mdy"#), "{plan}");
    let view = shop.json("show view:sales");
    assert_eq!(
        view["files"],
        json!({"nulls": ["-", "-999"], "date_order": "mdy", "time_zone": "Europe/Berlin"})
    );
    assert_eq!(view["shares_history"], true);
    shop.run("apply - --yes", &defined.replace("from: {at", "naive_times: utc\n    from: {at")).json();
    shop.write("local.csv", "city,event_timestamp\nUlm,2024-04-03 11:00:00\n");
    assert!(shop.run("dataset create d --service m --spine local.csv", "").error().1.contains("--time-zone"));
    shop.write("de.csv", &GERMAN.replace("Ulm", "Erl"));
    shop.json("ingest sales de.csv --date-order dmy");
    assert_eq!(shop.rows_of("Erl"), of("Erl"));
    shop.write("values.csv", "city;When;note\nErl;04.03.2024 12:00;filled\n");
    assert_eq!(shop.json("fill sales --values values.csv")["rows"], 1);

    let inferred =
        run_in(shop.place.path(), &["infer", "-", "--key", "city", "--date-order", "dmy"], GERMAN).text();
    assert!(
        inferred.lines().any(|line| line.starts_with("    files: {") && line.contains("date_order: dmy")),
        "{inferred}"
    );
}

#[test]
fn labels_in_several_files_are_traced_and_erased() {
    let shop = Shop::new();
    shop.write("t/city=Bonn/p.csv", PART);
    shop.json("ingest sales t");
    shop.write("labels/city=Bonn/p.csv", "event_timestamp;y\n02.01.2024 00:00;1\n03.01.2024 00:00;2\n");
    shop.write("labels/city=Kiel/p.csv", "event_timestamp;y\n02.01.2024 00:00;3\n");
    let create = "dataset create d --service m --date-order dmy --time-zone UTC --spine";
    let expected = [json!(["Bonn", 1, 1.5]), json!(["Bonn", 2, 1.5]), json!(["Kiel", 3, null])];
    for files in ["labels", "labels/city=Bonn/p.csv labels/city=Kiel/p.csv"] {
        assert_eq!(shop.rows(&format!("{create} {files}"), &["city", "y", "sales__x"]), expected);
    }
    assert_eq!(
        shop.run(&format!("{create} labels --output labels/city=Kiel/p.csv --force"), "").code,
        Some(2)
    );
    assert!(shop.run(&format!("{create} labels labels/city=Kiel"), "").error().1.contains("named twice"));
    let second = shop.json("show dataset:d@v1")["fields"]["spine"]["further_sources"][0]["id"].clone();
    let second = format!("show {}", second.as_str().expect("an id"));
    let source = &shop.json(&second)["fields"];
    assert_eq!((&source["path"]["text"], &source["rows"]), (&json!("labels/city=Kiel/p.csv"), &json!(1)));
    assert_eq!(source["read_as"]["separator"], ";");
    let traced = each(&shop.json("trace --file labels/city=Kiel/p.csv")["nodes"], "title");
    assert!(traced.to_string().contains("dataset:p/d@v1"), "{traced}");
    assert_eq!(shop.json("dataset verify d")["verified"], true);
    let entities = shop.rows("get m --entities labels/*/p.csv --date-order dmy", &["city", "sales__x"]);
    assert_eq!(entities, [json!(["Bonn", 1.5]), json!(["Bonn", 1.5]), json!(["Kiel", null])]);

    shop.json("erase --entity city=Kiel --order request --yes");
    assert_eq!(shop.json(&second)["fields"]["hashes"]["state"], "erased");
    assert_eq!(shop.run("trace --file labels/city=Kiel/p.csv", "").error().0, "not_found");
    assert_eq!(shop.json(&second)["fields"]["path"]["state"], "erased");
    assert!(shop.json("trace dataset:d@v1").to_string().contains("t/city=Bonn/p.csv"));
    shop.json("erase --entity city=Bonn --order request --yes");
    assert!(!shop.json("trace dataset:d@v1").to_string().contains("Bonn"));
    assert_eq!(shop.json("ingest sales t")["already_loaded"], true);
    assert_eq!(shop.json("verify")["verified"], true);
}
