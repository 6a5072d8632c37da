//! Lookups: each sees everything acknowledged before it began, and time never goes back.

use lineate_client::Client;

use super::{Context, entities};
use crate::{
    Error, Result,
    history::{ENTITIES, Label, Served, Shared, View},
    random::Random,
    request::ask,
    table::{self, SERVICE},
};

pub(super) async fn run(context: Context, mut random: Random) -> Result<()> {
    let worked = async {
        while context.goes_on() {
            let count = random.between(1, 20);
            let keys: Vec<i64> = (0..count).map(|_| random.below(ENTITIES) as i64).collect();
            look_up(&context.history, &context.client, &keys).await?;
            if random.percent(20) {
                tokio::time::sleep(random.pause_ms(0, 10)).await;
            }
        }
        Ok(())
    };
    let worked = worked.await;
    context.forgive(worked)
}

/// Looks entities up, and checks the answer against the history. The next check compares it with a training set.
///
/// # Errors
/// A guarantee is violated, or the server is gone.
pub async fn look_up(history: &Shared, client: &Client, keys: &[i64]) -> Result<()> {
    let views = [View::Pushed, View::Loaded];
    let newest = |key: &i64| Label { key: *key, at_us: i64::MAX };
    let (as_of, floors) = {
        let history = history.lock();
        let floors =
            views.map(|view| keys.iter().map(|key| history.floor(view, newest(key))).collect::<Vec<_>>());
        (history.answered(), floors)
    };
    let answer = ask("looking up", client.get_features(SERVICE, entities(keys), None)).await?;
    let mut history = history.lock();
    if answer.as_of.0 < as_of {
        return Err(Error::violation(format!(
            "as_of {} came after as_of {as_of}: time went back",
            answer.as_of.0
        )));
    }
    history.answer(answer.as_of.0);
    history.lookups += 1;
    for (view, floors) in views.into_iter().zip(floors) {
        let values = table::values(&answer.features, view)?;
        for ((key, value), floor) in keys.iter().zip(values).zip(floors) {
            history
                .can_be(view, newest(key), floor, value)
                .map_err(|why| Error::violation(format!("lookup: {why}")))?;
            history.serve(Served { label: Label { key: *key, at_us: answer.as_of.0 }, view, value });
        }
    }
    Ok(())
}
