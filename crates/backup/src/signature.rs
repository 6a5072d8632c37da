//! Signatures of manifests. A manifest names all files of its backup by their hashes, so its signature covers them too.
//!
//! Deliberately absent: cryptography. The server signs, and the caller checks.

use crate::{Error, Found, Manifest};

/// The signature of a manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signature {
    /// The public key, as a verifier of signed notes. A forger can name another one, so it proves nothing by itself.
    pub verifier: String,
    /// The signature of [`Manifest::signed_hash`].
    pub bytes: Vec<u8>,
}

/// Decides which manifests are authentic. The key must come from outside the directory, because a forger can rewrite
/// the ledger in a backup, too. A head that was kept is no substitute: a restored ledger has another name and roots.
pub trait Trust: Send + Sync {
    /// Returns why a manifest is not trusted, or `None` if it is.
    fn objection(&self, manifest: &Manifest) -> Option<String>;
}

impl Found {
    /// The same backup, which counts as damaged if its manifest is not trusted.
    pub(crate) fn checked(self, trust: &dyn Trust) -> Self {
        let Self { name, manifest } = self;
        let manifest = manifest.and_then(|manifest| match trust.objection(&manifest) {
            None => Ok(manifest),
            Some(why) => Err(Error::Corrupt(format!("backup {name} cannot be trusted: {why}"))),
        });
        Self { name, manifest }
    }
}
