//! Records training sets, models, runs, links, approvals and keys, and finds them. A retried request of a session takes effect only
//! once and gets the same answer.

use lineate_replica::ErasedKeys;
use lineate_state::{
    command::{Command, Reply, SigningKeyDraft},
    meta::DatasetState,
};
use lineate_storage::blob::Lease;
use lineate_types::{Hash, Name, NodeRef, Principal, Requester, RunRef, TimestampUs, VersionedName};

use crate::{
    Result,
    api::{
        ForeignName, ImportRequest, LinkRequest, ModelRequest, Promoted, PromotionRequest, RunEventRequest,
        RunRequest, TriedGate, Versioned,
    },
    meta::{self, Approved, UnsealedRuns},
    node::{Inner, Node},
};

/// Records training sets, models, runs, links, approvals and keys, and finds them. Returned by [`Node::records`].
#[derive(Clone, Copy)]
pub struct RecordsHandle<'a> {
    pub(in crate::node) node: &'a Node,
}

impl RecordsHandle<'_> {
    /// Returns the given version of a training set, or its newest one.
    ///
    /// # Errors
    /// Returns an error if it does not exist. The message suggests the nearest name.
    pub fn dataset(self, project: &Name, wanted: &VersionedName) -> Result<DatasetState> {
        meta::dataset(&self.node.inner.replica, project, wanted)
    }

    /// Returns a key for one purpose that only the nodes of this store know. Blocks.
    pub fn derived_key(self, purpose: &'static str) -> Result<Hash> {
        self.node.inner.replica.derived_key(purpose)
    }

    /// Stores `texts` as erasable texts, then proposes the command that `command` builds from their commitments. The command creates a
    /// version and references `blobs`. If it is rejected or was already applied, these blobs become garbage. If its
    /// outcome is unknown, they remain until the store is reopened; in a cluster, until it is known. `erased` is what
    /// [`ErasuresHandle::erased_keys`](crate::ErasuresHandle::erased_keys) returned before the blobs were written.
    ///
    /// # Errors
    /// Returns an error if the command is rejected, or if its outcome is unknown. `Refusal::RowsErased` means that the
    /// blobs may have rows that were erased since.
    pub async fn make_version(
        self,
        requester: &Requester,
        texts: &[&[u8]],
        command: impl FnOnce(&[Hash]) -> Command,
        blobs: &Lease,
        erased: &ErasedKeys,
    ) -> Result<Versioned> {
        let replica = &self.node.inner.replica;
        replica.commands.copy_files(blobs, &[]).await?;
        let texts = replica.commands.store_texts(&requester.principal, texts).await?.with(blobs);
        let texts = texts.knowing(erased.erasures().changes());
        let command = command(texts.commitments());
        let made = replica.commands.propose_with_texts(texts, requester.position, command).await?;
        meta::versioned(replica, &made)
    }

    /// Returns the version that a retried request created the first time, or `None` if the request is new.
    ///
    /// # Errors
    /// Returns the original error if the request was rejected, or an error if it is not the next one of its session.
    pub async fn version_if_repeated(self, requester: &Requester) -> Result<Option<Versioned>> {
        let replica = &self.node.inner.replica;
        let earlier =
            replica.answer_if_repeated(requester, |reply| matches!(reply, Reply::Versioned { .. })).await?;
        earlier.map(|answered| meta::versioned(replica, &answered)).transpose()
    }

    /// Returns the loads and seals, or collections of them, with the rows that a view or service had up to a commit time, for the inputs
    /// of a run. Seals streamed rows first. If pushed rows among them were withdrawn since, also returns the records of these withdrawals.
    ///
    /// # Errors
    /// The node is not a view or service that exists, the time is in the future, or a run cannot be sealed.
    pub async fn of_rows(
        self,
        principal: &Principal,
        read: &NodeRef,
        up_to: TimestampUs,
    ) -> Result<Vec<Hash>> {
        let replica = &self.node.inner.replica;
        let views = meta::histories_of(replica, read)?;
        self.node.reads().snapshot(Some(up_to), &views.keys().copied().collect::<Vec<_>>()).await?;
        let mut records = Vec::new();
        for (history, view) in views {
            records.extend(meta::records_of_rows(replica, principal, view, up_to).await?);
            records.extend(meta::withdrawals_since(replica, history, up_to));
        }
        Ok(records)
    }

    /// The parameters that say which inputs of a query had no rows up to a commit time; none for another job. Call [`Self::of_rows`]
    /// first, because pushed rows have no record until it seals them.
    ///
    /// # Errors
    /// The node is not a view or service that exists.
    pub fn empty_inputs(
        self,
        job: &Name,
        read: &NodeRef,
        up_to: TimestampUs,
    ) -> Result<Vec<(String, String)>> {
        let (replica, mut parameters) = (&self.node.inner.replica, Vec::new());
        if job.as_str() != meta::QUERY_JOB {
            return Ok(parameters);
        }
        for (history, view) in meta::histories_of(replica, read)? {
            if replica.meta().records_of_read_rows(view, up_to)?.is_some_and(|rows| rows.is_empty()) {
                parameters.push((meta::empty_parameter(history), read.to_string()));
            }
        }
        Ok(parameters)
    }

    /// Registers a model, its training run and its metrics.
    ///
    /// # Errors
    /// Returns an error if a training set does not exist or a metric is not a number. Then nothing is registered.
    pub async fn register_model(
        self,
        requester: impl Into<Requester>,
        request: ModelRequest,
    ) -> Result<Versioned> {
        let requester = requester.into();
        let register = |node: Node| async move {
            let Inner { replica, uploads, .. } = node.inner.as_ref();
            meta::register_model(replica, uploads, &requester, request).await
        };
        self.node.change(register).await
    }

    /// Points an alias at a model version.
    ///
    /// # Errors
    /// Returns an error if the model or version does not exist.
    pub async fn promote(
        self,
        requester: impl Into<Requester>,
        request: PromotionRequest,
    ) -> Result<Promoted> {
        self.promote_after(requester, request, None).await
    }

    /// Like [`Self::promote`], for an alias that may have a gate. Records the report of the gate.
    ///
    /// # Errors
    /// Those of [`Self::promote`]; or the alias has a gate that was not tried, or has changed since.
    pub async fn promote_after(
        self,
        requester: impl Into<Requester>,
        request: PromotionRequest,
        tried: Option<TriedGate>,
    ) -> Result<Promoted> {
        let requester = requester.into();
        self.node
            .change(
                |node| async move { meta::promote(&node.inner.replica, &requester, request, tried).await },
            )
            .await
    }

    /// Stores `texts` as erasable texts, and proposes the command about checks or evaluations that `command` builds from their commitments.
    ///
    /// # Errors
    /// The command is rejected, or its outcome is unknown.
    pub async fn of_watch(
        self,
        requester: &Requester,
        texts: &[&[u8]],
        command: impl FnOnce(&[Hash]) -> Command,
    ) -> Result<Reply> {
        let replica = &self.node.inner.replica;
        let texts = replica.commands.store_texts(&requester.principal, texts).await?;
        let command = command(texts.commitments());
        Ok(replica.commands.propose_with_texts(texts, requester.position, command).await?.reply)
    }

    /// Records the salted hash of the explanation of a prediction of a model version. Returns the id of the record.
    ///
    /// # Errors
    /// The command is rejected, or its outcome is unknown.
    pub async fn record_explanation(self, principal: &Principal, model: Hash, hash: Hash) -> Result<Hash> {
        let command = move |hash: Hash| Command::RecordExplanation { model, hash };
        self.record_text(principal, hash.to_string(), command).await
    }

    /// Records a text that names the replacements of a load. Returns the id of the record.
    ///
    /// # Errors
    /// The command is rejected, or its outcome is unknown.
    pub async fn record_replacement(self, principal: &Principal, load: Hash, text: String) -> Result<Hash> {
        let command = move |note: Hash| Command::RecordReplacement { load, note };
        self.record_text(principal, text, command).await
    }

    /// `command` gets the commitment to the text.
    async fn record_text(
        self,
        principal: &Principal,
        text: String,
        command: impl FnOnce(Hash) -> Command + Send + 'static,
    ) -> Result<Hash> {
        let principal = principal.clone();
        let record = move |node: Node| async move {
            let replica = &node.inner.replica;
            let texts = replica.commands.store_texts(&principal, &[text.as_bytes()]).await?;
            let [hash] = *texts.commitments() else {
                return Err(crate::Error::Internal("a text has no commitment".into()));
            };
            let command = command(hash);
            match replica.commands.propose_with_texts(texts, None, command).await?.reply {
                Reply::Recorded { record } => Ok(record),
                other => Err(crate::Error::Internal(format!("unexpected reply {other:?}"))),
            }
        };
        self.node.change(record).await
    }

    /// Whether a request is a retry of one that has changed definitions.
    ///
    /// # Errors
    /// Those of [`Self::version_if_repeated`].
    pub async fn is_repeated_change(self, requester: &Requester) -> Result<bool> {
        Ok(self
            .node
            .inner
            .replica
            .answer_if_repeated(requester, |reply| *reply == Reply::Done)
            .await?
            .is_some())
    }

    /// Records that a principal approves a node of the lineage graph, with a note.
    ///
    /// # Errors
    /// Returns an error if the node does not exist or is an agent.
    pub async fn approve(
        self,
        requester: impl Into<Requester>,
        wanted: &NodeRef,
        note: &str,
    ) -> Result<Approved> {
        let (requester, wanted, note) = (requester.into(), wanted.clone(), note.to_owned());
        self.node
            .change(|node| async move {
                meta::approve(&node.inner.replica, &requester, &wanted, &note, None).await
            })
            .await
    }

    /// Records that a principal approves a model version for an alias. `groups` are the agents of its groups.
    ///
    /// # Errors
    /// The version does not exist.
    pub async fn approve_for(
        self,
        requester: Requester,
        model: Hash,
        alias: Name,
        note: &str,
        groups: std::collections::BTreeSet<Hash>,
    ) -> Result<Approved> {
        let (wanted, note) = (NodeRef::Id(model), note.to_owned());
        let approve = |node: Node| async move {
            meta::approve(&node.inner.replica, &requester, &wanted, &note, Some((alias, groups))).await
        };
        self.node.change(approve).await
    }

    /// Records a run of a job and returns the id of the record.
    ///
    /// # Errors
    /// A node in the request does not exist, or another run has the same UUID.
    pub async fn start_run(self, requester: impl Into<Requester>, request: RunRequest) -> Result<Hash> {
        let requester = requester.into();
        self.node
            .change(|node| async move { meta::start_run(&node.inner.replica, &requester, request).await })
            .await
    }

    /// Records an event of a run and returns the id of the record. If the event only repeats the current state, returns the last record
    /// of the run.
    ///
    /// # Errors
    /// A node in the request does not exist, or a metric is not a number.
    pub async fn record_run_event(
        self,
        requester: impl Into<Requester>,
        request: RunEventRequest,
    ) -> Result<Hash> {
        let requester = requester.into();
        let record = |node: Node| async move {
            meta::record_run_event(&node.inner.replica, &requester, request).await
        };
        self.node.change(record).await
    }

    /// Records a relation between two nodes that became known after both were recorded. Returns the id of the record.
    ///
    /// # Errors
    /// One of the nodes does not exist, or links cannot have this relation.
    pub async fn link(self, requester: impl Into<Requester>, request: LinkRequest) -> Result<Hash> {
        let requester = requester.into();
        self.node
            .change(|node| async move { meta::link(&node.inner.replica, &requester, request).await })
            .await
    }

    /// Records something of another system, unless that was done before under the same name. Returns the id of its record.
    ///
    /// # Errors
    /// A node in the request does not exist, or the request is invalid.
    pub async fn import(self, requester: impl Into<Requester>, request: ImportRequest) -> Result<Hash> {
        let requester = requester.into();
        self.node
            .change(|node| async move { meta::import(&node.inner.replica, &requester, request).await })
            .await
    }

    /// Returns the records that were imported under a name, oldest first.
    ///
    /// # Errors
    /// This node does not lead.
    pub async fn imported(self, name: &ForeignName) -> Result<Vec<Hash>> {
        meta::imported(&self.node.inner.replica, name).await
    }

    /// Like [`Self::imported`], from a number on, each with its number. Numbers rise, and stay the same unless a text of their record is
    /// erased.
    ///
    /// # Errors
    /// This node does not lead.
    pub async fn imported_from(self, name: &ForeignName, first: u32) -> Result<Vec<(u32, Hash)>> {
        meta::imported_from(&self.node.inner.replica, name, first).await
    }

    /// Records the key that signs checkpoints of the ledger from now on. Returns the id of the record.
    ///
    /// # Errors
    /// Another key was chosen since the draft was made.
    pub async fn use_signing_key(
        self,
        requester: impl Into<Requester>,
        key: SigningKeyDraft,
    ) -> Result<Hash> {
        let requester = requester.into();
        self.node
            .change(|node| async move { meta::use_signing_key(&node.inner.replica, &requester, key).await })
            .await
    }

    /// Returns the id of a run's record.
    ///
    /// # Errors
    /// The run does not exist.
    pub fn run(self, wanted: &RunRef) -> Result<Hash> {
        self.node.inner.replica.run(wanted)
    }

    /// The titles of the training sets and models among a record and all that was made from it, oldest first.
    pub fn made_with(self, record: Hash) -> Vec<String> {
        meta::made_with(&self.node.inner.replica, vec![record])
    }

    /// Returns the runs that may not be recorded yet. Call this *before* reading the ledger. A run that is sealed in
    /// between is then found in both, and none is missed.
    pub fn unsealed_runs(self) -> UnsealedRuns {
        UnsealedRuns::of(&self.node.inner.replica)
    }
}
