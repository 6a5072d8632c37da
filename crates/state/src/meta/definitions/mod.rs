//! Applies definitions to the catalog, and records their versions.

pub(super) mod define;
pub(super) mod definition_hash;
