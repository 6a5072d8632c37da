//! The ledger as a log that others can check.

use lineate_proto::v1::{
    CollectRequest, EvidencePart, ExtendRequest, ExtensionProof, InclusionProof, Progress, ProveRequest,
    ReplaceKeyReply, ReplaceKeyRequest, SignRequest, SignedHead,
};

use crate::{Client, Result, change::Change, connect::service, live::Live};

impl Client {
    /// Returns the current head of the ledger, signed if the store has a key.
    ///
    /// # Errors
    /// The head contradicts one that was signed before, or the server is unavailable.
    pub async fn signed_head(&self) -> Result<SignedHead> {
        self.retry()
            .read(|attempt| {
                let mut ledger = service!(attempt, ledger_client::LedgerClient);
                async move { ledger.sign(SignRequest {}).await }
            })
            .await
    }

    /// Proves that the record of a node is in the ledger.
    ///
    /// # Errors
    /// The node is unknown or has no record, or the server is unavailable.
    pub async fn prove(&self, node: &str) -> Result<InclusionProof> {
        self.retry()
            .read(|attempt| {
                let mut ledger = service!(attempt, ledger_client::LedgerClient);
                let request = ProveRequest { node: self.node(node) };
                async move { ledger.prove(request).await }
            })
            .await
    }

    /// Proves that the ledger still begins with the entries that it had at an earlier size.
    ///
    /// # Errors
    /// The ledger is shorter, or the server is unavailable.
    pub async fn prove_extension(&self, old_size: u64) -> Result<ExtensionProof> {
        self.retry()
            .read(|attempt| {
                let mut ledger = service!(attempt, ledger_client::LedgerClient);
                async move { ledger.extend(ExtendRequest { old_size }).await }
            })
            .await
    }

    /// Collects everything that is needed to check a node without the server. Returns the files of an archive with their names.
    ///
    /// # Errors
    /// The node is unknown or has no record, it was made from too much, or the server is unavailable.
    pub async fn evidence(
        &self,
        node: &str,
        without_texts: bool,
        on_progress: impl FnMut(Progress),
    ) -> Result<Vec<(String, Vec<u8>)>> {
        self.collect_with_retries(node, without_texts, false, on_progress).await
    }

    /// Like [`Self::evidence`], but a large lineage stops at collections, whose ids commit to their members.
    ///
    /// # Errors
    /// Those of [`Self::evidence`].
    pub async fn folded_evidence(
        &self,
        node: &str,
        without_texts: bool,
        on_progress: impl FnMut(Progress),
    ) -> Result<Vec<(String, Vec<u8>)>> {
        self.collect_with_retries(node, without_texts, true, on_progress).await
    }

    async fn collect_with_retries(
        &self,
        node: &str,
        without_texts: bool,
        fold: bool,
        mut on_progress: impl FnMut(Progress),
    ) -> Result<Vec<(String, Vec<u8>)>> {
        let retry = self.retry();
        let mut failures = retry.begin();
        loop {
            match self.collect(node, without_texts, fold, &mut on_progress).await {
                Ok(files) => return Ok(files),
                Err(error) => retry.pause_or_fail(&mut failures, error).await?,
            }
        }
    }

    async fn collect(
        &self,
        node: &str,
        without_texts: bool,
        fold: bool,
        on_progress: impl FnMut(Progress),
    ) -> Result<Vec<(String, Vec<u8>)>> {
        let request = CollectRequest { node: self.node(node), without_texts, with_progress: true, fold };
        let parts = Live::begin(service!(self, ledger_client::LedgerClient).collect(request)).await?;
        files_of(parts, on_progress).await
    }

    /// Makes the first key in the settings of the server the signing key. The old key signs the change, unless it is lost.
    ///
    /// # Errors
    /// The server does not have the keys, or is unavailable.
    pub async fn replace_key(&self, lost: bool) -> Result<ReplaceKeyReply> {
        let change = Change::new(self, "replace-key", &ReplaceKeyRequest { lost, position: None })?;
        change
            .send(|attempt, position| {
                let mut ledger = service!(attempt, ledger_client::LedgerClient);
                let request = ReplaceKeyRequest { lost, position };
                async move { ledger.replace_key(request).await }
            })
            .await
    }
}

/// Receives the files of an archive, with their names.
pub(crate) async fn files_of(
    mut parts: Live<EvidencePart>,
    mut on_progress: impl FnMut(Progress),
) -> Result<Vec<(String, Vec<u8>)>> {
    let mut files: Vec<(String, Vec<u8>)> = Vec::new();
    while let Some(EvidencePart { file, data, progress }) = parts.next().await? {
        if let Some(progress) = progress {
            on_progress(progress);
        }
        if !file.is_empty() {
            files.push((file, Vec::new()));
        }
        if let Some((_, content)) = files.last_mut() {
            content.extend_from_slice(&data);
        }
    }
    Ok(files)
}
