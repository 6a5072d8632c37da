//! Finds the texts and clock readings that Arrow 60 converts, and that Arrow 59 could not.

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray},
    compute::{cast, kernels::cast_utils::Parser},
    datatypes::{DECIMAL256_MAX_PRECISION, DataType, Int64Type, TimeUnit, TimestampMicrosecondType, i256},
};
use datafusion::error::Result as EngineResult;
use lineate_types::Zone;

use crate::corrections::scalar::{decimals::scale_of, is_utc};

/// Where the time of day begins in a text.
const DATE_BYTES: usize = "0000-00-00 ".len();

/// Why a value could not be converted.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) enum Unreadable {
    /// The clocks of its zone skip a time, or show it twice.
    UnclearTime,
    /// A text has a format such as `1e3` for a decimal, or a time without seconds.
    NewFormat,
}

impl Unreadable {
    /// Marks the values that cannot be converted to a type for this reason.
    ///
    /// # Errors
    /// They are neither texts nor times.
    pub(super) fn find(&self, values: &ArrayRef, to: &DataType) -> EngineResult<BooleanArray> {
        let zone = if let DataType::Timestamp(_, Some(zone)) = to { with_rules(zone) } else { None };
        if !values.data_type().is_string() {
            let readings =
                cast(&cast(values, &DataType::Timestamp(TimeUnit::Microsecond, None))?, &DataType::Int64)?;
            let is_found = |reading_us| zone.is_some_and(|zone| is_unclear(reading_us, zone));
            return Ok(BooleanArray::from_unary(readings.as_primitive::<Int64Type>(), is_found));
        }
        let is_found = |text: &str| match (self, to) {
            (Self::UnclearTime, _) => is_unclear_text(text, zone),
            (Self::NewFormat, DataType::Timestamp(..)) => lacks_seconds(text) || text.starts_with(['+', '-']),
            (Self::NewFormat, DataType::Date32 | DataType::Time64(_)) => {
                lacks_seconds(text) || text.trim() != text
            }
            (Self::NewFormat, _) => text.contains(['e', 'E']) || has_long_fraction(text, scale_of(to)),
        };
        Ok(BooleanArray::from_unary(cast(values, &DataType::Utf8)?.as_string::<i32>(), is_found))
    }

    /// What to do about such a value.
    pub(super) fn advice(&self, to: &DataType) -> &'static str {
        match self {
            Self::UnclearTime => {
                "the clocks of that zone skip this time or show it twice, so give it an offset"
            }
            Self::NewFormat if to.is_decimal() => {
                "a decimal has only digits and a point, so cast a text with an exponent to DOUBLE first"
            }
            Self::NewFormat => "write it like '2024-03-01 12:30:00', or give `to_timestamp` its format",
        }
    }
}

/// Whether a text is a time that ends with its minutes, such as `2024-03-01 12:30`, or has a zone after them.
pub(in crate::corrections) fn lacks_seconds(text: &str) -> bool {
    let bytes = text.as_bytes();
    bytes.len() >= "0000-00-00 00:00".len() && bytes[13] == b':' && bytes.get(16) != Some(&b':')
}

/// Whether the digits after the point, or the power of ten that rounds them, need more than 256 bits.
fn has_long_fraction(text: &str, scale: i8) -> bool {
    let most = usize::from(DECIMAL256_MAX_PRECISION);
    let fraction = text.split_once('.').map(|(_, digits)| digits).filter(|digits| digits.len() > most);
    fraction.is_some_and(|digits| {
        digits.len() > most + usize::from(scale.unsigned_abs()) || i256::from_string(digits).is_none()
    })
}

/// The zone with a name, if its clocks can change.
fn with_rules(name: &str) -> Option<Zone> {
    name.parse().ok().map(Zone::Named).filter(|_| !is_utc(name))
}

fn is_unclear(reading_us: i64, zone: Zone) -> bool {
    zone.instants(reading_us).single().is_none()
}

/// A text is read in the zone at its end, or else in that of the type.
fn is_unclear_text(text: &str, of_type: Option<Zone>) -> bool {
    let begins_zone = |letter: char| letter.is_ascii_alphabetic() || matches!(letter, '+' | '-');
    let (reading, zone) = match text.get(DATE_BYTES..).and_then(|time| time.find(begins_zone)) {
        Some(position) => {
            let (reading, name) = text.split_at(DATE_BYTES + position);
            (reading.trim_end(), with_rules(name))
        }
        None => (text, of_type),
    };
    zone.is_some_and(|zone| {
        TimestampMicrosecondType::parse(reading).is_some_and(|reading_us| is_unclear(reading_us, zone))
    })
}
