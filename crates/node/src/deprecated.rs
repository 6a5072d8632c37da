//! Earlier names of what this crate exports.

use crate::{Cancellation, peers::PeerFuture};

/// The earlier name of [`Cancellation`].
#[deprecated(note = "use `Cancellation`")]
pub type Caller = Cancellation;

/// The earlier name of [`PeerFuture`].
#[deprecated(note = "use `PeerFuture`")]
pub type Answer<T> = PeerFuture<T>;
