//! Translates the patterns of `SIMILAR TO` and `to_char` into those for which the engine returns the right result.

use arrow::{
    array::{ArrayRef, AsArray, StringArray},
    compute::cast,
    datatypes::DataType,
};
use datafusion::{
    common::{ScalarValue, plan_err},
    error::Result as EngineResult,
    logical_expr::{Expr, Operator, binary_expr},
};

use super::{kernel::Kernel, replace};

/// The fields of PostgreSQL's formats in any case, and those of `strftime`. A field stands before those that it starts with.
const NUMBERS: [(&str, &str); 15] = [
    ("YYYY", "%Y"),
    ("YY", "%y"),
    ("IYYY", "%G"),
    ("IW", "%V"),
    ("MM", "%m"),
    ("DDD", "%j"),
    ("DD", "%d"),
    ("HH24", "%H"),
    ("HH12", "%I"),
    ("HH", "%I"),
    ("MI", "%M"),
    ("SS", "%S"),
    ("MS", "%3f"),
    ("US", "%6f"),
    ("Q", "%q"),
];
/// The fields whose case is that of their result.
const WORDS: [(&str, &str); 8] = [
    ("FMMonth", "%B"),
    ("FMDay", "%A"),
    ("Mon", "%b"),
    ("Dy", "%a"),
    ("AM", "%p"),
    ("PM", "%p"),
    ("am", "%P"),
    ("pm", "%P"),
];

#[derive(Debug, PartialEq, Eq, Hash)]
enum Pattern {
    /// The engine ignores the escape character.
    Similar { escape: char },
    /// The engine only knows `strftime`, and returns other formats as they are.
    Time,
    /// The engine ignores all formats but two.
    Duration,
}

/// Translates the pattern of a part, if it has one.
pub(super) fn correct(mut part: Expr, first: &DataType) -> EngineResult<Expr> {
    match part {
        Expr::SimilarTo(mut test) => {
            Pattern::Similar { escape: test.escape_char.unwrap_or('\\') }.apply(&mut test.pattern)?;
            let operator = if test.negated { Operator::RegexNotMatch } else { Operator::RegexMatch };
            return Ok(binary_expr(*test.expr, operator, *test.pattern));
        }
        Expr::ScalarFunction(ref mut call) => match (call.func.name(), call.args.get_mut(1), first) {
            ("to_char", Some(format), DataType::Duration(_)) => Pattern::Duration.apply(format)?,
            ("to_char", Some(format), _) => Pattern::Time.apply(format)?,
            _ => {}
        },
        _ => {}
    }
    Ok(part)
}

impl Pattern {
    /// A constant is translated at once, so that `apply` refuses a wrong one.
    fn apply(self, pattern: &mut Expr) -> EngineResult<()> {
        match pattern {
            Expr::Literal(ScalarValue::Utf8(Some(text)), _) => *text = self.translate(text)?,
            computed => replace(computed, |computed| self.call(computed)),
        }
        Ok(())
    }

    fn translate(&self, text: &str) -> EngineResult<String> {
        match self {
            Self::Similar { escape } => similar_as_regex(text, *escape),
            Self::Time if !text.contains('%') => as_strftime(text),
            Self::Duration if !["pretty", "iso8601", ""].contains(&text.to_lowercase().as_str()) => {
                plan_err!("the format of a duration is 'pretty' or 'ISO8601'")
            }
            _ => Ok(text.to_owned()),
        }
    }
}

impl Kernel for Pattern {
    const NAME: &'static str = "translate_pattern";

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        let texts = cast(values, &DataType::Utf8)?;
        let translated =
            texts.as_string::<i32>().iter().map(|text| text.map(|text| self.translate(text)).transpose());
        Ok(cast(&translated.collect::<EngineResult<StringArray>>()?, values.data_type())?)
    }
}

/// A pattern of the SQL standard as a regular expression for the whole text.
fn similar_as_regex(pattern: &str, escape: char) -> EngineResult<String> {
    let (mut regex, mut brackets) = (String::new(), 0_usize);
    let mut rest = pattern.chars().peekable();
    while let Some(character) = rest.next() {
        // DuckDB reads these as a regular expression, and PostgreSQL as plain characters.
        let is_regex = match character {
            '.' => matches!(rest.peek(), Some('*' | '+')),
            '^' => regex.is_empty(),
            '$' => rest.peek().is_none(),
            _ => false,
        };
        match character {
            _ if character == escape => match rest.next() {
                Some(plain) if !plain.is_ascii() || "<>".contains(plain) => regex.push(plain),
                Some(escaped) => regex.extend(['\\', escaped]),
                None => {
                    return plan_err!(
                        "a pattern of SIMILAR TO ends with its escape character; write that twice"
                    );
                }
            },
            '[' | ']' => {
                brackets = if character == '[' { brackets + 1 } else { brackets.saturating_sub(1) };
                regex.push(character);
            }
            '\\' | '&' | '~' => regex.extend(['\\', character]),
            _ if brackets > 0 => regex.push(character),
            _ if is_regex => {
                return plan_err!(
                    "SIMILAR TO has the wildcards `%` and `_`; use `~` for a regular expression, or write `{escape}{character}` for the character"
                );
            }
            '%' => regex.push_str(".*"),
            '_' => regex.push('.'),
            '.' | '^' | '$' => regex.extend(['\\', character]),
            _ => regex.push(character),
        }
    }
    Ok(format!("(?s)^(?:{regex})$"))
}

/// A format of PostgreSQL as one of `strftime`.
fn as_strftime(format: &str) -> EngineResult<String> {
    let (mut translated, mut rest, mut is_quoted) = (String::new(), format, false);
    while let Some(character) = rest.chars().next() {
        let starts_with =
            |field: &str| rest.get(..field.len()).is_some_and(|start| start.eq_ignore_ascii_case(field));
        let mut bytes = character.len_utf8();
        if character == '"' {
            is_quoted = !is_quoted;
        } else if is_quoted || !character.is_ascii_alphabetic() {
            translated.push(character);
        } else {
            let word = WORDS.iter().find(|(field, _)| rest.starts_with(field));
            let known = word.or_else(|| NUMBERS.iter().find(|(field, _)| starts_with(field)));
            // `SSSS` is the seconds since midnight, and not `SS` twice.
            let Some((field, specifier)) = known.filter(|_| !starts_with("SSSS")) else {
                return plan_err!(
                    "`to_char` does not know the format '{format}'; write it like 'YYYY-MM-DD HH24:MI:SS' or '%Y-%m-%d %H:%M:%S'"
                );
            };
            translated.push_str(specifier);
            bytes = field.len();
        }
        rest = rest.split_at(bytes).1;
    }
    Ok(translated)
}
