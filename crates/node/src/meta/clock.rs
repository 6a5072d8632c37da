//! Lets an operator confirm the system clock.

use lineate_consensus::ClockFault;
use lineate_replica::Replica;
use lineate_types::{DurationUs, Principal, TimestampUs, limits};

use crate::{
    Error, Result,
    api::{AcceptedClock, ClockStatus},
};

/// Trusts the system clock, which must be close to `time`. If commit times are ahead of it, records a correction.
///
/// # Errors
/// Returns an error if the system clock differs from `time`, or if a write fails.
pub(crate) async fn accept_clock(
    replica: &Replica,
    principal: &Principal,
    time: TimestampUs,
) -> Result<AcceptedClock> {
    let ClockStatus { system, .. } = replica.commands.clock_status();
    if system.0.abs_diff(time.0) > limits::CLOCK_STEP_US.unsigned_abs() {
        return Err(Error::Invalid(format!(
            "the system clock says {system}, which is not close to {time}; set it first"
        )));
    }
    replica.commands.accept_clock().await?;
    let ClockStatus { now, fault, .. } = replica.commands.clock_status();
    if !matches!(fault, Some(ClockFault::Behind { .. })) {
        return Ok(AcceptedClock { time: now, ahead: None });
    }
    let before = replica.commands.clock_corrections().ahead();
    replica.commands.correct_clock(principal, now).await?;
    let ahead = replica.commands.clock_corrections().ahead();
    Ok(AcceptedClock { time: now, ahead: Some(DurationUs(ahead.0.saturating_sub(before.0))) })
}
