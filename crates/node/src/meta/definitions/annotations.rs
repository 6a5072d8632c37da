//! Annotations of views and services: owner, tags, and descriptions of them and their columns. They belong to all versions
//! of a name, and changing them creates no new version. Each change is an assertion in the ledger that replaces the previous one.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{Commitment, record::Assertion};
use lineate_replica::Replica;
use lineate_state::{
    catalog::{Annotations, COLUMN_DESCRIPTIONS, Change, ChangeKind, Note, described_columns},
    command::AssertionDraft,
};
use lineate_types::{Hash, Name, NodeKind};

/// An assertion that was neither replaced nor withdrawn.
struct CurrentAssertion {
    record: Hash,
    predicate: Name,
    value: Commitment,
}

/// A new, changed or withdrawn annotation of a definition.
pub(crate) struct AnnotationUpdate {
    kind: NodeKind,
    name: Name,
    predicate: String,
    /// The new text. `None` withdraws the annotation.
    pub(crate) text: Option<String>,
    replaces: Option<Hash>,
    /// A description of the change for display.
    line: String,
}

/// The predicates that definition files manage. They must not withdraw others, such as approvals.
const PREDICATES: [&str; 4] = ["owner", "description", "tag", COLUMN_DESCRIPTIONS];

/// The current annotations of a view or service. Erased and damaged texts are marked as such.
pub(crate) fn annotations_of(replica: &Replica, kind: NodeKind, project: &Name, name: &Name) -> Annotations {
    with_texts(current_assertions(replica, kind, project, name), |value| Some(replica.shown_text(value)))
}

/// The current annotations of a view or service that a file can state. Erased and damaged texts are left out.
pub(crate) fn readable_annotations_of(
    replica: &Replica,
    kind: NodeKind,
    project: &Name,
    name: &Name,
) -> Annotations {
    with_texts(current_assertions(replica, kind, project, name), |value| replica.text(value))
}

fn with_texts(
    assertions: Vec<CurrentAssertion>,
    text_of: impl Fn(Commitment) -> Option<String>,
) -> Annotations {
    let mut said = Annotations::default();
    for CurrentAssertion { predicate, value, .. } in assertions {
        let Some(text) = text_of(value) else { continue };
        match predicate.as_str() {
            "owner" => said.owner = Some(text),
            "description" => said.description = Some(text),
            "tag" => {
                let (key, value) = text.split_once('=').unwrap_or((&text, ""));
                said.tags.insert(key.to_owned(), value.to_owned());
            }
            COLUMN_DESCRIPTIONS => said.columns = described_columns(&text),
            _ => {}
        }
    }
    said
}

/// Returns the differences between the annotations in a definition file and those in the ledger, for the definitions in
/// the file.
pub(crate) fn annotation_updates(
    replica: &Replica,
    project: &Name,
    changes: &[Change],
    notes: &[Note],
) -> Vec<AnnotationUpdate> {
    let (mut updates, mut by_name) = (Vec::new(), BTreeMap::<&Name, Vec<&Note>>::new());
    notes.iter().for_each(|note| by_name.entry(&note.name).or_default().push(note));
    for (kind, name) in changes.iter().filter_map(definition) {
        let of_it = by_name.get(&name).into_iter().flatten().filter(|note| note.kind == kind);
        let said: BTreeMap<Subject, &str> =
            of_it.map(|note| (subject(note.predicate, &note.text), note.text.as_str())).collect();
        updates.extend(updates_of(replica, project, kind, &name, said));
    }
    updates
}

fn updates_of(
    replica: &Replica,
    project: &Name,
    kind: NodeKind,
    name: &Name,
    mut said: BTreeMap<Subject, &str>,
) -> Vec<AnnotationUpdate> {
    let (mut updates, mut has_news) = (Vec::new(), false);
    for CurrentAssertion { record, predicate, value } in current_assertions(replica, kind, project, name) {
        // A text that cannot be read any more is written again or withdrawn.
        let known = replica.text(value);
        let subject = subject(predicate.as_str(), known.as_deref().unwrap_or_default());
        let text = match said.remove(&subject) {
            Some(text) if known.as_deref() == Some(text) => continue,
            Some(text) => Some(text.to_owned()),
            None => None,
        };
        has_news |= known.is_some() || text.is_some();
        let line = describe(predicate.as_str(), Some(&replica.shown_text(value)), text.as_deref());
        let (name, predicate) = (name.clone(), predicate.to_string());
        updates.push(AnnotationUpdate { kind, name, predicate, text, replaces: Some(record), line });
    }
    // No export can have a text that cannot be read, so its absence alone is no change.
    if !has_news && said.is_empty() {
        return Vec::new();
    }
    for ((predicate, _), text) in said {
        let line = describe(&predicate, None, Some(text));
        let (name, text) = (name.clone(), Some(text.to_owned()));
        updates.push(AnnotationUpdate { kind, name, predicate, text, replaces: None, line });
    }
    updates
}

/// Describes the change of an annotation in one line.
fn describe(predicate: &str, before: Option<&str>, after: Option<&str>) -> String {
    if predicate == COLUMN_DESCRIPTIONS {
        let changed = changed_columns(before, after);
        if !changed.is_empty() {
            return format!("descriptions of {}", changed.join(", "));
        }
    }
    match (before, after) {
        (Some(before), Some(after)) => format!("{predicate}: {before} → {after}"),
        (Some(before), None) => format!("{predicate}: {before} is withdrawn"),
        (None, after) => format!("{predicate}: {}", after.unwrap_or_default()),
    }
}

/// The names of the columns whose descriptions differ.
fn changed_columns(before: Option<&str>, after: Option<&str>) -> Vec<String> {
    let before = before.map(described_columns).unwrap_or_default();
    let after = after.map(described_columns).unwrap_or_default();
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    names.into_iter().filter(|name| before.get(*name) != after.get(*name)).cloned().collect()
}

/// The current assertions about any version of a definition, oldest first.
fn current_assertions(
    replica: &Replica,
    kind: NodeKind,
    project: &Name,
    name: &Name,
) -> Vec<CurrentAssertion> {
    let meta = replica.meta();
    let ledger = meta.ledger();
    let mut made: BTreeMap<u64, (Hash, Assertion)> = BTreeMap::new();
    for about in ledger.graph().versions_of(kind, project, name) {
        let assertions = ledger.assertions_about(&about.id).unwrap_or_else(|error| {
            tracing::error!(%error, "annotations cannot be read");
            Vec::new()
        });
        for (entry, assertion) in assertions {
            if PREDICATES.contains(&assertion.predicate.as_str()) {
                made.insert(entry.seq, (entry.record, assertion));
            }
        }
    }
    let replaced: BTreeSet<Hash> = made.values().filter_map(|(_, assertion)| assertion.replaces).collect();
    let holding = made.into_values().filter(|(record, _)| !replaced.contains(record));
    holding
        .filter_map(|(record, assertion)| {
            Some(CurrentAssertion { record, predicate: assertion.predicate, value: assertion.value? })
        })
        .collect()
}

/// The assertions of a command. `texts` are the commitments to their texts, in order.
pub(crate) fn assertions(
    project: &Name,
    updates: &[AnnotationUpdate],
    texts: &[Hash],
) -> Vec<AssertionDraft> {
    let mut values = texts.iter().copied();
    let drafts = updates.iter().map(|change| AssertionDraft {
        service: change.kind == NodeKind::Service,
        project: project.clone(),
        name: change.name.clone(),
        predicate: change.predicate.clone(),
        // An assertion without a value withdraws the previous one.
        value: change.text.as_ref().map(|_| values.next().expect("invariant: every text was stored")),
        replaces: change.replaces,
    });
    drafts.collect()
}

/// Adds the changed annotations to the plan of their definitions.
pub(crate) fn add_to_plan(changes: &mut [Change], updates: &[AnnotationUpdate]) {
    let mut by_name = BTreeMap::<&Name, Vec<&AnnotationUpdate>>::new();
    updates.iter().for_each(|update| by_name.entry(&update.name).or_default().push(update));
    for change in changes {
        let Some((kind, name)) = definition(change) else { continue };
        if change.kind == ChangeKind::New {
            continue;
        }
        for line in by_name
            .get(&name)
            .into_iter()
            .flatten()
            .filter(|other| other.kind == kind)
            .map(|other| &other.line)
        {
            if change.kind == ChangeKind::Unchanged {
                change.kind = ChangeKind::Changed;
            }
            change.details.push(line.clone());
        }
    }
}

/// The kind and name of the changed definition, if it can have annotations.
fn definition(change: &Change) -> Option<(NodeKind, Name)> {
    let kind = [NodeKind::View, NodeKind::Service].into_iter().find(|kind| kind.as_str() == change.what)?;
    let name = change.name.split('@').next()?;
    Some((kind, Name::new(name).ok()?))
}

/// Identifies an annotation that has one value at a time: the owner, the description, or a tag with a certain key.
type Subject = (String, String);

fn subject(predicate: &str, text: &str) -> Subject {
    let key = match predicate {
        "tag" => text.split_once('=').map_or(text, |(key, _)| key),
        _ => "",
    };
    (predicate.to_owned(), key.to_owned())
}
