//! The options of a session. Drivers set the catalog of their address with them. There is only one, so nothing has to be kept.

use std::collections::BTreeMap;

use lineate_node::sql::CATALOG;
use lineate_service::{Error, Result};
use prost::Message;

use super::PROJECT;

/// Decoded options take far more memory than their bytes.
const OPTIONS_BYTES: usize = 4_096;
/// `CloseSessionResult.Status.CLOSED`.
const CLOSED: i32 = 1;

/// `SetSessionOptionsRequest`, which `arrow-flight` lacks.
#[derive(Message)]
struct Options {
    #[prost(btree_map = "string, message", tag = "1")]
    options: BTreeMap<String, OptionValue>,
}

/// The part of a `SessionOptionValue` that can be a catalog.
#[derive(Clone, PartialEq, Message)]
struct OptionValue {
    #[prost(string, optional, tag = "1")]
    text: Option<String>,
}

/// `CloseSessionResult`.
#[derive(Message)]
struct Closed {
    #[prost(int32, tag = "1")]
    status: i32,
}

/// Checks options, and returns a `SetSessionOptionsResult` without errors.
///
/// # Errors
/// One of them would change something. Drivers show the text of an error, but not the codes in a result.
pub(super) fn set_options(body: &[u8]) -> Result<Vec<u8>> {
    let is_catalog =
        |(name, value): (&String, &OptionValue)| name == "catalog" && value.text.as_deref() == Some(CATALOG);
    match (body.len() <= OPTIONS_BYTES).then(|| Options::decode(body)) {
        Some(Ok(Options { options })) if options.iter().all(is_catalog) => Ok(Vec::new()),
        _ => Err(Error::Invalid(format!(
            "the only option of a session is `catalog`, and the only catalog is `{CATALOG}`; to choose a project, send the header \
             `{PROJECT}`, in JDBC with `{PROJECT}=NAME` in the address"
        ))),
    }
}

/// Returns a `CloseSessionResult`.
pub(super) fn close() -> Vec<u8> {
    Closed { status: CLOSED }.encode_to_vec()
}
