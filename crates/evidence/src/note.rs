//! Signed notes (c2sp.org/signed-note): lines of text, an empty line, and a line for each signature.

use std::{fmt, str::FromStr};

use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use base64::{Engine, engine::general_purpose::STANDARD};
use lineate_types::Hash;
use sha2::{Digest, Sha256};

use crate::{Error, Result};

/// The number of Ed25519 signatures with public keys of 32 bytes.
const ED25519_TYPE: u8 = 1;
/// What a line with a signature begins with: an em dash.
const SIGNATURE: &str = "\u{2014} ";
/// What a signature of a backup is made over begins with this. No note, receipt or handover of a key does.
const BACKUP: &[u8] = b"lineate 2026 backup v1\0";

/// A public key by which notes are verified. Its text is `NAME+ID+KEY`, the *vkey* of other tools.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verifier {
    name: String,
    key: [u8; 32],
}

impl Verifier {
    /// The verifier for a key with a name, which has no space and no `+`.
    pub fn new(name: impl Into<String>, key: [u8; 32]) -> Self {
        Self { name: name.into(), key }
    }

    /// The verifier for a key of the log of a store. `log` is the UUID in its genesis record.
    pub fn of_log(log: [u8; 16], key: [u8; 32]) -> Self {
        Self::new(crate::checkpoint::origin(log), key)
    }

    /// The name of the key, which is that of its log.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The Ed25519 key.
    pub fn key(&self) -> &[u8; 32] {
        &self.key
    }

    /// Returns the complete note for a text and a signature that was made elsewhere.
    pub fn note(&self, text: &str, signature: &[u8; 64]) -> String {
        let signature = STANDARD.encode([self.id().as_slice(), signature].concat());
        format!("{text}\n{SIGNATURE}{} {signature}\n", self.name)
    }

    /// Returns the text of a note that this key signed, with its last line end.
    ///
    /// # Errors
    /// The text is not a note, or this key did not sign it.
    pub fn open<'a>(&self, note: &'a str) -> Result<&'a str> {
        let (text, signatures) = split(note)?;
        let own = |line: &str| {
            let (name, signature) = line.strip_prefix(SIGNATURE)?.split_once(' ')?;
            let signature = STANDARD.decode(signature).ok()?;
            let signature = signature.strip_prefix(&self.id())?;
            (name == self.name).then(|| is_signed(&self.key, text.as_bytes(), signature))
        };
        match signatures.lines().find_map(own) {
            Some(true) => Ok(text),
            Some(false) => Err(Error::Malformed(format!("the signature of {} is wrong", self.name))),
            None => Err(Error::Malformed(format!("it is not signed with the key {self}"))),
        }
    }

    /// Whether this key signed the manifest of a backup of its log. `manifest` is the hash of the signed lines.
    pub fn has_signed_backup(&self, manifest: &Hash, signature: &[u8]) -> bool {
        is_signed(&self.key, &self.backup_message(manifest), signature)
    }

    /// The bytes that are signed for a backup (`docs/formats/backup.md`). They name the log, because stores can share a key.
    pub(crate) fn backup_message(&self, manifest: &Hash) -> Vec<u8> {
        [BACKUP, manifest.as_bytes().as_slice(), self.name.as_bytes()].concat()
    }

    /// Identifies the key among others of the same name.
    pub(crate) fn id(&self) -> [u8; 4] {
        let named = Sha256::new().chain_update(&self.name).chain_update([b'\n', ED25519_TYPE]);
        let hash: [u8; 32] = named.chain_update(self.key).finalize().into();
        let [first, second, third, fourth, ..] = hash;
        [first, second, third, fourth]
    }
}

/// Splits a note into its text and the lines with signatures. It can have none, if it was never signed.
///
/// # Errors
/// There is no empty line between them.
pub(crate) fn split(note: &str) -> Result<(&str, &str)> {
    let end = note.rfind("\n\n").ok_or_else(|| Error::Malformed("it is not a signed note".to_owned()))?;
    Ok(note.split_at(end + 1))
}

/// Whether an Ed25519 signature of these bytes is right.
pub(crate) fn is_signed(key: &[u8; 32], message: &[u8], signature: &[u8]) -> bool {
    UnparsedPublicKey::new(&ED25519, key).verify(message, signature).is_ok()
}

impl fmt::Display for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, second, third, fourth] = self.id();
        let key = STANDARD.encode([[ED25519_TYPE].as_slice(), &self.key].concat());
        write!(f, "{}+{first:02x}{second:02x}{third:02x}{fourth:02x}+{key}", self.name)
    }
}

impl FromStr for Verifier {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let read = || {
            let (name, rest) = text.split_once('+')?;
            let (_, key) = rest.split_once('+')?;
            let bytes = STANDARD.decode(key).ok()?;
            let (kind, key) = bytes.split_first()?;
            let verifier = Self::new(name, key.try_into().ok()?);
            // The text repeats the id, so that a wrong digit is noticed.
            (*kind == ED25519_TYPE && verifier.to_string() == text).then_some(verifier)
        };
        read().ok_or_else(|| Error::Malformed(format!("`{text}` is not a verifier key (NAME+ID+KEY)")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of c2sp.org/signed-note.
    const KEY: &str = "example.com/foo+530d903a+AekyeRrm56hApGFkyQR4ZCbV54Id2LKaANYcrnKv3U2k";
    const NOTE: &str = "This is an example message.\n\n\u{2014} example.com/foo Uw2QOkn8srV1yJGh2VYRlL1Tnagv1YEq6TfXppzi2ONncAlTgK7Ztg1ERYNZXsYjOBH3mFXmRKuwHjG1Yu72IneyaQM=\n";

    #[test]
    fn the_published_example_verifies_and_a_changed_one_does_not() {
        let verifier: Verifier = KEY.parse().expect("a key");
        assert_eq!(verifier.to_string(), KEY);
        assert_eq!(verifier.open(NOTE).expect("is signed"), "This is an example message.\n");
        let changed = [
            NOTE.replace("message", "massage"),
            NOTE.replace("Uw2QOkn", "Uw2QOko"),
            NOTE.replace("Uw2Q", "Uw2R"),
            NOTE.replace("\n\n", "\n"),
            NOTE.replace("foo ", "bar "),
        ];
        for note in changed {
            assert!(verifier.open(&note).is_err(), "{note}");
        }
        for text in ["", "a+b", &KEY.replace("530d", "530e"), &KEY.replace("+Aeky", "+Aeka")] {
            assert!(text.parse::<Verifier>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_note_is_made_of_a_text_and_a_signature() {
        let verifier: Verifier = KEY.parse().expect("a key");
        let (text, line) = split(NOTE).expect("a note");
        let signature = STANDARD.decode(line.trim().rsplit(' ').next().expect("a word")).expect("Base64");
        let signature = signature[4..].try_into().expect("64 bytes");
        assert_eq!(verifier.note(text, &signature), NOTE);
    }
}
