//! A head of the ledger that was written down earlier, checked against the current ledger.
//!
//! Auditors who keep a head outside the store can tell later that nothing before it was changed, and that the store is not
//! an older copy of itself: the ledger is a Merkle log, and a consistency proof (RFC 9162, 2.1.4) shows that it began with that head.

use lineate_ledger::merkle::TreeHash;
use lineate_proto::v1::{
    Checkpoint, VerifyReport,
    verify_report::{Check, Finding},
};

use crate::{App, Error, Result};

/// A size of the ledger, and its root then.
#[derive(Debug, Clone, Copy)]
pub(super) struct Head {
    size: u64,
    root: TreeHash,
}

impl Head {
    /// Reads a head. That of the empty ledger may come without its root.
    ///
    /// # Errors
    /// The root is not 32 bytes long.
    pub(super) fn read(Checkpoint { size, root }: &Checkpoint) -> Result<Self> {
        let root = match root.as_ref() {
            [] if *size == 0 => TreeHash::empty(),
            bytes => TreeHash::from_bytes(bytes.try_into().map_err(|_| {
                Error::Invalid(format!("the root of a head must have 32 bytes, not {}", bytes.len()))
            })?),
        };
        Ok(Self { size: *size, root })
    }

    /// Adds to a report whether the ledger that it was computed at began with this head.
    pub(super) fn prove(self, app: &App, report: &mut VerifyReport) {
        let found = self.contradicted(app, report.checkpoint.as_ref());
        let name = "entries proved to be those of the earlier head".to_owned();
        report.checks.push(Check { name, count: if found.is_none() { self.size } else { 0 }, bytes: 0 });
        report.findings.extend(found);
        report.verified = report.findings.is_empty();
    }

    fn contradicted(self, app: &App, now: Option<&Checkpoint>) -> Option<Finding> {
        let finding = |problem: String, found: Option<Self>| Finding {
            kind: "corrupt".to_owned(),
            subject: "earlier head of the ledger".to_owned(),
            problem,
            expected: Some(self.to_string()),
            found: found.map(|found| found.to_string()),
            ..Finding::default()
        };
        let now = match now.map(Self::read) {
            Some(Ok(now)) => now,
            _ => return Some(finding("there is no ledger to compare it with".to_owned(), None)),
        };
        if self.size > now.size {
            let problem = format!(
                "the ledger has {} entries, and had {} when this head was written down: this is an older copy of the store, or \
                 entries were lost",
                now.size, self.size
            );
            return Some(finding(problem, Some(now)));
        }
        let meta = app.node().meta().read();
        let tree = meta.ledger().tree();
        let proved = tree.prove_consistency(self.size, now.size);
        let proved = proved.and_then(|proof| proof.verify(self.root, now.root));
        let error = proved.err()?;
        let then = tree.root_at(self.size).ok().map(|root| Self { size: self.size, root });
        let problem = format!(
            "the first {} entries are not those of this head: the ledger was changed, or belongs to another store ({error})",
            self.size
        );
        Some(finding(problem, then))
    }
}

/// `SIZE:ROOT`, the root in hexadecimal.
impl std::fmt::Display for Head {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.size, self.root)
    }
}
