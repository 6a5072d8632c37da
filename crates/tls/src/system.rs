//! The authorities of the operating system.

use rustls::pki_types::CertificateDer;

/// The authorities of the system, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR` if one of them is set. There may be none. Those that
/// cannot be parsed are left out. Blocks.
///
/// Give them to every client of HTTP as its only ones. Left to itself, `reqwest` ignores these variables on macOS and Windows, and makes
/// no client on a machine without authorities, not even for plain HTTP.
pub fn system_authorities() -> Vec<CertificateDer<'static>> {
    let mut authorities = rustls_native_certs::load_native_certs().certs;
    authorities.retain(|authority| webpki::anchor_from_trusted_cert(authority).is_ok());
    authorities
}
