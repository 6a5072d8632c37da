//! Finds the kind of a load: the one that its command states, or else the one that follows from the fields of a load before level 20.

use lineate_types::{TimestampUs, ViewId};

use crate::{
    Error, Result,
    catalog::watches::holds_rows_of,
    command::{FilledFrom, Load, LoadKind},
    level::Level,
    meta::Meta,
};

/// What tells the kind of a load that does not state it.
pub(super) struct UnstatedKind {
    pub(super) view: ViewId,
    pub(super) has_files: bool,
    pub(super) filled_from: Option<FilledFrom>,
    pub(super) refreshed_for: Option<TimestampUs>,
}

impl Meta {
    /// Returns the kind of a load in a command. `refreshed_for` is the time in the position of a refresh.
    ///
    /// # Errors
    /// The command states a kind before level 20, or one that does not fit its files or its position.
    pub(super) fn check_load_kind(
        &self,
        load: &Load,
        refreshed_for: Option<TimestampUs>,
    ) -> Result<LoadKind> {
        let has_files = !load.sources.is_empty();
        if load.backfill.is_some() && !matches!(load.kind, Some(LoadKind::Values(_))) {
            return Err(Error::Invalid(
                "only a load that states that it fills values names their columns".into(),
            ));
        }
        let Some(kind) = load.kind else {
            let unstated =
                UnstatedKind { view: load.view, has_files, filled_from: load.filled_from, refreshed_for };
            return Ok(self.infer_load_kind(unstated));
        };
        self.check_level(Level::V0_20, "stating the kind of a load")?;
        let is_repeated = load.backfill.as_ref().is_some_and(|backfill| backfill.repeats.is_some());
        if (kind.names_files() && !is_repeated) != has_files
            || kind.refreshed_for() != refreshed_for
            || load.filled_from.is_some()
        {
            return Err(Error::Invalid(format!("the command of a load does not fit its kind {kind:?}")));
        }
        Ok(kind)
    }

    /// The catalog keeps removed views, so the answer is the same when the load is applied and whenever it is restored.
    pub(super) fn infer_load_kind(&self, load: UnstatedKind) -> LoadKind {
        let is_release = |from: FilledFrom| {
            let holds_for = self.catalog.view_by_id(from.view).and_then(holds_rows_of);
            self.catalog.view_by_id(load.view).is_some_and(|view| holds_for == Some(view.name.as_str()))
        };
        match (load.has_files, load.filled_from) {
            (true, None) => LoadKind::Files,
            (true, Some(from)) => LoadKind::Values(from),
            (false, None) => LoadKind::Refresh(load.refreshed_for),
            (false, Some(from)) if from.view == load.view => LoadKind::ReleaseDeletions(from),
            (false, Some(from)) if is_release(from) => LoadKind::Release(from),
            (false, Some(from)) => LoadKind::Fill(from),
        }
    }
}
