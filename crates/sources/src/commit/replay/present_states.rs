//! Replays a table of states whose rows have the time at which they were read. Its past is unknown, so this is a comparison.

use lineate_node::{Error, Result, api::Messages, sources::SourceFile};
use lineate_state::{
    catalog::sources::{Changes, Origin, Source, is_timed_by_source},
    command::SourceStep,
};
use lineate_types::{Action, Principal, Problem, TimestampUs, ViewDefinition, phrase};

use super::{ReplayOptions, ReplayedRows};
use crate::commit::{SourceWriter, SpooledRows, comparison::Comparison};

/// The replay of a table of states. Its source must make no step meanwhile.
pub(crate) struct StateReplay<'a> {
    writer: SourceWriter<'a>,
    load: SpooledRows<'a>,
    options: ReplayOptions,
    /// The time of all rows, once the first has come.
    at: Option<TimestampUs>,
}

/// Whether the event time of a row is that of its snapshot or table version, which reading it again does not repeat.
pub(super) fn has_times_of_reading(source: &Source, view: &ViewDefinition) -> bool {
    let has_own_times = matches!(source.origin, Origin::Topic { .. } | Origin::Table { cursor: Some(_), .. });
    !has_own_times && is_timed_by_source(view)
}

impl<'a> StateReplay<'a> {
    /// Whether a source is replayed in this way.
    pub(crate) fn is_for(writer: &SourceWriter<'_>) -> bool {
        has_times_of_reading(&writer.stored.source, &writer.targets.newest)
    }

    /// # Errors
    /// The view has events, or the options name a time.
    pub(crate) fn new(writer: SourceWriter<'a>, options: ReplayOptions) -> Result<Self> {
        let view = &writer.targets.newest;
        if view.identity.is_some() {
            return Err(Error::Invalid(format!(
                "the events of {view} have the times at which they were read, so they would count twice; define a new view that takes \
                 the event time from a column"
            )));
        }
        if options.since.is_some() {
            return Err(Problem::invalid(phrase!(
                "a table of states has only its present rows; leave out {since}";
                since = Action::option_since()
            ))
            .into());
        }
        let load = writer.begin_load()?;
        Ok(Self { writer, load, options, at: None })
    }

    /// # Errors
    /// The disk is full.
    pub(crate) async fn add_messages(&mut self, mut messages: Messages) -> Result<()> {
        if self.at.is_none() {
            // The versions of a Delta table get increasing times, so the stored one can be ahead of that in its log.
            let position = self.writer.stored.position.as_ref();
            let position =
                position.and_then(|position| serde_json::from_str::<serde_json::Value>(&position.state).ok());
            let stored = position.and_then(|position| position.get("time")?.as_i64()).map(TimestampUs);
            self.at = messages.envelopes.first().and_then(|first| first.time.max(stored));
        }
        for envelope in &mut messages.envelopes {
            envelope.time = self.at;
        }
        self.writer.spool(&mut self.load, messages).await
    }

    /// # Errors
    /// The file does not fit, or the disk is full.
    pub(crate) async fn add_file(&mut self, file: &SourceFile) -> Result<()> {
        let at = *self.at.get_or_insert(self.writer.node.time().now());
        self.writer.spool_file(&mut self.load, file, &file.name, at).await.map(drop)
    }

    /// Compares the rows with the view, and commits the differences if the options allow it.
    ///
    /// # Errors
    /// The definition has changed, the disk is full, or this node does not lead.
    pub(crate) async fn finish(self, principal: &Principal) -> Result<ReplayedRows> {
        let Self { mut writer, load, options, at } = self;
        let node = writer.node;
        let view = writer.targets.newest.clone();
        let had_other_keys = {
            let meta = node.meta().read();
            let versions = meta.catalog().view_versions(&view.project, &view.name);
            versions.iter().any(|old| {
                old.history == view.history
                    && view.keys.iter().any(|key| old.source_of(&key.name) != view.source_of(&key.name))
            })
        };
        // Keys that were taken from a wrong column must not be served any longer.
        let deletes = had_other_keys && writer.stored.source.changes != Some(Changes::Append);
        let how = Comparison { at: at.unwrap_or_else(|| node.time().now()), deletes };
        let origin = format!("replay of {}", writer.stored.source);
        let differences = writer.differences(load, &origin, how).await?;

        // A comparison does not see withdrawn rows, so any of its rows can be one.
        let may_return = !node.meta().read().withdrawn_by_callers(view.history).is_empty();
        let deleted = if deletes { differences.vanished } else { 0 };
        let returned = if may_return { differences.written.saturating_sub(deleted) } else { 0 };
        let rejected = writer.count_rejected().await?;
        let mut counts = ReplayedRows {
            replaced: differences.written - returned,
            returned,
            rejected,
            kept: differences.vanished - deleted,
            ..ReplayedRows::default()
        };
        if counts.is_to_commit(options) {
            writer.principal.clone_from(principal);
            writer.load(differences.rows, None, SourceStep::default()).await?;
            counts.load =
                node.meta().read().loads().filter(|(_, load)| load.view == view.id).map(|(id, _)| id).max();
        }
        Ok(counts)
    }
}
