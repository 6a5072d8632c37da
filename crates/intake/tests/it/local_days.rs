//! Dates in zones whose clocks change at midnight.

use arrow::array::{Date32Array, Date64Array};
use lineate_intake::SpineIntake;

use super::{
    as_saved::{file, intake, options, parquet, shown},
    *,
};

const DAY_MS: i64 = 86_400_000;

fn in_zone(zone: &str) -> Intake {
    intake(&[]).with_file_options(options(|of| of.time_zone = Some(zone.into())))
}

#[test]
fn a_date_is_the_first_instant_of_its_day() {
    for (zone, date, days, expected) in [
        ("America/Santiago", "2024-09-08", 19_974, "2024-09-08T04:00:00Z"),
        // The hour before this midnight happens twice.
        ("America/Santiago", "2024-04-07", 19_820, "2024-04-07T04:00:00Z"),
        ("Africa/Cairo", "2024-04-26", 19_839, "2024-04-25T22:00:00Z"),
        ("America/Sao_Paulo", "2017-10-15", 17_454, "2017-10-15T03:00:00Z"),
        // This midnight happens twice.
        ("America/Havana", "2024-11-03", 20_030, "2024-11-03T04:00:00Z"),
        // The clocks went from 23:30 to 00:30.
        ("America/Toronto", "1919-03-31", -18_539, "1919-03-31T04:30:00Z"),
    ] {
        let typed =
            |at: ArrayRef| parquet("f", vec![("origin", Arc::new(StringArray::from(vec!["a"]))), ("at", at)]);
        let labels = SpineIntake::new("at", [], false).expect("valid");
        let labels = labels.with_file_options(options(|of| of.time_zone = Some(zone.into())));
        for rows in [
            file("f", format!("origin,at\na,{date}\n")),
            file("f", format!("origin,at\na,{}\n", date.replace('-', "/"))),
            file("f", format!(r#"{{"origin":"a","at":"{date}"}}"#)),
            typed(Arc::new(StringArray::from(vec![date]))),
            typed(Arc::new(Date32Array::from(vec![days]))),
            typed(Arc::new(Date64Array::from(vec![i64::from(days) * DAY_MS]))),
        ] {
            assert_eq!(shown(in_zone(zone).open(&rows)), format!("a {expected}"), "{zone}");
            assert_eq!(shown(labels.open(&rows)), format!("a {expected}"), "labels in {zone}");
        }
    }
}

#[test]
fn of_the_times_that_happen_twice_or_never_only_a_skipped_midnight_is_read() {
    for (zone, time, expected) in [
        ("America/Santiago", "2024-09-08 00:00:00", "a 2024-09-08T04:00:00Z"),
        ("America/Santiago", "2024-09-08 00:30:00", "does not happen"),
        // Hourly rows have two such times, and one would replace the other.
        ("America/Havana", "2024-11-03 00:00:00", "make it a date"),
        ("Pacific/Apia", "2011-12-30", "has skipped that day"),
    ] {
        let found = shown(in_zone(zone).open(&file("f", format!("origin,at\na,{time}\n"))));
        assert!(found.contains(expected), "{time} in {zone}: {found}");
    }
}
