//! Refuses URLs in the place of local paths, which the system would take for a directory such as `s3:`.
//!
//! Arguments are found by their type, so a new one needs no check of its own. `python/lineate/_local.py` has the same rule.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
};

use clap::ArgMatches;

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
/// It begins like a URL. One slash is enough, since libraries for paths drop the second. One letter is a drive of Windows.
pub(crate) fn check(path: impl AsRef<Path>) -> Result<(), String> {
    let text = path.as_ref().to_string_lossy();
    let is_scheme = |scheme: &&str| {
        scheme.len() > 1
            && scheme.starts_with(|first: char| first.is_ascii_alphabetic())
            && scheme.chars().all(|next| next.is_ascii_alphanumeric() || "+.:-".contains(next))
    };
    match text.split_once(['/', '\\']).and_then(|(first, _)| first.strip_suffix(':')).filter(is_scheme) {
        None => Ok(()),
        // The rest of a URL can contain a password.
        Some(scheme) => Err(format!(
            "`{scheme}://…` is a URL, but only local paths are supported here; use a local path, and copy the files with another \
             tool (for a directory that is called `{scheme}:`, write its absolute path)"
        )),
    }
}

/// Checks all paths of a command line, with its subcommands.
///
/// # Errors
/// One is a URL.
pub(crate) fn check_arguments(matches: &ArgMatches) -> Result<(), String> {
    let paths = matches.ids().filter_map(|id| matches.try_get_many::<PathBuf>(id.as_str()).ok()?);
    paths.flatten().try_for_each(check)?;
    matches.subcommand().map_or(Ok(()), |(_, inner)| check_arguments(inner))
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
