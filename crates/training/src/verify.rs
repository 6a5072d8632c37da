//! Verifies training sets: repeats the join from the segments and compares every hash.

use std::collections::BTreeMap;

use lineate_ledger::{
    Record,
    graph::{At, Direction},
    merkle::TreeHash,
    record,
};
use lineate_node::{Cancellation, Node, ViewPlan, api::OnProgress};
use lineate_state::{
    command::CreateDataset,
    meta::{COMPUTED_CONTRACT_VERSION, CONTRACT_VERSION, DatasetState, RowsHash},
};
use lineate_types::{Hash, HistoryId, Name, SPLIT_COLUMN, TimestampUs, VersionedName, ViewDefinition};

use crate::{
    Error, Result,
    create::{blob_name, histories},
    join::{Hashed, Join},
    parts::refuse_parts,
    repeat::oldest_event_time,
    split::Split,
    targets::{TargetJoin, TargetPlan, with_targets},
    worker::Worker,
};

/// The result of verifying a training set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifyReport {
    /// The training set.
    pub dataset: DatasetState,
    /// Each column, recorded and recomputed.
    pub columns: Vec<ColumnCheck>,
    /// Each stored file.
    pub files: Vec<FileCheck>,
    /// How often the clock of the store was corrected since it was made. The join is repeated without these corrections.
    pub corrected_since: usize,
    /// The number of ledger entries at which the training set was looked up.
    pub ledger_size: u64,
    /// The RFC 9162 root over them.
    pub ledger_root: TreeHash,
    /// Why some columns are not in `columns`: an erasure or a retention keeps the join from reproducing them. The hashes of the files still cover them.
    pub skipped: Option<String>,
    /// Whether everything that was compared matches the record.
    pub verified: bool,
}

impl VerifyReport {
    /// Since when the hashes of the files cover the rows.
    pub fn unchanged_since(&self) -> &'static str {
        if self.dataset.cleared_columns.is_some() { "the last erasure" } else { "they were stored" }
    }

    /// Keeps a caller from taking a partial comparison for a whole one. A report of damage passes.
    ///
    /// # Errors
    /// No problem was found, but columns were skipped.
    pub fn refuse_skipped_columns(&self) -> Result<()> {
        match &self.skipped {
            Some(reason) if self.verified => Err(Error::ColumnsSkipped {
                dataset: crate::row_erasure::title(&self.dataset),
                since: self.unchanged_since(),
                reason: reason.clone(),
            }),
            _ => Ok(()),
        }
    }
}

/// One column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ColumnCheck {
    /// The name.
    pub name: String,
    /// The logical hash that was recorded.
    pub recorded: Hash,
    /// The logical hash of the repeated join; `None` if the column no longer exists.
    pub recomputed: Option<Hash>,
}

/// One stored file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileCheck {
    /// Its blob.
    pub physical: Hash,
    /// The problem, if its bytes do not match its hash.
    pub fault: Option<String>,
}

impl ColumnCheck {
    /// Whether the column matches the record.
    pub fn is_equal(&self) -> bool {
        self.recomputed == Some(self.recorded)
    }
}

/// Repeats the join of a training set from the segments, and compares the logical hash of every column with the
/// record. Then hashes the stored files.
///
/// # Errors
/// The training set does not exist, is in parts, or uses an unsupported version of the contract, its hashes were erased or rows that it was
/// made from were removed, or its spine or a segment is missing or damaged. Differences and damaged output files are not errors;
/// they are in the report.
pub async fn verify(
    node: &Node,
    project: Option<&Name>,
    name: &VersionedName,
    progress: OnProgress,
) -> Result<VerifyReport> {
    let project = node.meta().read().catalog().project(project).map_err(lineate_node::Error::from)?;
    let dataset = node.records().dataset(&project, name)?;
    refuse_parts(&dataset)?;
    check_contract(&dataset)?;
    let title = format!("{}@v{}", dataset.draft.name, dataset.version);
    let progress = node.tasks().list_work("verification", Some(project), title).following(progress);
    let verifier = node.clone();
    node.tasks()
        .work(|cancellation| async move { check(&verifier, dataset, progress, cancellation).await })
        .await
}

/// Rejects a training set with another version of the contract, because the current rules could return other values.
pub(crate) fn check_contract(dataset: &DatasetState) -> Result<()> {
    match dataset.contract_version {
        CONTRACT_VERSION | COMPUTED_CONTRACT_VERSION => Ok(()),
        found => {
            let DatasetState { version, draft: CreateDataset { project, name, .. }, .. } = dataset;
            Err(Error::Contract { dataset: format!("{project}/{name}@v{version}"), found })
        }
    }
}

/// The rows and the rules with which a training set was made.
pub(crate) struct Repetition {
    pub(crate) worker: Worker,
    targets: Vec<TargetPlan>,
    later: TargetJoin,
    /// See [`VerifyReport::corrected_since`].
    corrected_since: usize,
    ledger: (u64, TreeHash),
}

impl Repetition {
    pub(crate) async fn open(
        node: &Node,
        dataset: &DatasetState,
        progress: OnProgress,
        cancellation: Cancellation,
    ) -> Result<Self> {
        let draft = &dataset.draft;
        let service = VersionedName { name: draft.service.clone(), version: Some(draft.service_version) };
        let plan = node.definitions().service_plan(Some(&draft.project), &service)?;
        let ledger = {
            let meta = node.meta().read();
            (meta.ledger().size(), meta.ledger().tree().root())
        };
        let targets = TargetPlan::of_spine(node, &draft.spine)?;
        let read = histories(&with_targets(&plan, &targets));
        let snapshot = node.reads().snapshot(Some(draft.snapshot), &read).await?;
        // Interpret commit times as they were when the training set was made, ignoring later clock corrections.
        let corrections = node.time().clock_corrections().recorded_by(dataset.created);
        let corrected_since = node.time().clock_corrections().len() - corrections.len();
        let (time_column, pinned) = (&draft.spine.time_column, (snapshot.at(), &corrections));
        let later =
            TargetJoin::open(node, targets.clone(), time_column, pinned, &progress, &cancellation).await?;
        let (node, mode) = (node.clone(), draft.mode);
        let worker =
            Worker { node, plan, snapshot, mode, corrections, is_verification: true, progress, cancellation };
        Ok(Self { worker, targets, later, corrected_since, ledger })
    }

    /// Joins some labels of a training set again, computes their targets and their split, and compares each column with a hash. Blocks.
    ///
    /// # Errors
    /// A file is damaged, or columns differ because rows were erased or removed.
    pub(crate) fn compare(
        &self,
        dataset: &DatasetState,
        join: &Join<'_>,
        recorded: Vec<Hash>,
    ) -> Result<Vec<ColumnCheck>> {
        let checks = self.join_again(dataset, join, recorded)?;
        check_rows_are_kept(&self.worker, &self.targets, dataset, &checks)?;
        Ok(checks)
    }

    fn join_again(
        &self,
        dataset: &DatasetState,
        join: &Join<'_>,
        recorded: Vec<Hash>,
    ) -> Result<Vec<ColumnCheck>> {
        let spine = &dataset.draft.spine;
        let joined = join.run("repeating the join", Hashed::All, None, None)?;
        let names = join.schema().fields().iter().map(|field| field.name().clone());
        let mut columns: BTreeMap<String, Hash> = names.zip(joined.hashes).collect();
        if !self.later.is_empty() {
            columns.extend(self.later.hash_again(join.spine(), &self.worker.cancellation)?);
        }
        if let Some(split) = &spine.split
            && let Some(hash) = columns.get_mut(SPLIT_COLUMN)
        {
            *hash = Split::parse(&split.rule, &self.worker.plan)?.hash_again(join.spine(), spine)?;
        }
        let checks = dataset.draft.columns.iter().zip(recorded).map(|(column, recorded)| ColumnCheck {
            name: column.name.clone(),
            recorded,
            recomputed: columns.get(&column.name).copied(),
        });
        Ok(checks.collect())
    }

    /// Takes out the columns that differ because of an erasure or a retention, and returns the reason for one of them.
    ///
    /// # Errors
    /// A record is damaged. Or no erasure has touched the set, and all columns that differ do so because of a retention.
    fn skip_erased(&self, dataset: &DatasetState, columns: &mut Vec<ColumnCheck>) -> Result<Option<String>> {
        let mut reason = None;
        columns.retain(|column| {
            if column.is_equal() {
                return true;
            }
            if dataset.cleared_columns.as_ref().is_some_and(|cleared| cleared.contains(&column.name)) {
                reason = Some(format!("an erasure removed values of {}", column.name));
                return false;
            }
            let kept =
                check_rows_are_kept(&self.worker, &self.targets, dataset, std::slice::from_ref(column));
            reason = Some(match kept {
                Err(Error::EventsErased { view, .. }) => {
                    format!("an erasure removed events that view {view} reads")
                }
                Err(Error::RowsRemoved { view, before, .. }) if dataset.cleared_columns.is_some() => {
                    format!("rows older than {before} were removed by the retention of view {view}")
                }
                _ => return true,
            });
            false
        });
        check_rows_are_kept(&self.worker, &self.targets, dataset, columns)?;
        Ok(reason)
    }

    pub(crate) fn report(
        &self,
        dataset: DatasetState,
        columns: Vec<ColumnCheck>,
        files: Vec<FileCheck>,
    ) -> VerifyReport {
        let verified =
            columns.iter().all(ColumnCheck::is_equal) && files.iter().all(|file| file.fault.is_none());
        let ((ledger_size, ledger_root), corrected_since) = (self.ledger, self.corrected_since);
        VerifyReport {
            dataset,
            columns,
            files,
            corrected_since,
            ledger_size,
            ledger_root,
            skipped: None,
            verified,
        }
    }
}

async fn check(
    node: &Node,
    dataset: DatasetState,
    progress: OnProgress,
    cancellation: Cancellation,
) -> Result<VerifyReport> {
    let repetition = Repetition::open(node, &dataset, progress, cancellation).await?;
    let (node, made) = (node.clone(), dataset.clone());
    let compare = move || -> Result<VerifyReport> {
        let (worker, spine) = (&repetition.worker, &dataset.draft.spine);
        let (recorded, files_recorded) = recorded_hashes(&worker.node, &dataset)?;
        worker.node.files().prefer_intact(&spine.physical);
        let intact = worker.node.files().blobs().verify(&spine.physical);
        intact.map_err(|error| Error::Spine(format!("{}: {error}", blob_name(&spine.physical))))?;
        let mut columns = repetition.join_again(&dataset, &Join::open(worker, spine)?, recorded)?;
        let skipped = repetition.skip_erased(&dataset, &mut columns)?;
        let files: Vec<FileCheck> = dataset
            .draft
            .files
            .iter()
            .zip(files_recorded)
            .map(|(file, recorded)| {
                worker.cancellation.check()?;
                let fault = match recorded == file.physical {
                    true => worker
                        .node
                        .files()
                        .blobs()
                        .verify(&file.physical)
                        .err()
                        .map(|error| error.to_string()),
                    false => Some(format!("the ledger commits to {recorded}")),
                };
                Ok(FileCheck { physical: file.physical, fault })
            })
            .collect::<Result<_>>()?;
        Ok(VerifyReport { skipped, ..repetition.report(dataset, columns, files) })
    };
    tokio::task::spawn_blocking(move || {
        let outcome = compare();
        if !outcome.as_ref().is_ok_and(|report| report.verified) {
            // An erasure may have replaced its files meanwhile.
            recorded_hashes(&node, &made)?;
            // Or a removal has taken them.
            let meta = node.meta().read();
            meta.datasets().filter(|set| set.record == made.record).try_for_each(refuse_parts)?;
        }
        outcome
    })
    .await?
}

/// If a column differs, finds out whether rows of its view were removed or erased since the training set was made.
///
/// # Errors
/// They were. This explains only the columns of that view, so others must be equal.
fn check_rows_are_kept(
    worker: &Worker,
    targets: &[TargetPlan],
    dataset: &DatasetState,
    columns: &[ColumnCheck],
) -> Result<()> {
    let mut reason = None;
    for column in columns.iter().filter(|column| !column.is_equal()) {
        let position = worker.plan.output.fields().iter().position(|field| *field.name() == column.name);
        let views = position.into_iter().flat_map(|position| worker.plan.views_of(position));
        let named = targets.iter().filter(|target| target.draft.name.as_str() == column.name);
        let views = views.chain(named.flat_map(|target| &target.plan.views));
        let mut views = views.flat_map(ViewPlan::with_key_sources);
        reason = views.find_map(|plan| lost_rows(&worker.node, dataset, &plan.view));
        if reason.is_none() {
            return Ok(());
        }
    }
    reason.map_or(Ok(()), Err)
}

/// Says how a view has lost rows that a training set may have been made from. They were read at some time after its snapshot.
pub(crate) fn lost_rows(node: &Node, dataset: &DatasetState, view: &ViewDefinition) -> Option<Error> {
    let DatasetState {
        version,
        draft: CreateDataset { project, name, snapshot, parts, label_times, .. },
        ..
    } = dataset;
    let dataset = format!("{project}/{name}@v{version}");
    let removal = node.rows().read().history(view.read_history()).and_then(|history| history.removal);
    let removed_before = removal.filter(|removal| removal.at > *snapshot).map(|removal| removal.before);
    let removed = removed_before.map(|before| Error::RowsRemoved {
        dataset: dataset.clone(),
        view: view.to_string(),
        before,
    });

    // A retention that has only removed rows which no label could read must not hide an erasure.
    let oldest_read = label_times.map_or(TimestampUs::MIN, |labels| oldest_event_time(view, labels.min));
    if removed_before.is_some_and(|before| oldest_read < before) {
        return removed;
    }

    // Only the labels of the erased keys read such rows. The training set has them until the erasure reaches it, and parts keep them.
    let only_unfinished = parts.is_none()
        && view.aggregates().is_none()
        && node.erasures().row_eraser().foreign_keys(view).is_empty();
    match erasure_since(node, view.recorded_history(), *snapshot, only_unfinished, &[]) {
        Ok(Some(erased_at)) => Some(Error::EventsErased { dataset, view: view.to_string(), erased_at }),
        Ok(None) => removed,
        Err(error) => Some(error),
    }
}

/// Returns the time of the first erasure that has removed rows of a history after a commit time. Those with the numbers in `except`
/// do not count.
///
/// # Errors
/// A record is lost or damaged.
pub(crate) fn erasure_since(
    node: &Node,
    history: HistoryId,
    since: TimestampUs,
    only_unfinished: bool,
    except: &[u64],
) -> Result<Option<TimestampUs>> {
    let erasures = node.rows().read().erasures().clone();
    let last_loss = node.rows().read().history(history).and_then(|rows| rows.erased).map(|erased| erased.at);
    let meta = node.meta().read();
    let views = meta.catalog().every_view().filter(|view| view.history == history);
    let views: Vec<Hash> = views.filter_map(|view| meta.view_record(view.id)).collect();
    let is_of_history = |record: &Record| matches!(record, Record::Load(record::Load { view, .. }) | Record::Seal(record::Seal { view, .. }) if views.contains(view));
    let numbers = (0..=erasures.begun()).filter(|number| !except.contains(number));
    let is_stored = meta.catalog().views().any(|view| view.history == history);
    for erasure in numbers.filter_map(|number| erasures.get(number)) {
        // It took nothing from the history, so its records need not be read. A removed history forgets its last loss.
        if is_stored && erasure.is_done && last_loss < Some(erasure.began) {
            continue;
        }
        if !(only_unfinished && erasure.is_done)
            && erasure.rows_gone.is_none_or(|gone| gone > since)
            && meta
                .erased_by(&erasure.order)?
                .iter()
                .any(|(id, record, _)| views.contains(id) || is_of_history(record))
        {
            return Ok(Some(meta.clock_corrections().time_of(erasure.began)));
        }
    }
    Ok(None)
}

/// Returns the recorded hashes of the columns and of the stored files. Also checks the hash of the spine.
///
/// # Errors
/// The hashes were erased or are damaged, or the spine does not match the record.
pub(crate) fn recorded_hashes(node: &Node, dataset: &DatasetState) -> Result<(Vec<Hash>, Vec<Hash>)> {
    let DatasetState { version, record, draft, .. } = dataset;
    let title = format!("{}/{}@v{version}", draft.project, draft.name);
    let corrupt = |why: &str| Error::from(lineate_node::Error::Corrupt(format!("dataset {title}: {why}")));
    let recorded = node.meta().read().ledger().record(record).map_err(lineate_node::Error::from)?;
    let hashes = match recorded {
        Some(Record::Dataset(record)) => record.hashes,
        _ => return Err(corrupt("its record is missing")),
    };
    // An erasure replaces them by those of the remaining rows.
    let newest = node.meta().read().hash_of_rows(record)?;
    let hashes = match newest {
        RowsHash::Sealed(newest) if newest.0 == draft.hashes => newest,
        // It has done so since the caller read the state. The client then sends its request again.
        RowsHash::Sealed(newest) if newest != hashes => {
            return Err(lineate_node::Error::Refused(lineate_state::Refusal::RowsErased).into());
        }
        _ => hashes,
    };
    let Some(mut columns) = node.texts().open_hashes(hashes)? else {
        let meta = node.meta().read();
        let later = meta.ledger().graph().edges(*record, Direction::Down, At::Newest);
        let mut later = later.filter_map(|edge| meta.ledger().record(&edge.target).ok()?);
        return Err(match meta.erased_rows(record) {
            0 if later.any(|one| matches!(one, Record::Erasure(record::Erasure { rows: Some(_), .. }))) => {
                Error::ValuesErased(title)
            }
            0 => Error::HashesErased(title),
            rows => Error::RowsErased { dataset: title, rows },
        });
    };
    if columns.len() != draft.columns.len() + 1 + draft.files.len() {
        return Err(corrupt("its record commits to another number of columns and files"));
    }
    let files = columns.split_off(draft.columns.len() + 1);
    match columns.pop() {
        Some(spine) if spine == draft.spine.physical => Ok((columns, files)),
        _ => Err(Error::Spine("the ledger commits to another one".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use lineate_state::command::SpineDraft;

    use super::*;

    #[test]
    fn training_set_with_an_unsupported_contract_is_rejected() {
        let name = |text: &str| Name::new(text).expect("a name");
        let spine = SpineDraft {
            physical: Hash::of(b"spine"),
            bytes: 0,
            rows: 0,
            time_column: "t".to_owned(),
            columns: 0,
            split: None,
            targets: None,
        };
        let draft = CreateDataset {
            project: name("flights"),
            name: name("delays"),
            service: name("delay_model"),
            service_version: 1,
            mode: None,
            snapshot: TimestampUs(0),
            spine,
            rows: 0,
            columns: Vec::new(),
            files: Vec::new(),
            matches: Vec::new(),
            hashes: Hash::of(b"hashes"),
            source: None,
            run: None,
            further_sources: None,
            parts: None,
            download: None,
            label_times: None,
        };
        let (version, created, record) = (3, TimestampUs(0), Hash::of(b"record"));
        let mut dataset = DatasetState {
            version,
            record,
            created,
            contract_version: CONTRACT_VERSION,
            draft,
            rows_removed: None,
            cleared_columns: None,
        };
        assert!(check_contract(&dataset).is_ok());
        dataset.contract_version = 3;
        let refused = check_contract(&dataset).expect_err("unknown").to_string();
        expect!["dataset flights/delays@v3 uses version 3 of the point-in-time contract; this release supports versions up to 2, verify it with the release that created it"]
            .assert_eq(&refused);
    }
}
