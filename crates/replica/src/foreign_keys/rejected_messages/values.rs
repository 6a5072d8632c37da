//! Reads a piece of a message as the value of a key. If it can mean several values, all count.

use arrow::{
    compute::kernels::cast_utils::Parser,
    datatypes::{Date32Type, TimestampMicrosecondType},
};
use base64::{Engine, prelude::BASE64_STANDARD_NO_PAD};
use lineate_types::{KeyType, KeyValue, TimestampUs};
use uuid::Uuid;

const DAY_US: i64 = 86_400_000_000;
/// The greatest length of a number, a date or a time.
const NUMBER_BYTES: usize = 64;

/// Calls `visit` with each value of a type that a piece can stand for.
pub(super) fn visit_values(piece: &str, key_type: KeyType, visit: impl FnMut(KeyValue<'_>)) {
    let decoded =
        if matches!(key_type, KeyType::Bytes | KeyType::Uuid) { decoded(piece) } else { Vec::new() };
    let values: Vec<KeyValue<'_>> = match key_type {
        // They have too many spellings.
        KeyType::Bool => vec![KeyValue::Bool(false), KeyValue::Bool(true)],
        KeyType::String => vec![KeyValue::String(piece)],
        KeyType::Bytes => {
            decoded.iter().map(Vec::as_slice).chain([piece.as_bytes()]).map(KeyValue::Bytes).collect()
        }
        KeyType::Uuid => {
            let of_bytes = decoded.iter().filter_map(|bytes| Uuid::from_slice(bytes).ok());
            of_bytes
                .chain(Uuid::try_parse(piece).ok())
                .map(|uuid| KeyValue::Uuid(uuid.into_bytes()))
                .collect()
        }
        _ if !may_be_number_or_time(piece) => Vec::new(),
        KeyType::Int64 => whole::<i64>(piece).map(KeyValue::Int64).into_iter().collect(),
        KeyType::UInt64 => whole::<u64>(piece).map(KeyValue::UInt64).into_iter().collect(),
        KeyType::Date => days(piece).into_iter().map(KeyValue::Date).collect(),
        KeyType::Timestamp => times_us(piece).into_iter().map(TimestampUs).map(KeyValue::Timestamp).collect(),
    };
    values.into_iter().for_each(visit);
}

/// A quick test that every number, date and time passes.
pub(super) fn may_be_number_or_time(text: &str) -> bool {
    text.len() <= NUMBER_BYTES
        && text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first))
}

/// The bytes that a text stands for in base64 and in hexadecimal digits.
fn decoded(text: &str) -> Vec<Vec<u8>> {
    let digits = ["0x", "\\x"].into_iter().find_map(|prefix| text.strip_prefix(prefix)).unwrap_or(text);
    let of_base64 = BASE64_STANDARD_NO_PAD.decode(text.trim_end_matches('=')).ok();
    of_base64.into_iter().chain(hex::decode(digits).ok()).collect()
}

/// Reads `17`, `017`, `17.0` and `1.7e1`.
fn whole<T: TryFrom<i128>>(text: &str) -> Option<T> {
    let without_zeros =
        text.split_once('.').filter(|(_, fraction)| fraction.bytes().all(|digit| digit == b'0'));
    let exact = without_zeros.map_or(text, |(digits, _)| digits).parse::<i128>().ok();
    let of_float =
        || text.parse::<f64>().ok().filter(|float| float.fract() == 0.0).map(|float| float as i128);
    T::try_from(exact.or_else(of_float)?).ok()
}

/// The days since 1970 that a text can stand for.
fn days(text: &str) -> Vec<i32> {
    let spelled = spellings(text).into_iter().filter_map(|spelling| Date32Type::parse(&spelling));
    let midnights = times_us(text).into_iter().filter(|time| time % DAY_US == 0);
    let midnights = midnights.filter_map(|time| i32::try_from(time / DAY_US).ok());
    spelled.chain(midnights).chain(whole::<i32>(text.trim_end_matches('d'))).collect()
}

/// The microseconds since 1970 that a text can stand for. A number can have any unit, and a time without a zone is in UTC.
fn times_us(text: &str) -> Vec<i64> {
    if let Some(number) = whole::<i64>(text) {
        let coarser = [1, 1_000, 1_000_000].into_iter().filter_map(|micros| number.checked_mul(micros));
        return coarser.chain([number / 1_000]).collect();
    }
    if let Ok(seconds) = text.parse::<f64>() {
        return vec![(seconds * 1e6).round() as i64];
    }
    let read = |spelling: String| {
        let exact =
            spelling.parse::<TimestampUs>().or_else(|_| format!("{spelling}Z").parse::<TimestampUs>());
        exact.ok().map(|time| time.0).or_else(|| TimestampMicrosecondType::parse(&spelling))
    };
    spellings(text).into_iter().filter_map(read).collect()
}

/// The text itself. If it begins with a date such as `3/4/2024`, also with that date in ISO 8601, in each order of day and month.
fn spellings(text: &str) -> Vec<String> {
    let (date, time) = text.split_at(text.find([' ', 'T']).unwrap_or(text.len()));
    let orders = match date.split(['/', '.', '-']).collect::<Vec<_>>()[..] {
        [year, month, day] if year.len() == 4 => vec![[year, month, day]],
        [one, other, year] if year.len() == 4 => vec![[year, one, other], [year, other, one]],
        _ => Vec::new(),
    };
    let in_iso = orders.into_iter().map(|[year, month, day]| format!("{year}-{month:0>2}-{day:0>2}{time}"));
    in_iso.chain([text.to_owned()]).collect()
}
