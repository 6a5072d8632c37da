//! The pages of the console, and search, in a store with many views and a year of loads.

use std::{
    fmt::Write as _,
    fs,
    io::{Read, Write},
    net::TcpStream,
    time::Instant,
};

use lineate_client::{
    Client, UploadSource, Uploaded,
    v1::{CreateDatasetRequest, DefinitionFile, RegisterModelRequest},
};
use lineate_types::TimestampUs;

use super::{Bench, tell};
use crate::{
    Error, Result,
    load::Spread,
    report::{Goal, Section, Table, cell, figure, whole},
    server::Server,
};

const VIEWS: f64 = 10_000.0;
const DAYS: f64 = 365.0;
const FEATURES: usize = 10;
const VIEWS_PER_SERVICE: usize = 10;
const VIEWS_PER_FILE: usize = 1_000;
const CUSTOMERS: u64 = 1_000;
/// 2025-01-01.
const FIRST_DAY_US: i64 = 1_735_689_600_000_000;
const DAY_US: i64 = 86_400_000_000;
const TOPICS: [&str; 7] = ["payments", "logins", "returns", "clicks", "devices", "tickets", "deliveries"];
const ENTITY: &str = "project: shop\nentities: [{name: customer, keys: [{name: id, type: int64}]}]\n";

/// What is asked for, the request, and a text that a right answer has.
const PAGES: [(&str, &str, &str); 14] = [
    ("search, one word", "GET /search?q=payments", "payments_0"),
    ("search, one letter, while typing", "GET /search?q=e&part=1", "results"),
    ("the whole catalog", "GET /search", "Everything"),
    ("home", "GET /", "churn@v"),
    ("view", "GET /node?name=view:payments_0", "day-"),
    ("feature", "GET /feature?view=view:payments_0&name=amount_1", "churn@v"),
    ("service", "GET /node?name=service:service_0", "Look up"),
    ("lookup", "POST /lookup name=service:service_0&key.id=7", "expired"),
    ("rows of a key", "POST /rows name=view:payments_0&key=[\"7\"]", "day-"),
    ("training set", "GET /node?name=dataset:weekly", "Matches"),
    ("model", "GET /node?name=model:churn", "<svg"),
    ("all that depends on the first load", "GET /lineage?name=load:l1&up=0&down=all", "production"),
    ("SQL, before a statement is run", "GET /sql", "Statement"),
    ("operations", "GET /operations", "Segments"),
];

pub(super) async fn run(bench: &Bench) -> Result<Section> {
    let views =
        ((VIEWS * bench.scale.histories) as usize).next_multiple_of(VIEWS_PER_SERVICE).max(VIEWS_PER_SERVICE);
    let days = ((DAYS * bench.scale.histories) as i64).max(2);
    let entity = bench.scratch.join("console.yaml");
    fs::write(&entity, ENTITY).map_err(Error::file(&entity))?;
    let server = Server::start(&bench.lineate, &bench.scratch, &entity).await?;
    tell("console: defining the views");
    for first in (0..views).step_by(VIEWS_PER_FILE) {
        let yaml = definitions(first..views.min(first + VIEWS_PER_FILE));
        server.client().apply(vec![DefinitionFile { name: "views.yaml".into(), yaml }]).await?;
    }
    tell("console: loading and training");
    let models = work_for(server.client(), days).await?;
    let server = server.restart(&bench.lineate, &[]).await?;
    server.settle().await?;

    let mut table =
        Table::new("Milliseconds until the whole page has arrived", &["page", "first time", "later", "kB"]);
    let mut slowest = Vec::new();
    for (what, request, expected) in PAGES {
        let (first_ms, bytes) = timed(&server, request, expected)?;
        let later = (0..bench.scale.runs)
            .map(|_| Ok(timed(&server, request, expected)?.0))
            .collect::<Result<Vec<f64>>>()?;
        slowest.resize(later.len(), 0.0_f64);
        slowest.iter_mut().zip(&later).for_each(|(slowest, ms)| *slowest = slowest.max(*ms));
        table.row([what.to_owned(), figure(first_ms), cell(Spread::of(later)), figure(bytes as f64 / 1e3)]);
    }
    let method = format!(
        "The store has {} views with {FEATURES} features, an owner, a description and tags each, and a service for every {VIEWS_PER_SERVICE}. One view \
         has {days} daily loads, and there are {models} weekly training sets and models. The server was just started, so the first search reads \
         all descriptions from disk. There is no peer. Profiles and differences are loaded after their page, and are not timed.",
        whole(views as u64)
    );
    Ok(Section {
        title: "Console".into(),
        paragraphs: vec![method],
        goals: vec![Goal::at_most(100.0, " ms", "the slowest page of the console", Spread::of(slowest))],
        tables: vec![table],
        ..Section::default()
    })
}

fn view_name(view: usize) -> String {
    format!("{}_{view}", TOPICS.get(view % TOPICS.len()).unwrap_or(&""))
}

fn definitions(views: std::ops::Range<usize>) -> String {
    let features: Vec<String> =
        (0..FEATURES).map(|feature| format!("{{name: amount_{feature}, type: float64}}")).collect();
    let (features, mut yaml) = (features.join(", "), "project: shop\nviews:\n".to_owned());
    for view in views.clone() {
        let (name, team) = (view_name(view), view % 40);
        let about = format!(
            "owner: team-{team}@example.com, description: What customers did in {name} each day, tags: {{tier: '{}'}}",
            view % 3
        );
        // Writing to a string cannot fail.
        let _ = writeln!(
            yaml,
            "  - {{name: {name}, entity: customer, event_time: at, ttl: 2d, {about}, features: [{features}]}}"
        );
    }
    yaml.push_str("services:\n");
    for first in views.step_by(VIEWS_PER_SERVICE) {
        let read: Vec<String> =
            (first..first + VIEWS_PER_SERVICE).map(|view| format!("'{}.*'", view_name(view))).collect();
        let _ = writeln!(
            yaml,
            "  - {{name: service_{}, features: [{}]}}",
            first / VIEWS_PER_SERVICE,
            read.join(", ")
        );
    }
    yaml
}

/// Loads a file each day, and trains and promotes a model each week. Returns the number of models.
async fn work_for(client: &Client, days: i64) -> Result<u32> {
    let mut models = 0;
    for day in 0..days {
        let at = TimestampUs(FIRST_DAY_US + day * DAY_US);
        let names: Vec<String> = (0..FEATURES).map(|feature| format!("amount_{feature}")).collect();
        let values = |id: u64| {
            (0..FEATURES as u64)
                .map(|feature| format!("{}.5", (id * 31 + feature) % 97))
                .collect::<Vec<_>>()
                .join(",")
        };
        let rows = (0..CUSTOMERS).map(|id| format!("{id},{at},{}\n", values(id)));
        let file =
            upload(client, format!("day-{day}.csv"), format!("id,at,{}\n", names.join(",")), rows).await?;
        client.ingest(view_name(0).as_str(), vec![file], false, |_| ()).await?;
        if day % 7 == 6 || (day == days - 1 && models == 0) {
            let rows = (0..100).map(|id| format!("{id},{at},{}\n", id % 2));
            let labels =
                upload(client, format!("labels-{day}.csv"), "id,event_timestamp,left\n".into(), rows).await?;
            let request = CreateDatasetRequest {
                name: "weekly".into(),
                service: "service_0".into(),
                ..CreateDatasetRequest::default()
            };
            client.create_dataset(request, labels, |_| ()).await?;
            let metrics = [("auc".to_owned(), format!("0.{}", 700 + day / 7))].into();
            let request = RegisterModelRequest {
                name: "churn".into(),
                datasets: vec!["weekly".into()],
                metrics,
                ..RegisterModelRequest::default()
            };
            models = client.register_model(request, Vec::new()).await?.version;
            client.promote_model(&format!("churn@v{models}"), "production", None).await?;
        }
    }
    Ok(models)
}

async fn upload(
    client: &Client,
    name: String,
    header: String,
    rows: impl Iterator<Item = String>,
) -> Result<Uploaded> {
    let text: String = [header].into_iter().chain(rows).collect();
    Ok(client.upload(UploadSource::Bytes { name, bytes: text.into() }, |_| ()).await?)
}

/// Sends a request, given as its method, its path and its form, on a new connection. Returns the milliseconds and the bytes of the answer.
fn timed(server: &Server, request: &str, expected: &str) -> Result<(f64, usize)> {
    let [method, path, form] = std::array::from_fn(|place| request.split(' ').nth(place).unwrap_or_default());
    let (start, address) = (Instant::now(), &server.serving.address);
    let exchange = || -> std::io::Result<String> {
        let (mut connection, mut answer) = (TcpStream::connect(address)?, String::new());
        let head = format!(
            "{method} {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\ncontent-length: {}",
            form.len()
        );
        connection.write_all(format!("{head}\r\n\r\n{form}").as_bytes())?;
        connection.read_to_string(&mut answer).map(|_| answer)
    };
    let answer = exchange().map_err(|cause| Error::Wrong(format!("{request}: {cause}")))?;
    match answer.starts_with("HTTP/1.1 200") && answer.contains(expected) {
        true => Ok((start.elapsed().as_secs_f64() * 1e3, answer.len())),
        false => Err(Error::Wrong(format!("the answer to {request} lacks `{expected}`: {answer:.3000}"))),
    }
}
