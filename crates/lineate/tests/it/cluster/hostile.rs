//! A hostile or confused peer costs a metric, never the process.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use lineate_storage::Member;

use super::{DEADLINE, Three};

const REFUSED: &str = "lineate_refused_messages_total";

/// Sends all kinds of wrong data to the port on which a node listens for the others. The node must count each of them.
pub(super) fn check_that_attacks_are_counted(three: &mut Three, number: usize) {
    three.wait_until_ready(number);
    let status = three.status(number);
    let address = status["members"][number - 1]["address"].as_str().expect("an address");
    let Member { peer, cluster } =
        Member::read(three.cluster.data_dir(number)).expect("reads").expect("a member");
    let (store, peer) = (cluster.expect("is founded").store_id.to_string(), peer.to_string());
    let envelope = |store: &str, to: &str| {
        format!("lineate-store: {store}\r\nlineate-from: 9-000000000001\r\nlineate-to: {to}\r\n")
    };
    let right = envelope(&store, &peer);
    // A message of gRPC is a flag, its length in four bytes, and its bytes.
    for (what, bytes) in [
        ("junk", b"\x00\x01\x02 junk\r\n\r\n".to_vec()),
        ("no envelope", replicate("", &[])),
        ("another cluster", replicate(&envelope("01234567-89ab-cdef-0123-456789abcdef", &peer), &[])),
        ("another disk", replicate(&envelope(&store, &format!("{number}-000000000001")), &[])),
        ("an oversized frame", replicate(&right, &[0, 0xff, 0xff, 0xff, 0xff])),
        ("a malformed frame", replicate(&right, &[0, 0, 0, 0, 1, 0xff])),
        ("a frame without a message of the log", replicate(&right, &[0, 0, 0, 0, 3, 0x0a, 1, 0xff])),
        ("an unknown method", request("Unknown", &right, &[0; 5])),
        ("a malformed request", request("Fetch", &right, &[0, 0, 0, 0, 1, 0xff])),
        ("an oversized request", request("Fetch", &right, &[0, 0xff, 0xff, 0xff, 0xff])),
        ("a request for a blob without a hash", request("Fetch", &right, &[0; 5])),
        ("a task without an envelope", request("MatchLabels", "", &[0; 5])),
        ("a task without a view", request("MatchLabels", &right, &[0; 5])),
        ("an invitation to a cluster without an id", request("Join", "", &[0; 5])),
    ] {
        let before = three.wait_for_metric(number, REFUSED, |_| true);
        let mut stream = TcpStream::connect(address).expect("connects");
        stream.set_read_timeout(Some(DEADLINE)).expect("a time");
        stream.write_all(&bytes).expect(what);
        // The node may reset the connection.
        drop(stream.read_to_end(&mut Vec::new()));
        // Shown if the test fails.
        eprintln!("sent {what}");
        three.wait_for_metric(number, REFUSED, |refused| refused > before);
    }
}

/// A request that opens a stream of frames.
fn replicate(headers: &str, body: &[u8]) -> Vec<u8> {
    request("Replicate", headers, body)
}

/// A request for a method that nodes offer each other.
fn request(method: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    let head = format!(
        "POST /lineate.peer.v1.Peers/{method} HTTP/1.1\r\nhost: lineate\r\nconnection: close\r\n\
         content-type: application/grpc\r\ncontent-length: {}\r\n{headers}\r\n",
        body.len()
    );
    [head.as_bytes(), body].concat()
}
