//! What `infer` notices about kinds of tables that leak or mislead: totals of periods, histories, several times, and a row of totals.

use lineate_intake::infer::{Findings, Inferred, Known, Role, infer};
use lineate_types::{Action, Phrase};

use super::{
    as_saved::{file, options, parquet},
    *,
};

fn infer_in(zone: Option<&str>, rows: ForeignFile) -> (Inferred, Findings) {
    let options = options(|of| of.time_zone = zone.map(str::to_owned));
    infer(&[rows], &Known::default(), &options, &|_| {}).expect("a view")
}

/// A table that has these rows for each of three customers.
fn of_customers(header: &str, rows: &[&str]) -> ForeignFile {
    let rows = (1..=3).flat_map(|customer| rows.iter().map(move |row| format!("{customer},{row}\n")));
    file("f", format!("customer_id,{header}\n{}", rows.collect::<String>()))
}

fn sources(inferred: &Inferred, is_wanted: impl Fn(&Role) -> bool) -> String {
    let wanted = inferred.columns.iter().filter(|column| is_wanted(&column.role));
    wanted.map(|column| column.source.as_str()).collect::<Vec<_>>().join(",")
}

#[test]
fn periods_are_found_in_the_zone_of_the_data() {
    let berlin = Some("Europe/Berlin");
    for (zone, times, expected, lacks_zone) in [
        (berlin, ["2024-03-31", "2024-04-01"], Some("day"), false),
        (berlin, ["2024-03-25", "2024-04-01"], Some("week"), false),
        (berlin, ["2024-03-01", "2024-04-01"], Some("month"), false),
        (berlin, ["2024-03-30T23:00:00Z", "2024-03-31T22:00:00Z"], Some("day"), false),
        (berlin, ["2024-03-31T00:00:00Z", "2024-04-01T00:00:00Z"], Some("day"), false),
        (Some("America/Santiago"), ["2024-09-08", "2024-09-09"], Some("day"), false),
        (None, ["2024-03-01 00:00:00+01:00", "2024-04-01 00:00:00+02:00"], Some("month"), true),
        (None, ["2024-03-01T00:00:00-05:00", "2024-03-02T00:00:00-05:00"], Some("day"), true),
        (None, ["2024-03-01T06:00:00Z", "2024-03-02T06:00:00Z"], None, false),
        (None, ["2024-03-01T00:00:00+01:00", "2024-03-01T12:00:00+01:00"], None, false),
        (berlin, ["2024-03-01 06:00:00", "2024-03-02 06:00:00"], None, false),
    ] {
        let (inferred, findings) = infer_in(zone, of_customers("date", &times));
        let found = (inferred.period.map(|period| period.name), findings.lacks_zone_of_days);
        assert_eq!(found, (expected, lacks_zone), "{times:?} in {zone:?}");
    }

    // The first days of March and April in Tokyo.
    let months = TimestampMicrosecondArray::from(vec![1_709_218_800_000_000, 1_711_897_200_000_000]);
    let keys = Arc::new(StringArray::from(vec!["a", "a"]));
    let rows = parquet("f", vec![("shop_id", keys), ("date", Arc::new(months.with_timezone("Asia/Tokyo")))]);
    assert_eq!(infer_in(None, rows).0.period.map(|period| period.name), Some("month"));
}

#[test]
fn a_history_table_loses_its_end_and_gets_no_ttl() {
    for (header, rows, event_time, left_out) in [
        (
            "valid_from,valid_to,is_current",
            ["2024-01-01,2024-02-01,false", "2024-02-01,,true"],
            "valid_from",
            "valid_to,is_current",
        ),
        (
            "signup_date,dbt_valid_to,dbt_valid_from",
            ["2023-01-01,2024-01-20,2024-01-01", "2023-01-01,,2024-02-01"],
            "dbt_valid_from",
            "dbt_valid_to",
        ),
        (
            "from_date,to_date,is_active",
            ["2024-01-01,2024-01-31,N", "2024-02-01,9999-12-31,Y"],
            "from_date",
            "to_date,is_active",
        ),
        (
            "StartDate,EndDate,is_active",
            ["2024-01-01,2024-02-01,true", "2024-02-01,,true"],
            "StartDate",
            "EndDate",
        ),
        ("effective_date,current_flag", ["2024-01-01,0", "2024-02-01,1"], "effective_date", "current_flag"),
    ] {
        let (inferred, findings) = infer_in(None, of_customers(header, &rows));
        assert_eq!(sources(&inferred, |role| *role == Role::EventTime), event_time);
        let leaks = |role: &Role| matches!(role, Role::LeftOut(why) if why.contains("see their future"));
        assert_eq!(sources(&inferred, leaks), left_out);
        assert_eq!((inferred.ttl, findings.warnings), (None, vec![]), "{header}");
    }
}

#[test]
fn a_key_whose_last_version_has_ended_is_pointed_out() {
    let rows = "id,valid_from,valid_to\n1,2024-01-01,2024-02-01\n1,2024-02-01,\n2,2024-01-01,2024-03-01\n";
    let warnings = Phrase::join(infer_in(None, file("f", rows)).1.warnings, "");
    assert!(warnings.starts_with("the last row of 1 key has an end in `valid_to`"), "{warnings}");
}

#[test]
fn other_tables_with_a_start_and_an_end_keep_all_columns() {
    for (header, rows) in [
        ("start_date,end_date", &["2024-01-01,2024-01-05", "2024-02-01,"][..]),
        ("period_start,period_end", &["2024-01-01,2024-02-01", "2024-02-01,2024-03-01"]),
        ("valid_from,valid_to", &["2024-01-01,2024-02-01"]),
        (
            "date,card_valid_from,card_valid_to",
            &["2024-01-01,2023-01-01,", "2024-01-02,2023-01-01,2027-01-01"],
        ),
        ("ordered_at,valid_from,valid_to", &["2024-03-01,2024-01-01,2025-01-01", "2024-03-02,2024-02-01,"]),
        ("date,is_current", &["2024-01-28,true", "2024-02-28,true", "2024-03-28,false", "2024-04-28,true"]),
        ("date,latest,curr", &["2024-01-01,103,USD", "2024-01-02,104,USD"]),
        ("date,current,current_version,is_current_smoker", &["2024-01-01,3,1,true", "2024-01-02,4,2,false"]),
    ] {
        let (inferred, findings) = infer_in(None, of_customers(header, rows));
        assert_eq!(sources(&inferred, |role| matches!(role, Role::LeftOut(_))), "", "{header}");
        assert!(!findings.is_history, "{header}");
    }
}

#[test]
fn other_columns_that_could_be_the_event_time_are_named() {
    for (header, expected) in [
        (
            "order_dt,launch_date",
            Some("`order_dt` is taken as the event time, but it could also be `launch_date`;"),
        ),
        ("signup_date,last_login", Some("it could also be `last_login`;")),
        ("creation_date,last_access_date", Some("it could also be `last_access_date`;")),
        ("order_date,ship_date", Some("it could also be `ship_date`;")),
        ("event_timestamp,ship_date", None),
        ("order_date,signup_date", None),
        ("order_date,dob", None),
        ("order_date,created_at", None),
    ] {
        let rows = of_customers(header, &["2024-01-01,2024-01-02"]);
        let warnings = Phrase::join(infer_in(None, rows.clone()).1.warnings, "");
        assert!(expected.map_or(warnings.is_empty(), |part| warnings.contains(part)), "{header}: {warnings}");

        let known = Known { event_time: header.split(',').next().map(str::to_owned), ..Known::default() };
        let (_, findings) = infer(&[rows], &known, &options(|_| {}), &|_| {}).expect("a view");
        assert_eq!(findings.warnings, [""; 0], "{header}");
    }
}

#[test]
fn the_day_of_a_partition_is_not_named_as_another_time() {
    let rows = of_customers("ts,dt", &["2024-01-01T10:00:00Z,2024-01-01"]);
    assert_eq!(infer_in(None, rows).1.warnings, [""; 0]);
}

#[test]
fn a_last_row_of_totals_is_pointed_out() {
    for (last, is_total) in [
        ("Total,,9", true),
        ("Grand Total:,,9", true),
        (",Summe,9", true),
        ("Total Recall,x,9", false),
        ("x,Total,9", false),
    ] {
        let rows: String = (0..30).map(|product| format!("p{product},name,1\n")).collect();
        let warnings = infer_in(None, file("f", format!("product_id,name,stock\n{rows}{last}\n"))).1.warnings;
        assert_eq!(
            warnings.iter().any(|warning| warning.actions().contains(&Action::skip_footer(1))),
            is_total,
            "{last}: {warnings:?}"
        );
    }
}
