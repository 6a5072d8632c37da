//! The head of the ledger for external verifiers: signed, if the store has a key.
//!
//! Every node signs what it has applied. Committed entries are the same on all nodes, so their heads never contradict each other. A store
//! that is created with a key names it in its first record. Otherwise the first key is recorded when the first checkpoint is asked for, or in a
//! cluster when it has a leader. Replacing it takes a request.
//!
//! If only the leader signed, monitors would depend on one node, and gain nothing.

use lineate_evidence::{Checkpoint, SignedCheckpoint, note::Verifier};
use lineate_node::Error as NodeError;
use lineate_state::{Refusal, command::SigningKeyDraft};
use lineate_types::{Hash, Principal, Requester};

use crate::{App, Error, Result, blocking};

/// A key that signs from now on.
pub(crate) struct ChosenKey {
    pub(crate) verifier: Verifier,
    pub(crate) record: Hash,
}

impl App {
    /// The head of the ledger. On a follower, it covers what the follower has applied.
    ///
    /// # Errors
    /// It contradicts a head that was signed before, or it cannot be signed.
    pub(crate) async fn signed_checkpoint(&self) -> Result<SignedCheckpoint> {
        self.choose_first_key().await?;
        let app = self.clone();
        blocking(move || app.sign_head()).await
    }

    /// Whether the store has a key that signs.
    pub(crate) fn has_signing_key(&self) -> bool {
        self.node().meta().read().ledger().signing_key().is_some()
    }

    /// The key that signs backups: that of the ledger, or else the one that this server will record as the first.
    pub(crate) fn verifier_of_backups(&self) -> Option<Verifier> {
        let meta = self.node().meta().read();
        let recorded = meta.ledger().signing_key().map(|(_, key)| key);
        let key = recorded.or_else(|| self.signer().wanted_key())?;
        Some(Verifier::of_log(meta.ledger().log_id()?, key))
    }

    /// Records the key of this server if the store has none yet and this node leads.
    ///
    /// # Errors
    /// It cannot be recorded now.
    pub(crate) async fn choose_first_key(&self) -> Result<()> {
        let Some(key) = self.signer().wanted_key() else { return Ok(()) };
        if self.has_signing_key() || !self.node().health().log().leads {
            return Ok(());
        }
        let draft = SigningKeyDraft { key, previous: None, signature: None };
        match self.node().records().use_signing_key(&Principal("system".to_owned()), draft).await {
            // Another request was faster.
            Ok(_) | Err(NodeError::Refused(Refusal::SigningKeyChanged)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Signs the head of the ledger. May wait for the program that signs, so not for async tasks.
    fn sign_head(&self) -> Result<SignedCheckpoint> {
        let (log, size, root, key) = {
            let meta = self.node().meta().read();
            let ledger = meta.ledger();
            let log = ledger.log_id().ok_or(NodeError::NotReady)?;
            (log, ledger.size(), ledger.tree().root(), ledger.signing_key().map(|(_, key)| key))
        };
        match (key, self.signer().wanted_key()) {
            (Some(key), Some(_)) => {
                let root_at = |size| self.node().meta().read().ledger().tree().root_at(size).ok();
                Ok(self.signer().sign(log, (size, root), key, root_at)?)
            }
            _ => {
                let checkpoint = Checkpoint::new(log, size, root);
                Ok(SignedCheckpoint { note: checkpoint.unsigned(), checkpoint, verifier: None })
            }
        }
    }

    /// Makes the first key of this server the signing key. The old key signs the change, unless it is lost.
    ///
    /// # Errors
    /// This server has no key, or not the old one, or another key was chosen meanwhile.
    pub(crate) async fn replace_key(&self, requester: Requester, is_lost: bool) -> Result<ChosenKey> {
        let key = self.signer().wanted_key().ok_or_else(|| Error::Invalid(NO_KEY.to_owned()))?;
        let (log, current) = {
            let meta = self.node().meta().read();
            let ledger = meta.ledger();
            (ledger.log_id().ok_or(NodeError::NotReady)?, ledger.signing_key())
        };
        let signature = match current {
            Some((_, current)) if !is_lost && current != key => {
                let app = self.clone();
                Some(blocking(move || Ok(app.signer().hand_over(log, current, key)?)).await?)
            }
            _ => None,
        };
        let previous = current.map(|(record, _)| record);
        let draft = SigningKeyDraft { key, previous, signature: signature.map(Into::into) };
        let record = self.node().records().use_signing_key(requester, draft).await?;
        Ok(ChosenKey { verifier: Verifier::of_log(log, key), record })
    }
}

const NO_KEY: &str = "this server has no key to sign with; start it with --signing-key FILE";
