//! Sends alerts to an address, in order and at least once.
//!
//! An alert is a row of the results whose outcome has changed. Each address has a row there, too, whose `window` is the time of the last
//! alert that it has accepted. So the next leader sends what is left, with the same ids.
//!
//! Alertmanager forgets what is not repeated. So instead of the changes, it gets all checks that have not passed, again and again.

mod format;
mod overdue_erasures;
mod webhook;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use lineate_node::Node;
use lineate_types::{Hash, Name, TimestampUs};
use serde_json::Value;
use tokio::time::Instant;

pub use self::webhook::Webhook;
use self::{
    format::Format,
    overdue_erasures::ErasureAlerts,
    webhook::{Refusal, Retry},
};
use crate::{
    CheckResult, Finding, Present, Result, State, Watcher,
    results::{self, Row},
};

/// The beginning of the names of the rows of addresses.
pub(crate) const PREFIX: &str = "alerts:";
/// The pause after a failure. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(300);
/// How often Alertmanager gets its alerts again.
const REPEAT_PAUSE: Duration = Duration::from_secs(30);

/// The error says why the address has not accepted a request.
type Delivery = std::result::Result<(), String>;

/// Sends the alerts for one address.
pub struct Sender {
    webhook: Webhook,
    watcher: Watcher,
    /// The term, the version of the catalog and the number of recorded alerts at which nothing was left to send.
    done_for: Option<(u64, u64, u64)>,
    /// When to try again after a failure, and the pause before that.
    retry: Option<(Instant, Duration)>,
    /// Why the last request was not accepted.
    refusal: Option<Refusal>,
    /// When Alertmanager needs its alerts again.
    repeat_at: Option<Instant>,
    /// The alerts that Alertmanager has accepted from this leader, by project. Those of an earlier leader are repeated, or time out.
    firing: BTreeMap<Name, Vec<CheckResult>>,
    erasures: ErasureAlerts,
}

impl Sender {
    /// Has sent nothing yet.
    pub fn new(webhook: Webhook, watcher: Watcher) -> Self {
        watcher.add_address(webhook.name());
        Self {
            webhook,
            watcher,
            done_for: None,
            retry: None,
            refusal: None,
            repeat_at: None,
            firing: BTreeMap::new(),
            erasures: ErasureAlerts::default(),
        }
    }

    /// Sends what is due, if this node leads.
    pub async fn send_due(&mut self, node: &Node) {
        let log = node.health().log();
        let wanted = (log.term, node.meta().read().catalog().version(), self.watcher.recorded_alerts());
        if !log.leads {
            self.firing.clear();
            return;
        }
        self.send_overdue_erasures(node).await;
        let is_current = self.done_for == Some(wanted) && self.repeat_at.is_none_or(|at| Instant::now() < at);
        if is_current || self.retry.is_some_and(|(at, _)| Instant::now() < at) {
            return;
        }
        let projects: BTreeSet<Name> = {
            let meta = node.meta().read();
            let watches = meta.catalog().watches().filter(|defined| defined.watch.has_results());
            watches
                .map(|defined| &defined.project)
                .filter(|project| self.webhook.is_for(project))
                .chain(self.firing.keys())
                .cloned()
                .collect()
        };
        let mut is_done = true;
        for project in projects {
            let sent = match self.webhook.format() {
                Format::CloudEvents => {
                    self.send_changes(node, &project, |row| format::cloud_event(node, &project, row)).await
                }
                Format::Slack => {
                    self.send_changes(node, &project, |row| format::slack_message(&project, row)).await
                }
                Format::Alertmanager => self.send_firing(node, &project).await,
            };
            if let Err(why) = sent.map_err(|error| error.to_string()).flatten() {
                tracing::warn!(%project, to = self.webhook.name(), why, "failed to send an alert");
                is_done = false;
            }
        }
        self.done_for = is_done.then_some(wanted);
        self.retry = (!is_done).then(|| self.next_retry());
        self.repeat_at =
            (self.webhook.format() == Format::Alertmanager).then(|| Instant::now() + REPEAT_PAUSE);
    }

    fn next_retry(&self) -> (Instant, Duration) {
        let longest =
            if self.webhook.format() == Format::Alertmanager { REPEAT_PAUSE } else { LONGEST_PAUSE };
        let pause = self.retry.map_or(FIRST_PAUSE, |(_, last)| longest.min(2 * last));
        let usual = Instant::now() + pause;
        match self.refusal {
            Some(Refusal { retry: Retry::At(asked), .. }) => (usual.max(asked), pause),
            _ => (usual, pause),
        }
    }

    /// Sends the alerts of a project that the address has not accepted yet.
    async fn send_changes(
        &mut self,
        node: &Node,
        project: &Name,
        body: impl Fn(&Row) -> Value,
    ) -> Result<Delivery> {
        let mut noted = self.position(node, project).await?;
        let sent_up_to = noted.window.unwrap_or(TimestampUs::MIN);
        for row in results::after(node, &self.watcher.writers, project, sent_up_to, "alert", |row| {
            row.alert.is_some()
        })
        .await?
        {
            let id = row.alert.as_deref().unwrap_or_default();
            let sent = self.post(node, id, body(&row).to_string()).await;
            let next = match &sent {
                Ok(()) => accepted_up_to(row.checked_at),
                Err(why) => refused_after(noted.window, why),
            };
            if next != noted {
                noted = self.note(node, project, next).await?;
            }
            if sent.is_err() {
                return Ok(sent);
            }
            // An address that limits its rate must not get ever longer pauses.
            self.retry = None;
        }
        Ok(Ok(()))
    }

    /// Sends the checks of a project that have not passed, and ends the alerts of those that have another state or were removed.
    async fn send_firing(&mut self, node: &Node, project: &Name) -> Result<Delivery> {
        let present = Present::of(node).await?;
        let mut open = results::latest(node, &self.watcher.writers, project, present).await?;
        open.retain(|check, result| {
            let meta = node.meta().read();
            result.summary.state != State::Passed
                && meta.catalog().watch(project, check).is_some_and(|defined| defined.watch.has_results())
        });
        let mut alerts: Vec<Value> =
            open.values().map(|result| format::alertmanager_alert(node, result, None)).collect();
        for before in self.firing.get(project).into_iter().flatten() {
            if open.get(&before.check).is_none_or(|now| now.summary.state != before.summary.state) {
                alerts.push(format::alertmanager_alert(node, before, Some(present.now)));
            }
        }
        // An empty list is sent, too, so that a wrong address is noticed before a check fails.
        let id = Hash::of(format!("{} {project} {}", node.store_id(), present.now.0).as_bytes()).to_hex();
        let sent = self.post(node, &id, Value::Array(alerts).to_string()).await;
        if sent.is_ok() {
            self.firing.insert(project.clone(), open.into_values().collect());
            self.firing.retain(|_, results| !results.is_empty());
        }
        let noted = self.position(node, project).await?;
        let next = match &sent {
            Ok(()) => accepted_up_to(noted.window),
            Err(why) => refused_after(noted.window, why),
        };
        if next != noted {
            self.note(node, project, next).await?;
        }
        Ok(sent)
    }

    /// Sends a request, unless the address has asked for a pause or is gone.
    async fn post(&mut self, node: &Node, id: &str, body: String) -> Delivery {
        if self.refusal.as_ref().is_none_or(|refusal| refusal.retry.is_allowed()) {
            self.refusal = self.webhook.send(id, node.time().now(), body).await.err();
        }
        self.refusal.as_ref().map_or(Ok(()), |refusal| Err(refusal.why.clone()))
    }

    /// The row of the address. A new address gets the alerts since the oldest failure that still lasts.
    async fn position(&self, node: &Node, project: &Name) -> Result<Finding> {
        let alone = self.watcher.without_results().await;
        let present = Present::of(node).await?;
        let mut latest = results::latest(node, &self.watcher.writers, project, present).await?;
        drop(alone);
        if let Some(known) = latest.remove(&self.webhook.name()) {
            return Ok(known.summary);
        }
        let lasting = latest.values().filter(|result| result.summary.state != State::Passed);
        let first = lasting.filter_map(|result| result.since).min().unwrap_or(present.now);
        self.note(node, project, accepted_up_to(Some(TimestampUs(first.0 - 1)))).await
    }

    async fn note(&self, node: &Node, project: &Name, finding: Finding) -> Result<Finding> {
        let noted = CheckResult::new(project, self.webhook.name(), Present::of(node).await?.now, finding);
        results::write(
            node,
            &self.watcher.writers,
            project,
            &[Row::new(&noted.check, noted.checked_at, noted.summary.clone())],
        )
        .await?;
        self.watcher.note(&noted);
        Ok(noted.summary)
    }
}

fn accepted_up_to(time: Option<TimestampUs>) -> Finding {
    Finding { window: time, ..Finding::new("", State::Passed, "the address has accepted its alerts") }
}

fn refused_after(time: Option<TimestampUs>, why: &str) -> Finding {
    Finding { window: time, ..Finding::new("", State::Failed, why) }
}
