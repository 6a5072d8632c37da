//! One provider, and what its tokens say about a caller.

use std::sync::Arc;

use lineate_types::{Name, TimestampUs};
use serde_json::Value;

use crate::{
    Identity, Refusal,
    jwt::{self, Claims, Unverified},
    key_set::Validity,
    keys::Keys,
};

/// The longest subject (OpenID Connect Core 1.0, section 2).
const SUBJECT_BYTES: usize = 255;

pub(crate) struct Provider {
    pub(crate) name: Name,
    pub(crate) issuer: String,
    pub(crate) audience: String,
    pub(crate) groups_claim: String,
    pub(crate) keys: Arc<Keys>,
}

/// A token that a provider has signed, and that is valid now.
pub(crate) struct Verified {
    pub(crate) identity: Identity,
    pub(crate) claims: Claims,
    /// That of the keys that verified it.
    pub(crate) validity: Validity,
}

impl Provider {
    /// Verifies a token. If no known key has signed it, the provider may have a new one.
    pub(crate) async fn verify(&self, token: &Unverified<'_>, now: TimestampUs) -> Result<Verified, Refusal> {
        let known = self.keys.current();
        if let Some(keys) = &known
            && let Some(claims) = token.verify(keys, &self.issuer, &self.audience)?
        {
            return self.identify(claims, keys.validity.clone(), now);
        }
        let keys = self.keys.renew(now).await?;
        if known.is_none_or(|known| !Arc::ptr_eq(&known, &keys))
            && let Some(claims) = token.verify(&keys, &self.issuer, &self.audience)?
        {
            return self.identify(claims, keys.validity.clone(), now);
        }
        Err(Refusal::Invalid(format!(
            "no known key of the provider `{}` has signed the token; if the key is new, retry in a minute",
            self.name
        )))
    }

    /// `group:PROVIDER:`.
    pub(crate) fn group_prefix(&self) -> String {
        format!("group:{}:", self.name)
    }

    /// The full names of the groups in some claims, sorted and distinct. Returns `None` without the claim for groups.
    pub(crate) fn groups(&self, claims: &Claims) -> Option<Vec<String>> {
        let (listed, prefix) = (self.groups_in(claims)?, self.group_prefix());
        let mut groups: Vec<String> =
            jwt::texts(Some(listed)).map(|group| format!("{prefix}{group}")).collect();
        groups.sort_unstable();
        groups.dedup();
        Some(groups)
    }

    /// The claim with the groups. Its whole name comes first, since some providers name claims by URLs, which have dots.
    fn groups_in<'a>(&self, claims: &'a Claims) -> Option<&'a Value> {
        claims.get(&self.groups_claim).or_else(|| {
            let (first, rest) = self.groups_claim.split_once('.')?;
            rest.split('.').try_fold(claims.get(first)?, |parent, name| parent.get(name))
        })
    }

    fn identify(&self, claims: Claims, validity: Validity, now: TimestampUs) -> Result<Verified, Refusal> {
        let subject = claims.get("sub").and_then(Value::as_str).filter(|subject| {
            (1..=SUBJECT_BYTES).contains(&subject.len()) && !subject.contains(char::is_control)
        });
        let user = format!("user:{}:{}", self.name, subject.ok_or_else(|| jwt::lacks("sub"))?);
        let expires_s = claims.get("exp").and_then(Value::as_f64).ok_or_else(|| jwt::lacks("exp"))?;
        let expires = TimestampUs((expires_s as i64).saturating_mul(1_000_000));
        if expires <= now {
            return Err(Refusal::Invalid(jwt::EXPIRED.to_owned()));
        }
        let groups = self.groups(&claims).unwrap_or_default();
        Ok(Verified { identity: Identity { user, groups, expires }, claims, validity })
    }
}
