//! Lookups at `as_of` equal the training set in mode `served` at that time, and time does not go back.
//!
//! This is checked for the last lookups before the crash, which ran beside pushes, loads, seals and compactions, and for a lookup of all
//! entities after it.

use lineate_client::Client;

use crate::{
    Error, Result,
    history::{History, Label, Served, Shared, View},
    request::ask,
    table::{self, SERVICE},
    workload::{entities, everyone, pull, train},
};

pub(super) async fn equals_served(client: &Client, history: &Shared) -> Result<()> {
    let mut served = history.lock().take_served();
    let asked = client.get_features(SERVICE, entities(&everyone()), None);
    let answer = ask("looking everyone up", asked).await?;
    {
        let mut history = history.lock();
        let before = history.answered();
        if answer.as_of.0 < before {
            return Err(Error::violation(format!("as_of {} came after as_of {before}", answer.as_of.0)));
        }
        history.answer(answer.as_of.0);
    }
    for view in [View::Pushed, View::Loaded] {
        let values =
            History::everyone_at(answer.as_of).into_iter().zip(table::values(&answer.features, view)?);
        served.extend(values.map(|(label, value)| Served { label, view, value }));
    }
    let labels: Vec<Label> = served.iter().map(|served| served.label).collect();
    let dataset = train(client, history, "served", "served", &labels, None).await?;
    let (found, [pushed, loaded]) = pull(client, &dataset).await?;
    if found != labels {
        return Err(Error::violation("a training set in mode `served` has other labels than were sent"));
    }
    for (Served { label, view, value }, (pushed, loaded)) in
        served.into_iter().zip(pushed.into_iter().zip(loaded))
    {
        let trained = match view {
            View::Pushed => pushed,
            View::Loaded => loaded,
        };
        if value != trained {
            return Err(Error::violation(format!(
                "{} of entity {} at {} is {value:?} online and {trained:?} in training",
                view.name(),
                label.key,
                label.at_us
            )));
        }
    }
    Ok(())
}
