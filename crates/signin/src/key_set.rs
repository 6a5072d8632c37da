//! The public keys of a provider, from a JWK set (RFC 7517).

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, DecodingKey};
use lineate_types::Hash;
use serde::Deserialize;
use serde_json::Value;

/// How many keys a token is tried with, if it or they have no id.
const TRIED_KEYS: usize = 16;
/// RSA keys have 2,048 to 8,192 bits.
const MODULUS_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;

/// The keys of one document that can verify RS256 or ES256.
pub(crate) struct KeySet {
    keys: Vec<Key>,
    pub(crate) document: Hash,
    pub(crate) validity: Validity,
}

/// Says whether a set of keys is still the newest one of its provider.
#[derive(Clone, Default)]
pub(crate) struct Validity {
    has_ended: Arc<AtomicBool>,
}

struct Key {
    id: Option<String>,
    algorithm: Algorithm,
    key: DecodingKey,
}

/// Each key is parsed on its own, so that one of an unknown kind does not spoil the others.
#[derive(Deserialize)]
struct Document {
    keys: Vec<Value>,
}

impl KeySet {
    /// Parses a document. It may have no usable key, which is how a provider withdraws its last one.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, String> {
        // The error of the parser could quote a private key that was named by mistake.
        let document: Document =
            serde_json::from_slice(bytes).map_err(|_| r#"is not a JWK set, such as {"keys": [...]}"#)?;
        let keys = document.keys.iter().filter_map(Key::parse).collect();
        Ok(Self { keys, document: Hash::of(bytes), validity: Validity::default() })
    }

    pub(crate) fn count(&self) -> usize {
        self.keys.len()
    }

    /// The keys that can have signed a token with this header.
    pub(crate) fn candidates(&self, algorithm: Algorithm, id: Option<&str>) -> Vec<&DecodingKey> {
        let fits = |key: &&Key| {
            key.algorithm == algorithm && key.id.as_deref().zip(id).is_none_or(|(own, wanted)| own == wanted)
        };
        self.keys.iter().filter(fits).take(TRIED_KEYS).map(|key| &key.key).collect()
    }
}

impl Validity {
    pub(crate) fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }
}

impl Key {
    fn parse(jwk: &Value) -> Option<Self> {
        let text = |name: &str| jwk.get(name).and_then(Value::as_str);
        // Some providers pad their base64, and some put a zero before the modulus.
        let unpadded = |name: &str| text(name).map(|text| text.trim_end_matches('='));
        let number = |name: &str| -> Option<Vec<u8>> {
            let bytes = URL_SAFE_NO_PAD.decode(unpadded(name)?).ok()?;
            Some(bytes.into_iter().skip_while(|byte| *byte == 0).collect())
        };
        let (name, algorithm, key) = match (text("kty")?, text("crv")) {
            ("RSA", _) => {
                let modulus = number("n").filter(|modulus| MODULUS_BYTES.contains(&modulus.len()))?;
                ("RS256", Algorithm::RS256, DecodingKey::from_rsa_raw_components(&modulus, &number("e")?))
            }
            ("EC", Some("P-256")) => (
                "ES256",
                Algorithm::ES256,
                DecodingKey::from_ec_components(unpadded("x")?, unpadded("y")?).ok()?,
            ),
            _ => return None,
        };
        let is_for_this =
            text("use").is_none_or(|usage| usage == "sig") && text("alg").is_none_or(|own| own == name);
        is_for_this.then(|| Self { id: text("kid").map(str::to_owned), algorithm, key })
    }
}
