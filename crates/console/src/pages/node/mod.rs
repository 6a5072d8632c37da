//! The page of a node. Views, services, training sets and models each have their own, and all other records share one.

mod dataset;
mod detail;
mod model;
mod quality;
mod record;
mod rules;
pub(super) mod service;
mod settings;
mod view;

use lineate_ledger::record::Kind;
use lineate_service::lineage;

use super::{checks, parts::Subject};
use crate::{
    failure::{Failure, Result, blocking},
    html::{Cell, Page, Section, words},
    visit::{Reply, Visit},
};
use detail::Detail;

pub(crate) async fn page(visit: Visit) -> Result<Reply> {
    let (app, name) = (visit.app.clone(), visit.field("name").trim().to_owned());
    if name.is_empty() {
        return Err(Failure::invalid("the address needs a node, such as `node?name=view:weather`"));
    }
    let (node, detail) = blocking(move || {
        let node = lineage::resolve(&app, &name)?;
        Ok((node.clone(), Detail::of(&app, &node)?))
    })
    .await?;
    // What was removed only has its record.
    let subject = Subject::of(&node).filter(|_| detail.removed().is_none());
    let page = match (node.kind, subject) {
        (Some(Kind::View), Some(subject)) => view::page(visit, subject, detail).await,
        (Some(Kind::Service), Some(subject)) => blocking(move || service::page(&visit, &subject, None)).await,
        (Some(Kind::Dataset), Some(subject)) => {
            blocking(move || dataset::page(&visit.app, &subject, &detail)).await
        }
        (Some(Kind::Model), Some(subject)) => {
            let watched = quality::Watched::read(&visit.app, &subject).await;
            let (watched, unread) = checks::or_notice("the results of checks", watched);
            blocking(move || Ok(model::page(&visit, &subject, &detail, &watched)?.notices(unread))).await
        }
        _ => blocking(move || record::page(&visit.app, &node, &detail)).await,
    };
    page.map(Reply::Page)
}

/// What differs in the data and the code of two models.
pub(crate) async fn differences(visit: Visit) -> Result<Reply> {
    blocking(move || {
        let (left, right) = (visit.field("left"), visit.field("right"));
        let table = model::compare(&visit.app, left, right)?;
        if visit.wants_part() {
            return Ok(Reply::Part(vec![table]));
        }
        let [first, second] = [left, right].map(words::for_python);
        let command = format!("lineate diff {} {}", words::for_shell(left), words::for_shell(right));
        let page = Page::new("Differences").about(Cell::node(left).and("and").and(Cell::node(right)));
        let page = page.main(Section::new("Data and code", table));
        Ok(Reply::Page(
            page.elsewhere(Section::commands(&command, &format!("store.diff({first}, {second})"))),
        ))
    })
    .await
}
