//! Words for missing values and booleans.

/// What R, pandas, databases and spreadsheets write for a missing value.
const NULLS: [&str; 16] = [
    "NA", "N/A", "#N/A", "#NA", "<NA>", "N.A.", "NULL", "(null)", "<null>", "\\N", "\\\\N", "None", "nil",
    "NaT", "NaN", "-NaN",
];
/// Each word for true with its word for false. Spreadsheets write them in their language.
const BOOLEANS: [(&str, &str); 30] = [
    ("true", "false"),
    ("t", "f"),
    ("yes", "no"),
    ("y", "n"),
    ("on", "off"),
    ("1", "0"),
    ("wahr", "falsch"),
    ("vrai", "faux"),
    ("waar", "onwaar"),
    ("verdadero", "falso"),
    ("verdadeiro", "falso"),
    ("vero", "falso"),
    ("sant", "falskt"),
    ("sand", "falsk"),
    ("sann", "usann"),
    ("tosi", "epätosi"),
    ("prawda", "fałsz"),
    ("pravda", "nepravda"),
    ("igaz", "hamis"),
    ("doğru", "yanlış"),
    ("истина", "ложь"),
    ("ja", "nein"),
    ("ja", "nee"),
    ("ja", "nej"),
    ("oui", "non"),
    ("sí", "no"),
    ("sì", "no"),
    ("sim", "não"),
    ("tak", "nie"),
    ("да", "нет"),
];

/// The most bytes of such a word.
const LONGEST_BOOLEAN: usize = 12;

/// The usual spelling of a word for a missing value, which can be in any case. An empty text is one, too.
pub(crate) fn null(text: &str) -> Option<&'static str> {
    match text.as_bytes() {
        [] => Some(""),
        [b'0'..=b'9', ..] => None,
        _ => NULLS.into_iter().find(|null| null.eq_ignore_ascii_case(text)),
    }
}

/// The word for a missing value that a program has probably written among texts.
pub(crate) fn null_among_texts(text: &str) -> Option<&'static str> {
    ["NA", "NULL", "null", "\\N", "\\\\N"].into_iter().find(|null| *null == text)
}

/// Some pairs of words for true and false. Several share a word, as those of Spanish and Italian do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Pairs(u32);

impl Default for Pairs {
    /// All of them.
    fn default() -> Self {
        Self(u32::MAX)
    }
}

impl Pairs {
    /// Keeps those that are also in `other`.
    pub(crate) fn keep(&mut self, other: Self) {
        self.0 &= other.0;
    }

    /// The most usual of them.
    pub(crate) fn first(self) -> Option<(&'static str, &'static str)> {
        BOOLEANS.get(self.0.trailing_zeros() as usize).copied()
    }
}

/// A boolean in any case, and the pairs that have its word.
pub(crate) fn boolean(text: &str) -> Option<(bool, Pairs)> {
    if matches!(text.as_bytes(), [b'0'..=b'9' | b'-', _, ..]) || text.len() > LONGEST_BOOLEAN {
        return None;
    }
    // In lower case, Turkish would need rules of its own.
    let upper = (!text.is_ascii()).then(|| text.to_uppercase());
    let is = |word: &str| match &upper {
        Some(upper) => word.chars().flat_map(char::to_uppercase).eq(upper.chars()),
        None => word.eq_ignore_ascii_case(text),
    };
    let (mut value, mut pairs) = (false, 0);
    for (at, (yes, _)) in BOOLEANS.iter().enumerate().filter(|(_, (yes, no))| is(yes) || is(no)) {
        (value, pairs) = (is(yes), pairs | 1 << at);
    }
    (pairs != 0).then_some((value, Pairs(pairs)))
}
