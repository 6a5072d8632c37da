//! The files that one entry of the log adds, removes, or names as its change feed.

use std::collections::BTreeMap;

use delta_kernel::{actions::deletion_vector::DeletionVectorDescriptor, scan::state::DvInfo};
use lineate_types::Hash;
use serde::{Deserialize, de::IgnoredAny};

/// The bytes at the start of an entry that its checksum covers. They name its time or its first files.
pub(super) const CHECKED_BYTES: usize = 64 * 1024;

/// Some rows of a Parquet file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Part {
    /// A URL, usually relative to the table.
    pub(super) path: String,
    pub(super) size: Option<u64>,
    /// By physical name, without nulls. Old writers leave them out when they remove a file.
    pub(super) partition_values: Option<BTreeMap<String, String>>,
    /// The rows that do not belong to it.
    pub(super) except: DvInfo,
    /// If present, only these rows belong to it.
    pub(super) only: Option<DvInfo>,
}

/// What a version changes. It has either `feed`, or `removed` and `added`. Compaction changes nothing.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The time that the entry states, or else that of its file.
    pub(super) time_ms: i64,
    /// That of the entry.
    pub(super) checksum: u32,
    /// Whether the schema may have changed.
    pub(super) has_metadata: bool,
    /// Whether it removes rows without a feed that says which of them have really changed.
    pub(super) rewrites: bool,
    /// Whether it is a `RESTORE`, whose added rows are old ones.
    pub(super) restores: bool,
    pub(super) feed: Vec<Part>,
    pub(super) removed: Vec<Part>,
    pub(super) added: Vec<Part>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Action {
    add: Option<FileAction>,
    remove: Option<FileAction>,
    cdc: Option<FileAction>,
    meta_data: Option<IgnoredAny>,
    commit_info: Option<CommitInfo>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct FileAction {
    path: String,
    size: Option<u64>,
    data_change: Option<bool>,
    partition_values: Option<BTreeMap<String, Option<String>>>,
    deletion_vector: Option<DeletionVectorDescriptor>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CommitInfo {
    in_commit_timestamp: Option<i64>,
    /// Writers may put anything here.
    #[serde(default)]
    operation: serde_json::Value,
}

impl Changes {
    pub(super) fn parse(entry: &[u8], modified_ms: i64) -> serde_json::Result<Self> {
        let mut changes = Self { time_ms: modified_ms, checksum: checksum(entry), ..Self::default() };
        let (mut removed, mut added) = (BTreeMap::<String, Part>::new(), Vec::<Part>::new());
        let changes_rows = |file: &FileAction| file.data_change != Some(false);
        for action in serde_json::Deserializer::from_slice(entry).into_iter::<Action>() {
            let action = action?;
            changes.restores |= action.commit_info.as_ref().is_some_and(|info| info.operation == "RESTORE");
            changes.time_ms =
                action.commit_info.and_then(|info| info.in_commit_timestamp).unwrap_or(changes.time_ms);
            changes.has_metadata |= action.meta_data.is_some();
            changes.feed.extend(action.cdc.map(Part::of));
            added.extend(action.add.filter(changes_rows).map(Part::of));
            removed
                .extend(action.remove.filter(changes_rows).map(|file| (file.path.clone(), Part::of(file))));
        }
        if !changes.feed.is_empty() {
            return Ok(changes);
        }
        for new in added {
            match removed.remove(&new.path) {
                // The file stays, with another deletion vector.
                Some(old) => {
                    changes.removed.extend(new.among(&new.except, &old.except));
                    changes.added.extend(new.among(&old.except, &new.except));
                }
                None => changes.added.push(new),
            }
        }
        changes.removed.extend(removed.into_values());
        changes.rewrites = !changes.removed.is_empty();
        Ok(changes)
    }
}

impl Part {
    fn of(file: FileAction) -> Self {
        let without_nulls = |values: BTreeMap<String, Option<String>>| -> BTreeMap<String, String> {
            values.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
        };
        Self {
            path: file.path,
            size: file.size,
            partition_values: file.partition_values.map(without_nulls),
            except: file.deletion_vector.map(DvInfo::from).unwrap_or_default(),
            only: None,
        }
    }

    /// The rows of the same file that are in one vector and not in another. `None` if there cannot be any.
    fn among(&self, only: &DvInfo, except: &DvInfo) -> Option<Self> {
        (only.has_vector() && only != except).then(|| Self {
            only: Some(only.clone()),
            except: except.clone(),
            ..self.clone()
        })
    }
}

/// Tells an entry from another one of the same version. Its time would not do, since copying a table changes that.
pub(super) fn checksum(entry: &[u8]) -> u32 {
    let hash = Hash::of(entry.get(..CHECKED_BYTES).unwrap_or(entry));
    let [first, second, third, fourth, ..] = *hash.as_bytes();
    u32::from_be_bytes([first, second, third, fourth])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(entry: &str) -> [Vec<String>; 3] {
        let changes = Changes::parse(entry.as_bytes(), 0).expect("is an entry");
        [changes.feed, changes.removed, changes.added]
            .map(|parts| parts.into_iter().map(|part| part.path).collect())
    }

    #[test]
    fn a_feed_replaces_the_files_and_compaction_changes_nothing() {
        let rewrite = r#"{"remove":{"path":"a","dataChange":true}} {"add":{"path":"b","dataChange":true}}"#;
        assert_eq!(paths(rewrite), [vec![], vec!["a"], vec!["b"]]);
        assert_eq!(paths(&rewrite.replace("true", "false")).concat().len(), 0);
        let with_feed = format!(r#"{rewrite} {{"cdc":{{"path":"c","dataChange":false}}}}"#);
        assert_eq!(paths(&with_feed), [vec!["c"], vec![], vec![]]);
    }

    #[test]
    fn a_new_deletion_vector_removes_only_its_rows() {
        let entry = r#"{"remove":{"path":"a","dataChange":true}}
            {"add":{"path":"a","dataChange":true,"deletionVector":{"storageType":"i","pathOrInlineDv":"x","sizeInBytes":1,"cardinality":1}}}"#;
        let changes = Changes::parse(entry.as_bytes(), 0).expect("is an entry");
        let [removed] = &changes.removed[..] else { panic!("{changes:?}") };
        assert!(removed.only.as_ref().is_some_and(DvInfo::has_vector) && !removed.except.has_vector());
        assert!(changes.rewrites && changes.added.is_empty());
    }
}
