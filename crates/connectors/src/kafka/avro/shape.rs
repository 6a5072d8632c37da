//! Checks that some bytes are exactly one value of a schema, and that decoding them takes bounded memory and time. Decodes nothing.

use lineate_types::limits;

/// What a decoded value takes, apart from its text or bytes.
const VALUE_BYTES: usize = 8;
/// A record may take this many times its bytes, beyond [`limits::ROW_BYTES`]. Nulls take no bytes in a message, but room in a column.
const MOST_EXPANSION: usize = 64;
const TOO_SHORT: &str = "it ends too early";

/// How the values of a schema are encoded.
pub(super) enum Shape {
    Null,
    Boolean,
    /// An int, a long or the symbol of an enum.
    Number,
    /// So many bytes, also of a float.
    Fixed(usize),
    /// Bytes or text, after their length.
    Bytes,
    /// An array. A map is one of records with a key and a value.
    Blocks(Box<Shape>),
    Record(Vec<Shape>),
    Union {
        branches: Vec<Shape>,
        null_bytes: usize,
    },
}

/// A walk through one message.
struct Walk<'a> {
    rest: &'a [u8],
    /// The decoded bytes that are still allowed.
    budget: usize,
    /// For each record without fields, how many bytes follow it.
    empty_records: Vec<usize>,
}

impl Shape {
    pub(super) fn union(branches: Vec<Self>) -> Self {
        Self::Union { null_bytes: branches.iter().map(Self::null_bytes).max().unwrap_or(0), branches }
    }

    /// About how many bytes a record takes in columns, or why it does not fit.
    pub(super) fn decoded_bytes(&self, record: &[u8]) -> Result<usize, &'static str> {
        let budget = record.len().saturating_mul(MOST_EXPANSION).saturating_add(limits::ROW_BYTES);
        let budget = budget.min(limits::INTAKE_BATCH_BYTES);
        let mut walk = Walk { rest: record, budget, empty_records: Vec::new() };
        walk.value(self)?;
        if walk.rest.is_empty() { Ok(budget - walk.budget) } else { Err("bytes are left after its record") }
    }

    /// Appends a checked record, with a null in each record without fields.
    pub(super) fn append_filled(&self, record: &[u8], filled: &mut Vec<u8>) -> Result<(), &'static str> {
        let mut walk = Walk { rest: record, budget: limits::INTAKE_BATCH_BYTES, empty_records: Vec::new() };
        walk.value(self)?;
        let mut rest = record;
        for following in walk.empty_records {
            let (before, after) = rest.split_at(rest.len() - following);
            filled.extend_from_slice(before);
            filled.push(0);
            rest = after;
        }
        filled.extend_from_slice(rest);
        Ok(())
    }

    /// What its columns take for a null.
    fn null_bytes(&self) -> usize {
        match self {
            Self::Fixed(size) => VALUE_BYTES.saturating_add(*size),
            Self::Record(fields) => {
                fields.iter().map(Self::null_bytes).fold(VALUE_BYTES, usize::saturating_add)
            }
            Self::Union { null_bytes, .. } => *null_bytes,
            _ => VALUE_BYTES,
        }
    }
}

impl Walk<'_> {
    fn value(&mut self, shape: &Shape) -> Result<(), &'static str> {
        self.spend(VALUE_BYTES)?;
        match shape {
            Shape::Null => Ok(()),
            Shape::Boolean if self.byte()? > 1 => Err("it has a boolean that is neither 0 nor 1"),
            Shape::Boolean => Ok(()),
            Shape::Number => self.number().map(drop),
            Shape::Fixed(size) => self.skip(*size),
            Shape::Bytes => self.length().and_then(|length| self.skip(length)),
            Shape::Blocks(item) => self.blocks(item),
            Shape::Record(fields) if fields.is_empty() => {
                self.empty_records.push(self.rest.len());
                Ok(())
            }
            Shape::Record(fields) => fields.iter().try_for_each(|field| self.value(field)),
            Shape::Union { branches, null_bytes } => {
                match usize::try_from(self.number()?).ok().and_then(|branch| branches.get(branch)) {
                    Some(Shape::Null) => self.spend(*null_bytes),
                    Some(branch) => self.value(branch),
                    None => Err("it names a branch that its union lacks"),
                }
            }
        }
    }

    fn blocks(&mut self, item: &Shape) -> Result<(), &'static str> {
        loop {
            let count = self.number()?;
            if count == 0 {
                return Ok(());
            }
            // A negative count is followed by the size of its block.
            if count < 0 {
                self.length()?;
            }
            (0..count.unsigned_abs()).try_for_each(|_| self.value(item))?;
        }
    }

    fn length(&mut self) -> Result<usize, &'static str> {
        usize::try_from(self.number()?).map_err(|_| "it has a negative length")
    }

    /// Reads a number in zigzag encoding, seven bits a byte.
    fn number(&mut self) -> Result<i64, &'static str> {
        let mut bits = 0_u64;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.byte()?;
            bits |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((bits >> 1).cast_signed() ^ -((bits & 1).cast_signed()));
            }
        }
        Err("it has a number of more than 64 bits")
    }

    fn byte(&mut self) -> Result<u8, &'static str> {
        let (byte, rest) = self.rest.split_first().ok_or(TOO_SHORT)?;
        self.rest = rest;
        Ok(*byte)
    }

    fn skip(&mut self, bytes: usize) -> Result<(), &'static str> {
        self.rest = self.rest.get(bytes..).ok_or(TOO_SHORT)?;
        self.spend(bytes)
    }

    fn spend(&mut self, bytes: usize) -> Result<(), &'static str> {
        self.budget = self.budget.checked_sub(bytes).ok_or("it would take too much memory")?;
        Ok(())
    }
}
