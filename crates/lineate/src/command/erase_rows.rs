//! `lineate erase --entity`.

use std::time::{Duration, Instant};

use lineate_client::{
    Client,
    v1::{
        Admission, AdmitRequest, EraseRowsRequest, RowErasure, ScheduleErasureRequest, ScheduledErasure,
        erase_rows_request::EntityKey, row_erasure::Count,
    },
};
use lineate_types::{DurationUs, TimestampUs, percent_decode};
use serde_json::{Value, json};

use super::{Outcome, confirm};
use crate::{
    error::Error,
    output::{
        Output, Page, Report, checkpoint, number,
        progress::Bar,
        table::{Side, Table},
    },
};

/// Parses an entity with its key: `[project/]entity=key`, or `=key:key` if it has two.
pub(super) fn entity(text: &str) -> Result<EntityKey, String> {
    let (entity, keys) = text.split_once('=').ok_or("write ENTITY=KEY, such as customer=17")?;
    let values =
        keys.split(':').map(|key| Ok(percent_decode(key).map_err(|cause| cause.to_string())?.into_owned()));
    Ok(EntityKey { entity: entity.to_owned(), values: values.collect::<Result<_, String>>()? })
}

/// What to do about the rows of some entities.
pub(super) struct Wanted {
    pub(super) entities: Vec<EntityKey>,
    pub(super) order: String,
    /// How long they may wait for a sweep.
    pub(super) within: Option<DurationUs>,
    /// Whether to keep the keys out until they are admitted.
    pub(super) for_good: bool,
    /// Whether to only count them.
    pub(super) plan: bool,
    /// Whether to erase them without asking.
    pub(super) yes: bool,
}

/// Shows how many rows there are, asks for confirmation, and erases them.
pub(super) async fn run(wanted: Wanted, client: &Client, output: &mut Output) -> Result<Outcome, Error> {
    let Wanted { entities, order, within, for_good, plan, yes } = wanted;
    if order.is_empty() && !plan {
        return Err(Error::Usage(
            "say who ordered it, or why, with --order; it is recorded with the erasure".to_owned(),
        ));
    }
    if let Some(within) = within
        && !plan
    {
        // The rows are not counted first, because that reads all training sets.
        let keys = number::counted(entities.len() as u64, "key");
        let afterwards = if for_good { ", and keep later ones out" } else { "" };
        if !yes && !ask(format!("Erase all rows of {keys} permanently within {within}{afterwards}?")).await? {
            return Err(Error::Usage("nothing was erased".to_owned()));
        }
        let request = ScheduleErasureRequest { entities, order, within_us: within.0, position: None };
        output.report(&schedule(client, request, for_good).await?)?;
        return Ok(Outcome::Done);
    }
    let request = EraseRowsRequest { entities, plan: true, position: None, order };
    if !yes {
        let planned = erase(client, request.clone(), for_good).await?;
        if plan {
            output.report(&planned)?;
            return Ok(Outcome::Done);
        }
        if !confirmed(&planned).await? {
            return Err(Error::Usage("nothing was erased".to_owned()));
        }
    }
    output.report(&erase(client, EraseRowsRequest { plan: false, ..request }, for_good).await?)?;
    Ok(Outcome::Done)
}

/// Asks for confirmation, and erases the keys of all waiting requests.
pub(super) async fn sweep(yes: bool, client: &Client, output: &mut Output) -> Result<Outcome, Error> {
    if !yes && !ask("Erase the rows of all waiting requests permanently now?".to_owned()).await? {
        return Err(Error::Usage("nothing was erased".to_owned()));
    }
    let mut bar = Bar::new();
    let swept = client.sweep_erasures(|progress| bar.show(&progress)).await?;
    drop(bar);
    output.report(&Swept(swept))?;
    Ok(Outcome::Done)
}

/// Asks for confirmation, and lets new rows of keys in again that were erased for good.
pub(super) async fn admit(
    entities: Vec<EntityKey>,
    order: String,
    yes: bool,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    if order.is_empty() {
        return Err(Error::Usage(
            "say who ordered it, or why, with --order; it is recorded with the admission".to_owned(),
        ));
    }
    if !yes {
        if !confirm::can_ask() {
            return Err(Error::Usage("there is no terminal to confirm the admission; use --yes".to_owned()));
        }
        let keys = number::counted(entities.len() as u64, "key");
        if !confirm::confirmed(format!("Accept new rows of {keys} again?")).await? {
            return Err(Error::Usage("nothing was admitted".to_owned()));
        }
    }
    output.report(&client.admit(AdmitRequest { entities, order, position: None }).await?)?;
    Ok(Outcome::Done)
}

async fn erase(client: &Client, request: EraseRowsRequest, for_good: bool) -> Result<Rows, Error> {
    let (started, is_planned, mut bar) = (Instant::now(), request.plan, Bar::new());
    let show = |progress| bar.show(&progress);
    let found = match for_good {
        true => client.erase_rows_for_good(request, show).await?,
        false => client.erase_rows(request, show).await?,
    };
    Ok(Rows { found, is_planned, elapsed: started.elapsed() })
}

async fn schedule(
    client: &Client,
    request: ScheduleErasureRequest,
    for_good: bool,
) -> Result<Scheduled, Error> {
    let mut bar = Bar::new();
    let show = |progress| bar.show(&progress);
    let request = match for_good {
        true => client.schedule_erasure_for_good(request, show).await?,
        false => client.schedule_erasure(request, show).await?,
    };
    Ok(Scheduled { request, for_good })
}

/// Asks for confirmation on the terminal.
///
/// # Errors
/// There is no terminal.
async fn confirmed(planned: &Rows) -> Result<bool, Error> {
    let mut page = Page::default();
    planned.text(&mut page);
    ask(format!("{}Erase them permanently?", page.as_str())).await
}

async fn ask(question: String) -> Result<bool, Error> {
    if !confirm::can_ask() {
        return Err(Error::Usage(
            "erasing cannot be undone, and there is no terminal to confirm it; use --yes".to_owned(),
        ));
    }
    confirm::confirmed(question).await
}

/// A request that was recorded.
struct Scheduled {
    request: ScheduledErasure,
    for_good: bool,
}

impl Report for Scheduled {
    fn text(&self, page: &mut Page) {
        let request = &self.request;
        let keys = number::counted(request.keys, "key");
        if request.needs_sweep {
            page.verdict(true, &format!("{keys} erased, in one sweep with any other waiting keys"), "");
            page.facts(request.models.iter().map(|model| ("perhaps to train again", model)));
        } else {
            page.verdict(true, &format!("{keys} will be erased by {}", TimestampUs(request.deadline_us)), "");
            page.note(
                "the rows are still served until the sweep; the table system.erasures shows the request",
            );
            page.note("after the sweep, --plan names the models to train again and the copies that are left");
        }
        if self.for_good {
            page.note("from the sweep on, all rows of these keys are kept out, until `erase --admit`");
        }
        for problem in &request.left {
            page.verdict(false, problem, "");
        }
    }

    fn json(&self) -> Value {
        let request = &self.request;
        let mut document = json!({
            "erased": request.needs_sweep,
            "keys": request.keys,
            "for_good": self.for_good,
            "deadline": TimestampUs(request.deadline_us).to_string(),
            "record": request.record,
            "models": request.needs_sweep.then_some(&request.models),
            "left": request.left,
            "incomplete": (!request.incomplete.is_empty()).then_some(&request.incomplete),
        });
        checkpoint::put(&mut document, request.checkpoint.as_ref());
        document
    }
}

/// What a sweep of all waiting requests has left.
struct Swept(RowErasure);

impl Report for Swept {
    fn text(&self, page: &mut Page) {
        page.verdict(true, "the waiting requests were swept", "");
        page.note("--plan with a swept key names the models to train again and the copies that are left");
        for problem in &self.0.left {
            page.verdict(false, problem, "");
        }
    }

    fn json(&self) -> Value {
        let mut document = json!({"erased": true, "left": self.0.left});
        checkpoint::put(&mut document, self.0.checkpoint.as_ref());
        document
    }
}

impl Report for Admission {
    fn text(&self, page: &mut Page) {
        let keys = number::counted(self.keys, "key");
        page.verdict(true, &format!("{keys} admitted"), &checkpoint::place(self.checkpoint.as_ref()));
        page.note("new rows are accepted; those from before now stay out");
    }

    fn json(&self) -> Value {
        let mut document = json!({"admitted": self.keys, "record": self.record});
        checkpoint::put(&mut document, self.checkpoint.as_ref());
        document
    }
}

/// The rows that were or would be erased, and how long the caller waited for it.
struct Rows {
    found: RowErasure,
    is_planned: bool,
    elapsed: Duration,
}

impl Report for Rows {
    fn text(&self, page: &mut Page) {
        let RowErasure { views, datasets, models, queries, left, kept_out, .. } = &self.found;
        let rows = number::counted(sum(views), "row");
        match self.is_planned {
            true => page.title(&format!("{rows} would be erased"), ""),
            false => page.verdict(true, &format!("{rows} erased"), &number::elapsed(self.elapsed)),
        }
        let mut table = Table::new([("ROWS", Side::Right), ("IN", Side::Left)]);
        let views = views.iter().map(|count| ("view", count));
        let datasets = datasets.iter().map(|count| ("training set", count));
        for (what, Count { name, rows }) in views.chain(datasets) {
            let note = if *rows == 0 && what != "view" { ": only values in the rows of others" } else { "" };
            table.row([number::count(*rows), format!("{what} {name}{note}")]);
        }
        page.table(&table);
        let erased = if self.is_planned { "query to erase" } else { "query erased" };
        let models = models.iter().map(|model| ("perhaps to train again", model));
        page.facts(queries.iter().map(|record| (erased, record)).chain(models));
        if *kept_out > 0 {
            let (keys, verb) =
                (number::counted(*kept_out, "key"), if self.is_planned { "would be" } else { "are" });
            page.note(&format!("all later rows of {keys} {verb} kept out, until `erase --admit`"));
        }
        for problem in left {
            page.verdict(false, problem, "");
        }
    }

    fn json(&self) -> Value {
        let RowErasure {
            views,
            datasets,
            models,
            queries,
            left,
            incomplete,
            checkpoint,
            kept_out,
            actions: _,
        } = &self.found;
        let counts = |counts: &[Count]| -> Vec<Value> {
            counts.iter().map(|count| json!({"name": count.name, "rows": count.rows})).collect()
        };
        let mut document = json!({
            "erased": !self.is_planned,
            "rows": sum(views),
            "views": counts(views),
            "datasets": counts(datasets),
            "models": models,
            "queries": queries,
            "kept_out": kept_out,
            "left": left,
            "incomplete": (!incomplete.is_empty()).then_some(incomplete),
        });
        checkpoint::put(&mut document, checkpoint.as_ref());
        document
    }
}

fn sum(counts: &[Count]) -> u64 {
    counts.iter().map(|count| count.rows).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entity_has_one_or_several_keys() {
        let sent = |entity: &str, values: &[&str]| {
            let values = values.iter().map(|value| (*value).to_owned()).collect();
            Ok(EntityKey { entity: entity.to_owned(), values })
        };
        assert_eq!(entity("customer=17"), sent("customer", &["17"]));
        assert_eq!(entity("shop/route=JFK:a%3Ab="), sent("shop/route", &["JFK", "a:b="]));
        assert!(entity("customer").is_err() && entity("customer=%zz").is_err());
    }
}
