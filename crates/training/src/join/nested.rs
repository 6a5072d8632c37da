//! Gathers lists and maps from several arrays, one buffer after the other.
//!
//! The rows lie far apart in memory. Arrow's kernels follow each through all its buffers, or even each of its elements, and so wait for one
//! cache miss after the other. Here the reads of a loop do not depend on each other, and the processor overlaps them.

use std::ops::Range;

use arrow::{
    array::{Array, ArrayData, ArrayRef, NullBufferBuilder, make_array},
    buffer::{Buffer, MutableBuffer},
    compute::interleave,
    datatypes::DataType,
    error::ArrowError,
};

/// The position of an array, and some of its entries.
type Span = (usize, Range<usize>);

const WITHIN: &str = "invariant: places are rows of the arrays, which are valid and of one type";

/// Returns the values at some places, each of which is the position of an array and a row of it.
pub(super) fn values_at(arrays: &[&dyn Array], places: &[(usize, usize)]) -> Result<ArrayRef, ArrowError> {
    let is_nested = |array: &&dyn Array| array.data_type().is_nested() && is_supported(array.data_type());
    if !arrays.first().is_some_and(is_nested) || arrays.len() > places.len() {
        return interleave(arrays, places);
    }
    let arrays: Vec<ArrayData> = arrays.iter().map(|array| array.to_data()).collect();
    let spans: Vec<Span> = places.iter().map(|(array, row)| (*array, *row..row + 1)).collect();
    Ok(make_array(gather(&arrays.iter().collect::<Vec<_>>(), &spans)?))
}

fn is_supported(data_type: &DataType) -> bool {
    match data_type {
        DataType::List(child) | DataType::Map(child, _) => is_supported(child.data_type()),
        DataType::Struct(fields) => fields.iter().all(|field| is_supported(field.data_type())),
        DataType::Utf8 | DataType::Binary => true,
        other => other.is_primitive(),
    }
}

fn gather(arrays: &[&ArrayData], spans: &[Span]) -> Result<ArrayData, ArrowError> {
    let data_type = arrays.first().expect(WITHIN).data_type();
    let length = spans.iter().map(|(_, entries)| entries.len()).sum();
    let mut nulls = NullBufferBuilder::new(length);
    let masks: Vec<_> =
        arrays.iter().map(|array| array.nulls().filter(|nulls| nulls.null_count() > 0)).collect();
    for (array, entries) in spans {
        match masks.get(*array).expect(WITHIN) {
            Some(mask) => entries.clone().for_each(|entry| nulls.append(mask.is_valid(entry))),
            None => nulls.append_n_non_nulls(entries.len()),
        }
    }
    let child = |position: usize, spans: &[Span]| {
        let children = arrays.iter().map(|array| array.child_data().get(position).expect(WITHIN));
        gather(&children.collect::<Vec<_>>(), spans)
    };
    let gathered = ArrayData::builder(data_type.clone()).len(length).nulls(nulls.finish());
    let gathered = match (data_type, data_type.primitive_width()) {
        (_, Some(width)) => {
            let buffers = arrays.iter().map(|array| bytes_of(array, 0).split_at(array.offset() * width).1);
            gathered.add_buffer(copy(buffers.collect(), width, spans))
        }
        // `to_data` slices the children of a struct, and gives it no offset.
        (DataType::Struct(fields), _) => {
            gathered.child_data((0..fields.len()).map(|field| child(field, spans)).collect::<Result<_, _>>()?)
        }
        (DataType::Utf8 | DataType::Binary, _) => {
            let (offsets, bytes) = follow_offsets(arrays, spans, length)?;
            gathered.add_buffer(offsets).add_buffer(copy(
                arrays.iter().map(|array| bytes_of(array, 1)).collect(),
                1,
                &bytes,
            ))
        }
        _ => {
            let (offsets, elements) = follow_offsets(arrays, spans, length)?;
            gathered.add_buffer(offsets).add_child_data(child(0, &elements)?)
        }
    };
    gathered.build()
}

fn bytes_of(array: &ArrayData, buffer: usize) -> &[u8] {
    array.buffers().get(buffer).expect(WITHIN)
}

/// Returns the offsets of so many gathered entries, and the spans of their contents.
fn follow_offsets(
    arrays: &[&ArrayData],
    spans: &[Span],
    length: usize,
) -> Result<(Buffer, Vec<Span>), ArrowError> {
    let offsets: Vec<&[i32]> = arrays.iter().map(|array| array.buffer::<i32>(0)).collect();
    let spans = spans.iter().filter(|(_, entries)| !entries.is_empty());
    let of = |array: usize| *offsets.get(array).expect(WITHIN);
    let at = |array: usize, entry: usize| *of(array).get(entry).expect(WITHIN) as usize;
    let contents: Vec<Span> = spans
        .clone()
        .map(|(array, entries)| (*array, at(*array, entries.start)..at(*array, entries.end)))
        .collect();
    let total = contents.iter().map(|(_, content)| content.len()).sum();
    i32::try_from(total).map_err(|_| ArrowError::OffsetOverflowError(total))?;
    let (mut gathered, mut end) = (Vec::with_capacity(length + 1), 0);
    gathered.push(0);
    for ((array, entries), (_, content)) in spans.zip(&contents) {
        let ends = of(*array).get(entries.start + 1..=entries.end).expect(WITHIN);
        gathered.extend(ends.iter().map(|offset| offset - content.start as i32 + end));
        end += content.len() as i32;
    }
    Ok((Buffer::from_vec(gathered), contents))
}

/// Joins spans of values with a fixed width.
fn copy(buffers: Vec<&[u8]>, width: usize, spans: &[Span]) -> Buffer {
    let mut bytes = MutableBuffer::with_capacity(spans.iter().map(|(_, values)| values.len() * width).sum());
    for (array, values) in spans {
        let buffer = buffers.get(*array).expect(WITHIN);
        bytes.extend_from_slice(buffer.get(values.start * width..values.end * width).expect(WITHIN));
    }
    bytes.into()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{Int64Builder, ListBuilder, MapBuilder, StringBuilder, new_null_array};

    use super::*;

    /// Maps from texts to lists, with nulls and empty ones at each depth.
    fn maps(seed: usize) -> ArrayRef {
        let mut maps = MapBuilder::new(None, StringBuilder::new(), ListBuilder::new(Int64Builder::new()));
        for row in seed..seed + 40 {
            for entry in 0..row % 5 {
                maps.keys().append_value("é".repeat((row + entry) % 4));
                let elements =
                    (0..(row * entry) % 4).map(|element| (element != 1).then_some((row + element) as i64));
                maps.values().append_option(((row + entry) % 7 > 0).then_some(elements));
            }
            maps.append(row % 6 > 0).expect("as many keys as values");
        }
        Arc::new(maps.finish())
    }

    #[test]
    fn the_values_are_those_of_arrows_kernel() {
        let arrays = [new_null_array(maps(0).data_type(), 1), maps(0), maps(17).slice(3, 30)];
        let arrays: Vec<&dyn Array> = arrays.iter().map(AsRef::as_ref).collect();
        assert!(is_supported(arrays[0].data_type()));
        for count in [3, 4, 200] {
            let places: Vec<_> =
                (0..count).map(|place| (place % 3, place * 7 % arrays[place % 3].len())).collect();
            let gathered = values_at(&arrays, &places).expect("small");
            gathered.to_data().validate_full().expect("valid");
            assert_eq!(&gathered, &interleave(&arrays, &places).expect("small"));
        }
    }
}
