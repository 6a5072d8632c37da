//! Contradictions between the values that clients wrote and read, found by `adya`, which does what Elle does for Jepsen.
//!
//! A transaction that saw a value came after the one that wrote it, and before those that overwrote it. If such rules and real time put two
//! transactions before each other, no order explains the history. No time that the store reports is used here.
//!
//! It sees less than `order`, because registers hide what was overwritten. But a mistake in `order` cannot hide anything from it.

use std::{collections::BTreeMap, time::Duration};

use adya::{
    History, Opts, Valid, Workload,
    history::{Interner, Mop, Op, OpType, ReadValue, Scalar},
};

use crate::matrix::operations::{Freshness, Moment, Operations, Read, Write};

/// How long to look for the simplest contradiction if there are many.
const SEARCH: Duration = Duration::from_secs(10);

/// The beginning or the end of a transaction, with its process. Of what happens at one moment, beginnings come first.
type Event = (Moment, bool, usize);

pub(super) fn check(operations: &Operations) -> Result<(), String> {
    let history = history(operations);
    // Each key is a register, so real time orders the values that were written to it.
    let options = Opts { linearizable_keys: true, timeout: SEARCH, ..Opts::default() };
    let report = adya::check(&history, Workload::RwRegister, &options);
    // It is unknown if nothing follows from the history, as when there is no more than one transaction.
    match report.valid {
        Valid::True | Valid::Unknown => Ok(()),
        Valid::False => {
            let first = report.anomalies.values().flatten().next();
            let explanation = first.map(|anomaly| anomaly.explanation.as_str()).unwrap_or_default();
            Err(format!(
                "the values contradict each other: {}\n{explanation}",
                report.anomaly_types.join(", ")
            ))
        }
    }
}

fn history(operations: &Operations) -> History {
    let mut names = Interner::default();
    let mut id = |number: i64| names.intern(Scalar::Int(number));
    let (mut events, mut transactions): (BTreeMap<Event, OpType>, Vec<Vec<Mop>>) = Default::default();
    for Write { begun, ack, values } in &operations.writes {
        let (ended, kind) = ack.map_or((Moment::MAX, OpType::Info), |ack| (ack.ended, OpType::Ok));
        events.insert((*begun, false, transactions.len()), OpType::Invoke);
        events.insert((ended, true, transactions.len()), kind);
        let write = |(key, value): (&i64, &i64)| Mop::Write { key: id(*key), value: id(*value) };
        transactions.push(values.iter().map(write).collect());
    }
    let newest = operations.reads.iter().filter(|read| read.freshness == Freshness::Newest);
    for Read { begun, ended, values, .. } in newest {
        events.insert((*begun, false, transactions.len()), OpType::Invoke);
        events.insert((*ended, true, transactions.len()), OpType::Ok);
        let read = |(key, value): (&i64, &Option<i64>)| Mop::Read {
            key: id(*key),
            value: value.map_or(ReadValue::Nil, |value| ReadValue::Scalar(id(value))),
        };
        transactions.push(values.iter().map(read).collect());
    }
    let operation = |(index, ((moment, has_ended, process), kind)): (u64, (Event, OpType))| Op {
        index,
        kind,
        process: i64::try_from(process).ok(),
        value: transactions.get(process).filter(|_| has_ended).cloned().unwrap_or_default(),
        time: i64::try_from(moment).ok().and_then(|moment| moment.checked_mul(1_000)),
    };
    History::from_ops((0..).zip(events).map(operation).collect(), names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::matrix::verdict::tests::*;

    #[test]
    fn half_of_a_write_is_found() {
        let writes = vec![write(1, 5, &[(1, 10), (2, 11)]), write(6, 9, &[(1, 12), (2, 13)])];
        let torn = read(7, 11, &[(1, Some(12)), (2, Some(11))]);
        check(&operations(writes, vec![torn])).expect_err("it has a part of the second write");
    }

    #[test]
    fn an_old_value_is_found() {
        let writes = vec![write(1, 5, &[(1, 10)]), write(6, 9, &[(1, 12)])];
        let seen = read(8, 11, &[(1, Some(12))]);
        let old = read(12, 13, &[(1, Some(10))]);
        assert_eq!(check(&operations(writes.clone(), vec![seen.clone()])), Ok(()));
        check(&operations(writes, vec![seen, old])).expect_err("it is from before the second write");
    }
}
