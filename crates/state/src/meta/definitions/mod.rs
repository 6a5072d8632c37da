//! Applies definitions to the catalog, and records their versions.

mod computed;
pub(super) mod define;
pub(super) mod definition_hash;
