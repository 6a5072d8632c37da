//! Refuses URLs in the place of local paths, which the system would take for a directory such as `s3:`.
//!
//! Arguments are found by their type, so a new one refuses URLs until it is listed here. `python/lineate/_local.py` has the same rule.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
};

use clap::ArgMatches;
use lineate_sources::bucket;

use crate::remote;

/// The commands that take URLs of object stores, each with the id of an argument.
const TAKE_URLS: [(&str, &str); 23] = [
    ("backup", "directory"),
    ("backup list", "directory"),
    ("backup prune", "directory"),
    ("backup verify", "directory"),
    ("dataset create", "further"),
    ("dataset create", "output"),
    ("dataset create", "spine"),
    ("dataset pull", "output"),
    ("dataset verify", "location"),
    ("evidence", "output"),
    ("export", "output"),
    ("fill", "values"),
    ("get", "list"),
    ("get", "output"),
    ("infer", "files"),
    ("ingest", "files"),
    ("preview", "output"),
    ("preview", "spine"),
    ("push", "files"),
    ("restore", "directory"),
    ("sql", "output"),
    ("transfer get", "files"),
    ("transfer put", "output"),
];

/// The environment variables that name files or directories.
const VARIABLES: [&str; 6] = [
    "LINEATE_CONFIG",
    "LINEATE_DATA_DIR",
    "LINEATE_SIGNING_KEY",
    "LINEATE_TLS_CA",
    "LINEATE_TLS_CERT",
    "LINEATE_TLS_KEY",
];

/// Checks one path.
///
/// # Errors
/// It begins like a URL.
pub(crate) fn check(path: impl AsRef<Path>) -> Result<(), String> {
    refuse_url(path.as_ref(), "only local paths are supported here")
}

/// Checks a path that can also be in an object store.
fn check_path_or_url(path: &Path) -> Result<(), String> {
    match remote::url_of(path) {
        Some(url) => bucket::check(url),
        None => match path.to_string_lossy().split_once("://") {
            Some((scheme @ ("s3a" | "s3n"), _)) => {
                Err(format!("instead of `{scheme}://…`, write s3://BUCKET/PREFIX"))
            }
            Some((scheme @ ("abfs" | "abfss"), _)) => Err(format!(
                "instead of `{scheme}://…`, write az://CONTAINER/PREFIX, and set AZURE_STORAGE_ACCOUNT_NAME"
            )),
            _ => refuse_url(path, "only those that begin with s3://, gs:// or az:// are supported"),
        },
    }
}

/// One slash is enough for a URL, since libraries for paths drop the second. One letter is a drive of Windows.
fn refuse_url(path: &Path, why: &str) -> Result<(), String> {
    let text = path.to_string_lossy();
    let is_scheme = |scheme: &&str| {
        scheme.len() > 1
            && scheme.starts_with(|first: char| first.is_ascii_alphabetic())
            && scheme.chars().all(|next| next.is_ascii_alphanumeric() || "+.:-".contains(next))
    };
    match text.split_once(['/', '\\']).and_then(|(first, _)| first.strip_suffix(':')).filter(is_scheme) {
        None => Ok(()),
        // The rest of a URL can contain a password.
        Some(scheme) => Err(format!(
            "`{scheme}://…` is a URL, but {why}; use a local path, and copy the files with another tool (for a directory that is \
             called `{scheme}:`, write its absolute path)"
        )),
    }
}

/// Checks all paths of a command line, with its subcommands.
///
/// # Errors
/// One is a URL that its argument does not take, or that has credentials.
pub(crate) fn check_arguments(matches: &ArgMatches) -> Result<(), String> {
    check_command("", matches)
}

/// Whether an argument of a command, such as `backup list`, takes URLs.
pub(crate) fn takes_urls(command: &str, argument: &str) -> bool {
    TAKE_URLS.iter().any(|(known, id)| *known == command && *id == argument)
}

fn check_command(command: &str, matches: &ArgMatches) -> Result<(), String> {
    for id in matches.ids() {
        for path in matches.try_get_many::<PathBuf>(id.as_str()).ok().flatten().into_iter().flatten() {
            match takes_urls(command, id.as_str()) {
                true => check_path_or_url(path)?,
                false => check(path)?,
            }
        }
    }
    let Some((name, inner)) = matches.subcommand() else { return Ok(()) };
    check_command(format!("{command} {name}").trim_start(), inner)
}

/// Checks the paths in the environment. Commas separate those of one variable.
///
/// # Errors
/// One is a URL.
pub(crate) fn check_environment(variable: impl Fn(&'static str) -> Option<OsString>) -> Result<(), String> {
    VARIABLES.into_iter().try_for_each(|name| {
        let paths = variable(name).unwrap_or_default();
        paths.to_string_lossy().split(',').try_for_each(check).map_err(|why| format!("{name}: {why}"))
    })
}
