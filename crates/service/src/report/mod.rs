//! Everything about one person: the rows that the plan of an erasure counts, and who has read them (`docs/report.md`).
//!
//! The search keeps only the places of the rows. They are then read a batch at a time, as fast as the caller takes them.
//!
//! Invariants:
//! - each counted row of a project that the caller audits is one line, and `others` decides which of its values are left out;
//! - the summary is the last event, so a stream without it is incomplete.

mod document;
mod files;
mod not_searched;
mod others;

use std::collections::BTreeSet;

use futures::{StreamExt, stream};
use lineate_node::{
    LocatedInView, Slot,
    api::{EntityKeys, OnProgress},
    read_log::RecordedReads,
};
use lineate_proto::v1::{
    PersonReport, Progress, ReportEvent, ReportRequest, RowErasure, erase_rows_request::EntityKey,
    person_report::Part, report_event::Event,
};
use lineate_training::{LocatedInDataset, LocatedRows, locate_rows};
use lineate_types::{Name, TimestampUs};

pub use self::document::report_document;
use self::{
    files::{Lines, SendEvent},
    others::Others,
};
use crate::{
    App, Result, erasure,
    reads::Action,
    streams::{Events, read_ahead, work},
};

/// The keys of a request.
struct Person {
    keys: EntityKeys,
    /// As they were sent, with the project of each entity.
    entities: Vec<EntityKey>,
    /// The project of the first entity. The files of other projects have theirs in their names.
    project: Name,
}

/// A report whose rows were found, and are not read yet.
struct LocatedReport {
    app: App,
    person: Person,
    views: Vec<(LocatedInView, Part)>,
    datasets: Vec<(LocatedInDataset, Part)>,
    reads: RecordedReads,
    /// Those of the person's entities and rows.
    projects: BTreeSet<Name>,
    /// Without the files.
    summary: PersonReport,
}

/// An event of the search.
enum SearchEvent {
    Progress(Progress),
    Ended(LocatedReport, Slot),
}

/// Streams the progress of the search, the files of the report, and its summary.
///
/// # Errors
/// An entity does not exist, a value is not a key of it, the caller does not audit its project, or there are too many heavy requests. Other
/// errors end the stream.
pub fn report(app: &App, request: &ReportRequest) -> Result<Events<ReportEvent>> {
    let person = Person::of(app, &request.entities)?;
    let project = Some(person.project.clone());
    let (permit, searcher) = (app.stream_permit_for(project.clone())?, app.clone());
    let searching = work::run_for(
        app,
        project,
        |progress| async move {
            let located = LocatedReport::search(searcher, person, progress).await;
            located.map(|located| SearchEvent::Ended(located, permit))
        },
        SearchEvent::Progress,
        std::convert::identity,
    )?;
    let events = searching.flat_map(|event| match event {
        Ok(SearchEvent::Progress(progress)) => {
            stream::iter([Ok(ReportEvent { event: Some(Event::Progress(progress)) })]).boxed()
        }
        Ok(SearchEvent::Ended(located, permit)) => {
            let app = located.app.clone();
            read_ahead::<ReportEvent>(&app, permit, move |send| located.write(send))
        }
        Err(status) => stream::iter([Err(status)]).boxed(),
    });
    Ok(events.boxed())
}

impl Person {
    fn of(app: &App, sent: &[EntityKey]) -> Result<Self> {
        let keys = erasure::rows::keys_of(app, sent, |project| app.require_audit(project))?;
        let (mut entities, mut first) = (Vec::new(), None);
        for key in sent {
            let (project, name) = erasure::rows::entity_of(app, key)?;
            entities.push(EntityKey { entity: format!("{project}/{name}"), values: key.values.clone() });
            first = first.or(Some(project));
        }
        let project = first.expect("invariant: `keys_of` refuses a request without keys");
        Ok(Self { keys, entities, project })
    }

    /// Records a report as a read by key. `objects` are what it reads, each with its project. In a project without one of the entities, the
    /// keys have no tags, so it is recorded there like a scan.
    async fn record_read(&self, app: &App, objects: Vec<(Name, String)>) -> Result<()> {
        for ((project, entity), keys) in &self.keys {
            let of_entity = EntityKeys::from([((project.clone(), entity.clone()), keys.clone())]);
            app.note_read_of(Action::Download, &format!("entity:{project}/{entity}"), &of_entity);
        }
        for (project, object) in objects {
            if self.keys.keys().all(|(own, _)| *own != project) {
                app.record_scan(Action::Download, &project, &object).await?;
            }
        }
        Ok(())
    }
}

impl LocatedReport {
    /// Finds the rows, and records the read.
    async fn search(app: App, person: Person, progress: OnProgress) -> Result<Self> {
        let (created, engine) = (app.now(), erasure::rows::engine(&app).await);
        let rows = locate_rows(app.node(), engine, person.keys.clone(), progress).await?;
        // Opened first, so that a report never lists itself.
        let reads = app.node().read_recorder().recorded().await?;
        let located = Self::of(app, person, rows, reads, created);
        located.person.record_read(&located.app, located.objects()).await?;
        Ok(located)
    }

    /// Keeps the rows in the projects that the caller audits, and names their files.
    fn of(app: App, person: Person, rows: LocatedRows, reads: RecordedReads, created: TimestampUs) -> Self {
        let LocatedRows { plan, views, datasets } = rows;
        let plan: RowErasure = erasure::rows::message(&app, plan, Vec::new());
        let found = views.len() + datasets.len();
        let catalog = app.catalog();
        // The plan has its counts in the order of the located rows.
        let mut views: Vec<(LocatedInView, Part)> = views
            .into_iter()
            .zip(plan.views)
            .map(|(located, count)| {
                let path = files::of_view(&catalog, &located.view, &person.project);
                let retention_us = located.view.retention.map(|retention| retention.0);
                (located, Part { name: count.name, path, rows: count.rows, withheld: 0, retention_us })
            })
            .collect();
        let mut datasets: Vec<(LocatedInDataset, Part)> = datasets
            .into_iter()
            .zip(plan.datasets)
            .map(|(located, count)| {
                let path = (count.rows > 0).then(|| files::of_dataset(&located.dataset, &person.project));
                (
                    located,
                    Part {
                        name: count.name,
                        path: path.unwrap_or_default(),
                        rows: count.rows,
                        ..Part::default()
                    },
                )
            })
            .collect();
        views.retain(|(located, _)| app.audits(&located.view.project));
        datasets.retain(|(located, _)| app.audits(&located.dataset.draft.project));

        let mut projects: BTreeSet<Name> = person.keys.keys().map(|(project, _)| project.clone()).collect();
        projects.extend(views.iter().map(|(located, _)| located.view.project.clone()));
        projects.extend(datasets.iter().map(|(located, _)| located.dataset.draft.project.clone()));

        let hidden = (views.len() + datasets.len() < found).then(|| not_searched::NOT_AUDITED.to_owned());
        let only_values = datasets.iter().filter(|(_, part)| part.rows == 0);
        let mut not_searched: Vec<String> = hidden.iter().cloned().chain(plan.left).collect();
        not_searched.extend(only_values.map(|(_, part)| not_searched::in_rows_of_others(&part.name)));
        not_searched.extend(not_searched::limits(&app, &projects));
        let mut incomplete = hidden.unwrap_or(plan.incomplete);
        if !reads.is_current() && projects.iter().any(|project| app.node().read_recorder().records(project)) {
            not_searched.insert(0, not_searched::READS_WAIT.to_owned());
            if incomplete.is_empty() {
                not_searched::READS_WAIT.clone_into(&mut incomplete);
            }
        }
        let summary = PersonReport {
            entities: person.entities.clone(),
            created_us: created.0,
            models: plan.models,
            queries: plan.queries,
            not_searched,
            incomplete,
            ..PersonReport::default()
        };
        Self { app, person, views, datasets, reads, projects, summary }
    }

    /// The titles of the views and training sets whose rows it has, each with its project.
    fn objects(&self) -> Vec<(Name, String)> {
        let mut objects = Vec::new();
        for (located, part) in &self.views {
            objects.push((located.view.project.clone(), format!("view:{}", part.name)));
        }
        for (located, part) in self.datasets.iter().filter(|(_, part)| part.rows > 0) {
            objects.push((located.dataset.draft.project.clone(), format!("dataset:{}", part.name)));
        }
        objects
    }

    /// Sends the files and the summary. Blocks.
    fn write(self, send: &mut SendEvent<'_>) -> Result<()> {
        let Self { app, person, views, datasets, reads, projects, mut summary } = self;
        let catalog = app.catalog();
        let mut lines = Lines::new(files::READS, Others::none(&app, &catalog, &person.keys));
        reads.about_in(&projects, &person.keys, &mut |batch| lines.write(&batch, send))?;
        summary.reads = lines.rows;
        for (located, part) in views {
            let mut lines =
                Lines::new(&part.path, Others::in_view(&app, &catalog, &person.keys, &located.view));
            located.read(&mut |batch| lines.write(&batch, send))?;
            app.metrics().rows_read(lines.rows);
            summary.views.push(Part { withheld: lines.withheld, ..part });
        }
        for (located, part) in datasets {
            let others = Others::in_dataset(&app, &catalog, &person.keys, &located.dataset.draft);
            let mut lines = Lines::new(&part.path, others);
            located.read(app.node(), &mut |batch| lines.write(&batch, send))?;
            app.metrics().rows_read(lines.rows);
            summary.datasets.push(Part { withheld: lines.withheld, ..part });
        }
        Ok(send(ReportEvent { event: Some(Event::Report(summary)) })?)
    }
}
