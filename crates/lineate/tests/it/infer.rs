//! From a file to features: the definition that `infer` prints is applied as it is, and takes the file.

use expect_test::expect;
use serde_json::{Value, json};

use crate::program::{Place, Run, run_in};

const SALES: &str = "\
Order ID,Customer ID,Created At,Date,Total Amount,Is Gift,ZIP
1001,7,2024-01-01 09:05:00,2024-01-01 09:00:00,12.5,True,02134
1002,8,2024-01-01 10:05:00,2024-01-01 10:00:00,20,False,10001
1003,7,2024-01-02 09:05:00,2024-01-02 09:00:00,,False,02134
1004,8,2024-01-02 10:05:00,2024-01-02 10:00:00,7,True,10001
";

#[test]
fn a_definition_is_found_applied_and_takes_the_file() {
    let place = Place::new();
    place.write("sales.csv", SALES);
    let found = run_in(place.path(), &["infer", "sales.csv"], "");
    assert!(found.stderr.contains("the times in `Date` have no zone"), "{}", found.stderr);
    let found = found.text();
    expect![[r#"
        # Found in 4 rows of sales.csv. Change what is wrong, then:
        #   lineate apply sales.yaml && lineate ingest sales sales.csv
        project: main
        entities:
          - name: customer  # what a row is about; there are 2 in the data
            keys:
              - {name: customer_id, type: int64}
        views:
          - name: sales
            entity: customer
            event_time: date  # when it happened
            created_time: created_at  # when it was known
            ttl: 2d  # how long a row is an answer, counted from the event time; the rows of one customer are usually 1d apart
            naive_times: utc  # times without a zone are UTC; local ones need theirs
            from: {created_at: "Created At", customer_id: "Customer ID", date: "Date"}  # names in the data
            features:
              - {name: order_id, type: int64, from: "Order ID"}
              - {name: total_amount, type: float64, from: "Total Amount"}  # 25 % are null
              - {name: is_gift, type: bool, from: "Is Gift"}
              - {name: zip, type: string, from: "ZIP"}
        services:
          - name: sales_model  # what a model reads
            features: ["sales.*"]
    "#]]
    .assert_eq(&found);
    let document = run_in(place.path(), &["infer", "sales.csv", "--format", "json"], "").text();
    for (store, definition) in [("text", &found), ("json", &document)] {
        let on = |arguments: &[&str], input: &str| {
            run_in(place.path(), &[&["--data-dir", store, "--format", "json"], arguments].concat(), input)
                .json()
        };
        assert_eq!(on(&["apply", "-"], definition)["changes"].as_array().map(Vec::len), Some(3));
        let loaded = on(&["ingest", "sales", "sales.csv"], "");
        assert_eq!((&loaded["rows"], &loaded["notices"]), (&json!(4), &json!([])));
        let entity = ["get", "sales_model", "--entity", "customer_id=7", "--at", "2024-01-01T12:00:00Z"];
        let answer = on(&entity, "").to_string();
        assert!(answer.contains("12.5") && answer.contains("02134"), "{answer}");
    }
}

#[test]
fn what_cannot_be_found_is_asked_for() {
    let place = Place::new();
    place.write("weather.csv", "date,temp\n2024-01-01,1.5\n2024-01-02,2.5\n");
    place.write("iris.csv", "petal,species\n1.5,setosa\n2.5,setosa\n");
    let error = |arguments: &[&str]| {
        let run = run_in(place.path(), &[&["--format", "json", "infer"], arguments].concat(), "");
        assert_eq!(run.code, Some(1));
        run.error().1
    };
    let why = error(&["weather.csv"]);
    assert!(why.contains("--key") && why.contains("pandas"), "{why}");
    let why = error(&["iris.csv"]);
    assert!(why.contains("--time") && why.contains("pandas"), "{why}");
    let why = error(&["iris.csv", "--time", "petals"]);
    assert!(why.contains("did you mean `petal`?"), "{why}");
}

#[test]
fn a_missing_time_and_a_missing_key_are_reported_together() {
    let place = Place::new();
    place.write("floats.csv", "petal,sepal\n1.5,3.5\n2.5,3.5\n");
    place.write("species.csv", "petal,species\n1.5,setosa\n2.5,setosa\n");
    place.write("ids.csv", "petal,plant_id\n1.5,1\n2.5,1\n");
    let about_keys = |arguments: &[&str]| {
        let why = run_in(place.path(), &[&["--format", "json", "infer"], arguments].concat(), "").error().1;
        assert!(why.contains("no column says when its row happened"), "{why}");
        why.split_once("; also, ").map_or(String::new(), |(_, rest)| rest.to_owned())
    };
    let why = about_keys(&["floats.csv"]);
    assert!(why.starts_with("no column says what a row is about") && why.contains("--key"), "{why}");
    let why = about_keys(&["species.csv"]);
    assert!(why.contains("if `species` does not say") && why.contains("--key"), "{why}");
    assert_eq!(about_keys(&["species.csv", "--key", "species"]), "");
    assert_eq!(about_keys(&["ids.csv"]), "");
}

#[test]
fn a_view_without_keys_gets_unsigned_numbers_and_durations() {
    let place = Place::new();
    let row = |day| {
        format!(
            "2024-01-{day},1844674407370955{day}15,PT{day}S,{}\n",
            if day == 10 { "maybe" } else { "true" }
        )
    };
    place.write(
        "a.csv",
        &format!(
            "date,total,took,ok\n{}",
            (10..16).chain(10..15).map(row).collect::<String>().replacen("maybe", "true", 1)
        ),
    );
    let found = run_in(place.path(), &["infer", "a.csv", "--no-key"], "");
    for part in ["{name: total, type: uint64}", "{name: took, type: duration}"] {
        assert!(found.stdout.contains(part) && !found.stdout.contains(" entity:"), "{}", found.stdout);
    }
    assert!(found.stderr.contains("booleans, but `maybe` is not"), "{}", found.stderr);
    let in_store = |words: &[&str], input| {
        run_in(place.path(), &[&["--data-dir", "s", "--format", "json"], words].concat(), input).json()
    };
    in_store(&["init"], "");
    in_store(&["apply", "-"], &found.stdout);
    assert_eq!(in_store(&["ingest", "a", "a.csv"], "")["rows"], 11);
}

#[test]
fn text_and_years_that_should_be_something_else_are_named() {
    let place = Place::new();
    place.write(
        "a.csv",
        "user_id,date,price\n1,2024-01-01,1.5\n2,2024-01-01,free\n1,2024-01-02,2\n2,2024-01-02,3\n",
    );
    let found = run_in(place.path(), &["infer", "a.csv"], "").text();
    assert!(found.contains("- {name: price, type: string}  # text because of \"free\""), "{found}");
    place.write("b.csv", "user_id,year\n1,2001\n2,2002\n");
    let why = run_in(place.path(), &["--format", "json", "infer", "b.csv"], "").error().1;
    assert!(why.contains("`year` is a number") && why.contains("format=\"%Y\""), "{why}");
}

#[test]
fn a_feature_that_is_the_label_is_named() {
    let place = Place::new();
    let rows: String = (0..10).map(|row| format!("{row},2024-01-01T00:00:00Z,{}\n", row % 2)).collect();
    place.write("sales.csv", &format!("user_id,event_timestamp,bought\n{rows}"));
    place.write("sales.yaml", &run_in(place.path(), &["infer", "sales.csv"], "").text());
    place.json("apply sales.yaml");
    place.json("ingest sales sales.csv");
    let create = ["dataset", "create", "d", "--spine", "sales.csv", "--service", "sales_model"];
    let made = place.embedded(&create);
    assert!(made.stderr.contains("`sales__bought` to `bought`;"), "{}", made.stderr);
    // All rows have one time, which says nothing.
    assert!(!made.stderr.contains("labels have exactly"), "{}", made.stderr);
}

#[test]
fn a_label_is_no_feature_and_no_key() {
    let place = Place::new();
    let rows: String = (0..40).map(|row| format!("{row},{}.5,{},2024-01-01\n", row % 9, row % 2)).collect();
    place.write("cancer.csv", &format!("Unnamed: 0,radius,target,date\n{rows}"));
    let infer = |arguments: &[&str]| {
        run_in(place.path(), &[&["--format", "json", "infer", "cancer.csv"], arguments].concat(), "")
    };
    for arguments in [&[][..], &["--label", "target"]] {
        let why = infer(arguments).error().1;
        assert!(why.contains("is about; name the key") && why.contains("df[\"id\"] = df.index"), "{why}");
    }
    let why = infer(&["--label", "target", "--key", "target"]).error().1;
    assert!(why.contains("neither a key nor the time"), "{why}");

    let found = run_in(place.path(), &["infer", "cancer.csv", "--key", "target"], "").text();
    assert!(found.contains("# Unnamed: 0: the index of a data frame"), "{found}");
    place.write("known.csv", &format!("id,radius,target,date\n{rows}"));
    let found = run_in(place.path(), &["infer", "known.csv", "--label", "target"], "").text();
    assert!(found.contains("# target: the label, from which no model may learn"), "{found}");
    assert!(found.contains("- {name: id, type: int64}") && !found.contains("name: target"), "{found}");
}

/// A number below `end` that has nothing to do with the row, nor with numbers below other ends.
fn chance(row: usize, end: u64) -> u64 {
    const FACTOR: u64 = 6_364_136_223_846_793_005;
    let mixed =
        (row as u64 + 1).wrapping_mul(FACTOR).wrapping_add(end.wrapping_mul(1_442_695_040_888_963_407));
    ((mixed ^ (mixed >> 29)).wrapping_mul(FACTOR) >> 33) % end
}

/// Looks at a table with 300 rows.
fn of_rows(place: &Place, table: &str, header: &str, row: &dyn Fn(usize) -> String) -> Run {
    let rows: String = (0..300).map(|number| row(number) + "\n").collect();
    place.write(table, &format!("{header}\n{rows}"));
    run_in(place.path(), &["--format", "json", "infer", table], "")
}

fn keys(run: Run) -> Value {
    run.json()["entities"][0]["keys"].clone()
}

#[test]
fn an_id_is_the_key_and_what_only_may_be_one_is_not() {
    let place = Place::new();
    let infer =
        |table: &str, header: &str, row: &dyn Fn(usize) -> String| of_rows(&place, table, header, row);
    // No order, and hardly any time twice.
    let day = |row: usize| row * 37 % 28 + 1;
    let minute =
        |row: usize| format!("2024-02-{:02}T{:02}:{:02}:00Z", day(row), row * 53 % 24, row * 71 % 60);
    let patient = json!([{"name": "patient", "type": "int64"}]);
    for label in ["target", "malignant"] {
        let header = format!("radius,{label},patient,measured");
        let at_minutes = |row: usize| format!("{}.5,{},{row},{}", row % 9, row % 2, minute(row));
        assert_eq!(keys(infer("a.csv", &header, &at_minutes)), patient, "{label}");
        let on_days = |row: usize| format!("{}.5,{},{row},2024-02-{:02}", row % 9, row % 2, day(row));
        assert_eq!(keys(infer("b.csv", &header, &on_days)), patient, "{label}");
    }
    let customer = |row: usize| {
        let [plan, months, left, day] = [3, 50, 2, 28].map(|end| chance(row, end));
        format!("plan {plan},{months},{left},2024-02-{:02}", day + 1)
    };
    let why = infer("c.csv", "plan,months,left,signup_date", &customer).error().1;
    assert!(why.contains("no column certainly distinguishes") && why.contains("--key"), "{why}");
    // Each store has a row for each day, which is no chance.
    let sales = |row: usize| format!("{},{},2024-02-{:02}", row % 12, row * 31 % 997, row / 12 + 1);
    let store = json!([{"name": "store", "type": "int64"}]);
    assert_eq!(keys(infer("d.csv", "store,sold,date", &sales)), store);
}

#[test]
fn ordinary_tables_get_the_keys_that_people_would_name() {
    let place = Place::new();
    let key = |name: &str, data_type: &str| json!({"name": name, "type": data_type});
    let infer = |header: &str, row: &dyn Fn(usize) -> String| of_rows(&place, "table.csv", header, row);
    // Sales distinguish more rows than stores, and each row has an id.
    let sales = |row: usize| {
        let (day, store, family) = (row / 15 + 1, row % 5, row / 5 % 3);
        format!("{row},2024-02-{day:02},{store},family {family},{}", chance(row, 40))
    };
    let found = infer("id,date,store_nbr,family,sales", &sales);
    assert_eq!(keys(found), json!([key("store_nbr", "int64"), key("family", "string")]));
    // Each row is about another thing, whatever else several of them have.
    let listings = |row: usize| format!("{row},{},{}.5,2024-02-01", row % 200, row % 90);
    assert_eq!(keys(infer("id,host_id,price,listed", &listings)), json!([key("id", "int64")]));
    let customers = |row: usize| {
        let (code, day) = (10_001 + chance(row, 99), chance(row, 28) + 1);
        format!("{row},{},{code},2024-02-{day:02}", 15_000_000 + row * 7)
    };
    let found = infer("RowNumber,CustomerId,Zip Code,joined_date", &customers);
    assert_eq!(keys(found), json!([key("customer_id", "int64")]));
}

#[test]
fn the_hour_of_a_row_is_no_key_but_a_part_of_its_time() {
    let place = Place::new();
    let date = |row: usize| format!("2024-02-{:02}", row / 24 + 1);
    let why = of_rows(&place, "a.csv", "date,hr,rentals", &|row| format!("{},{},7", date(row), row % 24));
    let joined = r#"df["date"] = pd.to_datetime(df["date"]) + pd.to_timedelta(df["hr"], unit="h")"#;
    assert!(why.error().1.contains(joined), "{}", why.stderr);
    let why = of_rows(&place, "b.csv", "Date,Time,CO", &|row| format!("{},{:02}:00,7", date(row), row % 24));
    assert!(why.error().1.contains("every time occurs once"), "{}", why.stderr);
    let day = run_in(place.path(), &["--format", "json", "infer", "a.csv", "--time", "date"], "");
    assert!(day.error().1.contains("no column certainly distinguishes"), "{}", day.stderr);
}

#[test]
fn the_total_of_a_day_is_known_at_its_end() {
    let place = Place::new();
    let rows: String = (1..=20).map(|day| format!("s,2024-01-{day:02},{day}\n")).collect();
    place.write("rain.csv", &format!("station,date,total\n{rows}"));
    let found = run_in(place.path(), &["infer", "rain.csv"], "");
    assert!(found.stderr.contains("add `created_time: date + 1d`"), "{}", found.stderr);
    let found = found.text();
    let values = |name: &str| {
        let create = format!("dataset create {name} --spine rain.csv --service rain_model --time date");
        let made = place.json(&create);
        let rows = place.embedded(&["dataset", "pull", name]).text();
        let value = |line: &str| serde_json::from_str::<Value>(line).expect("JSON")["rain__total"].as_i64();
        (made["notices"].to_string(), rows.lines().map(value).collect::<Vec<_>>())
    };
    place.write("rain.yaml", &found);
    place.json("apply rain.yaml");
    place.json("ingest rain rain.csv");
    let (notices, leaked) = values("leaked");
    assert!(notices.contains("labels have exactly the event time of their row of view rain@v1"), "{notices}");
    assert_eq!(leaked, (1..=20).map(Some).collect::<Vec<_>>());

    place.write("rain.yaml", &found.replace("# created_time:", "created_time:"));
    place.json("apply rain.yaml --yes");
    assert_eq!(place.json("fill rain")["rows"], 0);
    let (notices, known) = values("known");
    assert!(!notices.contains("labels have exactly"), "{notices}");
    assert_eq!(known, [None].into_iter().chain((1..20).map(Some)).collect::<Vec<_>>());
    // Another duration is for all rows.
    place.write("rain.yaml", &found.replace("# created_time: date + 1d", "created_time: date + 2d"));
    place.json("apply rain.yaml --yes");
    assert_eq!(values("later").1, [None, None].into_iter().chain((1..19).map(Some)).collect::<Vec<_>>());
}

#[test]
fn infer_and_a_training_set_suggest_the_same_created_time() {
    let place = Place::new();
    let rows: String = (1..=12).map(|month| format!("s,2024-{month:02}-01,{month}\n")).collect();
    place.write("rain.csv", &format!("station,date,total\n{rows}"));
    let advice = "add `created_time: date + 1mo`";
    let found = run_in(place.path(), &["infer", "rain.csv"], "");
    assert!(found.stderr.contains(advice), "{}", found.stderr);
    let found = found.text();
    place.write("rain.yaml", &found);
    place.json("apply rain.yaml");
    place.json("ingest rain rain.csv");
    let made = place.json("dataset create d --spine rain.csv --service rain_model --time date");
    let notices = made["notices"].to_string();
    assert!(notices.contains("a whole month") && notices.contains(advice), "{notices}");

    // With the advice, the first day of each month gets the row of the month before, however long that was.
    place.write("rain.yaml", &found.replace("# created_time:", "created_time:"));
    place.json("apply rain.yaml --yes");
    place.write("later.csv", "station,date,total\ns,2025-02-01,14\n");
    place.json("ingest rain later.csv");
    for (day, total) in [("2024-02-29", 1), ("2024-03-01", 2), ("2024-05-01", 4), ("2025-03-01", 14)] {
        let answer =
            place.json(&format!("get rain_model --entity station=s --at {day}T00:00:00Z --mode known"));
        assert_eq!(answer["entities"][0]["features"]["rain__total"]["value"], total, "{day}");
    }
}

#[test]
fn what_is_no_definition_and_no_view_is_said() {
    let place = Place::new();
    place.write("a.csv", "user_id,date,x\n1,2024-01-01,1\n");
    place.write("b.csv", "user_id,date,y\n1,2024-01-01,1\n");
    let why = run_in(place.path(), &["--format", "json", "infer", "a.csv", "b.csv"], "").error().1;
    assert!(why.contains("b.csv: it has no column `x`") && !why.contains("--column"), "{why}");
    // As after a pipe from a command that failed.
    let applied = place.embedded(&["apply", "-"]);
    assert!(applied.stderr.contains("standard input is empty; nothing was applied"), "{}", applied.stderr);
    assert!(!place.path().join("store").exists());
    place.write("c.csv", ",user_id,date\n0,1,2024-01-01\n");
    let found = run_in(place.path(), &["infer", "c.csv"], "").text();
    assert!(found.contains("# a column without a name: the index of a data frame"), "{found}");
}

#[test]
fn a_missing_key_and_a_column_named_null_do_not_mislead() {
    let place = Place::new();
    let rows = (1..=40).map(|row| {
        let customer = if row == 9 { String::new() } else { (row % 4).to_string() };
        format!("{customer},2024-01-{:02}T00:00:00Z,{},{row}\n", row % 28 + 1, row % 7)
    });
    place.write(
        "visits.csv",
        &["customer_id,ts,store,null\n".to_owned()].into_iter().chain(rows).collect::<String>(),
    );
    let found = run_in(place.path(), &["infer", "visits.csv"], "").text();
    assert!(found.contains("- {name: customer_id, type: int64}  # 1 row has none"), "{found}");
    assert!(found.contains("- {name: \"null\", type: int64}"), "{found}");
    place.write("visits.yaml", &found);
    place.json("apply visits.yaml");
    let refused = place.embedded(&["ingest", "visits", "visits.csv"]);
    assert!(refused.stderr.contains("line 10, column `customer_id`: must not be null"), "{}", refused.stderr);
}

#[test]
fn a_time_that_is_not_quite_one_is_named() {
    let place = Place::new();
    place.write("a.csv", "user_id,date\n1,03/01/2024\n2,03/01/2024\n");
    let rows: String = (1..=40).map(|row| format!("{row},2024-01-01,2024-01-02\n")).collect();
    place.write("b.csv", &format!("user_id,date,created_at\n41,,2024-01-02\n{rows}"));
    let why = |file: &str| run_in(place.path(), &["--format", "json", "infer", file], "").error().1;
    let text = why("a.csv");
    assert!(text.contains("`date`") && text.contains("--date-order"), "{text}");
    place
        .write("c.csv", "user_id,event_timestamp,created_timestamp\n1,31/01/13 06:00,2013-02-01T00:00:00Z\n");
    let text = why("c.csv");
    assert!(text.contains("`event_timestamp`") && text.contains("--time-format"), "{text}");
    place.write("d.csv", "id,year,month,day,dep_time\n1,2013,1,31,517\n2,2013,2,1,533\n");
    let parts = why("d.csv");
    let joined = r#"df["time"] = pd.to_datetime(df[["year", "month", "day"]])"#;
    assert!(parts.contains(joined) && !parts.contains("%Y"), "{parts}");
    let gap = why("b.csv");
    assert!(gap.contains("`date` seems to say when a row happened, but 1 row has no value in it"), "{gap}");
}

#[test]
fn the_suggested_command_quotes_file_names_for_the_shell() {
    let place = Place::new();
    for (file, word) in [("Monthly Sales.csv", "'Monthly Sales.csv'"), ("Ada's.csv", r"'Ada'\''s.csv'")] {
        place.write(file, SALES);
        let found = run_in(place.path(), &["infer", file, "--view", "sales"], "").text();
        assert!(found.contains(&format!("lineate ingest sales {word}\n")), "{found}");
    }
}

#[test]
fn a_column_that_is_only_in_directory_names_is_kept_and_a_stray_cell_is_reported() {
    let place = Place::new();
    for (city, last) in [("Berlin", "2.5"), ("Bonn", "unknown")] {
        std::fs::create_dir_all(place.path().join(format!("sales/city={city}"))).expect("directories");
        let rows: String = (10..40).map(|user| format!("{user},2024-01-01T09:00:00Z,1.5\n")).collect();
        let text = format!("user_id,time,amount\n{rows}1,2024-01-01T09:00:00Z,{last}\n");
        place.write(&format!("sales/city={city}/part.csv"), &text);
    }
    let found = run_in(place.path(), &["infer", "sales/*/*.csv"], "");
    assert!(found.stderr.contains(r#"`amount` is text because of "unknown""#), "{}", found.stderr);
    assert!(found.stdout.contains("{name: city, type: string}") && found.stdout.contains("- name: sales\n"));
}

#[test]
fn names_with_invisible_characters_are_written_as_yaml() {
    let place = Place::new();
    let header = "user_id,time,\u{200e}amount,a\u{202e}b,c\u{9b}d,e\u{85}f,g\u{7f}h,i\u{1b}j,k\u{2028}l";
    place.write("sales.csv", &format!("{header}\n1,2024-01-01T09:00:00Z,1.5,2,3,4,5,6,7\n"));
    let found = run_in(place.path(), &["infer", "sales.csv"], "").text();
    assert!(found.is_ascii() && found.contains(r#"from: "\u200eamount""#), "{found}");
    place.embedded_with(&["apply", "-"], &found).text();
    assert_eq!(place.json("ingest sales sales.csv --strict")["rows"], 1);
}
