//! Finds the files in a directory, and those that match a pattern, on a disk or in a bucket. `python/lineate/_paths.py` has the same rules.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    path::{Path, PathBuf},
};

use glob::Pattern;

use super::{
    is_pattern,
    tree::{Tree, unless_denied},
    unreadable,
};
use crate::error::Error;

/// The most entries of directories that are looked at for one argument.
const MOST_ENTRIES: usize = 200_000;
/// The names of files that describe a table, without their extensions, in lower case.
const DOCUMENT_NAMES: [&str; 4] = ["readme", "license", "changelog", "manifest"];
/// The extensions of files that have no rows.
const DOCUMENT_EXTENSIONS: [&str; 12] =
    ["md", "rst", "html", "pdf", "yaml", "yml", "toml", "py", "ipynb", "sql", "sh", "png"];
const DELTA_LAKE: &str = "Delta Lake";

/// What a path stands for.
pub(super) enum Found {
    /// At least one, sorted.
    Files(Vec<PathBuf>),
    /// It is the directory of one.
    DeltaTable,
}

/// Returns what a path stands for. A path that exists is never a pattern.
///
/// # Errors
/// There is no file, a directory cannot be read or is not just the parts of a table, or there are too many entries.
pub(super) fn find(tree: &dyn Tree, path: &Path) -> Result<Found, Error> {
    let mut walk =
        Walk { tree, argument: path, files: BTreeSet::new(), checked: BTreeSet::new(), entries: 0 };
    let has_pattern = is_pattern(&path.to_string_lossy()) && !tree.exists(path)?;
    if has_pattern {
        walk.add_matches(PathBuf::new(), &path.iter().collect::<Vec<_>>())?;
    } else if tree.exists(path)? && tree.is_directory(path)? && walk.table_format(path)? == Some(DELTA_LAKE) {
        return Ok(Found::DeltaTable);
    } else {
        walk.add(path, &mut Vec::new())?;
    }
    if walk.files.is_empty() {
        let why = match has_pattern {
            true => "no file matches this pattern",
            false => "the directory has no files, except those whose names begin with `_` or `.`",
        };
        return Err(unreadable(&tree.shown(path), std::io::Error::new(std::io::ErrorKind::NotFound, why)));
    }
    Ok(Found::Files(walk.files.into_iter().collect()))
}

struct Walk<'a> {
    tree: &'a dyn Tree,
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
        self.tree.check(path)?;
        self.refuse_part_of_table(path)?;
        if !self.tree.is_directory(path)? {
            self.files.insert(path.to_owned());
            return Ok(());
        }
        let real = self.tree.real(path)?;
        if above.contains(&real) {
            return Err(self.refusal(path, "links to a directory that it is in; remove the link"));
        }
        above.push(real);
        for entry in self.entries(path)? {
            if self.is_hidden(&entry)? {
                continue;
            }
            if is_named_like_document(&entry) && !self.tree.is_directory(&entry)? {
                let why = "does not look like data; move it away, or name the files with a pattern such as '*.parquet'";
                return Err(self.refusal(&entry, why));
            }
            self.add(&entry, above)?;
        }
        above.pop();
        Ok(())
    }

    /// Refuses a path in a table whose log says which files count, also if a link leads into the table or out of it.
    fn refuse_part_of_table(&mut self, path: &Path) -> Result<(), Error> {
        let tree = self.tree;
        // An open pipe has no real path.
        let Ok(real) = tree.real(path) else { return Ok(()) };
        let parent = path.parent().filter(|_| tree.is_link(path)).and_then(|parent| tree.real(parent).ok());
        let directories = real.ancestors().skip(usize::from(!tree.is_directory(&real)?));
        for directory in directories.chain(parent.iter().flat_map(|parent| parent.ancestors())) {
            if self.checked.insert(directory.to_owned())
                && let Some(format) = self.table_format(directory)?
            {
                let inside = if directory == real {
                    String::new()
                } else {
                    format!("in {}, which is ", tree.shown(directory).display())
                };
                let advice = match format {
                    DELTA_LAKE => "name the table itself",
                    _ => "export its rows to Parquet, and name that",
                };
                let why = format!("and can have files whose rows were deleted or replaced; {advice}");
                return Err(self.refusal(path, &format!("is {inside}a table of {format}, {why}")));
            }
        }
        Ok(())
    }

    /// Adds what matches the remaining parts of a pattern, below a path that matches those before them.
    fn add_matches(&mut self, path: PathBuf, parts: &[&OsStr]) -> Result<(), Error> {
        let Some((part, rest)) = parts.split_first() else { return self.add(&path, &mut Vec::new()) };
        let (literal, text) = (path.join(part), part.to_string_lossy());
        // A directory on the way is not looked at, because the caller may only have rights below it.
        if (!is_pattern(&text) && !rest.is_empty()) || self.tree.exists(&literal)? {
            return self.add_matches(literal, rest);
        }
        if !is_pattern(&text) || !self.tree.is_directory(&path)? {
            return Ok(());
        }
        if text == "**" {
            if rest.is_empty() {
                return self.add_matches(path, &[OsStr::new("*")]);
            }
            // As in a shell, it does not follow links.
            for entry in self.entries(&path)? {
                if self.tree.is_directory(&entry)? && !self.tree.is_link(&entry) && !self.is_hidden(&entry)? {
                    self.add_matches(entry, parts)?;
                }
            }
            return self.add_matches(path, rest);
        }
        let pattern = Pattern::new(&text).map_err(|cause| {
            self.refusal(self.argument, &format!("does not exist, and is not a pattern: {}", cause.msg))
        })?;
        for entry in self.entries(&path)? {
            if pattern.matches(&name(&entry))
                && (text.starts_with(['.', '_']) || !self.is_hidden(&entry)?)
                && (rest.is_empty() || self.tree.is_directory(&entry)?)
            {
                self.add_matches(entry, rest)?;
            }
        }
        Ok(())
    }

    /// The entries of a directory, sorted.
    fn entries(&mut self, directory: &Path) -> Result<Vec<PathBuf>, Error> {
        let names = self.tree.names(directory, MOST_ENTRIES - self.entries + 1)?;
        self.entries += names.len();
        if self.entries > MOST_ENTRIES {
            let why = format!("has more than {MOST_ENTRIES} entries; name a part of it");
            return Err(self.refusal(self.argument, &why));
        }
        let mut entries: Vec<PathBuf> = names.into_iter().map(|name| directory.join(name)).collect();
        entries.sort();
        Ok(entries)
    }

    /// Whether it is a marker, a checksum or unfinished work of a writer, such as `_SUCCESS`. A partition such as `_day=1` is not.
    fn is_hidden(&self, entry: &Path) -> Result<bool, Error> {
        let name = name(entry);
        if name.starts_with('_') && name.contains('=') {
            return Ok(!self.tree.is_directory(entry)?);
        }
        Ok(name.starts_with(['.', '_']) || name.ends_with("_$folder$"))
    }

    /// The format of a directory in which a log says which files count. `None` also if the caller may not look into it.
    fn table_format(&self, directory: &Path) -> Result<Option<&'static str>, Error> {
        // Iceberg numbers these files. Other tools describe a document in one, such as `report.pdf.metadata.json`.
        let is_of_iceberg = |name: &str| {
            name.ends_with(".metadata.json")
                && name.strip_prefix('v').unwrap_or(name).starts_with(|first: char| first.is_ascii_digit())
        };
        for (log, format) in [("_delta_log", DELTA_LAKE), (".hoodie", "Hudi")] {
            if unless_denied(self.tree.is_directory(&directory.join(log)))? {
                return Ok(Some(format));
            }
        }
        let metadata = directory.join("metadata");
        if !unless_denied(self.tree.is_directory(&metadata))? {
            return Ok(None);
        }
        let names = unless_denied(self.tree.names(&metadata, MOST_ENTRIES))?;
        Ok(names.iter().any(|name| is_of_iceberg(&name.to_string_lossy())).then_some("Iceberg"))
    }

    fn refusal(&self, path: &Path, why: &str) -> Error {
        Error::Input(format!("{} {why}", self.tree.shown(path).display()))
    }
}

fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn is_named_like_document(entry: &Path) -> bool {
    let is_among = |part: Option<&OsStr>, known: &[&str]| {
        part.is_some_and(|part| known.iter().any(|known| part.eq_ignore_ascii_case(known)))
    };
    is_among(entry.file_stem(), &DOCUMENT_NAMES) || is_among(entry.extension(), &DOCUMENT_EXTENSIONS)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use expect_test::expect;

    use super::{super::tree::Disk, *};

    #[test]
    fn directories_and_patterns_stand_for_their_data_files() {
        let place = tempfile::tempdir().expect("a directory");
        let root = place.path().canonicalize().expect("exists");
        let files = "t/b.csv t/a.csv t/_SUCCESS t/.a.crc t/_temporary/c.csv t/_d=1/e.csv t/f/g/h.gz x[1]/i.csv x1/j.csv \
                     empty/_SUCCESS delta/_delta_log/0.json delta/k.parquet ice/metadata/v1.metadata.json notes/README.txt loop/l.csv";
        for file in files.split_whitespace().map(|file| root.join(file)) {
            fs::create_dir_all(file.parent().expect("a directory")).expect("creates");
            fs::write(file, "").expect("writes");
        }
        std::os::unix::fs::symlink(".", root.join("loop/again")).expect("links");
        let arguments = "t t/*.csv t/**/*.csv t/** t/_S* x[1] x[1]/*.csv x[0-9] t/*.json t/[ empty delta delta/k.parquet ice notes loop loop/**/*.csv";
        let lines = arguments.split(' ').map(|argument| {
            let found = match find(&Disk, &root.join(argument)) {
                Ok(Found::DeltaTable) => "a Delta table".to_owned(),
                Ok(Found::Files(files)) => {
                    files.iter().map(|file| file.display().to_string()).collect::<Vec<_>>().join(" ")
                }
                Err(error) => error.detail().message,
            };
            format!("{argument}: {found}\n").replace(&format!("{}/", root.display()), "")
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
            delta: a Delta table
            delta/k.parquet: delta/k.parquet is in delta, which is a table of Delta Lake, and can have files whose rows were deleted or replaced; name the table itself
            ice: ice is a table of Iceberg, and can have files whose rows were deleted or replaced; export its rows to Parquet, and name that
            notes: notes/README.txt does not look like data; move it away, or name the files with a pattern such as '*.parquet'
            loop: loop/again links to a directory that it is in; remove the link
            loop/**/*.csv: loop/l.csv
        "#]].assert_eq(&lines.collect::<String>());
    }
}
