//! The console of the first build, which has no SQL.

use std::collections::BTreeMap;

use lineate_server::{Bounds, ServeOptions, Server, SigningOptions};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::program::Place;

const ON_DEMAND: &str = "\
project: flights
services: [{name: doubled, features: [weather.temp], on_demand: [{name: twice, expression: 2 * weather__temp}]}]
";
const OFFERS_OF_SQL: [&str; 5] = ["href=\"sql?", "action=\"sql\"", ">SQL</a>", "lineate sql", "store.sql("];

#[tokio::test(flavor = "multi_thread")]
async fn no_page_offers_sql_and_each_leads_to_the_command_that_adds_it() {
    let place = Place::new();
    place.prepare();
    place.json("dataset create delays --spine labels.csv --service delay_model");
    place.json("model register late --dataset delays");
    if cfg!(feature = "sql") {
        place.write("doubled.yaml", ON_DEMAND);
        place.json("apply doubled.yaml");
    }
    let server = Server::bind(without_sql(&place)).await.expect("binds");
    let address = server.local_address().to_string();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let serving = tokio::spawn(server.run(async { _ = stopped.await }));

    let mut pages = crawl(&address).await;
    pages.insert(
        "rows".into(),
        fetch(&address, "POST /rows", "name=view:weather&mode=default&key=[\"JFK\"]").await,
    );
    for kind in ["search", "operations", "feature?", "profile?", "node?name=view", "node?name=dataset"] {
        assert!(pages.keys().any(|path| path.starts_with(kind)), "{kind} is not among {:?}", pages.keys());
    }
    for (path, page) in &pages {
        assert_eq!(OFFERS_OF_SQL.iter().find(|offer| page.contains(**offer)), None, "{path}");
        assert!(page.contains(">Add SQL</a>"), "{path}");
        if page.contains("<h2>Sample rows</h2>") {
            assert!(page.contains("<a href=\"sql\">build with SQL</a>"), "{path}");
        }
        if path.starts_with("node?name=service") {
            assert_eq!(page.contains("action=\"lookup\""), !path.contains("doubled"), "{path}");
        }
    }
    assert!(pages.values().any(|page| page.contains("<h2>Sample rows</h2>")));
    assert!(pages["sql"].contains("cargo install --locked --path crates/lineate"));
    drop(stop);
    serving.await.expect("ends").expect("closes");
}

fn without_sql(place: &Place) -> ServeOptions {
    ServeOptions {
        data_dir: place.path().join("store"),
        listen: "127.0.0.1:0".parse().expect("an address"),
        resp: None,
        insecure: false,
        tls: None,
        cache_bytes: None,
        log_bytes: None,
        bounds: Bounds::default(),
        cluster: None,
        signing: SigningOptions::default(),
        sql: None,
        objects: None,
    }
}

/// Follows all links from the home page, and returns the pages by their paths.
async fn crawl(address: &str) -> BTreeMap<String, String> {
    let (mut answers, mut paths) = (BTreeMap::new(), vec![String::new()]);
    while let Some(path) = paths.pop() {
        if answers.contains_key(&path) {
            continue;
        }
        assert!(answers.len() < 500, "the links do not end: {path}");
        let answer = fetch(address, &format!("GET /{path}"), "").await;
        let links = answer.split(" href=\"").skip(1).filter_map(|rest| rest.split('"').next());
        paths.extend(
            links.filter(|link| !link.starts_with(['#', '.'])).map(|link| link.replace("&#38;", "&")),
        );
        answers.insert(path, answer);
    }
    answers.retain(|_, answer| answer.contains("<!doctype html>"));
    answers
}

/// The answer to a request that must succeed.
async fn fetch(address: &str, request: &str, form: &str) -> String {
    let head = format!(
        "host: {address}\r\norigin: http://{address}\r\nconnection: close\r\ncontent-length: {}",
        form.len()
    );
    let mut stream = TcpStream::connect(address).await.expect("connects");
    stream.write_all(format!("{request} HTTP/1.1\r\n{head}\r\n\r\n{form}").as_bytes()).await.expect("sends");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("receives");
    assert!(answer.starts_with("HTTP/1.1 200"), "{request}: {answer}");
    answer
}
