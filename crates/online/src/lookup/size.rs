//! Bounds the memory of one lookup. A short request can name a long row thousands of times.

use lineate_replica::{Error, Result};

use crate::row::PackedRow;

/// The most bytes of the rows of one lookup.
const MOST_BYTES: usize = 384 * 1024 * 1024;

/// The bytes that a lookup has taken so far.
#[derive(Default)]
pub(super) struct Size(pub(super) usize);

impl Size {
    /// Counts a row. Returns whether all still fit.
    #[inline]
    pub(super) fn add(&mut self, row: Option<&PackedRow>) -> bool {
        self.0 += row.map_or(0, PackedRow::bytes);
        self.fits()
    }

    #[inline]
    pub(super) fn fits(&self) -> bool {
        self.0 <= MOST_BYTES
    }

    /// Counts rows, and checks that all fit.
    pub(super) fn add_all(&mut self, rows: &[Option<PackedRow>]) -> Result<()> {
        self.0 += rows.iter().flatten().map(PackedRow::bytes).sum::<usize>();
        self.check()
    }

    #[inline]
    pub(super) fn check(&self) -> Result<()> {
        if self.fits() {
            return Ok(());
        }
        // Clients repeat a lookup in pieces if it is "too large".
        Err(Error::ResourceExhausted(format!(
            "the lookup is too large: its rows take more than {MOST_BYTES} bytes; send fewer entities"
        )))
    }
}
