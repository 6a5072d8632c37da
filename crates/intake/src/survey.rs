//! Looks at the other rows of a file, and at the other files of its load, for what one value leaves open.
//!
//! Nothing is read before it is asked for, so a clean file is read once. A file is surveyed only as far as the answer needs, and a load at
//! most once for values and once for names. A file speaks for itself first: others decide only if they all agree. Errors end a survey
//! silently, since reading the rows reports them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use lineate_types::{DateOrder, DecimalMark};

use crate::{
    ForeignFile, Result,
    dialect::Dialect,
    partitions::Partition,
    spelled::{money::Amount, numbers, times, words},
    text::{Cell, Cells},
};

/// The most columns of a file that are surveyed.
const MOST_COLUMNS: usize = 8_192;
/// The rows in which a decimal comma is looked for, if nothing suggests that a file has one.
const FIRST_ROWS: u64 = 1_000;

/// Opens a file of a load by its position.
pub(crate) type Opener = Arc<dyn Fn(usize) -> Result<ForeignFile> + Send + Sync>;
/// Returns the column that each of the names of a file stands for, if any.
pub(crate) type Matcher = Arc<dyn Fn(&[String]) -> Vec<Option<Matched>> + Send + Sync>;

/// A column that is read.
#[derive(Debug, Clone)]
pub(crate) struct Matched {
    pub(crate) column: String,
    /// Whether it stays text, so that its values say nothing about numbers.
    pub(crate) is_text: bool,
}

/// Which of two possibilities the values of a column have shown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Shown<T> {
    #[default]
    Neither,
    Only(T),
    Both,
}

impl<T: Copy + Eq> Shown<T> {
    /// Adds what a value shows.
    pub(crate) fn see(&mut self, shown: Option<T>) {
        self.add(shown.map_or(Self::Neither, Self::Only));
    }

    fn add(&mut self, other: Self) {
        *self = match (*self, other) {
            (known, Self::Neither) | (Self::Neither, known) => known,
            (one, two) if one == two => one,
            _ => Self::Both,
        };
    }

    pub(crate) fn only(self) -> Option<T> {
        if let Self::Only(only) = self { Some(only) } else { None }
    }

    /// Asks elsewhere if nothing was shown.
    fn or_else(self, other: impl FnOnce() -> Self) -> Self {
        if self == Self::Neither { other() } else { self }
    }
}

/// What the values of a column show.
#[derive(Debug, Clone, Copy, Default)]
struct Evidence {
    order: Shown<DateOrder>,
    mark: Shown<DecimalMark>,
    /// Whether a value is not a number.
    has_others: bool,
}

impl Evidence {
    fn see(&mut self, text: &str, dialect: &Dialect) {
        let text = text.trim();
        if let Some(number) = numbers::Readings::of(text) {
            self.mark.see(number.decided());
        } else if let Some(amount) = Amount::of(text) {
            self.mark.see(numbers::Readings::of(&amount.number).and_then(|number| number.decided()));
        } else if words::null(text).is_none() && !dialect.is_null(text) {
            self.has_others = true;
            self.order.see(times::Readings::of(text).and_then(|time| time.decided()));
        }
    }
}

/// The evidence by column.
#[derive(Debug, Default)]
struct Columns(BTreeMap<String, Evidence>);

impl Columns {
    fn of(&self, column: &str) -> Evidence {
        self.0.get(column).copied().unwrap_or_default()
    }

    /// The mark in all columns of numbers. A program writes them in one way.
    fn common_mark(&self) -> Shown<DecimalMark> {
        let mut mark = Shown::Neither;
        self.0.values().filter(|column| !column.has_others).for_each(|column| mark.add(column.mark));
        mark
    }

    fn add(&mut self, column: &str, more: Evidence) {
        let known = self.0.entry(column.to_owned()).or_default();
        known.order.add(more.order);
        known.mark.add(more.mark);
        known.has_others |= more.has_others;
    }
}

/// The files of a load, and what is known about all of them.
pub(crate) struct Load {
    count: usize,
    open: Opener,
    evidence: OnceLock<Columns>,
    present: OnceLock<BTreeSet<String>>,
    /// By column: whether a point was taken for the decimal mark without evidence, and whether a comma was one.
    marks: Mutex<BTreeMap<String, (bool, bool)>>,
}

impl Load {
    pub(crate) fn new(count: usize, open: Opener) -> Arc<Self> {
        Arc::new(Self {
            count,
            open,
            evidence: OnceLock::new(),
            present: OnceLock::new(),
            marks: Mutex::default(),
        })
    }

    /// A load of files that are open.
    pub(crate) fn of(files: &[ForeignFile]) -> Arc<Self> {
        let files = files.to_vec();
        let missing = || crate::Error::Invalid("a load has no such file".into());
        Self::new(files.len(), Arc::new(move |at| files.get(at).cloned().ok_or_else(missing)))
    }

    fn files(&self) -> impl Iterator<Item = ForeignFile> {
        (0..self.count).filter_map(|at| (self.open)(at).ok())
    }
}

impl fmt::Debug for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Load").field("count", &self.count).finish_non_exhaustive()
    }
}

/// Answers the questions that come up while one file is read.
pub(crate) struct Survey {
    /// `None` if the questions are about the whole load.
    file: Option<ForeignFile>,
    load: Arc<Load>,
    dialect: Dialect,
    matcher: Matcher,
    own: Mutex<Option<Pass>>,
    /// The columns that any row of the file has.
    in_file: OnceLock<BTreeSet<String>>,
}

impl Survey {
    pub(crate) fn new(
        file: Option<&ForeignFile>,
        load: Arc<Load>,
        dialect: &Dialect,
        matcher: Matcher,
    ) -> Self {
        Self {
            file: file.cloned(),
            load,
            dialect: dialect.for_looking(),
            matcher,
            own: Mutex::default(),
            in_file: OnceLock::new(),
        }
    }

    /// The order of the dates in a column, if its other values decide it.
    pub(crate) fn order(&self, column: &str) -> Option<DateOrder> {
        let own = self.own(column, u64::MAX, |found| found.order != Shown::Neither);
        own.of(column).order.or_else(|| self.of_load().of(column).order).only()
    }

    /// The decimal mark of a column, if its other values decide it, or else those of the other columns.
    pub(crate) fn mark(&self, column: &str) -> Option<DecimalMark> {
        let own = self.own(column, u64::MAX, |found| found.mark != Shown::Neither);
        let of_file = own.of(column).mark.or_else(|| own.common_mark());
        of_file.or_else(|| self.of_load().of(column).mark).or_else(|| self.of_load().common_mark()).only()
    }

    /// The decimal mark that a column shows in this file, or else a comma if the other columns have one. If these have points in the
    /// first rows, no more are read.
    pub(crate) fn first_mark(&self, column: &str) -> Option<DecimalMark> {
        let up_to = |rows| self.own(column, rows, |found| found.mark != Shown::Neither);
        let first = up_to(FIRST_ROWS);
        let has_points = first.common_mark() == Shown::Only(DecimalMark::Point);
        let found = if has_points { first } else { up_to(u64::MAX) };
        match found.of(column).mark {
            Shown::Neither => found.common_mark().only().filter(|mark| *mark == DecimalMark::Comma),
            own => own.only(),
        }
    }

    /// Whether a column has not shown its mark, while another column of the file has decimal commas, even one that is left out.
    pub(crate) fn is_beside_commas(&self, column: &str) -> bool {
        let own = self.own(column, FIRST_ROWS, |found| found.mark != Shown::Neither).of(column).mark;
        let pass = self.own.lock().unwrap_or_else(PoisonError::into_inner);
        let mut others = pass.iter().flat_map(|pass| &pass.evidence).filter(|other| !other.has_others);
        own == Shown::Neither && others.any(|other| other.mark == Shown::Only(DecimalMark::Comma))
    }

    /// Notes that a point was taken for the decimal mark without evidence, or else that a comma is one. Returns false if the load has both.
    pub(crate) fn agrees(&self, column: &str, is_assumed: bool) -> bool {
        let mut marks = self.load.marks.lock().unwrap_or_else(PoisonError::into_inner);
        let (assumed, comma) = marks.entry(column.to_owned()).or_default();
        *if is_assumed { &mut *assumed } else { &mut *comma } = true;
        !(*assumed && *comma)
    }

    /// Whether any row of the load has a column. The search ends when all of `wanted` are found.
    pub(crate) fn has_column(&self, column: &str, wanted: &[&str]) -> bool {
        self.load.present.get_or_init(|| self.columns_in(self.load.files(), wanted)).contains(column)
    }

    /// The same for the rows of the file.
    pub(crate) fn file_has_column(&self, column: &str, wanted: &[&str]) -> bool {
        self.in_file.get_or_init(|| self.columns_in(self.file.iter().cloned(), wanted)).contains(column)
    }

    fn columns_in(&self, files: impl Iterator<Item = ForeignFile>, wanted: &[&str]) -> BTreeSet<String> {
        let mut present: BTreeSet<String> = BTreeSet::new();
        for file in files {
            let mut pass = Pass::open(&file, self);
            loop {
                present.extend(pass.matched(self).iter().flatten().map(|found| found.column.clone()));
                if wanted.iter().all(|name| present.contains(*name)) {
                    return present;
                }
                if !pass.find_more_names() {
                    break;
                }
            }
        }
        present
    }

    /// Surveys the file until a column shows enough. Returns the evidence of all columns so far.
    fn own(&self, column: &str, most_rows: u64, is_enough: impl Fn(&Evidence) -> bool) -> Columns {
        let mut found = Columns::default();
        let Some(file) = &self.file else { return found };
        let mut pass = self.own.lock().unwrap_or_else(PoisonError::into_inner);
        let pass = pass.get_or_insert_with(|| Pass::open(file, self));
        let mut position = None;
        while pass.rows < most_rows {
            let is_wanted =
                |matched: &Option<Matched>| matched.as_ref().is_some_and(|of| of.column == column);
            position = position.or_else(|| pass.matched(self).iter().position(is_wanted));
            if position.and_then(|at| pass.evidence.get(at)).is_some_and(&is_enough) || !pass.step(self) {
                break;
            }
        }
        // The other columns only count if this one shows nothing.
        let only = position.filter(|at| pass.evidence.get(*at).is_some_and(&is_enough));
        match only.and_then(|at| pass.evidence.get(at)) {
            Some(evidence) => found.add(column, *evidence),
            None => pass.add_to(&mut found, self),
        }
        found
    }

    fn of_load(&self) -> &Columns {
        self.load.evidence.get_or_init(|| {
            let mut found = Columns::default();
            for file in self.load.files().filter(|_| self.load.count > 1 || self.file.is_none()) {
                let mut pass = Pass::open(&file, self);
                while pass.step(self) {}
                pass.add_to(&mut found, self);
            }
            found
        })
    }
}

impl fmt::Debug for Survey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Survey").field("file", &self.file).finish_non_exhaustive()
    }
}

/// A reading of one file that can be continued.
struct Pass {
    /// `None` if the file cannot be opened.
    cells: Option<Cells>,
    is_over: bool,
    rows: u64,
    /// By position in the file.
    evidence: Vec<Evidence>,
    partitions: Vec<Partition>,
    /// For the columns of the file, and then for those partitions that it lacks.
    matched: Vec<Option<Matched>>,
    /// How many columns the file had when they were matched.
    matched_names: Option<usize>,
    file: ForeignFile,
}

impl Pass {
    fn open(file: &ForeignFile, survey: &Survey) -> Self {
        let file = file.without_progress();
        let cells = Cells::open(&file, &survey.dialect).ok();
        let (evidence, partitions, matched) = (Vec::new(), Vec::new(), Vec::new());
        Self { cells, is_over: false, rows: 0, evidence, partitions, matched, matched_names: None, file }
    }

    fn names(&self) -> &[String] {
        self.cells.as_ref().map_or(&[], Cells::names)
    }

    fn matched(&mut self, survey: &Survey) -> &[Option<Matched>] {
        if self.matched_names != Some(self.names().len()) {
            self.matched_names = Some(self.names().len());
            self.partitions = Partition::beside(&self.file, self.names());
            let names = self.names().iter().chain(self.partitions.iter().map(|partition| &partition.name));
            self.matched = (survey.matcher)(&names.cloned().collect::<Vec<_>>());
        }
        &self.matched
    }

    /// Reads a row, or a batch of a file with types. Returns false at the end.
    fn step(&mut self, survey: &Survey) -> bool {
        let mut evidence = std::mem::take(&mut self.evidence);
        let has_more = self.next(|at, cell| {
            evidence.resize(evidence.len().max(at + 1), Evidence::default());
            if let (Some(column), Some(text)) = (evidence.get_mut(at), cell.text()) {
                column.see(&text, &survey.dialect);
            }
        });
        self.evidence = evidence;
        has_more
    }

    /// Reads until a row has a new field. Returns false if there is none.
    fn find_more_names(&mut self) -> bool {
        let known = self.names().len();
        let may_have_more = self.cells.as_ref().is_some_and(Cells::is_json);
        while may_have_more && self.names().len() == known && self.next(|_, _| {}) {}
        self.names().len() > known
    }

    fn next(&mut self, see: impl FnMut(usize, Cell<'_>)) -> bool {
        let Some(cells) = self.cells.as_mut().filter(|_| !self.is_over) else { return false };
        self.is_over = !matches!(cells.next(see), Ok(Some(_))) || cells.names().len() > MOST_COLUMNS;
        self.rows += 1;
        !self.is_over
    }

    fn add_to(&mut self, columns: &mut Columns, survey: &Survey) {
        self.matched(survey);
        let of_file = (0..self.names().len()).map(|at| self.evidence.get(at).copied().unwrap_or_default());
        let of_path = self.partitions.iter().map(|partition| {
            let mut evidence = Evidence::default();
            evidence.see(partition.value.as_deref().unwrap_or_default(), &survey.dialect);
            evidence
        });
        for (matched, evidence) in self.matched.iter().zip(of_file.chain(of_path)) {
            if let Some(matched) = matched.as_ref().filter(|matched| !matched.is_text) {
                columns.add(&matched.column, evidence);
            }
        }
    }
}
