//! What the conditions of a query say about keys and event times. With all keys of some entities, little has to be read.

use datafusion::{
    common::ScalarValue,
    logical_expr::{
        Expr, Operator,
        expr::{Between, BinaryExpr, InList},
    },
};
use lineate_segment::segment::TimeRange;
use lineate_types::{EntityKey, KeyValue, TimestampUs, ViewDefinition, limits};

use crate::{protocol::Narrowed, values::key_value};

/// The keys and event times that rows need to satisfy some conditions.
pub(super) struct RowFilter<'v> {
    view: &'v ViewDefinition,
    /// For each key, the values that it may have; `None` if there is no condition.
    keys: Vec<Option<Vec<ScalarValue>>>,
    event_times: TimeRange,
}

impl<'v> RowFilter<'v> {
    /// Without conditions.
    pub(super) fn new(view: &'v ViewDefinition) -> Self {
        let event_times = TimeRange { min: TimestampUs::MIN, max: TimestampUs::MAX };
        Self { view, keys: vec![None; view.keys.len()], event_times }
    }

    /// Adds a condition. Returns false if it says nothing about keys and event times.
    pub(super) fn add(&mut self, condition: &Expr) -> bool {
        if let Some((key, values)) = self.values_of_key(condition) {
            if let Some(place) = self.keys.get_mut(key) {
                match place {
                    Some(known) => known.retain(|value| values.contains(value)),
                    None => *place = Some(values),
                }
            }
            return true;
        }
        match condition {
            Expr::Between(Between { expr, negated: false, low, high }) => {
                let (Some(low), Some(high)) = (time(low), time(high)) else { return false };
                self.is_event_time(expr)
                    && self.limit_times(Operator::GtEq, low)
                    && self.limit_times(Operator::LtEq, high)
            }
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => match (time(left), time(right)) {
                (None, Some(bound)) if self.is_event_time(left) => self.limit_times(*op, bound),
                (Some(bound), None) if self.is_event_time(right) => {
                    op.swap().is_some_and(|op| self.limit_times(op, bound))
                }
                _ => false,
            },
            _ => false,
        }
    }

    /// The rows to read.
    pub(super) fn wanted(&self) -> Narrowed {
        Narrowed { keys: self.entity_keys(), event_times: self.event_times }
    }

    /// The key that a condition is about, by its position, and the values that it allows.
    fn values_of_key(&self, condition: &Expr) -> Option<(usize, Vec<ScalarValue>)> {
        match condition {
            Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
                let (column, value) = if let Expr::Literal(value, _) = left.as_ref() {
                    (right, value)
                } else if let Expr::Literal(value, _) = right.as_ref() {
                    (left, value)
                } else {
                    return None;
                };
                self.allowed(column, [value])
            }
            // A short list of values becomes one comparison after the other.
            Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
                let ((key, mut values), (other, more)) =
                    (self.values_of_key(left)?, self.values_of_key(right)?);
                values.extend(more);
                (key == other).then_some((key, values))
            }
            Expr::InList(InList { expr, list, negated: false }) => {
                let values = list.iter().map(|value| match value {
                    Expr::Literal(value, _) => Some(value),
                    _ => None,
                });
                self.allowed(expr, values.collect::<Option<Vec<_>>>()?)
            }
            _ => None,
        }
    }

    /// Some values of a column, if it is a key and the values have its type.
    fn allowed<'s>(
        &self,
        column: &Expr,
        values: impl IntoIterator<Item = &'s ScalarValue>,
    ) -> Option<(usize, Vec<ScalarValue>)> {
        let Expr::Column(column) = column else { return None };
        let position = self.view.keys.iter().position(|key| key.name.as_str() == column.name)?;
        let key_type = self.view.keys.get(position)?.key_type;
        let values = values.into_iter().map(|value| key_value(key_type, value).map(|_| value.clone()));
        Some((position, values.collect::<Option<Vec<_>>>()?))
    }

    fn is_event_time(&self, expression: &Expr) -> bool {
        matches!(expression, Expr::Column(column) if column.name == self.view.event_time.as_str())
    }

    /// Allows only event times that compare to `bound` in this way. Returns false for other comparisons.
    fn limit_times(&mut self, comparison: Operator, TimestampUs(bound): TimestampUs) -> bool {
        let (min, max) = match comparison {
            Operator::Eq => (bound, bound),
            Operator::Gt => (bound.saturating_add(1), i64::MAX),
            Operator::GtEq => (bound, i64::MAX),
            Operator::Lt => (i64::MIN, bound.saturating_sub(1)),
            Operator::LtEq => (i64::MIN, bound),
            _ => return false,
        };
        let TimeRange { min: earliest, max: latest } = self.event_times;
        self.event_times =
            TimeRange { min: earliest.max(TimestampUs(min)), max: latest.min(TimestampUs(max)) };
        true
    }

    /// The entities, if there is a condition on each of their keys. `None` if there are very many.
    fn entity_keys(&self) -> Option<Vec<EntityKey>> {
        let mut entities: Vec<Vec<KeyValue<'_>>> = vec![Vec::new()];
        for (key, values) in self.view.keys.iter().zip(&self.keys) {
            let values: Vec<KeyValue<'_>> =
                values.as_ref()?.iter().filter_map(|value| key_value(key.key_type, value)).collect();
            if entities.len().saturating_mul(values.len()) > limits::LOOKUP_ENTITIES {
                return None;
            }
            let mut longer = Vec::with_capacity(entities.len() * values.len());
            for entity in &entities {
                for value in &values {
                    longer.push(entity.iter().copied().chain([*value]).collect());
                }
            }
            entities = longer;
        }
        entities.iter().map(|entity| EntityKey::encode(entity).ok()).collect()
    }
}

/// A constant time.
fn time(expression: &Expr) -> Option<TimestampUs> {
    match expression {
        Expr::Literal(ScalarValue::TimestampMicrosecond(Some(micros), _), _) => Some(TimestampUs(*micros)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use datafusion::logical_expr::{col, lit};
    use lineate_types::{HistoryId, KeyColumn, KeyType, Name, ViewId};

    use super::*;
    use crate::values::entity_key;

    fn view() -> ViewDefinition {
        let name = |text: &str| Name::new(text).expect("a name");
        ViewDefinition {
            id: ViewId(1),
            history: HistoryId(1),
            project: name("flights"),
            name: name("delays"),
            version: 1,
            entity: name("flight"),
            keys: vec![
                KeyColumn { name: name("origin"), key_type: KeyType::String },
                KeyColumn { name: name("flight"), key_type: KeyType::Int64 },
            ],
            event_time: name("happened"),
            created_time: None,
            ttl: None,
            retention: None,
            identity: None,
            computation: None,
            files: None,
            naive_times_are_utc: false,
            sources: None,
            features: Vec::new(),
            revision: lineate_types::Revision::FIRST,
        }
    }

    fn wanted(conditions: &[Expr]) -> (Vec<bool>, Option<Vec<String>>, (i64, i64)) {
        let view = view();
        let mut filter = RowFilter::new(&view);
        let used = conditions.iter().map(|condition| filter.add(condition)).collect();
        let Narrowed { keys, event_times } = filter.wanted();
        let keys = keys.map(|keys| keys.iter().map(ToString::to_string).collect());
        (used, keys, (event_times.min.0, event_times.max.0))
    }

    fn micros(micros: i64) -> Expr {
        lit(ScalarValue::TimestampMicrosecond(Some(micros), Some("UTC".into())))
    }

    #[test]
    fn conditions_on_every_key_name_the_entities() {
        let origin = col("origin").eq(lit("JFK"));
        let flights = || col("flight").in_list(vec![lit(1_i64), lit(2_i64)], false);
        let everything = (i64::MIN, i64::MAX);
        assert_eq!(wanted(std::slice::from_ref(&origin)), (vec![true], None, everything));
        let both = vec!["(JFK, 1)".to_owned(), "(JFK, 2)".to_owned()];
        assert_eq!(wanted(&[origin.clone(), flights()]), (vec![true; 2], Some(both.clone()), everything));
        let either = lit(1_i64).eq(col("flight")).or(col("flight").eq(lit(2_i64)));
        assert_eq!(wanted(&[origin.clone(), either]), (vec![true; 2], Some(both), everything));
        let one = vec!["(JFK, 2)".to_owned()];
        let narrowed = [origin.clone(), flights(), col("flight").eq(lit(2_i64))];
        assert_eq!(wanted(&narrowed), (vec![true; 3], Some(one), everything));
        for other in [
            col("flight").not_eq(lit(1_i64)),
            col("flight").eq(lit(1_i32)),
            col("flight").in_list(vec![lit(1_i64)], true),
            col("flight").eq(lit(1_i64)).or(col("origin").eq(lit("JFK"))),
            col("flight").eq(col("origin")),
        ] {
            assert_eq!(wanted(&[origin.clone(), other]), (vec![true, false], None, everything));
        }
    }

    #[test]
    fn an_entity_has_one_value_for_each_key_and_no_other() {
        let origin = ("origin".to_owned(), ScalarValue::from("JFK"));
        let flight = ("flight".to_owned(), ScalarValue::Int64(Some(1)));
        let key = entity_key(&view(), &[flight.clone(), origin.clone()]);
        assert_eq!(key.expect("both keys").to_string(), "(JFK, 1)");
        for others in [
            vec![origin.clone()],
            vec![origin.clone(), origin.clone()],
            vec![origin.clone(), ("flight".to_owned(), ScalarValue::from("1"))],
            vec![origin.clone(), ("flight".to_owned(), ScalarValue::Int64(None))],
            vec![origin, flight.clone(), flight],
        ] {
            assert!(entity_key(&view(), &others).is_none(), "{others:?}");
        }
    }

    #[test]
    fn comparisons_with_the_event_time_limit_it() {
        let time = || col("happened");
        for (condition, expected) in [
            (time().gt(micros(5)), (6, i64::MAX)),
            (micros(5).gt_eq(time()), (i64::MIN, 5)),
            (time().between(micros(1), micros(9)), (1, 9)),
            (time().eq(micros(7)), (7, 7)),
            (time().lt(micros(i64::MIN)), (i64::MIN, i64::MIN)),
        ] {
            assert_eq!(wanted(std::slice::from_ref(&condition)), (vec![true], None, expected), "{condition}");
        }
        let both = [time().gt_eq(micros(3)), time().lt(micros(8))];
        assert_eq!(wanted(&both), (vec![true; 2], None, (3, 7)));
        let others = [time().not_eq(micros(3)), time().gt(lit(3_i64)), time().gt(time())];
        assert_eq!(wanted(&others), (vec![false; 3], None, (i64::MIN, i64::MAX)));
    }
}
