//! Windows 10 and later, with NTFS. Only the standard library is used, so there is no unsafe code.

pub(crate) mod child;
pub(crate) mod files;
pub(crate) mod permissions;
pub(crate) mod process;
