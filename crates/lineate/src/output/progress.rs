//! Progress on a terminal's standard error; nothing anywhere else.

use std::{
    fmt::Write,
    io,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressState, ProgressStyle};
use lineate_client::v1::{Progress, progress::Unit};

use super::{number, silence::Claim};

/// How far the command is. A process runs one command.
static LATEST: Mutex<Option<Progress>> = Mutex::new(None);
/// How long something may take before a line says what is waited for.
pub(crate) const PATIENCE: Duration = Duration::from_secs(1);
/// How often a line is brought up to date.
pub(crate) const REFRESH: Duration = Duration::from_millis(100);

/// One line that shows what a long command does, phase by phase, and vanishes when it is done.
pub(crate) struct Bar {
    bar: ProgressBar,
    shown: Option<(String, Unit, bool)>,
    /// When the phase began.
    since: Instant,
    /// Taken when the line is drawn for the first time.
    claim: Option<Claim>,
}

/// How far the command was when it showed progress last.
pub(crate) fn latest() -> Option<Progress> {
    LATEST.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

/// Waits for something. After a second, a line says what is waited for, with the figures of [`advance`] if there are any. Until it ends,
/// it is the [`latest`] phase.
pub(crate) async fn patiently<Output>(what: &str, waiting: impl Future<Output = Output>) -> Output {
    set_latest(Some(Progress { phase: what.to_owned(), ..Progress::default() }));
    let mut waiting = std::pin::pin!(waiting);
    let (mut bar, mut pause, since) = (Bar::new(), PATIENCE, Instant::now());
    loop {
        if let Ok(output) = tokio::time::timeout(pause, &mut waiting).await {
            set_latest(None);
            return output;
        }
        let waiting = || Progress { phase: what.to_owned(), ..Progress::default() };
        bar.show_since(&latest().unwrap_or_else(waiting), since);
        pause = REFRESH;
    }
}

/// Says how far the work is that [`patiently`] waits for. Its phase keeps its name.
pub(crate) fn advance(progress: Progress) {
    set_latest(latest().map(|Progress { phase, .. }| Progress { phase, ..progress }));
}

/// Like [`advance`], for work with phases of its own.
pub(crate) fn advance_to(progress: Progress) {
    set_latest(Some(progress));
}

/// Draws a line on standard error, if that is a terminal. It is complete before it is drawn for the first time: a line that is changed
/// piece by piece would show the figures of one phase under the name of another.
pub(super) fn draw(progress: &Progress, elapsed: Duration) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(progress.total, ProgressDrawTarget::hidden())
        .with_style(bar_style(progress.unit(), progress.total.is_some()))
        .with_message(super::plain(&progress.phase))
        .with_elapsed(elapsed)
        .with_position(progress.done);
    // What was done before the line appeared must not count for the rate, as if it had taken no time.
    bar.tick();
    bar.reset_eta();
    bar.set_draw_target(ProgressDrawTarget::stderr_with_hz(15));
    // The thread of the steady tick may start too late for a short phase.
    bar.tick();
    bar.enable_steady_tick(REFRESH);
    bar
}

/// Runs blocking work on another thread, and shows the progress that it reports. The bar vanishes if the command is interrupted.
///
/// # Errors
/// The work panicked.
pub(crate) async fn blocking<Output: Send + 'static>(
    work: impl FnOnce(&dyn Fn(Progress)) -> Output + Send + 'static,
) -> io::Result<Output> {
    let (sender, mut reports) = tokio::sync::watch::channel(Progress::default());
    let working = tokio::task::spawn_blocking(move || {
        work(&|progress: Progress| {
            sender.send_replace(progress);
        })
    });
    let mut bar = Bar::new();
    // The sender is dropped when the work ends.
    while reports.changed().await.is_ok() {
        let progress = reports.borrow_and_update().clone();
        bar.show(&progress);
    }
    working.await.map_err(io::Error::other)
}

impl Bar {
    /// A bar that shows nothing yet. If standard error is not a terminal, it never does.
    pub(crate) fn new() -> Self {
        Self { bar: ProgressBar::hidden(), shown: None, since: Instant::now(), claim: None }
    }

    /// A bar that says what is waited for, until it gets progress to show.
    pub(crate) fn saying(what: &str) -> Self {
        let mut bar = Self::new();
        bar.show(&Progress { phase: what.to_owned(), ..Progress::default() });
        bar
    }

    /// Shows how far the work is.
    pub(crate) fn show(&mut self, progress: &Progress) {
        self.show_since(progress, Instant::now());
    }

    /// Like [`Self::show`], for a phase that began before it is shown for the first time.
    pub(crate) fn show_since(&mut self, progress: &Progress, since: Instant) {
        let unit = progress.unit();
        let phase = (progress.phase.clone(), unit, progress.total.is_some());
        if self.shown.as_ref() != Some(&phase) {
            self.since = since;
            self.begin(progress);
            self.shown = Some(phase);
        }
        set_latest(Some(progress.clone()));
        if progress.rows > 0 {
            let rate = progress.rows as f64 / self.since.elapsed().as_secs_f64().max(1e-3);
            let (rows, rate) = (number::counted(progress.rows, "row"), number::count(rate as u64));
            self.bar.set_message(format!("{} {rows} {rate}/s", super::plain(&progress.phase)));
        }
        if let Some(total) = progress.total.filter(|total| self.bar.length() != Some(*total)) {
            self.bar.set_length(total);
        }
        self.bar.set_position(progress.done);
    }

    /// Begins a line of its own for a phase.
    fn begin(&mut self, progress: &Progress) {
        self.claim.get_or_insert_with(Claim::take);
        self.bar.finish_and_clear();
        self.bar = draw(progress, self.since.elapsed());
    }

    /// A handle that shows bytes of a phase from elsewhere, such as from a stream that is being sent.
    pub(crate) fn bytes(&mut self, phase: &str, total: Option<u64>) -> impl Fn(u64) + Send + Sync + 'static {
        self.show(&Progress {
            phase: phase.to_owned(),
            done: 0,
            total,
            unit: Unit::Bytes.into(),
            ..Progress::default()
        });
        let bar = self.bar.clone();
        move |done| {
            bar.set_position(done);
            let mut latest = LATEST.lock().unwrap_or_else(PoisonError::into_inner);
            latest.iter_mut().for_each(|latest| latest.done = done);
        }
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

fn set_latest(progress: Option<Progress>) {
    *LATEST.lock().unwrap_or_else(PoisonError::into_inner) = progress;
}

fn bar_style(unit: Unit, bounded: bool) -> ProgressStyle {
    let template = match (unit, bounded) {
        (Unit::Bytes, true) => {
            "{spinner:.cyan} {msg} {bar:32.cyan/dim} {binary_bytes}/{binary_total_bytes} {binary_bytes_per_sec} {eta} left"
        }
        (Unit::Bytes, false) => "{spinner:.cyan} {msg} {binary_bytes} {binary_bytes_per_sec}",
        (Unit::Unspecified, false) => "{spinner:.cyan} {msg} {elapsed}",
        (_, true) => "{spinner:.cyan} {msg} {bar:32.cyan/dim} {human_pos}/{human_len} {rate} {eta} left",
        (_, false) => "{spinner:.cyan} {msg} {human_pos} {rate}",
    };
    ProgressStyle::with_template(template)
        .unwrap_or_else(|_| ProgressStyle::default_bar())
        .with_key("rate", rate)
        .progress_chars("━╸─")
        .tick_chars("⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏ ")
}

/// Items per second, with one decimal if there are fewer than ten.
fn rate(state: &ProgressState, to: &mut dyn Write) {
    let rate = state.per_sec();
    let written = match rate < 10.0 {
        true => write!(to, "{rate:.1}/s"),
        false => write!(to, "{}/s", number::count(rate as u64)),
    };
    // The line is drawn without it then.
    let _ = written;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_done_before_a_line_appeared_does_not_count_for_its_rate() {
        let progress =
            Progress { done: 500, total: Some(1_000), unit: Unit::Rows.into(), ..Progress::default() };
        let bar = draw(&progress, PATIENCE);
        let (position, rate) = (bar.position(), bar.per_sec());
        bar.finish_and_clear();
        assert!(position == 500 && (rate.is_nan() || rate < 1.0), "{position} at {rate}/s");
    }

    #[test]
    fn every_template_is_valid_and_a_bar_takes_any_progress() {
        let mut bar = Bar::new();
        for unit in 0..6 {
            for total in [None, Some(10)] {
                let template = bar_style(Unit::try_from(unit).expect("a unit"), total.is_some());
                bar.bar.set_style(template);
                bar.show(&Progress { phase: "sorting".into(), done: 3, total, unit, ..Progress::default() });
            }
        }
    }
}
