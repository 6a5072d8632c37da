//! Checks the signature and the registered claims of a JWT.

use jsonwebtoken::{Algorithm, Validation, dangerous::insecure_decode, errors::ErrorKind};
use serde_json::{Map, Value};

use crate::{Refusal, key_set::KeySet, shown};

/// By how many seconds the clock of a provider may be ahead. `Provider` allows nothing of the kind for the end of a token.
const LEEWAY_S: u64 = 60;

pub(crate) const EXPIRED: &str = "the token has expired; get a new one, or sign in again";

pub(crate) type Claims = Map<String, Value>;

/// What a token says of itself. It only serves to choose a provider and a key.
pub(crate) struct Unverified<'a> {
    token: &'a str,
    algorithm: Algorithm,
    key_id: Option<String>,
    claims: Claims,
}

impl<'a> Unverified<'a> {
    pub(crate) fn parse(token: &'a str) -> Result<Self, Refusal> {
        let parsed = insecure_decode::<Claims>(token).ok();
        let Some(parsed) =
            parsed.filter(|parsed| matches!(parsed.header.alg, Algorithm::RS256 | Algorithm::ES256))
        else {
            return Err(Refusal::Invalid(
                "the token is not a JWT that is signed with RS256 or ES256".to_owned(),
            ));
        };
        Ok(Self { token, algorithm: parsed.header.alg, key_id: parsed.header.kid, claims: parsed.claims })
    }

    pub(crate) fn issuer(&self) -> Result<&str, Refusal> {
        self.claims.get("iss").and_then(Value::as_str).ok_or_else(|| lacks("iss"))
    }

    pub(crate) fn is_for(&self, audience: &str) -> bool {
        texts(self.claims.get("aud")).any(|named| named == audience)
    }

    /// Returns the claims, or `None` if none of the keys has signed the token.
    pub(crate) fn verify(
        &self,
        keys: &KeySet,
        issuer: &str,
        audience: &str,
    ) -> Result<Option<Claims>, Refusal> {
        let mut rules = Validation::new(self.algorithm);
        // By default, a token without an issuer or an audience passes.
        rules.set_required_spec_claims(&["iss", "aud", "exp", "sub"]);
        rules.set_issuer(&[issuer]);
        rules.set_audience(&[audience]);
        rules.validate_nbf = true;
        rules.leeway = LEEWAY_S;
        for key in keys.candidates(self.algorithm, self.key_id.as_deref()) {
            match jsonwebtoken::decode::<Claims>(self.token, key, &rules).map_err(|error| error.into_kind()) {
                Ok(verified) => return Ok(Some(verified.claims)),
                Err(ErrorKind::InvalidSignature) => {}
                Err(kind) => return Err(explain(&kind, issuer, audience)),
            }
        }
        Ok(None)
    }
}

/// The texts of a claim that is one text, or a list.
pub(crate) fn texts(claim: Option<&Value>) -> impl Iterator<Item = &str> {
    let items: &[Value] = match claim {
        Some(Value::Array(items)) => items,
        Some(single) => std::slice::from_ref(single),
        None => &[],
    };
    items.iter().filter_map(Value::as_str)
}

pub(crate) fn lacks(claim: &str) -> Refusal {
    Refusal::Invalid(format!("the token has no valid claim `{}`", shown(claim)))
}

fn explain(kind: &ErrorKind, issuer: &str, audience: &str) -> Refusal {
    Refusal::Invalid(match kind {
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => return lacks(claim),
        ErrorKind::ExpiredSignature => EXPIRED.to_owned(),
        ErrorKind::ImmatureSignature => {
            "the token is not valid yet; compare the clocks of the provider and the server".to_owned()
        }
        ErrorKind::InvalidIssuer => format!("the token is from another issuer than `{issuer}`"),
        ErrorKind::InvalidAudience => {
            format!("the token is for another audience; ask the provider for `{audience}`")
        }
        _ => "the token is not a valid JWT".to_owned(),
    })
}
