//! `lineate backup`.

mod verifiers;

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use bytes::Bytes;
use clap::{Args, Subcommand};
use lineate_backup::{
    BackupDirectory, Erased, Found, Manifest, NewBackup, ProblemKind, Progress, Pruned, Signature, Source,
    Start, Verified, Wanted, back_up,
};
use lineate_client::{
    Client, StoreCopy,
    v1::{self, CopyStart, progress::Unit},
};
use lineate_os::Place;
use lineate_storage::log::Cut;
use lineate_types::{ErrorKind, HasKind, Hash, TimestampUs};
use serde_json::{Value, json};

pub(super) use self::verifiers::Verifiers;
use super::Outcome;
use crate::{
    error::Error,
    output::{
        Format, Output, Page, Report, failure, number,
        progress::{self, Bar},
        table::{Side, Table},
    },
    remote,
};

const EXAMPLES: &str = "\
Examples:
  lineate backup /mnt/backups --addr 10.0.0.1:7401    of a running server or cluster
  lineate backup /mnt/backups --data-dir store        of a store without a server
  lineate backup s3://bucket/backups --data-dir store    with the credentials in the environment
  lineate backup list /mnt/backups
  lineate backup verify /mnt/backups                  read all files again
  lineate backup prune /mnt/backups --keep 7
  lineate restore /mnt/backups --data-dir new --erasures-from 10.0.0.1:7401

The store keeps working meanwhile. Only what the directory lacks is copied, so back up often. Keys are never copied: keep them elsewhere.

After a backup, the store keeps what the next one to the same target needs to be restored to any time in between, for at most a day \
(`keep_for_backups` of `lineate serve`). An erasure, a nearly full disk or a very long log ends that. Then the \
next backup warns, and `list` shows the gap.";

/// Why a store may lack what a backup needs for the times since the one before.
const GAP_CAUSES: &str = "a gap is left by an erasure, a nearly full disk, a pause longer than \
`keep_for_backups`, a log of 32 times `log_bytes` (16 with several targets), files that were dropped from an object store, a node \
that missed the last backup, or a backup to another target that used an earlier release or ran during the first one to this target";

/// How many missing files are listed.
const LISTED: usize = 20;
/// How often a copy is restarted if the server goes away or has removed something.
const ATTEMPTS: u32 = 5;
/// The phase after the new backup is complete in its directory.
pub(super) const CHECKING_FOR_GAP: &str = "checking for a gap";

/// Back up the whole store to a directory or a URL, while it is in use
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, subcommand_negates_reqs = true)]
pub(crate) struct Arguments {
    /// The directory or URL, which can have many backups of one store
    #[arg(value_name = "DIR", required = true)]
    directory: Option<PathBuf>,
    /// Leave out files that the store has lost, name them, and exit with code 1
    #[arg(long)]
    allow_missing: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

/// What to do with existing backups.
#[derive(Debug, Subcommand)]
enum Action {
    /// List the backups in a directory
    List {
        /// The directory or URL
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// Read all files of all backups in a directory, and check their hashes, signatures and logs
    Verify {
        /// The directory or URL
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// The name of a backup that must be there, such as the last one that was made; can be repeated
        #[arg(long, value_name = "NAME")]
        expect: Vec<String>,
        #[command(flatten)]
        verifiers: Verifiers,
    },
    /// Remove old backups, and the files that no other backup needs
    Prune {
        /// The directory or URL
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// How many backups to keep, the newest ones
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        keep: u32,
    },
}

impl Arguments {
    /// Whether the command needs no store.
    pub(crate) fn is_local(&self) -> bool {
        self.action.is_some()
    }

    /// Warns if the backup is to be inside of the directory of an embedded store.
    pub(super) fn warn_if_inside(&self, store: &Path, format: Format) {
        if let Some(directory) =
            self.directory.as_deref().filter(|path| remote::url_of(path).is_none() && is_inside(path, store))
        {
            let text = format!(
                "{} is inside of the store's directory, so it would be lost with the store; back up to another disk",
                directory.display()
            );
            failure::warn(&text, format);
        }
    }

    /// The effects of the command if it is interrupted.
    pub(super) fn if_interrupted(&self) -> &'static str {
        match self.action {
            None => "there is no new backup; run it again, which continues with what was copied",
            Some(Action::List { .. }) => "nothing was changed",
            Some(Action::Verify { .. }) => "the check is not complete, and nothing was changed",
            Some(Action::Prune { .. }) => {
                "old backups may have been removed, and those to keep are untouched; run it again, which removes the rest"
            }
        }
    }
}

/// Whether a path, which may not exist yet, is in a directory.
fn is_inside(path: &Path, directory: &Path) -> bool {
    let (Ok(path), Ok(directory)) = (std::path::absolute(path), directory.canonicalize()) else {
        return false;
    };
    let existing = path.ancestors().find_map(|ancestor| ancestor.canonicalize().ok());
    existing.is_some_and(|existing| existing.starts_with(directory))
}

/// Makes a backup.
pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let Some(directory) = arguments.directory else { return Ok(Outcome::Done) };
    let (started, place) = (Instant::now(), remote::place(&directory)?);
    let mut bar = Bar::new();
    let mut attempt = 1;
    let (made, Server { copy, signing_problem, .. }) = loop {
        // This has retries of its own.
        let store = client.copy_store().await?;
        let mut server =
            Server { copy: store, allows_missing: arguments.allow_missing, signing_problem: None };
        match copy(&place, client, &mut server, &mut bar).await {
            Ok(made) => break (made, server),
            // What was copied stays, so this continues.
            Err(Error::Client(error)) if error.kind() == ErrorKind::Unavailable && attempt < ATTEMPTS => {
                attempt += 1;
            }
            Err(error) => return Err(error),
        }
    };
    drop(bar);
    progress::advance_to(v1::Progress { phase: CHECKING_FOR_GAP.to_owned(), ..v1::Progress::default() });
    let listed = progress::blocking(move |_| BackupDirectory::list(&place)).await?;
    let found = listed.unwrap_or_else(|error| {
        failure::warn(&format!("the backup was made, but not checked for a gap: {error}"), output.format());
        Vec::new()
    });
    if let Err(error) = copy.finish_after(made.previous_end(&found).unwrap_or(0)).await {
        let text = format!("the store was not told of this backup, so the next one may have a gap: {error}");
        failure::warn(&text, output.format());
    }
    if let Some(problem) = signing_problem {
        failure::warn(&format!("the backup is not signed: {problem}"), output.format());
    }
    warn_of_gap(found, made.manifest.from, output.format());
    let outcome = if made.missing.is_empty() { Outcome::Done } else { Outcome::NotVerified };
    output.report(&Made { directory, made, elapsed: started.elapsed() })?;
    Ok(outcome)
}

/// Warns if the earlier backups of a target end before `from`, the first time of a new one.
fn warn_of_gap(found: Vec<Found>, from: TimestampUs, format: Format) {
    // Backups can begin at the same time. Only the first of them has left the gap.
    let manifests = found.iter().filter_map(|found| found.manifest.as_ref().ok());
    let is_first = manifests.filter(|manifest| manifest.from == from).count() == 1;
    let gaps = Listing { found }.gaps();
    if is_first && let Some((after, _)) = gaps.into_iter().find(|(_, before)| *before == from) {
        let text = format!("no backup in this target has the times between {after} and {from}; {GAP_CAUSES}");
        failure::warn(&text, format);
    }
}

/// Lists, checks or removes backups.
pub(crate) async fn run_locally(arguments: Arguments, output: &mut Output) -> Result<Outcome, Error> {
    match arguments.action {
        Some(Action::List { directory }) => {
            let place = remote::place(&directory)?;
            let found = progress::blocking(move |_| BackupDirectory::list(&place)).await??;
            output.report(&Listing { found })?;
        }
        Some(Action::Verify { directory, expect, verifiers }) => {
            let (trust, place) = (verifiers.clone(), remote::place(&directory)?);
            let checking = progress::blocking(move |show| {
                lineate_backup::verify(&place, &trust, &expect, |step| show(shown(step)))
            });
            let verified = checking.await??;
            let checked = Checked { caveat: verifiers.caveat(!verified.verifiers.is_empty()), verified };
            output.report(&checked)?;
            if !checked.verified.problems.is_empty() {
                return Ok(Outcome::NotVerified);
            }
        }
        Some(Action::Prune { directory, keep }) => {
            let place = remote::place(&directory)?;
            let pruning = progress::blocking(move |_| {
                BackupDirectory::open_to_prune(&place).and_then(|backups| backups.prune(keep as usize))
            });
            let pruned = progress::patiently("removing backups", pruning).await??;
            output.report(&pruned)?;
        }
        None => {}
    }
    Ok(Outcome::Done)
}

async fn copy(
    place: &Place,
    client: &Client,
    server: &mut Server,
    bar: &mut Bar,
) -> Result<NewBackup, Error> {
    let start = start(&server.copy.start)?;
    let erased = erased(client).await?;
    let trust = Verifiers::of_server(&server.copy.start.verifier)?;
    back_up(place, start, erased, server, &trust, |progress| bar.show(&shown(progress))).await
}

/// What was ever erased from a store.
pub(super) async fn erased(client: &Client) -> Result<Erased, Error> {
    let (lineate_client::Erased { texts, keys }, second_keys, waiting_keys, exclusions) =
        client.erased().await?;
    let waiting_keys = waiting_keys.iter().map(|key| key.parse().map_err(lineate_client::Error::Answer));
    let second_keys = second_keys.iter().map(|key| key.parse().map_err(lineate_client::Error::Answer));
    let mut erased = Erased {
        texts,
        keys,
        second_keys: second_keys.collect::<Result<_, _>>()?,
        waiting_keys: waiting_keys.collect::<Result<_, _>>()?,
        ..Erased::default()
    };
    for line in &exclusions {
        erased.add_exclusion(line.parse().map_err(lineate_client::Error::Answer)?);
    }
    Ok(erased)
}

fn start(start: &CopyStart) -> Result<Start, Error> {
    let unclear = |_| lineate_client::Error::Answer(format!("`{}` is not the id of a store", start.store_id));
    let head = start.head.clone().unwrap_or_default();
    Ok(Start {
        store_id: start.store_id.parse().map_err(unclear)?,
        program: start.version.clone(),
        as_of: TimestampUs(start.as_of_us),
        cut: Cut { index: start.cut_index, term: start.cut_term },
        end: start.end_index,
        log_record: start.log_record.clone(),
        records: head.size,
        // There is no root if the ledger is empty.
        root: <[u8; 32]>::try_from(&head.root[..]).unwrap_or_default(),
    })
}

/// The server, or the node in this process, from which the store is copied.
struct Server {
    copy: StoreCopy,
    /// Whether the backup may lack files that cannot be read.
    allows_missing: bool,
    /// Why the manifest was not signed, although the store has a key.
    signing_problem: Option<String>,
}

impl Source for Server {
    type Error = Error;

    async fn ask(&mut self, wanted: Wanted) -> Result<bool, Error> {
        let copy = &mut self.copy;
        Ok(match wanted {
            Wanted::LogFrom(index) => copy.log_from(index).await.map(|()| true)?,
            Wanted::File(file) => copy.file(&file).await?,
            Wanted::FileInUse(file) => copy.file_in_use(&file).await?,
        })
    }

    async fn hash_of_log_from(&mut self, index: u64) -> Result<Option<Hash>, Error> {
        Ok(self.copy.hash_of_log_from(index).await?)
    }

    async fn problem_of(&mut self, file: Hash) -> Result<Option<String>, Error> {
        // The server reads the file twice for this, so that an unreadable sector does not end the copy in the middle of it.
        Ok(if self.allows_missing { self.copy.problem_of(&file).await? } else { None })
    }

    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        Ok(self.copy.next().await?)
    }

    async fn sign(&mut self, manifest: Hash) -> Result<Option<Signature>, Error> {
        let verifier = self.copy.start.verifier.clone();
        if verifier.is_empty() {
            return Ok(None);
        }
        match self.copy.signature_of(&manifest).await? {
            Ok(bytes) => Ok(Some(Signature { verifier, bytes: bytes.to_vec() })),
            Err(problem) => {
                self.signing_problem = Some(problem);
                Ok(None)
            }
        }
    }
}

/// Converts the progress to the form that other commands use.
pub(super) fn shown(Progress { phase, done, total, unit, rows }: Progress) -> v1::Progress {
    let unit = match unit {
        "bytes" => Unit::Bytes,
        "entries" => Unit::Entries,
        _ => Unit::Unspecified,
    };
    v1::Progress { phase: phase.to_owned(), done, total, unit: unit.into(), rows, warning: String::new() }
}

struct Made {
    directory: PathBuf,
    made: NewBackup,
    elapsed: Duration,
}

impl Report for Made {
    fn text(&self, page: &mut Page) {
        let NewBackup { name, manifest, copied_bytes, missing } = &self.made;
        let mut title = format!("backup {name} in {}", self.directory.display());
        if !missing.is_empty() {
            title.push_str(&format!(" lacks {}", number::counted(missing.len() as u64, "file")));
        }
        page.verdict(missing.is_empty(), &title, &number::elapsed(self.elapsed));
        let copied = format!("{} of {}", number::bytes(*copied_bytes), number::bytes(manifest.bytes()));
        page.facts([
            ("restores to", format!("{} … {}", manifest.from, manifest.until)),
            ("copied", copied),
            ("files", number::count(manifest.files())),
            ("signed with", verifier_of(manifest).unwrap_or_default().to_owned()),
        ]);
        page.facts(missing.iter().take(LISTED).map(|(file, problem)| (file.to_string(), problem)));
        if !missing.is_empty() {
            page.note("`lineate verify` says what needs them");
        }
        let reused_bytes = manifest.bytes().saturating_sub(*copied_bytes);
        if reused_bytes > 0 {
            page.note(&format!(
                "{} were already there and were not read again; `lineate backup verify {}` checks them",
                number::bytes(reused_bytes),
                self.directory.display()
            ));
        }
    }

    fn json(&self) -> Value {
        let mut document = backup(&self.made.name, &self.made.manifest);
        if let Some(fields) = document.as_object_mut() {
            fields.insert("copied_bytes".to_owned(), self.made.copied_bytes.into());
            let problems = self.made.missing.iter();
            let problems = problems.map(|(file, problem)| (file.to_string(), Value::from(problem.as_str())));
            fields.insert("problems".to_owned(), Value::Object(problems.collect()));
        }
        document
    }
}

struct Listing {
    found: Vec<Found>,
}

impl Listing {
    /// The times between backups to which none can be restored, without both ends.
    fn gaps(&self) -> Vec<(TimestampUs, TimestampUs)> {
        let manifests = self.found.iter().filter_map(|found| found.manifest.as_ref().ok());
        let mut ranges: Vec<_> = manifests.map(|manifest| (manifest.from, manifest.until)).collect();
        ranges.sort_unstable();
        let (mut gaps, mut covered) = (Vec::new(), None::<TimestampUs>);
        for (from, until) in ranges {
            gaps.extend(covered.filter(|end| end.0.saturating_add(1) < from.0).map(|end| (end, from)));
            covered = covered.max(Some(until));
        }
        gaps
    }
}

impl Report for Listing {
    fn text(&self, page: &mut Page) {
        let mut table = Table::new([
            ("BACKUP", Side::Left),
            ("RESTORES TO", Side::Left),
            ("UP TO", Side::Left),
            ("FILES", Side::Right),
            ("SIZE", Side::Right),
        ]);
        if self.found.is_empty() {
            page.line("there are no complete backups yet");
        }
        for found in &self.found {
            match &found.manifest {
                Ok(manifest) => table.row([
                    found.name.clone(),
                    manifest.from.to_string(),
                    manifest.until.to_string(),
                    number::count(manifest.files()),
                    number::bytes(manifest.bytes()),
                ]),
                Err(error) => page.verdict(false, &error.to_string(), ""),
            }
        }
        page.table(&table);
        let gaps = self.gaps();
        for (after, before) in &gaps {
            page.verdict(false, &format!("gap: no backup has the times between {after} and {before}"), "");
        }
        if !gaps.is_empty() {
            page.note(GAP_CAUSES);
        }
        for Found { name, manifest } in &self.found {
            let missing = manifest.as_ref().map_or(0, |manifest| manifest.missing.len() as u64);
            if missing > 0 {
                page.verdict(false, &format!("{name} lacks {}", number::counted(missing, "file")), "");
            }
        }
    }

    fn json(&self) -> Value {
        let document = |found: &Found| match &found.manifest {
            Ok(manifest) => backup(&found.name, manifest),
            Err(error) => json!({"backup": found.name, "problem": error.to_string()}),
        };
        let gap = |(after, before): (TimestampUs, TimestampUs)| json!({"after": after.to_string(), "before": before.to_string()});
        let gaps: Vec<Value> = self.gaps().into_iter().map(gap).collect();
        json!({"backups": self.found.iter().map(document).collect::<Vec<_>>(), "gaps": gaps})
    }
}

fn backup(name: &str, manifest: &Manifest) -> Value {
    json!({
        "backup": name,
        "store": manifest.store_id.to_string(),
        "from": manifest.from.to_string(),
        "until": manifest.until.to_string(),
        "files": manifest.files(),
        "bytes": manifest.bytes(),
        "missing": manifest.missing.iter().map(Hash::to_string).collect::<Vec<_>>(),
        "program": manifest.program,
        "verifier": verifier_of(manifest),
    })
}

fn verifier_of(manifest: &Manifest) -> Option<&str> {
    manifest.signature.as_ref().map(|signature| signature.verifier.as_str())
}

struct Checked {
    verified: Verified,
    /// See [`Verifiers::caveat`].
    caveat: Option<&'static str>,
}

impl Report for Checked {
    fn text(&self, page: &mut Page) {
        let Verified { backups, files, bytes, verifiers, unsigned, problems } = &self.verified;
        let is_good = problems.is_empty();
        let verb = if *backups == 1 { "is" } else { "are" };
        let verdict = if is_good { format!("{verb} verified") } else { format!("{verb} not verified") };
        let read = format!("{}, {}", number::counted(*files, "file"), number::bytes(*bytes));
        if !is_good && problems.iter().all(|problem| problem.kind.is_missing_backup()) {
            let missing = number::counted(problems.len() as u64, "backup");
            let title = format!("{missing} {} missing", if problems.len() == 1 { "is" } else { "are" });
            page.verdict(false, &title, &format!("{} intact, {read}", number::counted(*backups, "backup")));
        } else {
            page.verdict(is_good, &format!("{} {verdict}", number::counted(*backups, "backup")), &read);
        }
        page.facts(verifiers.iter().map(|verifier| ("signed with", verifier)));
        if !verifiers.is_empty() && !unsigned.is_empty() {
            page.facts([("not signed", number::counted(unsigned.len() as u64, "backup"))]);
        }
        if let Some(caveat) = self.caveat.filter(|_| is_good) {
            page.note(caveat);
        }
        for problem in problems {
            page.gap();
            page.verdict(false, &problem.what, "");
            if problem.kind == ProblemKind::File {
                page.facts([("needed by", problem.backups.join(", "))]);
            } else {
                page.note(&advice(problem.kind));
            }
        }
        if problems.iter().any(|problem| problem.kind == ProblemKind::File) {
            page.note(&advice(ProblemKind::File));
        }
    }

    fn json(&self) -> Value {
        let Verified { backups, files, bytes, verifiers, unsigned, problems } = &self.verified;
        let listed =
            problems.iter().map(|problem| json!({"problem": problem.what, "backups": problem.backups}));
        json!({
            "verified": problems.is_empty(),
            "backups": backups,
            "files": files,
            "bytes": bytes,
            "verifiers": verifiers,
            "unsigned": unsigned,
            "problems": listed.collect::<Vec<_>>(),
        })
    }
}

/// What clears a problem.
fn advice(kind: ProblemKind) -> String {
    match kind {
        ProblemKind::File => {
            "remove the damaged files and back up again: what the store still has is copied again".to_owned()
        }
        ProblemKind::Manifest { later: 0 } => {
            "replace the manifest by an intact copy, or remove it and back up again".to_owned()
        }
        ProblemKind::Manifest { later } => format!(
            "replace the manifest by an intact copy, or remove this backup and all before it: `lineate backup prune DIR --keep {later}`"
        ),
        ProblemKind::Log { later: 0 } => {
            "it cannot be restored; back up again now, which copies the log as the store has it".to_owned()
        }
        ProblemKind::Log { later } => format!(
            "it cannot be restored; when the backups before it are not needed any more, remove them with it: `lineate backup prune DIR --keep {later}`"
        ),
        ProblemKind::Gap { later: 0 } => "put its manifest back".to_owned(),
        ProblemKind::Gap { later } => format!(
            "put its manifest back, or remove all backups before it: `lineate backup prune DIR --keep {later}`"
        ),
        ProblemKind::Expected => {
            "--expect takes a name that `lineate backup` printed, not a path; if the name is right, put its manifest back".to_owned()
        }
    }
}

impl Report for Pruned {
    fn text(&self, page: &mut Page) {
        let removed = number::counted(self.backups.len() as u64, "backup");
        let freed = format!("{}, {}", number::counted(self.files, "file"), number::bytes(self.bytes));
        page.verdict(true, &format!("{removed} removed"), &freed);
        self.backups.iter().for_each(|name| page.note(name));
    }

    fn json(&self) -> Value {
        json!({"removed": self.backups, "files": self.files, "bytes": self.bytes})
    }
}
