//! The page of a service, with the form for lookups.

use lineate_proto::v1::{Column, Service, service::Feature};
use lineate_service::{App, predictions};

use crate::{
    failure::Result,
    html::{Block, Cell, Form, Notice, Page, Section, Table, Tone, links, words},
    pages::{
        lineage,
        parts::{self, Subject},
    },
    visit::Visit,
};

/// What the field of a key begins with.
pub(crate) const KEY_FIELD: &str = "key.";

/// What a lookup adds to the page.
pub(crate) struct LookedUp {
    pub(crate) section: Section,
    pub(crate) commands: Section,
}

/// Reads from disk, so it must run on a blocking thread.
pub(in crate::pages) fn page(visit: &Visit, subject: &Subject, looked_up: Option<LookedUp>) -> Result<Page> {
    let app = &visit.app;
    let (service, versions) = (subject.service(app)?, subject.versions(app)?);
    let annotations = service.annotations.clone().unwrap_or_default();
    let columns = |columns: &[Column]| {
        Cell::joined(columns.iter().map(|one| Cell::code(&one.name).and(Cell::quiet(&one.r#type))), ", ")
    };
    let facts = parts::ownership(&annotations)
        .add("Keys", columns(&service.keys).or("none"))
        .add("Request", columns(&service.request))
        .add("Defined", Cell::time(subject.node.commit_time))
        .add("Record", Cell::hash(&service.record));
    let retired =
        service.retired.then(|| Notice::warning("This version is retired, and answers no more lookups."));
    let example: Vec<(String, Option<String>)> =
        sent_columns(&service).map(|one| (one.name.clone(), Some("VALUE".into()))).collect();
    let has_on_demand = service.features.iter().any(|feature| !feature.expression.is_empty());
    let can_compute = app.has_sql() || !has_on_demand;
    let needs_sql = (!can_compute).then(|| {
        let why = Cell::from("This program cannot look up on-demand features.");
        Notice::warning(why.and(Cell::link("Add SQL", "sql".to_owned())))
    });
    let (found, commands) = match looked_up {
        Some(LookedUp { section, commands }) => (Some(section), commands),
        None => (None, commands(&subject.reference(), &example, "")),
    };
    Ok(subject
        .page(versions.newest(), service.retired.then(|| Cell::badge("retired", Tone::Warning)).into())
        .lead(annotations.description.as_deref().unwrap_or_default())
        .action("Lineage", links::lineage(&subject.title))
        .notices(retired)
        .notices(needs_sql)
        .notices(service.revision_warning.as_deref().map(|why| Notice::warning(Cell::message(why))))
        .wide(found)
        .main(forms(visit, subject, &service).filter(|_| can_compute))
        .main(features(app, subject, &service))
        .side(Section::new("Definition", facts))
        .side(versions.section())
        .elsewhere(can_compute.then_some(commands))
        .below(lineage::around(app, &subject.node, 1, 2)?))
}

/// The keys, and what else a request must have.
pub(in crate::pages) fn sent_columns(service: &Service) -> impl Iterator<Item = &Column> {
    let is_key = |column: &Column| service.keys.iter().any(|key| key.name == column.name);
    service.keys.iter().chain(service.request.iter().filter(move |column| !is_key(column)))
}

/// The form that finds a prediction in the project of a service or model. None if the project logs none.
pub(super) fn prediction_form(visit: &Visit, subject: &Subject) -> Option<Form> {
    let form = Form::post("explain", "Find the prediction").hidden("project", subject.project.as_str());
    let form = form.hidden("near", subject.name.as_str());
    let form = form.required("prediction", "Prediction id", visit.field("prediction"), "");
    (!predictions::logs(&visit.app, &subject.project).is_empty()).then_some(form)
}

/// The command, the Python and the request for one lookup.
pub(in crate::pages) fn commands(service: &str, values: &[(String, Option<String>)], at: &str) -> Section {
    let pairs: Vec<String> = values
        .iter()
        .map(|(name, value)| {
            let value = value.as_deref().unwrap_or_default();
            format!("{name}={}", value.replace('%', "%25").replace(',', "%2C").replace('=', "%3D"))
        })
        .collect();
    let entity = serde_json::Value::from_iter(values.iter().cloned());
    let (mut command, mut python) = (format!("lineate get {service}"), format!("store.get(\"{service}\""));
    let mut request = serde_json::json!({"entities": [entity]});
    if !values.is_empty() {
        command += &format!(" --entity {}", words::for_shell(&pairs.join(",")));
        let item = |(name, value): &(String, Option<String>)| {
            format!(
                "{}: {}",
                words::for_python(name),
                value.as_deref().map_or_else(|| "None".to_owned(), words::for_python)
            )
        };
        python += &format!(", {{{}}}", values.iter().map(item).collect::<Vec<_>>().join(", "));
    }
    if let Some(request) = request.as_object_mut().filter(|_| !at.is_empty()) {
        command += &format!(" --at {at}");
        python += &format!(", at=\"{at}\"");
        request.insert("at".to_owned(), at.into());
    }
    let curl = format!("curl $URL/v1/lookup/{service} --json {}", words::for_shell(&request.to_string()));
    Section::commands(&command, &(python + ")")).and(Block::code("HTTP", &curl))
}

fn forms(visit: &Visit, subject: &Subject, service: &Service) -> Option<Section> {
    let by_key = sent_columns(service).fold(Form::post("lookup", "Look up").primary(), |form, column| {
        let field = format!("{KEY_FIELD}{}", column.name);
        form.line(&field, &column.name, visit.field(&field), &column.r#type)
    });
    let by_key = by_key.hidden("name", &subject.title).line("at", "Time", visit.field("at"), "now");
    let forms = (!service.retired).then_some(by_key).into_iter().chain(prediction_form(visit, subject));
    let forms: Vec<Block> = forms.map(Block::from).collect();
    (!forms.is_empty()).then(|| Section::of("Look up", forms))
}

fn features(app: &App, subject: &Subject, service: &Service) -> Section {
    let row = |feature: &Feature| {
        let view = subject.sibling("view", &feature.view);
        let described =
            service.annotations.as_ref().and_then(|annotations| annotations.columns.get(&feature.column));
        let (name, from) = match feature.expression.as_str() {
            "" => (
                parts::feature_link(app, &feature.column, &view, &feature.feature),
                parts::node_link(app, &feature.view, &view),
            ),
            expression => (
                Cell::from(feature.column.as_str()).below(described.map_or("", String::as_str)),
                Cell::code(expression),
            ),
        };
        let name = if service.hidden.contains(feature) { name.below("hidden") } else { name };
        let pool = if feature.pool.is_empty() { String::new() } else { format!(" ({})", feature.pool) };
        vec![name, Cell::code(&feature.r#type), from, Cell::code(&(feature.key_columns.join(", ") + &pool))]
    };
    let table = Table::new(&["Column", "Type", "From", "By"])
        .at_most(service.features.len() + service.hidden.len())
        .rows(service.features.iter().chain(&service.hidden).map(row));
    Section::new("Features", table).beside(Cell::number(service.features.len() as u64))
}
