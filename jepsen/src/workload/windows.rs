//! Windows over the rows, by their own key and by a second one. They are defined while clients work, so faults also hit the copying of
//! earlier events.

use arrow::{array::AsArray, datatypes::Int64Type};
use lineate_client::{
    Client,
    v1::{DefinitionFile, EntityColumn, entity_column},
};
use lineate_types::{PastTime, TimestampUs};

use super::{Context, entities};
use crate::{
    Error, Result,
    history::{
        ENTITIES, SHELVES, Shared,
        windows::{By, GROUPS, ServedTotal, Stage, Total, commits},
    },
    random::Random,
    request::ask,
    table,
};

const SERVICE: &str = "windows";
const WINDOW: &str = "36500d";

pub(super) async fn run(context: Context, mut random: Random) -> Result<()> {
    let worked = work(&context, &mut random).await;
    context.forgive(worked)
}

async fn work(context: &Context, random: &mut Random) -> Result<()> {
    while context.goes_on() && context.history.lock().present_rows() == 0 {
        tokio::time::sleep(random.pause_ms(1, 100)).await;
    }
    let has_windows = define(&context.client, &context.history).await?;
    while has_windows && context.goes_on() {
        let things: Vec<i64> = (0..random.between(1, 5)).map(|_| random.below(ENTITIES) as i64).collect();
        look_up(&context.client, &context.history, &things, None).await?;
        tokio::time::sleep(random.pause_ms(0, 10)).await;
    }
    Ok(())
}

/// What a store is known to have.
pub(crate) fn definitions(stage: Stage) -> Vec<DefinitionFile> {
    let windows = match stage {
        Stage::Absent => return table::definitions(),
        Stage::Events => None,
        Stage::Defined => Some(DefinitionFile { name: "windows.yaml".into(), yaml: yaml() }),
    };
    table::definitions_of_events().into_iter().chain(windows).collect()
}

fn yaml() -> String {
    let views = GROUPS.map(|group| {
        let (name, entity, events) = (group.name(), group.entity(), group.view.name());
        format!(
            "{{name: {name}, entity: {entity}, events: {events}, aggregates: [\
             {{name: count, count: \"*\", over: [{WINDOW}]}}, {{name: sum, sum: value, over: [{WINDOW}]}}]}}"
        )
    });
    format!(
        "project: chaos\nentities: [{{name: shelf, keys: [{{name: shelf_id, type: int64}}]}}]\nviews: [{}]\n\
         services: [{{name: {SERVICE}, features: [{}]}}]\n",
        views.join(", "),
        GROUPS.map(|group| format!("\"{}.*\"", group.name())).join(", ")
    )
}

/// Defines the views of the workload in a new store. Their rows are events.
///
/// # Errors
/// The server refuses or is gone.
pub(crate) async fn define_views(client: &Client, history: &Shared) -> Result<()> {
    ask("defining", client.apply(definitions(Stage::Events))).await?;
    history.lock().windows.stage = Stage::Events;
    Ok(())
}

/// Defines the windows, or what an interrupted request has left of that. Returns whether the store has them.
///
/// # Errors
/// The server refuses or is gone.
pub(crate) async fn define(client: &Client, history: &Shared) -> Result<bool> {
    let stage = history.lock().windows.stage;
    if stage == Stage::Events {
        let applying = client.apply_with_progress(
            definitions(Stage::Defined),
            None,
            lineate_client::ApplyOptions::default(),
            |_| (),
        );
        ask("defining windows", applying).await?;
        history.lock().windows.stage = Stage::Defined;
    }
    Ok(stage != Stage::Absent)
}

/// Looks up the windows of some things and of as many shelves, now or at an earlier `as_of`. Returns the `as_of` of the answer, which
/// the next check compares with the rows.
///
/// # Errors
/// The answer is older than an acknowledged write or lacks a value, or the server is gone.
pub(crate) async fn look_up(
    client: &Client,
    history: &Shared,
    things: &[i64],
    at: Option<TimestampUs>,
) -> Result<TimestampUs> {
    let acknowledged = commits(&history.lock()).map(|(time, ..)| time).max();
    let shelves: Vec<i64> = things.iter().map(|thing| thing % SHELVES).collect();
    let values = Some(entity_column::Values::Integers(entity_column::Integers { values: shelves.clone() }));
    let mut keys = entities(things);
    keys.columns.push(EntityColumn { name: "shelf_id".into(), values });
    let answer =
        ask("looking up windows", client.get_features(SERVICE, keys, at.map(PastTime::from))).await?;
    let as_of = answer.as_of.0;
    if let Some(time) = acknowledged.filter(|time| at.is_none() && *time > as_of) {
        return Err(Error::violation(format!(
            "windows are as of {as_of} after a write at {time} was acknowledged"
        )));
    }
    let windows = &mut history.lock().windows;
    for group in GROUPS {
        let column = |aggregate: &str| {
            let name = format!("{}__{aggregate}_{WINDOW}", group.name());
            let column = answer.features.column_by_name(&name);
            let values = column.and_then(|column| column.as_primitive_opt::<Int64Type>()?.iter().collect());
            let values = values.filter(|values: &Vec<i64>| values.len() == things.len());
            values.ok_or_else(|| Error::violation(format!("an answer lacks values of `{name}`")))
        };
        let keys = if group.by == By::Thing { things } else { &shelves };
        for ((key, count), sum) in keys.iter().zip(column("count")?).zip(column("sum")?) {
            windows.serve(ServedTotal { as_of, group, key: *key, total: Total { count, sum } });
        }
    }
    Ok(answer.as_of)
}
