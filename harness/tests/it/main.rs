//! Real processes: what they print, how they end, and a node that comes back.

mod background;

use std::{
    io::{Read, Write},
    net::TcpStream,
    process::Command,
    thread,
    time::Duration,
};

use lineate_harness::{Node, Process, Server, Signal, program};
use rustix::process::{Pid, test_kill_process};

fn shell(script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", script]);
    command
}

#[test]
fn a_program_that_ends_early_is_an_error_with_its_output() {
    let directory = tempfile::tempdir().expect("a directory");
    let log = directory.path().join("log");
    std::fs::write(&log, "of an earlier process\n").expect("writes");
    let error = Server::start(&mut shell("echo the port is taken >&2; exit 3"), &log).expect_err("it ends");
    let expected =
        "`sh` ended with exit status: 3 before it was ready; its last output was:\nthe port is taken";
    assert_eq!(error.to_string(), expected);
}

#[test]
fn a_process_ends_with_the_test_that_panics() {
    let started = thread::spawn(|| {
        let directory = tempfile::tempdir().expect("a directory");
        let process = Process::spawn(&mut shell("exec sleep 600"), &directory.path().join("log"));
        std::panic::panic_any(process.expect("starts").id());
    });
    let id = *started.join().expect_err("panics").downcast::<u32>().expect("the process id");
    let id = Pid::from_raw(id.cast_signed()).expect("a process id");
    assert!(test_kill_process(id).is_err(), "it still runs");
}

#[test]
fn a_node_can_be_paused_and_comes_back_on_its_port_after_a_kill() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, log) = (directory.path().join("store"), directory.path().join("log"));
    let mut node = Node::new(&program().expect("builds"), &store, &log);
    let mut server = node.start().expect("starts");
    let address = server.address.clone();

    server.process.signal(Signal::STOP).expect("runs");
    let mut stream = TcpStream::connect(&address).expect("the system answers");
    stream.write_all(b"GET /health HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").expect("sends");
    stream.set_read_timeout(Some(Duration::from_millis(300))).expect("is not zero");
    let mut answer = String::new();
    assert!(stream.read_to_string(&mut answer).is_err(), "a paused server answered {answer}");
    server.process.signal(Signal::CONT).expect("runs");
    stream.set_read_timeout(Some(Duration::from_secs(30))).expect("is not zero");
    stream.read_to_string(&mut answer).expect("answers");
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");

    server.process.kill().expect("no panic");
    let server = node.start().expect("starts");
    assert_eq!(server.address, address);
    assert_eq!(server.get("/health/ready").expect("answers").status, 200);
    let output = server.process.stop().expect("ends in order");
    assert_eq!(output.matches("\"address\"").count(), 1, "{output}");
}
