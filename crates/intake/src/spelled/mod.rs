//! Values as people and their programs spell them. These functions only say what a text can mean. Where that is one of two things, the
//! other values of the column decide (`survey`), or the user.

pub(crate) mod money;
pub(crate) mod numbers;
pub(crate) mod serial;
pub(crate) mod time_format;
pub(crate) mod times;
pub(crate) mod words;

/// Whether a text is a number or a time, and so hardly the name of a column.
pub(crate) fn is_value(text: &str) -> bool {
    numbers::Readings::of(text).is_some() || times::Readings::of(text).is_some()
}
