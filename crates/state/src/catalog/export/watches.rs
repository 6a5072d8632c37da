//! Exports checks and monitors.

use std::collections::BTreeMap;

use super::RecordedTexts;
use crate::catalog::{
    authored::{self, Limit},
    watches::{Check, Gate, Monitor},
};

pub(super) fn authored_check(check: &Check) -> authored::Check {
    authored::Check {
        name: check.name.clone(),
        every: Some(check.every.to_string()),
        fails: check.fails.clone(),
    }
}

pub(super) fn authored_monitor(monitor: &Monitor, texts: &dyn RecordedTexts) -> authored::Monitor {
    authored::Monitor {
        model: format!("{}@{}", monitor.model, monitor.alias),
        window: Some(monitor.window.to_string()),
        max_age: monitor.max_age.map(|age| age.to_string()),
        max_skew: monitor.max_skew.map(Limit),
        labels: monitor.labels.clone(),
        labels_after: (monitor.labels_after.0 != 0).then(|| monitor.labels_after.to_string()),
        expect: monitor.expect.clone(),
        limits: monitor.limits.iter().map(|(column, limit)| (column.clone(), Limit(*limit))).collect(),
        ignore: monitor.ignore.clone(),
        gate: monitor.gate.as_ref().map(|gate| authored_gate(gate, texts)),
    }
}

fn authored_gate(gate: &Gate, texts: &dyn RecordedTexts) -> authored::Gate {
    let Gate { test, test_version, label, expect, slices, uses, group, split, approvers } = gate.clone();
    authored::Gate {
        test: format!("{test}@v{test_version}"),
        split,
        label,
        group,
        expect,
        slices,
        uses,
        approvers: approvers
            .map(|agents| agents.into_iter().map(|agent| texts.approver_name(agent)).collect()),
        agents: BTreeMap::new(),
        kept_agents: None,
    }
}
