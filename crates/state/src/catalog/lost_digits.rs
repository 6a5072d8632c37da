//! Finds where a decimal becomes a float in one feature, and is rounded or compared in another
//! (`docs/reference/expressions.md#exact-arithmetic`).
//!
//! The engine reviews one expression at a time. Exact arithmetic follows a value into another feature no more than into a list, in which
//! the engine can see it. So the engine is asked about expressions that have such lists in the place of features.

use std::collections::BTreeMap;

use lineate_types::{
    DataType, Notice, NoticeCode, Pooling, ServiceDefinition, ServiceFeature, ViewDefinition,
};

use super::{Catalog, Reviewer};

/// The warning about an average of decimals.
pub const INEXACT_AVERAGE: &str = "an `avg` of decimals is a float, so this result can be wrong, as when the average of 9.99 and 10.00 is \
     rounded to 9.99; divide the `sum` by the `count` of the same value instead, or cast the average to `DOUBLE` if you want a \
     float";

/// The longest expression that is reviewed with the features that it uses written out.
const WRITTEN_OUT_BYTES: usize = 4_096;
/// A decimal column that only the stand-in for an average uses.
const SOME_DECIMAL: &str = "lineate__some__decimal";

/// The text that takes the place of each of some columns in an expression.
type StandIns = BTreeMap<String, String>;

impl Catalog {
    /// The columns of some features that are made of averages of decimals. Each is marked true if it is the float nearest to the exact
    /// average, which compares rightly, and false if a pool has computed with such floats.
    pub fn averages_of_decimals<'f>(
        &self,
        features: impl IntoIterator<Item = &'f ServiceFeature>,
    ) -> BTreeMap<String, bool> {
        let average = |feature: &ServiceFeature| {
            let (view, name) = (self.view_by_id(feature.view)?, feature.feature.as_str());
            let is_average_of_window = view.aggregate(name).is_some_and(|aggregate| {
                let is_of_decimals =
                    aggregate.value.as_ref().is_some_and(|value| has_decimals(&value.data_type));
                is_of_decimals && aggregate.function.as_str() == "avg"
            });
            let is_nearest = match feature.pooling {
                Some(Pooling::Sum | Pooling::Avg) if is_average_of_window => false,
                _ if is_average_of_window => true,
                Some(Pooling::Avg) if has_decimals(&view.feature(name)?.1.data_type) => true,
                _ => return None,
            };
            Some((feature.column(), is_nearest))
        };
        features.into_iter().filter_map(average).collect()
    }
}

impl Reviewer<'_> {
    /// The warning about the first aggregate that takes floats, although it would take decimals if its written numbers were cast.
    pub(super) fn lost_digits_of_windows(self, view: &ViewDefinition) -> Option<Notice> {
        let expressions = self.event_expressions(view);
        view.features.iter().zip(&view.aggregates()?.features).find_map(|(feature, aggregate)| {
            let addition = match aggregate.function.as_str() {
                "sum" | "avg" if aggregate.function.half_life().is_none() => " + 0",
                "min" | "max" | "mode" | "last_k" | "top_k" => "",
                _ => return None,
            };
            let value = aggregate.value.as_ref().filter(|value| value.data_type == DataType::Float64)?;
            let rounded = format!("round(make_array({}\n)[1]{addition})", value.text);
            let warning = self.lost_digits(&rounded, expressions.get(value.text.as_str())?)?;
            Some(warning.after(&format!("{}: ", feature.name)))
        })
    }

    /// For each on-demand feature, the warning about a float that it takes from another feature.
    pub(super) fn lost_digits_of_service(
        self,
        service: &ServiceDefinition,
        columns: &[(String, DataType)],
    ) -> Vec<Option<Notice>> {
        let of_arithmetic = self.follow_floats(service, StandIns::new(), columns);
        let averages = self.catalog.averages_of_decimals(&service.features);
        if averages.is_empty() {
            return of_arithmetic;
        }

        // A warning that only appears with the stand-ins for averages is about an average.
        let stand_in = |(column, data_type): &(String, DataType)| {
            Some((column.clone(), stand_in_for_average(*averages.get(column)?, data_type)?))
        };
        let stand_ins = columns.iter().filter_map(stand_in).collect();
        let some_decimal = (SOME_DECIMAL.to_owned(), DataType::Decimal { precision: 12, scale: 2 });
        let with_averages = self.follow_floats(service, stand_ins, &[columns, &[some_decimal]].concat());
        let of_averages = with_averages
            .into_iter()
            .map(|warning| warning.map(|_| Notice::new(NoticeCode::SqlPitfall, INEXACT_AVERAGE)));
        of_arithmetic.into_iter().zip(of_averages).map(|(first, second)| first.or(second)).collect()
    }

    /// Reviews each on-demand feature with the earlier floats, and some stored features, written out.
    fn follow_floats(
        self,
        service: &ServiceDefinition,
        mut stand_ins: StandIns,
        columns: &[(String, DataType)],
    ) -> Vec<Option<Notice>> {
        let (features, mut warnings) = (service.on_demand_features(), Vec::new());
        for feature in features {
            let whole = written_out(&feature.expression, &stand_ins);
            let uses_stand_in = whole != feature.expression;
            let mut warning = if uses_stand_in { self.lost_digits(&whole, columns) } else { None };
            if feature.data_type == DataType::Float64 {
                let stand_in = format!("make_array({whole}\n)[1]");
                if whole.len() <= WRITTEN_OUT_BYTES {
                    stand_ins.insert(feature.name.to_string(), stand_in);
                } else if features.iter().any(|other| other.uses(feature.name.as_str())) {
                    // It is followed no further, so the features that use it are assumed to compute with it and to round.
                    warning =
                        warning.or_else(|| self.lost_digits(&format!("round({stand_in} + 0)"), columns));
                }
            }
            warnings.push(warning);
        }
        warnings
    }

    fn lost_digits(self, expression: &str, columns: &[(String, DataType)]) -> Option<Notice> {
        self.engine.warnings(expression, columns).into_iter().find(is_about_lost_digits)
    }
}

/// Whether a type is a decimal, or a list of them.
fn has_decimals(data_type: &DataType) -> bool {
    match data_type {
        DataType::List(item) => has_decimals(item),
        _ => matches!(data_type, DataType::Decimal { .. }),
    }
}

/// An expression that has lost digits in the same way as an average of decimals, or a list of such averages.
fn stand_in_for_average(is_nearest: bool, data_type: &DataType) -> Option<String> {
    let list = match is_nearest {
        true => format!("make_array(round({SOME_DECIMAL} * 0.5, 30))"),
        false => format!("make_array({SOME_DECIMAL} * 0.5)"),
    };
    match data_type {
        DataType::Float64 => Some(format!("{list}[1]")),
        DataType::List(_) => Some(list),
        _ => None,
    }
}

pub(super) fn is_about_lost_digits(warning: &Notice) -> bool {
    warning.code == NoticeCode::InexactArithmetic
}

/// An expression in which some names, bare or quoted, are replaced by what they stand for. Texts and comments stay as they are.
fn written_out(expression: &str, replacements: &StandIns) -> String {
    let mut whole = String::new();
    let mut rest = expression;
    while !rest.is_empty() {
        let (piece, after) = rest.split_at(length_of_first_piece(rest));
        let name = piece.trim_matches(['"', '`']).to_lowercase();
        whole.push_str(replacements.get(name.as_str()).map_or(piece, String::as_str));
        rest = after;
    }
    whole
}

/// The bytes of the word, quoted name, text, comment or other character with which an expression begins.
fn length_of_first_piece(expression: &str) -> usize {
    const ENCLOSURES: [(&str, &str); 5] = [("'", "'"), ("\"", "\""), ("`", "`"), ("--", "\n"), ("/*", "*/")];
    for (opening, closing) in ENCLOSURES {
        if let Some(inside) = expression.strip_prefix(opening) {
            return inside.find(closing).map_or(expression.len(), |end| opening.len() + end + closing.len());
        }
    }
    let is_separator = |letter: char| !letter.is_alphanumeric() && letter != '_';
    expression.find(is_separator).unwrap_or(expression.len()).max(expression.ceil_char_boundary(1))
}
