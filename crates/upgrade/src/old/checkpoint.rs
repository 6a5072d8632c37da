//! Checkpoints of version 2: the state of one group, as changes to an empty tree.

use std::collections::BTreeMap;

use lineate_consensus::LogPosition;
use lineate_types::{GroupId, Hash};

use super::Input;

/// The pairs of a state.
pub(super) type Pairs = BTreeMap<Vec<u8>, Vec<u8>>;

const END: u8 = 0;
const PUT: u8 = 1;
const DELETE: u8 = 2;

/// Returns the pairs and their position in the log, or `None` if the bytes are no checkpoint of the group.
pub(super) fn decode(bytes: &[u8], group: GroupId) -> Option<(Pairs, LogPosition)> {
    let header = [b"LINECKPT".as_slice(), &2_u32.to_le_bytes(), &group.0.to_le_bytes()].concat();
    let mut input = Input(bytes.strip_prefix(header.as_slice())?);
    let (mut pairs, mut changes) = (Pairs::new(), 0);
    while let [kind] = input.array()?
        && kind != END
    {
        let length = u16::from_le_bytes(input.array()?);
        let key = input.bytes(length.into())?;
        match kind {
            PUT => {
                let length = u32::from_le_bytes(input.array()?);
                pairs.insert(key.to_vec(), input.bytes(length as usize)?.to_vec())
            }
            DELETE => pairs.remove(key),
            _ => return None,
        };
        changes += 1;
    }
    let (index, term) = (u64::from_le_bytes(input.array()?), u64::from_le_bytes(input.array()?));
    let position = LogPosition { index, term, chain: Hash::from_bytes(input.array()?) };
    (u64::from_le_bytes(input.array()?) == changes && input.0.is_empty()).then_some((pairs, position))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_changes_of_a_key_replace_earlier_ones() {
        let changes: [&[u8]; 4] =
            [b"\x01\x01\0a\x01\0\0\0x", b"\x01\x01\0b\x01\0\0\0y", b"\x02\x01\0a", b"\x01\x01\0b\x01\0\0\0z"];
        let numbers = [513_u64.to_le_bytes(), 3_u64.to_le_bytes()].concat();
        let end = [[END].as_slice(), &numbers, &[9; 32], &4_u64.to_le_bytes()].concat();
        let bytes = [b"LINECKPT\x02\0\0\0\x02\x01\0\0".as_slice(), &changes.concat(), &end].concat();
        let position = LogPosition { index: 513, term: 3, chain: Hash::from_bytes([9; 32]) };
        assert_eq!(decode(&bytes, GroupId(258)), Some(([(b"b".to_vec(), b"z".to_vec())].into(), position)));
        assert_eq!(decode(&bytes, GroupId(1)), None);
        assert!((0..bytes.len()).all(|length| decode(&bytes[..length], GroupId(258)).is_none()));
    }
}
