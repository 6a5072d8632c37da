//! The names in a certificate.

use rustls::pki_types::CertificateDer;
use x509_cert::{
    der::{AnyRef, Tag, Tagged, oid::db::rfc4519::COMMON_NAME},
    name::Name,
};

/// The kinds of text that are UTF-8 or ASCII.
const TEXTS: [Tag; 3] = [Tag::Utf8String, Tag::PrintableString, Tag::Ia5String];

/// The names in a certificate that was verified.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Names {
    dns: Vec<String>,
    common: Option<String>,
}

impl Names {
    /// The names in a certificate; none if it cannot be read.
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Self {
        let Ok(certificate) = webpki::EndEntityCert::try_from(certificate) else { return Self::default() };
        let dns = certificate.valid_dns_names().map(str::to_owned).collect();
        Self { dns, common: common_name(certificate.subject()) }
    }

    /// Whether this is one of its DNS names.
    pub fn include(&self, name: &str) -> bool {
        self.dns.iter().any(|known| known.eq_ignore_ascii_case(name))
    }

    /// The DNS names.
    pub fn dns(&self) -> &[String] {
        &self.dns
    }

    /// The name of its owner: the first DNS name, or else the common name.
    pub fn owner(&self) -> Option<&str> {
        self.dns.first().or(self.common.as_ref()).map(String::as_str)
    }
}

/// The common name in the content of a subject. `Name::common_name` refuses what some authorities write, such as `_` in a printable text.
fn common_name(subject: &[u8]) -> Option<String> {
    let subject: Name = AnyRef::new(Tag::Sequence, subject).ok()?.decode_as().ok()?;
    let mut names =
        subject.iter().filter(|part| part.oid == COMMON_NAME && TEXTS.contains(&part.value.tag()));
    names.find_map(|name| String::from_utf8(name.value.value().to_vec()).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_common_name_is_found_among_other_attributes() {
        let country = [0x31, 11, 0x30, 9, 6, 3, 0x55, 4, 6, 0x13, 2, b'D', b'E'];
        let name = [0x31, 12, 0x30, 10, 6, 3, 0x55, 4, 3, 0x0c, 3, b'a', b'n', b'n'];
        assert_eq!(common_name(&[&country[..], &name].concat()).as_deref(), Some("ann"));
        assert_eq!(common_name(&country), None);
        for cut in 0..name.len() {
            assert_eq!(common_name(&name[..cut]), None, "{cut}");
        }
    }

    #[test]
    fn the_owner_has_the_first_dns_name_before_the_common_name() {
        let common = Some("ann".to_owned());
        let with_dns = Names { dns: vec!["node-1".into(), "localhost".into()], common: common.clone() };
        assert_eq!(with_dns.owner(), Some("node-1"));
        assert!(with_dns.include("LOCALHOST") && !with_dns.include("ann"));
        assert_eq!(Names { dns: Vec::new(), common }.owner(), Some("ann"));
    }
}
