//! Finds values inside nested data by paths such as `data.items.0.price`.
//!
//! At each level, the field with the longest matching name wins, so names can contain dots. A number selects an element of an array.
//! The value is null below a null, and beyond the end of an array.
//!
//! Readers present each path that they find as a further column with the whole path as its name. All else treats it as any column.

mod columns;
mod json;

pub(crate) use columns::{NestedColumn, in_schema};
pub use columns::{in_batch, json_texts};
pub use json::in_json;
pub(crate) use json::{JsonFlattener, in_text, is_document, note_unread_in_text};

use lineate_segment::schema::DELETED_COLUMN;
use lineate_types::NoticeCode;

use crate::{Intake, Notices, dialect::Change, names::are_alike, rows::Column};

/// The most unread nested fields that a reader notes. They must leave room for other notices.
const UNREAD_FIELDS: usize = 64;

/// The names that the outermost field of a path can have, the best first: `a.b.c`, `a.b` and `a`.
pub fn roots(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |&longer| Some(longer.rsplit_once('.')?.0))
}

/// The rest of a path that leads into a field.
pub(crate) fn below<'p>(field: &str, path: &'p str) -> Option<&'p str> {
    path.strip_prefix(field)?.strip_prefix('.')
}

/// The position of the name that a path begins with, and the rest of the path, if it goes on.
pub(crate) fn first_step<'n>(
    names: impl Iterator<Item = &'n str> + Clone,
    path: &str,
) -> Option<(usize, Option<&str>)> {
    roots(path).find_map(|root| Some((names.clone().position(|name| name == root)?, below(root, path))))
}

/// The number that a path begins with, and the rest of the path, if it goes on.
fn first_index(path: &str) -> Option<(usize, Option<&str>)> {
    let digits = path.split('.').next()?;
    Some((digits.parse().ok()?, below(digits, path)))
}

/// Notes a nested field unless one of the paths reads it. The check of a source recognises renamed fields by that.
fn note_if_unread(field: &str, paths: &[String], notices: &Notices) {
    if !paths.iter().any(|path| path == field || below(field, path).is_some()) {
        notices.add(NoticeCode::ColumnIgnored, field, "not named by any `from`");
    }
}

/// Notes that a map or a text of JSON lacks the field of a column. Their type cannot say which fields they should have.
pub(crate) fn note_absent(column: &str, notices: &Notices) {
    notices.add(NoticeCode::Absent, column, Change::Absent.message());
    notices.note_path(column, false);
}

impl Intake {
    /// The name of a column in the data, if it can be a path.
    pub(crate) fn path_of<'a>(&'a self, column: &'a Column) -> Option<&'a str> {
        let name = self.reading().columns.get(&column.name).or(column.source.as_ref())?;
        name.contains('.').then_some(name.as_str())
    }

    /// The same intake, whose dialect has the paths of its columns.
    pub(crate) fn with_paths(self) -> Self {
        let paths = self.columns().iter().filter_map(|column| self.path_of(column));
        let mut paths: Vec<String> = paths.map(str::to_owned).collect();
        paths.sort_unstable();
        paths.dedup();
        let mut dialect = self.dialect().as_ref().clone();
        dialect.paths = paths.into();
        self.with_dialect(dialect)
    }

    /// Whether a path leads into a field of the data.
    pub(crate) fn is_root(&self, field: &str) -> bool {
        self.dialect().paths.iter().any(|path| below(field, path).is_some())
    }

    /// Whether a field of the data has the name or the `from` of a column.
    fn is_column(&self, field: &str) -> bool {
        let reads_field =
            |column: &Column| are_alike(&column.name, field) || column.source.as_deref() == Some(field);
        field == DELETED_COLUMN || self.columns().iter().any(reads_field)
    }

    /// Whether a column can be read under its own name if the data lacks its `from`. That is for flat rows, such as those of an export.
    /// In nested data, an outer `id` must not stand in for an absent `data.id`.
    pub(crate) fn may_have_own_name(&self, column: &Column, present: &[&str]) -> bool {
        let Some(path) = self.path_of(column) else { return true };
        let mut roots = present.iter().copied().filter(|name| self.is_root(name));
        if self.dialect().allows_schema_changes {
            // A message can lack the outer field, too. It counts as flat if all its fields are columns of the view.
            let is_flat = || present.iter().all(|field| self.is_column(field));
            let is_named_as_leaf = path.rsplit('.').next().is_some_and(|leaf| are_alike(leaf, &column.name));
            return roots.next().is_none() && (!is_named_as_leaf || is_flat());
        }
        // An export has a root that is a column itself, beside all other columns.
        let has_all =
            || self.columns().iter().all(|own| own.is_derived || present.contains(&own.name.as_str()));
        roots.all(|root| {
            root == column.name || (self.columns().iter().any(|own| own.name == root) && has_all())
        })
    }
}
