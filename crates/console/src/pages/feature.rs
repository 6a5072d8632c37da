//! The page of a feature: what does it look like, and who uses it?

use lineate_service::{catalog, users};
use lineate_types::Name;

use super::parts::{self, Subject};
use crate::{
    failure::{Failure, Result, blocking},
    html::{Cell, Deferred, Facts, Page, Section, Tone, links},
    visit::{Reply, Visit},
};

pub(crate) async fn page(visit: Visit) -> Result<Reply> {
    blocking(move || feature(&visit)).await.map(Reply::Page)
}

fn feature(visit: &Visit) -> Result<Page> {
    let (app, name) = (&visit.app, visit.field("name"));
    let subject = Subject::named(app, visit.field("view"), "view")?;
    let ((view, _), definition) = (subject.view(app)?, catalog::view_named(app, &subject.reference())?);
    let (position, feature) = definition.feature(name).ok_or_else(|| {
        let near = Name::nearest(name, view.features.iter().map(|feature| feature.name.as_str()));
        let hint = near.map(|near| format!("; did you mean `{near}`?")).unwrap_or_default();
        Failure::not_found(format!("{definition} has no feature `{name}`{hint}"))
    })?;
    let annotations = view.annotations.clone().unwrap_or_default();
    let sources = view.column_sources.iter().filter(|source| source.column == name).map(|source| {
        let input = subject.sibling("view", &source.view);
        let is_feature = catalog::view_named(app, input.trim_start_matches("view:"))
            .is_ok_and(|of| of.feature(&source.source).is_some());
        let address = if is_feature { links::feature(&input, &source.source) } else { links::node(&input) };
        Cell::link(&format!("{}.{}", source.view, source.source), address)
    });
    let facts = Facts::default()
        .add("View", Cell::node(&subject.title))
        .add("Entity", view.entity.as_str())
        .add("Computed as", view.aggregates.get(position).map(|aggregate| Cell::code(&aggregate.summary)))
        .add("From", Cell::joined(sources, ", "))
        .add("Time to live", definition.ttl.map(|ttl| Cell::from(ttl.to_string())));
    let address = links::page("profile", &[("name", &subject.title), ("feature", name)]);
    Ok(Page::new(name)
        .about(Cell::from("Feature of").and(Cell::node(&subject.title)))
        .badges(Cell::badge(&feature.data_type.to_string(), Tone::Plain))
        .lead(annotations.columns.get(name).map_or("", String::as_str))
        .place("search")
        .main(Section::new("Values", Deferred { address, text: "Show the histogram" }))
        .main(parts::used_by(&users::with_doubts(app, &definition, Some(&feature.name))?))
        .side(Section::new("Definition", facts.and(parts::ownership(&annotations))))
        .elsewhere(commands(&subject, name, app.has_sql() && view.events.is_empty())))
}

fn commands(subject: &Subject, name: &str, can_query: bool) -> Section {
    let Subject { project, name: view, version, title, .. } = subject;
    if !can_query {
        return Section::commands(
            &format!("lineate trace {title} --column {name}"),
            &format!("store.view(\"{}\")", subject.reference()),
        );
    }
    let statement = format!("SELECT \"{name}\" FROM \"{project}\".\"{view}@v{version}__history\"");
    Section::commands(
        &format!("lineate sql '{statement} LIMIT 20'"),
        &format!("store.sql('{statement}').to_pandas().describe()"),
    )
}
