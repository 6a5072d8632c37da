//! The other names of a dataset, which the facet `symlinks` gives.
//!
//! A symlink leads from where data is, such as a path, to a name that it has there, such as a table. Two names are of the same dataset if
//! one leads to the other, or if a third leads to both. Two paths that lead to one table stay different: the table has moved.
//!
//! A symlink counts for the callers who may read its project, until it is erased.

use lineate_ledger::Record;
use lineate_node::api::ForeignName;
use lineate_service::{App, Result, blocking};
use lineate_types::Hash;

use super::{DatasetId, location, readable};

/// The most names of a dataset. The nearest and newest ones count.
pub(crate) const NAMES: usize = 16;

/// Where data is, and a name that it has there.
pub(crate) type Symlink = [DatasetId; 2];

/// What a caller knows of the names of a dataset.
pub(crate) struct Aliases {
    /// The one that was asked for is the first.
    pub(crate) names: Vec<DatasetId>,
    /// The symlinks that lead to the others.
    pub(crate) records: Vec<Hash>,
}

/// An end of a symlink.
#[derive(Clone, Copy)]
pub(crate) enum End {
    From,
    To,
}

impl End {
    /// The name that all symlinks with this end share.
    pub(crate) fn name(self, dataset: &DatasetId) -> ForeignName {
        let kind = match self {
            Self::From => "symlink from",
            Self::To => "symlink to",
        };
        ForeignName::new(kind, [location(dataset).as_str()])
    }

    fn other(self, [from, to]: Symlink) -> DatasetId {
        match self {
            Self::From => to,
            Self::To => from,
        }
    }
}

impl Aliases {
    /// Follows the symlinks of a name. Not for async tasks: it reads from disk.
    ///
    /// # Errors
    /// This node does not lead, or a record is lost or damaged.
    pub(crate) fn of(reading: &App, dataset: DatasetId) -> Result<Self> {
        let mut found = Self { names: vec![dataset], records: Vec::new() };
        found.follow(reading, End::To)?;
        found.follow(reading, End::From)?;
        Ok(found)
    }

    /// Adds the other ends of the symlinks that have a known name at this end, until there are no more.
    fn follow(&mut self, reading: &App, end: End) -> Result<()> {
        for place in 0..NAMES {
            let Some(name) = self.names.get(place) else { break };
            for record in readable(reading, &end.name(name))?.into_iter().rev().take(NAMES) {
                if self.names.len() == NAMES {
                    return Ok(());
                }
                if self.records.contains(&record) {
                    continue;
                }
                let Some(other) = read(reading, record)?.map(|symlink| end.other(symlink)) else { continue };
                self.records.push(record);
                if !self.names.contains(&other) {
                    self.names.push(other);
                }
            }
        }
        Ok(())
    }
}

/// The names of a dataset, beginning with the given one.
///
/// # Errors
/// Those of [`Aliases::of`].
pub(crate) async fn names(reading: &App, namespace: &str, name: &str) -> Result<Vec<DatasetId>> {
    let dataset = (namespace.to_owned(), name.to_owned());
    for end in [End::From, End::To] {
        if !reading.records().imported(&end.name(&dataset)).await?.is_empty() {
            let reading = reading.clone();
            return blocking(move || Ok(Aliases::of(&reading, dataset)?.names)).await;
        }
    }
    Ok(vec![dataset])
}

/// Returns `None` if the symlink was erased meanwhile.
fn read(app: &App, record: Hash) -> Result<Option<Symlink>> {
    let record = app.records().record(&record)?;
    let Some(name) = record.as_ref().and_then(Record::foreign).and_then(|foreign| foreign.name) else {
        return Ok(None);
    };
    Ok(app.records().erasable_text(name)?.and_then(|sealed| serde_json::from_slice(sealed.text()).ok()))
}
