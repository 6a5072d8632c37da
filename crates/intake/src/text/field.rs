//! Reads fields as people spell them. The plain spelling is tried first, so it costs nothing.

use lineate_types::{Action, DecimalMark, Phrase, phrase};

use super::{
    Layout,
    builder::{Builder, Column, ValueError},
    json::string,
    typed::Json,
};
use crate::{
    conversion_error::excerpt,
    dialect::{Change, Tolerance},
    spelled::{money::Amount, numbers::Readings, words},
};

/// A spreadsheet shows 15 digits, and so all of a whole number below this one.
const SHOWN_WHOLE: f64 = 1e15;

/// How an error about a text that may be null ends.
pub(super) fn null_advice() -> Phrase {
    phrase!(
        "; if it stands for a missing value, name it with {null_text}";
        null_text = Action::option_null_text()
    )
}

impl Builder {
    /// Appends a field of a file, whose layout says what its quotes mean.
    pub(super) fn push_in_layout(
        &mut self,
        text: &str,
        is_quoted: bool,
        layout: &Layout,
    ) -> Result<(), ValueError> {
        if layout.is_sheet {
            layout.check_calculated(text, is_quoted)?;
            let is_number = !is_quoted && self.is_integer().is_some() && !self.options.dialect.is_null(text);
            return if is_number { self.push_number_of_sheet(text) } else { self.push_field(text, false) };
        }
        match layout.null(text, is_quoted) {
            Some(null) if self.is_text() && !self.options.dialect.is_null(text) => {
                self.push_null_for(Change::Null(null), text)
            }
            _ => self.push_field(text, is_quoted),
        }
    }

    /// A formula can leave a float such as 0.30000000000000004 in a cell that is meant to be a decimal.
    fn push_number_of_sheet(&mut self, text: &str) -> Result<(), ValueError> {
        let Err(plain) = self.push_cell(text, false) else { return Ok(()) };
        let is_decimal = matches!(self.column, Column::Decimal { .. });
        match text.parse::<f64>() {
            Ok(number) if is_decimal && number.abs() < SHOWN_WHOLE => {
                self.push_cell(&format!("{number:.14e}"), false).map_err(|_| plain)?;
                Ok(self.options.change(Change::ShownDigits, text)?)
            }
            _ => Err(plain),
        }
    }

    /// Whether the column has strings.
    pub(super) fn is_text(&self) -> bool {
        matches!(self.column, Column::String(_))
    }

    /// Appends a field of CSV.
    pub(crate) fn push_field(&mut self, text: &str, is_quoted: bool) -> Result<(), ValueError> {
        let is_text = self.is_text();
        // Programs quote a text to tell it from their word for null. An empty field needs no option, so stating it means `""`.
        let may_be_null = !(is_text && is_quoted) || text.is_empty();
        if may_be_null && self.options.dialect.is_null(text) {
            return self.push_null_for(Change::StatedNulls, text);
        }
        if is_text && may_be_null {
            self.options.has_empty_text |= is_quoted;
            self.options.see_text(text);
        }
        if self.is_integer().is_some() && self.options.needs_mark(text) && self.push_number(text)? {
            return Ok(());
        }
        let is_of_file =
            || self.options.dialect.survey.is_some() && self.options.dialect.tolerance != Tolerance::Exact;
        if matches!(self.column, Column::Bytes(_))
            && !text.is_empty()
            && is_of_file()
            && self.push_bytes(text)?
        {
            return Ok(());
        }
        self.push_cell(text, is_quoted).or_else(|plain| self.push_spelled(text, plain))
    }

    /// Appends a value of JSON that is not of the kind that its column has. `plain` says why not.
    pub(super) fn push_other_json(
        &mut self,
        value: &str,
        json: Json,
        plain: ValueError,
    ) -> Result<(), ValueError> {
        let is_time = matches!(self.column, Column::Timestamp(_) | Column::Date(_));
        let is_bool = matches!(self.column, Column::Bool(_));
        // Values of Python follow the rules of Arrow columns, in which text is never a number.
        let may_be_quoted = (is_bool || self.is_integer().is_some()) && !json.is_typed();
        if self.options.dialect.tolerance == Tolerance::Exact || !(is_time || may_be_quoted) {
            return Err(plain);
        }
        match string(value, "") {
            Ok(text) if self.options.dialect.is_null(&text) => self.push_null_for(Change::StatedNulls, &text),
            Ok(text) if is_time || words::null(text.trim()).is_some() && !self.is_float(&text) => {
                self.push_spelled(&text, plain)
            }
            Ok(text) => {
                self.push_field(&text, true)?;
                Ok(self.options.change(Change::Quoted, &text)?)
            }
            Err(_) if is_bool => self.push_spelled(value, plain),
            Err(_) => Err(plain),
        }
    }

    /// Whether the column has whole numbers. `None` if it has no numbers.
    pub(super) fn is_integer(&self) -> Option<bool> {
        match self.column {
            Column::Int32(_) | Column::Int64(_) | Column::UInt64(_) | Column::Decimal { scale: 0, .. } => {
                Some(true)
            }
            Column::Float32(_) | Column::Float64(_) | Column::Decimal { .. } => Some(false),
            _ => None,
        }
    }

    /// Whether a text is a value in this column of floats. `nan` is.
    fn is_float(&self, text: &str) -> bool {
        matches!(self.column, Column::Float32(_) | Column::Float64(_)) && text.parse::<f64>().is_ok()
    }

    /// Appends a text that is not in the plain spelling. `plain` says why not.
    pub(crate) fn push_spelled(&mut self, text: &str, plain: ValueError) -> Result<(), ValueError> {
        if self.options.dialect.tolerance == Tolerance::Exact {
            return Err(plain);
        }
        let trimmed = text.trim();
        // A nested value has appended parts of itself.
        let is_nested = matches!(
            self.column,
            Column::List { .. } | Column::Map { .. } | Column::Struct { .. } | Column::Vector { .. }
        );
        if let Some(null) = words::null(trimmed).filter(|_| !self.is_float(trimmed)) {
            return self.push_null_for(Change::Null(null), text);
        }
        if trimmed.len() < text.len() && !is_nested {
            self.push_field(trimmed, true)?;
            return Ok(self.options.change(Change::Spaces, text)?);
        }
        if let (Column::Bool(values), Some((value, pairs))) = (&mut self.column, words::boolean(text)) {
            self.options.change(Change::Booleans(pairs.first().unwrap_or_default()), text)?;
            values.append_value(value);
            return Ok(());
        }
        if self.is_integer().is_some() && (self.push_number(text)? || self.push_amount(text)?) {
            return Ok(());
        }
        if self.push_infinity(text)? || self.push_array(text)? {
            return Ok(());
        }
        let may_be_null = !is_nested && text.chars().all(|next| !matches!(next, '1'..='9'));
        let advice = if may_be_null { null_advice() } else { Phrase::default() };
        Err(ValueError { why: phrase!("{why}{advice}"; why = &plain.why, advice = advice), ..plain })
    }

    fn push_null_for(&mut self, change: Change, text: &str) -> Result<(), ValueError> {
        if !text.is_empty() || change != Change::StatedNulls {
            self.options.change(change, text)?;
        }
        self.push_null();
        Ok(())
    }

    /// Appends an amount of money. Returns false if the text is none. In a stream, nothing could check that all have one currency.
    fn push_amount(&mut self, text: &str) -> Result<bool, ValueError> {
        let amount = Amount::of(text).filter(|_| self.options.dialect.survey.is_some());
        let Some(Amount { number, currency, is_debit }) = amount else { return Ok(false) };
        if let Some(currency) = currency {
            let first = *self.options.currency.get_or_insert(currency);
            if first != currency {
                return Err(format!(
                    "{} has another currency than the earlier amounts in `{first}`; convert them to one, or keep the currency in a column of its own",
                    excerpt(text)
                )
                .into());
            }
            self.options.change(Change::Currency(currency), text)?;
        }
        if is_debit {
            self.options.change(Change::Debits, text)?;
        }
        self.options.settle_amount(&number, text)?;
        self.push_number(&number)
    }

    /// Appends a number with the decimal mark of its column. Returns false if the text is no number.
    fn push_number(&mut self, text: &str) -> Result<bool, ValueError> {
        let Some(readings) = Readings::of(text) else { return Ok(false) };
        let mark = self.options.mark_of(&readings, text, self.is_integer() == Some(true))?;
        let Some(number) = readings.with(mark.unwrap_or(DecimalMark::Point)) else { return Ok(false) };
        if number == text {
            let may_be_grouped = readings.is_ambiguous() && self.is_integer() == Some(true);
            let advice = if may_be_grouped {
                phrase!(
                    "; if the point separates thousands, say {decimal_mark}";
                    decimal_mark = Action::decimal_mark("comma")
                )
            } else {
                Phrase::default()
            };
            self.push_cell(number, false).map_err(|error| Phrase::join([error.why, advice], ""))?;
            return Ok(true);
        }
        self.options.change(Change::Numbers(mark), text)?;
        let pushed = self.push_cell(number, false);
        pushed.map_err(|error| phrase!("{why}, which is written {}", excerpt(text); why = error.why))?;
        Ok(true)
    }
}
