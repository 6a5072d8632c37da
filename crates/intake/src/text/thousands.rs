//! Finds CSV columns in which a point may separate thousands: in much of Europe, `1.200` is twelve hundred.
//!
//! One number with a point that cannot be such a separator, as in `0.125` or `20.25`, settles it for its column. Otherwise there are two
//! signs: fields are separated by semicolons, which is the custom if the comma is the decimal mark; and `1.200` stands beside numbers
//! without a point, although a program that pads fractions with zeros pads all of them.

use lineate_types::{Action, Phrase, phrase};

use crate::conversion_error::excerpt;

/// How the numbers of a column use points.
#[derive(Debug, Clone, Default)]
pub(crate) struct Points {
    /// The first number whose point may separate thousands.
    doubtful: Option<String>,
    /// Whether such a number ends with a zero.
    is_padded: bool,
    /// Whether there is a whole number without a point.
    has_bare: bool,
    /// Whether a point is certainly a decimal mark.
    has_decimal_mark: bool,
}

/// What to do about a column whose points may separate thousands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// They probably do. The column is refused for this reason.
    Refusal(Phrase),
    /// They are read as decimal marks, with this notice.
    Notice(Phrase),
}

/// What is known about a column beside its values.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Context {
    /// What separates the fields of the file.
    pub(crate) separator: u8,
    /// Whether the column has a type without fractions.
    pub(crate) is_integer: bool,
}

impl Points {
    /// Adds a field.
    pub(crate) fn see(&mut self, text: &str) {
        if self.has_decimal_mark {
            return;
        }
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        match unsigned.bytes().position(|byte| !byte.is_ascii_digit()) {
            None => self.has_bare |= !unsigned.is_empty(),
            Some(point) if is_grouped(unsigned, point) => {
                self.doubtful.get_or_insert_with(|| text.to_owned());
                self.is_padded |= text.ends_with('0');
            }
            Some(_) => self.has_decimal_mark = unsigned.contains('.'),
        }
    }

    /// Judges the column after its last field.
    pub(crate) fn doubt(&self, Context { separator, is_integer }: Context) -> Option<Doubt> {
        let number = self.doubtful.as_deref().filter(|_| !self.has_decimal_mark)?;
        let (shown, whole) = (excerpt(number), number.replace('.', ""));
        let signs = [separator == b';', self.is_padded && self.has_bare, is_integer];
        match signs {
            [false, false, _] => None,
            [true, false, false] | [false, true, false] => Some(Doubt::Notice(phrase!(
                "the point in numbers such as {shown} read as a decimal mark; if it separates thousands, write {whole}, or say {comma}";
                comma = Action::decimal_mark("comma")
            ))),
            _ => Some(Doubt::Refusal(phrase!(
                "the point in numbers such as {shown} may separate thousands; if it does, write {whole}, and if it is a decimal \
                 mark, write {number}0; or say {comma} or {point}";
                comma = Action::decimal_mark("comma"),
                point = Action::decimal_mark("point")
            ))),
        }
    }
}

/// Whether a text is like `1.200`: up to three digits without a leading zero, a point at this position, and three digits.
fn is_grouped(unsigned: &str, point: usize) -> bool {
    let group = unsigned.get(point..).and_then(|rest| rest.strip_prefix('.'));
    (1..=3).contains(&point)
        && !unsigned.starts_with('0')
        && group.is_some_and(|group| group.len() == 3 && group.bytes().all(|byte| byte.is_ascii_digit()))
}
