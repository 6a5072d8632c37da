//! Which files of a table to write, so that it has the rows of its view again.
//!
//! Only what changed is written, because writing a large history each time would take longer than the time between two exports.

use lineate_types::limits;

use crate::{HeldFile, RowRange};

/// Roughly the most rows of a file.
const FILE_ROWS: u64 = 4 * 1024 * 1024;
/// A file with fewer rows is merged with others.
const SMALL_ROWS: u64 = FILE_ROWS / 4;
/// This many consecutive small files are merged.
const MERGED_FILES: usize = 32;

/// What has to be written.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// Independent of each other.
    pub replacements: Vec<Replacement>,
}

/// Files that take the place of others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Replacement {
    /// The paths of the files that are replaced.
    pub old: Vec<String>,
    /// The rows of these files.
    pub old_rows: u64,
    /// The rows of each new file.
    pub new: Vec<RowRange>,
    /// How many rows they have together.
    pub rows: u64,
}

impl Plan {
    /// Rewrites all rows, replacing these files.
    pub fn anew(old: Vec<String>, up_to_us: i64, rows: u64) -> Self {
        let new = files_for(RowRange::committed(0, up_to_us), rows);
        Self { replacements: vec![Replacement { old, old_rows: 0, new, rows }] }
    }

    /// Adds new rows, rewrites files if the store has fewer of their rows now, and merges small files. `files` are in order, and
    /// `stored` says how many rows of each the store has.
    pub fn update(files: &[HeldFile], stored: &[u64], new: RowRange, new_rows: u64) -> Self {
        let files: Vec<(&HeldFile, u64)> = files.iter().zip(stored.iter().copied()).collect();
        let mut replacements = Vec::new();
        // Nothing is between two files that follow each other, so one file can have the rows of both.
        for together in files.chunk_by(|(file, _), (next, _)| is_small(file) && is_small(next)) {
            if together.len() >= MERGED_FILES {
                replacements.extend(merge(together));
                continue;
            }
            let changed = together.iter().filter(|(file, stored)| file.rows != *stored);
            replacements.extend(changed.map(|(file, stored)| Replacement {
                old: vec![file.path.clone()],
                old_rows: file.rows,
                new: if *stored == 0 { Vec::new() } else { vec![file.range] },
                rows: *stored,
            }));
        }
        if new_rows > 0 {
            let new = files_for(new, new_rows);
            replacements.push(Replacement { new, rows: new_rows, ..Replacement::default() });
        }
        Self { replacements }
    }

    /// How many rows are written.
    pub fn rows(&self) -> u64 {
        self.replacements.iter().map(|replacement| replacement.rows).sum()
    }
}

fn is_small(file: &HeldFile) -> bool {
    file.range.has_all_buckets() && file.rows < SMALL_ROWS
}

/// Replaces files that follow each other.
fn merge(files: &[(&HeldFile, u64)]) -> Option<Replacement> {
    let ((first, _), (last, _)) = files.first().zip(files.last())?;
    let rows: u64 = files.iter().map(|(_, stored)| stored).sum();
    Some(Replacement {
        old: files.iter().map(|(file, _)| file.path.clone()).collect(),
        old_rows: files.iter().map(|(file, _)| file.rows).sum(),
        new: files_for(RowRange::committed(first.range.after_us, last.range.up_to_us), rows),
        rows,
    })
}

/// Divides rows of all buckets among files of a good size.
fn files_for(range: RowRange, rows: u64) -> Vec<RowRange> {
    if rows == 0 {
        return Vec::new();
    }
    let files = rows.div_ceil(FILE_ROWS).min(u64::from(limits::BUCKETS)).next_power_of_two();
    range.split(u16::try_from(files).unwrap_or(limits::BUCKETS)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Files with these rows, each committed after the one before.
    fn files(rows: &[u64]) -> Vec<HeldFile> {
        let file = |(time, rows): (i64, &u64)| HeldFile {
            path: format!("{time}"),
            range: RowRange::committed(time, time + 1),
            rows: *rows,
        };
        (0..).zip(rows).map(file).collect()
    }

    fn update(rows: &[u64], stored: &[u64], new_rows: u64) -> Vec<Replacement> {
        let end = rows.len() as i64;
        Plan::update(&files(rows), stored, RowRange::committed(end, end + 5), new_rows).replacements
    }

    #[test]
    fn new_rows_are_added_and_nothing_else_is_written() {
        assert!(update(&[3, 4], &[3, 4], 0).is_empty());
        let added = Replacement { new: vec![RowRange::committed(2, 7)], rows: 6, ..Replacement::default() };
        assert_eq!(update(&[3, 4], &[3, 4], 6), [added]);
    }

    #[test]
    fn a_file_is_written_again_if_rows_were_removed() {
        let found = update(&[3, 4, 5], &[3, 1, 0], 0);
        let again =
            |path: &str, old_rows, new, rows| Replacement { old: vec![path.into()], old_rows, new, rows };
        assert_eq!(found, [again("1", 4, vec![RowRange::committed(1, 2)], 1), again("2", 5, vec![], 0)]);
    }

    #[test]
    fn many_small_files_become_one() {
        let mut rows = vec![7; MERGED_FILES];
        assert!(update(&rows[1..], &rows[1..], 0).is_empty());
        let found = update(&rows, &rows, 0);
        let [merged] = found.as_slice() else { panic!("one replacement") };
        assert_eq!((merged.old.len(), merged.old_rows, merged.rows), (32, 7 * 32, 7 * 32));
        assert_eq!(merged.new, [RowRange::committed(0, 32)]);
        // A large file between them has rows of the same time.
        rows[16] = FILE_ROWS;
        assert!(update(&rows, &rows, 0).is_empty());
    }

    #[test]
    fn many_rows_are_divided_by_bucket() {
        let plan = Plan::anew(vec!["a".into()], 9, 5 * FILE_ROWS);
        let [all] = plan.replacements.as_slice() else { panic!("one replacement") };
        assert_eq!((all.new.len(), plan.rows()), (8, 5 * FILE_ROWS));
        assert!(all.new.iter().all(|file| file.end_bucket - file.first_bucket == 128 && file.up_to_us == 9));
        assert_eq!(Plan::anew(Vec::new(), 9, u64::MAX / 4).replacements[0].new.len(), 1024);
        assert!(Plan::anew(Vec::new(), 9, 0).replacements[0].new.is_empty());
    }
}
