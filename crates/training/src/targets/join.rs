//! Computes the columns of targets.

use std::{slice, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, RecordBatch},
    compute::{concat_batches, filter_record_batch, not, nullif},
    datatypes::{FieldRef, Schema},
};
use lineate_node::{Cancellation, Node, ViewPlan, api::OnProgress, removed_rows};
use lineate_segment::logical_hash::ColumnHasher;
use lineate_state::command::TargetDraft;
use lineate_types::{
    Action, ClockCorrections, DurationUs, Hash, MatchMode, Notice, NoticeCode, Phrase, TimestampUs, phrase,
};

use super::{LATER_TIME_COLUMN, TargetPlan};
use crate::{
    Result,
    join::{Copies, LabelJoin, MissingCopies, labels_at_once, times_of, visibility_in, withdrawn},
    label_sample::LabelSample,
    scheduled_reads::ScheduledReads,
    spine::StoredSpine,
    split::Split,
};

/// The targets of some labels at a snapshot. There may be none.
pub(crate) struct TargetJoin {
    time_column: String,
    targets: Vec<OpenTarget>,
    /// The number of labels that were counted, and the time of the earliest one.
    labels: u64,
    earliest: TimestampUs,
    scheduled: ScheduledReads,
    snapshot: TimestampUs,
}

struct OpenTarget {
    target: TargetPlan,
    join: LabelJoin,
    /// See [`LabelJoin::last_event_time`].
    last_event_time: TimestampUs,
    /// The number of labels whose value is null, because the rows are not complete.
    incomplete: u64,
    /// The number of other labels whose value is for a time after the last row.
    after_rows: u64,
    /// The number of labels whose value is for a time in a later part of the split.
    in_next_part: u64,
    /// The number of labels whose window has a step, and starts before them.
    between_steps: u64,
    /// For a view of rows, the keys and later times of some complete labels. They are matched again to find the ages of their rows.
    sample: LabelSample,
}

impl TargetJoin {
    /// Opens the rows of targets whose views are applied.
    ///
    /// # Errors
    /// Those of [`Self::open_with`] and [`MissingCopies::make`].
    pub(crate) async fn open(
        node: &Node,
        targets: Vec<TargetPlan>,
        time_column: &str,
        (snapshot, corrections): (TimestampUs, &ClockCorrections),
        progress: &OnProgress,
        cancellation: &Cancellation,
    ) -> Result<Self> {
        let views: Vec<ViewPlan> = targets.iter().flat_map(|target| target.plan.views.clone()).collect();
        let missing = MissingCopies::of_stored(node, &views)?;
        let copies = missing.make(node, snapshot, progress, cancellation).await?;
        Self::open_with(node, targets, time_column, (snapshot, corrections), &copies).await
    }

    /// Opens the rows that were committed up to a snapshot.
    ///
    /// # Errors
    /// A segment is missing or damaged.
    pub(crate) async fn open_with(
        node: &Node,
        targets: Vec<TargetPlan>,
        time_column: &str,
        (snapshot, corrections): (TimestampUs, &ClockCorrections),
        copies: &Copies,
    ) -> Result<Self> {
        let scheduled = ScheduledReads::of_targets(node, &targets);
        let mut opened = Vec::new();
        for target in targets {
            let (plan, reads) = (target.plan.clone(), Arc::default());
            let join = LabelJoin::open_with(node, plan, LATER_TIME_COLUMN, snapshot, &reads, copies).await?;
            let join = join.seeing(|view| {
                let withdrawals = withdrawn(node, view).until(snapshot);
                visibility_in(view, Some(MatchMode::Event), snapshot, corrections, withdrawals)
            })?;
            let last_event_time = join.last_event_time()?;
            opened.push(OpenTarget {
                target,
                join,
                last_event_time,
                incomplete: 0,
                after_rows: 0,
                in_next_part: 0,
                between_steps: 0,
                sample: LabelSample::default(),
            });
        }
        Ok(Self {
            time_column: time_column.to_owned(),
            targets: opened,
            labels: 0,
            earliest: TimestampUs::MAX,
            scheduled,
            snapshot,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.targets.is_empty()
    }

    /// Their columns.
    pub(crate) fn fields(&self) -> Vec<FieldRef> {
        self.targets.iter().map(|open| open.target.field()).collect()
    }

    /// What is recorded of them.
    pub(crate) fn drafts(&self) -> Option<Vec<TargetDraft>> {
        (!self.is_empty()).then(|| self.targets.iter().map(|open| open.target.draft.clone()).collect())
    }

    /// The positions of the columns of labels that they are computed from, in ascending order.
    pub(crate) fn needed(&self, labels: &Schema) -> Vec<usize> {
        let keys = || self.targets.iter().flat_map(|open| &open.target.draft.keys);
        let is_needed = |name: &str| name == self.time_column || keys().any(|key| key.as_str() == name);
        let fields = labels.fields().iter().enumerate();
        fields.filter(|(_, field)| is_needed(field.name())).map(|(column, _)| column).collect()
    }

    /// How many labels to compute at a time.
    pub(crate) fn at_once(&self) -> usize {
        self.targets.iter().map(|open| labels_at_once(&open.target.plan)).min().unwrap_or(usize::MAX)
    }

    /// Returns the columns of the targets for the first of some labels, at least for one. They have the same length. Blocks.
    ///
    /// # Errors
    /// A segment is damaged.
    pub(crate) fn compute(&self, labels: &RecordBatch) -> Result<Vec<ArrayRef>> {
        let (mut rows, mut columns) = (labels.num_rows().min(self.at_once()), Vec::new());
        for OpenTarget { target, join, .. } in &self.targets {
            let (later, is_incomplete) = target.later(&labels.slice(0, rows), &self.time_column)?;
            for values in join.features_of_first(&later)? {
                rows = values.len();
                columns.push(nullif(&values, &is_incomplete.slice(0, rows))?);
            }
        }
        Ok(columns.iter().map(|values| values.slice(0, rows)).collect())
    }

    /// Counts some labels for [`Self::notices`].
    ///
    /// # Errors
    /// They have no times.
    pub(crate) fn count(&mut self, labels: &RecordBatch, split: Option<&Split>) -> Result<()> {
        let times = times_of(slice::from_ref(labels), &self.time_column)?;
        self.labels += times.len() as u64;
        self.scheduled.count_missing(&times, self.snapshot);
        self.earliest = times.iter().copied().fold(self.earliest, Ord::min);
        for open in &mut self.targets {
            let (after, complete_until) = (open.target.draft.after, open.target.draft.complete_until);
            open.add_to_sample(labels, &self.time_column)?;
            let feature = open.target.draft.feature.as_str();
            let aggregate = open.target.plan.views.iter().find_map(|plan| plan.view.aggregate(feature));
            if let Some(stepped) = aggregate.filter(|aggregate| aggregate.step.is_some()) {
                let start = |time: TimestampUs| stepped.start(time.saturating_add(after));
                open.between_steps += times.iter().filter(|time| start(**time) < **time).count() as u64;
            }
            for time in &times {
                let later = time.saturating_add(after);
                let next_part = split.and_then(|split| split.next_part_from(*time));
                open.in_next_part +=
                    u64::from(later <= complete_until && next_part.is_some_and(|start| later > start));
                open.incomplete += u64::from(later > complete_until);
                open.after_rows += u64::from(later <= complete_until && later > open.last_event_time);
            }
        }
        Ok(())
    }

    /// Says which values of the counted labels are null, which may lack rows, and which reach before their labels.
    ///
    /// # Errors
    /// A segment is damaged.
    pub(crate) fn notices(&self, node: &Node) -> Result<Vec<Notice>> {
        let mut notices = Vec::new();
        for open in &self.targets {
            let TargetPlan { draft, plan, .. } = &open.target;
            notices.extend(open.messages(self.labels)?.into_iter().map(|message| open.notice(message)));
            notices.extend(removed_rows(
                &node.rows().read(),
                plan,
                self.earliest.saturating_add(draft.after),
            ));
            notices.extend(plan.failure_notices());
        }
        let affected = |labels: u64| format!("the targets of {labels} of {} labels", self.labels);
        notices.extend(self.scheduled.notices(affected));
        Ok(notices)
    }

    /// Says which targets of the counted labels reach into the next part of a split by time.
    pub(crate) fn overlaps(&self) -> Vec<Notice> {
        let overlapping = self.targets.iter().filter(|open| open.in_next_part > 0);
        let notices = overlapping.map(|open| {
            open.notice(format!(
                "for {} of {} labels, the target reaches into the next part of the split, so a model learns from the period that it \
                 is tested on; end the split with `,gap={}`",
                open.in_next_part, self.labels, open.target.draft.after
            ))
        });
        notices.collect()
    }

    /// Computes the targets of stored labels again, without reading their stored values. Returns the logical hash of each, by its name.
    ///
    /// # Errors
    /// The spine or a segment is damaged, or the caller disconnected.
    pub(crate) fn hash_again(
        &self,
        spine: &StoredSpine,
        cancellation: &Cancellation,
    ) -> Result<Vec<(String, Hash)>> {
        let (fields, needed) = (self.fields(), self.needed(spine.schema()));
        let hashers = fields.iter().map(|field| Ok(ColumnHasher::new(field)?));
        let mut hashers = hashers.collect::<Result<Vec<ColumnHasher>>>()?;
        let schema = Arc::new(spine.schema().project(&needed)?);
        for window in spine.windows() {
            let labels = spine.read(&window, &needed)?.collect::<Result<Vec<RecordBatch>>>()?;
            let mut labels = concat_batches(&schema, &labels)?;
            while labels.num_rows() > 0 {
                cancellation.check()?;
                let columns = self.compute(&labels)?;
                for (hasher, values) in hashers.iter_mut().zip(&columns) {
                    hasher.update(values)?;
                }
                let rows = columns.first().map_or(labels.num_rows(), |values| values.len());
                labels = labels.slice(rows, labels.num_rows() - rows);
            }
        }
        let names = fields.iter().map(|field| field.name().clone());
        Ok(names.zip(hashers.into_iter().map(ColumnHasher::finish)).collect())
    }
}

impl OpenTarget {
    fn notice(&self, message: impl Into<Phrase>) -> Notice {
        let column = self.target.draft.name.to_string();
        Notice::new(NoticeCode::DoubtfulTarget, message).in_column(column)
    }

    fn add_to_sample(&mut self, labels: &RecordBatch, time_column: &str) -> Result<()> {
        if self.target.plan.views.iter().any(|plan| plan.view.aggregates().is_some()) {
            return Ok(());
        }
        let (later, is_incomplete) = self.target.later(labels, time_column)?;
        self.sample.offer(&filter_record_batch(&later, &not(&is_incomplete)?)?)
    }

    fn messages(&self, labels: u64) -> Result<Vec<Phrase>> {
        let Self { target, last_event_time, incomplete, after_rows, .. } = self;
        let TargetDraft { feature, after, complete_until, .. } = &target.draft;
        let mut messages = Vec::new();
        for aggregate in target.plan.views.iter().filter_map(|plan| plan.view.aggregate(feature.as_str())) {
            let leeway_us = aggregate.bounds().leeway().0;
            let advice = match aggregate.reach() {
                Some(reach) if reach <= *after => continue,
                Some(reach) if aggregate.step.is_some_and(|step| reach.0 - step.0 - leeway_us <= after.0) => {
                    if self.between_steps == 0 {
                        continue;
                    }
                    let or_clocks = if leeway_us > 0 { " or before a change of the clocks" } else { "" };
                    format!(
                        "this affects the {} of {labels} labels that are between two steps{or_clocks}, so use a window without `step`",
                        self.between_steps
                    )
                }
                Some(reach) => format!("take it {reach} after the label, or use a shorter window"),
                None => format!("use a window of {after} instead of `all`"),
            };
            messages.push(phrase!(
                "the window of `{feature}` starts before the label's time, so features can leak the target; {advice}"
            ));
        }
        // A row at exactly the label's time counts, because features see it.
        let in_sample = self.join.count_older_answers(self.sample.batches(), DurationUs(after.0 - 1))?;
        if in_sample > 0 {
            let from_earlier_rows = self.sample.estimate(in_sample);
            messages.push(phrase!(
                "for {from_earlier_rows} of {labels} labels, the value is from a row at or before the label's time, because none \
                 followed within {after}; to get only later rows, use the aggregate `last_k` over {after}, or a view whose `ttl` \
                 is shorter than {after}"
            ));
        }
        if *incomplete > 0 {
            messages.push(phrase!(
                "null for {incomplete} of {labels} labels, because {after} after their times is later than {complete_until}, \
                 until which the rows are complete; leave these labels out of training"
            ));
        }
        // A count of 0 looks like a value, also if the rows only end too early.
        for view in target.plan.views.iter().map(|plan| &plan.view).filter(|_| *after_rows > 0) {
            if *last_event_time == TimestampUs::MIN {
                messages.push(phrase!(
                    "the snapshot has no rows for view {view}; load some with {ingest}";
                    ingest = Action::command_ingest()
                ));
            } else if !target.has_stated_end {
                messages.push(phrase!(
                    "for {after_rows} of {labels} labels, {after} after their times is later than the last row for view \
                     {view}, of {last_event_time}; if later rows are missing, counts and sums are too low, so set \
                     {complete_until} to the time at which your data ends";
                    complete_until = Action::option_complete_until()
                ));
            }
        }
        Ok(messages)
    }
}
