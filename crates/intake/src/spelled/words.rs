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

/// A boolean in any case, and the two words of its kind.
pub(crate) fn boolean(text: &str) -> Option<(bool, (&'static str, &'static str))> {
    if let [b'0'..=b'9' | b'-', _, ..] = text.as_bytes() {
        return None;
    }
    BOOLEANS.iter().copied().find_map(|words @ (yes, no)| {
        let is_true = yes.eq_ignore_ascii_case(text);
        (is_true || no.eq_ignore_ascii_case(text)).then_some((is_true, words))
    })
}
