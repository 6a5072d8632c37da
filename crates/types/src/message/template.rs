//! The spellings of actions: a text with parameters in angle brackets, such as `lineate fill <view>`.

/// The language of a template, which decides how values are quoted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Language {
    Shell,
    Yaml,
}

/// Returns the template with a value in the place of each parameter.
pub(super) fn fill(template: &str, language: Language, arguments: &[(&str, &str)]) -> String {
    let (start, slots) = split(template);
    let mut filled = start.to_owned();
    for Slot { parameter, following } in slots {
        let argument = arguments.iter().find(|(name, _)| *name == parameter);
        let (_, value) =
            argument.expect("invariant: a test fills each template with the parameters of its action");
        let is_quoted = following.starts_with('\'');
        let is_plain =
            value.chars().all(|letter| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_'));
        filled += &match language {
            Language::Shell if is_quoted => value.replace('\'', r"'\''"),
            Language::Yaml if is_quoted => value.replace('\'', "''"),
            Language::Yaml if !is_plain => format!("'{}'", value.replace('\'', "''")),
            Language::Shell | Language::Yaml => (*value).to_owned(),
        };
        filled += following;
    }
    filled
}

/// The reverse of [`fill`] for the shell: the value of each parameter, if `words` has the shape of the template.
pub(super) fn parse(template: &str, words: &str) -> Option<Vec<String>> {
    let (start, slots) = split(template);
    let mut rest = words.strip_prefix(start)?;
    let mut values = Vec::new();
    for (index, &Slot { following, .. }) in slots.iter().enumerate() {
        let is_last = index + 1 == slots.len();
        let (value, after) =
            if is_last { (rest.strip_suffix(following)?, "") } else { rest.split_once(following)? };
        rest = after;

        // `lineate fill <view>` must not take "sales --from old" for the name of a view.
        let is_quoted = following.starts_with('\'');
        if !is_quoted && (value.is_empty() || value.starts_with(['-', '\'']) || value.contains(" --")) {
            return None;
        }
        values.push(if is_quoted { value.replace(r"'\''", "'") } else { value.to_owned() });
    }
    rest.is_empty().then_some(values)
}

/// A parameter, and the fixed text up to the next one.
struct Slot<'t> {
    parameter: &'t str,
    following: &'t str,
}

/// The fixed text before the first parameter, and the parameters.
fn split(template: &str) -> (&str, Vec<Slot<'_>>) {
    let mut pieces = template.split('<');
    let start = pieces.next().unwrap_or_default();
    let slots = pieces.filter_map(|piece| piece.split_once('>'));
    (start, slots.map(|(parameter, following)| Slot { parameter, following }).collect())
}
