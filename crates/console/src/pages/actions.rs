//! The forms that approve, promote and verify.

use std::time::Duration;

use futures::StreamExt;
use lineate_proto::{
    status,
    v1::{
        PromoteModelRequest, VerifyReport, VerifyRequest,
        verify_event::Event,
        verify_report::{Check, Finding},
    },
};
use lineate_service::{App, lineage, models, verify};
use tokio::time::timeout;

use crate::{
    failure::{Failure, Result, blocking},
    html::{Cell, Notice, Page, Section, Table, links, words},
    visit::{Reply, Visit},
};

/// Less than the time in which the server must begin a response.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(240);

pub(crate) async fn approve(visit: Visit) -> Result<Reply> {
    let [node, alias, note, key] = ["name", "for", "note", "key"].map(|name| visit.field(name));
    let approval = lineage::links::approve_once(&visit.app, node, alias.trim(), note, key).await?;
    let approved = approval.node.unwrap_or_default();
    let has_title =
        matches!(approved.kind.as_str(), "view" | "service" | "dataset" | "model" | "load" | "run");
    Ok(Reply::Changed(links::node(if has_title { &approved.title } else { &approved.id })))
}

pub(crate) async fn promote(visit: Visit) -> Result<Reply> {
    let name = visit.field("name");
    let request = PromoteModelRequest {
        model: name.trim_start_matches("model:").to_owned(),
        alias: visit.field("alias").trim().to_owned(),
        ..PromoteModelRequest::default()
    };
    models::promote(&visit.app, request).await?;
    Ok(Reply::Changed(links::node(name)))
}

pub(crate) async fn verify(visit: Visit) -> Result<Reply> {
    let (app, name) = (visit.app.clone(), visit.field("name").to_owned());
    let node =
        blocking(move || Ok((!name.is_empty()).then(|| lineage::resolve(&app, &name)).transpose()?)).await?;
    let id = node.as_ref().map(|node| node.id.to_string()).unwrap_or_default();
    let reference =
        node.as_ref().filter(|node| node.version.is_some()).map_or_else(|| id.clone(), |node| node.title());
    let command = format!("lineate verify {reference}").trim_end().to_owned();
    let too_long =
        |_| Failure::invalid(format!("this takes too long for a page, and was given up; run `{command}`"));
    let report = timeout(VERIFY_TIMEOUT, report(&visit.app, &id)).await.map_err(too_long)??;
    let what = node
        .as_ref()
        .map_or_else(|| Cell::from("this node's store"), |node| Cell::link(&node.title(), links::node(&id)));
    let (title, verdict) = if !report.verified {
        let problems = words::counted(report.findings.len() as u64, "problem");
        ("Not verified", Notice::bad(format!("The checks found {problems}.")))
    } else if report.not_compared > 0 {
        let sets = words::counted(report.not_compared, "training set");
        let text = format!(
            "{sets} could not be compared in full; the table says why. The other checks found no problem."
        );
        ("Partly verified", Notice::warning(text))
    } else {
        ("Verified", Notice::good("The checks below found no problem."))
    };
    let finding = |finding: &Finding| {
        let needed = Cell::joined(finding.needed_by.iter().map(|title| Cell::node(title)), ", ");
        vec![Cell::code(&finding.subject), Cell::message(&finding.problem), needed]
    };
    let check = |check: &Check| {
        vec![
            words::label(&check.name).into(),
            Cell::number(check.count),
            (check.bytes > 0).then(|| words::bytes(check.bytes).into()).into(),
        ]
    };
    let findings = Table::new(&["What", "Problem", "Needed by"]).rows(report.findings.iter().map(finding));
    let checks =
        Table::new(&["Check", "Items", "Read"]).numbers([1, 2]).rows(report.checks.iter().map(check));
    let ledger = report
        .checkpoint
        .as_ref()
        .map(|at| Cell::from(format!("at {} of the ledger", words::counted(at.size, "record"))));
    let python =
        if id.is_empty() { "store.verify()".to_owned() } else { format!("store.verify(\"{reference}\")") };
    let page = Page::new(title)
        .about(Cell::from("Proofs of").and(what))
        .notice(verdict)
        .main((!report.findings.is_empty()).then(|| Section::new("Problems", findings)))
        .main(Section::new("Checks", checks).beside(ledger.into()))
        .elsewhere(Section::commands(&command, &python));
    Ok(Reply::Page(page))
}

async fn report(app: &App, node: &str) -> Result<VerifyReport> {
    let mut events = verify::run(app, VerifyRequest { node: node.to_owned(), head: None })?;
    while let Some(event) = events.next().await {
        if let Some(Event::Report(report)) =
            event.map_err(|failed| Failure(status::to_detail(&failed)))?.event
        {
            return Ok(report);
        }
    }
    Err(Failure::internal("the verification ended without a report"))
}
