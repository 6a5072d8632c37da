//! Settles what a value leaves open: the decimal mark of a number, and the order of a date. A column has one of each in a file.

use lineate_types::{Action, DateOrder, DecimalMark, NoticeCode, Phrase, phrase};

use super::{options::TextOptions, value::Parsed};
use crate::{
    conversion_error::excerpt,
    spelled::{numbers, times},
};

/// What is settled for a column.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Settled {
    mark: Option<DecimalMark>,
    /// Whether the mark is a point only because nothing speaks against it.
    is_assumed: bool,
    order: Option<DateOrder>,
}

/// Why a number such as `1,234` is refused or stays text.
pub(crate) fn open_mark(text: &str) -> Phrase {
    phrase!(
        "the mark in {} can separate thousands or begin a fraction, and no other value decides; say {point} or \
         {comma}",
        excerpt(text);
        point = Action::decimal_mark("point"),
        comma = Action::decimal_mark("comma")
    )
}

/// Why a date such as `03/04/2024` is refused or stays text.
pub(crate) fn open_order(text: &str) -> Phrase {
    phrase!(
        "{} can have the day or the month first, and no other value decides; say {day_first} or {month_first}",
        excerpt(text);
        day_first = Action::date_order("dmy"),
        month_first = Action::date_order("mdy")
    )
}

impl TextOptions {
    /// Whether the plain spelling could misread a number, or would hide that it settles the mark.
    pub(super) fn needs_mark(&self, text: &str) -> bool {
        self.settled.mark != Some(DecimalMark::Point) && text.bytes().any(|byte| byte == b'.')
    }

    /// Whether points were read as decimal marks, although the user has not said so.
    pub(super) fn may_misread_points(&self) -> bool {
        self.dialect.stated.decimal_mark.is_none() && self.settled.mark != Some(DecimalMark::Comma)
    }

    /// The decimal mark of a number; `None` if it is the same with both.
    ///
    /// # Errors
    /// Nothing decides it, or the column has the other one.
    pub(super) fn mark_of(
        &mut self,
        number: &numbers::Readings<'_>,
        text: &str,
        is_integer: bool,
    ) -> Parsed<Option<DecimalMark>> {
        let (stated, settled) = (self.dialect.stated.decimal_mark, self.settled);
        let known = stated.or(settled.mark.filter(|_| !settled.is_assumed));
        let (mark, is_assumed) = match (number.decided(), known) {
            (None, _) if !number.is_ambiguous() => return Ok(None),
            (Some(mark), _) | (None, Some(mark)) => (mark, false),
            (None, None) if settled.is_assumed && text.contains('.') => (DecimalMark::Point, true),
            (None, None) => self.find_mark(text, is_integer)?,
        };
        if let Some(other) = stated.or(settled.mark).filter(|other| *other != mark) {
            return Err(match stated {
                Some(_) => phrase!(
                    "{} has a decimal {mark}, but a {other} is stated ({decimal_mark})",
                    excerpt(text);
                    decimal_mark = Action::option_decimal_mark()
                ),
                None => mixed_marks(text, mark),
            });
        }
        let matters =
            stated.is_none() && settled.mark.is_none() && (is_assumed || mark == DecimalMark::Comma);
        if matters
            && self.dialect.survey.as_ref().is_some_and(|survey| !survey.agrees(&self.column, is_assumed))
        {
            return Err(mixed_marks(text, mark));
        }
        self.settled = Settled { mark: Some(mark), is_assumed, ..settled };
        Ok(Some(mark))
    }

    /// Settles the mark before an amount such as `1.234 €` is read. Few prices have three decimals, so a point is not assumed to be one.
    ///
    /// # Errors
    /// Nothing decides it.
    pub(super) fn settle_amount(&mut self, number: &str, text: &str) -> Parsed<()> {
        let is_known = self.dialect.stated.decimal_mark.is_some()
            || self.settled.mark.is_some() && !self.settled.is_assumed;
        if is_known
            || !number.contains('.')
            || numbers::Readings::of(number).is_none_or(|number| !number.is_ambiguous())
        {
            return Ok(());
        }
        let mark = self
            .dialect
            .survey
            .as_ref()
            .and_then(|survey| survey.mark(&self.column))
            .ok_or_else(|| open_mark(text))?;
        if self.settled.mark.is_some_and(|assumed| assumed != mark) {
            return Err(mixed_marks(text, mark));
        }
        self.settled = Settled { mark: Some(mark), is_assumed: false, ..self.settled };
        Ok(())
    }

    /// The mark of an ambiguous number, and whether it is only assumed.
    fn find_mark(&self, text: &str, is_integer: bool) -> Parsed<(DecimalMark, bool)> {
        let survey = self.dialect.survey.as_deref();
        if text.contains('.') {
            // Semicolons separate fields where the comma is the decimal mark.
            let found = match self.separator {
                Some(b';') => survey.and_then(|survey| survey.mark(&self.column)),
                Some(_) => survey.and_then(|survey| survey.first_mark(&self.column)),
                None => None,
            };
            if found.is_none() && survey.is_some_and(|survey| survey.is_beside_commas(&self.column)) {
                let why = phrase!(
                    "read with a decimal point, although another column has decimal commas; if the point separates thousands, say \
                     {decimal_mark}";
                    decimal_mark = Action::decimal_mark("comma")
                );
                self.notices.add(NoticeCode::DoubtfulMark, &self.column, why);
            }
            return Ok((found.unwrap_or(DecimalMark::Point), found.is_none()));
        }
        let by_custom = (is_integer && self.separator == Some(b',')).then_some(DecimalMark::Point);
        let found = survey.and_then(|survey| survey.mark(&self.column)).or(by_custom);
        found.map(|mark| (mark, false)).ok_or_else(|| open_mark(text))
    }

    /// The order of a date; `None` if it is the same in both.
    ///
    /// # Errors
    /// Nothing decides it, or the column has the other one.
    pub(super) fn order_of(&mut self, time: &times::Readings, text: &str) -> Parsed<Option<DateOrder>> {
        let (stated, survey) = (self.dialect.stated.date_order, self.dialect.survey.as_deref());
        let order = match time.decided() {
            Some(order) => order,
            None if !time.is_ambiguous() => return Ok(None),
            // In a stream, the rows before it must not decide, since they depend on how it was cut into messages.
            None => {
                let found =
                    || survey.and_then(|survey| self.settled.order.or_else(|| survey.order(&self.column)));
                stated.or_else(found).ok_or_else(|| open_order(text))?
            }
        };
        if let Some(other) = stated.or(self.settled.order).filter(|other| *other != order) {
            let others = match stated {
                Some(_) => phrase!("the stated order ({option}) is"; option = Action::option_date_order()),
                None => "earlier dates have".into(),
            };
            return Err(
                phrase!("{} has the order {order}, but {others} {other}", excerpt(text); others = others),
            );
        }
        self.settled.order = Some(order);
        Ok(Some(order))
    }
}

fn mixed_marks(text: &str, mark: DecimalMark) -> Phrase {
    phrase!(
        "{} has a decimal {mark}, but other numbers of the column were read with the other mark; write all with one, and say which \
         with {decimal_mark}",
        excerpt(text);
        decimal_mark = Action::option_decimal_mark()
    )
}
