//! The types of pandas that Arrow stores as other types. Without their name, the stored values mean something else.

use arrow::datatypes::{DataType as ArrowType, Field};
use lineate_types::{NoticeCode, phrase};

use crate::{Notices, conversion_error::ConversionError};

/// What to say about a column for which [`is_period`] holds.
pub(crate) const PERIOD_ADVICE: &str = "is a pandas Period; convert it with `.dt.to_timestamp()`";

/// A count of months, days or other periods since 1970.
const PERIOD: &str = "pandas.period";
/// A struct of `left` and `right`. Only the type says which of them belong to the interval.
const INTERVAL: &str = "pandas.interval";

/// Whether a column has pandas Periods, at any depth.
pub(crate) fn is_period(foreign: &Field) -> bool {
    has_extension(foreign, PERIOD)
}

/// Checks a column that gets a canonical type, which has no place for the meaning of a pandas type.
///
/// # Errors
/// It has Periods.
pub(crate) fn check_converted(
    foreign: &Field,
    column: &str,
    notices: &Notices,
) -> Result<(), ConversionError> {
    if is_period(foreign) {
        return Err(ConversionError::Type { path: String::new(), why: phrase!("it {PERIOD_ADVICE}") });
    }
    if has_extension(foreign, INTERVAL) {
        let message = "pandas Intervals read as their `left` and `right`, without the side that is closed";
        notices.add(NoticeCode::Converted, column, message);
    }
    Ok(())
}

/// Notes Periods in a column of labels that keeps its type.
pub(crate) fn note_kept(foreign: &Field, notices: &Notices) {
    if is_period(foreign) {
        let message = "pandas Periods, which other readers than pandas get as counts since 1970; for dates, convert them with \
                       `.dt.to_timestamp()`";
        notices.add(NoticeCode::DoubtfulValues, foreign.name(), message);
    }
}

fn has_extension(field: &Field, name: &str) -> bool {
    field.extension_type_name() == Some(name) || has_inside(field.data_type(), name)
}

fn has_inside(data_type: &ArrowType, name: &str) -> bool {
    match data_type {
        ArrowType::List(child)
        | ArrowType::LargeList(child)
        | ArrowType::ListView(child)
        | ArrowType::LargeListView(child)
        | ArrowType::FixedSizeList(child, _)
        | ArrowType::Map(child, _)
        | ArrowType::RunEndEncoded(_, child) => has_extension(child, name),
        ArrowType::Struct(fields) => fields.iter().any(|field| has_extension(field, name)),
        ArrowType::Dictionary(_, values) => has_inside(values, name),
        _ => false,
    }
}
