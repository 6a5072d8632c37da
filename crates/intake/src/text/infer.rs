//! Infers the types of columns from text.
//!
//! A column only gets a type if that keeps all its values. So numbers with leading zeros, or with more digits than a float can represent,
//! stay text. Words for missing values are null among numbers, times and bools, and text among other texts or by themselves.

use lineate_types::{Action, DataType, DateOrder, DecimalMark, Phrase, phrase};

use super::{Cell, settling, time_fields::unknown_spelling, typed, value};
use crate::{
    conversion_error::excerpt,
    dialect::Dialect,
    spelled::{money::Amount, numbers, times, words},
    survey::{Shown, Survey},
};

/// The maximum number of significant digits of a float.
const FLOAT_DIGITS: usize = 17;
/// All integers up to this one can be represented as a float.
const FLOAT_WHOLE: u64 = 1 << 53;
/// With a plus sign, so many digits are a telephone number.
const TELEPHONE_DIGITS: usize = 7;
/// The maximum length of a value that is shown, in characters.
const SHOWN_CHARACTERS: usize = 30;
/// After so many values that look like nothing else, a column is certainly text.
const TELLING_TEXTS: u64 = 1_000;
const MARKS: [DecimalMark; 2] = [DecimalMark::Point, DecimalMark::Comma];

/// The types that match all values of a column so far.
#[derive(Debug, Clone, Default)]
pub(crate) struct TypeInference {
    naive_times_are_utc: bool,
    /// How many values there are, and how many words for missing ones.
    values: u64,
    null_words: u64,
    /// Whether there was JSON, and a value of it that is not a string.
    is_json: bool,
    has_other_json: bool,
    bools: Bools,
    numbers: Numbers,
    times: Times,
}

#[derive(Debug, Clone, Default)]
struct Bools {
    count: u64,
    /// The pairs of words that have all of them.
    words: words::Pairs,
    values: Shown<bool>,
    /// Whether one was in another case than `true` and `false`.
    other_case: bool,
    /// The first value that is none.
    other: Option<String>,
}

#[derive(Debug, Clone, Default)]
struct Numbers {
    /// For each decimal mark: how many values are int64, and how many float64.
    fitting: [(u64, u64); 2],
    /// Whether one is certainly a number. `inf` can be a word.
    has_certain: bool,
    /// Whether amounts of money count as numbers.
    takes_amounts: bool,
    currency: Shown<&'static str>,
    /// How many are only digits in parentheses, as the numbers of notes are.
    in_parentheses: u64,
    /// The first one that is another number with each mark. One with a comma is preferred.
    ambiguous: Option<String>,
    /// Whether one has a comma, or is an amount whose point may separate thousands.
    has_comma: bool,
    /// The mark that the user or other values have settled.
    settled: Option<DecimalMark>,
    /// How many values look like numbers, and the first one that is not written as one.
    alike: u64,
    other: Option<String>,
}

#[derive(Debug, Clone, Default)]
struct Times {
    count: u64,
    /// How many have a stated format, a time of day, and a zone.
    formatted: u64,
    with_time: u64,
    with_zone: u64,
    order: Shown<DateOrder>,
    /// The first one that is another date in each order.
    ambiguous: Option<String>,
    /// The first value that is no time.
    other: Option<String>,
}

impl TypeInference {
    pub(crate) fn new(naive_times_are_utc: bool, dialect: &Dialect) -> Self {
        let numbers = Numbers { settled: dialect.stated.decimal_mark, ..Numbers::default() };
        let mut times = Times::default();
        times.order.see(dialect.stated.date_order);
        let naive_times_are_utc = naive_times_are_utc || dialect.zone.is_some();
        Self { naive_times_are_utc, numbers, times, ..Self::default() }
    }

    /// The same inference, for which amounts of money are numbers.
    pub(super) fn taking_amounts(mut self) -> Self {
        self.numbers.takes_amounts = true;
        self
    }

    /// Adds a cell. Returns false if it is null, or a word for that.
    pub(crate) fn see(&mut self, cell: Cell<'_>, dialect: &Dialect) -> bool {
        let (text, is_quoted) = match cell {
            Cell::Field { text, is_quoted } => (text, is_quoted),
            Cell::Number(text) if dialect.is_null(text) => return false,
            Cell::Number(text) => {
                self.values += 1;
                self.bools.see(text);
                self.numbers.fit(MARKS.map(|_| Some(text)));
                self.times.see(text, true, dialect);
                return true;
            }
            Cell::Json(raw) => return self.see_json(raw.get(), dialect),
        };
        if !is_quoted && (text.is_empty() || dialect.is_null(text)) {
            return false;
        }
        let text = text.trim();
        if words::null(text).is_some() || dialect.is_null(text) {
            self.null_words += 1;
            return false;
        }
        self.values += 1;
        if self.values > TELLING_TEXTS && self.bools.count + self.numbers.alike + self.times.count == 0 {
            return true;
        }
        self.bools.see(text);
        let is_number = self.numbers.see(text);
        self.times.see(text, is_number, dialect);
        true
    }

    fn see_json(&mut self, json: &str, dialect: &Dialect) -> bool {
        self.is_json = true;
        if json == "null" {
            return false;
        }
        let inner = json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        let tagged = typed::tagged_float(json);
        // A NaN without quotes is null in a column of any other type than floats.
        if tagged.is_some_and(f64::is_nan) {
            return false;
        }
        if inner.is_some_and(|text| words::null(text).is_some() || dialect.is_null(text)) {
            self.null_words += 1;
            return false;
        }
        self.values += 1;
        self.has_other_json |= inner.is_none();
        match inner {
            Some("Infinity" | "-Infinity") => self.numbers.see_infinity(),
            Some(text) => self.times.see(&text.replace("\\/", "/"), false, dialect),
            None if tagged.is_some() => {
                self.numbers.see_infinity();
                self.numbers.has_certain = true;
            }
            None if matches!(json, "true" | "false") => self.bools.see(json),
            None if json.starts_with(['{', '[']) => {}
            None => {
                self.numbers.fit(MARKS.map(|_| Some(json)));
                self.times.see(json, true, dialect);
            }
        }
        true
    }

    /// Asks the other rows and files about what the values of the column leave open. `separator` is that of a CSV file.
    pub(crate) fn settle(&mut self, survey: &Survey, column: &str, separator: Option<u8>) {
        if self.times.count == self.values && self.times.is_open() {
            self.times.order.see(survey.order(column));
        }
        let may_be_comma = self.numbers.has_comma || separator == Some(b';');
        if may_be_comma && self.numbers.is_open(self.values) {
            self.numbers.settled = survey.mark(column);
        }
    }

    /// Whether there was anything but nulls.
    pub(crate) fn has_cells(&self) -> bool {
        self.values + self.null_words > 0
    }

    /// How many cells are words for missing values.
    pub(crate) fn null_words(&self) -> u64 {
        self.null_words
    }

    /// Whether the values of a CSV column are bools that are not written like that in the file.
    pub(super) fn has_bools_in_other_case(&self) -> bool {
        self.data_type() == DataType::Bool && self.bools.other_case
    }

    /// Whether the values are both words of one pair, such as `yes` and `no`.
    pub(super) fn has_words_for_bools(&self) -> bool {
        let Bools { count, words, values, .. } = &self.bools;
        *count == self.values && words.first().is_some() && *values == Shown::Both
    }

    /// Whether there are dates, or times without a zone.
    pub(super) fn has_naive_times(&self) -> bool {
        self.times.with_zone < self.times.count
    }

    /// Whether only some of its times have a zone.
    pub(super) fn has_mixed_zones(&self) -> bool {
        (1..self.times.with_time).contains(&self.times.with_zone)
    }

    /// The type that keeps all values.
    pub(crate) fn data_type(&self) -> DataType {
        let is_true_or_false =
            self.bools.count == self.values && self.bools.words.first() == Some(("true", "false"));
        let of_times = self.times.data_type(self.values, self.naive_times_are_utc);
        let found = match () {
            () if self.values == 0 => None,
            () if is_true_or_false => Some(DataType::Bool),
            () if self.times.formatted == self.values && of_times.is_some() => of_times,
            () => self.numbers.data_type(self.values).or(of_times),
        };
        found.unwrap_or(if self.has_other_json { DataType::Json } else { DataType::String })
    }

    /// Whether there was JSON, whose strings are never numbers.
    pub(super) fn is_json(&self) -> bool {
        self.is_json
    }

    /// The decimal mark, if the column has numbers that are spelled with a comma or show that a point is none.
    pub(super) fn mark(&self) -> Option<DecimalMark> {
        let mark = self.numbers.data_type(self.values).and(self.numbers.mark(self.values));
        mark.filter(|mark| *mark == DecimalMark::Comma || self.numbers.has_comma)
    }

    /// Whether the column has numbers that can only have a decimal point.
    pub(super) fn has_points(&self) -> bool {
        let [point, comma] = self.numbers.fitting.map(|(_, floats)| floats == self.values);
        point && !comma
    }

    /// The order of its dates, if they have one.
    pub(super) fn order(&self) -> Option<DateOrder> {
        self.times.order.only().filter(|_| matches!(self.data_type(), DataType::Date | DataType::Timestamp))
    }

    /// The first value that is not written as a number, if that makes a column text although most of its values read as
    /// numbers. Digits alone are not one: they are a code with leading zeros.
    pub(crate) fn not_a_number(&self) -> Option<&str> {
        let found = self.numbers.other.as_deref().filter(|_| 2 * self.numbers.alike > self.values)?;
        let is_code = found.trim_start_matches('+').bytes().all(|byte| byte.is_ascii_digit());
        (!is_code && self.data_type() == DataType::String).then_some(found)
    }

    /// Why a column of what look like times, or of numbers with marks, stays text, and what settles it.
    pub(crate) fn doubt(&self) -> Option<Phrase> {
        let Self { values, numbers, times, .. } = self;
        if *values == 0 || self.data_type() != DataType::String {
            return None;
        }
        if numbers.currency == Shown::Both && numbers.alike == *values {
            return Some("its amounts have several currencies".into());
        }
        if let Some(other) = self.bools.other.as_ref().filter(|_| self.bools.are_most(*values)) {
            return Some(phrase!(
                "most of its values are booleans, but {} is not; if it stands for a missing value, name it with {null_text}",
                excerpt(other);
                null_text = Action::option_null_text()
            ));
        }
        match (&times.other, &times.ambiguous, &numbers.ambiguous) {
            (None, ..) if times.count == *values && times.order == Shown::Both => {
                Some("some of its dates have the day first, and others or the stated order the month".into())
            }
            (None, Some(date), _) if times.is_open() => Some(settling::open_order(date)),
            (Some(other), ..) if 2 * times.count > *values => Some(phrase!(
                "most of its values are times, but {} is not; if it stands for a missing value, name it with {null_text}",
                excerpt(other);
                null_text = Action::option_null_text()
            )),
            (Some(other), ..) if is_like_date(other) => unknown_spelling(other)
                .map(|advice| phrase!("{} is not read as a time; {advice}", excerpt(other); advice = advice)),
            (.., Some(number)) if numbers.is_open(*values) => Some(settling::open_mark(number)),
            _ if numbers.has_comma && numbers.other.is_none() && numbers.alike == *values => {
                Some("its numbers do not all have the same decimal mark, or not the stated one".into())
            }
            _ => None,
        }
    }
}

impl Bools {
    fn see(&mut self, text: &str) {
        if let Some((value, pairs)) = words::boolean(text) {
            let words = pairs.first().unwrap_or_default();
            self.count += 1;
            self.words.keep(pairs);
            self.values.see(Some(value));
            self.other_case |= text != words.0 && text != words.1;
        } else if self.other.is_none() {
            self.other = Some(text.chars().take(SHOWN_CHARACTERS).collect());
        }
    }

    /// Whether nine in ten of so many values are words of one pair.
    fn are_most(&self, values: u64) -> bool {
        self.words.first().is_some_and(|words| words != ("1", "0")) && 10 * self.count >= 9 * values
    }
}

impl Numbers {
    /// Returns whether the text is a number.
    fn see(&mut self, text: &str) -> bool {
        if matches!(text, "Infinity" | "-Infinity" | "inf" | "-inf" | "Inf" | "-Inf") {
            self.see_infinity();
            return true;
        }
        let plain = numbers::Readings::of(text);
        let amount = (self.takes_amounts && plain.is_none()).then(|| Amount::of(text)).flatten();
        let digits = amount.as_ref().map_or(text, |amount| &amount.number);
        let Some(number) = plain.or_else(|| numbers::Readings::of(digits)).filter(|_| !is_code(digits))
        else {
            self.alike += u64::from(has_unit(text) || is_code(text));
            self.other.get_or_insert_with(|| text.chars().take(SHOWN_CHARACTERS).collect());
            return false;
        };
        if let Some(Amount { currency, .. }) = amount {
            self.currency.see(currency);
            self.in_parentheses += u64::from(currency.is_none() && !digits.contains(['.', ',']));
        }
        let has_comma = text.contains(',') || amount.is_some() && number.is_ambiguous();
        if number.is_ambiguous() && (self.ambiguous.is_none() || has_comma && !self.has_comma) {
            self.ambiguous = Some(text.to_owned());
        }
        self.has_comma |= has_comma;
        self.fit(MARKS.map(|mark| number.with(mark)));
        true
    }

    /// Adds a finite number, in its plain form for each mark.
    fn fit(&mut self, plain: [Option<&str>; 2]) {
        let fits = |number: Option<&str>| {
            number.map_or((false, false), |number| (is_int64(number), is_float64(number)))
        };
        let with_point = fits(plain[0]);
        let found = [with_point, if plain[0] == plain[1] { with_point } else { fits(plain[1]) }];
        for ((integers, floats), (is_integer, is_float)) in self.fitting.iter_mut().zip(found) {
            *integers += u64::from(is_integer);
            *floats += u64::from(is_float);
        }
        self.has_certain = true;
        self.alike += 1;
    }

    fn see_infinity(&mut self) {
        self.fitting.iter_mut().for_each(|(_, floats)| *floats += 1);
        self.alike += 1;
    }

    /// The type of so many values with each mark.
    fn types(&self, values: u64) -> [Option<DataType>; 2] {
        self.fitting.map(|(integers, floats)| match () {
            () if self.currency == Shown::Both || self.in_parentheses == values => None,
            () if integers == values => Some(DataType::Int64),
            () => (floats == values && self.has_certain).then_some(DataType::Float64),
        })
    }

    /// Whether they are numbers with both marks, but other ones.
    fn is_open(&self, values: u64) -> bool {
        self.settled.is_none() && self.ambiguous.is_some() && self.types(values).iter().all(Option::is_some)
    }

    fn mark(&self, values: u64) -> Option<DecimalMark> {
        match self.types(values) {
            _ if self.settled.is_some() => self.settled,
            _ if self.is_open(values) && self.has_comma => None,
            [None, Some(_)] if self.has_comma || self.fitting[0] < self.fitting[1] => {
                Some(DecimalMark::Comma)
            }
            _ => Some(DecimalMark::Point),
        }
    }

    fn data_type(&self, values: u64) -> Option<DataType> {
        let [point, comma] = self.types(values);
        if self.mark(values)? == DecimalMark::Point { point } else { comma }
    }
}

impl Times {
    fn see(&mut self, text: &str, is_number: bool, dialect: &Dialect) {
        // A serial date is only told from a number by the time of day that was joined with it.
        let formatted =
            if text.contains(' ') { dialect.stated_time(text) } else { dialect.formatted_time(text) };
        let Some(time) = formatted.or_else(|| if is_number { None } else { times::Readings::of(text) })
        else {
            // RFC 3339 has a few more forms. Microseconds, such as `123us`, probably have another meaning here.
            if text.as_bytes().get(4) == Some(&b'-')
                && self.other.is_none()
                && value::timestamp(text, true).is_ok()
            {
                (self.count, self.with_time) = (self.count + 1, self.with_time + 1);
                self.with_zone += u64::from(value::timestamp(text, false).is_ok());
            } else {
                self.other.get_or_insert_with(|| text.chars().take(SHOWN_CHARACTERS).collect());
            }
            return;
        };
        self.count += 1;
        self.formatted += u64::from(formatted.is_some());
        self.with_time += u64::from(time.time.is_some());
        self.with_zone += u64::from(time.zone.is_some());
        self.order.see(time.decided());
        if time.is_ambiguous() {
            self.ambiguous.get_or_insert_with(|| text.to_owned());
        }
    }

    /// Whether nothing decides the order of its dates.
    fn is_open(&self) -> bool {
        self.ambiguous.is_some() && self.order == Shown::Neither
    }

    fn data_type(&self, values: u64, naive_times_are_utc: bool) -> Option<DataType> {
        match () {
            () if self.count < values || self.is_open() || self.order == Shown::Both => None,
            () if self.with_time == 0 => Some(DataType::Date),
            () => (naive_times_are_utc || self.with_zone == values).then_some(DataType::Timestamp),
        }
    }
}

/// Whether digits identify something: they have leading zeros, or are a telephone number or an IP address.
fn is_code(text: &str) -> bool {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let is_padded = matches!(unsigned.as_bytes(), [b'0', b'0'..=b'9', ..]);
    let is_dialled = |next: char| next.is_ascii_digit() || next == ' ';
    let is_telephone =
        text.starts_with('+') && unsigned.len() >= TELEPHONE_DIGITS && unsigned.chars().all(is_dialled);
    let is_address = text.len() >= "1.100.100.100".len() && text.parse::<std::net::Ipv4Addr>().is_ok();
    (is_padded && numbers::Readings::of(text).is_some()) || is_telephone || is_address
}

/// Whether a text has three parts like a date: `1/31/24 06:00`, `31-JAN-24`, `20240131 0600`.
fn is_like_date(text: &str) -> bool {
    let date = text.split([' ', 'T']).next().unwrap_or_default();
    let has_parts = |mark: char| date.split(mark).filter(|part| (1..=4).contains(&part.len())).count() == 3;
    text.starts_with(|first: char| first.is_ascii_digit())
        && (has_parts('/') || date.len() <= 10 && has_parts('-') || date.len() == 8 && has_parts('.'))
}

/// Whether a text is a number with the sign of a currency or of percent: `$1,200.50` or `5%`.
fn has_unit(text: &str) -> bool {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let number = unsigned.trim_matches(['$', '€', '£', '¥', '%']);
    number.len() < unsigned.len() && numbers::Readings::of(number.trim()).is_some()
}

/// Returns true for 64-bit integers. Negative zero is excluded, because an integer cannot represent it.
fn is_int64(number: &str) -> bool {
    number != "-0" && number.parse::<i64>().is_ok()
}

/// Returns true for finite numbers that a float can represent with all digits. Integers must not exceed 2^53.
fn is_float64(number: &str) -> bool {
    if !number.contains(['.', 'e', 'E']) {
        return number.parse::<i64>().is_ok_and(|whole| whole.unsigned_abs() <= FLOAT_WHOLE);
    }
    let Some(float) = number.parse::<f64>().ok().filter(|float| float.is_finite()) else { return false };
    if number.len() <= FLOAT_DIGITS {
        return true;
    }
    let significant = |number: &str| {
        let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
        mantissa.replace(['-', '+', '.'], "").trim_matches('0').to_owned()
    };
    let digits = significant(number);
    // NumPy prints more digits than a float needs.
    let is_printed = || {
        u16::try_from(digits.len() - 1)
            .is_ok_and(|places| significant(&format!("{float:.*e}", places.into())) == digits)
    };
    digits.len() <= FLOAT_DIGITS || is_printed()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_cells(values: &[&str]) -> TypeInference {
        let dialect = Dialect::default();
        let mut inference = TypeInference::new(false, &dialect);
        values.iter().for_each(|text| _ = inference.see(Cell::Field { text, is_quoted: false }, &dialect));
        inference
    }

    fn of_json(values: &[&str]) -> String {
        let dialect = Dialect::default();
        let mut inference = TypeInference::new(false, &dialect);
        for value in values {
            inference.see(Cell::Json(serde_json::from_str(value).expect("JSON")), &dialect);
        }
        inference.data_type().to_string()
    }

    #[test]
    fn csv_columns_get_a_type_only_if_it_keeps_all_values() {
        for (values, expected) in [
            (&["1", "", "-2"][..], "int64"),
            (&["1", "2.5", "1e3", "NaN"], "float64"),
            (&["1", "nan", "NA", "+1"], "int64"),
            (&["9007199254740993", "0.5"], "string"),
            (&["9007199254740992", "0.5"], "float64"),
            (&["02134", "10001"], "string"),
            (&["+4915112345"], "string"),
            (&["192.168.100.200"], "string"),
            (&["9223372036854775808"], "string"),
            (&["0.1234567890123456789"], "string"),
            (&["1.000000000000000056e-01", "19.990000000000000000", ".5"], "float64"),
            (&["1.234", "12,5"], "float64"),
            (&["1.234", "1.234.567"], "int64"),
            (&["1,234", "12"], "string"),
            (&["1,5", "1.5"], "string"),
            (&["-0"], "float64"),
            (&["NaN"], "string"),
            (&["NA", "DE"], "string"),
            (&["true", "false"], "bool"),
            (&["True", "", "False", "NA"], "bool"),
            (&["True", "x"], "string"),
            (&["2013-06-01", "2013-06-02"], "date"),
            (&["2013-06-01", "2013-06-31"], "string"),
            (&["03/04/2024", "13/04/2024", "NULL"], "date"),
            (&["03/04/2024"], "string"),
            (&["04/13/2024", "13/04/2024"], "string"),
            (&["007", "008"], "string"),
            (&["true", "1"], "string"),
            (&["2013-06-01T12:00:00Z", "2013-06-01T12:00:00+02:00"], "timestamp"),
            (&["2013-06-01T12:00:00"], "string"),
            (&["12345us"], "string"),
            (&["", ""], "string"),
            (&["1", "x"], "string"),
        ] {
            assert_eq!(of_cells(values).data_type().to_string(), expected, "{values:?}");
        }
    }

    #[test]
    fn what_makes_a_column_of_numbers_text_is_found() {
        for (values, expected) in [
            (&["1.5", "2", "unknown"][..], Some("unknown")),
            (&["$1,200.50", "-$3"], Some("$1,200.50")),
            (&["5%", "7.5 %"], Some("5%")),
            (&["$", "$$"], None),
            (&["1.5", "2"], None),
            (&["a", "1", "b"], None),
            (&["02134", "10001"], None),
            (&["2013-06-01", "2013-06-02"], None),
        ] {
            assert_eq!(of_cells(values).not_a_number(), expected, "{values:?}");
        }
    }

    #[test]
    fn json_fields_with_values_of_several_types_stay_json() {
        for (values, expected) in [
            (&["1", "null"][..], "int64"),
            (&["1", "1.5", "\"NaN\""], "float64"),
            (&["\"a\"", "\"1\""], "string"),
            (&["\"98101\"", "\"10001\""], "string"),
            (&["true"], "bool"),
            (&["\"true\""], "string"),
            (&["\"2013-06-01T12:00:00Z\""], "timestamp"),
            (&["1", "\"a\""], "json"),
            (&["[1]", "[2]"], "json"),
            (&["{\"a\":1}"], "json"),
            (&["123456789012345678901234567890"], "json"),
            (&["null"], "string"),
        ] {
            assert_eq!(of_json(values), expected, "{values:?}");
        }
    }
}
