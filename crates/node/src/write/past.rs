//! Whether a write keeps the past or restates it, and what it tells its caller about that (`docs/time.md#when-a-change-counts`).

use std::collections::BTreeSet;

use lineate_replica::{
    Replica,
    read::dating::{Edits, Sender},
};
use lineate_state::{command::Command, meta::Meta};
use lineate_types::{HistoryId, Notice, NoticeCode, Past, Principal, TimestampUs, ViewDefinition};

use super::backfills::notice_of_outranked;
use crate::{Error, Result};

/// `requested` is what the push itself says.
pub(super) fn sender_of_push(meta: &Meta, view: &ViewDefinition, requested: Option<Past>) -> Sender {
    match requested.or_else(|| meta.catalog().past_of(view)) {
        Some(Past::Restate) if can_push_restate(view) => Sender::Repair,
        _ => Sender::Writer,
    }
}

/// Before the eighth revision, readers hide a pushed correction that has the time of the delay until its commit.
fn can_push_restate(view: &ViewDefinition) -> bool {
    view.can_be_live() || view.known_after().is_none()
}

/// `requested` is what the load itself says. The replacement of a load is always a repair.
pub(super) fn sender_of_load(
    meta: &Meta,
    view: &ViewDefinition,
    requested: Option<Past>,
    replaces: bool,
) -> Sender {
    // A history of an earlier revision is written as it began, until it is upgraded.
    let default = if view.can_be_live() { Past::Keep } else { Past::Restate };
    match requested.or_else(|| meta.catalog().past_of(view)).unwrap_or(default) {
        Past::Keep if !replaces => Sender::Writer,
        Past::Keep | Past::Restate => Sender::Repair,
    }
}

/// # Errors
/// The push cannot do what it asks for.
pub(super) fn check_push(view: &ViewDefinition, requested: Option<Past>) -> Result<()> {
    if requested == Some(Past::Restate) && !can_push_restate(view) {
        return Err(Error::Invalid(format!(
            "a push cannot restate the past of `{}`, because that view has a delay; load the rows with `ingest`, or state their `known_at`",
            view.name
        )));
    }
    Ok(())
}

/// # Errors
/// The load cannot do what it asks for.
pub(super) fn check_load(requested: Option<Past>, replaces: bool) -> Result<()> {
    if requested == Some(Past::Keep) && replaces {
        let why = "a load that replaces another one takes its place for earlier labels, too; leave out either `replace` or `past`";
        return Err(Error::Invalid(why.into()));
    }
    Ok(())
}

/// Stores which commits have [overtaken](Edits::overtaking) rows of a write, for their recall. It comes before the write, so that no crash
/// can lose it.
///
/// # Errors
/// This node does not lead, or the disk is full.
pub(super) async fn note_overtaking(
    replica: &Replica,
    principal: &Principal,
    history: HistoryId,
    overtaking: &BTreeSet<TimestampUs>,
) -> Result<()> {
    if overtaking.is_empty() {
        return Ok(());
    }
    let commits = replica.rows().unnoted_overtaking(history, overtaking);
    if !commits.is_empty() {
        replica.commands.propose(principal, None, Command::NoteOvertaking { history, commits }).await?;
    }
    Ok(())
}

/// Says what dating has done to a write, apart from what its request has asked for by name.
pub(super) fn notices_of_edits(
    view: &ViewDefinition,
    edits: &Edits,
    requested: Option<Past>,
    is_push: bool,
) -> Vec<Notice> {
    let notice =
        |code, rows: u64, message: &str| (rows > 0).then(|| Notice::new(code, message).with_rows(rows));
    // With a delay, that is the ordinary way to push a correction.
    let is_ordinary = is_push && view.known_after().is_some();
    let dated = notice(
        NoticeCode::CountsFromNow,
        edits.dated,
        "changes without a later created time count from now on, and earlier labels keep their values; to correct those, too, write \
         the rows again with `past: restate`",
    );
    let restated = notice(
        NoticeCode::ChangesPast,
        edits.restated,
        "changes without a later created time have restated what earlier labels get, which leaks unless they repair a mistake; \
         `past: keep` lets such rows count from when they are written, and `past: restate` on the write accepts this",
    );
    let left_out = notice(
        NoticeCode::RowsReplaced,
        edits.left_out,
        "left out, because a version with a later created time replaces them before they count; to correct that version, state its \
         created time or a later one",
    );
    let of_past = dated.into_iter().chain(restated).filter(|_| requested.is_none() && !is_ordinary);
    of_past.chain(left_out).chain(notice_of_outranked(view, edits.outranked).filter(|_| !is_push)).collect()
}
