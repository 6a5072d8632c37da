//! The basic types of Lineate: ids, names, data types, keys, times, hashes, limits, error kinds and notices.
//!
//! Everything here is plain data with one canonical text or byte encoding. Invariants:
//! - nothing here uses a disk, a network, a clock or a random number generator;
//! - text and byte encodings round-trip;
//! - `docs/formats/` specifies the byte encodings, which never change without a new version.
//!
//! Deliberately absent: Arrow (see `lineate-segment`) and the messages of the wire (see `lineate-proto`).

#[cfg(not(target_pointer_width = "64"))]
compile_error!("lengths and places in files are 64 bits wide, and must fit in `usize`");

mod access_role;
mod clock_corrections;
mod computed;
mod counts_from;
mod data_type;
mod definition;
mod derived;
mod error;
mod file_options;
mod hash;
mod hash_prefix;
mod id;
mod key;
mod known_after;
pub mod limits;
mod message;
mod name;
mod node_ref;
mod past;
mod past_time;
mod peer_id;
mod percent;
mod period;
mod piece_hasher;
pub mod prediction_log;
mod principal;
mod problem;
pub mod program_version;
mod revision;
mod run_ref;
mod split;
pub mod sql_tokens;
mod time;
pub mod watch;
mod window_bounds;
mod withdrawals;
mod zone;

pub use access_role::{AccessRole, GrantedRole, is_signed_in_name};
pub use clock_corrections::{ClockCorrection, ClockCorrections};
pub use computed::{
    Aggregate, AggregateFunction, Aggregates, BucketValue, Computation, EventCopy, EventExpression,
    EventIdentity,
};
pub use counts_from::CountsFrom;
pub use data_type::{DataType, Field, ParseTypeError};
pub use definition::{
    EntityDefinition, Feature, KeyColumn, KeyFeature, KeyMapping, MatchMode, OnDemand, OnDemandFeature,
    Pooling, RequestColumn, ServiceDefinition, ServiceFeature, ViewDefinition,
};
pub use derived::{Derived, DerivedInput, Schedule};
pub use error::{ErrorCode, ErrorKind, ErrorReason, HasKind};
pub use file_options::{DateOrder, DecimalMark, FileOptionError, FileOptions};
pub use hash::{Hash, Hasher, ParseHashError};
pub use hash_prefix::HashPrefix;
pub use id::{Bucket, BucketRange, BucketRanges, GroupId, HistoryId, ViewId};
pub use key::{EntityKey, KEY_FORMAT_VERSION, KeyError, KeyType, KeyValue};
pub use known_after::KnownAfter;
pub use message::{Action, Notice, NoticeCode, Phrase, Severity, StoredMeaning, read_stored_text};
pub use name::{Name, NameError, VersionedName};
pub use node_ref::{NodeKind, NodeRef, ParseNodeRefError};
pub use past::Past;
pub use past_time::PastTime;
pub use peer_id::{ParsePeerIdError, PeerId};
pub use percent::{PercentError, percent_decode};
pub use period::{Period, PeriodFinder};
pub use piece_hasher::PieceHasher;
pub use principal::{Fingerprint, Principal, Requester, SessionId, SessionPosition};
pub use problem::Problem;
pub use revision::{LOST_FRACTION, QUERY_WARNINGS, Revision, WIDE_QUOTIENTS};
pub use run_ref::RunRef;
pub use split::{SPLIT_COLUMN, SPLIT_PARTS};
pub use time::{DurationUs, ParseTimeError, TimestampUs};
pub use window_bounds::WindowBounds;
pub use withdrawals::{Withdrawals, WithdrawnSpan};
pub use zone::Zone;
