//! `lineate ingest --plan`.

use std::cmp::Reverse;

use lineate_client::{
    Client, UploadSource,
    v1::{IngestPlan, IngestRequest, ingest_plan::View},
};
use serde_json::{Value, json};

use super::upload;
use crate::{
    command::Outcome,
    error::Error,
    output::{
        Output, Page, Report, failure, live_models, notices, number,
        progress::Bar,
        table::{Side, Table},
    },
};

/// How many features are listed for each view.
const LISTED: usize = 20;

pub(super) async fn run(
    client: &Client,
    request: IngestRequest,
    files: Vec<UploadSource>,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let mut bar = Bar::new();
    let (client, uploaded) = upload(client, files, &mut bar).await?;
    let plan = client.plan_ingest(request, uploaded, |progress| bar.show(&progress)).await?;
    drop(bar);
    output.report(&plan)?;
    plan.warnings.iter().for_each(|warning| failure::warn(warning, output.format()));
    Ok(Outcome::Done)
}

impl Report for IngestPlan {
    fn text(&self, page: &mut Page) {
        if let Some(withdrawal) = &self.withdrawal {
            withdrawal.text(page);
            page.gap();
        }
        for (position, view) in self.views.iter().enumerate() {
            if position > 0 {
                page.gap();
            }
            describe(page, view);
        }
        live_models::text(page, &self.live_models);
        notices::text(page, &self.notices);
    }

    fn json(&self) -> Value {
        let view = |view: &View| {
            json!({
                "view": view.view,
                "rows": view.rows,
                "skipped_files": view.skipped_files,
                "entities": view.entities,
                "changed_entities": view.changed_entities,
                "new_entities": view.new_entities,
                "removed_entities": view.removed_entities,
                "changed_values": view.changed_values,
                "drift": view.drift.as_ref().map(|drift| json!({
                    "keys": drift.keys,
                    "deleted_keys": drift.deleted_keys,
                    "distance": drift.distance,
                    "missing": drift.missing,
                })),
            })
        };
        json!({
            "plan": true,
            "views": self.views.iter().map(view).collect::<Vec<_>>(),
            "notices": notices::documents(&self.notices),
            "live_models": live_models::documents(&self.live_models),
            "warnings": self.warnings,
            "withdrawal": self.withdrawal.as_ref().map(Report::json),
        })
    }
}

fn describe(page: &mut Page, view: &View) {
    let rows = number::counted(view.rows, "row");
    page.title(&format!("{rows} would be loaded into {}", view.view), "nothing was loaded");
    let changed = number::counted(view.changed_values.values().sum(), "current value");
    let entities = format!(
        "{} of {} in the files; {} without a current row so far",
        number::count(view.changed_entities),
        number::count(view.entities),
        number::count(view.new_entities)
    );
    let removed = match view.removed_entities {
        0 => String::new(),
        removed => format!("the current rows of {} more, which are not in the files", number::count(removed)),
    };
    let drift = view.drift.as_ref().filter(|drift| drift.keys > 0);
    let deleted = drift.filter(|drift| drift.deleted_keys > 0).map(|drift| {
        format!("{} of {}", number::count(drift.deleted_keys), number::counted(drift.keys, "key"))
    });
    page.facts([
        ("would change", changed),
        ("entities", entities),
        ("would remove", removed),
        ("would delete", deleted.filter(|_| view.removed_entities == 0).unwrap_or_default()),
    ]);
    if view.skipped_files > 0 {
        let files = number::counted(view.skipped_files, "file");
        page.note(&format!(
            "{files} would be skipped as already in the view; unless it has `identity: row`, --again loads such files anyway"
        ));
    }
    if view.changed_values.is_empty() {
        return;
    }
    let mut features: Vec<(&String, &u64)> = view.changed_values.iter().collect();
    features.sort_by_key(|(_, count)| Reverse(**count));
    let listed =
        features.iter().take(LISTED).map(|(feature, count)| ((*feature).clone(), number::count(**count)));
    let (name_column, count_column) = (("FEATURE", Side::Left), ("CHANGED", Side::Right));
    page.gap();
    if let Some(drift) = drift {
        let mut table =
            Table::new([name_column, count_column, ("DISTANCE", Side::Right), ("MISSING", Side::Right)]);
        for (feature, count) in listed {
            let [distance, missing] = [&drift.distance, &drift.missing]
                .map(|values| values.get(&feature).map(|value| format!("{value:.2}")).unwrap_or_default());
            table.row([feature, count, distance, missing]);
        }
        page.table(&table);
    } else {
        let mut table = Table::new([name_column, count_column]);
        listed.for_each(|(feature, count)| table.row([feature, count]));
        page.table(&table);
    }
    if features.len() > LISTED {
        page.note(&format!("and {} more; --format json has all", features.len() - LISTED));
    }
}
