//! The conditions and orders of MLflow's searches, such as ``metrics.auc > 0.9 and tags.`team` = 'a'``.

use std::{cmp::Ordering, iter::Peekable};

use lineate_service::{Error, Result};
use serde_json::Value;

use super::{list, text};

/// The maximum length of a search expression.
const LETTERS: usize = 8_192;

/// The value of a column.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum ColumnValue {
    Number(f64),
    Text(String),
}

/// A column of what is searched: `metrics`, `params`, `tags`, `datasets` or `attributes`, and the key there.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Column {
    pub(super) table: String,
    pub(super) key: String,
}

/// What a search can be about.
pub(super) struct Searched {
    pub(super) attributes: &'static [&'static str],
    /// Tables whose keys are up to the clients.
    pub(super) tables: &'static [&'static str],
}

/// Conditions that must all hold.
#[derive(Debug)]
pub(super) struct Filter(Vec<(Column, Test)>);

/// Columns by which the results of a search are sorted, the most important one first, each with whether its greatest value comes first.
#[derive(Debug)]
pub(super) struct Orders(Vec<(Column, bool)>);

/// What a condition asks of a value.
#[derive(Debug)]
enum Test {
    /// Comparing it with this value has one of these results. `None` is for values that cannot be compared.
    Compared(&'static [Option<Ordering>], ColumnValue),
    /// It matches a pattern, in which `%` matches any characters and `_` one character.
    Like { pattern: String, any_case: bool },
    /// Whether it is one of these texts.
    OneOf { texts: Vec<String>, expected: bool },
    /// Whether it is missing.
    Missing(bool),
}

#[derive(Debug)]
enum Word {
    Bare(String),
    Quoted(String),
    Operator(String),
    /// A parenthesis or a comma.
    Mark(char),
}

type Words = Peekable<std::vec::IntoIter<Word>>;

impl ColumnValue {
    /// The value of a field. None if it has another type.
    pub(super) fn of(value: &Value) -> Option<Self> {
        match value {
            Value::Number(number) => number.as_f64().map(Self::Number),
            Value::String(text) => Some(Self::Text(text.clone())),
            _ => None,
        }
    }
}

impl Searched {
    /// # Errors
    /// One of these columns is not there. Without an error, the search would find nothing.
    fn check<'c>(&self, mut columns: impl Iterator<Item = &'c Column>) -> Result<()> {
        let is_unknown = |Column { table, key }: &&Column| match table.as_str() {
            "attributes" => !self.attributes.contains(&key.as_str()),
            table => !self.tables.contains(&table),
        };
        let Some(Column { table, key }) = columns.find(is_unknown) else { return Ok(()) };
        Err(Error::Invalid(format!(
            "this cannot be searched by `{table}.{key}`; there are {}, and the attributes {}",
            self.tables.join(", "),
            self.attributes.join(", ")
        )))
    }
}

impl Filter {
    /// Reads the field `filter` of a request.
    ///
    /// # Errors
    /// The text has another form than `column operator value`, joined by `and`, or a column is not there.
    pub(super) fn of(fields: &Value, searched: &Searched) -> Result<Self> {
        let filter = Self::parse(text(fields, "filter").unwrap_or_default())?;
        searched.check(filter.0.iter().map(|(column, _)| column))?;
        Ok(filter)
    }

    fn parse(text: &str) -> Result<Self> {
        let other = || {
            Error::Invalid(format!("`{text}` is not understood; write metrics.auc > 0.9 and tags.team = 'a'"))
        };
        let mut words = words(text).ok_or_else(other)?.into_iter().peekable();
        let mut conditions = Vec::new();
        while words.peek().is_some() {
            let column = column(&mut words).ok_or_else(other)?;
            conditions.push((column, Test::read(&mut words).ok_or_else(other)?));
            match words.next() {
                None => break,
                Some(Word::Bare(and)) if and.eq_ignore_ascii_case("and") => {}
                Some(_) => return Err(other()),
            }
        }
        Ok(Self(conditions))
    }

    /// Changes the texts with which an attribute is compared.
    pub(super) fn map_texts(mut self, attribute: &str, change: impl Fn(&str) -> &str) -> Self {
        let is_meant = |Column { table, key }: &Column| table == "attributes" && key == attribute;
        for (_, test) in self.0.iter_mut().filter(|(column, _)| is_meant(column)) {
            let texts = match test {
                Test::Compared(_, ColumnValue::Text(text)) | Test::Like { pattern: text, .. } => {
                    std::slice::from_mut(text)
                }
                Test::OneOf { texts, .. } => texts.as_mut_slice(),
                Test::Compared(_, ColumnValue::Number(_)) | Test::Missing(_) => continue,
            };
            for text in texts {
                *text = change(text).to_owned();
            }
        }
        self
    }

    /// Whether all conditions hold. If a column has several values, one is enough.
    pub(super) fn matches<Values>(&self, values_of: impl Fn(&Column) -> Values) -> bool
    where
        Values: IntoIterator<Item = ColumnValue>,
    {
        self.0.iter().all(|(column, test)| {
            let mut values = values_of(column).into_iter().peekable();
            if values.peek().is_none() {
                return test.holds(None);
            }
            values.any(|value| test.holds(Some(&value)))
        })
    }
}

impl Test {
    /// Reads what follows a column; none if it has another form.
    fn read(words: &mut Words) -> Option<Self> {
        use Ordering::{Equal, Greater, Less};

        let allowed: &[Option<Ordering>] = match words.next()? {
            Word::Operator(operator) => match operator.as_str() {
                "=" => &[Some(Equal)],
                "!=" => &[Some(Less), Some(Greater), None],
                "<" => &[Some(Less)],
                "<=" => &[Some(Less), Some(Equal)],
                ">" => &[Some(Greater)],
                ">=" => &[Some(Greater), Some(Equal)],
                _ => return None,
            },
            Word::Bare(operator) => return Self::read_named(&operator.to_ascii_lowercase(), words),
            Word::Quoted(_) | Word::Mark(_) => return None,
        };
        match words.next()? {
            Word::Quoted(text) => Some(Self::Compared(allowed, ColumnValue::Text(text))),
            Word::Bare(number) => Some(Self::Compared(allowed, ColumnValue::Number(number.parse().ok()?))),
            Word::Operator(_) | Word::Mark(_) => None,
        }
    }

    fn read_named(operator: &str, words: &mut Words) -> Option<Self> {
        match operator {
            "like" | "ilike" => match words.next()? {
                Word::Quoted(pattern) => Some(Self::Like { pattern, any_case: operator == "ilike" }),
                _ => None,
            },
            "in" => Some(Self::OneOf { texts: texts(words)?, expected: true }),
            "not" if is_next(words, "in") => Some(Self::OneOf { texts: texts(words)?, expected: false }),
            "is" => {
                let expected = !is_next(words, "not");
                is_next(words, "null").then_some(Self::Missing(expected))
            }
            _ => None,
        }
    }

    fn holds(&self, found: Option<&ColumnValue>) -> bool {
        match (self, found) {
            (Self::Missing(expected), found) => found.is_none() == *expected,
            (_, None) => false,
            (Self::Compared(allowed, wanted), Some(found)) => allowed.contains(&compared(found, wanted)),
            (Self::Like { pattern, any_case: true }, Some(ColumnValue::Text(text))) => {
                is_like(&text.to_lowercase(), &pattern.to_lowercase())
            }
            (Self::Like { pattern, any_case: false }, Some(ColumnValue::Text(text))) => {
                is_like(text, pattern)
            }
            (Self::OneOf { texts, expected }, Some(ColumnValue::Text(text))) => {
                texts.contains(text) == *expected
            }
            (Self::Like { .. } | Self::OneOf { .. }, Some(ColumnValue::Number(_))) => false,
        }
    }
}

impl Orders {
    /// Reads the field `order_by` of a request. If it has none, this is the `usual` order.
    ///
    /// # Errors
    /// One of them has another form, or a column is not there.
    pub(super) fn of(fields: &Value, usual: &str, searched: &Searched) -> Result<Self> {
        let orders = list(fields, "order_by").map(|entry| match text(entry, "field_name") {
            // In searches for logged models.
            Some(field) => {
                let (table, key) = field.split_once('.').unwrap_or(("attributes", field));
                let is_ascending = entry.get("ascending").and_then(Value::as_bool).unwrap_or(true);
                Ok((Column { table: table.to_owned(), key: key.to_owned() }, !is_ascending))
            }
            None => order(entry.as_str().unwrap_or_default()),
        });
        let orders: Vec<(Column, bool)> = orders.collect::<Result<_>>()?;
        searched.check(orders.iter().map(|(column, _)| column))?;
        if orders.is_empty() { Ok(Self(vec![order(usual)?])) } else { Ok(Self(orders)) }
    }

    /// Sorts what was found. The sort is stable, and missing values come last.
    pub(super) fn sort<T>(&self, found: &mut [T], value_of: impl Fn(&T, &Column) -> Option<ColumnValue>) {
        for (column, is_descending) in self.0.iter().rev() {
            let value = |one: &T| value_of(one, column);
            found.sort_by(|one, other| in_order(value(one).as_ref(), value(other).as_ref(), *is_descending));
        }
    }
}

/// Reads an order, such as `metrics.auc DESC`. Returns the column, and whether the greatest value comes first.
///
/// # Errors
/// The text has another form.
fn order(text: &str) -> Result<(Column, bool)> {
    let other = || Error::Invalid(format!("`{text}` is not an order; write metrics.auc DESC"));
    let mut words = words(text).ok_or_else(other)?.into_iter().peekable();
    let column = column(&mut words).ok_or_else(other)?;
    match words.next() {
        None => Ok((column, false)),
        Some(Word::Bare(word)) if word.eq_ignore_ascii_case("asc") => Ok((column, false)),
        Some(Word::Bare(word)) if word.eq_ignore_ascii_case("desc") => Ok((column, true)),
        Some(_) => Err(other()),
    }
}

/// Compares two values of a column in an order. NaN sorts after all numbers, and missing values are last.
fn in_order(one: Option<&ColumnValue>, other: Option<&ColumnValue>, is_descending: bool) -> Ordering {
    let group = |found: Option<&ColumnValue>| match found {
        Some(ColumnValue::Number(number)) if !number.is_nan() => 0,
        Some(ColumnValue::Text(_)) => 1,
        Some(ColumnValue::Number(_)) => 2,
        None => 3,
    };
    let within = match (one, other) {
        (Some(ColumnValue::Number(one)), Some(ColumnValue::Number(other))) => one.total_cmp(other),
        (Some(ColumnValue::Text(one)), Some(ColumnValue::Text(other))) => one.cmp(other),
        _ => Ordering::Equal,
    };
    group(one).cmp(&group(other)).then(if is_descending { within.reverse() } else { within })
}

fn compared(one: &ColumnValue, other: &ColumnValue) -> Option<Ordering> {
    match (one, other) {
        (ColumnValue::Number(one), ColumnValue::Number(other)) => one.partial_cmp(other),
        (ColumnValue::Text(one), ColumnValue::Text(other)) => Some(one.cmp(other)),
        (ColumnValue::Number(one), ColumnValue::Text(other)) => one.partial_cmp(&other.parse().ok()?),
        (ColumnValue::Text(one), ColumnValue::Number(other)) => one.parse::<f64>().ok()?.partial_cmp(other),
    }
}

/// Whether a text matches a pattern, in which `%` matches any characters and `_` one character.
fn is_like(text: &str, pattern: &str) -> bool {
    let [found, pattern] = [text, pattern].map(|text| text.chars().collect::<Vec<_>>());
    let (mut at, mut next, mut any) = (0, 0, None);
    while let Some(letter) = found.get(at) {
        match pattern.get(next) {
            Some('%') => {
                any = Some((next, at));
                next += 1;
            }
            Some(wanted) if *wanted == '_' || wanted == letter => {
                at += 1;
                next += 1;
            }
            // Backtrack: the last `%` matches one more character.
            _ => match any {
                Some((percent, from)) => {
                    any = Some((percent, from + 1));
                    at = from + 1;
                    next = percent + 1;
                }
                None => return false,
            },
        }
    }
    pattern.iter().skip(next).all(|letter| *letter == '%')
}

/// Reads a list of texts in parentheses.
fn texts(words: &mut Words) -> Option<Vec<String>> {
    let mut texts = Vec::new();
    words.next_if(|word| matches!(word, Word::Mark('(')))?;
    loop {
        match words.next()? {
            Word::Quoted(text) => texts.push(text),
            // Clients write `('a',)` for a single one.
            Word::Mark(')') if !texts.is_empty() => return Some(texts),
            _ => return None,
        }
        match words.next()? {
            Word::Mark(',') => {}
            Word::Mark(')') => return Some(texts),
            _ => return None,
        }
    }
}

/// Takes the next word if it is this one.
fn is_next(words: &mut Words, wanted: &str) -> bool {
    let is_wanted = |word: &Word| matches!(word, Word::Bare(word) if word.eq_ignore_ascii_case(wanted));
    words.next_if(is_wanted).is_some()
}

fn column(words: &mut Words) -> Option<Column> {
    let Word::Bare(word) = words.next()? else { return None };
    let (table, key) = match word.split_once('.') {
        Some((table, "")) => match words.next()? {
            Word::Quoted(key) => (table.to_owned(), key),
            _ => return None,
        },
        Some((table, key)) => (table.to_owned(), key.to_owned()),
        None => ("attributes".to_owned(), word),
    };
    let table = match table.to_ascii_lowercase().as_str() {
        "metric" | "metrics" => "metrics",
        "param" | "params" | "parameter" | "parameters" => "params",
        "tag" | "tags" => "tags",
        "dataset" | "datasets" => "datasets",
        "attr" | "attribute" | "attributes" | "run" => "attributes",
        _ => return None,
    };
    let key = match (table, key.as_str()) {
        // As the pages of MLflow call them.
        ("attributes", "created" | "Created") => "start_time".to_owned(),
        ("attributes", "run name" | "Run name" | "Run Name") => "run_name".to_owned(),
        _ => key,
    };
    Some(Column { table: table.to_owned(), key })
}

/// The tokens of a search; none if a quote is not closed, or if it is too long.
fn words(text: &str) -> Option<Vec<Word>> {
    let (mut words, mut letters) = (Vec::new(), text.chars().peekable());
    if text.len() > LETTERS {
        return None;
    }
    while let Some(letter) = letters.next() {
        match letter {
            _ if letter.is_whitespace() => {}
            '\'' | '"' | '`' => {
                let mut quoted = String::new();
                loop {
                    match letters.next()? {
                        // As in MLflow, a doubled quote does not end the text, and stays doubled.
                        next if next == letter => match letters.next_if_eq(&letter) {
                            Some(second) => quoted.extend([next, second]),
                            None => break,
                        },
                        next => quoted.push(next),
                    }
                }
                words.push(Word::Quoted(quoted));
            }
            '(' | ')' | ',' => words.push(Word::Mark(letter)),
            '=' | '!' | '<' | '>' => {
                let mut operator = String::from(letter);
                operator.extend(letters.next_if_eq(&'='));
                words.push(Word::Operator(operator));
            }
            _ => {
                let mut bare = String::from(letter);
                let is_part = |next: &char| !next.is_whitespace() && !"'\"`=!<>(),".contains(*next);
                while let Some(next) = letters.next_if(is_part) {
                    bare.push(next);
                }
                words.push(Word::Bare(bare));
            }
        }
    }
    Some(words)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn conditions_are_read_as_mlflow_writes_them() {
        let value_of = |column: &Column| match (column.table.as_str(), column.key.as_str()) {
            ("metrics", "val auc") => Some(ColumnValue::Number(0.75)),
            ("params", "depth") => Some(ColumnValue::Text("12".into())),
            ("attributes", "status") => Some(ColumnValue::Text("FINISHED".into())),
            ("attributes", "run_name") => Some(ColumnValue::Text("first".into())),
            _ => None,
        };
        for (text, expected) in [
            ("", true),
            ("metrics.`val auc` > 0.5 and params.depth = '12'", true),
            ("metric.\"val auc\">=0.75 AND status='FINISHED'", true),
            ("params.depth > 9", true),
            ("attributes.status != 'FINISHED'", false),
            ("attribute.status LIKE 'FIN%D'", true),
            ("attributes.`Run Name` = 'first'", true),
            ("attribute.status like 'fin%'", false),
            ("attribute.status ILIKE '%n_sh%'", true),
            ("tags.none != 'a'", false),
            ("metrics.`val auc` != 0.5 and params.depth != '1'", true),
            ("status IN ('FAILED', 'FINISHED')", true),
            ("status not in ('FINISHED',)", false),
            ("tags.none IS NULL and params.depth is not null", true),
            ("tags.none is not null", false),
        ] {
            let filter = Filter::parse(text).expect(text);
            assert_eq!(filter.matches(value_of), expected, "{text}");
        }
        for text in [
            "metrics",
            "metrics.a >",
            "a = 'b",
            "a = 'b' or c = 'd'",
            "what.a = 1",
            "a = b",
            "metrics.a == 1",
            "params.a == '1'",
            "params.a ! '1'",
            "a IN ()",
            "a IN 'b'",
            "a IN ('b'",
            "a is 'b'",
            "a not 'b'",
            "a like 1",
        ] {
            assert!(Filter::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_search_by_what_is_not_there_is_refused() {
        let searched = Searched { attributes: &["name"], tables: &["tags"] };
        let search = |filter: &str, order: &str| {
            let fields = json!({"filter": filter, "order_by": [order]});
            Filter::of(&fields, &searched).and(Orders::of(&fields, "name", &searched)).map(drop)
        };
        assert!(search("name = 'a' and tags.any = 'b'", "tags.any DESC").is_ok());
        for (filter, order) in [("nmae = 'a'", "name"), ("metrics.auc > 1", "name"), ("", "auc")] {
            let refused = search(filter, order).expect_err("is not there").to_string();
            assert!(refused.contains("attributes name"), "{filter} {order}: {refused}");
        }
    }

    #[test]
    fn orders_put_missing_values_last() {
        assert_eq!(
            order("metrics.auc desc").map(|(column, down)| (column.key, down)).ok(),
            Some(("auc".into(), true))
        );
        assert!(order("start_time").is_ok_and(|(column, down)| column.table == "attributes" && !down));
        assert!(order("a b").is_err());
        let (one, two) = (ColumnValue::Number(1.0), ColumnValue::Number(2.0));
        assert_eq!(in_order(Some(&one), Some(&two), false), Ordering::Less);
        assert_eq!(in_order(Some(&one), Some(&two), true), Ordering::Greater);
        let (none, text) = (ColumnValue::Number(f64::NAN), ColumnValue::Text("a".into()));
        for is_descending in [false, true] {
            for (before, after) in [(Some(&one), None), (Some(&one), Some(&none)), (Some(&one), Some(&text))]
            {
                assert_eq!(in_order(before, after, is_descending), Ordering::Less);
                assert_eq!(in_order(after, before, is_descending), Ordering::Greater);
            }
        }
    }
}
