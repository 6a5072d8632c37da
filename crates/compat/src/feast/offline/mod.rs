//! Clients of Feast with `offline_store: {type: remote}`. A command is JSON, and rows follow it: an entity data frame, rows to write, or a
//! placeholder. Reads are sent with `DoExchange`, everything else with `DoPut` (`docs/design/apis.md#feast`).
//!
//! Deliberately absent: files and databases that a command names. The server only has the rows of its views and training sets.

mod historical;
mod pull;
mod source;

use lineate_node::api::Reading;
use lineate_service::{
    App, Error, Result,
    streams::{Incoming, RowStream},
    trace,
    writes::push,
};
use lineate_types::{ErrorKind, TimestampUs, VersionedName, ViewDefinition};
use serde::Deserialize;

use super::name;

const HISTORICAL_FEATURES: &str = "get_historical_features";
const PERSIST: &str = "persist";

/// What a client of Feast asks for. Each command has only some of the fields.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Command {
    api: String,
    project: String,
    feature_refs: Vec<String>,
    feature_view_names: Vec<String>,
    name_aliases: Vec<Option<String>>,
    full_feature_names: bool,
    entity_df_sql: Option<String>,
    start_date: Option<String>,
    end_date: Option<String>,
    data_source_name: String,
    /// A whole source, as JSON.
    data_source_proto: String,
    join_key_columns: Vec<String>,
    feature_name_columns: Vec<String>,
    timestamp_field: String,
    created_timestamp_column: Option<String>,
    feature_service_name: String,
    /// The command whose result `persist` keeps.
    retrieve_func: String,
    allow_overwrite: bool,
}

/// The event times that a command asks for. Both ends are inclusive.
#[derive(Debug, Clone, Copy)]
struct EventTimes {
    start: Option<TimestampUs>,
    end: Option<TimestampUs>,
}

impl Command {
    /// The command in the `cmd` of a descriptor; none if it is something else.
    ///
    /// # Errors
    /// It is JSON, and no command of Feast.
    pub fn of(cmd: &[u8]) -> Result<Option<Self>> {
        if !cmd.starts_with(b"{") {
            return Ok(None);
        }
        lineate_service::json_size::check(cmd)?;
        let command: Self = serde_json::from_slice(cmd)
            .map_err(|cause| Error::Invalid(format!("this is not a command of Feast: {cause}")))?;
        Ok(Some(command))
    }

    /// Answers a `DoExchange`.
    ///
    /// # Errors
    /// The command is unknown, or names something that does not exist or that the caller may not use.
    pub async fn answer(self, app: &App, mut incoming: Incoming) -> Result<RowStream> {
        // Exchanges obtain their own read point.
        app.include_acknowledged().await?;
        if self.api == HISTORICAL_FEATURES {
            return historical::make(app, &self, incoming).await?.rows(app).await;
        }
        incoming.skip_rest().await?;
        match self.api.as_str() {
            "pull_all_from_table_or_query" => pull::rows(app, &self, pull::Versions::All).await,
            "pull_latest_from_table_or_query" => pull::rows(app, &self, pull::Versions::Latest).await,
            "get_table_column_names_and_types_from_data_source" => {
                source::describe(&self.views_of_source(app).await?)
            }
            _ => Err(self.unknown("DoExchange")),
        }
    }

    /// Answers a `DoPut`.
    ///
    /// # Errors
    /// Those of [`Self::answer`], or a row does not fit its view.
    pub async fn put(self, app: &App, mut incoming: Incoming) -> Result<()> {
        if self.api == PERSIST && self.retrieve_func == HISTORICAL_FEATURES {
            historical::make(app, &self, incoming).await?;
            return Ok(());
        }
        let done = match (self.api.as_str(), self.feature_view_names.as_slice()) {
            ("offline_write_batch", [view]) => write(app, view, &mut incoming).await,
            ("write_logged_features", _) => {
                // The user defines this view, because the command has neither a destination nor a retention.
                let view = format!("{}_log", self.feature_service_name);
                write(app, &view, &mut incoming).await
            }
            ("validate_data_source", _) => self.views_of_source(app).await.map(drop),
            (PERSIST, _) => Err(Error::Invalid(format!(
                "`persist` keeps historical features as a training set, and not the result of `{}`, whose \
                 rows are in a view already; for a file, write the result of `to_arrow()`",
                self.retrieve_func
            ))),
            _ => Err(self.unknown("DoPut")),
        };
        // Clients only read a refusal after they have sent everything.
        let skipped = incoming.skip_rest().await;
        done.and(skipped)
    }

    /// The views of the source that the command contains.
    async fn views_of_source(&self, app: &App) -> Result<Vec<ViewDefinition>> {
        #[derive(Deserialize)]
        struct Source {
            name: String,
        }
        let sent: Source = serde_json::from_str(&self.data_source_proto)
            .map_err(|cause| Error::Invalid(format!("this is not a data source of Feast: {cause}")))?;
        source::views(app, &sent.name).await
    }

    fn event_times(&self) -> Result<EventTimes> {
        let start = self.start_date.as_deref().map(time).transpose()?;
        let end = self.end_date.as_deref().map(time).transpose()?;
        Ok(EventTimes { start, end })
    }

    fn unknown(&self, method: &str) -> Error {
        Error::Invalid(format!(
            "`{}` of Feast is not answered with {method}; upgrade Feast if it is old, or use \
             `offline_store: {{type: lineate.feast.OfflineStore}}`",
            self.api
        ))
    }
}

impl EventTimes {
    /// The condition in SQL for a column with times.
    fn condition(self, column: &str) -> String {
        let limits = [(">=", self.start), ("<=", self.end)].into_iter().filter_map(|(comparison, time)| {
            Some(format!("{} {comparison} to_timestamp_micros({})", quoted(column), time?.0))
        });
        let limits: Vec<String> = limits.collect();
        if limits.is_empty() { "true".to_owned() } else { limits.join(" AND ") }
    }
}

/// Pushes rows to a view. Columns that it lacks are left out.
async fn write(app: &App, view: &str, incoming: &mut Incoming) -> Result<()> {
    let writer = app.for_writing()?;
    let view = VersionedName { name: name(view), version: None };
    trace::about("view", view.name.as_str());
    // Among all projects that the caller may read, so that a missing role never sends rows to another project.
    let project = source::project_of_view(app, &view.name)?;
    let pusher = push::open_view(&writer, Some(project), &view, &Reading::default())?;
    push::write_all(app, &pusher, incoming).await.map(drop)
}

/// Reads a time. One without a zone is UTC, as in Feast.
fn time(text: &str) -> Result<TimestampUs> {
    text.parse::<TimestampUs>().or_else(|cause| {
        format!("{text}Z").parse::<TimestampUs>().map_err(|_| Error::Invalid(cause.to_string()))
    })
}

/// Any text as an identifier in SQL.
fn quoted(identifier: &str) -> String {
    format!("\"{}\"", identifier.replace('"', "\"\""))
}

fn refusal(kind: ErrorKind, why: String) -> Error {
    lineate_node::Error::Query { kind, why }.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_has_both_ends_and_is_in_utc_without_a_zone() {
        let condition = |start: Option<&str>, end: Option<&str>| {
            let (start_date, end_date) = (start.map(str::to_owned), end.map(str::to_owned));
            let period = Command { start_date, end_date, ..Command::default() }.event_times();
            period.ok().map(|period| period.condition("a\"b"))
        };
        let both = r#""a""b" >= to_timestamp_micros(1000000) AND "a""b" <= to_timestamp_micros(2000000)"#;
        let found = condition(Some("1970-01-01T00:00:01"), Some("1970-01-01T02:00:02+02:00"));
        assert_eq!(found.as_deref(), Some(both));
        assert_eq!(condition(None, None).as_deref(), Some("true"));
        assert_eq!(condition(Some("yesterday"), None), None);
    }
}
