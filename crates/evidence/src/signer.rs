//! Signs the heads of a ledger.

use std::{
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use lineate_ledger::{
    merkle::{InclusionProof, TreeHash},
    record::SigningKey,
};
use lineate_types::Hash;

use crate::{Checkpoint, Error, LastSigned, Result, SigningKeys, note::Verifier, receipt::Draft};

/// How checkpoints are signed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SigningOptions {
    /// Files with Ed25519 keys in PEM, first the one to use. The others are needed until they are replaced. If there is none, nothing is
    /// signed.
    pub keys: Vec<PathBuf>,
    /// The command that signs for files that have only a public key.
    pub command: Option<String>,
    /// The directory that remembers the last signed checkpoint. `None` means that of the first key.
    pub last_signed: Option<PathBuf>,
}

/// A head of the ledger as it is given to others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedCheckpoint {
    /// What is signed.
    pub checkpoint: Checkpoint,
    /// The complete note. It has no signature if there is no key.
    pub note: String,
    /// The key that signed it.
    pub verifier: Option<Verifier>,
}

/// Signs the heads of the ledger of one store. Shared by all requests.
pub struct Signer {
    keys: SigningKeys,
    directory: PathBuf,
    /// The newest one. It is returned again until the ledger or its key changes.
    last: Mutex<Option<SignedCheckpoint>>,
}

impl Signer {
    /// Reads the keys.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn new(options: &SigningOptions) -> Result<Self> {
        let keys = SigningKeys::read(&options.keys, options.command.as_deref())?;
        let beside = || options.keys.first().and_then(|path| path.parent()).map(Path::to_owned);
        let directory = options.last_signed.clone().or_else(beside).unwrap_or_default();
        // The parent of a bare file name is empty.
        let directory = if directory.as_os_str().is_empty() { PathBuf::from(".") } else { directory };
        Ok(Self { keys, directory, last: Mutex::new(None) })
    }

    /// The public key that the operator wants to be used; `None` if nothing is to be signed.
    pub fn wanted_key(&self) -> Option<[u8; 32]> {
        self.keys.first()
    }

    /// Signs a head of the log of a store with the key that the ledger names. `log` is the UUID in its genesis record, and `root_at`
    /// returns the root of its first entries. If another request has signed a later head meanwhile, returns that one. May wait for a
    /// program, so not for async tasks.
    ///
    /// # Errors
    /// This process does not have the key, signing fails, or the head contradicts one that was signed before.
    pub fn sign(
        &self,
        log: [u8; 16],
        (size, root): (u64, TreeHash),
        key: [u8; 32],
        root_at: impl FnOnce(u64) -> Option<TreeHash>,
    ) -> Result<SignedCheckpoint> {
        let checkpoint = Checkpoint::new(log, size, root);
        let verifier = Verifier::of_log(log, key);
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let is_known = |last: &&SignedCheckpoint| {
            let is_same = last.checkpoint == checkpoint && last.verifier.as_ref() == Some(&verifier);
            is_same || last.checkpoint.size > size
        };
        if let Some(known) = last.as_ref().filter(is_known) {
            return Ok(known.clone());
        }
        let text = checkpoint.to_string();
        let note = LastSigned::new(&self.directory, log).sign(&checkpoint, root_at, || {
            let signature = self.keys.sign(&key, text.as_bytes())?.ok_or_else(|| missing(&verifier))?;
            Ok(verifier.note(&text, &signature))
        })?;
        let signed = SignedCheckpoint { checkpoint, note, verifier: Some(verifier) };
        *last = Some(signed.clone());
        Ok(signed)
    }

    /// Signs a COSE receipt for an entry that a signed checkpoint covers. `subject` says what the entry is about. Returns `None` if the
    /// checkpoint is not signed.
    ///
    /// # Errors
    /// This process does not have the key any more, or signing fails.
    pub fn receipt(
        &self,
        signed: &SignedCheckpoint,
        proof: &InclusionProof,
        subject: &str,
    ) -> Result<Option<Vec<u8>>> {
        let Some(verifier) = &signed.verifier else { return Ok(None) };
        let draft = Draft::new(verifier, subject);
        let signature = self.keys.sign(verifier.key(), &draft.message(&signed.checkpoint.root))?;
        let signature = signature.ok_or_else(|| missing(verifier))?;
        Ok(Some(draft.signed(proof, &signature)))
    }

    /// Signs the manifest of a backup. `manifest` is the hash of the signed lines.
    ///
    /// # Errors
    /// This process does not have the key, or signing fails.
    pub fn sign_backup(&self, verifier: &Verifier, manifest: &Hash) -> Result<[u8; 64]> {
        let signature = self.keys.sign(verifier.key(), &verifier.backup_message(manifest))?;
        signature.ok_or_else(|| missing(verifier))
    }

    /// Signs the handover from one key to its successor. `log` is the UUID in the genesis record.
    ///
    /// # Errors
    /// This process does not have the key, or signing fails.
    pub fn hand_over(&self, log: [u8; 16], from: [u8; 32], to: [u8; 32]) -> Result<[u8; 64]> {
        let signature = self.keys.sign(&from, &SigningKey::handover(&log, &to))?;
        signature.ok_or_else(|| missing(&Verifier::of_log(log, from)))
    }
}

fn missing(verifier: &Verifier) -> Error {
    Error::MissingKey { verifier: verifier.to_string() }
}

#[cfg(test)]
mod tests {
    use lineate_ledger::MerkleLog;

    use super::*;
    use crate::create_key;

    const LOG: [u8; 16] = [7; 16];

    #[test]
    fn a_head_is_signed_with_the_key_of_the_ledger_only() {
        let directory = tempfile::tempdir().expect("a directory");
        let paths = ["new.pem", "old.pem"].map(|name| directory.path().join(name));
        let [new, old] = paths.each_ref().map(|path| create_key(path).expect("makes a key"));
        let options = SigningOptions { keys: paths.to_vec(), ..SigningOptions::default() };
        let signer = Signer::new(&options).expect("reads the keys");
        assert_eq!(signer.wanted_key(), Some(new));
        let mut log = MerkleLog::new();
        for (entry, key) in [("a", old), ("b", old), ("c", new)] {
            log.append(entry.as_bytes());
            let head = (log.size(), log.root());
            let sign = || signer.sign(LOG, head, key, |size| log.root_at(size).ok()).expect("signs");
            let signed = sign();
            assert_eq!(sign(), signed);
            let verifier = signed.verifier.expect("is signed");
            assert_eq!(verifier.key(), &key);
            assert_eq!(verifier.open(&signed.note).expect("verifies"), signed.checkpoint.to_string());
        }
        let unknown = signer.sign(LOG, (log.size(), log.root()), [1; 32], |size| log.root_at(size).ok());
        assert!(matches!(unknown, Err(Error::MissingKey { .. })));
        let signature = signer.hand_over(LOG, old, new).expect("signs");
        assert!(crate::note::is_signed(&old, &SigningKey::handover(&LOG, &new), &signature));
    }

    #[test]
    fn a_signature_is_for_one_backup_of_one_log() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("key.pem");
        let key = create_key(&path).expect("makes a key");
        let options = SigningOptions { keys: vec![path], ..SigningOptions::default() };
        let signer = Signer::new(&options).expect("reads the key");
        let (verifier, manifest) = (Verifier::of_log(LOG, key), Hash::of(b"a manifest"));
        let signature = signer.sign_backup(&verifier, &manifest).expect("signs");
        assert!(verifier.has_signed_backup(&manifest, &signature));
        assert!(!verifier.has_signed_backup(&Hash::of(b"another manifest"), &signature));
        assert!(!Verifier::of_log([8; 16], key).has_signed_backup(&manifest, &signature));
        let unknown = signer.sign_backup(&Verifier::of_log(LOG, [1; 32]), &manifest);
        assert!(matches!(unknown, Err(Error::MissingKey { .. })));
    }

    /// Its own head is behind the last signed one then, which must not be taken for an older copy of the store.
    #[test]
    fn a_request_that_waited_for_a_later_head_gets_that_one() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("key.pem");
        let key = create_key(&path).expect("makes a key");
        let options = SigningOptions { keys: vec![path], ..SigningOptions::default() };
        let signer = Signer::new(&options).expect("reads the key");
        let mut log = MerkleLog::new();
        log.append(b"a");
        let earlier = (log.size(), log.root());
        log.append(b"b");
        let sign = |head| signer.sign(LOG, head, key, |size| log.root_at(size).ok()).expect("signs");
        let later = sign((log.size(), log.root()));
        assert_eq!(sign(earlier), later);
    }
}
