//! Times and dates. They agree with chrono, with lookups and with each other, and what chrono writes is read back.

use arrow::{
    array::{Array, ArrayRef, AsArray},
    datatypes::{Date32Type, TimestampMicrosecondType},
};
use chrono::{DateTime, FixedOffset};
use lineate_harness::fuzz::Target;
use lineate_types::{DateOrder, FileOptions, TimestampUs};

use super::{Input, dictionary, read_field, read_request, seeds};

const DAY_US: i64 = 86_400_000_000;
const TEXTS: [&str; 12] = [
    "2013-06-01T12:00:00.123456789+02:00",
    "2024-03-31 02:30",
    "2024-01-13 10:00:00 UTC",
    "13/01/2024",
    "1/2/2024 12:30:01 PM",
    "17-May-2023",
    "Wed, 17 May 2023 10:00:00 GMT",
    "20240113T100000Z",
    "2024-01-13 10:00:00.000 America/Lima",
    "1370088000.5",
    "13.01.24 10:00",
    "-5us",
];
const WORDS: &str = "-~/~.~:~,~ ~T~Z~+~00~12~13~24~29~31~60~0000~9999~1969~999999999~ AM~ pm~ UTC~+0530~-23:59~ CET~\
    Europe/Berlin~[UTC]~Feb~Sept~Mon ~us~d~e9~NaT~\u{202f}~é~-W01-1";
/// Formats, and the nanoseconds that each can tell apart.
const FORMATS: [(&str, u32); 7] = [
    ("%Y-%m-%dT%H:%M:%S%.9f%:z", 1),
    ("%Y-%m-%d %H:%M:%S%.3f %z", 1_000_000),
    ("%d/%m/%Y %H:%M:%S%.6f %:z", 1_000),
    ("%-d.%-m.%Y %-I:%M:%S %p %z", 1_000_000_000),
    ("%d-%b-%Y %H:%M:%S UTC%:z", 1_000_000_000),
    ("%A, %B %-d, %Y %I:%M:%S%.9f %P %z", 1),
    ("%Y%m%dT%H%M%S%z", 1_000_000_000),
];

#[test]
fn fuzz_times() {
    let seeds = seeds(&TEXTS, &[0, 0xc4, 0xe8]);
    Target { name: "times", seeds, dictionary: &dictionary(WORDS), short_run: 500, check: &check }.run();
}

fn check(input: &[u8]) -> String {
    let input = Input::of(input);
    check_round_trip(input.number(), input.choice);
    let (text, mut options) = (String::from_utf8_lossy(input.bytes), input.options);
    options.separator = None;
    let result = read_field(&text, "timestamp", &options);
    let found = result.as_ref().ok().and_then(|(column, _)| micros(column));

    if options.is_empty() {
        // We have no leap seconds, and chrono also takes a minus sign that is not ASCII.
        let other = DateTime::parse_from_rfc3339(&text).ok().filter(|_| text.is_ascii());
        if let Some(other) = other.filter(|other| other.timestamp_subsec_nanos() < 1_000_000_000) {
            assert_eq!(found, Some(other.timestamp_micros()), "chrono differs for {text:?}: {result:?}");
        }
        if let Ok(requested) = read_request(&text, "timestamp") {
            assert_eq!(found, micros(&requested), "a lookup differs for {text:?}");
        }
    }
    let Some(found) = found else {
        return result.map_or_else(|why| why, |(_, notices)| notices);
    };
    let printed = TimestampUs(found).to_string();
    assert_eq!(
        read_request(&printed, "timestamp").map(|column| micros(&column)),
        Ok(Some(found)),
        "{printed}"
    );
    // Digits alone can be a date or a count since 1970.
    let is_comparable = options.time_zone.is_none() && text.trim().parse::<f64>().is_err();
    let date = read_field(&text, "date", &options);
    if let Some((date, _)) = date.as_ref().ok().filter(|_| is_comparable) {
        assert_eq!(
            i64::from(date.as_primitive::<Date32Type>().value(0)) * DAY_US,
            found,
            "{text:?} as a date"
        );
    }
    format!("{} {}", date.is_ok(), result.map(|(_, notices)| notices).unwrap_or_default())
}

fn micros(column: &ArrayRef) -> Option<i64> {
    column.is_valid(0).then(|| column.as_primitive::<TimestampMicrosecondType>().value(0))
}

/// A time between 1677 and 2262, with any offset, is read in each format, and rounded down to a microsecond.
fn check_round_trip(nanos: i64, choice: u8) {
    let (format, step) = FORMATS[usize::from(choice) % FORMATS.len()];
    let offset = FixedOffset::east_opt((nanos % 56) as i32 * 900).expect("less than a day");
    let nanos = nanos.saturating_sub(nanos.rem_euclid(step.into()));
    let text = DateTime::from_timestamp_nanos(nanos).with_timezone(&offset).format(format).to_string();
    let options = FileOptions { date_order: Some(DateOrder::DayFirst), ..FileOptions::default() };
    let (column, _) = read_field(&text, "timestamp", &options).expect(&text);
    assert_eq!(micros(&column), Some(nanos.div_euclid(1_000)), "{text}");
}
