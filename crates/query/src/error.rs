//! The errors of queries.

use std::{
    error::Error as _,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use arrow::error::ArrowError;
use datafusion::{common::SchemaError, error::DataFusionError};
use lineate_types::{Action, ErrorCode, ErrorKind, ErrorReason, HasKind, Phrase, Problem};

use crate::corrections::as_written;

/// A query cannot be planned or answered.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The statement is invalid.
    #[error("{0}")]
    Invalid(String),
    /// An error that advises an action, or has a code for clients.
    #[error(transparent)]
    Problem(#[from] Problem),
    /// A result does not fit its type. A query with this error is tried again with wide quotients.
    #[error("{0}")]
    Overflow(String),
    /// There is no such table.
    #[error("{0}")]
    NotFound(String),
    /// The caller may not read a table.
    #[error("{0}")]
    Forbidden(String),
    /// The query took too long.
    #[error("the query was stopped after {} s; read fewer rows, or raise `query_timeout` of the server", .0.as_secs())]
    TimedOut(Duration),
    /// The client took no rows.
    #[error("the query was stopped, because its client did not read any rows for {} s", .0.as_secs())]
    Idle(Duration),
    /// The catalog returned an error.
    #[error(transparent)]
    State(#[from] lineate_state::Error),
    /// The node returned an error.
    #[error(transparent)]
    Node(#[from] lineate_node::Error),
    /// A training set cannot be read.
    #[error(transparent)]
    Training(#[from] lineate_training::Error),
    /// Rows cannot be read or decoded.
    #[error(transparent)]
    Segment(#[from] lineate_segment::Error),
    /// The process at the other end has ended.
    #[error("the connection between the server and the process of the query was closed")]
    Disconnected,
    /// The query engine or the other process returned an error.
    #[error("{message}")]
    Engine {
        /// What the caller can do about it.
        kind: ErrorKind,
        /// What went wrong.
        message: String,
    },
}

/// The result type of this crate.
pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// A limit was reached. Clients do not repeat such a query on another node.
    pub(crate) fn exhausted(message: String) -> Self {
        Self::Engine { kind: ErrorKind::ResourceExhausted, message }
    }

    /// The machine has no threads or processes left for now.
    pub(crate) fn unavailable(message: String) -> Self {
        Self::Engine { kind: ErrorKind::Unavailable, message }
    }

    /// Adds how to write text, if the error is about one of these plain names, with which an expression compares a value.
    pub(crate) fn with_advice_on_text(self, compared: &[String]) -> Self {
        let Self::Engine { kind, message } = self else { return self };
        let is_unknown =
            |name: &&String| message.contains(&format!("No field named {}.", name.to_lowercase()));
        let advised = compared.iter().find(is_unknown).map(|name| with_single_quotes(&message, name));
        Self::Engine { kind, message: advised.unwrap_or(message) }
    }

    /// An error that was taken apart on its way through the engine, or to the other process.
    pub(crate) fn from_parts(kind: ErrorKind, code: Option<ErrorCode>, text: Phrase) -> Self {
        match code {
            Some(code) => Problem::new(kind, text).with_code(code).into(),
            None if text.actions().is_empty() => Self::Engine { kind, message: text.to_string() },
            None => Problem::new(kind, text).into(),
        }
    }

    /// A bug.
    pub(crate) fn internal(message: impl Into<String>) -> Self {
        Self::Engine { kind: ErrorKind::Internal, message: message.into() }
    }
}

impl HasKind for Error {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Invalid(_) | Self::Overflow(_) => ErrorKind::Invalid,
            Self::NotFound(_) => ErrorKind::NotFound,
            Self::Forbidden(_) => ErrorKind::PermissionDenied,
            Self::TimedOut(_) | Self::Idle(_) => ErrorKind::ResourceExhausted,
            Self::State(error) => error.kind(),
            Self::Node(error) => error.kind(),
            Self::Training(error) => error.kind(),
            Self::Segment(error) => error.kind(),
            Self::Disconnected => ErrorKind::Unavailable,
            Self::Problem(problem) => problem.kind(),
            Self::Engine { kind, .. } => *kind,
        }
    }

    fn reason(&self) -> Option<ErrorReason<'_>> {
        match self {
            Self::Problem(problem) => problem.reason(),
            _ => None,
        }
    }

    fn actions(&self) -> Vec<Action> {
        match self {
            Self::Problem(problem) => problem.actions(),
            Self::State(error) => error.actions(),
            Self::Node(error) => error.actions(),
            Self::Training(error) => error.actions(),
            _ => Vec::new(),
        }
    }
}

impl From<DataFusionError> for Error {
    fn from(error: DataFusionError) -> Self {
        // Operators share errors and add context to them. What matters is where they come from.
        let (kind, message) = match error.find_root() {
            DataFusionError::External(cause) => match cause.downcast_ref::<Self>() {
                Some(Self::Overflow(why)) => return Self::Overflow(why.clone()),
                Some(own) => return Self::from_parts(own.kind(), own.code(), own.phrase()),
                // Such as a regular expression that is none.
                None => (ErrorKind::Invalid, cause.to_string()),
            },
            DataFusionError::SQL(cause, _) => (ErrorKind::Invalid, cause.to_string()),
            DataFusionError::Plan(why) if why.contains(NO_SIGNATURE) && !why.contains(NO_MATCH) => {
                let function = why.split(NO_SIGNATURE).next().unwrap_or_default();
                let advice = "cast them, as in `CAST(doc ->> 'a' AS DOUBLE)`";
                (ErrorKind::Invalid, format!("{function} takes no arguments of these types; {advice}"))
            }
            DataFusionError::Plan(why) => (ErrorKind::Invalid, of_plan(&as_written(without_coercion(why)))),
            DataFusionError::Execution(why) if why.starts_with("get_field function requires all") => {
                (ErrorKind::Invalid, COMPUTED_KEY.to_owned())
            }
            DataFusionError::Execution(why) if why.contains("type Utf8 is not Struct") => {
                (ErrorKind::Invalid, FIELD_OF_TEXT.to_owned())
            }
            DataFusionError::Execution(why) => (ErrorKind::Invalid, without_coercion(why).to_owned()),
            DataFusionError::Internal(why) if why.starts_with("No functions registered") => {
                (ErrorKind::Invalid, OVER_IN_EXPRESSION.to_owned())
            }
            DataFusionError::IoError(cause) => of_temporary_file(cause),
            DataFusionError::ArrowError(cause, _) => match cause.as_ref() {
                ArrowError::IoError(_, cause) => of_temporary_file(cause),
                overflow @ ArrowError::ArithmeticOverflow(_) => return Self::Overflow(of_value(overflow)),
                other => (ErrorKind::Invalid, of_value(other)),
            },
            DataFusionError::SchemaError(cause, _) => (ErrorKind::Invalid, as_written(&of_schema(cause))),
            DataFusionError::NotImplemented(what) => {
                (ErrorKind::Invalid, format!("not supported: {}", of_unsupported(what)))
            }
            // Operators only spill after this variant, and it has nothing but a text.
            DataFusionError::ResourcesExhausted(why) if why.contains(BESIDE_OTHER_QUERIES) => {
                return Problem::busy(why).into();
            }
            DataFusionError::ResourcesExhausted(why) => (ErrorKind::ResourceExhausted, why.clone()),
            other => (ErrorKind::Internal, other.strip_backtrace()),
        };
        Self::Engine { kind, message }
    }
}

/// Ends the refusal of memory that other queries have taken.
pub(crate) const BESIDE_OTHER_QUERIES: &str = "while other queries run; try again later";

/// Follows the function in the message about arguments that fit none of its signatures.
const NO_SIGNATURE: &str = " failed to match any signature";

/// Begins the part of that message which lists the signatures. Only some messages have it.
const NO_MATCH: &str = "No function matches";

/// The error for `lag(x) OVER (…)` in a feature or a rule, whose engine has no functions over several rows.
const OVER_IN_EXPRESSION: &str = "an expression sees one row, so it cannot have `OVER`; for earlier events, use an aggregate such as \
                                  `last_k` (docs/events.md), or a derived view";

/// The error for `map[column]`.
const COMPUTED_KEY: &str = "the key in `map[key]` must be a constant; for a key from a column, write `map_extract(map, key)[1]`, \
                            which is null if the map lacks the key";

/// The error for `doc['a']` and `doc.a` of JSON.
const FIELD_OF_TEXT: &str =
    "only maps and structs have fields like this; for a field of JSON, write `doc ->> 'a'`";

/// Parts of the planner's messages, and what to write instead.
const ADVICE: [(&[&str], &str); 10] = [
    (
        &[
            "Window function calls are not allowed in WHERE",
            "Window function calls are not allowed in HAVING",
        ],
        "For a condition on a window function, write `QUALIFY`, or select it in a subquery.",
    ),
    (
        &["arithmetic expression Timestamp(", "arithmetic expression Date32"],
        "Write a length as `INTERVAL '1 day'`, and a time as `TIMESTAMP '2024-01-01'` or `CAST(text AS TIMESTAMP)`.",
    ),
    (
        &["arithmetic expression Utf8", "Utf8 to valid types", "Utf8View to valid types"],
        "To calculate with a text, cast it, as in `CAST(doc ->> 'a' AS DOUBLE)`. `a || b` joins texts, and `md5_number_lower(text)` is a hash as a number.",
    ),
    (
        &["Interval(MonthDayNano) / ", "Duration(µs) / ", "Duration(µs) * ", " * Duration(µs)"],
        "For the minutes between two times, write `extract(epoch FROM b - a) / 60`.",
    ),
    (&["function 'dateadd'", "function 'date_add'"], "For a later time, write `t + n * INTERVAL '1 day'`."),
    (
        &["table function 'unnest'"],
        "For the items of a list in each row, write `SELECT id, unnest(list) FROM t`.",
    ),
    (&["function 'hash'"], "For a hash that never changes, write `md5(text)` or `md5_number_lower(text)`."),
    (
        &["Invalid function 'json", "function 'get_json_object'"],
        "For a field of JSON, write `doc ->> 'a'` or `doc ->> '$.a.b[0]'`, and cast that text.",
    ),
    (
        &["function 'skewness'"],
        "Select `(x - avg(x) OVER ()) / stddev_pop(x) OVER () AS z` in a subquery, and write `avg(power(z, 3))`.",
    ),
    (
        &["function 'kurtosis'"],
        "Select `(x - avg(x) OVER ()) / stddev_pop(x) OVER () AS z` in a subquery, and write `avg(power(z, 4)) - 3`.",
    ),
];

/// Describes an error of the planner. The command line only keeps the line breaks that are followed by spaces.
fn of_plan(why: &str) -> String {
    let no_match = why.find(NO_MATCH).filter(|_| why.contains(NO_SIGNATURE));
    let message = no_match.and_then(|start| why.get(start..)).unwrap_or(why);
    let message = message.replace("\nDid you mean", " Did you mean").replace("\n\t", "\n  ");
    if let Some((_, advice)) = ADVICE.iter().find(|(signs, _)| signs.iter().any(|sign| why.contains(*sign))) {
        return format!("{message}\n  {advice}");
    }
    if why.starts_with("LambdaVariable field and schema field mismatch") {
        return "the type of a list is not known in time for its lambda; cast the list, as in `CAST(… AS DOUBLE[])`"
            .to_owned();
    }
    let given = why.split_once("coercion from ").and_then(|(_, rest)| rest.split_once(" to the signature"));
    if given.is_some_and(|(types, _)| ["List(", "Decimal", "Float"].iter().all(|part| types.contains(part))) {
        return format!(
            "{message}\n  Cast the decimals to DOUBLE, or the floats to a decimal. A whole number beyond 64 bits is a decimal; for a float, write an exponent, as in 1e20."
        );
    }
    message
}

/// The reason why a function refuses its arguments, without the functions that have passed it on.
fn without_coercion(why: &str) -> &str {
    let Some((_, reason)) = why.rsplit_once("user-defined coercion failed with: Error during planning: ")
    else {
        return why;
    };
    // The only candidate is `UserDefined`.
    reason.split_once("\n\tCandidate functions").map_or(reason, |(before, _)| before)
}

/// Describes a form that the engine cannot compute. For some, its message is a dump of its own structures.
fn of_unsupported(what: &str) -> String {
    let dump = what.strip_prefix("Physical plan does not support logical expression ");
    match dump.and_then(|dump| dump.split('(').next()) {
        Some("ScalarSubquery" | "SetComparison") => {
            "this form of subquery in this place; write it as a join".to_owned()
        }
        Some("InSubquery" | "Exists") => {
            "`EXISTS` or `IN (SELECT …)` in this place; write it as a join, or as `(SELECT count(*) FROM … WHERE …) > 0`"
                .to_owned()
        }
        Some("OuterReferenceColumn") => {
            "a column of an outer table in this place; write it as a join, or write `SELECT id, unnest(list) FROM t` for `FROM t, unnest(list)`"
                .to_owned()
        }
        _ if what.starts_with("Unsupported interval argument") => {
            "an `INTERVAL` that is no constant; write `n * INTERVAL '1 day'`".to_owned()
        }
        _ if what.starts_with("Operator #>") => "`#>` and `#>>`; write `doc ->> '$.a.b[0]'`".to_owned(),
        _ if what.starts_with("Unsupported ast node ") => {
            let node = what.trim_start_matches("Unsupported ast node ").trim_start_matches("in sqltorel: ");
            let form: String = node.chars().take_while(char::is_ascii_alphanumeric).collect();
            format!("the syntax `{form}` in this place; docs/sql.md describes the dialect")
        }
        _ if what.starts_with("Unsupported LIMIT expr") || what.starts_with("Unsupported OFFSET expr") => {
            "this `LIMIT` or `OFFSET`; write a constant integer of at most 64 bits".to_owned()
        }
        _ => as_written(what),
    }
}

/// Describes an error of a calculation. A large decimal that meets a quotient or a constant is converted to its type.
fn of_value(cause: &ArrowError) -> String {
    let message = cause.to_string();
    if message.contains("Invalid timezone") {
        return format!("{message}; write a name such as 'America/New_York', or an offset such as '-05:00'");
    }
    if message.contains("Cannot cast to Decimal128(38, 17)") {
        return format!("{message}; beside a quotient or an average, cast such a value to DECIMAL(60, 10)");
    }
    if message.contains("Cannot cast to Decimal128(38, 15)") {
        return format!(
            "{message}; beside a constant with a point, a decimal gets 15 places, so cast the constant, as in `CAST(0.5 AS DECIMAL(38, 1))`, or cast the decimal to DOUBLE"
        );
    }
    message
}

/// Describes an error about columns. An unknown name that needs its double quotes was probably meant as text.
fn of_schema(cause: &SchemaError) -> String {
    // The engine adds the parameter of a lambda to the columns, as one of a table with such a name.
    if let SchemaError::AmbiguousReference { field } = cause
        && field.relation.as_ref().is_some_and(|relation| relation.table().starts_with("lambda_"))
    {
        let name = &field.name;
        return format!(
            "the parameter `{name}` of a lambda has the name of a column, so rename the parameter"
        );
    }
    let SchemaError::FieldNotFound { field, valid_fields } = cause else { return cause.to_string() };
    // The command line only keeps the line breaks of a message that are followed by an indentation.
    let cause = cause
        .to_string()
        .replace("\nValid fields", "\n  Valid fields")
        .replace("\nColumn names", "\n  Column names");
    let is_plain = field.name.starts_with(|c: char| !c.is_ascii_digit())
        && field.name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_');
    let is_column = valid_fields.iter().any(|valid| valid.name.eq_ignore_ascii_case(&field.name));
    if is_plain || is_column || field.relation.is_some() {
        return cause;
    }
    with_single_quotes(&cause, &field.name)
}

fn with_single_quotes(cause: &str, text: &str) -> String {
    format!(
        "{cause}\n  Text takes single quotes: '{}'. Double quotes are for names.",
        text.replace('\'', "''")
    )
}

/// Describes an error of the files with what does not fit into memory. The query engine opens no others. Their paths are left out.
fn of_temporary_file(cause: &io::Error) -> (ErrorKind, String) {
    // The query engine wraps errors of the system in others.
    let (mut first, mut next) = (cause, cause.source());
    while let Some(inner) = next {
        (first, next) = (inner.downcast_ref().unwrap_or(first), inner.source());
    }
    match first.kind() {
        // Without space, their directory is missing. The last one stands for the limit of the query.
        io::ErrorKind::StorageFull
        | io::ErrorKind::NotFound
        | io::ErrorKind::QuotaExceeded
        | io::ErrorKind::Other => {
            let why = "the query needs more disk space than there is for queries; sort or join fewer rows";
            (ErrorKind::ResourceExhausted, why.to_owned())
        }
        other => (ErrorKind::Unavailable, format!("a temporary file of the query cannot be used: {other}")),
    }
}

impl From<Error> for lineate_node::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Node(error) => error,
            Error::Problem(problem) => Self::Problem(problem),
            other if !other.actions().is_empty() => Problem::new(other.kind(), other.phrase()).into(),
            other => Self::Query { kind: other.kind(), why: other.to_string() },
        }
    }
}

impl From<ArrowError> for Error {
    fn from(error: ArrowError) -> Self {
        Self::Node(error.into())
    }
}

/// Runs work whose end another process waits for. A panic becomes an error.
pub(crate) fn without_panic<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default();
        Err(Error::internal(format!("the query panicked: {text}")))
    })
}

/// Wraps an error, so that the query engine passes it on.
pub(crate) fn passed_on(error: impl Into<Error>) -> DataFusionError {
    DataFusionError::External(Box::new(error.into()))
}

#[cfg(test)]
mod tests {
    use std::{fmt, sync::Arc};

    use arrow::datatypes::{DataType, Field, Schema};

    use super::*;

    #[test]
    fn a_panic_becomes_an_error_with_its_message() {
        let error =
            without_panic::<()>(|| std::panic::resume_unwind(Box::new("on purpose"))).expect_err("it panics");
        assert_eq!(error.to_string(), "the query panicked: on purpose");
    }

    #[test]
    fn mistakes_with_text_and_json_say_what_to_write() {
        let columns = Arc::new(Schema::new(vec![Field::new("doc", DataType::Utf8, true)]));
        for (text, advice) in [
            ("doc['a']", "write `doc ->> 'a'`"),
            ("2 * (doc ->> 'a')", "`CAST(doc ->> 'a' AS DOUBLE)`"),
            ("md5(doc) % 10", "`md5_number_lower(text)`"),
            ("doc + '-'", "`a || b`"),
            ("CAST(doc AS TIMESTAMP) + doc", "`INTERVAL '1 day'`"),
            ("round(doc ->> 'a')", "'round' takes no arguments of these types"),
        ] {
            let message = crate::compile(text, &columns).expect_err(text).to_string();
            assert!(message.contains(advice) && !message.contains("bug"), "{text}: {message}");
        }
    }

    #[test]
    fn a_failing_disk_is_no_fault_of_the_caller() {
        const FULL: i32 = 28;
        const UNREADABLE: i32 = 5;
        let arrow = |cause: io::Error| DataFusionError::from(ArrowError::from(cause));
        for (error, kind) in [
            (arrow(io::Error::other("more than the limit in /data/tmp")), ErrorKind::ResourceExhausted),
            (
                arrow(DataFusionError::IoError(io::Error::from_raw_os_error(FULL)).into()),
                ErrorKind::ResourceExhausted,
            ),
            (DataFusionError::IoError(io::Error::from_raw_os_error(UNREADABLE)), ErrorKind::Unavailable),
            (DataFusionError::from(ArrowError::DivideByZero), ErrorKind::Invalid),
            // What functions say about a regular expression.
            (DataFusionError::External(Box::new(fmt::Error)), ErrorKind::Invalid),
        ] {
            let error = Error::from(error);
            assert_eq!(error.kind(), kind, "{error}");
            assert!(!error.to_string().contains("/data"), "{error}");
        }
    }
}
