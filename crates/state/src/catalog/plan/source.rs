//! Plans the source of a view, and the view for its rejected messages.

use lineate_types::{Action, EventIdentity, Notice, NoticeCode, Phrase, Problem, ViewDefinition, phrase};

use super::{ChangeKind, Planner, doubt, source_changes};
use crate::{
    Error,
    catalog::{
        authored,
        sources::{
            Changes, ENVELOPE, Known, Origin, REJECTION_CODE, Source, TIMESTAMP, is_timed_by_source,
            name_in_data, rejects_of, watch_name,
        },
        watches::Watch,
    },
    level::Level,
};

impl Planner<'_> {
    /// Adds, replaces or removes the source of a view that is planned already.
    pub(super) fn source(&mut self, authored: &authored::View, view: &ViewDefinition) -> Result<(), Error> {
        let name = watch_name(&view.name);
        if let Some(written) = &authored.source {
            let source = self.with_default_changes(written.resolve(&view.name)?);
            check_view(view, &source, written.known.is_some())
                .and_then(|()| source_changes::check_view(view, &source))
                .and_then(|()| check_max_drift(view, &source).map_err(Phrase::from))
                .map_err(|why| Problem::invalid(why).within("source"))?;
            let (shown, consequences) = (format!("{} from {source}", view.name), consequences(view, &source));
            let warning = warning_about_updates(view, &source);
            let of_labels = warning_about_earlier_labels(view, &source);
            self.warn_of_unread_features(view, &source);
            let of_conditions = self.warning_about_conditions(&source);
            let of_changes = source_changes::warnings(view, &source, written.known.is_some());
            let outdated = source.stores_whole_snapshots().then(|| {
                let message = phrase!(
                    "each period stores all rows again, even unchanged ones; {upgrade} makes it store only the differences";
                    upgrade = Action::apply_upgrade()
                );
                Notice::new(NoticeCode::Outdated, message)
            });
            let (kind, details) = self.set_watch(name, Some(Watch::Source(source)));
            let consequences = if kind == ChangeKind::Unchanged { Vec::new() } else { consequences };
            let details =
                if kind == ChangeKind::New { details.into_iter().skip(1).collect() } else { details };
            self.push_change(kind, "source", shown, details, consequences);
            self.warn(of_changes.into_iter().map(doubt).chain(outdated));
            self.warn(warning.map(Phrase::from).into_iter().chain(of_labels).chain(of_conditions).map(doubt));
        } else if let (ChangeKind::Changed, details) = self.set_watch(name, None) {
            let ends = "it is not read any more; its position stays, in case it is defined again".into();
            self.push_change(ChangeKind::Changed, "source", view.name.to_string(), details, vec![ends]);
        }
        // Rejected messages outlive their source, and keep following the retention of the view.
        let rejected = self.catalog.rejected_versions(&self.project, &view.name);
        let has_rejected = rejected.last().is_some_and(|rejected| !self.in_file.contains_key(&rejected.name));
        if authored.source.is_some() || has_rejected { self.rejected_view(authored) } else { Ok(()) }
    }

    /// Says so if other conditions do not reach the rows that were read.
    fn warning_about_conditions(&self, source: &Source) -> Option<Phrase> {
        let earlier = self.before.source(&self.project, &source.view)?;
        if earlier.has_conditions_of(source)
            || source.mirrors_or_compares()
            || !earlier.shares_position(source)
        {
            return None;
        }
        Some(phrase!(
            "the new conditions only apply to what is read from now on; {plan_replay} shows what a replay would \
             change in the earlier rows";
            plan_replay = Action::plan_replay(&source.view)
        ))
    }

    /// Names the replay if a new version lacks values that its source may still have.
    fn warn_of_unread_features(&mut self, view: &ViewDefinition, source: &Source) {
        let keeps_position = self
            .before
            .source(&self.project, &view.name)
            .is_some_and(|earlier| earlier.shares_position(source));
        let Some(previous) = self.before.view_versions(&self.project, &view.name).pop() else { return };
        if !keeps_position || previous.id == view.id || (source.reads_snapshots() && view.identity.is_none())
        {
            return;
        }
        // A renamed feature keeps its stored column.
        let stored: Vec<_> =
            previous.features.iter().map(|feature| previous.stored_column(feature.name.as_str())).collect();
        let added = view
            .features
            .iter()
            .filter(|feature| !stored.contains(&view.stored_column(feature.name.as_str())));
        let has_same_rows =
            previous.history == view.history || self.catalog.continues(previous.history, view.history);
        if let Some(change) = self.change_of(&view.to_string()) {
            let replay = Action::replay_source(&view.name);
            if !has_same_rows {
                let message = phrase!("{replay} reads what the source still has; if you `fill`, do that first"; replay = replay);
                change.notices.push(Notice::new(NoticeCode::ReplayPossible, message));
                if source.mirrors_or_compares() {
                    change.notices.push(doubt(phrase!(
                        "to keep the past, run {fill} now; if today's rows would take its place, the source feeds no \
                         version until then";
                        fill = Action::fill(&view.name)
                    )));
                }
                return;
            }
            let keys = previous
                .keys
                .iter()
                .map(|key| &key.name)
                .chain([&previous.event_time])
                .chain(&previous.created_time);
            let features = previous.features.iter().map(|feature| &feature.name);
            let mut columns = keys.chain(features.filter(|name| view.feature(name.as_str()).is_some()));
            if previous.files != view.files
                || columns.any(|name| previous.source_of(name) != view.source_of(name))
            {
                let message =
                    phrase!("earlier rows stay as they were read, until you run {replay}"; replay = &replay);
                change.notices.push(Notice::new(NoticeCode::ReplayPossible, message));
            }
            for feature in added {
                let message = phrase!(
                    "the source does not read earlier rows again, so `{}` is null in them until you run {replay}",
                    feature.name;
                    replay = &replay
                );
                change.notices.push(Notice::new(NoticeCode::NullUntilReplay, message));
            }
        }
    }

    /// Snapshots store only their differences, unless the view stored whole ones before, and is not upgraded.
    fn with_default_changes(&self, source: Source) -> Source {
        let leaves_choice = |source: &Source| {
            source.changes.is_none() && matches!(source.origin, Origin::Table { cursor: None, .. })
        };
        if !leaves_choice(&source) {
            return source;
        }
        let mirrors = match self.before.source(&self.project, &source.view) {
            Some(earlier) if earlier.changes == Some(Changes::Mirror) => true,
            Some(earlier) if leaves_choice(earlier) => self.revising.upgrade,
            _ => true,
        };
        Source { changes: mirrors.then_some(Changes::Mirror), ..source }
    }

    fn rejected_view(&mut self, of: &authored::View) -> Result<(), Error> {
        // A view that exists keeps its columns, so that applying the same file changes nothing.
        let has_code = match self.catalog.rejected_versions(&self.project, &of.name).pop() {
            Some(present) => present.feature(REJECTION_CODE).is_some(),
            None => self.revising.level >= Level::V0_20,
        };
        let (entity, view) = of.of_rejected(has_code)?;
        let present = self.catalog.view_versions(&self.project, &view.name).pop();
        let keys = self.catalog.find_entity(&self.project, &entity.name).map(|present| {
            let keys =
                present.keys.iter().map(|key| (key.name.clone(), key.key_type.data_type().to_string()));
            keys.eq(entity.keys.iter().map(|key| (key.name.clone(), key.data_type.clone())))
        });
        let is_taken =
            self.in_file.contains_key(&view.name) || present.is_some_and(|other| rejects_of(other).is_none());
        if is_taken || keys == Some(false) {
            return Err(Error::Invalid(format!(
                "a source defines the view `{}` of the entity `{}`; rename the view or entity that has this name",
                view.name, entity.name
            )));
        }
        if keys.is_none() {
            self.entity(&entity)?;
        }
        self.own_view(&view)
    }
}

fn check_view(view: &ViewDefinition, source: &Source, states_known: bool) -> Result<(), Phrase> {
    if states_known && !view.states_created_time() {
        return Err(phrase!(
            "`known` sets the created time of rows, so the view needs one; add {created}";
            created = Action::define("created_time", "known_at")
        ));
    }
    let provided: &[&str] = match source.origin {
        Origin::Topic { .. } => &ENVELOPE,
        Origin::Table { .. } | Origin::Delta { .. } => &[TIMESTAMP],
        Origin::Files { .. } if is_mirrored_folder(source) => &[TIMESTAMP],
        Origin::Files { .. } => &[],
    };
    let mut wanted = view.sources.iter().flatten().map(|(_, from)| from.as_str());
    let is_lacking = |from: &&str| ENVELOPE.contains(from) && !provided.contains(from);
    if let Some(from) = wanted.find(is_lacking) {
        return Err(phrase!(
            "a column is taken from `{from}`, which only a topic has{}",
            if from == TIMESTAMP { ", or a table, or files with `changes: mirror`" } else { "" }
        ));
    }
    check_comparison(view, source)?;
    if source.stores_whole_snapshots() && view.identity.is_some() {
        return Err(
            "each snapshot of a table would repeat its events; add `changes: mirror`, name a `cursor`, or remove `identity`".into(),
        );
    }
    if is_mirrored_folder(source) && is_timed_by_source(view) && view.identity.is_some() {
        return Err(phrase!(
            "each reading of mirrored files has another `{TIMESTAMP}`, so their events would move; take the event time from a column, or \
             remove `identity`"
        ));
    }
    if matches!(source.origin, Origin::Delta { .. })
        && view.id_features().is_some()
        && is_timed_by_source(view)
    {
        return Err(phrase!(
            "an update or deletion in a Delta table has another `{TIMESTAMP}` than its event, so it would not replace that; take the event \
             time from a column, or say {identity} if rows are only added";
            identity = Action::define("identity", "row")
        ));
    }
    if source.stores_whole_snapshots() && !is_timed_by_source(view) {
        return Err(phrase!(
            "without a `cursor`, each period reads the whole table, and its rows have the time of that snapshot; say so with \
             `from: {{{}: {TIMESTAMP}}}` in the view, add `changes: mirror`, or name a `cursor`",
            view.event_time
        ));
    }
    Ok(())
}

/// Checks that a table of a database can be compared with its view, if its source does so.
fn check_comparison(view: &ViewDefinition, source: &Source) -> Result<(), String> {
    let has_no_ids = view.identity == Some(EventIdentity::Row);
    let is_mirror = source.reads_snapshots() && source.changes == Some(Changes::Mirror);
    if source.reads_snapshots() && view.identity.is_some() && is_timed_by_source(view) {
        return Err(format!(
            "each snapshot of a table would repeat its events with another `{TIMESTAMP}`; take the event time from a column, name a \
             `cursor`, or remove `identity`"
        ));
    }
    if has_no_ids && (is_mirror || source.compare.is_some()) {
        return Err(
            "a comparison cannot change or delete events with `identity: row`; name their id in `identity`, or, if rows are only added, \
             name a `cursor` without `compare`"
                .into(),
        );
    }
    if source.compare.is_some() && view.identity.is_some() && is_timed_by_source(view) {
        return Err(format!(
            "each comparison would give an event whose cursor is null another `{TIMESTAMP}`; take the event time from a column"
        ));
    }
    if source.compare.is_some() && source.since.is_some() {
        return Err(
            "`compare` reads the whole table, also the rows before `since`; remove one of them".into()
        );
    }
    Ok(())
}

/// Refuses `max_drift` where it could not keep a broken table from the view.
fn check_max_drift(view: &ViewDefinition, source: &Source) -> Result<(), String> {
    let refusal = match &source.origin {
        _ if source.max_drift.is_none() => return Ok(()),
        _ if view.identity.is_some() => {
            "`max_drift` compares the current row of each key, which a view of events lacks; give its features `rules` instead"
        }
        Origin::Table { cursor: Some(_), .. } => {
            "a source with a `cursor` commits rows before it compares the table, so `max_drift` could not stop them; remove one of the two"
        }
        Origin::Topic { .. } => {
            "`max_drift` is only for mirrors of files and tables; give the features of a topic `rules` instead"
        }
        _ if source.changes == Some(Changes::Mirror) => return Ok(()),
        _ => "`max_drift` is only for mirrors; say `changes: mirror`",
    };
    Err(refusal.to_owned())
}

/// Says how updates of a table would give wrong values, if its definition suggests that it has some.
fn warning_about_updates(view: &ViewDefinition, source: &Source) -> Option<String> {
    let event_time = name_in_data(view, &view.event_time);
    match (&source.origin, &view.identity) {
        (Origin::Files { .. }, Some(EventIdentity::Row)) if is_mirrored_folder(source) => Some(
            "events with `identity: row` cannot be deleted, so the source stops if one changes or vanishes; name their id in `identity`".to_owned(),
        ),
        (Origin::Table { cursor: Some(cursor), .. }, Some(identity)) => {
            let is_timed_by_cursor = event_time == TIMESTAMP || event_time.eq_ignore_ascii_case(cursor);
            let repeats_events = match identity {
                EventIdentity::Row => !is_timed_by_cursor || names_last_change(cursor),
                EventIdentity::Columns(_) => is_timed_by_cursor && names_last_change(cursor),
            };
            repeats_events.then(|| {
                format!(
                    "each update that sets `{cursor}` counts as another event; if rows of the table change, the view needs their id in \
                     `identity`, and an event time that updates do not change"
                )
            })
        }
        (Origin::Delta { .. }, None) if names_last_change(event_time) => Some(format!(
            "deleting a row, or lowering its `{event_time}`, deletes its key from that time on; if the table has the current state of each key, \
             keep its past with `from: {{{}: {TIMESTAMP}}}` in the view",
            view.event_time
        )),
        _ => None,
    }
}

/// Warns if a source can replace or delete a row, and the view cannot say when that became known.
fn warning_about_earlier_labels(view: &ViewDefinition, source: &Source) -> Option<Phrase> {
    let event_time = name_in_data(view, &view.event_time);
    let can_change = match &source.origin {
        Origin::Table { cursor: Some(cursor), .. } => {
            source.compare.is_some() || !event_time.eq_ignore_ascii_case(cursor)
        }
        // Even a new file or message replaces the row that has its key and event time.
        _ => true,
    };
    // With the time of the source as its event time, a change is a later row.
    let keeps_past =
        view.created_time.is_some() || event_time == TIMESTAMP || view.identity == Some(EventIdentity::Row);
    (can_change && !keeps_past).then(|| {
        phrase!(
            "the view has no created time, so an update or deletion also alters labels from before it was made; if rows can change, add \
             {set_created_time}";
            set_created_time = Action::define("created_time", "known_at")
        )
    })
}

fn is_mirrored_folder(source: &Source) -> bool {
    matches!(source.origin, Origin::Files { .. }) && source.changes == Some(Changes::Mirror)
}

/// Whether a column has a name like `updated_at`.
fn names_last_change(column: &str) -> bool {
    let column = column.to_ascii_lowercase();
    column.contains("update") || column.contains("modified")
}

/// What a person may not expect of a source.
fn consequences(view: &ViewDefinition, source: &Source) -> Vec<Phrase> {
    let sets_created_times = view.created_time.is_some() && view.known_after().is_none();
    let ranks_undated_lowest = view.identity.is_none() && !view.revision.ranks_undated_rows_by_commit();
    let corrections = (sets_created_times && ranks_undated_lowest && !source.reads_snapshots()).then_some(
        "its rows always get a created time, so a correction that you write needs a later one; with null there, it loses",
    );
    let is_known_on_arrival = source.known == Known::Arrival && !source.is_topic_of_changes();
    let arrival = (is_known_on_arrival && sets_created_times).then_some(
        "rows without a created time count as known from their commit, so earlier labels do not see the past that is read now; \
         `known: source` trusts the times of the source instead",
    );
    let deletes_facts =
        view.identity.is_none() && !is_timed_by_source(view) && source.changes != Some(Changes::Append);
    let of_origin = match &source.origin {
        Origin::Files { .. } if is_mirrored_folder(source) => {
            Some("rows that the files lack are deleted, also those of files that were moved away")
        }
        Origin::Delta { .. } if source.changes == Some(Changes::Mirror) => {
            Some("rows that the table lacks are deleted, also those that were pushed or loaded")
        }
        Origin::Delta { .. } if deletes_facts && source.filter.is_none() => Some(
            "if the latest row of a key is deleted, the key is absent, and the check of the source fails if it has earlier rows; \
             `changes: mirror` serves the latest row that is left",
        ),
        Origin::Table { .. } if source.changes == Some(Changes::Append) => {
            Some("rows that vanish from the table stay in the view")
        }
        Origin::Table { .. } if source.compare.is_some() => Some(
            "each comparison deletes the rows that the table lacks, also those that were pushed or loaded",
        ),
        Origin::Table { cursor: Some(_), .. } => Some(
            "deletions are not seen unless you add `compare: 1d`; on a replica, with prepared transactions, or if the application sets \
             the cursor by its own clock, only `settle` protects against late commits",
        ),
        Origin::Table { .. } => Some("keys that vanish from the table are deleted"),
        _ => None,
    };
    let has_cursor = matches!(source.origin, Origin::Table { cursor: Some(_), .. });
    let keeps_old_events =
        (has_cursor && source.compare.is_none()) || source.changes == Some(Changes::Append);
    let moved_events = (keeps_old_events && view.id_features().is_some())
        .then_some("an event counts twice if an update changes its keys or its event time");
    let other_writes = source.deletes_vanished_rows().then_some("callers cannot write to the view");
    arrival
        .into_iter()
        .chain(corrections)
        .chain(of_origin)
        .chain(moved_events)
        .chain(other_writes)
        .map(Phrase::from)
        .collect()
}
