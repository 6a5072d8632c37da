//! The names by which a server without grants is reached.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use lineate_harness::ReservedPorts;

use crate::{
    access::talk_over_tls,
    program::{Place, run_in, serve_with},
};

fn request(line: &str, host: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "{line} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n{body}"
    )
}

/// The status of an answer.
fn status(answer: &str) -> &str {
    answer.split(' ').nth(1).unwrap_or(answer)
}

fn send(address: &str, request: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("connects");
    stream.write_all(request.as_bytes()).expect("sends");
    let mut answer = Vec::new();
    // The server may reset the connection after its answer.
    let _ = stream.read_to_end(&mut answer);
    String::from_utf8_lossy(&answer).into_owned()
}

#[test]
fn a_name_is_answered_if_it_is_allowed() {
    let place = Place::new();
    for (allowed, expected) in [("db.test", ["200", "403"]), ("*", ["200", "200"])] {
        let options = ["--data-dir", "store", "--listen", "127.0.0.1:0", "--allowed-host", allowed];
        let serving = serve_with(place.path(), &options);
        let answers =
            ["db.test:7401", "site.test"].map(|host| send(&serving.address, &request("GET /", host, "", "")));
        assert_eq!(answers.each_ref().map(|answer| status(answer)), expected, "{allowed}");
        serving.process.stop().expect("ends in order");
    }
}

#[test]
fn the_names_of_the_certificate_are_answered() {
    let place = Place::new();
    run_in(place.path(), &["cluster", "certificates", "--output", "certs", "--name", "db.test"], "").text();
    let options =
        "--data-dir store --listen 127.0.0.1:0 --tls-cert certs/node-1.pem --tls-key certs/node-1.key";
    let serving = serve_with(place.path(), &options.split(' ').collect::<Vec<_>>());
    let authority = place.path().join("certs/authority.pem");
    for (host, expected) in [("db.test:7401", "200"), ("site.test", "403")] {
        let answer = talk_over_tls(&serving.address, &authority, None, &request("GET /", host, "", ""));
        assert_eq!(status(&answer), expected, "{host}: {answer}");
    }
}

#[test]
fn a_waiting_node_knows_the_names_of_its_cluster_and_no_page_can_found_it() {
    let place = Place::new();
    let ports = ReservedPorts::new(1).expect("a free port");
    let peers = ports.addresses().next().expect("one port").to_string();
    let cluster = format!("cluster: {{node: 1, listen: '{peers}', nodes: {{1: 'one.test:7402'}}}}");
    place.write("node.yaml", &format!("data_dir: store\nlisten: 127.0.0.1:0\n{cluster}\n"));
    let serving = serve_with(place.path(), &["--config", "node.yaml"]);
    let form = |path: &str| {
        request(&format!("POST {path}"), "127.0.0.1", "origin: http://site.test\r\n", "\0\0\0\0\0")
    };
    for (address, request, expected) in [
        (&serving.address, request("GET /health", "one.test:7401", "", ""), "200"),
        (&serving.address, request("GET /health", "site.test", "", ""), "403"),
        (&serving.address, form("/lineate.v1.Admin/FoundCluster"), "403"),
        (&peers, form("/lineate.peer.v1.Peers/Identify"), "403"),
    ] {
        let answer = send(address, &request);
        assert_eq!(status(&answer), expected, "{request}: {answer}");
    }
}
