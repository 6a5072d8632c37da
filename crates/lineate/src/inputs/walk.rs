//! Finds the files in a directory, and those that match a pattern. `python/lineate/_paths.py` has the same rules.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
};

use glob::Pattern;
use lineate_client::check_input;

use super::{is_pattern, unreadable};
use crate::error::Error;

/// The most entries of directories that are looked at for one argument.
const MOST_ENTRIES: usize = 200_000;
/// The names of files that describe a table, without their extensions, in lower case.
const DOCUMENT_NAMES: [&str; 4] = ["readme", "license", "changelog", "manifest"];
/// The extensions of files that have no rows.
const DOCUMENT_EXTENSIONS: [&str; 12] =
    ["md", "rst", "html", "pdf", "yaml", "yml", "toml", "py", "ipynb", "sql", "sh", "png"];

/// Returns the files that a path stands for, at least one, sorted. A path that exists is never a pattern.
///
/// # Errors
/// There is none, a directory cannot be read or is not just the parts of a table, or there are too many entries.
pub(super) fn files_of(path: &Path) -> Result<Vec<PathBuf>, Error> {
    let mut walk = Walk { argument: path, files: BTreeSet::new(), checked: BTreeSet::new(), entries: 0 };
    let has_pattern = path.symlink_metadata().is_err() && is_pattern(&path.to_string_lossy());
    match has_pattern {
        true => walk.add_matches(PathBuf::new(), &path.iter().collect::<Vec<_>>())?,
        false => walk.add(path, &mut Vec::new())?,
    }
    if walk.files.is_empty() {
        let why = match has_pattern {
            true => "no file matches this pattern",
            false => "the directory has no files, except those whose names begin with `_` or `.`",
        };
        return Err(unreadable(path, std::io::Error::new(std::io::ErrorKind::NotFound, why)));
    }
    // If the working directory is in a partition, such as `city=Berlin`, its value counts like those in the argument.
    let partition =
        std::env::current_dir().ok().filter(|directory| directory.to_string_lossy().contains('='));
    let above = partition.unwrap_or_default();
    Ok(walk.files.into_iter().map(|file| above.join(file)).collect())
}

struct Walk<'a> {
    argument: &'a Path,
    files: BTreeSet<PathBuf>,
    /// The real paths of directories that are neither a table with a log, nor in one.
    checked: BTreeSet<PathBuf>,
    /// How many entries were looked at.
    entries: usize,
}

impl Walk<'_> {
    /// Adds a file, or all files below a directory. `above` has the real paths of the directories that led to it.
    fn add(&mut self, path: &Path, above: &mut Vec<PathBuf>) -> Result<(), Error> {
        self.refuse_part_of_table(path)?;
        if !path.is_dir() {
            check_input(path)?;
            self.files.insert(path.to_owned());
            return Ok(());
        }
        let real = fs::canonicalize(path).map_err(|source| unreadable(path, source))?;
        if above.contains(&real) {
            return Err(refusal(path, "links to a directory that it is in; remove the link"));
        }
        above.push(real);
        for entry in self.entries(path)?.into_iter().filter(|entry| !is_hidden(entry)) {
            if is_document(&entry) {
                let why = "does not look like data; move it away, or name the files with a pattern such as '*.parquet'";
                return Err(refusal(&entry, why));
            }
            self.add(&entry, above)?;
        }
        above.pop();
        Ok(())
    }

    /// Refuses a path in a table whose log says which files count, also if a link leads into the table or out of it.
    fn refuse_part_of_table(&mut self, path: &Path) -> Result<(), Error> {
        // An open pipe has no real path.
        let Ok(real) = fs::canonicalize(path) else { return Ok(()) };
        let parent = path
            .parent()
            .filter(|_| path.is_symlink())
            .and_then(|parent| fs::canonicalize(listed(parent)).ok());
        let directories = real.ancestors().skip(usize::from(!real.is_dir()));
        for directory in directories.chain(parent.iter().flat_map(|parent| parent.ancestors())) {
            if self.checked.insert(directory.to_owned())
                && let Some(format) = table_format(directory)
            {
                let inside = if directory == real {
                    String::new()
                } else {
                    format!("in {}, which is ", directory.display())
                };
                let why = "and can have files whose rows were deleted or replaced; export its rows to Parquet, and name that";
                return Err(refusal(path, &format!("is {inside}a table of {format}, {why}")));
            }
        }
        Ok(())
    }

    /// Adds what matches the remaining parts of a pattern, below a path that matches those before them.
    fn add_matches(&mut self, path: PathBuf, parts: &[&OsStr]) -> Result<(), Error> {
        let Some((part, rest)) = parts.split_first() else { return self.add(&path, &mut Vec::new()) };
        let (literal, text) = (path.join(part), part.to_string_lossy());
        if literal.symlink_metadata().is_ok() {
            return self.add_matches(literal, rest);
        }
        if !is_pattern(&text) || !listed(&path).is_dir() {
            return Ok(());
        }
        if text == "**" {
            if rest.is_empty() {
                return self.add_matches(path, &[OsStr::new("*")]);
            }
            // As in a shell, it does not follow links.
            for entry in self.entries(&path)? {
                if entry.is_dir() && !entry.is_symlink() && !is_hidden(&entry) {
                    self.add_matches(entry, parts)?;
                }
            }
            return self.add_matches(path, rest);
        }
        let pattern = Pattern::new(&text).map_err(|cause| {
            refusal(self.argument, &format!("does not exist, and is not a pattern: {}", cause.msg))
        })?;
        for entry in self.entries(&path)? {
            if pattern.matches(&name(&entry)) && (text.starts_with(['.', '_']) || !is_hidden(&entry)) {
                self.add_matches(entry, rest)?;
            }
        }
        Ok(())
    }

    /// The entries of a directory, sorted.
    fn entries(&mut self, directory: &Path) -> Result<Vec<PathBuf>, Error> {
        let failed = |source| unreadable(listed(directory), source);
        let mut entries = Vec::new();
        for entry in fs::read_dir(listed(directory)).map_err(failed)? {
            self.entries += 1;
            if self.entries > MOST_ENTRIES {
                return Err(refusal(
                    self.argument,
                    &format!("has more than {MOST_ENTRIES} entries; name a part of it"),
                ));
            }
            entries.push(directory.join(entry.map_err(failed)?.file_name()));
        }
        entries.sort();
        Ok(entries)
    }
}

/// The directory that a path stands for. The empty one is the working directory.
fn listed(path: &Path) -> &Path {
    if path.as_os_str().is_empty() { Path::new(".") } else { path }
}

fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Whether it is a marker, a checksum or unfinished work of a writer, such as `_SUCCESS`. A partition such as `_day=1` is not.
fn is_hidden(entry: &Path) -> bool {
    let name = name(entry);
    let is_partition = || name.contains('=') && entry.is_dir();
    name.starts_with('.') || name.ends_with("_$folder$") || (name.starts_with('_') && !is_partition())
}

fn is_document(entry: &Path) -> bool {
    let is_among = |part: Option<&OsStr>, known: &[&str]| {
        part.is_some_and(|part| known.iter().any(|known| part.eq_ignore_ascii_case(known)))
    };
    (is_among(entry.file_stem(), &DOCUMENT_NAMES) || is_among(entry.extension(), &DOCUMENT_EXTENSIONS))
        && !entry.is_dir()
}

/// The format of a directory in which a log says which files count.
fn table_format(directory: &Path) -> Option<&'static str> {
    let mut metadata =
        fs::read_dir(directory.join("metadata")).into_iter().flatten().flatten().take(MOST_ENTRIES);
    // Iceberg numbers these files. Other tools describe a document in one, such as `report.pdf.metadata.json`.
    let is_of_iceberg = |name: &str| {
        name.ends_with(".metadata.json")
            && name.strip_prefix('v').unwrap_or(name).starts_with(|first: char| first.is_ascii_digit())
    };
    match () {
        () if directory.join("_delta_log").is_dir() => Some("Delta Lake"),
        () if directory.join(".hoodie").is_dir() => Some("Hudi"),
        () if metadata.any(|entry| is_of_iceberg(&name(&entry.path()))) => Some("Iceberg"),
        () => None,
    }
}

fn refusal(path: &Path, why: &str) -> Error {
    Error::Input(format!("{} {why}", path.display()))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn directories_and_patterns_stand_for_their_data_files() {
        let root = tempfile::tempdir().expect("a directory");
        let files = "t/b.csv t/a.csv t/_SUCCESS t/.a.crc t/_temporary/c.csv t/_d=1/e.csv t/f/g/h.gz x[1]/i.csv x1/j.csv \
                     empty/_SUCCESS delta/_delta_log/0.json delta/k.parquet ice/metadata/v1.metadata.json notes/README.txt loop/l.csv";
        for file in files.split_whitespace().map(|file| root.path().join(file)) {
            fs::create_dir_all(file.parent().expect("a directory")).expect("creates");
            fs::write(file, "").expect("writes");
        }
        std::os::unix::fs::symlink(".", root.path().join("loop/again")).expect("links");
        let arguments = "t t/*.csv t/**/*.csv t/** t/_S* x[1] x[1]/*.csv x[0-9] t/*.json t/[ empty delta ice notes loop loop/**/*.csv";
        let lines = arguments.split(' ').map(|argument| {
            let found = match files_of(&root.path().join(argument)) {
                Ok(files) => {
                    files.iter().map(|file| file.display().to_string()).collect::<Vec<_>>().join(" ")
                }
                Err(error) => error.detail().message,
            };
            format!("{argument}: {found}\n").replace(&format!("{}/", root.path().display()), "")
        });
        expect![[r#"
            t: t/_d=1/e.csv t/a.csv t/b.csv t/f/g/h.gz
            t/*.csv: t/a.csv t/b.csv
            t/**/*.csv: t/_d=1/e.csv t/a.csv t/b.csv
            t/**: t/_d=1/e.csv t/a.csv t/b.csv t/f/g/h.gz
            t/_S*: t/_SUCCESS
            x[1]: x[1]/i.csv
            x[1]/*.csv: x[1]/i.csv
            x[0-9]: x1/j.csv
            t/*.json: cannot read t/*.json: no file matches this pattern
            t/[: t/[ does not exist, and is not a pattern: invalid range pattern
            empty: cannot read empty: the directory has no files, except those whose names begin with `_` or `.`
            delta: delta is a table of Delta Lake, and can have files whose rows were deleted or replaced; export its rows to Parquet, and name that
            ice: ice is a table of Iceberg, and can have files whose rows were deleted or replaced; export its rows to Parquet, and name that
            notes: notes/README.txt does not look like data; move it away, or name the files with a pattern such as '*.parquet'
            loop: loop/again links to a directory that it is in; remove the link
            loop/**/*.csv: loop/l.csv
        "#]].assert_eq(&lines.collect::<String>());
    }
}
