//! Local files that are read as a whole.

use std::{fs, io, path::Path};

use crate::{Error, Result};

/// Checks that a path can be read to its end: it is a file, or a pipe that is open already, such as a shell makes for `<(…)`.
/// A named pipe without a writer would block for ever, and a device may have no end.
///
/// # Errors
/// It is something else, or does not exist.
pub fn check_input(path: &Path) -> Result<()> {
    let unreadable = |source: io::Error| Error::File { path: path.to_owned(), source };
    let kind = fs::metadata(path).map_err(unreadable)?.file_type();
    let what = match lineate_os::special_file(path, kind) {
        Some(what) => what,
        None if kind.is_dir() => "a directory",
        None => return Ok(()),
    };
    Err(Error::NotAFile { path: path.to_owned(), what })
}

#[cfg(test)]
mod tests {
    use std::{os::fd::AsRawFd, os::unix::net::UnixListener};

    use super::*;

    #[test]
    fn what_may_have_no_end_is_refused_and_an_open_pipe_is_not() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name);
        let _listening = UnixListener::bind(path("socket")).expect("binds");
        let made = std::process::Command::new("mkfifo").arg(path("pipe")).status().expect("runs");
        assert!(made.success());
        fs::write(path("file"), "rows").expect("writes");
        let refused = |path: &Path| check_input(path).expect_err("no file").to_string();
        let refusals = ["pipe", "socket", ""].map(|name| refused(&path(name)));
        let refusals = refusals.map(|text| text.replace(&directory.path().display().to_string(), "DIR"));
        let expected = ["pipe is a named pipe", "socket is a socket", " is a directory"];
        assert_eq!(refusals, expected.map(|text| format!("DIR/{text}; expected a file")));
        assert!(refused(Path::new("/dev/zero")).contains("a device"));
        check_input(&path("file")).expect("a file");
        let (reader, _writer) = io::pipe().expect("a pipe");
        check_input(Path::new(&format!("/dev/fd/{}", reader.as_raw_fd()))).expect("an open pipe");
    }
}
