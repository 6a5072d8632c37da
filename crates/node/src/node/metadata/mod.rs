//! The handles for definitions, access, records and their texts.

mod access;
mod definitions;
mod records;
mod texts;

pub use access::AccessHandle;
pub use definitions::DefinitionsHandle;
pub use records::RecordsHandle;
pub use texts::TextsHandle;
