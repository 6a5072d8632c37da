//! Derives valid names from names in other systems. The original is kept as well, because several can map to the same name here.

use lineate_types::{Hash, Name, limits};

/// Hash digits that distinguish names that lose many characters in the conversion.
const DIGITS: usize = 8;

/// Returns the name that is closest to a text: `Nightly-Load.v2` becomes `nightly_load_v2`.
pub(super) fn name_like(text: &str) -> Name {
    let letters = letters_of(text);
    if letters.is_empty() || letters.len() > limits::NAME_BYTES || !text.is_ascii() {
        return distinct_name(text);
    }
    checked(&letters)
}

/// Returns a name that no similar text has: `nightly_load_v2_n0c5ad1e7`.
pub(super) fn distinct_name(text: &str) -> Name {
    let mut letters = letters_of(text);
    letters.truncate(limits::NAME_BYTES - DIGITS - 2);
    let digits = Hash::of(text.as_bytes()).to_hex();
    checked(&format!("{}_n{}", letters.trim_end_matches('_'), digits.get(..DIGITS).unwrap_or_default()))
}

/// The letters and digits of a text, with `_` between its words.
fn letters_of(text: &str) -> String {
    let mut letters = String::new();
    for letter in text.chars().map(|letter| letter.to_ascii_lowercase()) {
        match letter {
            'a'..='z' => letters.push(letter),
            '0'..='9' if letters.is_empty() => letters.extend(['n', letter]),
            '0'..='9' => letters.push(letter),
            _ if letters.is_empty() || letters.ends_with('_') => {}
            _ => letters.push('_'),
        }
    }
    letters
}

fn checked(name: &str) -> Name {
    let name = name.trim_matches('_');
    Name::new(name).expect("invariant: it has only letters, digits and single `_`, and begins with a letter")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names_stay_close_to_what_they_were() {
        for (text, expected) in [
            ("nightly_load", "nightly_load"),
            ("Nightly-Load.v2", "nightly_load_v2"),
            ("dbt.run::my__model_", "dbt_run_my_model"),
            ("2026/report", "n2026_report"),
        ] {
            assert_eq!(name_like(text).as_str(), expected);
        }
        assert_ne!(name_like("売上"), name_like("天気"));
        assert_eq!(name_like("fraud-model"), name_like("fraud_model"));
        assert_ne!(distinct_name("fraud-model"), distinct_name("fraud_model"));
        assert_ne!(name_like(&"a".repeat(70)), name_like(&"a".repeat(71)));
    }

    proptest! {
        #[test]
        fn every_text_has_a_name(text in "\\PC*") {
            name_like(&text);
            distinct_name(&text);
        }
    }
}
