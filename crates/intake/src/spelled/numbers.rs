//! Numbers with a decimal comma, or with marks between thousands.

use std::borrow::Cow;

use lineate_types::DecimalMark;

/// What separates thousands with either decimal mark: spaces of three widths, and apostrophes.
const NEUTRAL_MARKS: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '’'];

/// The plain forms of a number: with a decimal point, and nothing between thousands. There is at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Readings<'a> {
    point: Option<Cow<'a, str>>,
    comma: Option<Cow<'a, str>>,
}

impl<'a> Readings<'a> {
    /// `None` if the text is no number with either decimal mark.
    pub(crate) fn of(text: &'a str) -> Option<Self> {
        if !text
            .starts_with(|first: char| first.is_ascii_digit() || matches!(first, '-' | '+' | '−' | '.' | ','))
        {
            return None;
        }
        // Most numbers are plain, and have no three digits after their point that could be thousands.
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        match unsigned.split_at(unsigned.bytes().take_while(u8::is_ascii_digit).count()) {
            ("", _) => {}
            (_, "") => return Some(Self { point: Some(text.into()), comma: Some(text.into()) }),
            (_, rest)
                if rest.strip_prefix('.').is_some_and(|digits| digits.len() != 3 && are_digits(digits)) =>
            {
                return Some(Self { point: Some(text.into()), comma: None });
            }
            _ => {}
        }
        let (point, comma) = (plain(text, '.', ','), plain(text, ',', '.'));
        (point.is_some() || comma.is_some()).then_some(Self { point, comma })
    }

    /// The number if this is its decimal mark; `None` if it cannot be.
    pub(crate) fn with(&self, mark: DecimalMark) -> Option<&str> {
        match mark {
            DecimalMark::Point => self.point.as_deref(),
            DecimalMark::Comma => self.comma.as_deref(),
        }
    }

    /// The only mark with which it is a number.
    pub(crate) fn decided(&self) -> Option<DecimalMark> {
        match (&self.point, &self.comma) {
            (Some(_), None) => Some(DecimalMark::Point),
            (None, Some(_)) => Some(DecimalMark::Comma),
            _ => None,
        }
    }

    /// Whether it is another number with each mark, as `1,234` is.
    pub(crate) fn is_ambiguous(&self) -> bool {
        self.decided().is_none() && self.point != self.comma
    }
}

/// The plain form of a number with this decimal mark, and perhaps `other` between thousands.
fn plain(text: &str, mark: char, other: char) -> Option<Cow<'_, str>> {
    let unsigned = text.strip_prefix(['-', '+', '−']).unwrap_or(text);
    let (mantissa, exponent) = unsigned.split_at(unsigned.find(['e', 'E']).unwrap_or(unsigned.len()));
    if let Some(power) = exponent.get(1..) {
        let power = power.strip_prefix(['-', '+']).unwrap_or(power);
        (!power.is_empty() && are_digits(power)).then_some(())?;
    }
    let (whole, fraction) = mantissa.split_once(mark).unwrap_or((mantissa, ""));
    let has_mark = whole.len() < mantissa.len();
    let between = whole.chars().find(|character| !character.is_ascii_digit());
    let is_grouped =
        |between: char| (between == other || NEUTRAL_MARKS.contains(&between)) && is_grouped(whole, between);
    let lacks_digits = fraction.is_empty() && (whole.is_empty() || has_mark && mark == ',');
    if lacks_digits || !are_digits(fraction) || !between.is_none_or(is_grouped) {
        return None;
    }
    if between.is_none() && (mark == '.' || !has_mark) && !text.starts_with('−') {
        return Some(Cow::Borrowed(text));
    }
    let mut number = String::from(if text.starts_with(['-', '−']) { "-" } else { "" });
    number.extend(whole.chars().filter(char::is_ascii_digit));
    number.extend([if has_mark { "." } else { "" }, fraction, exponent]);
    Some(Cow::Owned(number))
}

/// Whether digits are in groups of three. With commas, groups before the last can have two, as in India.
fn is_grouped(whole: &str, between: char) -> bool {
    let Some((first, rest)) = whole.split_once(between) else { return false };
    let in_groups_of = |size: usize| {
        let mut groups = rest.rsplit(between).enumerate();
        (1..=size).contains(&first.len())
            && groups.all(|(at, group)| are_digits(group) && group.len() == if at == 0 { 3 } else { size })
    };
    !first.starts_with('0') && (in_groups_of(3) || between == ',' && in_groups_of(2))
}

fn are_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_has_a_reading_for_each_mark_that_it_can_have() {
        for (text, point, comma) in [
            ("12", Some("12"), Some("12")),
            ("1.5", Some("1.5"), None),
            ("-1,5", None, Some("-1.5")),
            ("1,234", Some("1234"), Some("1.234")),
            ("1.234", Some("1.234"), Some("1234")),
            ("0,125", None, Some("0.125")),
            ("1234,567", None, Some("1234.567")),
            ("1,234.50", Some("1234.50"), None),
            ("1.234.567", None, Some("1234567")),
            ("12,34,567.8", Some("1234567.8"), None),
            ("−1\u{202f}234,5", None, Some("-1234.5")),
            ("1'234", Some("1234"), Some("1234")),
            ("1,5E-03", None, Some("1.5E-03")),
            ("1,23,4", None, None),
            ("1 23", None, None),
            ("1,", None, None),
            ("1.2.3", None, None),
            ("1e", None, None),
            ("-", None, None),
            (".", None, None),
        ] {
            let readings = Readings::of(text);
            let with = |mark| readings.as_ref().and_then(|readings| readings.with(mark));
            assert_eq!((with(DecimalMark::Point), with(DecimalMark::Comma)), (point, comma), "{text}");
        }
    }
}
