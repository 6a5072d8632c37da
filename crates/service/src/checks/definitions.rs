//! Removes checks and monitors.

use lineate_proto::v1::{Removal, RemoveRequest};
use lineate_state::{
    catalog::{
        Resolved,
        watches::{Watch, WatchChange},
    },
    command::{Command, Define},
};
use lineate_types::{Action, Name, Problem, phrase};

use crate::{
    App, Error, Result,
    messages::{self, parse},
};

/// Splits `KIND:[PROJECT/]NAME`, and checks the role in the project. A name without a kind is that of a check.
pub(super) fn parse_name<'n>(app: &App, node: &'n str) -> Result<(&'n str, Name, &'n str)> {
    let (kind, rest) = node.split_once(':').unwrap_or(("check", node));
    let (project, name) = rest.split_once('/').map_or((None, rest), |(project, name)| (Some(project), name));
    let project =
        project.map(Name::new).transpose().map_err(|cause| Error::Invalid(format!("project {cause}")))?;
    let project = app.catalog().project(project.as_ref())?;
    app.check_project(&project).map(|()| (kind, project, name))
}

/// Removes `check:NAME` or `monitor:MODEL@ALIAS`, or says what would be removed. Refuses `source:VIEW`.
pub(crate) async fn remove(app: &App, request: RemoveRequest) -> Result<Removal> {
    let RemoveRequest { node, plan, reason, position, .. } = request;
    if let Some((_, view)) = node.split_once("source:") {
        return Err(Problem::invalid(phrase!(
            "a source and its check belong to their view; apply the view without `source`, or run {pause}";
            pause = Action::pause_source(view)
        ))
        .into());
    }
    let (kind, project, shown) = parse_name(app, &node)?;
    let name = if kind == "monitor" { format!("model:{shown}") } else { shown.to_owned() };
    let (requester, records) = (parse::requester(app.principal(), position)?, app.node().records());
    let (removed, mut record) = (vec![format!("{kind}:{project}/{shown}")], String::new());
    let is_repeated = !plan && records.is_repeated_change(&requester).await?;
    let catalog = app.catalog();
    let present = catalog.watch(&project, &name).filter(|present| !matches!(present.watch, Watch::View(_)));
    if !is_repeated && present.is_none() {
        return Err(lineate_node::Error::NotFound(format!(
            "{node} does not exist; `lineate check --last` lists all"
        ))
        .into());
    }
    if !plan && !is_repeated {
        let change = WatchChange { project, name, watch: None, note: None };
        let note = [change.description(), reason].join(": ");
        let command = |notes: &[_]| {
            let watches = Some(vec![WatchChange { note: notes.first().copied(), ..change }]);
            let resolved = Resolved { watches, ..Resolved::default() };
            Command::Define(Define { catalog_version: catalog.version(), resolved, assertions: Vec::new() })
        };
        records.of_watch(&requester, &[note.trim_end_matches(": ").as_bytes()], command).await?;
    }
    let meta = app.node().meta().read();
    if !plan {
        let genesis = meta.ledger().entry_at(0).map(|entry| entry.record);
        let assertions = genesis
            .into_iter()
            .flat_map(|genesis| meta.ledger().graph().assertions_about(&genesis).collect::<Vec<_>>());
        record = assertions
            .max_by_key(|entry| entry.seq)
            .map(|entry| entry.record.to_string())
            .unwrap_or_default();
    }
    Ok(Removal { removed, record, checkpoint: Some(messages::newest_checkpoint(meta.ledger())) })
}
