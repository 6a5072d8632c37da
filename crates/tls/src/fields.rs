//! The fields of a certificate that `webpki` does not return: when it is valid, and all its alternative names.

use std::{net::IpAddr, time::SystemTime};

use x509_cert::{
    Certificate,
    der::Decode,
    ext::pkix::{SubjectAltName, name::GeneralName},
    name::Name,
};

/// Fields of a certificate (RFC 5280, section 4.1).
pub(crate) struct Fields {
    pub(crate) issuer: Name,
    pub(crate) subject: Name,
    pub(crate) not_before: SystemTime,
    pub(crate) not_after: SystemTime,
    /// The DNS names and IP addresses, in their order.
    pub(crate) alternative_names: Vec<String>,
}

impl Fields {
    /// `None` if the certificate is malformed.
    pub(crate) fn of(der: &[u8]) -> Option<Self> {
        let certificate = Certificate::from_der(der).ok()?;
        let signed = certificate.tbs_certificate();
        let names = signed.get_extension::<SubjectAltName>().ok().flatten();
        Some(Self {
            issuer: signed.issuer().clone(),
            subject: signed.subject().clone(),
            not_before: signed.validity().not_before.to_system_time(),
            not_after: signed.validity().not_after.to_system_time(),
            alternative_names: names.iter().flat_map(|(_, names)| &names.0).filter_map(text).collect(),
        })
    }
}

/// `None` unless it is a DNS name or an IP address.
fn text(name: &GeneralName) -> Option<String> {
    match name {
        GeneralName::DnsName(name) => Some(name.as_str().to_owned()),
        GeneralName::IpAddress(address) => {
            let short = <[u8; 4]>::try_from(address.as_bytes()).map(IpAddr::from);
            let address = short.or_else(|_| <[u8; 16]>::try_from(address.as_bytes()).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn names_keep_their_order_and_times_are_read_in_both_forms() {
        let names = ["node-1", "::1", "127.0.0.1", "localhost"].map(str::to_owned);
        let mut params = CertificateParams::new(names.clone()).expect("are names");
        // From 2050 on, a year has four digits.
        let (start, end) = (date_time_ymd(2049, 12, 31), date_time_ymd(2050, 1, 1));
        (params.not_before, params.not_after) = (start, end);
        let certificate = params.self_signed(&KeyPair::generate().expect("a key")).expect("signs");
        let der: &[u8] = certificate.der();
        let fields = Fields::of(der).expect("is a certificate");
        assert_eq!(fields.alternative_names, names);
        assert_eq!((fields.not_before, fields.not_after), (start.into(), end.into()));
        assert!(Fields::of(&der[..der.len() - 1]).is_none());
    }
}
