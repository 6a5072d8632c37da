//! Decides whether a text is a query in SQL, and whether it has an entity key among its literals.
//!
//! A literal counts as a whole: `170` is not the key 17, and `'o''brien'` is not the key `brien`. The words of comments count, too.

use std::collections::BTreeSet;

use arrow::{
    compute::kernels::cast_utils::{Parser, string_to_timestamp_nanos},
    datatypes::Date32Type,
};
use lineate_types::{
    EntityKey, KeyType, KeyValue, TimestampUs,
    sql_tokens::{Backslash, Token, Tokens},
};

/// The words with which a statement begins.
const STATEMENTS: &str = "alter begin call copy create declare delete explain from insert merge replace select set table unload update use values with";
/// The endings of data files. A path can begin with the same word as a statement.
const EXTENSIONS: &str = "arrow arrows csv feather gz ipc json jsonl ndjson parquet pq tsv txt zst";
/// The words after which a minus is a sign.
const BEFORE_VALUES: &str = "and between else not on or select then when where";
/// The words after which a number is a count or a position.
const BEFORE_COUNTS: &str = "by limit offset top";
/// What separates the words of a comment, or the parts of a pattern, a list or a document in a string.
const SEPARATORS: &str = ",;:=|%^$()[]{}<>\"";
/// The least length of a part of a string that counts by itself, such as an address in a pattern.
const PART_BYTES: usize = 8;
/// About how many combinations of literals are tried for a key of several columns that is only known by its tag.
const COMBINATIONS: usize = 1 << 18;

/// What a query says.
#[derive(Debug, Default)]
pub(super) struct Query {
    /// Its keywords and names, in lower case.
    words: BTreeSet<String>,
    /// Its distinct literals, in their order.
    literals: Vec<Literal>,
}

#[derive(Debug)]
struct Literal {
    text: String,
    is_quoted: bool,
    /// The bytes that the text stands for, if it consists of hexadecimal digits.
    bytes: Option<Vec<u8>>,
}

/// Which literals of a query count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Literals {
    All,
    /// Not numbers and booleans.
    Quoted,
}

impl Query {
    /// Returns `None` if the text is not a statement.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let tokens = Tokens::new(text, Backslash::Ordinary);
        if !is_statement(tokens.clone()) {
            return None;
        }
        let (mut query, mut seen) = (Self::default(), BTreeSet::new());
        let with_escapes = text.contains('\\').then(|| Tokens::new(text, Backslash::Escape));
        for tokens in [tokens].into_iter().chain(with_escapes) {
            let tokens: Vec<Token<'_>> = tokens.collect();
            for (position, token) in tokens.iter().enumerate() {
                match token {
                    Token::Word(word) => query.words.extend([word.to_lowercase()]),
                    Token::Quoted(word) => query.words.extend([word.to_lowercase()]),
                    _ => {}
                }
                let literals = literals_of(token, tokens.split_at(position).0).into_iter();
                query
                    .literals
                    .extend(literals.filter(|found| seen.insert((found.text.clone(), found.is_quoted))));
            }
        }
        Some(query)
    }

    /// The condition that a path states with directories such as `user=17/`, for the columns that are wanted.
    pub(super) fn of_path(path: &str, is_wanted: impl Fn(&str) -> bool) -> Self {
        let values = lineate_intake::partitions_in(path).into_iter().filter(|(column, _)| is_wanted(column));
        let literals = values.filter_map(|(_, value)| Some(Literal::new(&value?, true))).collect();
        Self { words: BTreeSet::new(), literals }
    }

    /// Its keywords and names, in lower case.
    pub(super) fn words(&self) -> &BTreeSet<String> {
        &self.words
    }

    /// Whether it has the keywords of a statement about a table. A sentence can begin like a statement, too.
    pub(super) fn names_a_table(&self) -> bool {
        const PAIRS: [[&str; 2]; 5] = [
            ["select", "from"],
            ["delete", "from"],
            ["insert", "into"],
            ["merge", "into"],
            ["update", "set"],
        ];
        PAIRS.iter().any(|pair| pair.iter().all(|word| self.words.contains(*word)))
    }

    /// Whether all values of one of these encoded keys are among the literals.
    pub(super) fn has_any_of<'k>(
        &self,
        types: &[KeyType],
        literals: Literals,
        mut keys: impl Iterator<Item = &'k [u8]>,
    ) -> bool {
        let values: BTreeSet<KeyValue<'_>> = self.values(types, literals).into_iter().collect();
        keys.any(|key| {
            let mut has_all = true;
            let visited = EntityKey::from_bytes(key.to_vec())
                .and_then(|key| key.visit(|value| has_all &= is_among(&values, value)));
            visited.is_ok() && has_all
        })
    }

    /// Whether literals make up a key of these types that `is_wanted` accepts. If there are too many combinations, only literals that
    /// are near each other are combined.
    pub(super) fn has_key(
        &self,
        types: &[KeyType],
        literals: Literals,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> bool {
        let values = self.values(types, literals);
        let count = |key_type: &KeyType| values.iter().filter(|value| value.key_type() == *key_type).count();
        if types.len() == 1 || types.iter().map(count).fold(1, usize::saturating_mul) <= COMBINATIONS {
            return completes(&mut Vec::new(), types, &values, &is_wanted);
        }
        let combinations =
            |width: usize| types.iter().fold(2 * values.len() / width, |all, _| all.saturating_mul(width));
        let mut width = values.len();
        while width > 4 * types.len() && combinations(width) > COMBINATIONS {
            width /= 2;
        }
        let mut windows =
            values.windows(width).step_by(width.div_ceil(2)).chain(values.rchunks(width).take(1));
        windows.any(|near| completes(&mut Vec::new(), types, near, &is_wanted))
    }

    /// What the literals can mean as values of these types, in their order.
    fn values(&self, types: &[KeyType], literals: Literals) -> Vec<KeyValue<'_>> {
        let types: Vec<KeyType> = KeyType::ALL.into_iter().filter(|known| types.contains(known)).collect();
        let counted = self.literals.iter().filter(|literal| literal.is_quoted || literals == Literals::All);
        counted.flat_map(|literal| types.iter().flat_map(|key_type| literal.values(*key_type))).collect()
    }
}

impl Literal {
    fn new(text: &str, is_quoted: bool) -> Self {
        Self { text: text.to_owned(), is_quoted, bytes: hexadecimal(text) }
    }

    /// What it can mean as a value of a type. Databases convert between strings and other types, so quotes do not matter.
    fn values(&self, key_type: KeyType) -> Vec<KeyValue<'_>> {
        let (text, bytes) = (self.text.as_str(), self.bytes.as_deref());
        let whole = text.split_once('.').filter(|(_, fraction)| fraction.bytes().all(|digit| digit == b'0'));
        let digits = whole.map_or(text, |(whole, _)| whole);
        let value = match key_type {
            KeyType::Bool => text.to_lowercase().parse().ok().map(KeyValue::Bool),
            KeyType::Int64 => digits.parse().ok().map(KeyValue::Int64),
            KeyType::UInt64 => digits.parse().ok().map(KeyValue::UInt64),
            KeyType::String => Some(KeyValue::String(text)),
            KeyType::Bytes => {
                return [text.as_bytes()].into_iter().chain(bytes).map(KeyValue::Bytes).collect();
            }
            KeyType::Date => Date32Type::parse(text).map(KeyValue::Date),
            KeyType::Timestamp => {
                let nanos = string_to_timestamp_nanos(text).ok();
                nanos.map(|nanos| KeyValue::Timestamp(TimestampUs(nanos.div_euclid(1_000))))
            }
            KeyType::Uuid => bytes.and_then(|bytes| bytes.try_into().ok()).map(KeyValue::Uuid),
        };
        value.into_iter().collect()
    }
}

fn is_among<'v>(values: &BTreeSet<KeyValue<'v>>, value: KeyValue<'v>) -> bool {
    values.contains(&value)
}

/// Whether the first values of a key can be completed to a wanted one, with a value for each of the other types.
fn completes<'v>(
    key: &mut Vec<KeyValue<'v>>,
    types: &[KeyType],
    values: &[KeyValue<'v>],
    is_wanted: &dyn Fn(&[u8]) -> bool,
) -> bool {
    let Some((next, later)) = types.split_first() else {
        return EntityKey::encode(key).is_ok_and(|key| is_wanted(key.as_bytes()));
    };
    values.iter().filter(|value| value.key_type() == *next).any(|value| {
        key.push(*value);
        let is_found = completes(key, later, values, is_wanted);
        key.pop();
        is_found
    })
}

/// Whether the name of a source is a query, and not a path.
pub fn is_query(text: &str) -> bool {
    is_statement(Tokens::new(text, Backslash::Ordinary))
}

/// Whether tokens are those of a statement, and not of a path or of another text.
fn is_statement(tokens: Tokens<'_>) -> bool {
    let mut tokens = tokens.filter(|token| !matches!(token, Token::Comment(_) | Token::Symbol('(')));
    let Some(first) = tokens.next().filter(|first| is_word_of(first, STATEMENTS)) else { return false };
    let tokens: Vec<Token<'_>> = [first].into_iter().chain(tokens).collect();
    let has = |word| tokens.iter().any(|token| is_word_of(token, word));
    match tokens.as_slice() {
        [_] | [_, Token::Symbol('/' | '\\' | '.'), ..] => false,
        // The record of a source, `table public.accounts of crm`.
        [table, _, Token::Symbol('.'), _, of, ..] if is_word_of(table, "table") && is_word_of(of, "of") => {
            false
        }
        [.., Token::Symbol('.'), last] if is_word_of(last, EXTENSIONS) => has("select") && has("from"),
        // The end of `values 2.csv`.
        [.., Token::Number(last)] => {
            !last.rsplit_once('.').is_some_and(|(_, end)| is_one_of(end, EXTENSIONS))
        }
        _ => true,
    }
}

/// The literals in a token. `before` are the tokens up to it.
fn literals_of(token: &Token<'_>, before: &[Token<'_>]) -> Vec<Literal> {
    match token {
        Token::Word(word) if is_one_of(word, "true false") => vec![Literal::new(word, false)],
        Token::Number(number) => match before {
            [.., Token::Symbol('$')] => Vec::new(),
            [.., last] if is_word_of(last, BEFORE_COUNTS) => Vec::new(),
            [.., operator, Token::Symbol('-')] if is_before_value(operator) => {
                vec![Literal::new(&format!("-{number}"), false)]
            }
            _ => vec![Literal::new(number, false)],
        },
        Token::Text(text) | Token::Quoted(text) => {
            // Short parts, words and numbers would often be the keys of others.
            let is_distinctive = |part: &&str| {
                part.len() >= PART_BYTES
                    && !part.chars().all(char::is_alphabetic)
                    && !part.chars().all(|next| next.is_ascii_digit())
            };
            let parts = words_of(text).filter(is_distinctive);
            [text.as_str(), text.trim_matches('%')]
                .into_iter()
                .chain(parts)
                .map(|text| Literal::new(text, true))
                .collect()
        }
        Token::Comment(comment) => {
            let strings = Tokens::new(comment, Backslash::Ordinary).filter_map(|token| match token {
                Token::Text(text) | Token::Quoted(text) => Some(Literal::new(&text, true)),
                _ => None,
            });
            let words = words_of(comment).map(|word| word.trim_end_matches(['.', '!', '?']));
            strings.chain(words.map(|word| Literal::new(word, word.parse::<i64>().is_err()))).collect()
        }
        Token::Word(_) | Token::Symbol(_) => Vec::new(),
    }
}

fn words_of(text: &str) -> impl Iterator<Item = &str> {
    text.split(|next: char| next.is_whitespace() || SEPARATORS.contains(next))
        .map(|word| word.trim_matches('\''))
        .filter(|word| !word.is_empty())
}

fn is_before_value(token: &Token<'_>) -> bool {
    matches!(token, Token::Symbol(symbol) if !matches!(symbol, ')' | ']')) || is_word_of(token, BEFORE_VALUES)
}

fn is_word_of(token: &Token<'_>, words: &str) -> bool {
    matches!(token, Token::Word(word) if is_one_of(word, words))
}

/// Whether a word is in a list, which has spaces between its words. Case does not matter.
fn is_one_of(word: &str, words: &str) -> bool {
    words.split(' ').any(|known| known.eq_ignore_ascii_case(word))
}

/// Decodes hexadecimal digits, as bytes and UUIDs are written.
fn hexadecimal(text: &str) -> Option<Vec<u8>> {
    let digits = ["0x", "\\x"].into_iter().find_map(|prefix| text.strip_prefix(prefix)).unwrap_or(text);
    let digits =
        digits.chars().filter(|next| *next != '-').map(|digit| u8::try_from(digit.to_digit(16)?).ok());
    let digits: Vec<u8> = digits.collect::<Option<_>>()?;
    let (pairs, odd) = digits.as_chunks::<2>();
    (odd.is_empty() && !pairs.is_empty()).then(|| pairs.iter().map(|[high, low]| high * 16 + low).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a query with this condition has a key. Both ways to search must agree.
    fn has(condition: &str, values: &[KeyValue<'_>]) -> bool {
        let query = Query::parse(&format!("SELECT k FROM t17 WHERE {condition}")).expect("a query");
        let key = EntityKey::encode(values).expect("short");
        let types: Vec<KeyType> = values.iter().map(KeyValue::key_type).collect();
        let by_tag = query.has_key(&types, Literals::All, |found| found == key.as_bytes());
        let listed = query.has_any_of(&types, Literals::All, [key.as_bytes()].into_iter());
        assert_eq!(by_tag, listed, "{condition}");
        by_tag
    }

    fn check(key: &[KeyValue<'_>], with: &[&str], without: &[&str]) {
        with.iter().for_each(|condition| assert!(has(condition, key), "{key:?} is in {condition}"));
        without.iter().for_each(|condition| assert!(!has(condition, key), "{key:?} is not in {condition}"));
    }

    #[test]
    fn a_string_counts_as_a_whole_however_it_is_quoted() {
        let with = [
            "k = 'o''brien'",
            r"k = E'o\'brien'",
            "k = \"o'brien\"",
            "k = $$o'brien$$",
            "k = $q$o'brien$q$",
            "k LIKE '%o''brien%'",
            r"path = 'c:\' AND k = 'o''brien'",
            "x -- it's\n AND k = 'o''brien'",
            "x /* AND k = 'o''brien' */",
            "k = 'o''brien",
        ];
        check(&[KeyValue::String("o'brien")], &with, &["k = 'o''briens'", "k IN ('o', 'brien')"]);
        check(
            &[KeyValue::String("brien")],
            &["k='brien'", "x -- for brien."],
            &["k = 'o''brien'", "brien = 1"],
        );
        check(&[KeyValue::String("ada")], &[], &["k = 'Ada'", "k = 'ada lovelace'", "k = 'canada'"]);
        check(&[KeyValue::String("zoë")], &["k = 'zoë' AND $é"], &[]);
        let with = ["k ~ '^ada@example.com$'", "k = ANY(string_to_array('bob,ada@example.com', ','))"];
        check(
            &[KeyValue::String("ada@example.com")],
            &with,
            &["k = 'x.ada@example.com'", "k = 'd''ada@example.com'"],
        );
    }

    #[test]
    fn a_number_inside_another_one_is_no_key() {
        let with = ["k=17", "k IN (3,17)", "k = '17'", "k = 17.0", "k = 017", "k = x - 17", "k = 17::bigint"];
        let without = [
            "k IN (170, 117, 1.17, 17.5, .17, 1e17, 1e-17, 17e3)",
            "k = -17 OR -17 = k",
            "k = $17",
            "d = '2024-01-17' -- 2024-01-17",
            "d > now() - INTERVAL '17 days'",
            "x LIMIT 17",
        ];
        check(&[KeyValue::Int64(17)], &with, &without);
        check(&[KeyValue::Int64(-17)], &["k = -17", "k IN (-17)", "k = '-17'"], &["k = 17", "k = x - 17"]);
        check(&[KeyValue::Int64(i64::MIN)], &["k = -9223372036854775808"], &[]);
    }

    #[test]
    fn keys_of_other_types_are_found_in_their_usual_forms() {
        let uuid = KeyValue::Uuid(0x1234_5678_9abc_def0_1234_5678_9abc_def0_u128.to_be_bytes());
        let with = ["k = '12345678-9ABC-DEF0-1234-56789abcdef0'", "k = X'123456789abcdef0123456789abcdef0'"];
        check(&[uuid], &with, &["k = '12345678-9abc-def0-1234-56789abcdef1'"]);
        check(
            &[KeyValue::Bytes(b"ad")],
            &["k = X'6164'", "k = 0x6164", r"k = '\x6164'", "k = 'ad'"],
            &["k = X'616461'"],
        );
        check(&[KeyValue::Date(1)], &["k = DATE '1970-01-02'"], &["k = '1970-01-20'", "k = 1"]);
        let with = ["k = TIMESTAMP '1970-01-01 00:00:01'", "k = '1970-01-01T01:00:01+01:00'"];
        check(&[KeyValue::Timestamp(TimestampUs(1_000_000))], &with, &["k = '1970-01-01 00:00:01.5'"]);
        check(&[KeyValue::Bool(true)], &["k = TRUE"], &["k = false"]);
    }

    #[test]
    fn a_key_of_several_columns_needs_all_its_values() {
        let key = [KeyValue::String("shop"), KeyValue::Int64(17)];
        check(&key, &["k = 17 AND tenant = 'shop'"], &["k = 17", "tenant = 'shop' AND k = 18"]);
        let pairs: Vec<String> = (0..600).map(|pair| format!("('t{pair}', {pair})")).collect();
        let long = format!("(tenant, k) IN ({})", pairs.join(", "));
        check(&[KeyValue::String("t599"), KeyValue::Int64(599)], &[&long], &[]);
        check(&[KeyValue::String("t600"), KeyValue::Int64(7)], &[], &[&long]);
    }

    #[test]
    fn a_path_is_no_query() {
        for query in [
            "select 1",
            "/* a */ (SELECT*FROM t) -- b.csv",
            "WITH a AS (VALUES (1)) FROM a",
            "SELECT 1 FROM t ORDER BY t.json",
        ] {
            assert!(Query::parse(query).is_some(), "{query}");
        }
        for path in [
            "",
            "labels.csv",
            "select.csv",
            "with/17",
            "values (17).csv",
            "table 17.csv",
            "table public.accounts of crm by updated_at",
            "select-17.csv.gz",
            "list",
        ] {
            assert!(Query::parse(path).is_none(), "{path}");
        }
    }
}
