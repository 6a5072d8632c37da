//! The profile of a feature, or of the columns of a training set. It reads rows, so other pages load it when they are shown.

use lineate_service::{
    App, catalog, datasets,
    profile::{self, Bin, Profile, Profiles},
};
use lineate_types::{Name, ViewDefinition};

use super::parts::{self, Subject};
use crate::{
    failure::{Failure, Result, blocking},
    html::{Bar, Block, Cell, Chart, Facts, Page, Section, Table, links, words},
    visit::{Reply, Visit},
};

const PAGE_COLUMNS: usize = 50;

pub(crate) async fn page(visit: Visit) -> Result<Reply> {
    let (app, name) = (visit.app.clone(), visit.field("name").to_owned());
    let kind = if visit.field("feature").is_empty() { "dataset" } else { "view" };
    let subject = blocking(move || Subject::named(&app, &name, kind)).await?;
    let (title, blocks) = match visit.parsed::<Name>("feature", "the name of a feature")? {
        Some(feature) => (feature.to_string(), of_feature(&visit.app, &subject, &feature).await?),
        None => (subject.name.to_string(), of_dataset(&visit, &subject).await?),
    };
    if visit.wants_part() {
        return Ok(Reply::Part(blocks));
    }
    let page =
        Page::new(&title).about(Cell::from("Profile in").and(Cell::node(&subject.title))).place("search");
    Ok(Reply::Page(page.wide(Section::of("Values", blocks))))
}

async fn of_feature(app: &App, subject: &Subject, feature: &Name) -> Result<Vec<Block>> {
    let view = catalog::view_named(app, &subject.reference())?;
    let (profiles, origin) = if view.aggregates().is_none() {
        let profiles = profile::of_feature(app, &view, feature).await?;
        let origin = if profiles.is_partial {
            "Of the rows of some entities, at all times."
        } else {
            "Of all stored rows, at all times."
        };
        (profiles, Cell::quiet(origin))
    } else {
        let (finder, feature) = (app.clone(), feature.clone());
        let Some((dataset, column)) = blocking(move || training_column(&finder, &view, &feature)).await?
        else {
            let why = "A window has no stored values. Its histogram is that of the newest training set with it whose rows are in the store, and there is none yet.";
            return Ok(vec![Block::quiet(why)]);
        };
        let profiles = profile::of_dataset(app, &dataset, vec![column]).await?;
        let origin =
            if profiles.is_partial { "In the first rows of the training set" } else { "In the training set" };
        (profiles, Cell::quiet(origin).and(Cell::node(&format!("dataset:{dataset}"))).then(Cell::quiet(".")))
    };
    let (_, profile) =
        profiles.columns.first().ok_or_else(|| Failure::internal("a column was not profiled"))?;
    let (least, greatest) = range(profile);
    let facts = Facts::default()
        .add("Rows", Cell::number(profile.rows))
        .add(
            "Missing",
            Cell::from(words::percent(profile.missing, profile.rows))
                .and(Cell::quiet(&format!("({})", words::grouped(profile.missing)))),
        )
        .add("Least", least)
        .add("Mean", profile.mean.map(|mean| Cell::from(words::rounded(mean))))
        .add("Greatest", greatest);
    let chart = match (profile.bins.is_empty(), profile.is_categorical) {
        (true, _) => None,
        (false, true) => Some(Chart::rows(feature.as_str(), bars(profile)).into()),
        (false, false) => Some(Chart::columns(feature.as_str(), bars(profile)).into()),
    };
    let is_sample = profile.sampled > 0 && profile.sampled < profile.rows - profile.missing;
    let sample = is_sample.then(|| {
        Cell::quiet(&format!("The histogram is of a sample of {}.", words::grouped(profile.sampled)))
    });
    Ok(chart.into_iter().chain([facts.into(), Block::text(origin.and(sample))]).collect())
}

/// The newest training set with a feature whose rows are in the store, and its column there.
fn training_column(app: &App, view: &ViewDefinition, feature: &Name) -> Result<Option<(String, String)>> {
    let mut sets = datasets::states(app, view.project.as_str(), true);
    sets.retain(|set| set.has_stored_rows());
    sets.sort_by_key(|set| std::cmp::Reverse(set.created));
    let (project, catalog) = catalog::snapshot(app, Some(view.project.clone()))?;
    Ok(sets.iter().find_map(|set| {
        let version = lineate_types::VersionedName {
            name: set.draft.service.clone(),
            version: Some(set.draft.service_version),
        };
        let features = &catalog.service(&project, &version).ok()?.features;
        let used = features.iter().find(|used| used.view == view.id && used.feature == *feature)?;
        Some((format!("{project}/{}@v{}", set.draft.name, set.version), format!("{}__{feature}", used.alias)))
    }))
}

async fn of_dataset(visit: &Visit, subject: &Subject) -> Result<Vec<Block>> {
    let (page, dataset) = (visit.page_number()?, datasets::show(&visit.app, &subject.reference())?);
    if dataset.rows_removed_us.is_some() {
        return Ok(vec![Block::quiet("The rows of this training set were removed. So it has no profiles.")]);
    }
    if dataset.parts.is_some() {
        return Ok(vec![Block::quiet(
            "This training set is in parts, whose rows are outside the store. So it has no profiles.",
        )]);
    }
    let names =
        dataset.columns.iter().skip((page - 1) * PAGE_COLUMNS).take(PAGE_COLUMNS).map(|one| one.name.clone());
    let Profiles { columns, is_partial } =
        profile::of_dataset(&visit.app, &subject.reference(), names.collect()).await?;
    let row = |(name, profile): &(String, Profile)| {
        let (least, greatest) = range(profile);
        let top = profile.bins.first().filter(|_| profile.is_categorical).map(|bin| {
            Cell::from(words::cut(&label(bin), 40))
                .and(Cell::quiet(&words::percent(bin.count, profile.sampled)))
        });
        // In so small a chart, the bar of all other values would flatten the rest.
        let named = bars(profile).into_iter().zip(&profile.bins).filter(|(_, bin)| bin.label.is_some());
        let named: Vec<Bar> = named.map(|(bar, _)| bar).collect();
        let chart = (!named.is_empty()).then(|| Cell::chart(Chart::spark(name, named)));
        let mean = profile.mean.map(|mean| Cell::from(words::rounded(mean)));
        vec![
            name.as_str().into(),
            chart.into(),
            words::percent(profile.missing, profile.rows).into(),
            least,
            mean.into(),
            greatest,
            top.into(),
        ]
    };
    let table = Table::new(&["Column", "Histogram", "Missing", "Least", "Mean", "Greatest", "Most frequent"])
        .numbers(2..6);
    let read = columns
        .first()
        .filter(|_| is_partial)
        .map(|(_, profile)| Block::quiet(&format!("Of the first {}.", words::counted(profile.rows, "row"))));
    let address = |page: &str| links::page("profile", &[("name", &subject.title), ("page", page)]);
    let pager = parts::pager(page, PAGE_COLUMNS, dataset.columns.len(), address);
    Ok([table.rows(columns.iter().map(row)).into()].into_iter().chain(read).chain(pager).collect())
}

/// The least and the greatest value, shortened.
fn range(profile: &Profile) -> (Cell, Cell) {
    let short = |text: &String| match (text.parse(), text.parse::<i128>()) {
        (Ok(time), _) if text.contains('T') => Cell::time(time),
        (_, Ok(_)) => text.as_str().into(),
        _ => parts::number(text),
    };
    profile.range.as_ref().map(|(least, greatest)| (short(least), short(greatest))).unwrap_or_default()
}

fn label(bin: &Bin) -> String {
    match bin.label.as_deref() {
        None => "(all others)".to_owned(),
        Some("") => "(empty)".to_owned(),
        Some(label) => label.to_owned(),
    }
}

fn bars(profile: &Profile) -> Vec<Bar> {
    profile
        .bins
        .iter()
        .map(|bin| Bar { label: label(bin), tick: bin.start.clone(), value: bin.count })
        .collect()
}
