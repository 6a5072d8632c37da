//! Error kinds on the wire: gRPC codes, HTTP statuses, and the details that travel with them.
//!
//! An error is sent as a gRPC status whose details are a `google.rpc.Status` with one
//! `lineate.v1.ErrorDetail` inside, as clients in any language expect them. The code alone also determines the kind,
//! for statuses that come from elsewhere (a proxy, tonic itself, a deadline).

use std::collections::BTreeMap;

use lineate_types::{ErrorCode, ErrorKind, ErrorReason, HasKind};
use prost::Message;
use tonic::Code;

use crate::{CODE, COLUMN, EXPECTED, actions, v1::ErrorDetail};

const DETAIL_TYPE_URL: &str = "type.googleapis.com/lineate.v1.ErrorDetail";
/// Bytes of the message in the details. All headers of an answer together stay below 8 KiB, which is the limit of clients in some
/// languages; Lineate's own client accepts more.
const MESSAGE_BYTES: usize = 2_304;
/// Bytes of the actions in the details, besides those that the message leaves unused.
const ACTION_BYTES: usize = 128;
/// The maximum size of the plain status message as a header. It is for clients that do not read the details.
const HEADER_MESSAGE_BYTES: usize = 1_536;
/// Bytes of the name of a column in the details.
const COLUMN_BYTES: usize = 128;
/// Bytes of the expected type in the details. A longer one, such as that of a struct, is only in the message.
const EXPECTED_BYTES: usize = 24;

/// The table: kind, gRPC code, HTTP status. Requests that can be repeated get 503: after other statuses, clients of some tools give up.
const TABLE: [(ErrorKind, Code, u16); 11] = [
    (ErrorKind::Invalid, Code::InvalidArgument, 400),
    (ErrorKind::NotFound, Code::NotFound, 404),
    (ErrorKind::AlreadyExists, Code::AlreadyExists, 409),
    (ErrorKind::Conflict, Code::Aborted, 409),
    (ErrorKind::NotLeader, Code::FailedPrecondition, 503),
    (ErrorKind::Unavailable, Code::Unavailable, 503),
    (ErrorKind::ResourceExhausted, Code::ResourceExhausted, 503),
    (ErrorKind::Unauthenticated, Code::Unauthenticated, 401),
    (ErrorKind::PermissionDenied, Code::PermissionDenied, 403),
    (ErrorKind::Corrupt, Code::DataLoss, 500),
    (ErrorKind::Internal, Code::Internal, 500),
];

/// `google.rpc.Status`, which clients of every language look for in `grpc-status-details-bin`.
#[derive(Clone, PartialEq, Message)]
struct RpcStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<prost_types::Any>,
}

/// The gRPC code of a kind.
pub fn code(kind: ErrorKind) -> Code {
    row(kind).1
}

/// The HTTP status of a kind.
pub fn http_status(kind: ErrorKind) -> u16 {
    row(kind).2
}

/// The kind a gRPC code stands for, if there are no details.
pub fn kind_of(code: Code) -> ErrorKind {
    match code {
        Code::Cancelled | Code::DeadlineExceeded => ErrorKind::Unavailable,
        // tonic returns this for a message that exceeds its size limit.
        Code::OutOfRange => ErrorKind::ResourceExhausted,
        Code::Unimplemented => ErrorKind::Invalid,
        known => {
            TABLE.iter().find(|(_, code, _)| *code == known).map_or(ErrorKind::Internal, |(kind, ..)| *kind)
        }
    }
}

/// The details of an error.
pub fn detail(error: &impl HasKind) -> ErrorDetail {
    let mut details = BTreeMap::new();
    if let Some(ErrorReason { code, column, expected }) = error.reason() {
        let column = column.map(|column| clip(column.to_owned(), COLUMN_BYTES, char::len_utf8));
        details.extend(column.map(|column| (COLUMN.to_owned(), column)));
        let expected = expected.filter(|expected| expected.len() <= EXPECTED_BYTES);
        details.extend(expected.map(|expected| (EXPECTED.to_owned(), expected.to_owned())));
        details.insert(CODE.to_owned(), code.as_str().to_owned());
    }
    ErrorDetail {
        kind: error.kind().as_str().to_owned(),
        message: clip(full_message(error), MESSAGE_BYTES, char::len_utf8),
        details,
        actions: actions(&error.actions()),
        ..ErrorDetail::default()
    }
}

/// The status of an error, with its details.
pub fn from_error(error: &impl HasKind) -> tonic::Status {
    from_detail(detail(error))
}

/// The status that carries these details.
pub fn from_detail(mut detail: ErrorDetail) -> tonic::Status {
    detail.message = clip(detail.message, MESSAGE_BYTES, char::len_utf8);
    keep_fitting_actions(&mut detail);
    let has_timed_out = reason(&detail).is_some_and(|reason| reason.code == ErrorCode::TimedOut);
    let code = if has_timed_out { Code::DeadlineExceeded } else { code(kind_of_detail(&detail)) };
    let message = clip(detail.message.clone(), HEADER_MESSAGE_BYTES, header_bytes);
    let status = RpcStatus {
        code: code as i32,
        // Some clients check that it is the one beside the details.
        message: message.clone(),
        details: vec![prost_types::Any {
            type_url: DETAIL_TYPE_URL.to_owned(),
            value: detail.encode_to_vec(),
        }],
    };
    tonic::Status::with_details(code, message, status.encode_to_vec().into())
}

/// The details of a status; made from its code and message if it carries none.
pub fn to_detail(status: &tonic::Status) -> ErrorDetail {
    let carried = RpcStatus::decode(status.details()).ok().and_then(|status| {
        let detail = status.details.into_iter().find(|any| any.type_url == DETAIL_TYPE_URL)?;
        ErrorDetail::decode(detail.value.as_slice()).ok()
    });
    carried.unwrap_or_else(|| {
        let code = match status.code() {
            Code::DeadlineExceeded => Some(ErrorCode::TimedOut),
            Code::OutOfRange => Some(ErrorCode::TooLarge),
            _ => None,
        };
        ErrorDetail {
            kind: kind_of(status.code()).as_str().to_owned(),
            message: status.message().to_owned(),
            details: code.map(|code| (CODE.to_owned(), code.as_str().to_owned())).into_iter().collect(),
            ..ErrorDetail::default()
        }
    })
}

/// What exactly is wrong, if these details say so. A code of a later release counts as none.
pub fn reason(detail: &ErrorDetail) -> Option<ErrorReason<'_>> {
    let code = detail.details.get(CODE).and_then(|name| ErrorCode::from_name(name))?;
    let value_of = |name: &str| detail.details.get(name).map(String::as_str);
    Some(ErrorReason { code, column: value_of(COLUMN), expected: value_of(EXPECTED) })
}

/// The kind these details name; a kind of a later release counts as internal.
pub fn kind_of_detail(detail: &ErrorDetail) -> ErrorKind {
    ErrorKind::from_name(&detail.kind).unwrap_or(ErrorKind::Internal)
}

fn row(kind: ErrorKind) -> (ErrorKind, Code, u16) {
    TABLE.into_iter().find(|(listed, ..)| *listed == kind).unwrap_or((
        ErrorKind::Internal,
        Code::Internal,
        500,
    ))
}

/// The message of an error, followed by those of its causes that it does not quote itself.
fn full_message(error: &dyn std::error::Error) -> String {
    let mut message = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        let text = inner.to_string();
        if !message.contains(&text) {
            message = format!("{message}: {text}");
        }
        cause = inner.source();
    }
    message
}

/// Drops the actions for which the headers have no room. The message still names them, as the command line does.
fn keep_fitting_actions(detail: &mut ErrorDetail) {
    let mut room = (MESSAGE_BYTES + ACTION_BYTES).saturating_sub(detail.message.len());
    detail.actions.retain(|action| {
        let Some(left) = room.checked_sub(action.encoded_len()) else { return false };
        room = left;
        true
    });
}

/// Cuts the middle out of a message that takes more than `limit` bytes: it begins with the place and ends with the reason.
fn clip(message: String, limit: usize, bytes_of: fn(char) -> usize) -> String {
    if message.chars().map(bytes_of).sum::<usize>() <= limit {
        return message;
    }
    let half = (limit - bytes_of('…')) / 2;
    let fitting = |characters: &mut dyn Iterator<Item = char>| {
        let bytes = characters.scan(0, |bytes, character| {
            *bytes += bytes_of(character);
            Some(*bytes)
        });
        bytes.take_while(|bytes| *bytes <= half).count()
    };
    let (head, tail) = (fitting(&mut message.chars()), fitting(&mut message.chars().rev()));
    let tail = message.chars().count() - tail;
    message.chars().take(head).chain(['…']).chain(message.chars().skip(tail)).collect()
}

/// Bytes of a character in a header, where most that are not letters or digits are written as `%XX`.
const fn header_bytes(character: char) -> usize {
    if character.is_ascii_alphanumeric() { 1 } else { 3 * character.len_utf8() }
}

#[cfg(test)]
mod tests {
    use lineate_types::{Action, Problem};

    use super::*;
    use crate::{Error, v1::error_detail::Remedy};

    #[test]
    fn every_kind_has_a_row_and_a_code_of_its_own() {
        for kind in ErrorKind::ALL {
            assert_eq!(row(kind).0, kind);
            assert_eq!(kind_of(code(kind)), kind);
            assert!(http_status(kind) >= 400);
        }
    }

    #[test]
    fn details_survive_the_way_through_a_status() {
        let sent = ErrorDetail {
            kind: "not_found".into(),
            message: "view `wether` does not exist; did you mean `weather`?".into(),
            details: BTreeMap::from([("view".into(), "wether".into())]),
            retry_after_us: Some(5),
            remedy: Remedy::Upload.into(),
            actions: actions(&[Action::apply_file()]),
        };
        let status = from_detail(sent.clone());
        assert_eq!(status.code(), Code::NotFound);
        assert_eq!(to_detail(&status), sent);
    }

    /// An error about a column.
    #[derive(Debug, thiserror::Error)]
    #[error("wrong")]
    struct Wrong(ErrorCode, String);

    impl HasKind for Wrong {
        fn kind(&self) -> ErrorKind {
            ErrorKind::Invalid
        }

        fn reason(&self) -> Option<ErrorReason<'_>> {
            Some(ErrorReason { code: self.0, column: Some(&self.1), expected: None })
        }
    }

    #[test]
    fn every_code_arrives_with_its_column() {
        for code in ErrorCode::ALL {
            let error = Wrong(code, "temp".into());
            let detail = to_detail(&from_error(&error));
            assert_eq!(reason(&detail), error.reason());
            assert_eq!(ErrorCode::from_name(code.as_str()), Some(code));
        }
        let long = detail(&Wrong(ErrorCode::WrongType, "x".repeat(10_000)));
        assert!(long.details.get(COLUMN).is_some_and(|column| column.len() <= COLUMN_BYTES));
    }

    #[test]
    fn an_action_arrives_beside_the_whole_message() {
        let status = from_error(&Problem::invalid(Action::resume_source("sales")));
        assert_eq!(status.message(), "`lineate source resume sales`");
        assert_eq!(to_detail(&status).actions, actions(&[Action::resume_source("sales")]));
    }

    #[test]
    fn a_status_from_elsewhere_has_details_too() {
        let detail = to_detail(&tonic::Status::deadline_exceeded("late"));
        assert_eq!((detail.kind.as_str(), detail.message.as_str()), ("unavailable", "late"));
        assert_eq!(reason(&detail), Some(ErrorCode::TimedOut.into()));
        assert_eq!(
            reason(&to_detail(&tonic::Status::out_of_range("long"))),
            Some(ErrorCode::TooLarge.into())
        );
        let garbage = tonic::Status::with_details(Code::Internal, "odd", vec![0xff; 3].into());
        assert_eq!(to_detail(&garbage).kind, "internal");
    }

    #[test]
    fn a_long_message_keeps_its_beginning_and_its_end() {
        let status = from_error(&Error::field("x", "é".repeat(10_000) + " is too long"));
        let detail = to_detail(&status);
        assert!(detail.message.len() > 2_000, "{}", detail.message);
        for message in [status.message(), &detail.message] {
            assert!(message.contains("é…é") && message.ends_with("é is too long"), "{message}");
        }
    }

    #[test]
    fn no_message_makes_headers_that_clients_refuse() {
        for text in ["<", "a", "é", "\n", "\u{10ffff}", "a b "] {
            let about_column = detail(&Wrong(ErrorCode::MissingRequestData, text.repeat(1_000)));
            let actions = actions(&vec![Action::check(text); 100]);
            let status = from_detail(ErrorDetail { message: text.repeat(100_000), actions, ..about_column });
            let answer = status.into_http::<()>();
            // As HTTP/2 counts them.
            let bytes = answer.headers().iter().map(|(name, value)| name.as_str().len() + value.len() + 32);
            let bytes: usize = bytes.sum();
            assert!(bytes < 8 * 1024 - 512, "{bytes} bytes for {text:?}");
        }
    }
}
