//! Alerts for requests to erase rows that have missed their deadlines.
//!
//! They follow from the state and the time, and are not recorded: a project need not have a view of results, and a full disk is a likely
//! cause. So each leader sends the open ones again, with the same ids.

use std::collections::BTreeMap;

use lineate_node::Node;
use lineate_types::{Hash, Name, TimestampUs};
use serde_json::Value;
use tokio::time::Instant;

use super::{
    Delivery, REPEAT_PAUSE, Sender,
    format::{self, Format},
};
use crate::{CheckResult, Finding, State, results::Row};

/// The name in the place of a check's.
const CHECK: &str = "erasures:overdue";

/// What an address knows of overdue erasures.
#[derive(Default)]
pub(super) struct ErasureAlerts {
    /// The projects whose alerts it has accepted, each with the deadline that was missed.
    firing: BTreeMap<Name, TimestampUs>,
    /// Nothing is sent before this time, after a failure or between the repeats for Alertmanager.
    paused_until: Option<Instant>,
}

impl Sender {
    /// Sends an alert for each project that has overdue erasures, or no longer has any.
    pub(super) async fn send_overdue_erasures(&mut self, node: &Node) {
        if self.erasures.paused_until.is_some_and(|until| Instant::now() < until) {
            return;
        }
        let overdue = first_missed_deadlines(node);
        let repeats = self.webhook.format() == Format::Alertmanager;
        let mut projects = overdue.clone();
        projects.extend(self.erasures.firing.clone());
        for (project, deadline) in projects {
            let is_overdue = overdue.contains_key(&project);
            let is_known = is_overdue && !repeats && self.erasures.firing.contains_key(&project);
            if is_known || !self.webhook.is_for(&project) {
                continue;
            }
            let sent = self.send_erasure_alert(node, &project, deadline, is_overdue).await;
            if repeats || sent.is_err() {
                self.erasures.paused_until = Some(Instant::now() + REPEAT_PAUSE);
            }
            if let Err(why) = sent {
                tracing::warn!(%project, to = self.webhook.name(), why, "failed to send an alert");
            } else if is_overdue {
                self.erasures.firing.insert(project, deadline);
            } else {
                self.erasures.firing.remove(&project);
            }
        }
    }

    async fn send_erasure_alert(
        &mut self,
        node: &Node,
        project: &Name,
        deadline: TimestampUs,
        is_overdue: bool,
    ) -> Delivery {
        let now = node.time().now();
        let detail =
            format!("an erasure has missed its deadline of {deadline}; see the table system.erasures");
        let failed = Finding::new("", State::Failed, detail);
        let finding = if is_overdue {
            failed.clone()
        } else {
            Finding::new("", State::Passed, "no erasure is overdue")
        };
        let identity = format!("{} {project} {CHECK} {} {is_overdue}", node.store_id(), deadline.0);
        let id: String = Hash::of(identity.as_bytes()).to_hex().chars().take(32).collect();
        let row = Row { alert: Some(id.clone()), ..Row::new(CHECK, now, finding) };
        let body = match self.webhook.format() {
            Format::CloudEvents => format::cloud_event(node, project, &row),
            Format::Slack => format::slack_message(project, &row),
            Format::Alertmanager => {
                // Its labels identify an alert, so the end has the state of the beginning.
                let result = CheckResult::new(project, CHECK.to_owned(), deadline, failed);
                Value::Array(vec![format::alertmanager_alert(node, &result, (!is_overdue).then_some(now))])
            }
        };
        self.post(node, &id, body.to_string()).await
    }
}

fn first_missed_deadlines(node: &Node) -> BTreeMap<Name, TimestampUs> {
    let now = node.time().now();
    let rows = node.rows().read();
    let mut deadlines: BTreeMap<Name, TimestampUs> = BTreeMap::new();
    for request in rows.erasures().requests().overdue(now) {
        let first = deadlines.entry(request.project.clone()).or_insert(request.deadline);
        *first = request.deadline.min(*first);
    }
    deadlines
}
