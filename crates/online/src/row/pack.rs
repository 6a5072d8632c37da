//! Packs rows of a batch, column by column.

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch},
    datatypes::{
        DataType as ArrowType, Date32Type, Decimal128Type, DurationMicrosecondType, Float32Type, Float64Type,
        Int32Type, Int64Type, TimestampMicrosecondType, UInt64Type,
    },
};
use lineate_replica::{Error, Result};

use super::{Cell, CellKind, PackedRow, RowHeader, RowLayout};

/// A row that is being packed.
pub(super) struct Draft {
    /// Its position in the batch.
    row: usize,
    is_deleted: bool,
    pub(super) bytes: Vec<u8>,
    /// Where the cells begin in `bytes`.
    cells: usize,
    /// Where the values of varying length begin in `bytes`.
    varying: usize,
}

impl RowLayout {
    /// Packs rows of a batch, each given with its position in the batch. `columns` has an element for each column of the layout, in its
    /// order. A missing column is null in all rows.
    ///
    /// # Errors
    /// Returns an error if a column has another type. That would be a bug.
    pub(crate) fn pack(
        &self,
        columns: &[Option<&ArrayRef>],
        rows: &[(usize, RowHeader<'_>)],
    ) -> Result<Vec<PackedRow>> {
        let mut drafts: Vec<Draft> =
            rows.iter().map(|(row, header)| Draft::new(*row, header, self.cell_bytes())).collect();
        if columns.len() != self.cells().len() {
            let (given, wanted) = (columns.len(), self.cells().len());
            return Err(Error::Internal(format!("{given} columns were given to pack rows of {wanted}")));
        }
        for ((cell, field), column) in self.cells().iter().zip(self.schema().fields()).zip(columns) {
            let live = drafts.iter_mut().filter(|draft| !draft.is_deleted);
            match column {
                None => live.for_each(|draft| draft.set_null(cell)),
                Some(column) if column.data_type() == field.data_type() => write(cell, column, live)?,
                Some(column) => {
                    let (name, found) = (field.name(), column.data_type());
                    return Err(Error::Internal(format!("column `{name}` has the type {found}")));
                }
            }
        }
        Ok(drafts.into_iter().map(Draft::finish).collect())
    }
}

/// Writes a column of the type of the cell to some rows.
pub(super) fn write<'d>(
    cell: &Cell,
    column: &ArrayRef,
    drafts: impl Iterator<Item = &'d mut Draft>,
) -> Result<()> {
    let nulls = column.nulls();
    let present = drafts.filter_map(|draft| match nulls.is_some_and(|nulls| nulls.is_null(draft.row)) {
        true => {
            draft.set_null(cell);
            None
        }
        false => Some(draft),
    });
    match &cell.kind {
        CellKind::Bool => {
            let values = column.as_boolean();
            present.for_each(|draft| draft.set(cell, &[u8::from(values.value(draft.row))]));
        }
        CellKind::Four => write_fixed::<4>(cell, values_of(column)?, present),
        CellKind::Eight => write_fixed::<8>(cell, values_of(column)?, present),
        CellKind::Sixteen => write_fixed::<16>(cell, values_of(column)?, present),
        CellKind::Varying if *column.data_type() == ArrowType::Utf8 => {
            let values = column.as_string::<i32>();
            present.for_each(|draft| draft.set_varying(cell, values.value(draft.row).as_bytes()));
        }
        CellKind::Varying => {
            let values = column.as_binary::<i32>();
            present.for_each(|draft| draft.set_varying(cell, values.value(draft.row)));
        }
        CellKind::Vector { bytes, .. } => {
            let elements = values_of(column.as_fixed_size_list().values())?;
            for draft in present {
                let vector = elements.get(draft.row * bytes..(draft.row + 1) * bytes);
                let vector = vector.ok_or_else(|| no_such_row(draft.row))?;
                draft.set_varying(cell, vector);
            }
        }
        CellKind::Nested(packer) => {
            let column = RecordBatch::try_new(packer.schema().clone(), vec![column.clone()])?;
            let packed = packer.pack(&column)?;
            let values: Vec<&[u8]> = packed.iter().collect();
            for draft in present {
                let value = values.get(draft.row).ok_or_else(|| no_such_row(draft.row))?;
                draft.set_varying(cell, value);
            }
        }
    }
    Ok(())
}

fn no_such_row(row: usize) -> Error {
    Error::Internal(format!("a column has no row {row} to pack"))
}

fn write_fixed<'d, const N: usize>(cell: &Cell, values: &[u8], drafts: impl Iterator<Item = &'d mut Draft>) {
    let (values, _) = values.as_chunks::<N>();
    for draft in drafts {
        if let Some(value) = values.get(draft.row) {
            draft.set(cell, value);
        }
    }
}

/// The values of a column of fixed size, back to back.
fn values_of(column: &ArrayRef) -> Result<&[u8]> {
    Ok(match column.data_type() {
        ArrowType::Int32 => column.as_primitive::<Int32Type>().values().inner().as_slice(),
        ArrowType::Int64 => column.as_primitive::<Int64Type>().values().inner().as_slice(),
        ArrowType::UInt64 => column.as_primitive::<UInt64Type>().values().inner().as_slice(),
        ArrowType::Duration(_) => {
            column.as_primitive::<DurationMicrosecondType>().values().inner().as_slice()
        }
        ArrowType::Float32 => column.as_primitive::<Float32Type>().values().inner().as_slice(),
        ArrowType::Float64 => column.as_primitive::<Float64Type>().values().inner().as_slice(),
        ArrowType::Date32 => column.as_primitive::<Date32Type>().values().inner().as_slice(),
        ArrowType::Timestamp(..) => {
            column.as_primitive::<TimestampMicrosecondType>().values().inner().as_slice()
        }
        ArrowType::Decimal128(..) => column.as_primitive::<Decimal128Type>().values().inner().as_slice(),
        ArrowType::FixedSizeBinary(_) => column.as_fixed_size_binary().value_data(),
        other => return Err(Error::Internal(format!("values of type {other} have no fixed size"))),
    })
}

impl Draft {
    pub(super) fn new(row: usize, header: &RowHeader<'_>, cell_bytes: usize) -> Self {
        let cell_bytes = if header.deleted { 0 } else { cell_bytes };
        let bytes = header.begin(cell_bytes);
        let varying = bytes.len();
        Self { row, is_deleted: header.deleted, cells: varying - cell_bytes, varying, bytes }
    }

    /// Returns the row in a block of its exact size. The allocator does not shrink one that has grown for values of varying length.
    fn finish(self) -> PackedRow {
        let is_exact = self.bytes.len() == self.bytes.capacity();
        PackedRow(if is_exact { self.bytes.into() } else { self.bytes.as_slice().into() })
    }

    pub(super) fn set_null(&mut self, cell: &Cell) {
        if let Some(nulls) = self.bytes.get_mut(self.cells + cell.nulls) {
            *nulls |= cell.null_bit;
        }
    }

    pub(super) fn set(&mut self, cell: &Cell, value: &[u8]) {
        let start = self.cells + cell.at;
        if let Some(to) = self.bytes.get_mut(start..start + value.len()) {
            to.copy_from_slice(value);
        }
    }

    fn set_varying(&mut self, cell: &Cell, value: &[u8]) {
        // A row has at most `limits::ROW_BYTES`, so positions and lengths fit in 32 bits.
        let (start, length) = ((self.bytes.len() - self.varying) as u32, value.len() as u32);
        self.bytes.extend_from_slice(value);
        let [a, b, c, d] = start.to_le_bytes();
        let [e, f, g, h] = length.to_le_bytes();
        self.set(cell, &[a, b, c, d, e, f, g, h]);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{BooleanArray, Float64Array, Int64Array, StringArray};
    use lineate_segment::Rank;
    use lineate_types::{
        DataType, Feature, HistoryId, KeyColumn, KeyType, Name, TimestampUs, ViewDefinition, ViewId,
    };

    use super::*;

    fn name(text: &str) -> Name {
        Name::new(text).expect("a name")
    }

    fn view(version: u32, features: &[(&str, DataType)]) -> ViewDefinition {
        let feature = |(column, data_type): &(&str, DataType)| Feature {
            name: name(column),
            column: name(column),
            data_type: data_type.clone(),
        };
        ViewDefinition {
            id: ViewId(version),
            history: HistoryId(1),
            project: name("p"),
            name: name("v"),
            version,
            entity: name("e"),
            keys: vec![KeyColumn { name: name("id"), key_type: KeyType::Int64 }],
            event_time: name("happened"),
            created_time: None,
            ttl: None,
            naive_times_are_utc: false,
            features: features.iter().map(feature).collect(),
            sources: None,
            retention: None,
            identity: None,
            computation: None,
            files: None,
            revision: lineate_types::Revision::FIRST,
        }
    }

    fn header(key: &[u8]) -> RowHeader<'_> {
        let rank = Rank {
            event_time: TimestampUs(1),
            created_time: Some(TimestampUs(-2)),
            commit_time: TimestampUs(3),
            ordinal: 4,
        };
        RowHeader { key, rank, is_undated: false, visible_at: TimestampUs(5), deleted: false }
    }

    #[test]
    fn rows_keep_their_values_when_a_version_adds_features() {
        let first = view(1, &[("a", DataType::Int64), ("b", DataType::String), ("c", DataType::Bool)]);
        let second = view(2, &[("d", DataType::Float64), ("a", DataType::Int64)]);
        let before = RowLayout::of([&first]).expect("can be packed");
        let a: ArrayRef = Arc::new(Int64Array::from(vec![Some(7), None]));
        let b: ArrayRef = Arc::new(StringArray::from(vec![Some("text"), Some("")]));
        let c: ArrayRef = Arc::new(BooleanArray::from(vec![true, false]));
        let rows = [(1, header(b"one")), (0, header(b"zero"))];
        let packed = before.pack(&[Some(&a), Some(&b), Some(&c)], &rows).expect("is packed");

        let after = RowLayout::of([&first, &second]).expect("can be packed");
        let cell = |name: &str| after.cell(name).expect("a column");
        let [one, zero] = packed.as_slice() else { panic!("two rows") };
        assert_eq!(
            (one.key(), one.rank(), one.visible_at()),
            (&b"one"[..], header(b"").rank, TimestampUs(5))
        );
        assert_eq!(one.cells().fixed::<8>(cell("a")), None);
        assert_eq!(zero.cells().fixed(cell("a")), Some(&7_i64.to_le_bytes()));
        assert_eq!(one.cells().varying(cell("b")), Some(&b""[..]));
        assert_eq!(zero.cells().varying(cell("b")), Some(&b"text"[..]));
        assert_eq!((one.cells().fixed(cell("c")), zero.cells().fixed(cell("c"))), (Some(&[0]), Some(&[1])));
        assert_eq!(zero.cells().fixed::<8>(cell("d")), None, "the feature did not exist");

        let d: ArrayRef = Arc::new(Float64Array::from(vec![0.5]));
        let newer = after.pack(&[None, None, None, Some(&d)], &[(0, header(b""))]).expect("is packed");
        assert_eq!(newer[0].cells().fixed(cell("d")), Some(&0.5_f64.to_le_bytes()));
        assert_eq!(newer[0].cells().varying(cell("b")), None);
    }

    #[test]
    fn another_node_reads_the_same_row_or_none() {
        let layout = RowLayout::of([&view(1, &[("a", DataType::String)])]).expect("can be packed");
        let a: ArrayRef = Arc::new(StringArray::from(vec!["text"]));
        let row = layout.pack(&[Some(&a)], &[(0, header(b"key"))]).expect("is packed").remove(0);
        let bytes = row.clone().into_bytes();
        assert_eq!(PackedRow::received(&bytes, b"key"), Some(row));
        assert_eq!(PackedRow::received(&bytes, b"other"), None);
        for length in 0..bytes.len() {
            if let Some(row) = PackedRow::received(&bytes[..length], b"key") {
                // The text is cut off, and the rest is not.
                assert_eq!(row.cells().varying(layout.cell("a").expect("a column")), None);
            }
        }
    }

    #[test]
    fn tombstones_have_no_values() {
        let layout = RowLayout::of([&view(1, &[("a", DataType::Int64)])]).expect("can be packed");
        let a: ArrayRef = Arc::new(Int64Array::from(vec![7]));
        let deleted = RowHeader { deleted: true, ..header(b"key") };
        let packed = layout.pack(&[Some(&a)], &[(0, deleted)]).expect("is packed");
        let cell = layout.cell("a").expect("a column");
        assert!(packed[0].is_deleted() && packed[0].cells().fixed::<8>(cell).is_none());
        assert_eq!(packed[0], PackedRow::tombstone(&deleted));
        assert!(PackedRow::nothing(b"key").rank() < packed[0].rank());
    }
}
