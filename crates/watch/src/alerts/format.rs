//! The bodies of requests, for each kind of receiver.

use std::str::FromStr;

use lineate_node::Node;
use lineate_types::{Name, TimestampUs};
use serde_json::{Value, json};

use crate::{CheckResult, Finding, State, results::Row};

/// A message for chat is cut after so many characters. One that is refused for its length would block all later ones.
const MESSAGE_CHARACTERS: usize = 1_500;

/// What a receiver reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    CloudEvents,
    Slack,
    Alertmanager,
}

impl Format {
    pub(super) const fn media_type(self) -> &'static str {
        match self {
            Self::CloudEvents => "application/cloudevents+json; charset=utf-8",
            Self::Slack | Self::Alertmanager => "application/json",
        }
    }
}

impl FromStr for Format {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        match name {
            "cloudevents" => Ok(Self::CloudEvents),
            "slack" => Ok(Self::Slack),
            "alertmanager" => Ok(Self::Alertmanager),
            _ => Err(format!("unknown format `{name}`; write cloudevents, slack or alertmanager")),
        }
    }
}

/// A structured CloudEvent.
pub(super) fn cloud_event(node: &Node, project: &Name, row: &Row) -> Value {
    let Finding { state, detail, .. } = &row.finding;
    json!({
        "specversion": "1.0",
        "id": row.alert,
        "source": format!("urn:lineate:{}:{project}", node.store_id()),
        "type": format!("dev.lineate.check.{}", state.as_str()),
        "subject": row.check,
        "time": row.checked_at.map(|time| time.to_string()),
        "datacontenttype": "application/json",
        "data": {"project": project.as_str(), "check": row.check, "state": state, "detail": detail.as_deref(), "models": row.models()},
    })
}

/// A message for an incoming webhook of Slack. It has its time, because it can arrive late.
pub(super) fn slack_message(project: &Name, row: &Row) -> Value {
    let (Finding { state, detail, .. }, models) = (&row.finding, row.models());
    let mut lines = vec![headline(project, &row.check, *state)];
    lines.extend(detail.as_deref().map(str::to_owned));
    lines.extend(row.checked_at.map(|time| format!("Checked at {time}")));
    if *state != State::Passed && !models.is_empty() {
        lines.push(format!("Models at risk: `{}`", models.join("`, `")));
    }
    let mut text = lines.join("\n");
    if let Some((end, _)) = text.char_indices().nth(MESSAGE_CHARACTERS) {
        text.replace_range(end.., "…");
    }
    // Slack reads angle brackets as links and mentions.
    json!({"text": text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")})
}

/// An alert for version 2 of Alertmanager's API. Its labels identify it. Without an end, it fires until `resolve_timeout` has passed.
pub(super) fn alertmanager_alert(node: &Node, result: &CheckResult, end: Option<TimestampUs>) -> Value {
    let CheckResult { project, check, summary, .. } = result;
    let start = result.since.unwrap_or(result.checked_at);
    let mut alert = json!({
        "labels": {
            "alertname": "LineateCheck",
            "severity": "warning",
            "store": node.store_id().to_string(),
            "project": project.as_str(),
            "check": check,
            "state": summary.state,
        },
        "annotations": {
            "summary": headline(project, check, summary.state),
            "description": summary.detail.as_deref().unwrap_or_default(),
            "models": result.models.join(", "),
        },
        "startsAt": start.to_string(),
    });
    if let Some(end) = end {
        alert["endsAt"] = end.max(start).to_string().into();
    }
    alert
}

fn headline(project: &Name, check: &str, state: State) -> String {
    let outcome = match state {
        State::Passed => "passes again",
        State::Unknown => "is unknown",
        State::Failed => "has failed",
    };
    format!("Check `{check}` of project `{project}` {outcome}")
}
