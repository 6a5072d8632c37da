//! The one warning about the leaks of a new training set. It has the rules that need no label column.

use lineate_state::{catalog::watches::LeakKind, command::SpineDraft};
use lineate_storage::catch_panic;
use lineate_types::{Action, Name, Notice, NoticeCode, Phrase, phrase};

use super::{
    Certainty, LeakSearch, Purpose,
    accepted::HitSubject,
    event_times::{LABELS_TO_JUDGE, assumed_known},
    labels::{SampledLabels, StoredLabels},
    read_view::ReadView,
    rules::shared_split,
};
use crate::{Result, join::Found, label_sample::LabelSample, worker::Worker};

/// The labels of a training set that was just joined.
pub(crate) struct NewLabels<'a> {
    /// The name of the training set.
    pub(crate) name: &'a Name,
    pub(crate) spine: &'a SpineDraft,
    /// Some of their keys and times.
    pub(crate) sample: &'a LabelSample,
    /// What they have found in each view.
    pub(crate) found: &'a [Found],
    /// Whether the column `split` has the parts of a split by time. Then `overlaps` says all that its rule could find.
    pub(crate) is_split_by_time: bool,
    /// A notice for each target that reaches into the next part of a split by time.
    pub(crate) overlaps: Vec<Notice>,
}

/// Returns the warning, if there is a cause. Blocks.
///
/// # Errors
/// The caller disconnected. If a rule fails, the warning says so, because a search for leaks must not refuse a training set.
pub(crate) fn leak_warning(worker: &Worker, new: NewLabels<'_>) -> Result<Option<Notice>> {
    let (dataset, mut causes) = (format!("{}/{}", worker.plan.service.project, new.name), Vec::new());
    let searched = catch_panic(|| add_causes(worker, new, &mut causes).map_err(|error| error.to_string()));
    worker.cancellation.check()?;
    if let Err(error) | Ok(Err(error)) = searched {
        tracing::warn!(%error, "cannot search a new training set for leaks");
        causes.push(notice("the search for leaks has failed"));
    }
    Ok(merged(causes, &dataset))
}

/// Adds a notice for each cause, also if a rule fails. Blocks.
fn add_causes(worker: &Worker, new: NewLabels<'_>, causes: &mut Vec<Notice>) -> Result<()> {
    let Some(labels) = SampledLabels::of(new.sample, &new.spine.time_column)? else { return Ok(()) };
    let mut search = LeakSearch::new(worker, Purpose::Warning, &labels);
    let stored = StoredLabels::OfSpine(new.spine);
    let mut searched = search.check_views(stored);
    if !new.is_split_by_time {
        searched = searched.and_then(|()| shared_split::check_targets(&mut search, stored));
    }

    // The join has seen all labels, so its notices take the place of what the samples say about the same cause.
    let mut leaks = search.report.leaks;
    let views = ReadView::all(worker)?;
    for (view, notice) in assumed_known(&worker.node, &views, new.found) {
        if !search.acceptances.cover_all(LeakKind::OpenPeriod, view.subjects()) {
            let alias = view.plan.alias.as_str();
            leaks.retain(|leak| (leak.kind, leak.view.as_deref()) != (LeakKind::OpenPeriod, Some(alias)));
            causes.push(notice);
        }
    }
    if !search.acceptances.cover_all(LeakKind::SharedSplit, [HitSubject::Split].into_iter()) {
        causes.extend(new.overlaps);
    }

    // A few labels can have any pattern by chance.
    leaks.retain(|leak| leak.certainty == Certainty::Fact || labels.total >= LABELS_TO_JUDGE);
    causes.extend(leaks.into_iter().map(|leak| notice(leak.message)));
    searched
}

fn notice(message: impl Into<Phrase>) -> Notice {
    Notice::new(NoticeCode::Leak, message)
}

/// Makes one notice of all causes. An only cause keeps its column and its number of rows.
fn merged(mut causes: Vec<Notice>, dataset: &str) -> Option<Notice> {
    let sentences = |cause: &Notice| {
        let stop = if cause.message.ends_with('.') { "" } else { "." };
        phrase!("{message}{stop}"; message = &cause.message)
    };
    let pointer = phrase!("{find_leaks} has the whole report"; find_leaks = Action::find_leaks(dataset));
    if causes.len() <= 1 {
        let only = causes.pop()?;
        return Some(Notice { message: Phrase::join([sentences(&only), pointer], " "), ..only });
    }
    let numbered = (1..).zip(&causes).map(|(number, cause): (usize, _)| {
        let column =
            if cause.column.is_empty() { String::new() } else { format!("column `{}`: ", cause.column) };
        phrase!("({number}) {column}{text}"; text = sentences(cause))
    });
    let numbered = Phrase::join(numbered.chain([pointer]), " ");
    Some(notice(phrase!("{} causes of leaks: {numbered}", causes.len(); numbered = numbered)))
}
