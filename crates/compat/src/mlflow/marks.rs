//! What stays true when texts are erased: that a file or version is deleted, and the stage and number of a version.
//!
//! A record loses its names when one of its texts is erased. So such a request is kept twice: as a note with its texts, and as a mark,
//! which is a link without texts from the note to what it is about.
//!
//! Invariant: the name of a mark has no text that can be erased.

use std::collections::BTreeSet;

use lineate_ledger::{
    Record,
    record::{Certainty, Role},
};
use lineate_node::api::{ForeignMetadata, Imported, LinkRequest};
use lineate_service::{Result, blocking};
use lineate_types::{Hash, Name, NodeRef};

use super::{
    past,
    scope::{Key, Scope},
};

/// Records that one mark hides.
const HIDDEN_AT_ONCE: usize = 1_000;

/// A mark that was recorded.
pub(super) struct Mark {
    /// The record that it is about.
    pub(super) about: Hash,
    /// Its position in the ledger.
    pub(super) seq: u64,
    pub(super) time_ms: i64,
}

/// Records a mark under some names.
pub(super) async fn set(app: &Scope, note: Hash, about: Hash, names: Vec<Key>) -> Result<()> {
    let link = LinkRequest {
        from: NodeRef::Id(note),
        role: Role::WasDerivedFrom,
        to: NodeRef::Id(about),
        columns: BTreeSet::new(),
        certainty: Certainty::Claimed,
        foreign: ForeignMetadata::default(),
    };
    past::import(app, None, names, Imported::Link(link)).await.map(drop)
}

/// The marks with a name, oldest first.
pub(super) async fn read(app: &Scope, name: &Key) -> Result<Vec<Mark>> {
    let (links, app) = (app.named(name).await?, app.clone());
    if links.is_empty() {
        return Ok(Vec::new());
    }
    let read = move || {
        let mut marks = Vec::with_capacity(links.len());
        for entry in links.iter().filter_map(|link| app.records().entry(link)) {
            if let Record::Link(link) = app.records().record_of(&entry)? {
                let time_ms = app.time_us(entry.commit_time) / 1_000;
                marks.push(Mark { about: link.to, seq: entry.seq, time_ms });
            }
        }
        Ok(marks)
    };
    blocking(read).await
}

fn hidden(project: &Name, record: Hash) -> Key {
    Key::global("hidden", &[project.as_str(), &record.to_hex()])
}

/// Hides files or versions in the project of the request.
pub(super) async fn hide(app: &Scope, note: Hash, records: &[Hash]) -> Result<()> {
    let Some(project) = app.existing_project()? else { return Ok(()) };
    for some in records.chunks(HIDDEN_AT_ONCE) {
        let Some(last) = some.last() else { continue };
        set(app, note, *last, some.iter().map(|record| hidden(&project, *record)).collect()).await?;
    }
    Ok(())
}

/// Whether a file or version was hidden in its own project, or in that of the request.
pub(super) async fn is_hidden(app: &Scope, record: Hash) -> Result<bool> {
    Ok(hidden_at(app, record).await?.is_some())
}

/// The position in the ledger of the last mark that hides a record, as for [`is_hidden`].
pub(super) async fn hidden_at(app: &Scope, record: Hash) -> Result<Option<u64>> {
    let own = app.records().node(record).and_then(|node| node.project);
    let projects: BTreeSet<Name> = own.into_iter().chain(app.usable_project()).collect();
    let mut last: Option<u64> = None;
    for project in projects {
        for mark in app.named(&hidden(&project, record)).await? {
            last = last.max(Some(app.records().entry(&mark).map_or(0, |entry| entry.seq)));
        }
    }
    Ok(last)
}
