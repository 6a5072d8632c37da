//! Reads a spine from files. Several files are one table, with the columns of all of them and those that their directories name.

use std::{collections::BTreeSet, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, RecordBatch, RecordBatchOptions, new_null_array},
    datatypes::{DataType as ArrowType, Field, FieldRef, Schema, SchemaRef, TimeUnit},
};
use lineate_segment::schema::arrow_field;
use lineate_types::{FileOptions, NoticeCode, limits, phrase};

use super::SpineIntake;
use crate::{
    Error, FileFormat, FileSchema, ForeignFile, IntakeBatches, Result,
    arrow_columns::{cast_exactly, unpack},
    conversion_error::{RowNumbers, type_name},
    dialect::{Change, Dialect},
    file_schema::intervals_with_months,
    files::{ConvertedBatches, TypedBatches, open_typed_with},
    names::{folded, similar},
    partitions::{Partition, repeated},
    survey::{Load, Matched, Survey},
    text::{Cells, TextTypes},
    unpacked_bytes,
};

/// What to do about labels that are too large for their file.
const REMEDY: &str =
    "leave out the columns that repeat long values, or write it without dictionaries and compression";

/// The columns that the directories of a file add to its rows, each with its only value.
#[derive(Debug, Clone)]
pub(crate) struct PathColumns(Vec<(FieldRef, ArrayRef)>);

impl PathColumns {
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(field, _)| field.name().as_str())
    }

    /// The columns of a file, and these.
    pub(crate) fn schema(&self, of_file: &Schema) -> Schema {
        let fields = of_file.fields().iter().chain(self.0.iter().map(|(field, _)| field));
        Schema::new_with_metadata(fields.cloned().collect::<Vec<_>>(), of_file.metadata().clone())
    }

    pub(crate) fn add_to(&self, batch: &RecordBatch) -> Result<RecordBatch> {
        if self.0.is_empty() {
            return Ok(batch.clone());
        }
        let added = self.0.iter().map(|(_, value)| repeated(value, batch.num_rows()));
        let columns = batch.columns().iter().cloned().map(Ok).chain(added).collect::<Result<_>>()?;
        Ok(RecordBatch::try_new(Arc::new(self.schema(batch.schema_ref())), columns)?)
    }
}

/// The files of a spine, after a look at all of them.
struct Files {
    intake: SpineIntake,
    files: Vec<ForeignFile>,
    types: TextTypes,
    /// The partitions that distinguish them.
    varying: Vec<String>,
}

impl SpineIntake {
    /// Returns the rows of a file as a spine, in file order.
    ///
    /// Text files have no types, so they are inferred from all values of a column. A column becomes int64, float64,
    /// bool or timestamp, and in CSV also date, if that keeps every value. Timestamps need a zone. All other columns become strings in
    /// CSV. In JSON, columns with nested values or values of several types become JSON.
    ///
    /// # Errors
    /// The file is empty, truncated or damaged, its format is unknown, its rows are too large once they are unpacked, or
    /// one of the errors of [`SpineIntake::convert`].
    pub fn open(&self, file: &ForeignFile) -> Result<IntakeBatches> {
        self.open_all(std::slice::from_ref(file))
    }

    /// Like [`SpineIntake::open`], for the rows of several files in order. A column that only some of them have is null in the others.
    ///
    /// # Errors
    /// Also if no type keeps the values that a column has in all files.
    pub fn open_all(&self, files: &[ForeignFile]) -> Result<IntakeBatches> {
        self.dialect.check()?;
        self.dialect.record(&self.notices);
        let (intake, mut types) =
            (Self { load: Some(Load::of(files)), ..self.clone() }, TextTypes::default());
        for file in files {
            file.naming(|| types.add(&intake, file))?;
        }
        types.settle(&intake);
        let all = Files { intake, files: files.to_vec(), types, varying: Partition::varying(files) };
        let batches = match files {
            [] => return Err(Error::Invalid("no file was given; name at least one".into())),
            [only] => all.open(0, only)?,
            [first, ..] => all.chain(first)?,
        };
        Ok(batches.with_facts(&self.notices))
    }

    /// Surveys a file of the spine, or all of them. Columns have the names of the files.
    pub(crate) fn survey(&self, file: Option<&ForeignFile>) -> Survey {
        let matcher = |names: &[String]| {
            names.iter().map(|name| Some(Matched { column: name.clone(), is_text: false })).collect()
        };
        Survey::new(
            file,
            self.load.clone().unwrap_or_else(|| Load::of(&[])),
            &self.dialect,
            Arc::new(matcher),
        )
    }

    /// The partitions of a file that the join uses, or that distinguish it from other files.
    pub(crate) fn path_columns(
        &self,
        file: &ForeignFile,
        present: &[String],
        types: &TextTypes,
        varying: &[String],
    ) -> Result<PathColumns> {
        let partitions = Partition::beside(file, present);
        let all: Vec<&str> =
            present.iter().chain(partitions.iter().map(|of| &of.name)).map(String::as_str).collect();
        let renamed = self.renamed(&all);
        let mut columns = Vec::new();
        for partition @ Partition { name, .. } in &partitions {
            let taken_as = renamed.iter().find(|(_, other)| *other == name).map(|(wanted, _)| *wanted);
            let wanted = self.wanted(taken_as.unwrap_or(name));
            if let Some(data_type) = wanted.or_else(|| varying.contains(name).then(|| types.data_type(name)))
            {
                let value = partition.column(&data_type, self.options(name))?;
                columns.push((Arc::new(arrow_field(name, &data_type, true)), value));
            }
        }
        Ok(PathColumns(columns))
    }
}

impl Files {
    fn open(&self, position: usize, file: &ForeignFile) -> Result<IntakeBatches> {
        let survey = Some(Arc::new(self.intake.survey(Some(file))));
        let dialect = Arc::new(Dialect { survey, ..self.intake.dialect.as_ref().clone() });
        let intake = SpineIntake { dialect, ..self.intake.clone() };
        file.naming(|| {
            let format = file.format()?;
            let typed = open_typed_with(file, format, &intake.dialect, &intake.notices)?;
            let Some(TypedBatches { schema, batches, total_rows, losses }) = typed else {
                return intake.open_text(file, format, (&self.types, position), &self.varying);
            };
            let present: Vec<String> = schema.fields().iter().map(|field| field.name().clone()).collect();
            let of_path = intake.path_columns(file, &present, &self.types, &self.varying)?;
            let notices = intake.notices.clone();
            let stored = FileSchema::of_labels(intake.schema(&of_path.schema(&schema))?.as_ref(), &notices)?;
            if let Some(column) = losses.months.first() {
                return Err(intervals_with_months(column));
            }
            losses.note(&notices);
            let schema = stored.arrow().clone();
            let convert = move |batch: &RecordBatch, first_row| {
                check_unpacked(batch)?;
                stored.convert(&intake.convert_rows(&of_path.add_to(batch)?, RowNumbers::From(first_row))?)
            };
            let batches = notices.checked(ConvertedBatches::new(batches, convert));
            Ok(IntakeBatches::new(file, schema, batches).with_total_rows(total_rows).with_remedy(REMEDY))
        })
    }

    /// The rows of all files. Each is opened for its columns first, and again when its turn comes.
    fn chain(self, first: &ForeignFile) -> Result<IntakeBatches> {
        let mut fields: Vec<FieldRef> = Vec::new();
        // Spark writes a file for each task, also if that has no rows.
        let with_columns = |(at, file): (usize, &ForeignFile)| {
            let is_empty =
                self.types.is_empty(at) && file.format().is_ok_and(|format| format == FileFormat::Ndjson);
            (!is_empty).then(|| (at, file.clone()))
        };
        let files: Vec<Option<(usize, ForeignFile)>> =
            self.files.iter().enumerate().map(with_columns).collect();
        for (at, file) in files.iter().flatten() {
            file.naming(|| add_fields(&mut fields, self.open(*at, file)?.schema()))?;
        }
        if fields.is_empty() {
            return Err(first.error(Error::Format("the files are empty".into())));
        }
        let (schema, bytes) =
            (Arc::new(Schema::new(fields)), self.files.iter().map(ForeignFile::bytes).sum());
        let (common, intake) = (schema.clone(), self.intake.clone());
        let conform = move |batch: RecordBatch, first_row| conform(&batch, &common, first_row, &intake);
        let parts =
            files.into_iter().map(move |file| file.map(|(at, file)| self.open(at, &file)).transpose());
        Ok(IntakeBatches::of_parts(first, bytes, schema, parts, conform).with_remedy(REMEDY))
    }
}

/// For each common column, its position among those of a file, in which it can have another case.
fn positions(common: &[FieldRef], of_file: &Schema) -> Vec<Option<usize>> {
    let known: BTreeSet<&str> = common.iter().map(|field| field.name().as_str()).collect();
    let present: BTreeSet<&str> = of_file.fields().iter().map(|field| field.name().as_str()).collect();
    let renamed = similar(known.difference(&present).copied(), present.difference(&known).copied());
    let position = |name: &str| of_file.index_of(renamed.get(name).copied().unwrap_or(name)).ok();
    common.iter().map(|field| position(field.name())).collect()
}

/// Adds the columns of a file to the common ones, whose types widen to keep its values.
fn add_fields(common: &mut Vec<FieldRef>, of_file: &Schema) -> Result<()> {
    let (positions, is_first) = (positions(common, of_file), common.is_empty());
    for (field, position) in common.iter_mut().zip(&positions) {
        let found = position.map(|at| of_file.field(at));
        let is_nullable = field.is_nullable() || found.is_none_or(Field::is_nullable);
        let (known, other) = (field.data_type(), found.map_or(field.data_type(), Field::data_type));
        let data_type = wider(known, other).ok_or_else(|| Error::ColumnType {
            column: field.name().clone(),
            why: phrase!(
                "it is {} here, and {} in earlier files; give it one type",
                type_name(other),
                type_name(known)
            ),
        })?;
        let described = found.filter(|_| *known == ArrowType::Null).unwrap_or(field).clone();
        *field =
            Arc::new(described.with_name(field.name()).with_data_type(data_type).with_nullable(is_nullable));
    }
    let added = of_file.fields().iter().enumerate().filter(|(at, _)| !positions.contains(&Some(*at)));
    common.extend(
        added.map(|(_, field)| {
            Arc::new(field.as_ref().clone().with_nullable(field.is_nullable() || !is_first))
        }),
    );
    if common.len() > limits::FEATURES_PER_SERVICE {
        let (actual, limit) = (common.len() as u64, limits::FEATURES_PER_SERVICE as u64);
        return Err(Error::LimitExceeded { what: "columns of a spine", actual, limit });
    }
    Ok(())
}

/// A type for the values of both. Each value is checked when it is cast.
fn wider(one: &ArrowType, two: &ArrowType) -> Option<ArrowType> {
    let is_number = |of: &ArrowType| of.is_integer() || of.is_floating();
    let finer = |one: &TimeUnit, two: &TimeUnit| *one.max(two);
    Some(match (one, two) {
        _ if one == two => one.clone(),
        (ArrowType::Null, other) | (other, ArrowType::Null) => other.clone(),
        (ArrowType::Dictionary(_, values), other) | (other, ArrowType::Dictionary(_, values)) => {
            wider(values, other)?
        }
        _ if one.is_integer() && two.is_integer() => ArrowType::Int64,
        _ if is_number(one) && is_number(two) => ArrowType::Float64,
        _ if one.is_string() && two.is_string() => ArrowType::Utf8,
        (ArrowType::Timestamp(one, zone), ArrowType::Timestamp(two, other))
            if zone.is_some() == other.is_some() =>
        {
            ArrowType::Timestamp(finer(one, two), zone.clone())
        }
        _ => return None,
    })
}

/// Gives a batch of one file the common columns.
fn conform(
    batch: &RecordBatch,
    common: &SchemaRef,
    first_row: u64,
    intake: &SpineIntake,
) -> Result<RecordBatch> {
    let column = |(field, position): (&FieldRef, Option<usize>)| match position.map(|at| batch.column(at)) {
        Some(found) if found.data_type() == field.data_type() => Ok(found.clone()),
        Some(found) if !found.data_type().is_null() => {
            let wanted = type_name(field.data_type());
            let message = format_args!("has other types in some files, and is read as {wanted}");
            intake.notices.add(NoticeCode::Converted, field.name(), message);
            let cast = unpack(found).and_then(|found| cast_exactly(&found, field.data_type(), wanted));
            cast.map_err(|error| error.of_column(field.name(), RowNumbers::From(first_row)))
        }
        found => {
            if found.is_none() {
                intake
                    .dialect
                    .change(&intake.notices, field.name(), Change::Absent)
                    .map_err(Error::Format)?;
            }
            Ok(new_null_array(field.data_type(), batch.num_rows()))
        }
    };
    let positions = positions(common.fields(), batch.schema_ref());
    let columns = common.fields().iter().zip(positions).map(column).collect::<Result<_>>()?;
    let rows = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    Ok(RecordBatch::try_new_with_options(common.clone(), columns, &rows)?)
}

/// Returns those of the `wanted` columns that a file of labels has, by the names in `wanted`. As in a spine, the names in the file can
/// differ in case and punctuation. Reads only the schema, the header or the first object.
///
/// # Errors
/// The file is truncated or damaged, or its format is unknown.
pub fn columns_among<'a>(
    file: &ForeignFile,
    options: &FileOptions,
    wanted: &BTreeSet<&'a str>,
) -> Result<Vec<&'a str>> {
    let mut names = file.naming(|| Cells::first_names(file, &Dialect::default().stating(options.clone())))?;
    let forms: BTreeSet<String> = wanted.iter().map(|name| folded(name)).collect();
    let of_path = Partition::beside(file, &names).into_iter().map(|partition| partition.name);
    names.extend(of_path.filter(|name| forms.contains(&folded(name))));
    let is_exact = |name: &str| names.iter().any(|present| present == name);
    let missing = wanted.iter().copied().filter(|name| !is_exact(name));
    let renamed = similar(missing, names.iter().map(String::as_str).filter(|name| !wanted.contains(*name)));
    Ok(wanted.iter().copied().filter(|name| is_exact(name) || renamed.contains_key(*name)).collect())
}

/// Limits the unpacked size of a batch. Columns that the join does not use stay packed here, but are unpacked when they are stored.
fn check_unpacked(batch: &RecordBatch) -> Result<()> {
    let (actual, limit) = (unpacked_bytes(batch) as u64, limits::INTAKE_COLUMN_BYTES as u64);
    if actual > limit {
        return Err(Error::LimitExceeded { what: "bytes of unpacked labels", actual, limit });
    }
    Ok(())
}
