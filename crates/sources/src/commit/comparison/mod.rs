//! Compares a table with its view, and finds the rows that make them equal (`docs/mirrors.md`). All kinds of source use it.
//!
//! Each row of both sides becomes a [digest](digests). These are [sorted on the disk](sorter), so memory depends neither on the number of
//! rows nor on how many one key has. One pass over them [decides](decisions), and a second reading fetches the rows to write.

mod decisions;
mod digests;
mod history;
mod own_rows;
mod rejections;
mod sorter;
mod uploaded;
mod version;

use std::sync::Arc;

use arrow::array::AsArray;
use lineate_node::{
    Error, Result,
    sources::{SourceFile, rejected, write::SourceRows},
};
use lineate_replica::read::{WantedRows, WantedVersions};
use lineate_segment::{schema::ViewSchema, segment::TimeRange};
use lineate_state::catalog::sources::{Origin, is_timed_by_source, name_in_data};
use lineate_types::{
    Action, DurationUs, Problem, TimestampUs, VersionedName, ViewDefinition, limits, phrase,
};
use tokio_util::sync::CancellationToken;

pub(super) use self::digests::RejectedKeys;
pub use self::uploaded::{UploadComparison, load_differences};
use self::{
    decisions::DecisionRules,
    digests::RowDigester,
    own_rows::OwnRows,
    version::{HoldingRules, VersionComparison},
};
use super::SourceWriter;

/// How a table is compared.
#[derive(Clone, Copy)]
pub(super) struct Comparison {
    /// When its differences were made or seen.
    pub(super) at: TimestampUs,
    /// Whether stored rows that it lacks are deleted.
    pub(super) deletes: bool,
}

/// The converted rows of a table.
pub(super) struct SpooledTable {
    /// One for each version. Empty if there are no rows.
    pub(super) files: Vec<SourceFile>,
    pub(super) rejected_keys: RejectedKeys,
    /// False if these are only the rows that a cursor has found.
    pub(super) is_whole: bool,
}

/// What a comparison has found. The numbers are those of the newest version.
pub(super) struct Differences {
    pub(super) rows: SourceRows,
    pub(super) written: u64,
    /// The stored rows that the table lacks, whether or not they are deleted.
    pub(super) vanished: u64,
    /// When the first row of any version expires that stands in for a later one.
    pub(super) restored_until: Option<i64>,
}

impl SourceWriter<'_> {
    /// How often unchanged data is compared, so that its rows do not expire. `None` if a comparison never writes unchanged rows again.
    ///
    /// With a `ttl` of four days, that is every day, and each comparison writes the rows again that are at least two days old.
    pub(crate) fn renewal_interval(&self) -> Option<DurationUs> {
        let periods = self.views().filter_map(|view| self.renewal_period_of(view));
        periods.min().map(|period| DurationUs(period.0 / 2))
    }

    /// Whether unchanged data must be compared again, given the age of the last comparison.
    pub(crate) fn is_renewal_due(&self, age: DurationUs) -> bool {
        self.renewal_interval().is_some_and(|interval| age >= interval)
    }

    /// Counts the keys or events that the view has now, for a cursor that does not compare them. `None` if the definition says what becomes
    /// of deleted rows.
    ///
    /// # Errors
    /// A segment is damaged, or this node does not lead.
    pub(crate) async fn count_view_rows(&self) -> Result<Option<u64>> {
        let source = &self.stored.source;
        if source.compare.is_some() || source.changes.is_some() {
            return Ok(None);
        }
        let view = Arc::new(self.targets.newest.clone());
        let has_events = view.identity.is_some();
        let columns = [ViewSchema::of(&view).deleted()];
        let up_to = rejected::read_point(self.node).await?;
        let now = self.node.time().now().max(self.node.time().time_of(up_to));
        let versions = if has_events { WantedVersions::All } else { WantedVersions::LatestAt(now) };
        // Earlier rows are usually loaded from elsewhere.
        let event_times = TimeRange { min: source.since.unwrap_or(TimestampUs::MIN), max: TimestampUs::MAX };
        let wanted = WantedRows { versions, keys: None, event_times };
        let stored = self.node.reads().open_rows(view, up_to, wanted, Arc::default()).await?;
        let stored = if has_events { stored.events_at(now) } else { stored };
        let stop = CancellationToken::new();
        let _stopping = stop.clone().drop_guard();
        let counting = tokio::task::spawn_blocking(move || {
            let mut count: u64 = 0;
            stored.read(0..limits::BUCKETS, &columns, None, &mut |rows| {
                count += rows.column(0).as_boolean().false_count() as u64;
                if stop.is_cancelled() { Err(Error::Cancelled) } else { Ok(()) }
            })?;
            Ok::<_, Error>(Some(count))
        });
        counting.await?
    }

    /// Checks that a comparison would not give today's rows to the earlier labels of a version that has started empty.
    ///
    /// # Errors
    /// The version must be filled first.
    pub(crate) fn check_filled(&self) -> Result<()> {
        let view = &self.targets.newest;
        let has_compared = self.stored.source.rereads_table() && self.stored.position.is_some();
        let is_accepted = self.findings().unfilled == Some(view.history.0);
        if !has_compared || is_accepted || view.created_time.is_none() || is_timed_by_source(view) {
            return Ok(());
        }
        let meta = self.node.meta().read();
        let has_rows = meta.loads_of(view.history).any(|(_, load)| load.rows > 0);
        let name = VersionedName { name: view.name.clone(), version: None };
        let Ok((_, earlier)) = meta.catalog().filling(&view.project, &name, None) else { return Ok(()) };
        // A fill would not copy withdrawn rows.
        let has_standing_rows = |version: &ViewDefinition| {
            meta.loads_of(version.history).any(|(_, load)| load.rows > 0 && meta.withdrawn_at(load).is_none())
        };
        let has_past =
            earlier.into_iter().any(|version| version.created_time.is_some() && has_standing_rows(version));
        if !has_past || has_rows {
            return Ok(());
        }
        Err(Problem::invalid(phrase!(
            "{view} is empty, and a comparison would give today's rows to earlier labels; run {fill} to keep the past, or {accept} and \
             then {replay} to start from today's rows";
            fill = Action::fill(&view.name),
            accept = Action::accept_gap(&view.name),
            replay = Action::replay_source(&view.name)
        )).into())
    }

    /// Compares a table with each version that gets rows. Commits nothing.
    pub(super) async fn compare(
        &self,
        table: SpooledTable,
        origin: &str,
        how: Comparison,
    ) -> Result<Differences> {
        let SpooledTable { files, rejected_keys, is_whole } = table;
        let replica = self.node.replica();
        let newest = &self.targets.newest;
        let up_to = rejected::read_point(self.node).await?;
        let erased = replica.erased_keys().await?;
        let rejected_keys = Arc::new(rejected_keys);
        let rules = replica.rules_of(newest)?.filter(|rules| rules.held_view().is_some());
        let holding = rules.zip(files.first().cloned()).map(|(rules, table)| HoldingRules {
            rules,
            schema: ViewSchema::of(newest),
            table,
        });
        let has_cursor = self.cursor().is_some();
        let stop = CancellationToken::new();
        let _stopping = stop.clone().drop_guard();

        let mut changed = Vec::new();
        let mut counts = None;
        let mut restored_until: Option<i64> = None;
        for (position, receiver) in self.targets.receivers.iter().enumerate() {
            let view = &receiver.view;
            if how.deletes && view.keys != newest.keys {
                return Err(other_keys(view));
            }
            let (digester, kept_for) = {
                let meta = self.node.meta().read();
                (
                    RowDigester::new(meta.catalog(), view, has_cursor, how.at),
                    meta.catalog().kept_for(view.history),
                )
            };
            let comparison = VersionComparison {
                node: self.node.clone(),
                view: view.clone(),
                table: files.get(position).cloned(),
                is_whole_table: is_whole,
                holding: holding.clone(),
                rejected: rejected_keys.clone(),
                erased: erased.of_view(replica, view),
                digester,
                own_rows: OwnRows::default(),
                rules: self.decision_rules(view, how, is_whole),
                needs_only_latest: view.identity.is_none() && is_timed_by_source(view) && !has_cursor,
                kept_from: kept_for
                    .map_or(TimestampUs::MIN, |period| self.node.time().now().saturating_sub(period)),
                up_to,
                origin: origin.to_owned(),
                stop: stop.clone(),
            };
            let (file, written, finder) = tokio::task::spawn_blocking(move || comparison.run()).await??;
            // With `max_drift`, a Delta mirror can skip versions, whose order would have decided.
            let source = &self.stored.source;
            if finder.has_ties && source.max_drift.is_some() && matches!(source.origin, Origin::Delta { .. })
            {
                return Err(Error::Invalid(format!(
                    "the table has different rows for one key and time of {view}, and with `max_drift`, nothing says which counts; \
                     keep one row for each key, or take the event time or the created time from a column that tells them apart"
                )));
            }
            changed.push(file);
            counts = counts.or(Some((written, finder.vanished)));
            restored_until = restored_until.into_iter().chain(finder.restored_until).min();
        }
        let (written, vanished) = counts.unwrap_or_default();
        Ok(Differences { rows: SourceRows::Compared(changed), written, vanished, restored_until })
    }

    /// Returns those rejected rows of a table that are not stored yet. If they are all that it has, the other stored ones are removed.
    pub(super) async fn compare_rejected(
        &self,
        spooled: Option<SourceFile>,
        is_whole: bool,
        name: String,
    ) -> Result<Option<SourceFile>> {
        let node = self.node.clone();
        let view = Arc::new(self.targets.rejected.clone());
        let up_to = rejected::read_point(self.node).await?;
        let versions = WantedVersions::LatestAt(node.time().now().max(node.time().time_of(up_to)));
        let wanted = WantedRows { versions, ..WantedRows::EVERYTHING };
        let stored = self.node.reads().open_rows(view.clone(), up_to, wanted, Arc::default()).await?;
        let comparing =
            move || rejections::changed_rejections(&node, &view, &stored, spooled.as_ref(), is_whole, name);
        tokio::task::spawn_blocking(comparing).await?
    }

    /// The column that says when a row of the table was last changed.
    pub(super) fn cursor(&self) -> Option<&str> {
        match &self.stored.source.origin {
            Origin::Table { cursor, .. } => cursor.as_deref(),
            _ => None,
        }
    }

    /// Whether each update of a row gives it a later event time.
    pub(super) fn is_timed_by_cursor(&self, view: &ViewDefinition) -> bool {
        let event_time = name_in_data(view, &view.event_time);
        self.cursor()
            .is_some_and(|cursor| is_timed_by_source(view) || cursor.eq_ignore_ascii_case(event_time))
    }

    /// The least cursor value that is not read yet. `None` during the first read, which ends with a comparison.
    fn next_cursor_value(&self) -> Option<i64> {
        let fields: serde_json::Value = serde_json::from_str(&self.stored_position()?).ok()?;
        fields.get("compared").and(fields.get("next"))?.as_i64()
    }

    /// The longest `ttl` with which a version's history can be read.
    fn longest_ttl(&self, view: &ViewDefinition) -> Option<DurationUs> {
        let meta = self.node.meta().read();
        let mut longest = view.ttl?;
        for version in meta.catalog().views_in(view.history) {
            longest = longest.max(version.ttl?);
        }
        Some(longest)
    }

    fn decision_rules(&self, view: &ViewDefinition, how: Comparison, is_whole: bool) -> DecisionRules {
        let source = &self.stored.source;
        let is_timed_by_cursor = self.is_timed_by_cursor(view);
        let can_miss_moves = !is_whole && !is_timed_by_cursor && source.deletes_vanished_rows();
        // The clock of a Delta table can be ahead. Its deletions count from now, so the rows that replace them must, too.
        let at = if is_timed_by_source(view) { how.at } else { how.at.min(self.node.time().now()) };
        DecisionRules {
            at: at.0,
            deletes: how.deletes,
            restores_latest: is_timed_by_cursor && source.compare.is_some(),
            writes_all: !is_whole && source.compare.is_none(),
            is_ordered: !is_whole || matches!(source.origin, Origin::Files { .. }),
            has_events: view.identity.is_some(),
            has_created_time: view.created_time.is_some(),
            is_timed_by_source: is_timed_by_source(view),
            holds_rows: view.id == self.targets.newest.id,
            renews_until: self.renewal_period_of(view).map(|period| how.at.saturating_sub(period).0),
            expired_before: self.longest_ttl(view).map(|ttl| at.saturating_sub(ttl).0),
            moved_before: if can_miss_moves { self.next_cursor_value() } else { None },
        }
    }

    /// Half of the shortest `ttl` with which a version's history is read.
    fn renewal_period_of(&self, view: &ViewDefinition) -> Option<DurationUs> {
        if view.identity.is_some() || !is_timed_by_source(view) {
            return None;
        }
        let meta = self.node.meta().read();
        let catalog = meta.catalog();
        let mut periods = vec![view.ttl, catalog.kept_for(view.history)];
        let features = catalog.live_services().flat_map(|service| &service.features);
        for served in features.filter_map(|feature| catalog.view_by_id(feature.view)) {
            let read = catalog.with_inputs(served).into_iter().filter(|read| read.history == view.history);
            periods.extend(read.map(|read| read.ttl));
        }
        periods.into_iter().flatten().map(|period| period.0 / 2).min().map(DurationUs)
    }
}

/// The refusal to delete rows of a version that has other keys than the newest one.
pub(super) fn other_keys(view: &ViewDefinition) -> Error {
    let retire = Action::retire(format!("view:{view}"));
    Problem::invalid(
        phrase!("{view} has other keys than the newest version; {retire} ends its use"; retire = retire),
    )
    .into()
}
