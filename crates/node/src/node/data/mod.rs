//! The handles for rows and files.

mod erasure_requests;
mod erasures;
mod exclusions;
mod exports;
mod files;
mod lookups;
mod outdated_copies;
mod reads;
mod writes;

pub use erasures::ErasuresHandle;
pub use exports::ExportsHandle;
pub use files::FilesHandle;
pub use lookups::LookupsHandle;
pub use reads::ReadsHandle;
pub use writes::WritesHandle;
