//! Who may connect, and what they may do: certificates, tokens and roles.

use std::{fs, io::Write, os::unix::fs::PermissionsExt, path::Path, process::Stdio};

use lineate_harness::{Cluster, Deadline, Serial, Server, eventually};
use lineate_tls::{Connector, Identity};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{
    cluster::STEADY_LEADER,
    program::{Place, Run, command, run_in, serve, serve_with},
};

/// A server for a store with definitions and rows, and the token of its only operator.
struct Guarded {
    place: Place,
    server: Server,
    operator: String,
}

impl Guarded {
    fn new() -> Self {
        let place = Place::new();
        place.prepare();
        let operator = token(&place.json("access grant operator --role operate"));
        let server = serve(place.path());
        Self { place, server, operator }
    }

    /// Runs a line of arguments with a token.
    fn run(&self, token: &str, line: &str) -> Run {
        ask(&self.place, &format!("{line} --addr {} --token {token}", self.server.address))
    }

    fn rows(&self) -> u64 {
        let status = self.run(&self.operator, "cluster status").json();
        let rows = |name: &str| status[name].as_u64().expect("a number");
        rows("open_rows") + rows("sealed_rows")
    }

    /// Loads one file in two projects, and writes it to `rows.csv`.
    fn load_in_lab_and_den(&self) {
        self.place.write("rows.csv", "k,ts,x\na,2024-01-01T00:00:00Z,7\n");
        for project in ["lab", "den"] {
            self.place.write("project.yaml", &LAB.replace("project: lab", &format!("project: {project}")));
            self.run(&self.operator, "apply project.yaml").json();
            self.run(&self.operator, &format!("ingest {project}/v rows.csv")).json();
        }
    }

    /// Grants access, and returns the token.
    fn grant(&self, what: &str) -> String {
        token(&self.run(&self.operator, &format!("access grant {what}")).json())
    }
}

/// Runs a line of arguments that says where the server is.
fn ask(place: &Place, line: &str) -> Run {
    let line = format!("{line} --format json");
    run_in(place.path(), &line.split(' ').collect::<Vec<_>>(), "")
}

fn token(granted: &Value) -> String {
    granted["token"].as_str().unwrap_or_else(|| panic!("no token: {granted}")).to_owned()
}

/// The message of an error of this kind.
fn refused(run: &Run, expected: &str) -> String {
    let (kind, message) = run.error();
    assert_eq!((run.code, kind.as_str()), (Some(1), expected), "{message}");
    message
}

/// Makes certificates in a directory, as far as they are missing.
fn certificates(place: &Place, directory: &str) {
    ask(place, &format!("cluster certificates --output {directory}")).json();
}

#[test]
fn a_grant_of_a_lesser_role_says_that_the_greater_one_stays() {
    let place = Place::new();
    place.prepare();
    place.json("access grant operator --role operate");
    let warning = |role: &str| place.embedded(&["access", "grant", "ann", "--role", role]).stderr;
    assert_eq!(warning("write"), "");
    assert!(warning("read").contains("ann keeps the role write"), "{}", warning("read"));
    assert_eq!(warning("operate"), "");
}

#[test]
fn certificates_are_made_once_and_keys_are_private() {
    let place = Place::new();
    let make = |more: &str| {
        let line = format!("cluster certificates --output certs --format json {more}");
        run_in(place.path(), &line.split_whitespace().collect::<Vec<_>>(), "").json()
    };
    let made = make("--nodes 2");
    assert_eq!(made["written"], json!(["authority", "node-1", "node-2", "client"]));
    for name in ["authority", "node-1", "client"] {
        let mode = fs::metadata(place.path().join(format!("certs/{name}.key"))).expect("is there");
        assert_eq!(mode.permissions().mode() & 0o777, 0o600, "{name}");
    }
    let before = place.read("certs/node-1.pem");
    let more = make("--nodes 3 --client trainer");
    assert_eq!(more["written"], json!(["node-3", "trainer"]));
    assert_eq!((&more["lacking_names"], place.read("certs/node-1.pem")), (&json!([]), before.clone()));
    let renamed = make("--nodes 2 --name db.example.com");
    assert_eq!(renamed["lacking_names"], json!(["node-1", "node-2"]));
    assert_eq!(place.read("certs/node-1.pem"), before, "a server may use it");

    fs::remove_file(place.path().join("certs/client.key")).expect("removes");
    let half = run_in(place.path(), &["cluster", "certificates", "--output", "certs"], "");
    assert!(half.stderr.contains("client.key"), "{}", half.stderr);
    for name in ["node-1", "authority", "../x", ""] {
        let refused =
            run_in(place.path(), &["cluster", "certificates", "--output", "certs", "--client", name], "");
        assert_eq!(refused.code, Some(2), "{name}: {}", refused.stderr);
    }
}

#[test]
fn a_store_is_open_until_its_first_operator_closes_it() {
    let place = Place::new();
    place.prepare();
    let server = serve(place.path());
    let run = |line: &str| ask(&place, &format!("{line} --addr {}", server.address));
    assert_eq!(run("access list").json()["callers"], json!([]));
    let message = refused(&run("access grant ann"), "invalid");
    assert!(message.contains("--role operate"), "{message}");
    let ann = token(&run("access grant ann --role operate").json());

    let message = refused(&run("dataset list"), "unauthenticated");
    assert!(message.contains("LINEATE_TOKEN"), "{message}");
    for page in ["/", "/metrics", "/node?name=view:weather"] {
        assert_eq!(server.get(page).expect("answers").status, 401, "{page}");
    }
    for probe in ["/health", "/health/ready"] {
        assert_eq!(server.get(probe).expect("answers").status, 200, "{probe}");
    }
    run(&format!("dataset list --token {ann}")).json();
    place.write("token", &format!("{ann}\n"));
    let listed = run("access list --token @token").json();
    assert_eq!(listed["callers"][0]["caller"], "ann");
    assert!(!listed.to_string().contains(&ann), "{listed}");
    refused(&run("dataset list --token another"), "unauthenticated");
    let message = refused(&run("access revoke ann --token @token"), "conflict");
    assert!(message.contains("operator"), "{message}");
}

#[test]
fn a_role_is_for_its_project_and_for_what_it_includes() {
    let guarded = Guarded::new();
    guarded.place.write("lab.yaml", LAB);
    guarded.place.write("rows.csv", "k,ts,x\na,2024-01-01T00:00:00Z,7\n");
    let ann = guarded.grant("ann --role write --project lab");
    let bob = guarded.grant("bob --project flights");

    guarded.run(&ann, "apply lab.yaml").json();
    guarded.run(&ann, "ingest lab/v rows.csv").json();
    let answer = guarded.run(&ann, "get lab/s --entity k=a").json();
    assert_eq!(answer["entities"][0]["features"]["v__x"]["value"], 7);
    let shown = guarded.run(&ann, "show").json();
    let mut projects = shown["definitions"].as_array().expect("a list").iter().map(|one| &one["project"]);
    assert!(projects.all(|project| project == "lab"), "{shown}");
    for line in [
        "apply weather.yaml",
        "ingest weather history.csv",
        // The default project is that of the first definitions.
        "get delay_model --entity origin=JFK,dest=LGA",
        "show view:weather",
        "export flights/weather --output weather.csv",
        "trace view:flights/weather",
        "remove view:lab/v",
        "retire service:lab/s",
        "default-project lab",
        "access list",
    ] {
        let message = refused(&guarded.run(&ann, line), "permission_denied");
        assert!(message.contains("lineate access grant ann --role"), "{line}: {message}");
    }

    guarded.run(&bob, "get delay_model --entity origin=JFK,dest=LGA").json();
    guarded.run(&bob, "show view:weather").json();
    guarded.run(&bob, "get delay_model --entities labels.csv --output batch.csv").json();
    let message = refused(&guarded.run(&bob, "ingest weather history.csv"), "permission_denied");
    assert!(message.contains("--role write"), "{message}");
    refused(&guarded.run(&bob, "get lab/s --entity k=a"), "permission_denied");
    for line in ["ingest weather history.csv --plan", "fill weather --values history.csv"] {
        refused(&guarded.run(&bob, line), "permission_denied");
    }
}

#[test]
fn only_auditors_learn_who_was_granted_what() {
    let guarded = Guarded::new();
    let by_operator = |line: &str| guarded.run(&guarded.operator, line);
    guarded.grant("scorer --role serve --project flights --service delay_model");
    let renewed = by_operator("access grant scorer --new-token").json();
    let serve = json!([{"role": "serve", "project": "flights", "services": ["delay_model"]}]);
    assert_eq!((&renewed["role"], &renewed["roles"]), (&Value::Null, &serve));
    let group = by_operator("access grant group:corp:analysts --project lab").json();
    assert_eq!((&group["token"], &group["has_token"]), (&Value::Null, &json!(false)));
    let (auditor, reader) = (guarded.grant("ann --role audit --project flights"), guarded.grant("bob"));
    by_operator("access govern flights --keep 400d").json();
    assert_eq!(by_operator("access list").json()["governed"][0]["keep"], "400d");
    by_operator("access revoke scorer").json();

    let values = |token: &str, query: &str| -> Vec<String> {
        let address = guarded.server.address.to_string();
        let arguments = ["sql", query, "--format", "json", "--addr", address.as_str(), "--token", token];
        let rows = run_in(guarded.place.path(), &arguments, "").stdout;
        let rows = rows.lines().map(|row| serde_json::from_str::<Value>(row).expect("a row"));
        rows.map(|row| row["x"].as_str().expect("a text").to_owned()).collect()
    };
    let changes = "SELECT concat_ws(' ', action, caller, role, project, services, keep) AS x FROM system.grants ORDER BY time";
    let expected = [
        "grant operator operate",
        "grant scorer serve flights delay_model",
        "grant scorer serve flights delay_model",
        "grant ann audit flights",
        "grant bob read",
        "govern flights 400d",
        "revoke scorer serve flights delay_model",
    ];
    assert_eq!(values(&auditor, changes), expected);
    let address = guarded.server.address.to_string();
    let arguments =
        ["sql", changes, "--format", "json", "--addr", address.as_str(), "--token", reader.as_str()];
    let message = refused(&run_in(guarded.place.path(), &arguments, ""), "permission_denied");
    assert!(message.contains("needs the role `audit`"), "{message}");

    let records =
        values(&reader, "SELECT id AS x FROM system.lineage_nodes WHERE kind = 'access' ORDER BY entry");
    assert_eq!(records.len(), expected.len() + 1);
    let last = records.last().expect("a record");
    assert!(by_operator(&format!("show {last}")).json().to_string().contains("scorer"));
    let agent = by_operator("show agent:scorer").json()["id"].as_str().expect("an id").to_owned();
    for line in [format!("show {last}"), format!("show {agent}"), format!("trace {agent}")] {
        refused(&guarded.run(&reader, &line), "permission_denied");
    }
    refused(&guarded.run(&reader, "show agent:scorer"), "not_found");

    by_operator("erase agent:scorer --what principal --yes").json();
    assert_eq!(values(&auditor, changes)[1], "grant (erased) serve flights delay_model");
    assert_eq!(by_operator("verify").json()["verified"], true);
}

#[test]
fn texts_of_other_projects_are_closed_and_their_nodes_get_no_new_lineage() {
    let guarded = Guarded::new();
    guarded.place.write("lab.yaml", LAB);
    let by_operator = |line: &str| guarded.run(&guarded.operator, line).json().to_string();
    by_operator("apply lab.yaml");
    by_operator("dataset create d --spine labels.csv --service delay_model");
    by_operator("run start train --input training=dataset:d --code zq-secret");
    by_operator("model register lab/m --run train");
    let ann = guarded.grant("ann --role write --project lab");
    for (line, text) in [("show model:lab/m", "zq-secret"), ("trace model:lab/m", "history.csv")] {
        let (all, own) = (by_operator(line), guarded.run(&ann, line).json().to_string());
        assert!(all.contains(text) && !own.contains(text), "{line}: {all}, and {own}");
        assert!(own.contains("run:flights/train@v1"), "{line}: {own}");
    }
    guarded.run(&ann, "run start lab/report").json();
    guarded.run(&ann, "run event lab/report --output model:lab/m").json();
    let taken = guarded.run(&ann, "run event lab/report --output view:flights/weather");
    refused(&taken, "permission_denied");
}

#[test]
fn names_of_other_projects_are_not_told_and_their_nodes_are_no_inputs() {
    let guarded = Guarded::new();
    guarded.place.write("lab.yaml", LAB);
    let by_operator = |line: &str| guarded.run(&guarded.operator, line).json();
    by_operator("apply lab.yaml");
    by_operator("dataset create secret --spine labels.csv --service delay_model");
    let ann = guarded.grant("ann --role write --project lab");
    for line in [
        "show dataset:NAME",
        "model pull NAME --output pulled",
        "get NAME --all",
        "trace dataset:NAME",
        "diff view:lab/v dataset:NAME",
        "run start lab/train --input dataset:NAME",
        "run start lab/train --parent NAME",
    ] {
        // The answer is the same whether there is such a name, one like it, or not even such a project.
        let ask = |name: &str| refused(&guarded.run(&ann, &line.replace("NAME", name)), "permission_denied");
        let known = ask("flights/secret");
        assert!(known.contains("--role read --project flights"), "{line}: {known}");
        assert_eq!(ask("flights/secre"), known, "{line}");
        assert_eq!(ask("fligths/secret"), known.replace("flights", "fligths"), "{line}");
    }
    let people = ["operator", "nobody"]
        .map(|name| refused(&guarded.run(&ann, &format!("trace agent:{name}")), "permission_denied"));
    assert_eq!(people[0], people[1]);

    let page = by_operator("trace dataset:secret --limit 1");
    let cursor = page["cursor"].as_str().expect("a cursor");
    refused(&guarded.run(&ann, &format!("trace view:lab/v --cursor {cursor}")), "permission_denied");
    guarded.run(&ann, "run start lab/train --input view:lab/v").json();
}

#[test]
fn a_file_leads_each_caller_to_its_own_projects() {
    let guarded = Guarded::new();
    guarded.load_in_lab_and_den();
    let all = guarded.run(&guarded.operator, "trace --file rows.csv").json().to_string();
    assert!(all.contains(":lab/") && all.contains(":den/"), "{all}");
    for (project, other) in [("lab", "den"), ("den", "lab")] {
        let caller = guarded.grant(&format!("{project}_reader --project {project}"));
        let first = guarded.run(&caller, "trace --file rows.csv --limit 1").json();
        let cursor = first["cursor"].as_str().expect("a cursor");
        let rest = guarded.run(&caller, &format!("trace view:{project}/v --cursor {cursor}")).json();
        let all = guarded.run(&caller, "trace --file rows.csv").json();
        for own in [rest.to_string(), all.to_string()] {
            assert!(own.contains(&format!("load:{project}/")), "{own}");
            assert!(!own.contains(&format!(":{other}/")) && !own.contains(&format!("\"{other}\"")), "{own}");
        }
    }
    let stranger = guarded.grant("stranger --project flights");
    for file in ["rows.csv", "labels.csv"] {
        let message = refused(&guarded.run(&stranger, &format!("trace --file {file}")), "not_found");
        assert!(message.contains("no file with this content was loaded"), "{message}");
    }
}

#[test]
fn the_file_of_a_model_leads_to_it_for_those_who_may_see_it() {
    let guarded = Guarded::new();
    guarded.load_in_lab_and_den();
    guarded.place.write("labels.csv", "k,event_timestamp\na,2024-01-02T00:00:00Z\n");
    guarded.place.write("m.bin", "weights");
    let run = |line: &str| guarded.run(&guarded.operator, line);
    run("dataset create d --project lab --spine labels.csv --service s --output d.parquet").json();
    let register = || run("model register m --project lab --dataset d --artifact m.bin").json();
    register();
    let stranger = guarded.grant("stranger --project den");
    for (file, node) in [("m.bin", "model:lab/m@v1"), ("d.parquet", "dataset:lab/d@v1")] {
        assert_eq!(run(&format!("trace --file {file}")).json(), run(&format!("trace {node}")).json());
        let down = |start: &str| run(&format!("trace {start} --down")).json();
        assert_eq!(down(&format!("--file {file}")), down(node));
        refused(&guarded.run(&stranger, &format!("trace --file {file}")), "not_found");
    }
    register();
    let message = refused(&run("trace --file m.bin"), "invalid");
    assert!(message.ends_with("such as model:lab/m@v2, model:lab/m@v1"), "{message}");
}

#[test]
fn a_file_means_to_each_caller_what_its_own_project_loaded() {
    let guarded = Guarded::new();
    guarded.load_in_lab_and_den();
    let traced = guarded.run(&guarded.operator, "trace --file rows.csv").json();
    let file = format!("source:{}", traced["start"].as_str().expect("a hash"));
    for (project, load) in [("lab", "l2"), ("den", "l3")] {
        let writer = guarded.grant(&format!("{project}_writer --role write --project {project}"));
        let run = |line: &str| {
            guarded.run(&writer, &line.replace("FILE", &file).replace("PROJECT", project)).json()
        };
        let load = run(&format!("trace load:PROJECT/{load}"));
        let mut nodes = load["nodes"].as_array().expect("a list").iter();
        let own = &nodes.find(|node| node["kind"] == "source").expect("its file")["id"];
        assert_eq!(&run("approve FILE")["node"]["id"], own, "{project}");
        assert_eq!(&run("diff FILE view:PROJECT/v")["left"]["id"], own, "{project}");
        assert_eq!(&run("link view:PROJECT/v FILE")["to"]["id"], own, "{project}");
        run("run start PROJECT/read --input FILE");
        run("run event PROJECT/read --output FILE");
        run("evidence FILE --output PROJECT.zip");
        run("ledger prove FILE");
        run("verify FILE");
    }
    let stranger = guarded.grant("stranger --role operate --project flights");
    for line in [
        "approve FILE",
        "diff view:flights/weather FILE",
        "evidence FILE --output none.zip",
        "ledger prove FILE",
        "link view:flights/weather FILE",
        "remove FILE",
        "run start flights/read --input FILE",
        "verify FILE",
    ] {
        let message = refused(&guarded.run(&stranger, &line.replace("FILE", &file)), "not_found");
        assert!(message.contains("no file with this content was loaded"), "{line}: {message}");
    }
}

#[test]
fn access_ends_at_once_also_for_a_push_that_goes_on() {
    let guarded = Guarded::new();
    let (before, loader) = (guarded.rows(), guarded.grant("loader --role write"));
    let arguments =
        ["push", "weather", "--addr", &guarded.server.address, "--token", &loader, "--format", "json"];
    let mut push = command(guarded.place.path(), &arguments);
    let mut push =
        push.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("starts");
    let mut input = push.stdin.take().expect("piped");
    let row = "{\"origin\":\"JFK\",\"event_timestamp\":\"2013-06-03T00:00:00Z\",\"temp\":1.5,\"note\":\"\",\
               \"created_timestamp\":\"2013-06-03T00:00:00Z\"}\n";
    input.write_all(row.as_bytes()).expect("the push reads");
    eventually!(guarded.rows() != before, "the row is not written");

    guarded.run(&guarded.operator, "access revoke loader").json();
    refused(&guarded.run(&loader, "dataset list"), "unauthenticated");
    // It ends with the next row.
    let deadline = Deadline::start();
    while push.try_wait().expect("a child").is_none() {
        deadline.pause("the push goes on");
        let _ = input.write_all(row.as_bytes());
    }
    let stderr = push.wait_with_output().expect("ends").stderr;
    let stderr = String::from_utf8_lossy(&stderr);
    assert!(stderr.contains("unauthenticated") && stderr.contains("revoked"), "{stderr}");
    assert_eq!(guarded.rows(), before + 1);
}

#[test]
fn the_name_of_a_caller_is_erased_only_after_its_access_ended() {
    let guarded = Guarded::new();
    let ann = guarded.grant("ann --role write");
    guarded.run(&ann, "ingest weather history.csv --again").json();
    let erase = || guarded.run(&guarded.operator, "erase load:l2 --what principal --yes");
    let message = refused(&erase(), "conflict");
    assert!(message.contains("`lineate access revoke NAME`"), "{message}");
    guarded.run(&guarded.operator, "access revoke ann").json();
    assert_eq!(erase().json()["records"].as_array().map(Vec::len), Some(1));
}

#[test]
fn a_token_is_replaced_or_kept_and_roles_add_up() {
    let guarded = Guarded::new();
    let first = guarded.grant("ann");
    let again = guarded.run(&guarded.operator, "access grant ann --role write --project flights").json();
    assert_eq!(
        (&again["token"], &again["role"], &again["projects"]),
        (&Value::Null, &json!("read"), &json!({"flights": "write"}))
    );
    guarded.run(&first, "ingest weather history.csv").json();
    let second = guarded.grant("ann --new-token --expires 1d");
    refused(&guarded.run(&first, "dataset list"), "unauthenticated");
    guarded.run(&second, "dataset list").json();
    guarded.grant("carl --role write --project flights");
    let renewed = guarded.run(&guarded.operator, "access grant carl --new-token").json();
    assert_eq!((&renewed["role"], &renewed["projects"]), (&Value::Null, &json!({"flights": "write"})));
    let brief = guarded.grant("brief --expires 5s");
    let deadline = Deadline::start();
    let refusal = loop {
        let listed = guarded.run(&brief, "dataset list");
        if listed.code != Some(0) {
            break refused(&listed, "unauthenticated");
        }
        deadline.pause("the access does not expire");
    };
    assert!(refusal.contains("expired"), "{refusal}");
}

#[test]
fn over_tls_a_certificate_is_a_caller_and_strangers_are_refused() {
    let place = Place::new();
    place.prepare();
    certificates(&place, "certs");
    certificates(&place, "others");
    let own = "--tls-cert certs/node-1.pem --tls-key certs/node-1.key --tls-ca certs/authority.pem";
    let options = format!("--data-dir store --listen 127.0.0.1:0 --resp 127.0.0.1:0 {own}");
    let mut server = serve_with(place.path(), &options.split(' ').collect::<Vec<_>>());
    let resp = server.resp_address().expect("listens");
    let run = |line: &str| ask(&place, &format!("{line} --addr {}", server.address));
    let client = "--tls-ca certs/authority.pem --tls-cert certs/client.pem --tls-key certs/client.key";
    run(&format!("dataset list {client}")).json();

    for (options, expected) in [
        ("", "TLS"),
        ("--tls-ca others/authority.pem", "authority that is not trusted"),
        (
            "--tls-ca certs/authority.pem --tls-cert others/client.pem --tls-key others/client.key",
            // Whether the reason arrives depends on which end closes first.
            "",
        ),
    ] {
        let (_, message) = run(format!("dataset list {options}").trim_end()).error();
        assert!(message.contains(expected), "{options}: {message}");
    }

    let operator = token(&run(&format!("access grant operator --role operate {client}")).json());
    let message = refused(&run(&format!("dataset list {client}")), "permission_denied");
    assert!(message.contains("lineate access grant client --certificate"), "{message}");
    let grant = format!("access grant client --certificate --tls-ca certs/authority.pem --token {operator}");
    let granted = run(&grant).json();
    assert_eq!((&granted["token"], &granted["has_token"]), (&Value::Null, &json!(false)));
    run(&format!("dataset list {client}")).json();

    let authority = place.path().join("certs/authority.pem");
    let health = page_over_tls(&server.address, &authority, "/health");
    assert!(health.starts_with("HTTP/1.1 200"), "{health}");
    let overview = page_over_tls(&server.address, &authority, "/");
    assert!(overview.starts_with("HTTP/1.1 401"), "{overview}");

    let file = |name: &str| place.path().join("certs").join(name);
    let certificate = Identity { certificate: file("client.pem"), key: file("client.key") };
    let lookup = "HGET delay_model:JFK:LGA @status\r\nQUIT\r\n";
    let answered = talk_over_tls(&resp, &authority, None, lookup);
    assert!(answered.starts_with("-NOAUTH "), "{answered}");
    let with_token = format!("AUTH anyone {operator}\r\n{lookup}");
    let answered = talk_over_tls(&resp, &authority, None, &with_token);
    assert!(answered.starts_with("+OK\r\n$"), "{answered}");
    let answered = talk_over_tls(&resp, &authority, Some(certificate), lookup);
    assert!(answered.starts_with('$'), "{answered}");
}

/// Reads a page as a browser does.
fn page_over_tls(address: &str, authority: &Path, path: &str) -> String {
    let request = format!("GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    talk_over_tls(address, authority, None, &request)
}

/// Sends a text, and returns all that comes until the server closes the connection.
pub(crate) fn talk_over_tls(
    address: &str,
    authority: &Path,
    identity: Option<Identity>,
    sent: &str,
) -> String {
    let (host, port) = address.rsplit_once(':').expect("an address");
    let connector = Connector::new(authority.to_owned(), identity).expect("the files are right");
    let runtime = tokio::runtime::Runtime::new().expect("threads");
    runtime.block_on(async {
        let port = port.parse().expect("a port");
        let mut stream = connector.connect(host, port, host).await.expect("connects");
        stream.write_all(sent.as_bytes()).await.expect("sends");
        stream.flush().await.expect("sends");
        let mut answer = Vec::new();
        // The server may close without a last word of TLS.
        let _ = stream.read_to_end(&mut answer).await;
        String::from_utf8_lossy(&answer).into_owned()
    })
}

#[test]
fn nodes_trust_only_each_other_and_all_know_the_same_callers() {
    let place = Place::new();
    certificates(&place, "certs");
    certificates(&place, "others");
    for end in ["pem", "key"] {
        let third = format!("node-3.{end}");
        fs::copy(place.path().join("others").join(&third), place.path().join("certs").join(&third))
            .expect("copies");
    }
    let _serial = Serial::acquire();
    let mut cluster = Cluster::new(crate::program::path(), place.path(), 3).expect("ports");
    for number in cluster.numbers() {
        let file = |name: &str| place.path().join("certs").join(name);
        let node = cluster.command(number).envs([STEADY_LEADER]);
        node.arg("--tls-cert").arg(file(&format!("node-{number}.pem")));
        node.arg("--tls-key").arg(file(&format!("node-{number}.key")));
        node.arg("--tls-ca").arg(file("authority.pem"));
        cluster.start(number).expect("starts");
    }
    let run = |address: &str, line: &str| {
        ask(&place, &format!("{line} --tls-ca certs/authority.pem --addr {address}"))
    };
    let (_, message) = run(cluster.address(1), "cluster found").error();
    assert!(message.contains("node 3") && message.contains("not trusted"), "{message}");

    cluster.stop(3).expect("stops");
    for end in ["pem", "key"] {
        fs::remove_file(place.path().join(format!("certs/node-3.{end}"))).expect("removes");
    }
    certificates(&place, "certs");
    cluster.start(3).expect("starts");
    run(&cluster.addresses(), "cluster found").json();
    run(&cluster.addresses(), "apply weather.yaml").json();
    let get = |address: &str, options: &str| {
        run(address, &format!("get delay_model --entity origin=JFK,dest=LGA{options}"))
    };
    let certificate = " --tls-cert certs/client.pem --tls-key certs/client.key";

    // Node 3 misses the first grant, and is asked as soon as it is back.
    cluster.stop(3).expect("stops");
    let operator = token(&run(cluster.address(1), "access grant operator --role operate").json());
    cluster.start(3).expect("starts");
    refused(&get(cluster.address(3), certificate), "permission_denied");
    refused(&get(cluster.address(3), ""), "unauthenticated");
    get(cluster.address(3), &format!(" --token {operator}")).json();

    let grant =
        |what: &str| run(cluster.address(2), &format!("access grant {what} --token {operator}")).json();
    let reader = token(&grant("reader"));
    for number in cluster.numbers() {
        get(cluster.address(number), &format!(" --token {reader}")).json();
    }
    grant("client --certificate");
    let show =
        |number: usize, options: &str| run(cluster.address(number), &format!("show view:weather{options}"));
    for number in cluster.numbers() {
        get(cluster.address(number), certificate).json();
        show(number, &format!(" --token {reader}")).json();
        show(number, certificate).json();
        refused(&show(number, ""), "unauthenticated");
    }
    run(cluster.address(3), &format!("access revoke reader --token {operator}")).json();
    for number in cluster.numbers() {
        refused(&get(cluster.address(number), &format!(" --token {reader}")), "unauthenticated");
        refused(&show(number, &format!(" --token {reader}")), "unauthenticated");
    }
}

const LAB: &str = "\
project: lab
entities: [{name: u, keys: [{name: k, type: string}]}]
views: [{name: v, entity: u, event_time: ts, features: [{name: x, type: int64}]}]
services: [{name: s, features: [\"v.*\"]}]
";
