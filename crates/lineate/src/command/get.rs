//! `lineate get`.

use std::time::Duration;

use clap::{ArgGroup, Args, ValueEnum};
use console::{StyledObject, style};
use lineate_client::{
    Answer, Client,
    v1::{EntityColumns, FeatureStatus, definition::Definition},
};
use lineate_intake::values;
use lineate_types::{DurationUs, ErrorKind, HasKind, MatchMode, PastTime, TimestampUs};
use serde_json::{Map, Value, json};

use super::{
    Outcome,
    get_batch::{self, TableArguments, Wanted},
    reading::FileArguments,
    served_model,
    served_model::ServedModel,
};
use crate::{
    cli,
    entity::{self, Entity},
    error::Error,
    output::{
        Output, Page, Report, notices, plain,
        table::{Side, Table},
    },
};

const EXAMPLES: &str = "\
Examples:
  lineate get delay_model --entity origin=JFK,dest=LAX --entity origin=LGA,dest=SFO
  lineate get model:late@production --entity origin=JFK --at 2013-06-01T12:00:00Z
  lineate get model:late@production --all --output batch.parquet
  lineate get sales_model --entity 'Store ID=7'          a key by its name in the data (`from`)
  lineate get delay_model --entity 'name=a%2Cb'          write : , = % in values as %3A %2C %3D %25

Statuses: present; null (stored as null); absent (no row, or deleted); expired (the latest row is older than the \
view's ttl). The answer is valid as of the time shown; later writes cannot change it.

With --at, you get what the service answered at that time, without rows that were written later. If it did not exist \
yet, you get what a training set made now has for that time. --mode chooses: `served` is the first; `known` and \
`event` are modes of `lineate dataset create`.

A model stands for the service that it was trained with, and an alias for the version that had it at that time. \
A table, for batch scoring, has the columns of the entities, then the features in the order of training, all at one time. \
Without --output, it is printed as NDJSON.";

/// Looks up the features of a service for one or more entities
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(group = ArgGroup::new("whose"))]
#[command(mut_arg("output", |file| file.requires("whose")), mut_arg("escape_formulas", |flag| flag.requires("whose")))]
#[command(mut_group("file_options", |group| group.conflicts_with_all(["entities", "all"])))]
pub(crate) struct Arguments {
    /// The service: [project/]name[@vN], or model:[PROJECT/]NAME[@ALIAS]
    #[arg(value_name = "SERVICE")]
    service: String,
    /// The keys of an entity, if the service has any; can be repeated
    #[arg(long = "entity", value_name = "KEY=VALUE,...", group = "whose")]
    #[arg(conflicts_with_all = ["output", "escape_formulas"])]
    entities: Vec<Entity>,
    #[command(flatten)]
    table: TableArguments,
    /// Look up this time, such as 2013-06-01T12:00:00Z [default: now]
    #[arg(long, value_name = "TIME", value_parser = cli::time)]
    at: Option<TimestampUs>,
    /// Which rows count at that time [default: served, if the service existed then]
    #[arg(long, requires = "at")]
    mode: Option<Mode>,
    /// Accept an answer that lacks writes of this long [default: 0s]
    #[arg(long, value_name = "DURATION")]
    stale: Option<DurationUs>,
    #[command(flatten)]
    options: FileArguments,
}

/// Which rows count at a past time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Mode {
    Served,
    Known,
    Event,
}

impl From<Mode> for MatchMode {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Served => Self::Served,
            Mode::Known => Self::Known,
            Mode::Event => Self::Event,
        }
    }
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let columns = entity::columns(&arguments.entities)?;
    let stale = arguments.stale.map_or(Duration::ZERO, |stale| Duration::from_micros(stale.0.unsigned_abs()));
    let reader = client.clone().reading_within(stale);
    let Arguments { service, mut entities, table, at, mode, options, .. } = arguments;
    let at = at.map(|time| PastTime { time, mode: mode.map(MatchMode::from) });
    if table.is_wanted() {
        get_batch::run(table, options, Wanted { service, at }, &reader, output).await?;
        return Ok(Outcome::Done);
    }
    let (model, answer) = match look_up(&reader, &service, &columns, at).await {
        Ok(answer) => (answer.model().map(served_model::node), answer),
        Err(refusal) => {
            let ServedModel { model, service } = served_model::after(refusal, &reader, &service, at).await?;
            (Some(model), look_up(&reader, &service, &columns, at).await?)
        }
    };
    if entities.is_empty() {
        entities.push(Entity(Vec::new()));
    }
    output.report(&Features { model, entities, at, answer })?;
    Ok(Outcome::Done)
}

async fn look_up(
    client: &Client,
    service: &str,
    columns: &EntityColumns,
    at: Option<PastTime>,
) -> Result<Answer, Error> {
    if columns.columns.is_empty() && !served_model::is_model(service) {
        check_without_keys(client, service).await?;
    }
    Ok(client.get_features(service, columns.clone(), at).await?)
}

/// Checks that a service needs no entity.
async fn check_without_keys(client: &Client, service: &str) -> Result<(), Error> {
    let definition = match client.describe(&format!("service:{service}")).await {
        // The role `serve` sees no definitions. The lookup says what is missing.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => None,
        described => described?.definition,
    };
    let Some(Definition::Service(described)) = definition else { return Ok(()) };
    let needed = described.keys.iter().chain(&described.request);
    match needed.map(|column| format!("{}=VALUE", column.name)).collect::<Vec<_>>().join(",").as_str() {
        "" => Ok(()),
        keys => Err(Error::Usage(format!(
            "name an entity with `--entity {keys}`, or use --entities FILE or --all"
        ))),
    }
}

/// An answer with the entities that were asked for.
pub(crate) struct Features {
    /// The model that was asked for, if it was one.
    pub(crate) model: Option<String>,
    pub(crate) entities: Vec<Entity>,
    pub(crate) at: Option<PastTime>,
    pub(crate) answer: Answer,
}

impl Features {
    /// Whether every value that was asked for is expired.
    fn is_expired(&self) -> bool {
        let columns = self.answer.features.num_columns();
        let mut values =
            (0..self.entities.len()).flat_map(|row| (0..columns).map(move |position| (row, position)));
        values.all(|(row, position)| self.answer.status(row, position) == FeatureStatus::Expired)
    }
}

impl Report for Features {
    fn text(&self, page: &mut Page) {
        let answer = &self.answer;
        let beside = match self.at {
            Some(at) => format!("at {} · as of {}", at.time, answer.as_of),
            None => format!("as of {}", answer.as_of),
        };
        page.title(&answer.service, &beside);
        let mode = self.at.map(|at| ("mode", meaning(&answer.mode, at.mode.is_some()).to_owned()));
        page.facts(self.model.iter().map(|model| ("model", model.clone())).chain(mode));
        let schema = answer.features.schema();
        for (row, Entity(keys)) in self.entities.iter().enumerate() {
            let keys: Vec<String> = keys.iter().map(|(name, value)| format!("{name}={value}")).collect();
            page.gap();
            if !keys.is_empty() {
                page.styled(&style(plain(&keys.join("  "))).cyan().bold().to_string());
            }
            let mut table = Table::new([
                ("FEATURE", Side::Left),
                ("VALUE", Side::Right),
                ("STATUS", Side::Left),
                ("EVENT TIME", Side::Left),
            ]);
            for (position, (field, column)) in
                schema.fields().iter().zip(answer.features.columns()).enumerate()
            {
                let status = answer.status(row, position);
                let value = match status {
                    FeatureStatus::Present => plain(&values::text(field, column, row)),
                    _ => style("–").dim().to_string(),
                };
                let time = answer.event_time(row, position).map(|time| time.to_string());
                table.styled_row([
                    plain(field.name()),
                    value,
                    styled(status).to_string(),
                    time.unwrap_or_default(),
                ]);
            }
            page.table(&table);
        }
        if self.at.is_none() && self.is_expired() {
            page.note("the newest rows are older than the time to live; `--at TIME` looks up a past time");
        }
        notices::text(page, &answer.notices);
    }

    fn json(&self) -> Value {
        let answer = &self.answer;
        let schema = answer.features.schema();
        let entities: Vec<Value> = self
            .entities
            .iter()
            .enumerate()
            .map(|(row, Entity(keys))| {
                let keys: Map<String, Value> =
                    keys.iter().map(|(name, value)| (name.clone(), value.clone().into())).collect();
                let features: Map<String, Value> = schema
                    .fields()
                    .iter()
                    .zip(answer.features.columns())
                    .enumerate()
                    .map(|(position, (field, column))| {
                        let time = answer.event_time(row, position).map(|time| time.to_string());
                        let feature = json!({
                            "value": values::json(field, column, row),
                            "status": word(answer.status(row, position)),
                            "event_time": time,
                        });
                        (field.name().clone(), feature)
                    })
                    .collect();
                json!({"keys": keys, "features": features})
            })
            .collect();
        json!({
            "service": answer.service,
            "model": self.model,
            "as_of": answer.as_of.to_string(),
            "at": self.at.map(|at| at.time.to_string()),
            "mode": self.at.map(|_| &answer.mode),
            "entities": entities,
            "notices": notices::documents(&answer.notices),
        })
    }
}

/// What the mode of an answer means. The server chose it, unless it was requested.
fn meaning(mode: &str, is_requested: bool) -> &'static str {
    match mode {
        "served" if is_requested => "served: what the service answered then",
        "served" => {
            "served: what the service answered then; `--mode event` includes rows that were written later"
        }
        "known" => "known: rows that were known then, as far as they say when",
        "event" => "event: all rows that happened by then, whenever they were written",
        _ => "as in a training set made now, because the service did not exist yet",
    }
}

fn word(status: FeatureStatus) -> &'static str {
    match status {
        FeatureStatus::Present => "present",
        FeatureStatus::Null => "null",
        FeatureStatus::Absent => "absent",
        FeatureStatus::Expired => "expired",
        FeatureStatus::Unspecified => "unknown",
    }
}

fn styled(status: FeatureStatus) -> StyledObject<&'static str> {
    let text = style(word(status));
    match status {
        FeatureStatus::Present => text.green(),
        FeatureStatus::Expired => text.yellow(),
        _ => text.dim(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Float64Array, RecordBatch, StringArray};
    use expect_test::expect;
    use lineate_client::{
        ipc,
        v1::{GetFeaturesReply, get_features_reply::ViewAnswer},
    };

    use super::*;

    /// The statuses are by column, then by entity.
    fn features(statuses: [u8; 4]) -> Features {
        let columns: [(&str, ArrayRef); 2] = [
            ("weather__temp", Arc::new(Float64Array::from(vec![Some(21.5), None]))),
            ("weather__sky", Arc::new(StringArray::from(vec![None::<&str>, None]))),
        ];
        let batch = RecordBatch::try_from_iter(columns).expect("equal lengths");
        let reply = GetFeaturesReply {
            service: "delay_model@v1".into(),
            as_of_us: 1_370_088_000_000_000,
            features: ipc::encode(&batch).expect("encodes"),
            statuses: statuses.to_vec().into(),
            views: vec![ViewAnswer {
                alias: "weather".into(),
                view: "weather@v1".into(),
                columns: vec![0, 1],
                event_times_us: vec![1_370_084_400_000_000, 1_370_000_000_000_000],
            }],
            entities: 2,
            read_point_us: 1_370_088_000_000_000,
            schema_id: 1,
            mode: "served".into(),
            notices: Vec::new(),
            nodes: None,
        };
        Features {
            model: None,
            entities: vec!["origin=JFK".parse().expect("valid"), "origin=LGA".parse().expect("valid")],
            at: None,
            answer: Answer::from_reply(reply).expect("whole"),
        }
    }

    #[test]
    fn an_answer_shows_value_status_and_time_of_every_feature() {
        let mut page = Page::default();
        let mut past = features([1, 4, 2, 3]);
        (past.entities, past.at) = (vec![], Some(TimestampUs(0).into()));
        past.model = Some("model:f/late@v1".into());
        past.text(&mut page);
        page.gap();
        features([1, 4, 2, 3]).text(&mut page);
        expect![[r#"
            delay_model@v1  at 1970-01-01T00:00:00.000000Z · as of 2013-06-01T12:00:00.000000Z
              model  model:f/late@v1
              mode   served: what the service answered then; `--mode event` includes rows that were written later

            delay_model@v1  as of 2013-06-01T12:00:00.000000Z

            origin=JFK
              FEATURE         VALUE   STATUS    EVENT TIME
              weather__temp    21.5   present   2013-06-01T11:00:00.000000Z
              weather__sky        –   null      2013-06-01T11:00:00.000000Z

            origin=LGA
              FEATURE         VALUE   STATUS    EVENT TIME
              weather__temp       –   expired   2013-05-31T11:33:20.000000Z
              weather__sky        –   absent
        "#]]
        .assert_eq(page.as_str());
    }

    #[test]
    fn an_answer_without_fresh_rows_says_how_to_look_at_the_past() {
        for (statuses, at, is_told) in
            [([4; 4], None, true), ([4; 4], Some(TimestampUs(0).into()), false), ([4, 4, 4, 3], None, false)]
        {
            let mut page = Page::default();
            Features { at, ..features(statuses) }.text(&mut page);
            assert_eq!(page.as_str().contains("`--at TIME`"), is_told, "{}", page.as_str());
        }
    }

    #[test]
    fn the_document_holds_the_same() {
        let document = features([1, 4, 2, 3]).json();
        assert_eq!(document["as_of"], "2013-06-01T12:00:00.000000Z");
        let second = &document["entities"][1];
        assert_eq!(second["keys"]["origin"], "LGA");
        assert_eq!(second["features"]["weather__temp"]["status"], "expired");
        assert_eq!(second["features"]["weather__temp"]["value"], Value::Null);
        assert_eq!(second["features"]["weather__sky"]["event_time"], Value::Null);
    }
}
