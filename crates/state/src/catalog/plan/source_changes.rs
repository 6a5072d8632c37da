//! Which views can follow a topic of changes, or a source with `where` or `deleted`.

use lineate_types::{Action, EventIdentity, Name, Phrase, ViewDefinition, phrase};

use crate::catalog::sources::{Changes, KEY, Known, OFFSET, Origin, Source, TIMESTAMP};

/// Refuses a view that updates or deletions would leave with wrong values.
pub(super) fn check_view(view: &ViewDefinition, source: &Source) -> Result<(), Phrase> {
    let has_row_identity = view.identity == Some(EventIdentity::Row);
    if has_row_identity && (source.is_topic_of_changes() || source.deleted.is_some()) {
        return Err(phrase!(
            "with `identity: row`, nothing says which event an update or deletion means; name the features that identify an \
             event, as in {identity}";
            identity = Action::define("identity", "[payment_id]")
        ));
    }
    if let Some(ids) = view.id_features()
        && source.is_topic_of_changes()
    {
        let mut identifying = ids.into_iter().chain([&view.event_time]);
        if let Some(column) =
            identifying.find(|column| matches!(view.source_of(column), Some(TIMESTAMP | OFFSET)))
        {
            return Err(phrase!(
                "each update or deletion has another `{TIMESTAMP}` and `{OFFSET}` than its event; take `{column}` from a field of the row"
            ));
        }
    }
    let is_in_key = |column: &Name| view.source_of(column).is_some_and(|from| from.starts_with(KEY));
    if view.identity.is_some()
        && source.changes == Some(Changes::Upsert)
        && let Some(key) = view.keys.iter().find(|key| !is_in_key(&key.name))
    {
        return Err(phrase!(
            "an upsert that gives an event another `{0}` would count it twice, and a tombstone would not find it; take it from the key \
             of the message, as in `from: {{{0}: {KEY}.{0}}}`, or read whole messages of Debezium with `changes: debezium`; if events \
             keep their keys and times, leave out `changes`",
            key.name
        ));
    }
    let has_cursor = matches!(source.origin, Origin::Table { cursor: Some(_), .. });
    let keeps_rows = has_row_identity || source.changes == Some(Changes::Append);
    if has_cursor && source.filter.is_some() && source.compare.is_none() && !keeps_rows {
        return Err("with a `cursor`, a row would stay in the view when an update moves it out of `where`; add `compare: 1d` to remove \
                    such rows, name them in `deleted` instead, or say `changes: append` to keep them"
            .into());
    }
    Ok(())
}

/// `states_known` says whether the definition has `known`.
pub(super) fn warnings(view: &ViewDefinition, source: &Source, states_known: bool) -> Vec<String> {
    let mut warnings: Vec<&str> = Vec::new();
    let is_filtered_delta = matches!(source.origin, Origin::Delta { .. }) && source.filter.is_some();
    if is_filtered_delta && source.changes.is_none() && view.identity != Some(EventIdentity::Row) {
        warnings.push(
            "with `where`, each update or deletion compares the whole table, and deletes the rows that it lacks, also those that were \
             pushed or loaded; say `changes: mirror` to accept that, or `changes: append` to keep them",
        );
    }
    if source.is_topic_of_changes() && states_known && source.known == Known::Arrival {
        warnings.push("`known: arrival` has no effect, since a change is known when it was made");
    }
    warnings.into_iter().map(str::to_owned).collect()
}
