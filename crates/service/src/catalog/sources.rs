//! The setting `source` of views: what the server must have for it, and how it is described.

use lineate_proto::v1::{Plan, view};
use lineate_state::catalog::{
    authored::{self, Definitions},
    sources::{Known, MessageFormat, Origin, Source, conditions_json},
};

use crate::{App, Error, Result};

/// What an embedded store says about each source.
pub(crate) const NEEDS_SERVER: &str =
    "only a server follows sources; run `lineate serve` with their `connections` in its settings";

const NOT_CHECKED: &str = "its connection is not checked, because that needs the role `write`";

/// Gives the sources without `every` the default of their connection.
pub(super) fn fill_periods(app: &App, file: &mut Definitions) {
    for source in file.views.iter_mut().filter_map(|view| view.source.as_mut()) {
        if source.every.is_none() && source.table.is_some() && !app.is_embedded() {
            source.every = app.sources().default_period(&file.project, &source.connection).map(str::to_owned);
        }
    }
}

/// Checks that this server can read the sources of a file. An embedded store has no connections, and reads none.
pub(super) fn check(app: &App, file: &Definitions) -> Result<()> {
    for view in file.views.iter().filter(|_| !app.is_embedded()) {
        // The plan says what is wrong with the definition itself.
        let Some(Ok(source)) = view.source.as_ref().map(|source| source.resolve(&view.name)) else {
            continue;
        };
        let checked = app.sources().check(&file.project, &source);
        checked.map_err(|why| Error::Invalid(format!("view `{}`: source: {why}", view.name)))?;
    }
    Ok(())
}

/// Says in a plan if its sources are not followed, or were not checked.
pub(super) fn warn(app: &App, file: &Definitions, is_checked: bool, plan: &mut Plan) {
    let warning = match (app.is_embedded(), is_checked) {
        (true, _) => NEEDS_SERVER,
        (false, false) => NOT_CHECKED,
        (false, true) => return,
    };
    for view in file.views.iter().filter(|view| view.source.is_some()) {
        let changes = plan.changes.iter_mut().filter(|change| change.what == "source");
        for change in changes.filter(|change| change.name.split(' ').next() == Some(view.name.as_str())) {
            change.consequences.push(warning.to_owned());
        }
    }
}

/// A source with the settings of its kind.
pub(super) fn message(source: &Source) -> view::Source {
    let authored::Source { files, topic, format, table, cursor, delta, every, .. } =
        authored::Source::from(source);
    let format = format.map(|format| match format {
        MessageFormat::Json => "json",
        MessageFormat::Avro => "avro",
        MessageFormat::Protobuf => "protobuf",
    });
    let known = match source.known {
        Known::Arrival => "arrival",
        Known::Source => "source",
    };
    let settle_us = match &source.origin {
        Origin::Table { cursor: Some(_), settle, .. } => Some(settle.0),
        _ => None,
    };
    view::Source {
        connection: source.connection.to_string(),
        files,
        topic,
        format: format.map(str::to_owned),
        table,
        cursor,
        delta,
        known: known.to_owned(),
        since_us: source.since.map(|since| since.0),
        every_us: every.map(|_| source.every.0),
        settle_us,
        changes: source.changes.map(|changes| changes.as_str().to_owned()),
        compare_us: source.compare.map(|period| period.0),
        where_json: source.filter.as_deref().map(conditions_json),
        deleted_json: source.deleted.as_deref().map(conditions_json),
        max_drift: source.max_drift.map(|share| f64::from(share) / 1e6),
    }
}
