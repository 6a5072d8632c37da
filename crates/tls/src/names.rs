//! The names in a certificate.

use rustls::pki_types::CertificateDer;

/// The object identifier of a common name, 2.5.4.3.
const COMMON_NAME: [u8; 3] = [0x55, 4, 3];
/// The DER tags of texts in UTF-8 or ASCII.
const TEXTS: [u8; 3] = [0x0c, 0x13, 0x16];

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

/// The common name in the subject of a certificate: a list of sets of attributes, each an identifier and a text.
fn common_name(subject: &[u8]) -> Option<String> {
    let mut attributes = values(subject).flat_map(|(_, set)| values(set));
    attributes.find_map(|(_, attribute)| {
        let mut parts = values(attribute);
        let (_, kind) = parts.next()?;
        let (tag, text) = parts.next()?;
        let is_name = kind == COMMON_NAME && TEXTS.contains(&tag);
        is_name.then(|| String::from_utf8(text.to_vec()).ok()).flatten()
    })
}

/// The tags and contents of DER values that follow each other, up to the first that is malformed.
pub(crate) fn values(mut der: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (tag, rest) = der.split_first()?;
        let (length, rest) = rest.split_first()?;
        let (length, rest) = match length {
            0..=0x7f => (usize::from(*length), rest),
            0x81 => rest.split_first().map(|(length, rest)| (usize::from(*length), rest))?,
            0x82 => {
                let (length, rest) = rest.split_first_chunk()?;
                (usize::from(u16::from_be_bytes(*length)), rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        der = rest;
        Some((*tag, content))
    })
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
