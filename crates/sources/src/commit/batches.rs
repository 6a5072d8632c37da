//! Converts and commits the batches of a topic. These are two steps, so that one batch is converted while the one before is committed.

use std::{collections::BTreeSet, time::Duration};

use lineate_node::{Result, api::Messages, sources::findings::LastingDoubt};
use lineate_replica::timing::{TimingRule, latest_event, timed_rows};
use lineate_segment::{run::batch_bytes, schema::ViewSchema};
use lineate_state::{catalog::sources::Changes, command::SourceStep};
use lineate_types::TimestampUs;
use tokio::time::{Instant, sleep};

use super::{SourceWriter, key_schemas::mark_plain_key};
use crate::messages::Converted;

/// A backlog costs nothing while it is in its topic. So batches of at least this size wait for sealing long before pushes do.
const BACKLOG_BYTES: usize = 256 * 1024;
/// The frozen runs of a version beyond which they wait.
const FROZEN_RUNS: usize = 2;
/// The longest that each of them waits, so that a source goes on if sealing is held up.
const SEALING_WAIT: Duration = Duration::from_millis(250);
const SEALING_POLL: Duration = Duration::from_millis(5);

/// The messages of one commit, as rows.
pub(crate) struct ConvertedBatch {
    converted: Converted,
    /// The name of their topic in places.
    topic: String,
}

impl SourceWriter<'_> {
    /// Converts the messages of one commit. `topic` is the name of their topic in places.
    ///
    /// # Errors
    /// The rows are too large for one batch.
    pub(crate) async fn convert_batch(&self, topic: &str, messages: Vec<Messages>) -> Result<ConvertedBatch> {
        let converted = self.convert(messages).await?;
        Ok(ConvertedBatch { converted, topic: topic.to_owned() })
    }

    /// Commits messages as streamed rows, with a step. Returns false if they are too large for one command. Then nothing was committed.
    ///
    /// # Errors
    /// The step is outdated, the disk is full, or this node does not lead.
    pub(crate) async fn write(&mut self, batch: ConvertedBatch, step: SourceStep) -> Result<bool> {
        let ConvertedBatch { mut converted, topic } = batch;
        let step = self.skip_repeated_changes(&mut converted, step)?;
        // A push or a load that did not see this batch could give one of its ids a second event time.
        let (replica, view) = (self.node.replica(), &self.targets.newest);
        let has_unique_ids = replica.meta().catalog().has_unique_ids(view);
        let turn = if has_unique_ids {
            Some(replica.take_dating_turn(view, &lineate_replica::system(), None).await?)
        } else {
            None
        };
        let doubts = self.complete_batch(&mut converted, false).await?;
        let step = self.with_topic_doubts(step, doubts);
        let Converted { rows, mut rejected, filtered, has_unkeyed_deletions, erased_deletions, .. } =
            converted;
        let (bytes, since) = (rows.iter().map(batch_bytes).sum::<usize>(), Instant::now());
        while bytes >= BACKLOG_BYTES && self.is_sealing_behind() && since.elapsed() < SEALING_WAIT {
            sleep(SEALING_POLL).await;
        }
        // The batch before can have been committed since the conversion. A retry would take its rows for corrections.
        let now = self.node.time().now();
        for (_, one) in &mut rejected {
            one.rejected_at = now;
            mark_plain_key(one);
            if let Some((partition, offset)) = one.envelope.offset {
                one.envelope.place = format!("{topic}/{partition}/{offset}");
            }
        }
        let additions = self.additions(rejected);
        self.count_filtered(&filtered);
        let fields = self.fields_after_deletions(has_unkeyed_deletions, erased_deletions);
        let is_written = self.write_rows(rows, &additions, SourceStep { fields, ..step }).await?;
        if let Some((_, queued)) = &turn {
            queued.finish();
        }
        Ok(is_written)
    }

    /// Does all to a batch that depends on the stored rows. Returns the doubts that must be committed with it.
    pub(super) async fn complete_batch(
        &self,
        batch: &mut Converted,
        is_retry: bool,
    ) -> Result<BTreeSet<LastingDoubt>> {
        let mut doubts = BTreeSet::new();
        if !is_retry && self.has_second_row(batch).await? {
            doubts.insert(LastingDoubt::SecondRow);
        }
        let ended = self.screen_messages(batch).await?;
        self.time_messages(batch)?;
        // The messages of a retry were read long ago, and must not pass those that have followed them. Debezium states when its database
        // has made each change.
        let keeps_times = is_retry || self.stored.source.changes == Some(Changes::Debezium);
        let read_until = if keeps_times { TimestampUs::MIN } else { self.read_until() };
        self.date_messages(batch, read_until).await?;
        let of_changes = self.reconcile(batch, is_retry, read_until).await?;
        self.date_delayed_changes(batch, read_until).await?;
        self.skip_needless_deletions(batch, ended).await?;
        doubts.extend(of_changes);
        Ok(doubts)
    }

    /// Empties the created times of a live batch, so that it is dated as it will be stored. Its write decides again, and states the timing.
    fn time_messages(&self, batch: &mut Converted) -> Result<()> {
        let (newest, now) = (&self.targets.newest, self.node.time().now());
        let timing = TimingRule::of(self.node.replica(), newest, None)
            .timing(|| latest_event(batch.rows.first()?, &ViewSchema::of(newest), now));
        for (view, rows) in self.views().zip(&mut batch.rows) {
            *rows = timed_rows(view, rows.clone(), timing, now)?;
        }
        Ok(())
    }

    fn is_sealing_behind(&self) -> bool {
        let rows = self.node.rows().read();
        self.views().any(|view| rows.history(view.history).is_some_and(|of| of.frozen.len() > FROZEN_RUNS))
    }
}
