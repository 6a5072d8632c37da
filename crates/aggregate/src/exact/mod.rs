//! Sums without rounding errors. They can be added to, subtracted from and merged in any order, and are rounded once.

mod digits;
mod rounding;
mod running;
mod scaled;
mod squares;
mod sum;

pub(crate) use running::RunningTotals;
pub(crate) use squares::Squares;
pub(crate) use sum::{Number, Sum};
