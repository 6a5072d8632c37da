//! The lineage graph.

use lineate_proto::v1::{
    Admission, AdmitRequest, Approval, ApproveForRequest, ApproveRequest, CheckRowHashesRequest, Checkpoint,
    DiffReply, DiffRequest, EraseRequest, EraseRowsRequest, Erasure, HashedRows, Link, LinkRequest,
    NodeDetail, Progress, RecallReply, RecallRequest, RecordRowHashesRequest, Removal, RemoveRequest,
    RetireRequest, Retirement, RowErasure, ScheduleErasureRequest, ScheduledErasure, ShowNodeRequest,
    SweepRequest, TraceReply, TraceRequest, VerifyReport, VerifyRequest,
};

use crate::{
    Client, Result,
    change::Change,
    connect::service,
    work::{follow, follow_again},
};

impl Client {
    /// Walks the graph. An incomplete answer contains a cursor.
    ///
    /// # Errors
    /// The node is unknown, or the server is unavailable.
    pub async fn trace(&self, mut request: TraceRequest) -> Result<TraceReply> {
        request.node = self.node(&request.node);
        self.retry()
            .read(|attempt| {
                let (mut lineage, request) =
                    (service!(attempt, lineage_client::LineageClient), request.clone());
                async move { lineage.trace(request).await }
            })
            .await
    }

    /// Shows the record of one node.
    ///
    /// # Errors
    /// The node is unknown, or the server is unavailable.
    pub async fn show_node(&self, node: &str) -> Result<NodeDetail> {
        self.retry()
            .read(|attempt| {
                let mut lineage = service!(attempt, lineage_client::LineageClient);
                let request = ShowNodeRequest { node: self.node(node) };
                async move { lineage.show(request).await }
            })
            .await
    }

    /// Checks the hashes and proofs of a node and everything it was made from, or of the whole store. If `head` is an
    /// earlier head of the ledger, it also checks that the current ledger extends it.
    ///
    /// # Errors
    /// The node is unknown, or the server is unavailable. Problems found are not errors; they are in the report.
    pub async fn verify(
        &self,
        node: Option<&str>,
        head: Option<Checkpoint>,
        on_progress: impl FnMut(Progress),
    ) -> Result<VerifyReport> {
        let request = VerifyRequest { node: self.node(node.unwrap_or_default()), head };
        let verify = || {
            let (mut lineage, request) = (service!(self, lineage_client::LineageClient), request.clone());
            async move { lineage.verify(request).await }
        };
        follow_again(&self.retry(), verify, on_progress).await
    }

    /// Erases texts of a node, or returns which ones would be erased.
    ///
    /// # Errors
    /// The node is unknown or has no such text, or the server is unavailable.
    pub async fn erase(&self, mut request: EraseRequest) -> Result<Erasure> {
        request.node = self.node(&request.node);
        // Erasing the caller's own name ends their sessions, so a retry could not use one.
        let change = Change::new(self, "erase", &request)?.idempotent().planned(request.plan);
        change
            .send(|attempt, position| {
                let mut lineage = service!(attempt, lineage_client::LineageClient);
                let request = EraseRequest { position, ..request.clone() };
                async move { lineage.erase(request).await }
            })
            .await
    }

    /// Erases the rows of some entities, or counts them. If this is interrupted, the store completes it.
    ///
    /// # Errors
    /// An entity is unknown, or the server is unavailable.
    pub async fn erase_rows(
        &self,
        request: EraseRowsRequest,
        on_progress: impl FnMut(Progress),
    ) -> Result<RowErasure> {
        self.send_erasure(request, false, on_progress).await
    }

    /// Like [`Self::erase_rows`], and no row with one of the keys is stored until [`Self::admit`] names the key.
    ///
    /// # Errors
    /// An entity is unknown, not all nodes are upgraded, or the server is unavailable.
    pub async fn erase_rows_for_good(
        &self,
        request: EraseRowsRequest,
        on_progress: impl FnMut(Progress),
    ) -> Result<RowErasure> {
        self.send_erasure(request, true, on_progress).await
    }

    async fn send_erasure(
        &self,
        mut request: EraseRowsRequest,
        is_for_good: bool,
        mut on_progress: impl FnMut(Progress),
    ) -> Result<RowErasure> {
        for entity in &mut request.entities {
            entity.entity = self.reference(&entity.entity);
        }
        // A second erasure finds nothing, but a retry in the session also returns what the first one erased.
        let change =
            Change::new(self, if is_for_good { "erase rows for good" } else { "erase rows" }, &request)?;
        let mut change = change.idempotent().planned(request.plan).streamed();
        loop {
            request.position = change.position().await?;
            let outcome = if is_for_good {
                let mut exclusions = service!(self, exclusions_client::ExclusionsClient);
                follow(exclusions.erase(request.clone()), &mut on_progress).await
            } else {
                let mut lineage = service!(self, lineage_client::LineageClient);
                follow(lineage.erase_rows(request.clone()), &mut on_progress).await
            };
            match outcome {
                Ok(erased) => return Ok(erased),
                Err(error) => change.again(error, &mut []).await?,
            }
        }
    }

    /// Records that the rows of some entities must be erased before a deadline. They are served until then. If the reply has
    /// `needs_sweep`, this call has also waited for the sweep.
    ///
    /// # Errors
    /// An entity is unknown, not all nodes are upgraded, or the server is unavailable.
    pub async fn schedule_erasure(
        &self,
        request: ScheduleErasureRequest,
        on_progress: impl FnMut(Progress),
    ) -> Result<ScheduledErasure> {
        self.send_erasure_request(request, false, on_progress).await
    }

    /// Like [`Self::schedule_erasure`], and the keys are kept out from their sweep until [`Self::admit`] names them.
    ///
    /// # Errors
    /// Those of [`Self::schedule_erasure`].
    pub async fn schedule_erasure_for_good(
        &self,
        request: ScheduleErasureRequest,
        on_progress: impl FnMut(Progress),
    ) -> Result<ScheduledErasure> {
        self.send_erasure_request(request, true, on_progress).await
    }

    async fn send_erasure_request(
        &self,
        mut request: ScheduleErasureRequest,
        is_for_good: bool,
        on_progress: impl FnMut(Progress),
    ) -> Result<ScheduledErasure> {
        for entity in &mut request.entities {
            entity.entity = self.reference(&entity.entity);
        }
        let what = if is_for_good { "schedule an erasure for good" } else { "schedule an erasure" };
        let mut scheduled: ScheduledErasure = Change::new(self, what, &request)?
            .idempotent()
            .send(|attempt, position| {
                let request = ScheduleErasureRequest { position, ..request.clone() };
                async move {
                    if is_for_good {
                        service!(attempt, exclusions_client::ExclusionsClient).schedule(request).await
                    } else {
                        service!(attempt, erasures_client::ErasuresClient).schedule(request).await
                    }
                }
            })
            .await?;
        if scheduled.needs_sweep {
            let swept = self.sweep(SweepRequest { entities: request.entities }, on_progress).await?;
            scheduled.left = swept.left;
            scheduled.actions = swept.actions;
            scheduled.models = swept.models;
            scheduled.incomplete = swept.incomplete;
            scheduled.checkpoint = swept.checkpoint;
        }
        Ok(scheduled)
    }

    /// Erases the keys of all waiting requests now, and waits for that. The report has only `left` and `checkpoint`.
    ///
    /// # Errors
    /// The server is unavailable.
    pub async fn sweep_erasures(&self, on_progress: impl FnMut(Progress)) -> Result<RowErasure> {
        self.sweep(SweepRequest::default(), on_progress).await
    }

    async fn sweep(&self, request: SweepRequest, on_progress: impl FnMut(Progress)) -> Result<RowErasure> {
        let sweep = || {
            let mut erasures = service!(self, erasures_client::ErasuresClient);
            let request = request.clone();
            async move { erasures.sweep(request).await }
        };
        follow_again(&self.retry(), sweep, on_progress).await
    }

    /// Lets new rows of keys in again that were erased for good. Earlier rows stay out, as after an ordinary erasure at this time.
    ///
    /// # Errors
    /// An entity is unknown, a key is not kept out, or the server is unavailable.
    pub async fn admit(&self, mut request: AdmitRequest) -> Result<Admission> {
        for entity in &mut request.entities {
            entity.entity = self.reference(&entity.entity);
        }
        Change::new(self, "admit keys", &request)?
            .send(|attempt, position| {
                let mut exclusions = service!(attempt, exclusions_client::ExclusionsClient);
                let request = AdmitRequest { position, ..request.clone() };
                async move { exclusions.admit(request).await }
            })
            .await
    }

    /// Compares the rows that a training set has read with their hashes, as far as they have one.
    ///
    /// # Errors
    /// The training set is unknown, or the server is unavailable.
    pub async fn check_row_hashes(
        &self,
        dataset: &str,
        on_progress: impl FnMut(Progress),
    ) -> Result<HashedRows> {
        let check = || {
            let request = CheckRowHashesRequest { dataset: self.reference(dataset) };
            let mut hashes = service!(self, row_hashes_client::RowHashesClient);
            async move { hashes.check(request).await }
        };
        follow_again(&self.retry(), check, on_progress).await
    }

    /// Records hashes of the rows that erasures have left of a view without one, so that its training sets can be certified.
    ///
    /// # Errors
    /// The view is unknown, or the server is unavailable.
    pub async fn rehash(&self, view: &str, on_progress: impl FnMut(Progress)) -> Result<HashedRows> {
        let record = || {
            let request = RecordRowHashesRequest { view: self.reference(view) };
            let mut hashes = service!(self, row_hashes_client::RowHashesClient);
            async move { hashes.record(request).await }
        };
        follow_again(&self.retry(), record, on_progress).await
    }

    /// Removes versions of a training set, model, service or view, or an empty project, or returns which ones would be removed.
    ///
    /// # Errors
    /// The node is unknown or in use, or the server is unavailable.
    pub async fn remove(&self, mut request: RemoveRequest) -> Result<Removal> {
        request.node = self.removable(&request.node);
        let change = Change::new(self, "remove", &request)?.planned(request.plan);
        change
            .send(|attempt, position| {
                let mut lineage = service!(attempt, lineage_client::LineageClient);
                let request = RemoveRequest { position, ..request.clone() };
                async move { lineage.remove(request).await }
            })
            .await
    }

    /// Like [`Self::remove`], but reports progress, and can take any time.
    ///
    /// # Errors
    /// Those of [`Self::remove`], or the server has too many heavy requests.
    pub async fn remove_with_progress(
        &self,
        mut request: RemoveRequest,
        mut on_progress: impl FnMut(Progress),
    ) -> Result<Removal> {
        request.node = self.removable(&request.node);
        let mut change = Change::new(self, "remove", &request)?.planned(request.plan).streamed();
        loop {
            request.position = change.position().await?;
            let mut lineage = service!(self, lineage_client::LineageClient);
            match follow(lineage.remove_with_progress(request.clone()), &mut on_progress).await {
                Ok(removal) => return Ok(removal),
                Err(error) => change.again(error, &mut []).await?,
            }
        }
    }

    /// Retires service versions, or returns which ones would be retired. Fills in the position of the request.
    ///
    /// # Errors
    /// There is no such live service, a model with an alias needs it, or the server is unavailable.
    pub async fn retire(&self, mut request: RetireRequest) -> Result<Retirement> {
        request.node = self.node(&request.node);
        let change = Change::new(self, "retire", &request)?.planned(request.plan);
        change
            .send(|attempt, position| {
                let mut lineage = service!(attempt, lineage_client::LineageClient);
                let request = RetireRequest { position, ..request.clone() };
                async move { lineage.retire(request).await }
            })
            .await
    }

    /// Adds the project of this client to what is to be removed, unless that is a project.
    fn removable(&self, node: &str) -> String {
        if let Some(dataset) = node.strip_prefix("rows:") {
            return format!("rows:{}", self.node(dataset));
        }
        self.node(node)
    }

    /// Records the caller's approval of a node. The note may be empty.
    ///
    /// # Errors
    /// The node is unknown, or the server is unavailable.
    pub async fn approve(&self, node: &str, note: &str) -> Result<Approval> {
        let request = ApproveRequest { node: self.node(node), note: note.to_owned(), position: None };
        let change = Change::new(self, "approve", &request)?;
        change
            .send(|attempt, position| {
                let mut lineage = service!(attempt, lineage_client::LineageClient);
                let request = ApproveRequest { position, ..request.clone() };
                async move { lineage.approve(request).await }
            })
            .await
    }

    /// Records the caller's approval of a model version for an alias, whose gate may ask for it. The answer has a warning if it does not
    /// count for that gate.
    ///
    /// # Errors
    /// The node is no model version with its number, or the server is unavailable.
    pub async fn approve_for(&self, node: &str, alias: &str, note: &str) -> Result<Approval> {
        let (node, alias, note) = (self.node(node), alias.to_owned(), note.to_owned());
        let request = ApproveForRequest { node, alias, note, position: None };
        let change = Change::new(self, "approve for", &request)?;
        change
            .send(|attempt, position| {
                let mut approvals = service!(attempt, approvals_client::ApprovalsClient);
                let request = ApproveForRequest { position, ..request.clone() };
                async move { approvals.approve(request).await }
            })
            .await
    }

    /// Records a relation between two nodes that was learned after both were recorded. Fills in the position of the request.
    ///
    /// # Errors
    /// A node is unknown, links cannot have this relation, or the server is unavailable.
    pub async fn link(&self, mut request: LinkRequest) -> Result<Link> {
        (request.from, request.to) = (self.node(&request.from), self.node(&request.to));
        let change = Change::new(self, "link", &request)?;
        change
            .send(|attempt, position| {
                let mut lineage = service!(attempt, lineage_client::LineageClient);
                let request = LinkRequest { position, ..request.clone() };
                async move { lineage.link(request).await }
            })
            .await
    }

    /// Finds the training sets, columns and models that the rows of a load, or those of a view since a time, would change.
    ///
    /// # Errors
    /// The node is unknown or has no rows, or the server is unavailable.
    pub async fn recall(
        &self,
        node: &str,
        since_us: Option<i64>,
        on_progress: impl FnMut(Progress),
    ) -> Result<RecallReply> {
        let request = RecallRequest { node: self.node(node), since_us };
        let call = || {
            let (mut lineage, request) = (service!(self, lineage_client::LineageClient), request.clone());
            async move { lineage.recall_with_progress(request).await }
        };
        follow_again(&self.retry(), call, on_progress).await
    }

    /// Compares the ancestry of two nodes.
    ///
    /// # Errors
    /// A node is unknown, or the server is unavailable.
    pub async fn diff(
        &self,
        left: &str,
        right: &str,
        on_progress: impl FnMut(Progress),
    ) -> Result<DiffReply> {
        let call = || {
            let mut lineage = service!(self, lineage_client::LineageClient);
            let request = DiffRequest { left: self.node(left), right: self.node(right) };
            async move { lineage.diff_with_progress(request).await }
        };
        follow_again(&self.retry(), call, on_progress).await
    }
}
