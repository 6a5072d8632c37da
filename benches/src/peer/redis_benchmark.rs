//! `redis-benchmark`, which asks Lineate and Redis in the same way.

use std::{path::PathBuf, process::Command};

use crate::{Error, Result};

const PROGRAM: &str = "redis-benchmark";

/// What it sends.
#[derive(Debug, Clone)]
pub struct Load {
    /// Commands in total.
    pub commands: u64,
    /// Concurrent connections.
    pub connections: usize,
    /// Commands that each connection sends at a time.
    pub pipeline: usize,
    /// `__rand_int__` in the command becomes a number below this, with twelve digits.
    pub keys: u64,
    /// The words of the command.
    pub command: Vec<String>,
    /// With TLS, the certificate of the authority to trust.
    pub authority: Option<PathBuf>,
}

/// What it measured.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Answered {
    /// Commands answered in a second.
    pub per_second: f64,
    /// The median latency. With a pipeline, that of all its commands together.
    pub p50_ms: f64,
    /// The latency that one in a hundred exceeds.
    pub p99_ms: f64,
}

/// Whether the installed Redis was built with TLS.
pub(crate) fn has_tls() -> bool {
    let help = Command::new(PROGRAM).arg("--help").output();
    help.is_ok_and(|help| String::from_utf8_lossy(&help.stdout).contains("--tls"))
}

/// Asks a server.
///
/// # Errors
/// The program is missing, or the server refuses the command.
pub async fn run(address: &str, load: &Load) -> Result<Answered> {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "6379"));
    let mut command = Command::new(PROGRAM);
    command.args(["--csv", "-h", host, "-p", port]);
    for (option, number) in [
        ("-n", load.commands),
        ("-c", load.connections as u64),
        ("-P", load.pipeline as u64),
        ("-r", load.keys),
    ] {
        command.args([option, &number.to_string()]);
    }
    if let Some(authority) = &load.authority {
        command.args(["--tls", "--cacert"]).arg(authority);
    }
    command.args(&load.command);
    let output = tokio::task::spawn_blocking(move || command.output()).await;
    let output = output.map_err(|cause| Error::program(PROGRAM, cause))?.map_err(Error::run(PROGRAM))?;
    let printed = String::from_utf8_lossy(&output.stdout);
    match printed.lines().last().and_then(answered) {
        Some(answered) if output.status.success() => Ok(answered),
        _ => Err(Error::program(PROGRAM, format!("{printed}{}", String::from_utf8_lossy(&output.stderr)))),
    }
}

/// Reads the last line: the command, its rate, and the average, least, median, 95th, 99th and greatest latency.
fn answered(line: &str) -> Option<Answered> {
    let mut cells = line.rsplit("\",\"").map(|cell| cell.trim_matches('"').parse::<f64>());
    let (_greatest, p99_ms, _p95) = (cells.next()?.ok()?, cells.next()?.ok()?, cells.next()?.ok()?);
    let (p50_ms, _least, _average) = (cells.next()?.ok()?, cells.next()?.ok()?, cells.next()?.ok()?);
    Some(Answered { per_second: cells.next()?.ok()?, p50_ms, p99_ms })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_has_the_figures() {
        let line =
            r#""HMGET a:__rand_int__ f "," g","221.24","1.768","0.064","0.247","8.415","15.871","16.151""#;
        assert_eq!(answered(line), Some(Answered { per_second: 221.24, p50_ms: 0.247, p99_ms: 15.871 }));
        assert_eq!(answered("Error from server: ERR no"), None);
    }
}
