//! Errors and notices of `lineate-intake` name flags of the command line. A source has none, so these become the keys of its view.

use lineate_types::ViewDefinition;

/// The flags that have the name of their key in `files`, apart from `-` for `_`.
const SAME_NAMES: [&str; 9] = [
    "separator",
    "decimal-mark",
    "date-order",
    "time-zone",
    "skip-rows",
    "skip-footer",
    "encoding",
    "sheet",
    "date-and-time",
];

/// Returns a text in which each flag between backticks is replaced by what says the same in a view.
pub(super) fn for_view(text: &str, view: &ViewDefinition) -> String {
    replaced(text, &|column| view.feature(column).is_some())
}

fn replaced(text: &str, is_feature: &dyn Fn(&str) -> bool) -> String {
    let (mut done, mut rest) = (String::with_capacity(text.len()), text);
    while let Some((before, after)) = rest.split_once("`--") {
        let found =
            after.split_once('`').and_then(|(flag, behind)| Some((in_view(flag, is_feature)?, behind)));
        let (words, behind) = found.unwrap_or_else(|| ("`--".to_owned(), after));
        done.extend([before, words.as_str()]);
        rest = behind;
    }
    done + rest
}

/// `None` for a flag that has no key.
fn in_view(flag: &str, is_feature: &dyn Fn(&str) -> bool) -> Option<String> {
    let (name, value) = flag.split_once(' ').map_or((flag, None), |(name, value)| (name, Some(value)));
    let (key, is_list) = match name {
        "column" => {
            let (column, in_data) = value?.split_once('=')?;
            return Some(match is_feature(column) {
                true => format!("`from: {}` in the feature `{column}`", in_yaml(in_data)),
                false => format!("`from: {{{column}: {}}}` in the view", in_yaml(in_data)),
            });
        }
        "null-text" => ("nulls".to_owned(), true),
        "time-format" => ("time_formats".to_owned(), true),
        _ if SAME_NAMES.contains(&name) => (name.replace('-', "_"), false),
        _ => return None,
    };
    Some(match value.map(in_yaml) {
        None => format!("`{key}` in the view's `files`"),
        Some(value) if is_list => format!("`files: {{{key}: [{value}]}}`"),
        Some(value) => format!("`files: {{{key}: {value}}}`"),
    })
}

/// A word of the shell as a value of YAML.
fn in_yaml(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_');
    if word.chars().all(is_plain) {
        return word.to_owned();
    }
    let text = word.strip_prefix('\'').and_then(|word| word.strip_suffix('\'')).unwrap_or(word);
    format!("'{}'", text.replace(r"'\''", "'").replace('\'', "''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_become_keys_and_other_text_stays() {
        for (text, expected) in [
            ("name it with `--null-text`", "name it with `nulls` in the view's `files`"),
            (
                "say `--null-text 'n/a'` or `--null-text ''`",
                "say `files: {nulls: ['n/a']}` or `files: {nulls: ['']}`",
            ),
            ("`--time-format %Y%m%d`", "`files: {time_formats: ['%Y%m%d']}`"),
            (
                "`--skip-footer 2`, `--time-zone +01:00`",
                "`files: {skip_footer: 2}`, `files: {time_zone: '+01:00'}`",
            ),
            (r"`--sheet 'Ann'\''s'`", "`files: {sheet: 'Ann''s'}`"),
            ("`--column amount=Net sum`", "`from: 'Net sum'` in the feature `amount`"),
            ("`--column id=NAME`", "`from: {id: NAME}` in the view"),
            ("`--` is no number, nor `--long=27` or `--", "`--` is no number, nor `--long=27` or `--"),
        ] {
            assert_eq!(replaced(text, &|column| column == "amount"), expected);
        }
    }
}
