//! Resolves definitions as applying them would, without a command.

use lineate_replica::Replica;
use lineate_state::catalog::{Catalog, Revising, authored};

use super::{engine::Engine, identity};
use crate::Result;

/// The catalog before and after some definitions that are not applied. Internal.
#[doc(hidden)]
pub struct Unapplied {
    /// What the store has.
    pub stored: Catalog,
    /// What it would have. Another request can take the ids of its new views and histories, so no rows may be read by these.
    pub planned: Catalog,
}

impl Unapplied {
    /// Blocks.
    pub(crate) fn of(replica: &Replica, file: &authored::Definitions, revising: Revising) -> Result<Self> {
        let stored = replica.meta().catalog().clone();
        let plan = stored.plan_revising(file, &Engine(replica.expressions), revising)?;
        plan.resolved.views.iter().try_for_each(|view| identity::check(replica, &stored, view))?;
        Ok(Self { planned: stored.with_plan(&plan), stored })
    }
}
