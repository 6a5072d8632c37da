//! The object store for old files.

use std::{collections::BTreeMap, time::Duration};

use lineate_server::ObjectOptions;
use lineate_sources::bucket;
use lineate_types::DurationUs;

use crate::error::Error;

/// How old a file is when it is moved, by default: 30 days.
const AFTER: DurationUs = DurationUs(30 * 24 * 3_600 * 1_000_000);
/// No file is that old.
const NEVER: DurationUs = DurationUs(i64::MAX);
/// The minimum size of a file that is moved.
const FILE_BYTES: u64 = 1024 * 1024;
/// The default disk space for what was read of the files.
const CACHE_BYTES: u64 = 1024 * 1024 * 1024;
/// How long a claim may be unused before another server takes over. It is renewed every 15 seconds.
const TAKEOVER: Duration = Duration::from_secs(60);

/// Settings that can be missing.
#[derive(Debug, Default)]
pub(crate) struct ObjectSettings {
    /// The place, such as `s3://bucket/prefix`.
    pub(crate) url: Option<String>,
    /// How old files are when they are moved.
    pub(crate) after: Option<DurationUs>,
    /// The disk space for what was read of them.
    pub(crate) cache_bytes: Option<u64>,
}

/// The settings for a store that is opened by a command: only `LINEATE_OBJECTS`. An empty variable counts as unset. Such a command reads
/// moved files and moves none: it does not know what the server is to keep, and there is no way back.
///
/// # Errors
/// Those of [`open`].
pub(crate) fn from_environment(
    environment: &dyn Fn(&str) -> Option<String>,
) -> Result<Option<ObjectOptions>, Error> {
    let url = environment("LINEATE_OBJECTS").filter(|url| !url.is_empty());
    open(ObjectSettings { url, after: Some(NEVER), ..ObjectSettings::default() })
}

/// Prepares the client. Requests nothing yet. `None` if no place is set.
///
/// # Errors
/// The place is not in an object store, or the settings in the environment are incomplete.
pub(crate) fn open(settings: ObjectSettings) -> Result<Option<ObjectOptions>, Error> {
    let Some(url) = settings.url else { return Ok(None) };
    let (store, prefix) = bucket::open(&url, &BTreeMap::new()).map_err(Error::Usage)?;
    Ok(Some(ObjectOptions {
        store,
        prefix,
        after: settings.after.unwrap_or(AFTER),
        file_bytes: FILE_BYTES,
        cache_bytes: settings.cache_bytes.unwrap_or(CACHE_BYTES),
        takeover: TAKEOVER,
    }))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::aws::AmazonS3Builder;

    use super::*;

    fn at(url: &str) -> Result<Option<ObjectOptions>, Error> {
        open(ObjectSettings { url: Some(url.to_owned()), ..ObjectSettings::default() })
    }

    #[test]
    fn a_place_has_a_bucket_and_perhaps_a_prefix() {
        for (url, prefix) in [("s3://b", ""), ("s3://b/", ""), ("s3://b/a/lineate", "a/lineate")] {
            let options = at(url).expect("is a place").expect("is set");
            assert_eq!(options.prefix.as_ref(), prefix, "{url}");
        }
        assert!(from_environment(&|_| Some(String::new())).expect("is empty").is_none());
    }

    /// A command does not know `objects.after` of the server, and would move files that are to stay on the disk.
    #[test]
    fn a_command_moves_no_files() {
        let options = from_environment(&|_| Some("s3://b".to_owned())).expect("is a place").expect("is set");
        assert_eq!(options.after, NEVER);
    }

    #[test]
    fn credentials_are_not_shown() {
        let store = AmazonS3Builder::new()
            .with_bucket_name("b")
            .with_region("r")
            .with_access_key_id("known")
            .with_secret_access_key("secret");
        let options = at("s3://b").expect("is a place").expect("is set");
        let options = ObjectOptions { store: Arc::new(store.build().expect("builds")), ..options };
        let shown = format!("{options:?}");
        assert!(!shown.contains("secret") && !shown.contains("known"), "{shown}");
    }
}
