//! The keys that must have signed backups.

use clap::Args;
use lineate_backup::{Manifest, Trust};
use lineate_evidence::note::Verifier;

// The option `--verifier`. Without it, a manifest needs no signature, but one that it has must be right.
#[derive(Debug, Clone, Args)]
pub(crate) struct Verifiers {
    /// Trust only backups that this key signed, as `lineate backup` prints it; can be repeated
    #[arg(long = "verifier", value_name = "KEY")]
    keys: Vec<Verifier>,
}

impl Verifiers {
    /// Trusts the key that a server names, or any backup if that is empty.
    pub(super) fn of_server(verifier: &str) -> Result<Self, lineate_evidence::Error> {
        let keys = if verifier.is_empty() { Vec::new() } else { vec![verifier.parse::<Verifier>()?] };
        Ok(Self { keys })
    }

    /// What was not checked. `is_signed` says whether any of the backups has a signature.
    pub(crate) fn caveat(&self, is_signed: bool) -> Option<&'static str> {
        let caveat = if is_signed {
            "any key was accepted; to find a backup that was rewritten as a whole, name yours with --verifier"
        } else {
            "there is no signature, so a backup that was rewritten as a whole would not be found"
        };
        self.keys.is_empty().then_some(caveat)
    }
}

impl Trust for Verifiers {
    fn objection(&self, manifest: &Manifest) -> Option<String> {
        let Some(signature) = &manifest.signature else {
            return (!self.keys.is_empty()).then(|| "it is not signed".to_owned());
        };
        let verifier = match signature.verifier.parse::<Verifier>() {
            Ok(verifier) => verifier,
            Err(error) => return Some(error.to_string()),
        };
        if !verifier.has_signed_backup(&manifest.signed_hash(), &signature.bytes) {
            return Some("its signature is wrong".to_owned());
        }
        let is_trusted = self.keys.is_empty() || self.keys.contains(&verifier);
        (!is_trusted).then(|| format!("it is signed with another key, {verifier}"))
    }
}
