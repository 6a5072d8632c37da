//! Linux and macOS.

pub(crate) mod child;
pub(crate) mod files;
pub(crate) mod permissions;
pub(crate) mod process;
