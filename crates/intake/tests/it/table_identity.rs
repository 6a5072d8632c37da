//! The identity of a table is stored, so its bytes must stay as `docs/formats/state.md` describes them.

use std::sync::Arc;

use arrow::{
    array::{Int32Array, StringArray},
    ipc::writer::StreamWriter,
};
use lineate_intake::{ForeignFile, RowOrder};
use lineate_segment::logical_hash::TableHasher;
use lineate_types::Hash;

use super::table;

#[test]
fn the_identity_of_a_table_follows_its_specification() {
    let rows = table(vec![
        ("b", Arc::new(StringArray::from(vec![Some("x"), None]))),
        ("a", Arc::new(Int32Array::from(vec![7, 8]))),
    ]);
    let mut writer = StreamWriter::try_new(Vec::new(), &rows.schema()).expect("begins");
    writer.write(&rows).expect("writes");
    let file = ForeignFile::from_bytes("rows", writer.into_inner().expect("ends").into());
    let by_name = rows.project(&[1, 0]).expect("has both");
    let hasher = || TableHasher::new(&by_name.schema()).expect("known types");

    let mut ordered = hasher();
    ordered.update(&by_name).expect("hashes");
    assert_eq!(file.table_identity(RowOrder::Matters, &|| false), Some(ordered.finish()));

    let hashes = [Hash::of(b"\x01\x07\0\0\0\x01\x01\0\0\0\0\0\0\0x"), Hash::of(b"\x01\x08\0\0\0\0")];
    let mut bytes = hasher().finish().as_bytes().to_vec();
    for half in [0, 1] {
        let [first, second] = hashes.map(|hash| u128::from_le_bytes(hash.as_bytes().as_chunks().0[half]));
        bytes.extend(first.wrapping_add(second).to_le_bytes());
    }
    let unordered = Hash::in_domain("lineate 2026 unordered table v1", &bytes);
    assert_eq!(file.table_identity(RowOrder::Ignored, &|| false), Some(unordered));
    assert_eq!(file.table_identity(RowOrder::Ignored, &|| true), None);
}
