//! What the explanation of a prediction needs beside the walks of records: where the rows of a lookup came from, and which pushed rows a
//! walk down may have reached although they have no record.

use std::collections::BTreeMap;

use lineate_replica::Shared;
use lineate_state::meta::Meta;
use lineate_types::{Hash, ViewId};

use super::{Dependencies, Impact, Verdict, Walk};

/// Finds what some loads and seals depend on. The result includes them. `pushed_to` is the record of a view, and stands for pushed rows
/// that may not be sealed yet.
pub fn upstream_of_rows(meta: &Shared<Meta>, records: &[Hash], pushed_to: Option<Hash>) -> Impact {
    let size = meta.read().ledger().size();
    Walk::up_from_rows(meta, &mut Dependencies::at(size), records, pushed_to)
}

impl Impact {
    /// The views of which a walk has reached all rows, such as the output of a run that does not name the rows that it wrote.
    pub fn written_views(&self) -> &BTreeMap<ViewId, Verdict> {
        &self.written_views
    }
}
