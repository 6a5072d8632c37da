//! Signs certificates, for clusters that have no authority of their own.

use std::{sync::Arc, time::SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SerialNumber,
};
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject},
    server::WebPkiClientVerifier,
};
use time::{Duration, OffsetDateTime};

use crate::{Error, Result, fields::Fields, provider};

/// The name of every authority that is made here. Certificates name it, so it must stay the same.
const NAME: &str = "lineate authority";
const AUTHORITY_LIFETIME: Duration = Duration::days(10 * 365);
const CERTIFICATE_LIFETIME: Duration = Duration::days(5 * 365);
/// How far the clocks of other machines may be behind.
const CLOCK_TOLERANCE: Duration = Duration::days(1);

/// Signs certificates.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
}

/// A certificate and its private key, both in PEM.
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

impl Issued {
    /// Whether the certificate is for a DNS name or an IP address. False if one of them cannot be read.
    pub fn is_for(&self, name: &str) -> bool {
        let certificate = CertificateDer::from_pem_slice(self.certificate.as_bytes());
        let (Ok(certificate), Ok(name)) = (certificate, ServerName::try_from(name)) else { return false };
        webpki::EndEntityCert::try_from(&certificate)
            .is_ok_and(|certificate| certificate.verify_is_valid_for_subject_name(&name).is_ok())
    }
}

impl Authority {
    /// Makes an authority. It is valid for ten years.
    ///
    /// # Errors
    /// The operating system returns no random bytes.
    pub fn new(now: SystemTime) -> Result<(Self, Issued)> {
        Self::with_key(KeyPair::generate().map_err(failed)?, now)
    }

    fn with_key(key: KeyPair, now: SystemTime) -> Result<(Self, Issued)> {
        let mut params = params();
        (params.not_before, params.not_after) = validity(now, AUTHORITY_LIFETIME);
        params.serial_number = Some(serial_number()?);
        let certificate = params.self_signed(&key).map_err(failed)?;
        let issued = Issued { certificate: certificate.pem(), key: key.serialize_pem() };
        let authority = Self { issuer: Issuer::new(params, key), certificate: certificate.into() };
        Ok((authority, issued))
    }

    /// Reads an authority that was made by [`Authority::new`].
    ///
    /// # Errors
    /// The files are not in PEM.
    pub fn read(Issued { certificate, key }: &Issued) -> Result<Self> {
        let key = KeyPair::from_pem(key).map_err(failed)?;
        let certificate = CertificateDer::from_pem_slice(certificate.as_bytes());
        let certificate = certificate.map_err(|cause| Error::Issue(cause.to_string()))?;
        Ok(Self { issuer: Issuer::new(params(), key), certificate })
    }

    /// Makes a certificate for these DNS names and IP addresses. It is valid for five years, for clients and for servers.
    ///
    /// # Errors
    /// A name is invalid, or the authority was made by another program.
    pub fn issue(&self, names: &[String], now: SystemTime) -> Result<Issued> {
        self.sign(names, &KeyPair::generate().map_err(failed)?, now)
    }

    /// The same authority for another ten years, and its certificate in PEM. It keeps its name and its key, so each of its certificates
    /// verifies all that it has ever signed.
    ///
    /// # Errors
    /// The authority was made by another program, or the key is not its own.
    pub fn renewed(&self, now: SystemTime) -> Result<(Self, String)> {
        // Fails unless the key and the name are those of its certificate.
        self.issue(&[NAME.replace(' ', "-")], SystemTime::now())?;
        let key = KeyPair::from_pem(&self.issuer.key().serialize_pem()).map_err(failed)?;
        Self::with_key(key, now).map(|(authority, issued)| (authority, issued.certificate))
    }

    /// A certificate for another five years, in PEM, with the same names and the same key. `None` unless [`Self::issue`] of this
    /// authority made it, or could have.
    ///
    /// # Errors
    /// The files are not in PEM.
    pub fn renew(&self, Issued { certificate, key }: &Issued, now: SystemTime) -> Result<Option<String>> {
        let certificate = CertificateDer::from_pem_slice(certificate.as_bytes());
        let certificate = certificate.map_err(|cause| Error::Issue(cause.to_string()))?;
        let Some(old) = Fields::of(&certificate) else { return Ok(None) };
        // It may have expired by now.
        if self.check(&certificate, old.not_before).is_err() {
            return Ok(None);
        }
        let key = KeyPair::from_pem(key).map_err(failed)?;
        let renewed = self.sign(&old.alternative_names, &key, now)?.certificate;
        let der = CertificateDer::from_pem_slice(renewed.as_bytes());
        let is_same = der.is_ok_and(|der| Fields::of(&der).is_some_and(|new| new.subject == old.subject));
        Ok(is_same.then_some(renewed))
    }

    fn sign(&self, names: &[String], key: &KeyPair, now: SystemTime) -> Result<Issued> {
        let mut params = CertificateParams::new(names).map_err(failed)?;
        params.serial_number = Some(serial_number()?);
        (params.not_before, params.not_after) = validity(now, CERTIFICATE_LIFETIME);
        params.distinguished_name.push(DnType::CommonName, names.first().map_or(NAME, String::as_str));
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(key, &self.issuer).map_err(failed)?;
        self.check(certificate.der(), SystemTime::now())?;
        Ok(Issued { certificate: certificate.pem(), key: key.serialize_pem() })
    }

    /// Checks that a certificate can be verified with that of the authority.
    fn check(&self, issued: &CertificateDer<'_>, at: SystemTime) -> Result<()> {
        let mut authorities = RootCertStore::empty();
        authorities.add(self.certificate.clone()).map_err(|cause| Error::Issue(cause.to_string()))?;
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(authorities), provider());
        let verifier = verifier.build().map_err(|cause| Error::Issue(cause.to_string()))?;
        let foreign = |cause: rustls::Error| {
            Error::Issue(format!(
                "this authority has expired, or was made by another program; sign the certificates with that ({cause})"
            ))
        };
        let at = UnixTime::since_unix_epoch(at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default());
        verifier.verify_client_cert(issued, &[], at).map(drop).map_err(foreign)
    }
}

/// What all authorities that are made here have in common.
fn params() -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, NAME);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// By default it follows from the key. Browsers refuse two certificates of an authority with the same one.
fn serial_number() -> Result<SerialNumber> {
    let mut bytes = [0; 16];
    provider()
        .secure_random
        .fill(&mut bytes)
        .map_err(|_| Error::Issue("there are no random bytes".to_owned()))?;
    Ok(SerialNumber::from_slice(&bytes))
}

fn validity(now: SystemTime, lifetime: Duration) -> (OffsetDateTime, OffsetDateTime) {
    let now = OffsetDateTime::from(now);
    (now - CLOCK_TOLERANCE, now + lifetime)
}

fn failed(cause: rcgen::Error) -> Error {
    Error::Issue(cause.to_string())
}
