//! A lookup by keys, now or at a past time.

use std::collections::{BTreeMap, BTreeSet};

use lineate_proto::v1::{FeatureStatus, GetFeaturesRequest, Service, service::Feature};
use lineate_service::{App, catalog, lineage::withdrawn::WithdrawalMarks, views::activity};
use lineate_types::{Name, TimestampUs};
use serde_json::Value;

use super::{
    explain,
    node::service::{self, KEY_FIELD, LookedUp},
    parts::{self, Subject},
};
use crate::{
    answer::{Answer, FeatureValue},
    failure::{Result, blocking},
    html::{Block, Cell, Facts, Form, Notice, Section, Table, Tone, words},
    visit::{Reply, Visit},
};

/// One lookup, as the page shows it.
struct Lookup {
    subject: Subject,
    service: Service,
    /// The keys and the values of the request.
    sent: Vec<(String, Option<String>)>,
    at: Option<TimestampUs>,
}

pub(crate) async fn page(visit: Visit) -> Result<Reply> {
    // This address also takes the form for a prediction.
    if !visit.field("project").is_empty() {
        return explain::page(visit).await;
    }
    let asking = visit.clone();
    let mut lookup = blocking(move || Lookup::of(&asking)).await?;
    let answer = lookup.ask(&visit).await;
    blocking(move || {
        let looked_up = answer.as_ref().ok().map(|answer| lookup.shown(&visit.app, answer));
        let page = service::page(&visit, &lookup.subject, looked_up)?.notices(lookup.withdrawals(&visit.app));
        Ok(Reply::Page(match &answer {
            Ok(_) => page,
            Err(failure) => page.failed(failure),
        }))
    })
    .await
}

impl Lookup {
    fn of(visit: &Visit) -> Result<Self> {
        let subject = Subject::named(&visit.app, visit.field("name"), "service")?;
        let service = subject.service(&visit.app)?;
        let sent =
            visit.fields_after(KEY_FIELD).map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
        Ok(Self { subject, service, sent: sent.collect(), at: None })
    }

    async fn ask(&mut self, visit: &Visit) -> Result<Answer> {
        self.at = visit.time("at")?;
        let request = GetFeaturesRequest {
            service: self.subject.reference(),
            at_us: self.at.map(|at| at.0),
            ..GetFeaturesRequest::default()
        };
        let columns = self.sent.iter().map(|(name, value)| (name.clone(), vec![value.clone()]));
        Answer::get(&visit.app, request, columns.collect(), 1).await
    }

    fn shown(&self, app: &App, answer: &Answer) -> LookedUp {
        let (at, mode) = (self.at.unwrap_or(TimestampUs(answer.reply.as_of_us)), answer.reply.mode.as_str());
        let found: BTreeMap<&str, FeatureValue<'_>> =
            answer.of_entity(0).map(|value| (value.name, value)).collect();
        let rows = self.service.features.iter().map(|feature| self.row(app, feature, &found, at, mode));
        let table = Table::new(&["Feature", "Value", "Status", "Age", "From", "History"])
            .at_most(self.service.features.len());
        let sent = self
            .sent
            .iter()
            .map(|(name, value)| Cell::quiet(name).and(Cell::value(&value.as_deref().into())));
        let facts = Facts::default()
            .add("Entity", Cell::joined(sent, ", "))
            .add("Time", Cell::time(at).and(Cell::quiet(meaning(mode))));
        let notes = answer.reply.notices.iter().map(|notice| Block::text(Cell::message(&notice.message)));
        LookedUp {
            section: Section::new("Values", facts).and(table.rows(rows)).and_all(notes),
            commands: service::commands(
                &self.subject.reference(),
                &self.sent,
                &self.at.map(|at| at.to_string()).unwrap_or_default(),
            ),
        }
    }

    /// Warns if the answer may have come from rows that were withdrawn since, or was computed from withdrawn rows.
    fn withdrawals(&self, app: &App) -> Vec<Notice> {
        let names: BTreeSet<&str> = self
            .service
            .features
            .iter()
            .chain(&self.service.hidden)
            .map(|feature| feature.view.as_str())
            .collect();
        let defined = |name: &str| match name.split_once('/') {
            Some((owner, _)) if !Name::new(owner).is_ok_and(|owner| app.may_use(&owner)) => None,
            Some(_) => catalog::view_named(app, name).ok(),
            None => catalog::view_named(app, &format!("{}/{name}", self.subject.project)).ok(),
        };
        let views: Vec<_> = names.into_iter().filter_map(defined).collect();
        let lost = views
            .iter()
            .filter(|view| self.at.is_some_and(|at| activity::has_lost_rows_since(app, view, at)));
        let lost = lost.map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let lost =
            (!lost.is_empty()).then(|| format!("Rows of {lost} were withdrawn or replayed after this time"));
        let (marks, at) = (WithdrawalMarks::at(app, u64::MAX), self.at.unwrap_or_else(|| app.now()));
        // A lookup of a past time can see later loads.
        let computed = views.iter().filter_map(|view| {
            marks.of_answers(app, view, at, at).or_else(|| marks.of_answers(app, view, at, TimestampUs::MAX))
        });
        let warning =
            |what: String| Notice::warning(format!("{what}. “Rows” shows whether a value came from them."));
        lost.into_iter().chain(computed).map(warning).collect()
    }

    fn row(
        &self,
        app: &App,
        feature: &Feature,
        found: &BTreeMap<&str, FeatureValue<'_>>,
        at: TimestampUs,
        mode: &str,
    ) -> Vec<Cell> {
        let (now, view) = (found.get(feature.column.as_str()), self.subject.sibling("view", &feature.view));
        let value = Cell::from(now.map(|now| Cell::value(&now.value)));
        let status = now.map(|now| match now.status {
            FeatureStatus::Present => Cell::badge(now.status_word(), Tone::Good),
            FeatureStatus::Null => Cell::badge(now.status_word(), Tone::Plain),
            _ => Cell::badge(now.status_word(), Tone::Warning),
        });
        let age = now
            .and_then(|now| now.event_time)
            // A window has the time of its lookup.
            .filter(|time| *time != at)
            .map(|time| Cell::from(words::span(at.0.abs_diff(time.0))).hint(&time.to_string()));
        if !feature.expression.is_empty() {
            return vec![
                feature.column.as_str().into(),
                value,
                status.into(),
                Cell::default(),
                Cell::code(&feature.expression),
                Cell::default(),
            ];
        }
        // A list of keys has no single history.
        let has_history = feature.pool.is_empty() && parts::may_open(app, &view);
        let history = self.key_of(feature, found).filter(|_| has_history).map(|key| {
            let form =
                Form::post("rows", "Rows").small().hidden("name", &view).hidden("feature", &feature.feature);
            // As JSON, because browsers change the ends of lines in a field.
            let form = form.hidden("key", &Value::from(key).to_string()).hidden("at", &at.to_string());
            Cell::button(form.hidden("mode", if mode.is_empty() { "served" } else { mode }))
        });
        let name = parts::feature_link(app, &feature.column, &view, &feature.feature);
        vec![
            name,
            value,
            status.into(),
            age.into(),
            parts::node_link(app, &feature.view, &view),
            history.into(),
        ]
    }

    /// The key by which a feature was found in its view. None if a part of it is null, or is a feature that the service does not return.
    fn key_of(&self, feature: &Feature, found: &BTreeMap<&str, FeatureValue<'_>>) -> Option<Vec<String>> {
        let part = |column: &String| match column.contains('.').then(|| column.replacen('.', "__", 1)) {
            Some(source) => text(&found.get(source.as_str())?.value),
            None => self.sent.iter().find(|(name, _)| name == column)?.1.clone(),
        };
        feature.key_columns.iter().map(part).collect()
    }
}

/// A value as a lookup takes it.
fn text(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

fn meaning(mode: &str) -> &'static str {
    match mode {
        "" => "(now)",
        "served" => "(what the service answered then)",
        _ => "(as in a training set made now, since this version did not answer then)",
    }
}
