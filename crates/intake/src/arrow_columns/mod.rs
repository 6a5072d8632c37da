//! Converts Arrow columns of any type to canonical columns without loss, or returns an error.
//!
//! *Exactly* means that a value casts back to what it was, bit for bit ([`casts`]). If no cast is exact, a number
//! is read by its [`digits`], as in text. Fewer types are accepted than Arrow could cast: a number never becomes a string, nor
//! text an integer or a float. [`convert`] lists them all. If a value gets
//! another kind of type, such as an integer that becomes a float, there is a notice.

mod casts;
mod digits;
mod durations;
mod layouts;
mod nested;
mod text_and_bytes;
mod times;
mod unions;
mod wrapped;

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, new_null_array},
    datatypes::{DataType as ArrowType, Field},
};
use lineate_segment::schema::arrow_type;
use lineate_types::DataType;

pub(crate) use casts::cast_exactly;
pub(crate) use layouts::unpack;
pub(crate) use nested::elements_of_rows;
pub(crate) use wrapped::{JSON as TYPED_JSON, PLAIN_JSON};

use crate::{
    conversion_error::{ConversionError, type_name},
    dialect::{Change, Dialect, Tolerance},
    notices::{Conversion, Notices},
    pandas_types,
    text::duration::SECONDS_ADVICE,
};

/// How the values of one column are read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConversionOptions<'a> {
    /// Whether timestamps without a zone are read as UTC. Otherwise they are rejected.
    pub(crate) naive_times_are_utc: bool,
    /// Whether reading them as UTC causes a notice. A view declares that its own rows are UTC, but says nothing about labels.
    pub(crate) reports_naive_times: bool,
    /// Whether a number in an Arrow column can become the nearest float, with a notice. Otherwise it is rejected.
    pub(crate) may_round: bool,
    /// The column, for notices.
    pub(crate) column: &'a str,
    /// How text and times without a zone are read.
    pub(crate) dialect: &'a Arc<Dialect>,
    /// Where conversions are noted.
    pub(crate) notices: &'a Notices,
}

impl ConversionOptions<'_> {
    /// Notes a conversion.
    fn converted(self, conversion: Conversion, wanted: &DataType) {
        self.notices.converted(self.column, conversion, wanted);
    }

    /// Notes a change that a row needs.
    fn change(self, change: Change, row: usize) -> Result<(), ConversionError> {
        self.dialect.change(self.notices, self.column, change).map_err(|why| ConversionError::value(row, why))
    }

    /// Notes that times without a zone were read as UTC.
    fn read_naive_times(self) {
        if self.reports_naive_times {
            self.notices.converted(self.column, Conversion::NaiveTimes, "UTC");
        }
    }
}

/// Whether a column has the `numeric` of PostgreSQL, which its ADBC driver returns as text.
pub(crate) fn is_numeric_text(field: &Field) -> bool {
    let is_opaque_numeric = || {
        let details = serde_json::from_str::<serde_json::Value>(field.extension_type_metadata()?).ok()?;
        Some(field.extension_type_name()? == "arrow.opaque" && details.get("type_name")? == "numeric")
    };
    // Earlier drivers have only this key.
    let is_named = || field.metadata().get("ADBC:postgresql:typname").is_some_and(|name| name == "numeric");
    field.data_type().is_string() && (is_opaque_numeric() == Some(true) || is_named())
}

/// Like [`convert`], for a column whose field can say what its values mean.
pub(crate) fn convert_field(
    field: &Field,
    array: &ArrayRef,
    wanted: &DataType,
    options: ConversionOptions<'_>,
) -> Result<ArrayRef, ConversionError> {
    pandas_types::check_converted(field, options.column, options.notices)?;
    let is_number = matches!(
        wanted,
        DataType::Int32 | DataType::Int64 | DataType::UInt64 | DataType::Float32 | DataType::Float64
    );
    if is_number && is_numeric_text(field) {
        options.converted(Conversion::Decimals, wanted);
        return digits::converted(array, wanted, options);
    }
    if is_number
        && let ArrowType::Union(branches, _) = array.data_type()
        && unions::has_only_numbers(branches)
    {
        return unions::numbers(array, branches, wanted, options);
    }
    convert(array, wanted, options)
}

/// Text of any layout as `Utf8`.
pub(crate) fn canonical_text(array: &ArrayRef) -> Result<ArrayRef, ConversionError> {
    text_and_bytes::canonical(array, &ArrowType::Utf8)
}

/// The canonical column of a type for a foreign column.
pub(crate) fn convert(
    array: &ArrayRef,
    wanted: &DataType,
    options: ConversionOptions<'_>,
) -> Result<ArrayRef, ConversionError> {
    let array = &unpack(array)?;
    let actual = crate::null_size::null_bytes(wanted).saturating_mul(array.len() as u64);
    let limit = lineate_types::limits::INTAKE_COLUMN_BYTES as u64;
    if actual > limit {
        return Err(ConversionError::LimitExceeded { what: "bytes of an unpacked column", actual, limit });
    }
    let is_lenient = options.dialect.tolerance == Tolerance::Lenient;
    match of_values(array, wanted, options) {
        // pandas gives a column without values the type of floats.
        Err(ConversionError::Type { .. })
            if is_lenient
                && options.dialect.survey.is_some()
                && array.logical_null_count() == array.len() =>
        {
            if !array.is_empty() {
                options.change(Change::NoValues, 0)?;
            }
            Ok(new_null_array(&arrow_type(wanted), array.len()))
        }
        converted => converted,
    }
}

fn of_values(
    array: &ArrayRef,
    wanted: &DataType,
    options: ConversionOptions<'_>,
) -> Result<ArrayRef, ConversionError> {
    if let Some(converted) = wrapped::converted(array, wanted, options) {
        return converted;
    }
    let canonical = &arrow_type(wanted);
    let by_digits = || digits::converted(array, wanted, options);
    match (wanted, array.data_type()) {
        (_, ArrowType::Null) => Ok(new_null_array(canonical, array.len())),
        (DataType::Bool, ArrowType::Boolean) => Ok(array.clone()),
        (DataType::Duration, _) => durations::durations(array, options),
        (
            DataType::Int32
            | DataType::Int64
            | DataType::UInt64
            | DataType::Float32
            | DataType::Float64
            | DataType::Decimal { .. },
            ArrowType::Duration(_),
        ) => Err(ConversionError::wrong_type(wanted, format!("durations; {SECONDS_ADVICE}"))),
        (DataType::Int64, ArrowType::UInt64) => {
            casts::cast_exactly(array, canonical, "int64; use the type `uint64`")
        }
        (DataType::Int32 | DataType::Int64 | DataType::UInt64, found) if found.is_integer() => {
            casts::cast_exactly(array, canonical, wanted)
        }
        (DataType::Int32 | DataType::Int64 | DataType::UInt64, found) if found.is_floating() => {
            options.converted(Conversion::WholeFloats, wanted);
            casts::whole_floats(array, canonical, wanted)
        }
        (DataType::Float32 | DataType::Float64, found) if found.is_floating() => {
            casts::floats(array, canonical, wanted).or_else(|_| by_digits())
        }
        (DataType::Float32 | DataType::Float64, found) if found.is_integer() => {
            options.converted(Conversion::Integers, wanted);
            casts::cast_exactly(array, canonical, wanted).or_else(|_| by_digits())
        }
        (DataType::Float32 | DataType::Float64, found) if found.is_decimal() => {
            options.converted(Conversion::Decimals, wanted);
            by_digits()
        }
        (DataType::Decimal { .. }, found) if found.is_floating() || found.is_string() => {
            options.converted(if found.is_string() { Conversion::Text } else { Conversion::Floats }, wanted);
            by_digits()
        }
        (DataType::Json, found) if found.is_numeric() || *found == ArrowType::Boolean => {
            options.converted(Conversion::Scalars, wanted);
            by_digits()
        }
        (DataType::Timestamp, _) if digits::has_fractions(array) => by_digits(),
        (DataType::Decimal { .. }, found) if found.is_integer() => {
            options.converted(Conversion::Integers, wanted);
            casts::cast_exactly(array, canonical, wanted)
        }
        (DataType::Decimal { .. }, found) if found.is_decimal() => casts::decimals(array, canonical, wanted),
        (DataType::Int32 | DataType::Int64 | DataType::UInt64, found) if found.is_decimal() => {
            options.converted(Conversion::Decimals, wanted);
            casts::decimals(array, canonical, wanted)
        }
        (DataType::Date, _) => times::dates(array, options),
        (DataType::Timestamp, _) => times::timestamps(array, options),
        (DataType::String, found) if found.is_string() => text_and_bytes::canonical(array, canonical),
        (DataType::Json, found) if found.is_string() => text_and_bytes::json(array),
        (DataType::Bytes, found) if found.is_binary() => text_and_bytes::canonical(array, canonical),
        (DataType::Uuid, _) => text_and_bytes::uuids(array),
        (DataType::List(element), _) => nested::lists(array, element, options),
        (DataType::Vector { double, length }, _) => nested::vectors(array, *double, *length, options),
        (DataType::Map(value), _) => nested::maps(array, value, options),
        (DataType::Struct(fields), ArrowType::Struct(_)) => nested::structs(array, fields, options),
        (_, found) => Err(ConversionError::wrong_type(wanted, type_name(found))),
    }
}
