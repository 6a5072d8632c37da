//! When the certificates of a server expire.

use std::{
    path::Path,
    time::{Duration, SystemTime},
};

use crate::{Identity, Result, fields::Fields, files};

/// How long before its end a certificate is due for renewal.
const NOTICE: Duration = Duration::from_secs(60 * 24 * 3600);
/// At most this part of its lifetime. Programs that renew short-lived ones do so when a third is left.
const NOTICE_SHARE: u32 = 4;

/// The end of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expiry {
    /// Whether it is that of the authority. Otherwise it is the server's own, or an intermediate one.
    pub is_authority: bool,
    /// When it expires.
    pub end: SystemTime,
    /// From when on it should be renewed.
    pub due: SystemTime,
}

impl Expiry {
    fn of(certificate: &Fields, is_authority: bool) -> Self {
        let end = certificate.not_after;
        let lifetime = end.duration_since(certificate.not_before).unwrap_or_default();
        Self { is_authority, end, due: end - NOTICE.min(lifetime / NOTICE_SHARE) }
    }
}

/// The first end in the chain of an identity, and that of its authority if the file has it. Other authorities there do not count.
///
/// # Errors
/// A file cannot be read.
pub(crate) fn expiries(identity: &Identity, authorities: Option<&Path>) -> Result<Vec<Expiry>> {
    let chain = files::certificates(&identity.certificate)?;
    let chain: Vec<Fields> = chain.iter().filter_map(|der| Fields::of(der)).collect();
    let own = chain.iter().map(|fields| Expiry::of(fields, false)).min_by_key(|expiry| expiry.end);
    let authorities = authorities.map(files::certificates).transpose()?.unwrap_or_default();
    let has_signed = |authority: &Fields| chain.iter().any(|signed| signed.issuer == authority.subject);
    let signers = authorities.iter().filter_map(|der| Fields::of(der)).filter(has_signed);
    // An authority that was renewed can be there twice.
    let authority = signers.map(|fields| Expiry::of(&fields, true)).max_by_key(|expiry| expiry.end);
    Ok(own.into_iter().chain(authority).collect())
}
