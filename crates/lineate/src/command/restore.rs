//! `lineate restore`.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use clap::Args;
use lineate_backup::{BackupDirectory, Erased, OnProgress, Restore, Restored, restore};
use lineate_os::Place;
use lineate_types::{Hash, TimestampUs};
use serde_json::{Value, json};

use super::{
    OPENING, Outcome,
    backup::{Verifiers, erased, shown},
    required_directory,
};
use crate::{
    cli::{self, Global},
    connection,
    error::Error,
    output::{
        Format, Output, Page, Report, failure, number,
        progress::{self, Bar},
    },
    remote,
    session::Session,
    target::Target,
};

const EXAMPLES: &str = "\
Examples:
  lineate restore /mnt/backups --data-dir new --erasures-from 10.0.0.1:7401
  lineate restore /mnt/backups --data-dir new --erasures-from old-store --at 2026-07-01T12:00:00Z
  lineate restore /mnt/backups --data-dir new --no-later-erasures      the old store is lost
  lineate restore /mnt/backups --data-dir node-1 --node 1 --no-later-erasures
                                                  the first node of a new cluster

Texts and rows that were erased after the restored time are erased again. The backups in the directory know those until the last \
backup, and the old store knows the others.

Callers have the access that they had at that time: see `lineate access list`.";

/// Make a new store from a backup, as it was at any time that the backup covers
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The directory or URL of the backups
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Restore everything that was committed up to this time [default: everything in the backup]
    #[arg(long, value_name = "TIME", value_parser = cli::time)]
    at: Option<TimestampUs>,
    /// The backup, as `lineate backup list` names it [default: the newest one that covers the time]
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// Also erase what was erased in this store since: its address or data directory, or other backups of it
    #[arg(long, value_name = "STORE", conflicts_with = "no_later_erasures")]
    erasures_from: Option<String>,
    /// Nothing was erased after the last backup, or the old store is lost
    #[arg(long)]
    no_later_erasures: bool,
    /// Make it node N, the only one of a cluster, to which `lineate cluster replace` adds others
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    node: Option<u16>,
    /// If the store had lost files when it was backed up, restore the others, and exit with code 1
    #[arg(long)]
    allow_missing: bool,
    #[command(flatten)]
    verifiers: Verifiers,
}

pub(crate) async fn run(
    arguments: Arguments,
    global: &Global,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let Arguments { directory, at, backup, erasures_from, no_later_erasures, node, allow_missing, verifiers } =
        arguments;
    let (target, place) = (required_directory(global, "restore")?, remote::place(&directory)?);
    let (erased, is_erased_complete) = match erasures_from {
        Some(store) => later_erasures(&place, &store, &verifiers, global, output.format()).await?,
        None if no_later_erasures => (Erased::default(), false),
        None => {
            return Err(Error::Usage(
                "texts or rows may have been erased after the last backup, and would come back: name the old store with \
                 --erasures-from, or say --no-later-erasures if it is lost or nothing was erased"
                    .into(),
            ));
        }
    };
    let bar = Mutex::new(Bar::new());
    let on_progress: OnProgress = Arc::new(move |progress| {
        bar.lock().unwrap_or_else(PoisonError::into_inner).show(&shown(progress));
    });
    let (backups, into) = (directory, target.clone());
    let request =
        Restore { backups, backup, at, target: into, erased, is_erased_complete, node, allow_missing };
    let expressions = crate::this_build::sql(None).map(|sql| sql.compile);
    let restored = restore(place, request, Arc::new(verifiers.clone()), on_progress, expressions).await?;
    for key in &restored.undefined_keys {
        let text = format!(
            "rows were also erased by the key of {key}, which the restored store does not define; apply its aggregates again \
             before you load earlier files, or they bring these rows back; a waiting erasure needs them before its sweep, too"
        );
        failure::warn(&text, output.format());
    }
    let caveat = verifiers.caveat(restored.verifier.is_some());
    let outcome = if restored.missing.is_empty() { Outcome::Done } else { Outcome::NotVerified };
    output.report(&Made { target, node, restored, caveat })?;
    Ok(outcome)
}

/// What was erased from a store, or until later backups of it, and whether that is all: only the store itself knows.
async fn later_erasures(
    backups: &Place,
    store: &str,
    verifiers: &Verifiers,
    global: &Global,
    format: Format,
) -> Result<(Erased, bool), Error> {
    let expected = BackupDirectory::store_of(backups)?;
    let path = Path::new(store);
    let (found, erased, is_store) = if remote::url_of(path).is_some() || BackupDirectory::exists(path) {
        let later = remote::place(path)?;
        let (mut erased, found) = (Erased::default(), BackupDirectory::list_checked(&later, verifiers)?);
        BackupDirectory::check_last(path, &found)?;
        let manifests = found.into_iter().filter_map(|found| found.manifest.ok());
        manifests.for_each(|manifest| erased.extend(&manifest.erased));
        (BackupDirectory::store_of(&later)?.to_string(), erased, false)
    } else {
        let target = if path.exists() {
            Target::Directory(path.to_owned())
        } else {
            Target::Address(store.to_owned())
        };
        let connection = connection::options(global, &|name| std::env::var(name).ok())?;
        let session = progress::patiently(OPENING, Session::open(target, &connection, false)).await?;
        let erased = erased(session.client()).await?;
        let found = session.client().status().await?.store_id;
        session.close().await?;
        (found, erased, true)
    };
    let is_expected = found == expected.to_string();
    if !is_expected {
        let text = format!(
            "{store} is not the store of these backups; it only knows what was erased from them if it was restored from one of them"
        );
        failure::warn(&text, format);
    }
    Ok((erased, is_store && is_expected))
}

struct Made {
    target: PathBuf,
    node: Option<u16>,
    restored: Restored,
    /// See [`Verifiers::caveat`].
    caveat: Option<&'static str>,
}

impl Report for Made {
    fn text(&self, page: &mut Page) {
        let Self { target, node, restored, caveat } = self;
        let beside =
            format!("{}, {}", number::counted(restored.files, "file"), number::bytes(restored.bytes));
        let missing = restored.missing.len() as u64;
        let mut title = format!("restored to {}", target.display());
        if missing > 0 {
            title.push_str(&format!(" without {}", number::counted(missing, "lost file")));
        }
        page.verdict(missing == 0, &title, &beside);
        let counts = [(restored.erased_texts, "text"), (restored.erased_keys, "entity key")];
        let counts = counts.into_iter().filter(|(count, _)| *count > 0);
        let erased: Vec<String> = counts.map(|(count, what)| number::counted(count as u64, what)).collect();
        page.facts([
            ("backup", restored.backup.clone()),
            ("signed with", restored.verifier.clone().unwrap_or_default()),
            ("as of", restored.at.to_string()),
            ("last change", restored.last.to_string()),
            ("erased again", erased.join(", ")),
        ]);
        if let Some(caveat) = caveat {
            page.note(caveat);
        }
        page.note(match node {
            Some(_) => "start it with `lineate serve` and its cluster settings, then add the other nodes",
            None => "check it with `lineate verify`, and who has access with `lineate access list`",
        });
    }

    fn json(&self) -> Value {
        let Restored {
            backup,
            verifier,
            at,
            last,
            store_id,
            previous,
            files,
            bytes,
            missing,
            erased_texts,
            erased_keys,
            undefined_keys,
        } = &self.restored;
        json!({
            "directory": self.target.display().to_string(),
            "backup": backup,
            "verifier": verifier,
            "at": at.to_string(),
            "last_commit_time": last.to_string(),
            "store": store_id.to_string(),
            "restored_from": previous.to_string(),
            "files": files,
            "bytes": bytes,
            "missing": missing.iter().map(Hash::to_string).collect::<Vec<_>>(),
            "erased_again": erased_texts,
            "erased_keys_again": erased_keys,
            "undefined_keys": undefined_keys,
        })
    }
}
