//! Records the parts of some receipts as one training set.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use lineate_ledger::{Commitment, document::ContentHashes, record};
use lineate_node::{ErasedKeys, Node, ServicePlan, api::OnProgress};
use lineate_state::command::CreateDataset;
use lineate_types::{Hash, Requester, RunRef, TimestampUs, limits};

use super::{
    signed::Signer,
    ticket::{Receipt, Ticket, add_matches, hash_of_columns},
};
use crate::{DatasetReport, DatasetRequest, Error, LabelOptions, Result, create::create_for};

/// The parts to record.
pub struct PartsToCommit {
    /// What they were joined with.
    pub ticket: Ticket,
    /// Their receipts, in the order of the rows.
    pub receipts: Vec<Bytes>,
    /// The directory with their files.
    pub location: String,
    /// The upload with a sample of their labels.
    pub sample: u64,
    /// The run that made them.
    pub run: Option<RunRef>,
}

/// Parts that belong together.
pub(crate) struct JoinedParts {
    pub(crate) ticket: Ticket,
    /// At least one.
    receipts: Vec<Receipt>,
    location: String,
}

/// Joins and stores the sample, and records it with the parts. A retry of a session's request returns the first result.
///
/// # Errors
/// The receipts do not belong together, the sample has other columns, or rows were erased or removed since the ticket was made.
pub async fn commit_parts(
    node: &Node,
    requester: Requester,
    parts: PartsToCommit,
    progress: OnProgress,
) -> Result<DatasetReport> {
    let PartsToCommit { ticket, receipts, location, sample, run } = parts;
    let request = DatasetRequest {
        project: Some(ticket.project.clone()),
        name: ticket.name.clone(),
        service: ticket.service(),
        spine: sample,
        spine_path: "the sample".to_owned(),
        time_column: ticket.time_column.clone(),
        mode: ticket.mode,
        snapshot: Some(ticket.snapshot),
        run,
        window_rows: limits::TRAINING_WINDOW_ROWS,
    };
    let (labels, reader) =
        (LabelOptions { split: ticket.split.clone(), ..LabelOptions::default() }, node.clone());
    let parts =
        tokio::task::spawn_blocking(move || JoinedParts::open(&reader, ticket, &receipts, location)).await?;
    let parts = parts.inspect_err(|_| drop(node.writes().uploads().take(sample)))?;
    create_for(node, requester, request, labels, Some(Arc::new(parts)), progress).await
}

impl JoinedParts {
    fn open(node: &Node, ticket: Ticket, receipts: &[Bytes], location: String) -> Result<Self> {
        check_location(&location)?;
        if !(1..=limits::PARTS).contains(&receipts.len()) {
            let (parts, limit) = (receipts.len(), limits::PARTS);
            return Err(Error::Invalid(format!(
                "a training set has 1 to {limit} parts, but this one has {parts}"
            )));
        }
        let signer = Signer::of_receipts(node)?;
        let receipts = receipts.iter().map(|signed| signer.open(signed)).collect::<Result<Vec<Receipt>>>()?;
        let (mut files, mut columns) = (BTreeSet::new(), None);
        for (number, receipt) in receipts.iter().enumerate() {
            let problem = if receipt.ticket != ticket.id {
                "was joined with another ticket; join all parts with one"
            } else if !files.insert(receipt.file.physical) {
                "is named twice, which would repeat its labels; name it once"
            } else if *columns.get_or_insert(receipt.columns) != receipt.columns {
                "has other columns than the first one; give all labels the same columns and types"
            } else {
                continue;
            };
            return Err(Error::Invalid(format!("part {number} {problem}")));
        }
        Ok(Self { ticket, receipts, location })
    }

    /// The time of the earliest label.
    pub(crate) fn earliest(&self) -> TimestampUs {
        self.receipts.iter().map(|receipt| receipt.earliest).min().unwrap_or(TimestampUs::MAX)
    }

    /// Replaces the counts of the sample by those of the parts. `read` is the service with the targets.
    ///
    /// # Errors
    /// It is no sample of these parts, or the parts or the sample may lack rows.
    pub(crate) fn add_to(
        &self,
        sample: &mut CreateDataset,
        node: &Node,
        read: &ServicePlan,
        erased: &ErasedKeys,
    ) -> Result<()> {
        self.ticket.check_unchanged(node, erased)?;
        self.ticket.check_rows_are_kept(node, read, self.earliest())?;
        if self.receipts.first().map(|receipt| receipt.columns) != Some(hash_of_columns(&sample.columns)) {
            let why = "the sample has other columns than the parts; take it from the same labels";
            return Err(Error::Invalid(why.to_owned()));
        }
        let rows: u64 = self.receipts.iter().map(|receipt| receipt.file.rows).sum();
        let allowed = rows.min(1)..=rows.min(limits::PARTS_SAMPLE_ROWS as u64);
        if !allowed.contains(&sample.rows) {
            let (least, most) = allowed.into_inner();
            return Err(Error::Invalid(format!(
                "the sample has {} labels; send {least} to {most}",
                sample.rows
            )));
        }
        if let Some(times) = &mut sample.label_times {
            let latest = self.receipts.iter().map(|receipt| receipt.latest.unwrap_or(TimestampUs::MAX));
            times.min = times.min.min(self.earliest());
            times.max = latest.fold(times.max, Ord::max);
        }
        sample.matches.iter_mut().for_each(|view| (view.filled, view.expired) = (0, 0));
        self.receipts.iter().for_each(|receipt| add_matches(&mut sample.matches, receipt));
        if let Some(split) = &mut sample.spine.split {
            split.rows = [0; 3];
            for receipt in &self.receipts {
                split.rows.iter_mut().zip(receipt.split).for_each(|(all, more)| *all += more);
            }
        }
        Ok(())
    }

    /// The texts that the record commits to: the hashes of the files, and their location.
    pub(crate) fn texts(&self) -> [Vec<u8>; 2] {
        let hashes = ContentHashes::new(self.receipts.iter().map(|receipt| receipt.file.physical));
        [hashes.encode(), self.location.clone().into_bytes()]
    }

    /// What is recorded, given the commitments to [`Self::texts`].
    pub(crate) fn recorded(&self, [hashes, location]: [Hash; 2]) -> record::Parts {
        let files =
            self.receipts.iter().map(|one| record::File { bytes: one.file.bytes, rows: one.file.rows });
        record::Parts { location: Commitment(location), hashes: Commitment(hashes), files: files.collect() }
    }
}

/// Every reader of the project sees the location, so it must not have a password or a signed query.
fn check_location(location: &str) -> Result<()> {
    let invalid = |why: &str| Err(Error::Invalid(format!("the location of the parts {why}")));
    if location.is_empty()
        || location.len() > limits::PARTS_LOCATION_BYTES
        || location.contains(char::is_control)
    {
        return invalid(&format!("must be one line of 1 to {} bytes", limits::PARTS_LOCATION_BYTES));
    }
    let Some((_, rest)) = location.split_once("://") else { return Ok(()) };
    // A password can have a slash.
    let user = rest.rsplit_once('@').and_then(|(user, _)| user.split('/').next());
    match user.is_some_and(|user| user.contains(':')) || rest.contains('?') {
        true => {
            invalid("is recorded, so it must have no password and no query; pass these in the environment")
        }
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_has_no_secret() {
        for good in
            ["sets/why?", "s3://company/sets/a:b@c", "abfss://sets@company.dfs.core.windows.net/fraud"]
        {
            assert!(check_location(good).is_ok(), "{good}");
        }
        for bad in ["", "two\nlines", "s3://key:sec/ret@company/sets", "https://company/sets?sig=secret"] {
            assert!(check_location(bad).is_err(), "{bad}");
        }
    }
}
