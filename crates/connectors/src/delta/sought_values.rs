//! The values that a search of a table looks for in one column, so that the partitions and statistics in the log can rule out files.

use std::collections::BTreeMap;

use arrow::{
    array::RecordBatch,
    datatypes::{DataType, TimeUnit},
    row::{OwnedRow, RowConverter, SortField},
};
use delta_kernel::{
    Expression, Predicate, engine::arrow_conversion::scalar::extract_primitive_scalar, expressions::Scalar,
};
use lineate_sources::reader::Failure;

use super::{created_times::RowIdentity, table::outage};

/// Of more values than this, only the range is kept.
const MOST_VALUES: usize = 256;

pub(super) struct SoughtValues<'a> {
    column: &'a str,
    /// In ascending order. It stays empty for a type whose statistics can be rounded or have another order.
    values: BTreeMap<OwnedRow, Scalar>,
    is_range: bool,
}

impl<'a> SoughtValues<'a> {
    pub(super) fn new(column: &'a str) -> Self {
        Self { column, values: BTreeMap::new(), is_range: false }
    }

    /// Adds the values of some rows of a batch, which must not be null.
    pub(super) fn note(&mut self, batch: &RecordBatch, rows: &[(usize, RowIdentity)]) -> Result<(), Failure> {
        let Some(column) = batch.column_by_name(self.column) else { return Ok(()) };
        let data_type = column.data_type();
        let has_statistics = data_type.is_signed_integer()
            || matches!(
                data_type,
                DataType::Utf8 | DataType::Date32 | DataType::Timestamp(TimeUnit::Microsecond, _)
            );
        if !has_statistics {
            return Ok(());
        }
        let sortable = RowConverter::new(vec![SortField::new(data_type.clone())])
            .and_then(|converter| converter.convert_columns(std::slice::from_ref(column)))
            .map_err(outage)?;
        for (row, _) in rows {
            let value = extract_primitive_scalar(column.as_ref(), *row).map_err(outage)?;
            self.values.insert(sortable.row(*row).owned(), value);
        }
        if self.values.len() > MOST_VALUES {
            let ends = [self.values.pop_first(), self.values.pop_last()];
            self.values = ends.into_iter().flatten().collect();
            self.is_range = true;
        }
        Ok(())
    }

    /// A condition that all of the values meet.
    pub(super) fn predicate(&self) -> Option<Predicate> {
        let (_, least) = self.values.first_key_value()?;
        let (_, greatest) = self.values.last_key_value()?;
        if self.is_range {
            return Some(self.between(least, greatest));
        }
        Some(Predicate::or_from(self.values.values().map(|value| self.between(value, value))))
    }

    /// A condition that the values meet, and all smaller ones.
    pub(super) fn up_to_greatest(&self) -> Option<Predicate> {
        let (_, greatest) = self.values.last_key_value()?;
        Some(Predicate::le(Expression::column([self.column]), Expression::literal(greatest.clone())))
    }

    fn between(&self, least: &Scalar, greatest: &Scalar) -> Predicate {
        Predicate::and(
            Predicate::ge(Expression::column([self.column]), Expression::literal(least.clone())),
            Predicate::le(Expression::column([self.column]), Expression::literal(greatest.clone())),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int64Array};

    use super::*;

    #[test]
    fn many_values_become_their_range() {
        let column: ArrayRef = Arc::new(Int64Array::from_iter_values(-500..500));
        let batch = RecordBatch::try_from_iter([("id", column)]).expect("is a batch");
        let rows: Vec<(usize, RowIdentity)> = (0..1_000).map(|row| (row, [0, 0])).collect();
        let mut sought = SoughtValues::new("id");
        sought.note(&batch, &rows[1..]).expect("has values");
        sought.note(&batch, &rows[..1]).expect("has values");
        assert_eq!(sought.predicate(), Some(sought.between(&Scalar::Long(-500), &Scalar::Long(499))));
    }
}
