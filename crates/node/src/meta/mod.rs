//! Definitions and ledger records: operations that change them, and queries for display.

mod access;
mod clock;
mod definitions;
mod erasure;
mod records;
mod removal;
mod retirement;
mod verify;

pub use access::AccessGrant;
pub(crate) use access::{
    change_share, govern, grant as grant_access, grant_role, revoke as revoke_access, revoke_role,
};
pub(crate) use clock::accept_clock;
pub(crate) use definitions::annotations::{annotations_of, readable_annotations_of};
pub use definitions::unapplied::Unapplied;
pub(crate) use definitions::{Applying, engine::Engine, set_default_project};
pub(crate) use erasure::{
    ERASED_BEFORE, OtherBlobs, erasable, erase, erase_again, erase_from_blobs, forget_unnamed_texts,
};
pub use erasure::{Erased, ErasedText};
pub use lineate_state::catalog::Annotations;
pub use records::approvals::Approved;
pub(crate) use records::approvals::approve;
pub(crate) use records::models::{promote, register_model};
pub(crate) use records::read_rows::{
    QUERY_JOB, empty_parameter, histories_of, records_of_rows, withdrawals_since,
};
pub(crate) use records::runs::{import, imported, imported_from, link, record_run_event, start_run};
pub(crate) use records::signing_key::use_signing_key;
pub use records::unsealed::UnsealedRuns;
pub(crate) use records::versions::{dataset, versioned};
pub use removal::{Removable, RemovedNodes};
pub(crate) use removal::{Scope, removable, remove};
pub use retirement::RetiredServices;
pub(crate) use retirement::{retirable, retire};
pub(crate) use verify::blob_users::made_with;
pub(crate) use verify::verify_store;
