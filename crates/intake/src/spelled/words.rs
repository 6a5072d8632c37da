//! Words for missing values and booleans.

/// What R, pandas, databases and spreadsheets write for a missing value.
const NULLS: [&str; 16] = [
    "NA", "N/A", "#N/A", "#NA", "<NA>", "N.A.", "NULL", "(null)", "<null>", "\\N", "\\\\N", "None", "nil",
    "NaT", "NaN", "-NaN",
];
/// Each word for true with its word for false. Spreadsheets write them in their language.
const BOOLEANS: [(&str, &str); 12] = [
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
];

/// The usual spelling of a word for a missing value, which can be in any case. An empty text is one, too.
pub(crate) fn null(text: &str) -> Option<&'static str> {
    if text.is_empty() { Some("") } else { NULLS.into_iter().find(|null| null.eq_ignore_ascii_case(text)) }
}

/// The word for a missing value that a program has probably written among texts.
pub(crate) fn null_among_texts(text: &str) -> Option<&'static str> {
    ["NA", "NULL", "null", "\\N", "\\\\N"].into_iter().find(|null| *null == text)
}

/// A boolean in any case, and the two words of its kind.
pub(crate) fn boolean(text: &str) -> Option<(bool, (&'static str, &'static str))> {
    BOOLEANS.into_iter().find_map(|words @ (yes, no)| {
        let is_true = yes.eq_ignore_ascii_case(text);
        (is_true || no.eq_ignore_ascii_case(text)).then_some((is_true, words))
    })
}
