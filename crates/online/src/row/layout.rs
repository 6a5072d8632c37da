//! Where the values of each feature are in a packed row.
//!
//! All versions of a view that share a history share one layout. It has every column that a version ever had, in the order of
//! their first versions. So new versions only add cells at the end, and rows that were packed earlier stay readable. A row for each version
//! would store the same values again, and each write would update all of them.
//!
//! Eight cells share a byte with their null bits, which precedes them. Values of fixed size are in their cells. For others, the cell
//! has the position and the length.

use std::{collections::BTreeMap, sync::Arc};

use arrow::datatypes::{DataType as ArrowType, Field, Schema, SchemaRef};
use lineate_replica::Result;
use lineate_segment::{
    packed::RowPacker,
    schema::{arrow_field, timestamp_type},
};
use lineate_types::ViewDefinition;

/// The cells of the rows of a history.
#[derive(Debug)]
pub(crate) struct RowLayout {
    /// The stored columns of all features, all nullable.
    schema: SchemaRef,
    cells: Vec<Cell>,
    positions: BTreeMap<String, usize>,
    /// The size of all cells with their null bits.
    bytes: usize,
}

/// Where a value is.
#[derive(Debug, Clone)]
pub(crate) struct Cell {
    pub(crate) kind: CellKind,
    /// The position of the byte with its null bit.
    pub(super) nulls: usize,
    pub(super) null_bit: u8,
    pub(super) at: usize,
}

/// How a value is packed.
#[derive(Debug, Clone)]
pub(crate) enum CellKind {
    /// One byte: 0 or 1.
    Bool,
    /// A value of 4 bytes, as in Arrow's buffers.
    Four,
    /// A value of 8 bytes, as in Arrow's buffers.
    Eight,
    /// A value of 16 bytes, as in Arrow's buffers.
    Sixteen,
    /// Text or bytes.
    Varying,
    /// The elements of a vector, as in Arrow's buffers.
    Vector {
        /// The number of elements.
        length: usize,
        /// The size of all elements.
        bytes: usize,
    },
    /// A list, map or struct, in the format of a packer for this one column.
    Nested(Arc<RowPacker>),
}

/// Cells that share a byte with null bits.
const CELLS_PER_BYTE: usize = 8;

impl RowLayout {
    /// The layout of a history, given all versions of its view in ascending order.
    ///
    /// # Errors
    /// Returns an error if a feature has a type that cannot be packed. That would be a bug.
    pub(crate) fn of<'v>(versions: impl IntoIterator<Item = &'v ViewDefinition>) -> Result<Self> {
        let mut columns = Vec::new();
        for view in versions {
            // No lookup returns the stated time, but a query for one key does.
            columns
                .extend(view.stated_time().map(|column| Field::new(column.as_str(), timestamp_type(), true)));
            columns.extend(
                view.features
                    .iter()
                    .map(|feature| arrow_field(feature.column.as_str(), &feature.data_type, true)),
            );
        }
        Self::of_columns(columns)
    }

    /// The layout of rows with some columns. A repeated name is ignored.
    ///
    /// # Errors
    /// As [`Self::of`].
    pub(crate) fn of_columns(columns: impl IntoIterator<Item = Field>) -> Result<Self> {
        let mut layout =
            Self { schema: Arc::new(Schema::empty()), cells: vec![], positions: BTreeMap::new(), bytes: 0 };
        let mut fields = Vec::new();
        for field in columns {
            if !layout.positions.contains_key(field.name()) {
                layout.add(&field)?;
                fields.push(field);
            }
        }
        layout.schema = Arc::new(Schema::new(fields));
        Ok(layout)
    }

    fn add(&mut self, field: &Field) -> Result<()> {
        let kind = CellKind::of(field)?;
        let position = self.cells.len();
        let nulls = match position % CELLS_PER_BYTE {
            0 => {
                self.bytes += 1;
                self.bytes - 1
            }
            _ => self.cells.last().map_or(0, |cell| cell.nulls),
        };
        let at = self.bytes;
        self.bytes += kind.cell_bytes();
        self.cells.push(Cell { kind, nulls, null_bit: 1 << (position % CELLS_PER_BYTE), at });
        self.positions.insert(field.name().clone(), position);
        Ok(())
    }

    /// The stored columns, for reading rows that are to be packed.
    pub(crate) fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// The position of a stored column.
    pub(crate) fn position(&self, column: &str) -> Option<usize> {
        self.positions.get(column).copied()
    }

    /// The cell of a stored column.
    pub(crate) fn cell(&self, column: &str) -> Option<&Cell> {
        self.cells.get(self.position(column)?)
    }

    pub(super) fn cells(&self) -> &[Cell] {
        &self.cells
    }

    pub(crate) fn cell_bytes(&self) -> usize {
        self.bytes
    }

    /// The size of the cells and of the vectors.
    pub(crate) fn fixed_bytes(&self) -> usize {
        let of_vector = |cell: &Cell| if let CellKind::Vector { bytes, .. } = cell.kind { bytes } else { 0 };
        self.bytes + self.cells.iter().map(of_vector).sum::<usize>()
    }
}

impl CellKind {
    fn of(field: &Field) -> Result<Self> {
        Ok(match field.data_type() {
            ArrowType::Boolean => Self::Bool,
            ArrowType::Int32 | ArrowType::Float32 | ArrowType::Date32 => Self::Four,
            ArrowType::Int64
            | ArrowType::UInt64
            | ArrowType::Float64
            | ArrowType::Timestamp(..)
            | ArrowType::Duration(_) => Self::Eight,
            ArrowType::Decimal128(..) | ArrowType::FixedSizeBinary(16) => Self::Sixteen,
            ArrowType::Utf8 | ArrowType::Binary => Self::Varying,
            ArrowType::FixedSizeList(element, length) => {
                let length = usize::try_from(*length).unwrap_or(0);
                let width = if *element.data_type() == ArrowType::Float64 { 8 } else { 4 };
                Self::Vector { length, bytes: length * width }
            }
            _ => Self::Nested(Arc::new(RowPacker::new(Arc::new(Schema::new(vec![field.clone()])))?)),
        })
    }

    fn cell_bytes(&self) -> usize {
        match self {
            Self::Bool => 1,
            Self::Four => 4,
            // The others have a position and a length of four bytes each.
            Self::Eight | Self::Varying | Self::Vector { .. } | Self::Nested(_) => 8,
            Self::Sixteen => 16,
        }
    }

    /// The approximate size of a value in a reply.
    pub(crate) fn reply_bytes(&self) -> usize {
        match self {
            Self::Vector { bytes, .. } => *bytes,
            _ => 2 * self.cell_bytes(),
        }
    }
}
