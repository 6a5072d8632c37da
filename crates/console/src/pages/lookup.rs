//! A lookup by keys or by the id of a prediction: what did the model get?

use std::collections::{BTreeMap, BTreeSet};

use lineate_proto::v1::{FeatureStatus, GetFeaturesRequest, Service, service::Feature};
use lineate_service::{
    App, catalog,
    lineage::withdrawn::WithdrawalMarks,
    predictions::{self, Prediction},
    views::activity,
};
use lineate_types::{Name, TimestampUs};
use serde_json::{Map, Value};

use super::{
    logged_rows,
    node::service::{self, KEY_FIELD, LookedUp},
    parts::Subject,
};
use crate::{
    answer::{Answer, FeatureValue},
    failure::{Failure, Result, blocking},
    html::{Block, Cell, Facts, Form, Notice, Section, Table, Tone, links, words},
    visit::{Reply, Visit},
};

/// One lookup, as the page shows it.
struct Lookup {
    subject: Subject,
    service: Service,
    /// The keys and the values of the request.
    sent: Vec<(String, Option<String>)>,
    at: Option<TimestampUs>,
    prediction: Option<Prediction>,
    /// Whether the prediction has the values of a lookup of the past, which saw rows that were committed later.
    is_of_past: bool,
}

pub(crate) async fn page(visit: Visit) -> Result<Reply> {
    let found = match visit.parsed::<Name>("project", "the name of a project")? {
        Some(project) => Some(
            predictions::find_with_rows(
                &visit.app,
                &project,
                visit.field("prediction").trim(),
                visit.field("near"),
            )
            .await?,
        ),
        None => None,
    };
    let (prediction, logged) = found.unzip();
    let asking = visit.clone();
    let mut lookup = blocking(move || Lookup::of(&asking, prediction)).await?;
    let answer = lookup.ask(&visit).await;
    blocking(move || {
        // The log still says what the model got.
        let failure = answer.as_ref().err().filter(|_| lookup.prediction.is_none());
        let looked_up = failure.is_none().then(|| lookup.shown(answer.as_ref()));
        let page = service::page(&visit, &lookup.subject, looked_up)?.notices(lookup.withdrawals(&visit.app));
        let page = page
            .notices(logged.as_ref().and_then(logged_rows::notice))
            .wide(logged.as_ref().and_then(logged_rows::section));
        Ok(Reply::Page(match failure {
            Some(failure) => page.failed(failure),
            None => page,
        }))
    })
    .await
}

impl Lookup {
    fn of(visit: &Visit, prediction: Option<Prediction>) -> Result<Self> {
        let title = match &prediction {
            Some(Prediction { service, .. }) => {
                format!("service:{}/{}@v{}", service.project, service.name, service.version)
            }
            None => visit.field("name").to_owned(),
        };
        let subject = Subject::named(&visit.app, &title, "service")?;
        let service = subject.service(&visit.app)?;
        let sent = match &prediction {
            Some(logged) => {
                let value = |name: &String| logged.values.get(name).and_then(text);
                service::sent_columns(&service)
                    .map(|column| (column.name.clone(), value(&column.name)))
                    .collect()
            }
            None => visit
                .fields_after(KEY_FIELD)
                .map(|(name, value)| (name.to_owned(), Some(value.to_owned())))
                .collect(),
        };
        Ok(Self {
            subject,
            service,
            sent,
            at: prediction.as_ref().map(|logged| logged.as_of),
            prediction,
            is_of_past: false,
        })
    }

    async fn ask(&mut self, visit: &Visit) -> Result<Answer> {
        self.at = self.at.or(visit.time("at")?);
        if self.prediction.is_none() {
            return self.ask_in(visit, "").await;
        }
        let served = self.ask_in(visit, "served").await?;
        if !self.has_logged_values(&served) {
            // A log has the time of a lookup, but not its mode.
            for mode in ["", "known", "event"] {
                if let Ok(answer) = self.ask_in(visit, mode).await
                    && self.has_logged_values(&answer)
                {
                    self.is_of_past = true;
                    return Ok(answer);
                }
            }
        }
        Ok(served)
    }

    fn has_logged_values(&self, answer: &Answer) -> bool {
        let logged = |name: &str| self.prediction.as_ref()?.values.get(name);
        answer.of_entity(0).all(|found| logged(found.name).is_none_or(|logged| *logged == found.value))
    }

    async fn ask_in(&self, visit: &Visit, mode: &str) -> Result<Answer> {
        let request = GetFeaturesRequest {
            service: self.subject.reference(),
            at_us: self.at.map(|at| at.0),
            mode: mode.to_owned(),
            ..GetFeaturesRequest::default()
        };
        let columns = self.sent.iter().map(|(name, value)| (name.clone(), vec![value.clone()]));
        Answer::get(&visit.app, request, columns.collect(), 1).await
    }

    fn shown(&self, answer: std::result::Result<&Answer, &Failure>) -> LookedUp {
        let at = self
            .at
            .or(answer.ok().map(|answer| TimestampUs(answer.reply.as_of_us)))
            .unwrap_or(TimestampUs::MIN);
        let mode = answer.map_or("", |answer| answer.reply.mode.as_str());
        let found: BTreeMap<&str, FeatureValue<'_>> =
            answer.iter().flat_map(|answer| answer.of_entity(0)).map(|value| (value.name, value)).collect();
        let rows = self.service.features.iter().map(|feature| self.row(feature, &found, at, mode));
        let table = Table::new(&["Feature", "Value", "Status", "Age", "From", "History"])
            .at_most(self.service.features.len());
        let sent = self
            .sent
            .iter()
            .map(|(name, value)| Cell::quiet(name).and(Cell::value(&value.as_deref().into())));
        let facts = Facts::default()
            .add(
                "Model",
                self.prediction.as_ref().map(|logged| Cell::node(&format!("model:{}", logged.model))),
            )
            .add("Predicted", self.prediction.as_ref().map(|logged| Cell::value(&logged.output)))
            .add("Entity", Cell::joined(sent, ", "))
            .add("Time", Cell::time(at).and(Cell::quiet(meaning(mode, self.prediction.is_some()))));
        let notes: Vec<Block> = match answer {
            Ok(answer) => answer
                .reply
                .notices
                .iter()
                .map(|notice| Block::text(Cell::message(&notice.message)))
                .collect(),
            Err(failure) => vec![Block::text(Cell::message(&format!(
                "these are the logged values; the lookup cannot be repeated: {}",
                failure.0.message
            )))],
        };
        let title = if self.prediction.is_some() { "What the model got" } else { "Values" };
        LookedUp {
            section: Section::new(title, facts).and(table.rows(rows)).and_all(notes),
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
        let defined = |name: &str| catalog::view_named(app, &format!("{}/{name}", self.subject.project)).ok();
        let views: Vec<_> = names.into_iter().filter_map(defined).collect();
        let lost = views
            .iter()
            .filter(|view| self.at.is_some_and(|at| activity::has_lost_rows_since(app, view, at)));
        let lost = lost.map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let lost = (!lost.is_empty()).then(|| format!("Rows of {lost} were withdrawn after this time"));
        let (marks, at) = (WithdrawalMarks::at(app, u64::MAX), self.at.unwrap_or_else(|| app.now()));
        // Unless it repeats a prediction, a lookup of a past time can see later loads.
        let known = if self.prediction.is_some() && !self.is_of_past { at } else { TimestampUs::MAX };
        let computed = views.iter().filter_map(|view| {
            marks.of_answers(app, view, at, at).or_else(|| marks.of_answers(app, view, at, known))
        });
        let warning =
            |what: String| Notice::warning(format!("{what}. “Rows” shows whether a value came from them."));
        lost.into_iter().chain(computed).map(warning).collect()
    }

    fn row(
        &self,
        feature: &Feature,
        found: &BTreeMap<&str, FeatureValue<'_>>,
        at: TimestampUs,
        mode: &str,
    ) -> Vec<Cell> {
        let (now, view) = (found.get(feature.column.as_str()), self.subject.sibling("view", &feature.view));
        let logged = self.prediction.as_ref().and_then(|logged| logged.values.get(&feature.column));
        let value = match (logged, now.map(|now| &now.value)) {
            (Some(logged), Some(now)) if logged != now => Cell::value(logged)
                .and(Cell::badge("differs", Tone::Bad))
                .below(&format!("For that time, the store now has {}.", words::cut(&now.to_string(), 200))),
            (logged, now) => logged.or(now).map(Cell::value).into(),
        };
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
        let history = self.key_of(feature, found).filter(|_| feature.pool.is_empty()).map(|key| {
            let form =
                Form::post("rows", "Rows").small().hidden("name", &view).hidden("feature", &feature.feature);
            // As JSON, because browsers change the ends of lines in a field.
            let form = form.hidden("key", &Value::from(key).to_string()).hidden("at", &at.to_string());
            Cell::button(form.hidden("mode", if mode.is_empty() { "served" } else { mode }))
        });
        let name = Cell::link(&feature.column, links::feature(&view, &feature.feature));
        vec![
            name,
            value,
            status.into(),
            age.into(),
            Cell::link(&feature.view, links::node(&view)),
            history.into(),
        ]
    }

    /// The key by which a feature was found in its view. None if a part of it is null, or is a feature that the service does not return.
    fn key_of(&self, feature: &Feature, found: &BTreeMap<&str, FeatureValue<'_>>) -> Option<Vec<String>> {
        let no_values = Map::new();
        let logged = self.prediction.as_ref().map_or(&no_values, |logged| &logged.values);
        let part = |column: &String| match column.contains('.').then(|| column.replacen('.', "__", 1)) {
            Some(source) => {
                text(found.get(source.as_str()).map(|found| &found.value).or(logged.get(&source))?)
            }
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

fn meaning(mode: &str, is_prediction: bool) -> &'static str {
    match mode {
        "" | "served" if is_prediction => "",
        _ if is_prediction => {
            "(these are the values of a later lookup for this time, not those that the service answered then)"
        }
        "" => "(now)",
        "served" => "(what the service answered then)",
        _ => "(as in a training set made now, since this version did not answer then)",
    }
}
