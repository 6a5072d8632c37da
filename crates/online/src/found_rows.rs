//! What a lookup found: the row of each entity in each view of a service, and its values.

use std::{borrow::Cow, iter, sync::Arc};

use arrow::{
    array::{
        Array, ArrayRef, ArrowPrimitiveType, AsArray, BinaryBuilder, DurationMicrosecondArray,
        PrimitiveBuilder, RecordBatch, StringArray, new_empty_array,
    },
    datatypes::{
        DataType as ArrowType, Date32Type, Decimal128Type, FieldRef, Float32Type, Float64Type, Int32Type,
        Int64Type, Schema, SchemaRef, TimestampMicrosecondType, UInt64Type,
    },
};
use lineate_replica::{Error, Result, read::OnDemandPlan};
use lineate_segment::{
    ipc::{BatchWriter, EncodedBatch, IpcDecoder, IpcLimits, decode_ipc_stream},
    matcher::{Outcome, Visibility},
    packed::RowPacker,
};
use lineate_types::TimestampUs;

use crate::{
    api::{LookupReply, Status},
    moment::Moment,
    plan::{LookupPlan, PlannedColumn},
    row::{Cell, CellKind, Cells, PackedRow},
};

/// The rows that a lookup found. Their values are copied only when a reply is made of them.
pub struct FoundRows<'a> {
    plan: &'a LookupPlan,
    /// The requested time.
    at: TimestampUs,
    as_of: TimestampUs,
    read_point: TimestampUs,
    entities: usize,
    /// The row of each entity, view by view.
    rows: Vec<FoundRow<'a>>,
    /// The values of the on-demand features.
    computed: &'a [ArrayRef],
}

/// The row of an entity in a view.
#[derive(Debug, Clone, Copy)]
struct FoundRow<'a> {
    /// The values, if the row is live.
    cells: Cells<'a>,
    /// None if there is no row, or if it is a tombstone.
    event_time: Option<TimestampUs>,
    /// The status of features without a value.
    otherwise: Status,
}

/// The features of some entities, ready to be sent.
#[derive(Debug, Clone)]
pub struct EncodedFeatures {
    /// One row per entity, one column per feature ([`LookupPlan::schema`]).
    pub batch: EncodedBatch,
    /// The status of each value, column by column, as the number of its [`Status`].
    pub statuses: Vec<u8>,
}

/// A value of a feature.
#[derive(Debug, Clone)]
#[allow(missing_docs)]
pub enum FeatureValue<'a> {
    Bool(bool),
    Int32(i32),
    Int64(i64),
    UInt64(u64),
    Float32(f32),
    Float64(f64),
    /// Text or bytes.
    Bytes(&'a [u8]),
    Timestamp(TimestampUs),
    /// Days since the epoch.
    Date(i32),
    Uuid([u8; 16]),
    /// The digits as a number, and how many of them follow the point.
    Decimal(i128, i8),
    /// The elements of a vector, little-endian.
    Vector(&'a [u8]),
    /// A duration, list, map or struct: an array with one element.
    Nested(ArrayRef),
}

impl<'a> FoundRows<'a> {
    /// The rows of some entities at a time. They are pushed view by view.
    pub(crate) fn new(plan: &'a LookupPlan, moment: &Moment, entities: usize) -> Self {
        Self {
            plan,
            at: moment.at,
            as_of: moment.corrections.time_of(moment.as_of),
            read_point: moment.read_point(),
            entities,
            rows: Vec::with_capacity(entities * plan.views.len()),
            computed: &[],
        }
    }

    /// The same rows with the values of the on-demand features.
    pub(crate) fn with_computed(self, computed: &'a [ArrayRef]) -> Self {
        Self { computed, ..self }
    }

    /// Computes the on-demand features. `request` has what they need beside the keys.
    ///
    /// # Errors
    /// Returns an error if this program cannot compute them.
    pub(crate) fn compute(&self, request: &[ArrayRef]) -> Result<Vec<ArrayRef>> {
        let Some(on_demand) = &self.plan.service.on_demand else { return Ok(Vec::new()) };
        let mut request = Cow::Borrowed(request);
        if on_demand.uses_time() {
            request.to_mut().push(OnDemandPlan::times(iter::repeat_n(self.at, self.entities)));
        }
        if on_demand.features.is_empty() {
            return on_demand.compute(&request, &[], self.entities);
        }
        let stored = self.columns(&on_demand.features, &on_demand.stored)?;
        on_demand.compute(&request, stored.columns(), self.entities)
    }

    /// Adds the row of the next entity in a view with this visibility.
    #[inline]
    pub(crate) fn push(&mut self, row: Option<&'a PackedRow>, visibility: &Visibility) {
        self.rows.push(FoundRow::of(row, visibility, self.at));
    }

    /// The time for which the rows are valid. Nothing will ever be committed at or below it.
    pub fn as_of(&self) -> TimestampUs {
        self.as_of
    }

    /// The same as a commit time ([`Moment::read_point`]).
    pub fn read_point(&self) -> TimestampUs {
        self.read_point
    }

    /// The number of entities.
    pub fn entities(&self) -> usize {
        self.entities
    }

    /// The event time of an entity's row in a view, even if the row is expired. `None` if there is no row.
    #[inline]
    pub fn event_time(&self, view: usize, entity: usize) -> Option<TimestampUs> {
        self.of_view(view).get(entity)?.event_time
    }

    /// The value of a feature, given by its position in the service, or why there is none.
    ///
    /// # Errors
    /// The status of a feature without a value.
    #[inline(always)]
    pub fn value(&self, feature: usize, entity: usize) -> std::result::Result<FeatureValue<'a>, Status> {
        if let Some(computed) = feature.checked_sub(self.plan.columns.len()) {
            let column = self.computed.get(computed).ok_or(Status::Absent)?;
            return computed_value(column, entity).ok_or(Status::Null);
        }
        let column = self.plan.columns.get(feature).zip(self.plan.service.output.fields().get(feature));
        let row = column.and_then(|(column, _)| self.of_view(column.view).get(entity));
        let (Some((PlannedColumn { cell, .. }, field)), Some(row)) = (column, row) else {
            return Err(Status::Absent);
        };
        row.value(cell, field).ok_or(row.otherwise)
    }

    /// Encodes the features of all entities.
    ///
    /// # Errors
    /// Returns an error if a column of text or bytes takes more than 2 GiB.
    pub fn encode(&self) -> Result<EncodedFeatures> {
        let (entities, columns) = (self.entities, &self.plan.columns);
        let features = columns.len() + self.computed.len();
        let mut writer = BatchWriter::new(entities, features, entities * self.plan.reply_bytes);
        let mut statuses = vec![0; entities * features];
        // Without entities, there are no statuses to write.
        let mut of_columns = statuses.chunks_exact_mut(entities.max(1));
        for column in columns {
            let rows = self.of_view(column.view);
            let statuses = of_columns.next().unwrap_or_default();
            write(&mut writer, &column.cell, rows, statuses)?;
        }
        for column in self.computed {
            let statuses = of_columns.next().unwrap_or_default();
            for (entity, status) in statuses.iter_mut().enumerate() {
                *status = if column.is_null(entity) { Status::Null as u8 } else { Status::Present as u8 };
            }
            writer.array(column)?;
        }
        Ok(EncodedFeatures { batch: writer.finish(), statuses })
    }

    /// The values of some stored features, given by their positions. `schema` has their columns.
    ///
    /// # Errors
    /// As [`Self::encode`].
    fn columns(&self, features: &[usize], schema: &SchemaRef) -> Result<RecordBatch> {
        let mut writer =
            BatchWriter::new(self.entities, features.len(), self.entities * self.plan.reply_bytes);
        let mut statuses = vec![0; self.entities];
        for column in features.iter().filter_map(|feature| self.plan.column(*feature)) {
            write(&mut writer, &column.cell, self.of_view(column.view), &mut statuses)?;
        }
        let EncodedBatch { header, body } = writer.finish();
        let columns = IpcDecoder::with_schema(IpcLimits::FILE, schema.clone()).message(&header, body)?;
        columns.ok_or_else(|| Error::Internal("the inputs of on-demand features have no rows".into()))
    }

    #[inline]
    fn of_view(&self, view: usize) -> &[FoundRow<'a>] {
        let rows = self.rows.get(view * self.entities..(view + 1) * self.entities);
        rows.expect("invariant: there is a row for each view of the plan and each entity")
    }
}

impl EncodedFeatures {
    /// Decodes the features of some rows.
    pub fn decode(&self, rows: &FoundRows<'_>) -> Result<LookupReply> {
        let (_, mut batches) = decode_ipc_stream(&self.batch.stream(rows.plan.schema()), IpcLimits::FILE)?;
        let features = batches.pop().ok_or_else(|| Error::Internal("a reply has no features".into()))?;
        let status = |number: &u8| Status::ALL.into_iter().find(|status| *status as u8 == *number);
        let statuses = (0..features.num_columns()).map(|column| {
            let of_column = self.statuses.get(column * rows.entities..(column + 1) * rows.entities);
            let of_column = of_column.expect("invariant: `encode` made a status for each column and entity");
            of_column.iter().filter_map(status).collect()
        });
        let FoundRows { as_of, read_point, .. } = *rows;
        Ok(LookupReply { as_of, read_point, statuses: statuses.collect(), features })
    }
}

impl<'a> FoundRow<'a> {
    const NONE: Self = Self { cells: Cells::EMPTY, event_time: None, otherwise: Status::Absent };

    #[inline(always)]
    fn of(row: Option<&'a PackedRow>, visibility: &Visibility, at: TimestampUs) -> Self {
        row.map_or(Self::NONE, |row| match visibility.outcome(row.event_time(), row.is_deleted(), at) {
            Outcome::Deleted => Self::NONE,
            Outcome::Expired => {
                Self { cells: Cells::EMPTY, event_time: Some(row.event_time()), otherwise: Status::Expired }
            }
            Outcome::Live => {
                Self { cells: row.cells(), event_time: Some(row.event_time()), otherwise: Status::Null }
            }
        })
    }

    #[inline(always)]
    fn value(&self, cell: &Cell, field: &FieldRef) -> Option<FeatureValue<'a>> {
        let cells = &self.cells;
        Some(match (&cell.kind, field.data_type()) {
            (CellKind::Bool, _) => FeatureValue::Bool(*cells.fixed(cell)? == [1]),
            (CellKind::Four, ArrowType::Float32) => {
                FeatureValue::Float32(f32::from_le_bytes(*cells.fixed(cell)?))
            }
            (CellKind::Four, ArrowType::Date32) => {
                FeatureValue::Date(i32::from_le_bytes(*cells.fixed(cell)?))
            }
            (CellKind::Four, _) => FeatureValue::Int32(i32::from_le_bytes(*cells.fixed(cell)?)),
            (CellKind::Eight, ArrowType::Float64) => {
                FeatureValue::Float64(f64::from_le_bytes(*cells.fixed(cell)?))
            }
            (CellKind::Eight, ArrowType::Timestamp(..)) => {
                FeatureValue::Timestamp(TimestampUs(i64::from_le_bytes(*cells.fixed(cell)?)))
            }
            (CellKind::Eight, ArrowType::UInt64) => {
                FeatureValue::UInt64(u64::from_le_bytes(*cells.fixed(cell)?))
            }
            (CellKind::Eight, ArrowType::Duration(_)) => duration(i64::from_le_bytes(*cells.fixed(cell)?)),
            (CellKind::Eight, _) => FeatureValue::Int64(i64::from_le_bytes(*cells.fixed(cell)?)),
            (CellKind::Sixteen, ArrowType::Decimal128(_, scale)) => {
                FeatureValue::Decimal(i128::from_le_bytes(*cells.fixed(cell)?), *scale)
            }
            (CellKind::Sixteen, _) => FeatureValue::Uuid(*cells.fixed(cell)?),
            (CellKind::Varying, _) => FeatureValue::Bytes(cells.varying(cell)?),
            (CellKind::Vector { .. }, _) => FeatureValue::Vector(cells.varying(cell)?),
            (CellKind::Nested(packer), _) => nested(packer, cells.varying(cell)?)?,
        })
    }
}

/// This and [`nested`] are not inlined, so that the code for plain values stays small.
#[inline(never)]
fn duration(microseconds: i64) -> FeatureValue<'static> {
    FeatureValue::Nested(Arc::new(DurationMicrosecondArray::from(vec![microseconds])))
}

#[inline(never)]
fn nested(packer: &RowPacker, packed: &[u8]) -> Option<FeatureValue<'static>> {
    let unpacked = packer.unpack([Some(packed)]).ok()?;
    Some(FeatureValue::Nested(Arc::clone(unpacked.columns().first()?)))
}

/// Returns one value of a row as a column of the type of `field`.
///
/// # Errors
/// Returns an error if the cell has another type. That would be a bug.
pub(crate) fn value_column(row: &PackedRow, cell: &Cell, field: &FieldRef) -> Result<ArrayRef> {
    column_of(&[FoundRow { cells: row.cells(), ..FoundRow::NONE }], cell, field)
}

/// Like [`value_column`], for some rows of a view. The value is null unless the row is live at a time.
pub(crate) fn live_column(
    rows: &[Option<PackedRow>],
    cell: &Cell,
    field: &FieldRef,
    visibility: &Visibility,
    at: TimestampUs,
) -> Result<ArrayRef> {
    let found: Vec<FoundRow<'_>> =
        rows.iter().map(|row| FoundRow::of(row.as_ref(), visibility, at)).collect();
    if found.is_empty() {
        return Ok(new_empty_array(field.data_type()));
    }
    // Common types are built directly, which saves encoding and decoding a message.
    match (&cell.kind, field.data_type()) {
        (CellKind::Four, ArrowType::Int32) => Ok(numbers::<Int32Type, 4>(&found, cell, i32::from_le_bytes)),
        (CellKind::Four, ArrowType::Float32) => {
            Ok(numbers::<Float32Type, 4>(&found, cell, f32::from_le_bytes))
        }
        (CellKind::Eight, ArrowType::Int64) => Ok(numbers::<Int64Type, 8>(&found, cell, i64::from_le_bytes)),
        (CellKind::Eight, ArrowType::Float64) => {
            Ok(numbers::<Float64Type, 8>(&found, cell, f64::from_le_bytes))
        }
        (CellKind::Varying, ArrowType::Utf8) => texts(&found, cell),
        (CellKind::Nested(packer), _) => {
            let unpacked = packer.unpack(found.iter().map(|row| row.cells.varying(cell)))?;
            let column = unpacked.columns().first().cloned();
            column.ok_or_else(|| Error::Internal("a packed column is missing".into()))
        }
        _ => column_of(&found, cell, field),
    }
}

fn numbers<T: ArrowPrimitiveType, const N: usize>(
    rows: &[FoundRow<'_>],
    cell: &Cell,
    decode: impl Fn([u8; N]) -> T::Native,
) -> ArrayRef {
    let mut column = PrimitiveBuilder::<T>::with_capacity(rows.len());
    for row in rows {
        column.append_option(row.cells.fixed::<N>(cell).map(|bytes| decode(*bytes)));
    }
    Arc::new(column.finish())
}

fn texts(rows: &[FoundRow<'_>], cell: &Cell) -> Result<ArrayRef> {
    let mut column = BinaryBuilder::with_capacity(rows.len(), varying_bytes(rows, cell)?);
    for row in rows {
        column.append_option(row.cells.varying(cell));
    }
    Ok(Arc::new(StringArray::try_from_binary(column.finish())?))
}

fn column_of(rows: &[FoundRow<'_>], cell: &Cell, field: &FieldRef) -> Result<ArrayRef> {
    let mut writer = BatchWriter::new(rows.len(), 1, rows.len() * cell.kind.reply_bytes());
    write(&mut writer, cell, rows, &mut vec![0; rows.len()])?;
    let EncodedBatch { header, body } = writer.finish();
    let schema = Arc::new(Schema::new(vec![field.clone()]));
    let batch = IpcDecoder::with_schema(IpcLimits::FILE, schema).message(&header, body)?;
    let column = batch.and_then(|batch| batch.columns().first().cloned());
    column.ok_or_else(|| Error::Internal(format!("`{}` was unpacked without a value", field.name())))
}

/// A value of an on-demand feature; `None` if it is null.
fn computed_value(column: &ArrayRef, row: usize) -> Option<FeatureValue<'_>> {
    if row >= column.len() || column.is_null(row) {
        return None;
    }
    Some(match column.data_type() {
        ArrowType::Boolean => FeatureValue::Bool(column.as_boolean().value(row)),
        ArrowType::Int32 => FeatureValue::Int32(column.as_primitive::<Int32Type>().value(row)),
        ArrowType::Int64 => FeatureValue::Int64(column.as_primitive::<Int64Type>().value(row)),
        ArrowType::UInt64 => FeatureValue::UInt64(column.as_primitive::<UInt64Type>().value(row)),
        ArrowType::Float32 => FeatureValue::Float32(column.as_primitive::<Float32Type>().value(row)),
        ArrowType::Float64 => FeatureValue::Float64(column.as_primitive::<Float64Type>().value(row)),
        ArrowType::Utf8 => FeatureValue::Bytes(column.as_string::<i32>().value(row).as_bytes()),
        ArrowType::Binary => FeatureValue::Bytes(column.as_binary::<i32>().value(row)),
        ArrowType::Date32 => FeatureValue::Date(column.as_primitive::<Date32Type>().value(row)),
        ArrowType::Timestamp(..) => {
            FeatureValue::Timestamp(TimestampUs(column.as_primitive::<TimestampMicrosecondType>().value(row)))
        }
        ArrowType::Decimal128(_, scale) => {
            FeatureValue::Decimal(column.as_primitive::<Decimal128Type>().value(row), *scale)
        }
        ArrowType::FixedSizeBinary(16) => {
            FeatureValue::Uuid(column.as_fixed_size_binary().value(row).try_into().ok()?)
        }
        _ => FeatureValue::Nested(column.slice(row, 1)),
    })
}

/// Writes a column and its statuses.
fn write(writer: &mut BatchWriter, cell: &Cell, rows: &[FoundRow<'_>], statuses: &mut [u8]) -> Result<()> {
    let (entities, bits) = (rows.len(), rows.len().div_ceil(8));
    let nulls = match &cell.kind {
        CellKind::Bool => {
            let [validity, values] = writer.buffers([bits, bits]);
            visit(
                rows,
                statuses,
                validity,
                |row| row.cells.fixed::<1>(cell),
                |position, value| {
                    if *value == [1] {
                        set_bit(values, position);
                    }
                },
            )
        }
        CellKind::Four => write_fixed::<4>(writer, cell, rows, statuses),
        CellKind::Eight => write_fixed::<8>(writer, cell, rows, statuses),
        CellKind::Sixteen => write_fixed::<16>(writer, cell, rows, statuses),
        CellKind::Varying => return write_varying(writer, cell, rows, statuses),
        CellKind::Vector { length, bytes } => {
            let [validity, _, elements] = writer.buffers([bits, 0, entities * bytes]);
            let nulls = visit(
                rows,
                statuses,
                validity,
                |row| row.cells.varying(cell),
                |position, value| {
                    if let Some(to) = elements.get_mut(position * bytes..position * bytes + value.len()) {
                        to.copy_from_slice(value);
                    }
                },
            );
            writer.node(entities, nulls);
            writer.node(entities * length, 0);
            return Ok(());
        }
        CellKind::Nested(packer) => {
            visit(rows, statuses, &mut [], |row| row.cells.varying(cell), |_, _| ());
            let unpacked = packer.unpack(rows.iter().map(|row| row.cells.varying(cell)))?;
            let column = unpacked.columns().first();
            writer.array(column.ok_or_else(|| Error::Internal("a packed column is missing".into()))?)?;
            return Ok(());
        }
    };
    writer.node(entities, nulls);
    Ok(())
}

/// Writes the buffers of a column with values of `N` bytes. Returns the number of nulls.
fn write_fixed<const N: usize>(
    writer: &mut BatchWriter,
    cell: &Cell,
    rows: &[FoundRow<'_>],
    statuses: &mut [u8],
) -> usize {
    let [validity, values] = writer.buffers([rows.len().div_ceil(8), rows.len() * N]);
    let (values, _) = values.as_chunks_mut::<N>();
    visit(
        rows,
        statuses,
        validity,
        |row| row.cells.fixed::<N>(cell),
        |position, value| {
            if let Some(to) = values.get_mut(position) {
                *to = *value;
            }
        },
    )
}

/// The size of the values of a column of text or bytes. Returns an error unless it fits in 31 bits.
fn varying_bytes(rows: &[FoundRow<'_>], cell: &Cell) -> Result<usize> {
    let bytes: usize = rows.iter().filter_map(|row| row.cells.varying(cell)).map(<[u8]>::len).sum();
    if i32::try_from(bytes).is_err() {
        let why = format!("a feature of these entities takes {bytes} bytes; ask for fewer entities");
        return Err(Error::ResourceExhausted(why));
    }
    Ok(bytes)
}

/// Writes a column of text or bytes.
fn write_varying(
    writer: &mut BatchWriter,
    cell: &Cell,
    rows: &[FoundRow<'_>],
    statuses: &mut [u8],
) -> Result<()> {
    let bytes = varying_bytes(rows, cell)?;
    let sizes = [rows.len().div_ceil(8), (rows.len() + 1) * size_of::<i32>(), bytes];
    let [validity, offsets, values] = writer.buffers(sizes);
    let (offsets, _) = offsets.as_chunks_mut::<{ size_of::<i32>() }>();
    let mut end = 0;
    // The first offset is zero.
    for (offset, row) in offsets.iter_mut().skip(1).zip(rows) {
        end += row.cells.varying(cell).map_or(0, <[u8]>::len);
        // They end at `bytes`, which fits in 31 bits.
        *offset = (end as u32).to_le_bytes();
    }
    let mut start = 0;
    let nulls = visit(
        rows,
        statuses,
        validity,
        |row| row.cells.varying(cell),
        |_, value| {
            if let Some(to) = values.get_mut(start..start + value.len()) {
                to.copy_from_slice(value);
            }
            start += value.len();
        },
    );
    writer.node(rows.len(), nulls);
    Ok(())
}

/// Calls `write` with each value that is present, and sets its bit and its status. Returns the number of nulls.
fn visit<'a, V>(
    rows: &[FoundRow<'a>],
    statuses: &mut [u8],
    validity: &mut [u8],
    value: impl Fn(&FoundRow<'a>) -> Option<V>,
    mut write: impl FnMut(usize, V),
) -> usize {
    // Most values are present, so only the others are marked one by one.
    statuses.fill(Status::Present as u8);
    validity.fill(u8::MAX);
    if let Some(last) = validity.get_mut(rows.len() / 8) {
        *last = (1 << (rows.len() % 8)) - 1;
    }
    let mut nulls = 0;
    for (position, (row, status)) in rows.iter().zip(statuses).enumerate() {
        match value(row) {
            Some(value) => write(position, value),
            None => {
                nulls += 1;
                *status = row.otherwise as u8;
                if let Some(byte) = validity.get_mut(position / 8) {
                    *byte &= !(1 << (position % 8));
                }
            }
        }
    }
    nulls
}

fn set_bit(bits: &mut [u8], position: usize) {
    if let Some(byte) = bits.get_mut(position / 8) {
        *byte |= 1 << (position % 8);
    }
}
