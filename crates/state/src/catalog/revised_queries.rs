//! Tells whether the latest revision could change the query of a derived view.
//!
//! Only an executor can plan a query, and `show`, the console and monitors must not start one for each view. So this errs on the side of a
//! warning. It judges a query of the sixth or seventh revision by its words and the types of its columns. Any query of an earlier one may change.

use lineate_types::{DataType, Derived, Revision};

use super::Catalog;

const DECIMAL_TYPES: &str = "decimal numeric dec bignumeric bigdecimal";
/// The functions whose results were unsigned up to the sixth revision.
const LENGTHS: &str = "cardinality array_length list_length array_ndims list_ndims array_dims list_dims array_position list_position \
                       array_indexof list_indexof array_positions list_positions";
/// The functions that the eighth revision corrects for ordinary values. It corrects others, such as `log`, only for extreme ones. Those do
/// not count, because a view that counts as corrected loses its stored refreshes.
const RARE_FORMS: &str = "regexp_instr array_has_all list_has_all array_has_any list_has_any arrays_overlap";
/// The functions that give several values one type.
const UNITING_CALLS: &str = "coalesce ifnull nvl nvl2 nullif greatest least struct named_struct lag lead";

/// Says what a revision could get wrong in a query, unless the latest one gives the same values.
pub(super) fn difference(catalog: &Catalog, revision: Revision, derived: &Derived) -> Option<&'static str> {
    if !revision.compares_text_as_numbers() {
        return Some("in which some queries have wrong results");
    }
    let sql = derived.sql.to_lowercase();
    let (words, mut types) = (words(&sql), Vec::new());
    let has_rare_form =
        !revision.corrects_rare_forms() && RARE_FORMS.split_whitespace().any(|name| words.contains(&name));
    let until_eighth = has_rare_form.then_some("in which a function of its query is wrong in rare cases");
    if revision.computes_exactly() {
        return until_eighth;
    }
    for input in &derived.inputs {
        let Some(view) = catalog.view_by_id(input.view) else { continue };
        let names = words.iter().copied().chain(input.columns.iter().map(|(_, column)| column.as_str()));
        types.extend(names.filter_map(|name| Some(view.stored_column(name)?.1)));
    }
    let type_of = |name: &str| {
        derived.inputs.iter().find_map(|input| Some(catalog.view_by_id(input.view)?.stored_column(name)?.1))
    };
    until_seventh(&words, &types, &type_of).or(until_eighth)
}

/// Says what the sixth revision could get wrong, and the seventh does not.
fn until_seventh(
    words: &[&str],
    types: &[DataType],
    type_of: &dyn Fn(&str) -> Option<DataType>,
) -> Option<&'static str> {
    let is_in = |word: &str, list: &str| list.split_whitespace().any(|listed| listed == word);
    let calls = |list: &str| words.windows(2).any(|pair| pair[1] == "(" && is_in(pair[0], list));
    let has_decimal = words.iter().any(|word| is_in(word, DECIMAL_TYPES))
        || types.iter().any(|column| has_type(column, |inner| matches!(inner, DataType::Decimal { .. })));
    // A zone from a column gives a time without a zone, which has always followed the clock.
    let has_zone = words.windows(3).any(|three| three == ["time", "zone", "'"]);
    if decides_by_written_numbers(words, type_of) {
        Some("in which its query could compare or round arithmetic with the errors of floats")
    } else if has_decimal && calls("ceil floor") {
        Some("in which `ceil` and `floor` fail for the largest values of a decimal")
    } else if has_decimal && calls("round") && (calls(UNITING_CALLS) || has_any(words, &["case", "union"])) {
        Some("in which a rounded decimal can have the wrong type beside another value")
    } else if calls(LENGTHS) {
        Some("in which a length or a position in a list is unsigned")
    } else if has_zone && has_any(words, &["date_bin", "interval"]) {
        Some("in which its query could bin local times in UTC, or fail when the clocks change")
    } else {
        (has_zone && calls("date_trunc"))
            .then_some("in which `date_trunc` is wrong if the clocks change at midnight")
    }
}

/// Whether a query could compare, round or cast arithmetic that has a number with a point or an exponent, and no float.
fn decides_by_written_numbers(words: &[&str], type_of: &dyn Fn(&str) -> Option<DataType>) -> bool {
    let is_number = |word: &str| word.starts_with(|letter: char| letter.is_ascii_digit());
    let is_operator = |word: &str| ["+", "-", "*", "/", "%"].contains(&word);
    let is_sign = |word: &str| ["<", ">", "="].contains(&word);
    let is_float = |word: &str| matches!(type_of(word), Some(DataType::Float32 | DataType::Float64));
    let rounds = has_any(words, &["round", "floor", "ceil", "trunc", "cast", "try_cast", ":"]);
    let compares =
        has_any(words, &["<", ">", "=", "in", "between", "when", "distinct", "nullif", "any", "all"]);
    let computes = rounds || words.iter().any(|word| is_operator(word) || *word == "mod");
    let can_be_exact = |start: usize| {
        let length = match words[start..] {
            [whole, ".", places, ..] if is_number(whole) && is_number(places) => 3,
            [whole, ".", ..] if is_number(whole) => 2,
            [".", places, ..]
                if is_number(places) && !words[..start].last().is_some_and(|it| is_number(it)) =>
            {
                2
            }
            [number, ..] if is_number(number) && number.contains('e') => 1,
            _ => return false,
        };
        match (&words[..start], &words[start + length..]) {
            ([.., left, operator], _) if is_operator(operator) && !is_sign(left) => !is_float(left),
            (_, [operator, _, ".", right, ..] | [operator, right, ..]) if is_operator(operator) => {
                !is_float(right)
            }
            // It is compared as it is.
            ([.., sign] | [.., sign, "-"], _) | (_, [sign, ..]) if is_sign(sign) => false,
            // It can come to arithmetic through a `CASE`, a function or a subquery.
            _ => computes,
        }
    };
    (rounds || compares) && (0..words.len()).any(can_be_exact)
}

fn has_type(data_type: &DataType, is_wanted: fn(&DataType) -> bool) -> bool {
    is_wanted(data_type)
        || match data_type {
            DataType::List(inner) | DataType::Map(inner) => has_type(inner, is_wanted),
            DataType::Struct(fields) => fields.iter().any(|field| has_type(&field.data_type, is_wanted)),
            _ => false,
        }
}

/// Names, numbers and single other characters.
fn words(sql: &str) -> Vec<&str> {
    let is_inner = |letter: char| letter.is_alphanumeric() || letter == '_';
    let (mut rest, mut words) = (sql.trim_start(), Vec::new());
    while let Some(first) = rest.chars().next() {
        let end = rest.find(|letter| !is_inner(letter)).unwrap_or(rest.len()).max(first.len_utf8());
        let (word, after) = rest.split_at(end);
        words.push(word);
        rest = after.trim_start();
    }
    words
}

fn has_any(words: &[&str], wanted: &[&str]) -> bool {
    words.iter().any(|word| wanted.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_exact_arithmetic_lengths_and_local_times_could_differ_from_the_sixth_revision() {
        let type_of = |name: &str| match name {
            "price" => "decimal(12,2)".parse().ok(),
            "x" => Some(DataType::Float64),
            "n" => Some(DataType::Int64),
            _ => None,
        };
        for (sql, is_revised) in [
            ("select price - 0.01 = 0.06", true),
            ("select round(.5 * t.price, 2)", true),
            ("select cast(n * 1e-2 as decimal(9, 2))", true),
            ("select price * case when n > 0 then 0.9 else 1 end > 5", true),
            ("select ceil(price)", true),
            ("select cardinality(items) + 1", true),
            ("select date(t at time zone 'europe/berlin' - interval '1 day')", true),
            ("select date_trunc('day', t at time zone 'america/havana')", true),
            ("select price * 0.5, n + 1", false),
            ("select price - n > 0.5, price >= -1.5", false),
            ("select round(x * 0.5, 2), 0.5 * t.x > 1", false),
            ("select ceil(x), length(items)", false),
            ("select date(t at time zone zone - interval '1 day')", false),
        ] {
            let words = words(sql);
            let types: Vec<DataType> = words.iter().filter_map(|word| type_of(word)).collect();
            assert_eq!(until_seventh(&words, &types, &type_of).is_some(), is_revised, "{sql}");
        }
    }
}
