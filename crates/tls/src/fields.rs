//! The fields of a certificate that `webpki` does not return: when it is valid, and all its alternative names.

use std::{
    net::IpAddr,
    time::{Duration, SystemTime},
};

use time::{Date, Month};

use crate::names::values;

/// The DER tags of the version and of the extensions of a certificate.
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
/// The DER tags of times with two and with four digits for the year.
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
/// The object identifier of the alternative names, 2.5.29.17, and the DER tags of two kinds of them.
const ALTERNATIVE_NAMES: [u8; 3] = [0x55, 0x1d, 0x11];
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;

/// Fields of a certificate (RFC 5280, section 4.1).
pub(crate) struct Fields<'a> {
    pub(crate) issuer: &'a [u8],
    pub(crate) subject: &'a [u8],
    pub(crate) not_before: SystemTime,
    pub(crate) not_after: SystemTime,
    extensions: &'a [u8],
}

impl<'a> Fields<'a> {
    /// `None` if the certificate is malformed.
    pub(crate) fn of(der: &'a [u8]) -> Option<Self> {
        let (_, certificate) = values(der).next()?;
        let (_, signed) = values(certificate).next()?;
        // The serial number and the algorithm come before the issuer.
        let mut fields = values(signed).filter(|(tag, _)| *tag != VERSION).skip(2);
        let ((_, issuer), (_, validity), (_, subject)) = (fields.next()?, fields.next()?, fields.next()?);
        let mut times = values(validity).map(time);
        let extensions = fields.find(|(tag, _)| *tag == EXTENSIONS).and_then(|(_, list)| values(list).next());
        let extensions = extensions.map_or(&[][..], |(_, extensions)| extensions);
        Some(Self { issuer, subject, not_before: times.next()??, not_after: times.next()??, extensions })
    }

    /// The DNS names and IP addresses, in their order.
    pub(crate) fn alternative_names(&self) -> Vec<String> {
        let names = values(self.extensions).find_map(|(_, extension)| {
            let mut parts = values(extension);
            parts.next().filter(|(_, kind)| *kind == ALTERNATIVE_NAMES)?;
            values(parts.last()?.1).next()
        });
        let text = |(tag, name): (u8, &[u8])| match (tag, name.len()) {
            (DNS_NAME, _) => String::from_utf8(name.to_vec()).ok(),
            (IP_ADDRESS, 4) => Some(IpAddr::from(<[u8; 4]>::try_from(name).ok()?).to_string()),
            (IP_ADDRESS, _) => Some(IpAddr::from(<[u8; 16]>::try_from(name).ok()?).to_string()),
            _ => None,
        };
        names.into_iter().flat_map(|(_, names)| values(names)).filter_map(text).collect()
    }
}

/// Reads `YYMMDDHHMMSSZ` or `YYYYMMDDHHMMSSZ`. Times before 1970 count as its start.
fn time((tag, text): (u8, &[u8])) -> Option<SystemTime> {
    let digits = str::from_utf8(text).ok()?.strip_suffix('Z')?;
    let (year, rest) = digits.split_at_checked(digits.len().checked_sub(10)?)?;
    let year = match (tag, year.parse::<i32>().ok()?) {
        (UTC_TIME, year @ 0..50) => 2000 + year,
        (UTC_TIME, year @ 50..100) => 1900 + year,
        (GENERALIZED_TIME, year) => year,
        _ => return None,
    };
    let part = |place: usize| rest.get(2 * place..2 * place + 2)?.parse::<u8>().ok();
    let date = Date::from_calendar_date(year, Month::try_from(part(0)?).ok()?, part(1)?).ok()?;
    let seconds = date.with_hms(part(2)?, part(3)?, part(4)?).ok()?.assume_utc().unix_timestamp();
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(u64::try_from(seconds).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_in_both_forms() {
        for (tag, text, seconds) in [
            (UTC_TIME, "491231235959Z", Some(2_524_607_999)),
            (UTC_TIME, "700102000000Z", Some(86_400)),
            (UTC_TIME, "500101000000Z", Some(0)),
            (GENERALIZED_TIME, "20500101000000Z", Some(2_524_608_000)),
            (GENERALIZED_TIME, "99991231235959Z", Some(253_402_300_799)),
            (UTC_TIME, "490231000000Z", None),
            (UTC_TIME, "4912312359Z", None),
            (UTC_TIME, "491231235959", None),
        ] {
            let expected = seconds.map(|seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
            assert_eq!(time((tag, text.as_bytes())), expected, "{text}");
        }
    }
}
