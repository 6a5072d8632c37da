//! Lookups in the protocol of Redis, as its clients send them, and as none should.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use lineate_proto::v1::{
    ApplyRequest, DefinitionFile, GrantAccessRequest, RevokeAccessRequest, access_client::AccessClient,
    catalog_client::CatalogClient, push_batch::Rows,
};
use lineate_server::Bounds;
use lineate_types::{Hash, limits};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tonic::Request;

use crate::{
    hostile::Chance,
    served::{DEADLINE, Served, lines, push},
};

const ROUNDS: u64 = 150;

/// A server with the rows `s0`, `s1` and so on.
pub(crate) async fn served(rows: usize, bounds: Bounds) -> Served {
    let served = Served::start(bounds).await;
    let pushed = served.store().push(push(Rows::Ndjson(lines(rows).into()), stream::empty())).await;
    pushed.expect("answers").into_inner().next().await.expect("an answer").expect("is written");
    served
}

async fn connect(served: &Served) -> TcpStream {
    TcpStream::connect(&served.resp_address).await.expect("connects")
}

pub(crate) fn command(words: &[&str]) -> String {
    let words = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
    format!("*{}\r\n{}", words.len(), words.collect::<String>())
}

/// Sends commands, and returns the answers to them. The last one is `QUIT`.
pub(crate) async fn talk(served: &Served, commands: &str) -> String {
    let mut stream = connect(served).await;
    let (mut answers, mut sent) = (String::new(), commands.to_owned());
    sent += &command(&["QUIT"]);
    let (mut reader, mut writer) = stream.split();
    let write = async { writer.write_all(sent.as_bytes()).await.expect("sends") };
    let read = async { reader.read_to_string(&mut answers).await.expect("receives") };
    timeout(DEADLINE, async { tokio::join!(write, read) }).await.expect("in time");
    answers.strip_suffix("+OK\r\n").expect("ends in peace").to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_lookup_has_its_answer() {
    let served = served(3, Bounds::default()).await;
    for (words, expected) in [
        (&["HGET", "shelf:s1", "sales__sold"][..], "$1\r\n1\r\n"),
        (&["HGET", "shelf:s1", "sales__note"], "$-1\r\n"),
        (&["HGET", "shelf:nobody", "sales__sold"], "$-1\r\n"),
        (&["hmget", "shop/shelf@v1:s2", "sales__note", "sales__sold"], "*2\r\n$-1\r\n$1\r\n2\r\n"),
        (&["HMGET", "shelf:s%31", "sales__sold", "@status"], "*2\r\n$1\r\n1\r\n$7\r\npresent\r\n"),
        (&["HGET", "shelf:s1", "@status"], "$12\r\npresent,null\r\n"),
        (&["HGET", "shelf:nobody", "@status"], "$13\r\nabsent,absent\r\n"),
        (&["HGET", "shelf:s1", "@event_time"], "$33\r\nsales=2013-06-01T00:00:00.000000Z\r\n"),
        (&["HGET", "shelf:nobody", "@event_time"], "$0\r\n\r\n"),
        (&["HGETALL", "shelf:s2"], "*2\r\n$11\r\nsales__sold\r\n$1\r\n2\r\n"),
        (&["HGETALL", "shelf:nobody"], "*0\r\n"),
        (&["HEXISTS", "shelf:s1", "sales__sold"], ":1\r\n"),
        (&["HEXISTS", "shelf:s1", "sales__note"], ":0\r\n"),
        (&["EXISTS", "shelf:s1", "shelf:nobody", "shelf:s2"], ":2\r\n"),
        (&["PING"], "+PONG\r\n"),
        (&["PING", "you"], "$3\r\nyou\r\n"),
        (&["SELECT", "0"], "+OK\r\n"),
        (&["CLIENT", "GETNAME"], "$-1\r\n"),
        (&["CONFIG", "GET", "save"], "*2\r\n$4\r\nsave\r\n$0\r\n\r\n"),
    ] {
        // Twice, because the second time it is recognized.
        let twice = command(words).repeat(2);
        assert_eq!(talk(&served, &twice).await, expected.repeat(2), "{words:?}");
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_say_what_to_do_and_the_connection_goes_on() {
    let served = served(1, Bounds::default()).await;
    for (words, expected) in [
        (
            &["HGET", "shelf:s0", "sales__sol"][..],
            "-ERR shelf@v1 has no feature `sales__sol`; did you mean `sales__sold`?",
        ),
        (&["HGET", "shelv:s0", "sales__sold"], "did you mean `shelf`?"),
        (&["HGET", "shelf", "sales__sold"], "write SERVICE:KEY"),
        (&["HGET", "shelf:a:b", "sales__sold"], "expected sku after the service"),
        (&["HGET", "shelf:%", "sales__sold"], "write % itself as %25"),
        (&["HGET", "shelf:s0"], "wrong number of arguments for 'hget' command"),
        (&["HMGET", "shelf:s0", "@as_of", "@as_of"], "`@as_of` appears twice"),
        (&["SET", "a", "b"], "nothing that writes"),
        (&["SELECT", "1"], "only database 0"),
        (&["AUTH", "secret"], "-WRONGPASS "),
        (&["HELLO", "4"], "-NOPROTO "),
        (&["HELLO", "3", "AUTH", "ann", "secret"], "-WRONGPASS "),
    ] {
        let answers = talk(&served, &(command(words) + &command(&["PING"]))).await;
        let error = answers.strip_suffix("+PONG\r\n").expect("goes on");
        assert!(error.starts_with('-') && error.contains(expected), "{words:?}: {error}");
        assert_eq!(error.lines().count(), 1, "{error}");
    }
    served.stop().await;
}

/// A request of the operator `admin`. The tokens of these tests are the names of their callers.
pub(crate) fn by_admin<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", "Bearer admin".parse().expect("a header"));
    request
}

pub(crate) async fn grant(served: &Served, caller: &str, role: &str, projects: &[&str]) {
    let request = GrantAccessRequest {
        caller: caller.to_owned(),
        role: role.to_owned(),
        projects: projects.iter().map(|project| (*project).to_owned()).collect(),
        token_hash: Bytes::copy_from_slice(Hash::of(caller.as_bytes()).as_bytes()),
        ..GrantAccessRequest::default()
    };
    AccessClient::new(served.channel.clone()).grant(by_admin(request)).await.expect("grants");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_is_a_token_and_lookups_need_the_role_to_read() {
    let served = served(2, Bounds::default()).await;
    let (lookup, found) = (command(&["HGET", "shelf:s1", "sales__sold"]), "$1\r\n1\r\n");
    assert_eq!(talk(&served, &lookup).await, found, "the store is open");
    grant(&served, "admin", "operate", &[]).await;
    grant(&served, "buyer", "read", &["shop"]).await;
    grant(&served, "stranger", "read", &["elsewhere"]).await;

    assert!(talk(&served, &lookup).await.starts_with("-NOAUTH "));
    assert_eq!(talk(&served, &command(&["PING"])).await, "+PONG\r\n");
    for login in [&["AUTH", "buyer"][..], &["AUTH", "anyone", "buyer"], &["AUTH", "admin"]] {
        let twice = command(login) + &lookup.repeat(2);
        assert_eq!(talk(&served, &twice).await, format!("+OK\r\n{}", found.repeat(2)), "{login:?}");
    }
    let hello = command(&["HELLO", "2", "AUTH", "default", "buyer", "SETNAME", "x"]);
    assert!(talk(&served, &(hello + &lookup)).await.ends_with(found));

    // A refused password changes nothing, and a new caller gets no answer that only the one before may see.
    let talked = [&["AUTH", "buyer"][..], &["AUTH", "wrong"]].map(command).concat() + &lookup;
    let talked = talk(&served, &talked).await;
    assert!(talked.starts_with("+OK\r\n-WRONGPASS ") && talked.ends_with(found), "{talked}");
    let talked = command(&["AUTH", "buyer"]) + &lookup + &command(&["AUTH", "stranger"]) + &lookup;
    let talked = talk(&served, &talked).await;
    assert!(talked.starts_with(&format!("+OK\r\n{found}+OK\r\n-NOPERM ")), "{talked}");

    let mut stream = connect(&served).await;
    let sent = command(&["AUTH", "buyer"]) + &lookup;
    stream.write_all(sent.as_bytes()).await.expect("sends");
    let mut answer = vec![0; "+OK\r\n".len() + found.len()];
    timeout(DEADLINE, stream.read_exact(&mut answer)).await.expect("in time").expect("receives");
    let revoked = RevokeAccessRequest { caller: "buyer".to_owned(), position: None };
    AccessClient::new(served.channel.clone()).revoke(by_admin(revoked)).await.expect("revokes");
    stream.write_all((lookup + &command(&["QUIT"])).as_bytes()).await.expect("sends");
    let mut answer = String::new();
    timeout(DEADLINE, stream.read_to_string(&mut answer)).await.expect("in time").expect("receives");
    assert!(answer.starts_with("-NOAUTH "), "{answer}");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_lookup_is_refused_after_its_role_was_lost() {
    let served = served(2, Bounds::default()).await;
    let (lookup, found) = (command(&["HGET", "shelf:s1", "sales__sold"]), "$1\r\n1\r\n");
    grant(&served, "admin", "operate", &[]).await;
    grant(&served, "buyer", "read", &["shop"]).await;
    let mut stream = connect(&served).await;
    stream.write_all((command(&["AUTH", "buyer"]) + &lookup).as_bytes()).await.expect("sends");
    let mut answer = vec![0; "+OK\r\n".len() + found.len()];
    timeout(DEADLINE, stream.read_exact(&mut answer)).await.expect("in time").expect("receives");

    let revoked = RevokeAccessRequest { caller: "buyer".to_owned(), position: None };
    AccessClient::new(served.channel.clone()).revoke(by_admin(revoked)).await.expect("revokes");
    grant(&served, "buyer", "read", &["elsewhere"]).await;
    // The first command admits the client again, with its new role.
    let sent = command(&["EXISTS", "shelf:s1"]) + &lookup + &command(&["QUIT"]);
    stream.write_all(sent.as_bytes()).await.expect("sends");
    let mut answers = String::new();
    timeout(DEADLINE, stream.read_to_string(&mut answers)).await.expect("in time").expect("receives");
    assert_eq!(answers.matches("-NOPERM ").count(), 2, "{answers}");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_clients_with_access_may_send_large_commands() {
    let served = served(1, Bounds::default()).await;
    grant(&served, "admin", "operate", &[]).await;
    let text = "x".repeat(limits::RESP_STRANGER_BYTES + 1);
    let answers = talk(&served, &(command(&["AUTH", "admin"]) + &command(&["PING", &text]))).await;
    assert!(answers.starts_with("+OK\r\n$") && answers.contains(&text), "{}", &answers[..20]);

    // One byte too many, within a command that goes on.
    let begin = format!("*2\r\n$4\r\nPING\r\n${}\r\n", text.len());
    let mut stream = connect(&served).await;
    stream.write_all((begin.clone() + &text[begin.len()..]).as_bytes()).await.expect("sends");
    let mut answer = String::new();
    timeout(DEADLINE, stream.read_to_string(&mut answer)).await.expect("in time").expect("receives");
    assert!(answer.starts_with("-NOAUTH "), "{answer}");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_third_version_of_the_protocol_has_maps() {
    let served = served(2, Bounds::default()).await;
    let commands = ["HGETALL shelf:s1", "HGET shelf:s1 sales__note", "HGETALL shelf:s0"];
    let commands = commands.map(|line| command(&line.split(' ').collect::<Vec<_>>())).concat();
    let answers = talk(&served, &(command(&["HELLO", "3"]) + &commands)).await;
    assert!(answers.starts_with("%7\r\n$6\r\nserver\r\n$7\r\nlineate\r\n"), "{answers}");
    let sold = |sold| format!("%1\r\n$11\r\nsales__sold\r\n$1\r\n{sold}\r\n");
    assert!(answers.ends_with(&format!("{}_\r\n{}", sold(1), sold(0))), "{answers}");
    served.stop().await;
}

/// What the packages `redis` and `ioredis` of Node send when they connect. They ignore the error.
#[tokio::test(flavor = "multi_thread")]
async fn clients_of_node_are_greeted_and_answered() {
    let served = served(2, Bounds::default()).await;
    let greeting = [
        "HELLO 3",
        "CLIENT SETINFO LIB-VER 6.4.0",
        "CLIENT SETINFO LIB-NAME node-redis",
        "CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type internal-ip",
        "INFO",
        "HMGET shelf:s1 sales__sold sales__note",
    ];
    let commands = greeting.map(|line| command(&line.split(' ').collect::<Vec<_>>())).concat();
    let answers = talk(&served, &commands).await;
    assert!(answers.starts_with("%7\r\n") && answers.contains("\r\nloading:"), "{answers}");
    assert!(answers.contains("\r\n+OK\r\n+OK\r\n-ERR CLIENT has only the subcommands"), "{answers}");
    assert!(answers.ends_with("*2\r\n$1\r\n1\r\n_\r\n"), "{answers}");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelines_are_answered_in_order_however_they_are_cut() {
    let served = served(50, Bounds::default()).await;
    let (mut commands, mut expected) = (String::new(), String::new());
    for number in 0..1_000 {
        let sku = number % 60;
        match number % 97 {
            0 => {
                commands += &command(&["PING"]);
                expected += "+PONG\r\n";
            }
            _ => {
                commands += &command(&["HMGET", &format!("shelf:s{sku}"), "sales__sold", "sales__note"]);
                expected += &match sku {
                    0..50 => format!("*2\r\n${}\r\n{sku}\r\n$-1\r\n", sku.to_string().len()),
                    _ => "*2\r\n$-1\r\n$-1\r\n".to_owned(),
                };
            }
        }
    }
    assert_eq!(talk(&served, &commands).await, expected);
    let mut stream = connect(&served).await;
    for piece in commands.as_bytes().chunks(1_111) {
        stream.write_all(piece).await.expect("sends");
        tokio::task::yield_now().await;
    }
    let mut answers = vec![0; expected.len()];
    timeout(DEADLINE, stream.read_exact(&mut answers)).await.expect("in time").expect("receives");
    assert_eq!(String::from_utf8_lossy(&answers), expected);
    // The connection is open and must not delay the end.
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_lookup_follows_new_definitions() {
    let served = served(1, Bounds::default()).await;
    let mut stream = connect(&served).await;
    let lookup = command(&["HGETALL", "shelf:s0"]);
    let mut ask = async |expected: &str| {
        stream.write_all(lookup.as_bytes()).await.expect("sends");
        let mut answer = vec![0; expected.len()];
        timeout(DEADLINE, stream.read_exact(&mut answer)).await.expect("in time").expect("receives");
        assert_eq!(String::from_utf8_lossy(&answer), expected);
    };
    let before = "*2\r\n$11\r\nsales__sold\r\n$1\r\n0\r\n";
    ask(before).await;
    ask(before).await;
    let again = r#"services: [{name: shelf, features: ["sales.*", {view: sales, as: again}]}]"#;
    let yaml = format!("project: shop\n{again}\n");
    let files = vec![DefinitionFile { name: "shelf.yaml".into(), yaml }];
    let applied = CatalogClient::new(served.channel.clone())
        .apply(ApplyRequest { files, ..ApplyRequest::default() })
        .await;
    applied.expect("applies");
    ask("*4\r\n$11\r\nsales__sold\r\n$1\r\n0\r\n$11\r\nagain__sold\r\n$1\r\n0\r\n").await;
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_does_not_read_is_disconnected() {
    let bounds = Bounds { send_timeout: Duration::from_millis(200), ..Bounds::default() };
    let served = served(1, bounds).await;
    let mut greedy = connect(&served).await;
    let many = command(&["HGETALL", "shelf:s0"]).repeat(10_000);
    let send = async { while greedy.write_all(many.as_bytes()).await.is_ok() {} };
    timeout(DEADLINE, send).await.expect("is disconnected");
    assert_eq!(talk(&served, &command(&["PING"])).await, "+PONG\r\n");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_is_refused_and_harms_nobody() {
    let served = served(3, Bounds::default()).await;
    let commands =
        ["HMGET shelf:s1 sales__sold @status", "HGETALL shelf:s2", "EXISTS shelf:s0", "HELLO 3", "INFO"];
    let commands = commands.map(|line| command(&line.split(' ').collect::<Vec<_>>())).concat();
    for round in 1..=ROUNDS {
        let mut bytes = commands.repeat(2).into_bytes();
        Chance(round).tamper(&mut bytes);
        let mut stream = connect(&served).await;
        stream.write_all(&bytes).await.expect("sends");
        // The server may have closed the connection.
        let _ = stream.shutdown().await;
        let mut answers = Vec::new();
        let _ = timeout(DEADLINE, stream.read_to_end(&mut answers)).await.expect("ends in time");
    }
    assert_eq!(talk(&served, &command(&["HGET", "shelf:s1", "sales__sold"])).await, "$1\r\n1\r\n");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_browser_sends_ends_the_connection() {
    let served = served(1, Bounds::default()).await;
    // A page can choose the method, also the name of a command. Then the first header ends the connection.
    for (method, unknown) in
        [("POST", "POST"), ("GET", "GET"), ("OPTIONS", "OPTIONS"), ("PING", "Host:"), ("HGET", "Host:")]
    {
        let mut stream = connect(&served).await;
        let request = format!("{method} / HTTP/1.1\r\nHost: site.test\r\n\r\nHGET shelf:s0 sales__sold\r\n");
        stream.write_all(request.as_bytes()).await.expect("sends");
        let mut answer = String::new();
        timeout(DEADLINE, stream.read_to_string(&mut answer)).await.expect("in time").expect("receives");
        // `PING` echoes the path.
        let errors = answer.strip_prefix("$1\r\n/\r\n").unwrap_or(&answer);
        assert!(errors.lines().all(|line| line.starts_with('-')), "{answer}");
        let last = errors.lines().last().unwrap_or_default();
        assert!(last.starts_with(&format!("-ERR unknown command '{unknown}'")), "{answer}");
    }
    served.stop().await;
}
