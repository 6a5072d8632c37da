//! `lineate upgrade`.

use std::{
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
};

use clap::Args;
use lineate_upgrade::{OnProgress, Upgrade, upgrade};
use serde_json::{Value, json};

use super::{Outcome, backup::shown, required_directory};
use crate::{
    cli::Global,
    error::Error,
    output::{Output, Page, Report, number, progress::Bar},
};

const EXAMPLES: &str = "\
Example:
  lineate upgrade --data-dir store

Stop the server first, and run this as the user that runs it. The disk needs room for a copy of the store.

A store of format 2 keeps its definitions, rows, commit times, training sets, models, aliases and lineage. Its records get new ids, and the \
old ids still find them. The new store is verified before it is used. The original is moved to DIR.format-2, or to DIR/format-2 if DIR is a \
mount point. If the upgrade is interrupted, run it again. A store that has the current format is not changed.";

/// Convert a store of an earlier release, and keep the original beside it
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {}

pub(crate) async fn run(_: Arguments, global: &Global, output: &mut Output) -> Result<Outcome, Error> {
    let directory = required_directory(global, "upgrade")?;
    let bar = Mutex::new(Bar::new());
    let on_progress: OnProgress = Arc::new(move |progress| {
        bar.lock().unwrap_or_else(PoisonError::into_inner).show(&shown(progress));
    });
    let upgrade = upgrade(&directory, on_progress).await?;
    output.report(&Upgraded { directory, upgrade })?;
    Ok(Outcome::Done)
}

struct Upgraded {
    directory: PathBuf,
    upgrade: Upgrade,
}

impl Report for Upgraded {
    fn text(&self, page: &mut Page) {
        let (directory, Upgrade { format, original, converted, .. }) =
            (self.directory.display(), &self.upgrade);
        let Some(original) = original else {
            return page.verdict(
                true,
                &format!("{directory} already has format {format}"),
                "nothing was changed",
            );
        };
        let title = format!("upgraded {directory} to format {format}");
        let mut facts = Vec::new();
        match converted {
            None => page.verdict(true, &title, "completed an interrupted upgrade"),
            Some(converted) => {
                page.verdict(true, &title, "verified");
                let default_project = converted.default_project.as_ref().map(ToString::to_string);
                facts.extend([
                    ("rows", number::count(converted.rows)),
                    ("training sets", number::count(converted.datasets)),
                    ("models", number::count(converted.models)),
                    ("records", number::count(converted.records)),
                    ("default project", default_project.unwrap_or_default()),
                ]);
            }
        }
        facts.push(("original", original.display().to_string()));
        page.facts(facts);
        page.note(
            "records have new ids; the old ids still find them, but old proofs hold only for the original",
        );
        page.note("the original is unchanged, and `lineate erase` does not reach it: delete it when you no longer need it");
    }

    fn json(&self) -> Value {
        let Upgrade { format, original, converted, .. } = &self.upgrade;
        let converted = converted.as_ref().map(|converted| {
            json!({
                "store": converted.store_id.to_string(),
                "upgraded_from": converted.previous.to_string(),
                "rows": converted.rows,
                "datasets": converted.datasets,
                "models": converted.models,
                "records": converted.records,
                "default_project": converted.default_project.as_ref().map(ToString::to_string),
            })
        });
        json!({
            "directory": self.directory.display().to_string(),
            "format": format,
            "upgraded": original.is_some(),
            "original": original.as_ref().map(|path| path.display().to_string()),
            "converted": converted,
        })
    }
}
