//! Chooses the event time of the rows that are loaded into a view without times (`docs/time.md#tables-without-times`).
//!
//! A first load counts for all labels. So it is refused if it shows that the view should have had an event time.

use std::collections::BTreeSet;

use lineate_intake::{Reading, folded, infer::is_point_in_time, partitions_in};
use lineate_replica::read::distant_repeats;
use lineate_state::meta::LoadState;
use lineate_types::{DataType, Hash, HistoryId, Notice, NoticeCode, TimestampUs, ViewDefinition, ViewId};
use tokio::task::spawn_blocking;

use super::{
    Loading, Replaced, Segments,
    sources::{Source, Sources},
};
use crate::{Error, Result};

/// The event time of a first load: 1900-01-01T00:00:00Z. By default, Spark refuses to write earlier times to Parquet.
pub(super) const BEGINNING: TimestampUs = TimestampUs(-2_208_988_800_000_000);

impl Loading<'_> {
    /// Returns the event time of the rows that state none, or `None` if all must state one.
    ///
    /// # Errors
    /// The load replaces one of several writes. The time of that one is not recorded.
    pub(super) async fn default_event_time(
        &self,
        view: &ViewDefinition,
        reading: &Reading,
        sources: &Sources,
        read: &[&Source],
    ) -> Result<Option<TimestampUs>> {
        if !view.is_timeless() || reading.columns.contains_key(view.event_time.as_str()) {
            return Ok(None);
        }
        let Some(first) = read.first().copied().cloned() else { return Ok(None) };
        let intake = sources.intake(view, reading.clone());
        // If the file cannot be read, the load says why.
        let columns = spawn_blocking(move || intake.columns_in(&first.open().ok()?).ok()).await?;
        if columns.is_some_and(|columns| columns.contains(view.event_time.as_str())) {
            return Ok(None);
        }
        match (self.has_other_rows(view, read), self.replaced) {
            (false, _) => Ok(Some(BEGINNING)),
            (true, None) => Ok(Some(self.replica.commands.now())),
            (true, Some(_)) => Err(Error::Invalid(format!(
                "{view} has no event times and may have other rows, so a replacement must say from when it counts; add a column \
                 `{}` with that time, which is {BEGINNING} for a first load",
                view.event_time
            ))),
        }
    }

    /// For rows that state a time in the past, when the view has others. They may come from a query, which returns the times of
    /// earlier writes. `default` is the time of the rows that state none.
    pub(super) fn notice_of_earlier_times(
        &self,
        view: &ViewDefinition,
        default: Option<TimestampUs>,
        read: &[&Source],
        segments: &Segments,
    ) -> Option<Notice> {
        let is_meant =
            self.replaced.is_some() || self.request.reading.columns.contains_key(view.event_time.as_str());
        if !view.is_timeless() || is_meant {
            return None;
        }
        let now = default.unwrap_or_else(|| self.replica.commands.now());
        let has_earlier = segments.own.segments.iter().any(|info| info.event_times.min < now);
        (has_earlier && self.has_other_rows(view, read)).then(|| {
            let message = format!(
                "`{}` already has rows, and rows that state their `{}` also change earlier labels; if they should count from now \
                 on, load them without that column instead",
                view.name, view.event_time
            );
            Notice::new(NoticeCode::ChangesPast, message)
        })
    }

    /// Whether a view has got other rows since some files were dated as its first load.
    pub(super) fn is_no_longer_first(&self, view: ViewId, read: &[&Source]) -> bool {
        let view = self.replica.meta().catalog().view_by_id(view).cloned();
        view.is_some_and(|view| self.has_other_rows(&view, read))
    }

    /// Whether a view has rows beside those that are replaced. Its other versions count, unless they only have the same files.
    /// Otherwise, the next load after a change of the definition would give today's values to all labels.
    fn has_other_rows(&self, view: &ViewDefinition, read: &[&Source]) -> bool {
        if self.replaced.is_some_and(Replaced::is_all) {
            return false;
        }
        let files: BTreeSet<Hash> = read.iter().map(|source| source.identity).collect();
        let is_repeated = |load: &LoadState| {
            load.history != view.history
                && !load.files.is_empty()
                && load.files.iter().all(|file| file.is_some_and(|file| files.contains(&file)))
        };
        let meta = self.replica.meta();
        let versions = meta.catalog().view_versions(&view.project, &view.name);
        let histories: BTreeSet<HistoryId> = versions.into_iter().map(|version| version.history).collect();
        let has_loads = histories.iter().flat_map(|history| meta.loads_of(*history)).any(|(id, load)| {
            load.rows > 0
                && meta.withdrawn_at(load).is_none()
                && !is_repeated(load)
                && self.replaced.is_none_or(|replaced| !replaced.takes(&meta, id))
        });
        drop(meta);
        let rows = self.replica.rows();
        // Compacted rows do not say how they were written.
        let may_have_pushes = histories.iter().filter_map(|history| rows.history(*history)).any(|history| {
            history.unsealed().next().is_some() || history.sealed.values().any(|run| run.load.is_none())
        });
        has_loads || may_have_pushes
    }

    /// Checks the rows that got a default event time. Returns a notice unless they are a first load without any sign of times.
    ///
    /// # Errors
    /// A first load has times, or several rows for a key.
    pub(super) async fn check_default_event_time(
        &self,
        view: &ViewDefinition,
        time: TimestampUs,
        read: &[&Source],
        segments: &Segments,
    ) -> Result<Option<Notice>> {
        if time != BEGINNING {
            let message = format!(
                "`{}` already has rows, so rows without a time count from now on; keys that this load lacks keep their values \
                 (docs/time.md#tables-without-times)",
                view.name
            );
            return Ok(Some(Notice::new(NoticeCode::CountsFromNow, message)));
        }
        let rule = format!("{view} has no `event_time`, so its first load counts for labels of any time");
        let left_out = left_out(view, read, &segments.rows.notices);
        if let Some(column) = left_out.iter().find(|column| is_point_in_time(column)) {
            return Err(Error::Invalid(format!(
                "{rule}, but the data has `{column}`; if that says when a row happened, make it the view's `event_time`; if not, \
                 make it a feature, or drop it from the data"
            )));
        }
        if segments
            .own
            .segments
            .iter()
            .any(|info| info.event_times.min != time || info.event_times.max != time)
        {
            return Err(Error::Invalid(format!(
                "{rule}, but some of the rows have `{}`; state it in all rows, or in none",
                view.event_time
            )));
        }
        let (replica, cancellation) = (self.replica.clone(), self.cancellation.clone());
        let (loaded_view, own) = (view.clone(), segments.own.segments.clone());
        let distant =
            spawn_blocking(move || distant_repeats(&replica, &loaded_view, &own, &cancellation)).await??;
        if segments.rows.replaced > 0 || distant.rows > 0 {
            return Err(Error::Invalid(format!(
                "{rule}, but the data has several rows for a key; give the view an `event_time`, or keep one row for each key"
            )));
        }
        let has_times = view.features.iter().any(|feature| {
            matches!(feature.data_type, DataType::Timestamp | DataType::Date)
                || is_point_in_time(feature.name.as_str())
        });
        let message =
            format!("{rule}; if a column says when a row happened, make it the view's `event_time`");
        Ok((has_times || !left_out.is_empty()).then(|| Notice::new(NoticeCode::NoEventTime, message)))
    }
}

/// The columns of some files and of their directories that a view does not have.
fn left_out(view: &ViewDefinition, read: &[&Source], notices: &[Notice]) -> BTreeSet<String> {
    let own = view.keys.iter().map(|key| &key.name).chain(view.features.iter().map(|feature| &feature.name));
    let mut used: BTreeSet<String> =
        own.map(|name| folded(view.source_of(name).unwrap_or(name.as_str()))).collect();
    let columns_with = |code: NoticeCode| -> Vec<String> {
        notices.iter().filter(|notice| notice.code == code).map(|notice| notice.column.clone()).collect()
    };
    used.extend(columns_with(NoticeCode::ColumnRenamed).iter().map(String::as_str).map(folded));
    let in_paths = read.iter().flat_map(|source| partitions_in(&source.path)).map(|(name, _)| name);
    in_paths
        .chain(columns_with(NoticeCode::ColumnIgnored))
        .filter(|name| !used.contains(&folded(name)))
        .collect()
}
