//! The order in which the tasks of a window are done. Threads ask for the next task that can begin.
//!
//! Invariants:
//! - a task begins after those that it needs: features are gathered when all matches of their view are placed, and a column is
//!   written when all columns before it are;
//! - matches of at most [`VIEWS_AT_ONCE`] views are in memory;
//! - at most [`COLUMNS_AHEAD`] columns wait for a writer that could go on;
//! - until all tasks are done, at least one is in progress or can begin.

use lineate_types::limits;

/// The number of views that are worked on at the same time.
const VIEWS_AT_ONCE: usize = 2;
/// How many columns can be gathered ahead of the writer: one for each thread.
pub(super) const COLUMNS_AHEAD: usize = limits::TRAINING_THREADS;

/// What a thread does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Task {
    /// Finds the rows that answer a share of the labels: one range of buckets, or all that other nodes match.
    Match { view: usize, share: usize },
    /// Determines where the values of a view go.
    Place { view: usize },
    /// Gathers, hashes and encodes a column.
    Column { view: usize, column: usize },
    /// Writes an encoded column.
    Write { column: usize },
}

/// The answer to a thread that asks for a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Task(Task),
    /// No task can begin until another one is done.
    Wait,
    /// All tasks are done.
    End,
}

/// The tasks of a window.
#[derive(Debug)]
pub(super) struct Schedule {
    views: Vec<View>,
    columns: Columns,
}

/// The tasks of one view.
#[derive(Debug)]
struct View {
    shares: Progress,
    place: Progress,
    gather: Progress,
    /// Its columns.
    columns: Vec<usize>,
}

/// How many tasks of a kind were begun, and how many are done.
#[derive(Debug)]
struct Progress {
    all: usize,
    begun: usize,
    done: usize,
}

/// The columns to write.
#[derive(Debug, Default)]
struct Columns {
    /// The view that is still to begin each column.
    awaited_from: Vec<Option<usize>>,
    is_encoded: Vec<bool>,
    written: usize,
    is_writing: bool,
}

impl Task {
    /// The view that the task is for. Write tasks have no view.
    pub(super) fn view(self) -> Option<usize> {
        match self {
            Self::Match { view, .. } | Self::Place { view } | Self::Column { view, .. } => Some(view),
            Self::Write { .. } => None,
        }
    }
}

impl Schedule {
    /// Plans views, which consist of a number of shares and of columns. Columns without a share, such as those of the spine, need
    /// no matches.
    pub(super) fn new(views: impl IntoIterator<Item = (usize, Vec<usize>)>) -> Self {
        let views = views.into_iter().map(|(shares, columns)| View {
            shares: Progress::new(shares),
            place: Progress::new(shares.min(1)),
            gather: Progress::new(columns.len()),
            columns,
        });
        Self { views: views.collect(), columns: Columns::default() }
    }

    /// Also writes the columns, in their order. Those that no view has are encoded already.
    pub(super) fn and_write(mut self, columns: usize) -> Self {
        let mut waits = self.views.iter().flat_map(|view| &view.columns).copied().collect::<Vec<_>>();
        waits.sort_unstable();
        self.columns.is_encoded = (0..columns).map(|column| waits.binary_search(&column).is_err()).collect();
        self.columns.awaited_from = vec![None; columns];
        for (number, view) in self.views.iter().enumerate() {
            view.columns.iter().for_each(|column| self.columns.await_from(*column, Some(number)));
        }
        self
    }

    /// The number of all tasks.
    pub(super) fn tasks(&self) -> usize {
        let of_view = |view: &View| view.shares.all + view.place.all + view.gather.all;
        self.views.iter().map(of_view).sum::<usize>() + self.columns.is_encoded.len()
    }

    /// Returns a task that can begin. The caller must report when it is done.
    pub(super) fn next(&mut self) -> Next {
        if let Some(column) = self.columns.next() {
            return Next::Task(Task::Write { column });
        }
        // The columns of the spine come first in the file, and need no matches.
        let awaited = self.columns.awaited_view();
        let ready = awaited.filter(|number| self.views.get(*number).is_some_and(|view| view.shares.all == 0));
        let blocked_until = awaited.filter(|_| ready.is_none());
        let views = self.views.iter_mut().enumerate().filter(|(_, view)| !view.gather.is_done());
        let mut views =
            views.enumerate().filter(|(place, (number, _))| *place < VIEWS_AT_ONCE || ready == Some(*number));
        let columns = &self.columns;
        match views.find_map(|(_, (number, view))| view.next(number, columns.too_far(number, blocked_until)))
        {
            Some(task) => {
                if let Task::Column { column, .. } = task {
                    self.columns.await_from(column, None);
                }
                Next::Task(task)
            }
            None if self.is_done() => Next::End,
            None => Next::Wait,
        }
    }

    /// Notes that a task is done.
    pub(super) fn finish(&mut self, task: Task) {
        match task {
            Task::Match { view, .. } => self.view(view).shares.done += 1,
            Task::Place { view } => self.view(view).place.done += 1,
            Task::Column { view, column } => {
                self.view(view).gather.done += 1;
                self.columns.note_encoded(column);
            }
            Task::Write { .. } => self.columns.note_written(),
        }
    }

    fn view(&mut self, view: usize) -> &mut View {
        self.views.get_mut(view).expect("invariant: tasks come from the schedule that they are reported to")
    }

    fn is_done(&self) -> bool {
        self.views.iter().all(|view| view.gather.is_done())
            && self.columns.written == self.columns.is_encoded.len()
    }
}

impl View {
    /// Columns from `too_far` on do not begin yet.
    fn next(&mut self, view: usize, too_far: usize) -> Option<Task> {
        if !self.shares.is_done() {
            return self.shares.begin().map(|share| Task::Match { view, share });
        }
        if !self.place.is_done() {
            return self.place.begin().map(|_| Task::Place { view });
        }
        let column = *self.columns.get(self.gather.begun).filter(|column| **column < too_far)?;
        self.gather.begin().map(|_| Task::Column { view, column })
    }
}

impl Progress {
    fn new(all: usize) -> Self {
        Self { all, begun: 0, done: 0 }
    }

    fn begin(&mut self) -> Option<usize> {
        let next = self.begun;
        (next < self.all).then(|| {
            self.begun += 1;
            next
        })
    }

    fn is_done(&self) -> bool {
        self.done == self.all
    }
}

impl Columns {
    fn next(&mut self) -> Option<usize> {
        let is_next = !self.is_writing && self.is_encoded.get(self.written).is_some_and(|encoded| *encoded);
        self.is_writing |= is_next;
        is_next.then_some(self.written)
    }

    /// The view that is still to begin the column which is written next.
    fn awaited_view(&self) -> Option<usize> {
        self.awaited_from.get(self.written).copied().flatten()
    }

    /// The first column of a view that is too far ahead of the writer. There is none if the writer needs that view to go on.
    fn too_far(&self, view: usize, blocked_until: Option<usize>) -> usize {
        match self.is_encoded.is_empty() || Some(view) <= blocked_until {
            true => usize::MAX,
            false => self.written + COLUMNS_AHEAD,
        }
    }

    fn await_from(&mut self, column: usize, view: Option<usize>) {
        if let Some(awaited_from) = self.awaited_from.get_mut(column) {
            *awaited_from = view;
        }
    }

    fn note_encoded(&mut self, column: usize) {
        // There is none if columns are not written.
        if let Some(is_encoded) = self.is_encoded.get_mut(column) {
            *is_encoded = true;
        }
    }

    fn note_written(&mut self) {
        self.written += 1;
        self.is_writing = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Does all tasks with a number of threads, which finish them in an order that depends on `seed`. Returns the tasks in the
    /// order in which they began.
    fn run(mut schedule: Schedule, threads: usize, mut seed: usize) -> Vec<Task> {
        let (mut begun, mut running) = (Vec::new(), Vec::new());
        loop {
            let next = if running.len() < threads { schedule.next() } else { Next::Wait };
            match next {
                Next::Task(task) => {
                    begun.push(task);
                    running.push(task);
                }
                Next::End => return begun,
                Next::Wait => {
                    assert!(!running.is_empty(), "nothing can begin after {begun:?}");
                    seed =
                        seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                    schedule.finish(running.swap_remove((seed >> 33) % running.len()));
                }
            }
        }
    }

    #[test]
    fn tasks_of_one_thread_follow_the_views() {
        let spine = (0, vec![0]);
        let schedule = Schedule::new([spine, (2, vec![1, 3]), (1, vec![2])]).and_write(4);
        let expected = [
            Task::Column { view: 0, column: 0 },
            Task::Write { column: 0 },
            Task::Match { view: 1, share: 0 },
            Task::Match { view: 1, share: 1 },
            Task::Place { view: 1 },
            Task::Column { view: 1, column: 1 },
            Task::Write { column: 1 },
            Task::Column { view: 1, column: 3 },
            Task::Match { view: 2, share: 0 },
            Task::Place { view: 2 },
            Task::Column { view: 2, column: 2 },
            Task::Write { column: 2 },
            Task::Write { column: 3 },
        ];
        assert_eq!(schedule.tasks(), expected.len());
        assert_eq!(run(schedule, 1, 0), expected);
    }

    #[test]
    fn every_task_begins_once_for_any_number_of_threads() {
        let views = || (0..5).map(|view| (16, (0..4).map(|feature| feature * 5 + view).collect()));
        let mut expected = run(Schedule::new(views()).and_write(20), 1, 0);
        expected.sort_by_key(|task| format!("{task:?}"));
        for (threads, seed) in (1..6).flat_map(|threads| (0..50).map(move |seed| (threads, seed))) {
            let mut tasks = run(Schedule::new(views()).and_write(20), threads, seed);
            let written = tasks.iter().filter_map(|task| match task {
                Task::Write { column } => Some(*column),
                _ => None,
            });
            assert!(written.eq(0..20));
            tasks.sort_by_key(|task| format!("{task:?}"));
            assert_eq!(tasks, expected);
        }
    }

    #[test]
    fn few_columns_are_ahead_of_a_slow_writer() {
        let mut schedule = Schedule::new([(0, (0..100).collect())]).and_write(100);
        let mut gathered = 0;
        while let Next::Task(task) = schedule.next() {
            if matches!(task, Task::Column { .. }) {
                gathered += 1;
                schedule.finish(task);
            }
        }
        assert_eq!(gathered, COLUMNS_AHEAD);

        // A view waits for the slow match of the one before it, and the spine for none.
        let mut schedule =
            Schedule::new([(1, vec![1]), (0, (2..100).collect()), (0, vec![0])]).and_write(100);
        let mut gathered = 0;
        while let Next::Task(task) = schedule.next() {
            gathered += usize::from(matches!(task, Task::Column { .. }));
            if !matches!(task, Task::Match { .. }) {
                schedule.finish(task);
            }
        }
        assert_eq!(gathered, COLUMNS_AHEAD);

        // A column that the writer needs first can belong to a later view.
        let late_first =
            || Schedule::new([(1, (1..50).collect()), (1, (50..100).collect()), (1, vec![0])]).and_write(100);
        for threads in 1..6 {
            assert_eq!(run(late_first(), threads, threads).len(), late_first().tasks());
        }
    }

    #[test]
    fn columns_that_were_encoded_before_are_only_written() {
        let early = run(Schedule::new([(1, vec![1])]), 2, 0);
        let expected =
            [Task::Match { view: 0, share: 0 }, Task::Place { view: 0 }, Task::Column { view: 0, column: 1 }];
        assert_eq!(early, expected);
        let rest = run(Schedule::new([(0, vec![0])]).and_write(2), 2, 0);
        let expected =
            [Task::Column { view: 0, column: 0 }, Task::Write { column: 0 }, Task::Write { column: 1 }];
        assert_eq!(rest, expected);
        assert_eq!(run(Schedule::new([]), 3, 0), []);
    }
}
