//! Converts foreign data to canonical rows without loss, or rejects it.
//!
//! [`Intake`] converts the rows of a view, [`SpineIntake`] the labels of a training set, and [`convert_keys`] the keys
//! of a lookup. All of them accept Arrow batches. The first two also read files: Parquet, Arrow IPC, Avro, JSON, CSV and xlsx.
//! The format is detected from the content.
//!
//! - `files`: detects the format of a file, and reads its batches;
//! - [`infer`]: a view for data that has none yet;
//! - `names`: which column of a file is which column of the view;
//! - `paths`: values inside nested data;
//! - `text`: parses NDJSON and CSV directly into canonical columns;
//! - `dialect`, `spelled`, `survey`: what the user has stated, what a spelling can mean, and which other rows decide that;
//! - `partitions`: columns in the names of directories;
//! - `date_and_time`: times that are in two columns;
//! - `arrow_columns`: casts Arrow columns of any type to canonical ones;
//! - `epoch`, `digit_dates`: numbers that stand for times, and those that only seem to;
//! - [`FileSchema`]: the types with which labels are stored, and rows are written to files;
//! - `unpacked`: the size of rows whose columns share values, as dictionaries do;
//! - [`values`]: formats canonical values as JSON and text.
//!
//! Invariants:
//! - every value is converted exactly, or the whole batch is rejected; what is ambiguous is never guessed;
//! - nothing is left out, filled in, rounded, renamed or converted to another kind of type without a [`Notice`](lineate_types::Notice);
//! - an error names the column, what was expected and what was found; for a value also the row or line,
//!   counted from 1, and for a file its name;
//! - malicious input causes an error, never a panic. Memory is limited in proportion to the size of the input.
//!
//! Deliberately absent: a separate error type. `lineate-segment` decodes Arrow IPC and checks canonical rows, with the
//! same errors, so both crates share [`Error`]. Commit times are added in `lineate-state`.
//!
//! There is no mode that coerces: it would lose values without a trace, and training sets would differ from the data.

mod arrow_columns;
mod connect_decimals;
mod conversion_error;
mod created_times;
mod date_and_time;
mod dialect;
mod digit_dates;
mod empty;
mod epoch;
mod file_schema;
mod files;
pub mod infer;
mod keys;
mod leaf_types;
mod names;
mod notices;
mod null_size;
mod pandas_types;
mod partitions;
pub mod paths;
mod rows;
mod spelled;
mod spine;
mod survey;
mod text;
mod text_times;
mod unpacked;
pub mod values;

pub use connect_decimals::decimal_text;
pub use created_times::{Calendar, CreatedTimeRule};
pub use dialect::check_file_options;
pub use file_schema::FileSchema;
pub use files::{
    FileFormat, ForeignFile, HashedFile, IntakeBatches, Read, RowOrder, is_json_lines, read_ahead,
};
pub use keys::{convert_columns, convert_keys, convert_request};
pub use lineate_segment::{Error, Result};
pub use names::{Reading, folded};
pub use notices::Notices;
pub use partitions::partitions_in;
pub use rows::Intake;
pub use spine::{SpineIntake, columns_among};
pub use text::{TYPED_LINE, typed_bytes};
pub use text_times::times_in_text;
pub use unpacked::unpacked_bytes;
