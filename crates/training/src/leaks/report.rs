//! What a search for leaks has found, and the words for it.

use std::collections::BTreeSet;

use lineate_ledger::graph::{counted, grouped};
use lineate_state::catalog::watches::LeakKind;
use lineate_types::Phrase;

/// The most features or columns that a message names.
const NAMED: usize = 8;

/// The result of [`find_leaks`](super::find_leaks).
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LeakReport {
    /// The column with which the features were compared.
    pub label: Option<String>,
    /// The causes that are not accepted.
    pub leaks: Vec<Leak>,
    /// The causes that a view or the service accepts.
    pub accepted: Vec<Leak>,
    /// The features that tell the label best, with their strengths, in descending order.
    pub strongest: Vec<(String, f64)>,
    /// What the rules have not decided, or cannot see.
    pub not_checked: Vec<Phrase>,
}

/// One cause, with what it affects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leak {
    /// The rule that has found it.
    pub kind: LeakKind,
    /// Whether the store can be sure of it.
    pub certainty: Certainty,
    /// The alias of the view in the service, if the cause lies in one.
    pub view: Option<String>,
    /// The cause, the features and the cure, in sentences.
    pub message: Phrase,
    /// At least one.
    pub findings: Vec<LeakFinding>,
}

/// Whether the store can be sure of a leak.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Certainty {
    /// The stored times show it.
    Fact,
    /// The data has the pattern of a leak.
    Suspicion,
}

/// A feature that a [`Leak`] affects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeakFinding {
    /// Its column in the training set. `None` for the split.
    pub feature: Option<String>,
    /// The column of the view, or of the labels, that shows the leak.
    pub column: Option<String>,
    /// The number of affected labels. It is an estimate if the rule has read a sample.
    pub labels: u64,
    /// Why the finding is accepted, if it is.
    pub why: Option<String>,
}

impl Certainty {
    /// `fact` or `suspicion`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Fact => "fact",
            Self::Suspicion => "suspicion",
        }
    }
}

/// `22,325 of 24,937 labels`.
pub(super) fn share_of_labels(labels: u64, total: u64, is_estimate: bool) -> String {
    let about = if is_estimate && labels < total { "about " } else { "" };
    format!("{about}{} of {}", grouped(labels), counted(total, "label"))
}

/// The first of some names, each once: `a, b and 3 more`.
pub(super) fn listed<'n>(names: impl IntoIterator<Item = &'n str>) -> String {
    let mut seen = BTreeSet::new();
    let mut names: Vec<&str> = names.into_iter().filter(|name| seen.insert(*name)).collect();
    match names.split_off(names.len().min(NAMED)).len() {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}
