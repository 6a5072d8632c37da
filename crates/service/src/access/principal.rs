//! Principals without a name of their own: callers of an embedded store are `local:USER`, and callers from the network are
//! `anonymous` before access was granted.

use lineate_types::Principal;

/// The user of this process.
pub(crate) fn local() -> Principal {
    Principal(format!("local:{}", lineate_os::user()))
}

/// Any caller from the network, before access was granted.
pub(crate) fn anonymous() -> Principal {
    Principal("anonymous".to_owned())
}
