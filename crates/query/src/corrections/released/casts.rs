//! The casts whose values Arrow 60 has changed. Each gets steps before it, so that the cast itself stays as it was written.

use std::{borrow::Cow, slice, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch, RecordBatchOptions, StringArray, make_array},
    compute::{CastOptions, cast, cast_with_options, max, min, nullif},
    datatypes::{DataType, Decimal128Type, Decimal256Type, FieldRef, Float64Type, Int64Type, TimeUnit, i256},
    temporal_conversions::timestamp_s_to_datetime,
    util::display::{FormatOptions, array_value_to_string},
};
use bigdecimal::ToPrimitive;
use datafusion::{
    common::{DFSchema, ScalarValue, exec_err},
    error::Result as EngineResult,
    logical_expr::{Cast, Expr, ExprSchemable, TryCast},
};

use super::{comparisons::constant, unreadable::Unreadable};
use crate::corrections::scalar::{decimals::scale_of, is_utc, kernel::Kernel, per_second, replace, varies};

/// A `float64` holds every decimal with so many digits, so both versions divide the same two numbers.
const EXACT_DIGITS: u8 = 15;

/// What happens to a value before it is cast.
#[derive(Debug, PartialEq, Eq, Hash)]
enum BeforeCast {
    /// Divides the digits of a decimal by a power of ten as doubles, which rounds twice. Arrow rounds once.
    Divide,
    /// Cuts a time off toward 1970 at a coarser unit. Arrow goes toward the past.
    Truncate(TimeUnit),
    /// Removes all white space of Unicode around a number. Arrow only knows that of ASCII.
    Trim,
    /// Removes a plus and leading zeros from the month and the day of a date whose year has a sign. Arrow only reads two digits.
    ShortenDate,
    /// Writes a local time with an offset in whole minutes. Arrow writes it in UTC if the offset had seconds, as most did before 1900.
    Print,
    /// Fails for a time outside of the calendar, even in `TRY_CAST`.
    WithinCalendar,
    /// Fails for values that only Arrow 60 can convert to a type. For `TRY_CAST`, it returns null instead.
    Reject { values: Unreadable, to: DataType, is_tried: bool },
    /// Has the steps for each of the [`parts`] of a list, a map or a struct.
    Parts(Vec<Vec<Self>>),
}

/// Restores the values of a part, if it is such a cast.
pub(super) fn restore(part: &mut Expr, schema: &DFSchema) {
    let is_tried = matches!(part, Expr::TryCast(_));
    let (Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field })) = part else { return };
    convert(expr, field.data_type(), is_tried, schema);
}

/// Adds the steps that a value needs before it is converted to a type.
pub(super) fn convert(value: &mut Expr, to: &DataType, is_tried: bool, schema: &DFSchema) {
    if to.is_integer() || BeforeCast::of(value).is_some() {
        return;
    }
    let Ok(from) = value.get_type(schema) else { return };
    // A written time never needed its seconds. Other constants in a new format were refused, so no definition has one.
    let is_written_time = value.as_literal().is_some() && matches!(to, DataType::Timestamp(..));
    let takes_new_formats = is_written_time || !(is_tried || varies(value));
    let steps = steps(&from, to, is_tried, takes_new_formats);
    // Most constants need no step, and other rules look for their casts.
    let is_kept = |constant: ScalarValue| steps.iter().all(|step| step.keeps(&constant));
    if !steps.is_empty() && !constant(value).is_some_and(is_kept) {
        replace(value, |value| steps.into_iter().fold(value, |value, step| step.call(value)));
    }
}

/// Cuts the nanoseconds of a feature off, if it is a time.
pub(crate) fn with_whole_microseconds(feature: Expr, schema: &DFSchema) -> Expr {
    match feature.get_type(schema) {
        Ok(DataType::Timestamp(TimeUnit::Nanosecond, _)) => {
            BeforeCast::Truncate(TimeUnit::Microsecond).call(feature)
        }
        _ => feature,
    }
}

/// Cuts the nanoseconds off in each column of times.
///
/// # Errors
/// Such a column cannot be read.
pub(crate) fn rows_with_whole_microseconds(rows: &RecordBatch) -> EngineResult<RecordBatch> {
    let whole = |column: &ArrayRef| match column.data_type() {
        DataType::Timestamp(TimeUnit::Nanosecond, _) => truncate(column, TimeUnit::Microsecond),
        _ => Ok(column.clone()),
    };
    let columns = rows.columns().iter().map(whole).collect::<EngineResult<Vec<_>>>()?;
    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    Ok(RecordBatch::try_new_with_options(rows.schema(), columns, &options)?)
}

fn steps(from: &DataType, to: &DataType, is_tried: bool, takes_new_formats: bool) -> Vec<BeforeCast> {
    use DataType::{Date32, Decimal128, Decimal256, Float32, Float64, Struct, Time64, Timestamp};
    let reject = |values| BeforeCast::Reject { values, to: to.clone(), is_tried };
    let mut found = Vec::new();
    match (from, to) {
        (Decimal128(_, 0) | Decimal128(..=EXACT_DIGITS, _), Float64) => {}
        (Decimal128(..) | Decimal256(..), Float32 | Float64) => found.push(BeforeCast::Divide),
        (Timestamp(_, Some(zone)), text) if text.is_string() && !is_utc(zone) => {
            found.push(BeforeCast::Print)
        }
        (Timestamp(unit, zone), Date32 | Time64(_))
            if *unit != TimeUnit::Nanosecond && (is_tried || zone.is_none()) =>
        {
            found.push(BeforeCast::WithinCalendar);
        }
        (Timestamp(..) | Date32, Timestamp(coarser, zone)) => {
            if matches!(from, Timestamp(unit, _) if coarser < unit) {
                found.push(BeforeCast::Truncate(*coarser));
            }
            if !matches!(from, Timestamp(_, Some(_))) && zone.as_ref().is_some_and(|zone| !is_utc(zone)) {
                found.push(reject(Unreadable::UnclearTime));
            }
        }
        (text, _)
            if text.is_string() && (to.is_decimal() || matches!(to, Timestamp(..) | Date32 | Time64(_))) =>
        {
            if *to == Date32 {
                found.push(BeforeCast::ShortenDate);
            }
            found.push(if to.is_decimal() { BeforeCast::Trim } else { reject(Unreadable::UnclearTime) });
            if !takes_new_formats {
                found.push(reject(Unreadable::NewFormat));
            }
        }
        _ if matches!(from, Struct(_)) == matches!(to, Struct(_)) => {
            let of_part = |(position, part): (usize, &FieldRef)| {
                let named = parts(to).iter().find(|wanted| wanted.name() == part.name());
                let wanted = named.or(parts(to).get(position)).unwrap_or(part);
                steps(part.data_type(), wanted.data_type(), is_tried, takes_new_formats)
            };
            let of_parts: Vec<_> = parts(from).iter().enumerate().map(of_part).collect();
            if of_parts.iter().any(|steps| !steps.is_empty()) {
                found.push(BeforeCast::Parts(of_parts));
            }
        }
        _ => {}
    }
    found
}

/// The items of a list, the entries of a map, or the fields of a struct.
pub(super) fn parts(whole: &DataType) -> &[FieldRef] {
    use DataType::{FixedSizeList, LargeList, List, Map, Struct};
    match whole {
        List(item) | LargeList(item) | FixedSizeList(item, _) | Map(item, _) => slice::from_ref(item),
        Struct(fields) => &fields[..],
        _ => &[],
    }
}

/// The type of a list, a map or a struct after the steps for its [`parts`].
fn with_changed_parts(whole: &DataType, of_parts: &[Vec<BeforeCast>]) -> DataType {
    use DataType::{FixedSizeList, LargeList, List, Map, Struct};
    let changed = |(part, steps): (&FieldRef, &Vec<BeforeCast>)| {
        let last = steps.iter().fold(part.data_type().clone(), |given, step| step.return_type(&given));
        Arc::new(part.as_ref().clone().with_data_type(last))
    };
    let mut fields: Vec<FieldRef> = parts(whole).iter().zip(of_parts).map(changed).collect();
    match whole {
        List(_) => List(fields.remove(0)),
        LargeList(_) => LargeList(fields.remove(0)),
        FixedSizeList(_, length) => FixedSizeList(fields.remove(0), *length),
        Map(_, is_sorted) => Map(fields.remove(0), *is_sorted),
        _ => Struct(fields.into()),
    }
}

impl BeforeCast {
    /// Whether it returns a constant as it is.
    fn keeps(&self, constant: &ScalarValue) -> bool {
        constant
            .to_array()
            .is_ok_and(|old| self.compute(&old).is_ok_and(|new| new.to_data() == old.to_data()))
    }
}

impl Kernel for BeforeCast {
    const NAME: &'static str = "as_released";
    const IS_UNNAMED: bool = true;

    fn return_type(&self, argument: &DataType) -> DataType {
        match self {
            Self::Divide => DataType::Float64,
            Self::Print => DataType::Utf8,
            Self::Parts(of_parts) => with_changed_parts(argument, of_parts),
            _ => argument.clone(),
        }
    }

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        match self {
            Self::Divide => divide(values),
            Self::Truncate(coarser) => truncate(values, *coarser),
            Self::Trim => {
                let texts = cast(values, &DataType::Utf8)?;
                let trimmed: StringArray =
                    texts.as_string::<i32>().iter().map(|text| text.map(str::trim)).collect();
                Ok(cast(&trimmed, values.data_type())?)
            }
            Self::ShortenDate => {
                let texts = cast(values, &DataType::Utf8)?;
                let dates = texts.as_string::<i32>().iter();
                let short: StringArray = dates
                    .map(|date| date.map(|date| short_date(date).map_or(Cow::Borrowed(date), Cow::Owned)))
                    .collect();
                Ok(cast(&short, values.data_type())?)
            }
            Self::Print => print(values),
            Self::WithinCalendar => check_calendar(values).map(|()| values.clone()),
            Self::Reject { values: unreadable, to, is_tried } => {
                let rejected = unreadable.find(values, to)?;
                match rejected.iter().position(|is_rejected| is_rejected == Some(true)) {
                    None => Ok(values.clone()),
                    Some(_) if *is_tried => Ok(nullif(values, &rejected)?),
                    Some(row) => {
                        let value = array_value_to_string(values, row)?;
                        exec_err!("cannot cast '{value}' to {to}; {}", unreadable.advice(to))
                    }
                }
            }
            Self::Parts(of_parts) => {
                let (whole, mut changed) = (values.to_data(), Vec::new());
                for (part, steps) in whole.child_data().iter().zip(of_parts) {
                    let last =
                        steps.iter().try_fold(make_array(part.clone()), |part, step| step.compute(&part))?;
                    changed.push(last.to_data());
                }
                let whole = whole.into_builder().data_type(self.return_type(values.data_type()));
                Ok(make_array(whole.child_data(changed).build()?))
            }
        }
    }
}

/// Converts decimals to doubles, as [`BeforeCast::Divide`] does.
///
/// # Errors
/// They are no numbers.
pub(in crate::corrections) fn divide(decimals: &ArrayRef) -> EngineResult<ArrayRef> {
    let divisor = 10_f64.powi(scale_of(decimals.data_type()).into());
    let quotients = match decimals.data_type() {
        DataType::Decimal256(..) => {
            let double = |digits: i256| digits.to_f64().expect("invariant: a double reaches beyond 256 bits");
            decimals
                .as_primitive::<Decimal256Type>()
                .unary::<_, Float64Type>(|digits| double(digits) / divisor)
        }
        DataType::Decimal128(..) => {
            decimals.as_primitive::<Decimal128Type>().unary(|digits| digits as f64 / divisor)
        }
        _ => return Ok(cast(decimals, &DataType::Float64)?),
    };
    Ok(Arc::new(quotients))
}

fn truncate(times: &ArrayRef, coarser: TimeUnit) -> EngineResult<ArrayRef> {
    let DataType::Timestamp(unit, _) = times.data_type() else { return Ok(times.clone()) };
    let step = per_second(*unit) / per_second(coarser);
    let counts = cast(times, &DataType::Int64)?;
    let whole = counts.as_primitive::<Int64Type>().unary::<_, Int64Type>(|count| count - count % step);
    Ok(make_array(whole.into_data().into_builder().data_type(times.data_type().clone()).build()?))
}

/// Returns `None` unless a text is a year with a sign, and two more numbers.
fn short_date(text: &str) -> Option<String> {
    let (year, rest) = text.strip_prefix(['+', '-'])?.split_once('-')?;
    let (month, day) = rest.split_once('-')?;
    let (month, day) = (month.parse::<u32>().ok()?, day.parse::<u32>().ok()?);
    Some(format!("{}{year}-{month:02}-{day:02}", &text[..1]))
}

fn print(times: &ArrayRef) -> EngineResult<ArrayRef> {
    let format_options = FormatOptions::new().with_timestamp_tz_format(Some("%Y-%m-%dT%H:%M:%S%.f%:z"));
    let texts = cast_with_options(times, &DataType::Utf8, &CastOptions { safe: false, format_options })?;
    let texts = texts.as_string::<i32>().iter().map(|text| text.map(|text| text.replace("+00:00", "Z")));
    Ok(Arc::new(texts.collect::<StringArray>()))
}

/// Whether a time is within the calendar.
pub(super) fn has_date(count: i64, unit: TimeUnit) -> bool {
    timestamp_s_to_datetime(count.div_euclid(per_second(unit))).is_some()
}

/// Checks times before they become dates. Other values pass.
///
/// # Errors
/// One is outside of the calendar.
pub(crate) fn check_calendar(times: &ArrayRef) -> EngineResult<()> {
    let DataType::Timestamp(unit, _) = times.data_type() else { return Ok(()) };
    let counts = cast(times, &DataType::Int64)?;
    let counts = counts.as_primitive::<Int64Type>();
    match min(counts).into_iter().chain(max(counts)).all(|count| has_date(count, *unit)) {
        true => Ok(()),
        false => exec_err!(
            "a time outside of the calendar, such as infinity, has no date and no time of day; leave it out with `CASE`"
        ),
    }
}
