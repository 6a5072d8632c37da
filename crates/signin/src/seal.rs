//! Values that a browser carries from one node to another, and can neither read nor change.

use std::sync::Arc;

use aws_lc_rs::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    rand::{SecureRandom, SystemRandom},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Serialize, de::DeserializeOwned};

use crate::Refusal;

/// A key for one kind of value. A sealed value is a random nonce and its JSON in ChaCha20-Poly1305, in base64.
#[derive(Clone)]
pub(crate) struct Seal(Arc<LessSafeKey>);

impl Seal {
    /// Derives a key. All nodes with the same `material` get the same one.
    pub(crate) fn new(purpose: &'static str, material: &[u8]) -> Self {
        let key = UnboundKey::new(&CHACHA20_POLY1305, &blake3::derive_key(purpose, material));
        let key = key.expect("invariant: BLAKE3 derives 32 bytes, which is the length of this key");
        Self(Arc::new(LessSafeKey::new(key)))
    }

    /// Seals a value, which only opens with the same `context`.
    pub(crate) fn seal(&self, value: &impl Serialize, context: &str) -> Result<String, Refusal> {
        let nonce: [u8; NONCE_LEN] = random()?;
        let mut bytes =
            serde_json::to_vec(value).expect("invariant: sealed values have only texts and numbers");
        self.0
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(context), &mut bytes)
            .expect("invariant: sealing fails only for hundreds of gigabytes");
        Ok(URL_SAFE_NO_PAD.encode([nonce.as_slice(), bytes.as_slice()].concat()))
    }

    pub(crate) fn open<T: DeserializeOwned>(&self, sealed: &str, context: &str) -> Option<T> {
        let mut bytes = URL_SAFE_NO_PAD.decode(sealed).ok()?;
        let (nonce, rest) = bytes.split_at_mut_checked(NONCE_LEN)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        serde_json::from_slice(self.0.open_in_place(nonce, Aad::from(context), rest).ok()?).ok()
    }
}

/// The length of a [`random_text`].
pub(crate) const RANDOM_TEXT_BYTES: usize = 43;

/// 32 random bytes in base64.
pub(crate) fn random_text() -> Result<String, Refusal> {
    Ok(URL_SAFE_NO_PAD.encode(random::<32>()?))
}

fn random<const BYTES: usize>() -> Result<[u8; BYTES], Refusal> {
    let mut bytes = [0; BYTES];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| Refusal::Unavailable("the operating system returns no random bytes".to_owned()))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// During an upgrade, nodes of two releases open each other's values. This one was sealed with Python's `cryptography`.
    #[test]
    fn a_sealed_value_keeps_its_form() {
        let (seal, sealed) =
            (Seal::new("purpose", b"material"), "AAECAwQFBgcICQoLtXaV5svYXU161LkNRqxtP-g-MsNtRtA");
        assert_eq!(seal.open::<String>(sealed, "context").as_deref(), Some("value"));
        assert_eq!(seal.open::<String>(sealed, "another context"), None);
    }
}
