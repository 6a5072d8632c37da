//! Exact aggregates over windows of events.
