//! Signs through an external program, for keys in an HSM or a KMS.
//!
//! The command gets the message on standard input and the file of the public key as `$1`. It prints the signature: 64 bytes, or their
//! Base64. Its standard error is that of this process.

use std::{
    io::{Read, Write},
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::STANDARD};

use crate::{Error, Result};

/// How long it may take to sign.
const TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(5);
/// More than any form of a signature takes.
const OUTPUT_BYTES: usize = 1_024;

/// Runs a command and returns the signature that it prints.
///
/// # Errors
/// It cannot be started, fails, or takes too long.
pub(super) fn sign(command: &str, key: &Path, message: &[u8]) -> Result<Vec<u8>> {
    let failed = |why: String| Error::Program(why);
    let mut child = Command::new("sh")
        .args(["-c", command, "lineate"])
        .arg(key)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(|cause| failed(format!("cannot be started with `sh`: {cause}")))?;
    if let Some(mut input) = child.stdin.take() {
        // A command that does not read its input says by its exit code whether it succeeded.
        let _ = input.write_all(message);
    }
    wait(&mut child)?;
    let mut output = [0_u8; OUTPUT_BYTES];
    // One read returns all that was printed. The end may never come, because a daemon that the command started can keep the pipe open.
    let read = child.stdout.take().map_or(Ok(0), |mut printed| printed.read(&mut output));
    let length = read.map_err(|cause| failed(format!("cannot be read: {cause}")))?;
    let output = output.get(..length).unwrap_or_default();
    if output.len() == 64 {
        return Ok(output.to_vec());
    }
    Ok(STANDARD.decode(output.trim_ascii()).unwrap_or_default())
}

/// Waits until the command succeeds, and ends it if it takes too long.
fn wait(child: &mut Child) -> Result<()> {
    let since = Instant::now();
    loop {
        match child.try_wait() {
            Ok(Some(status)) if status.success() => return Ok(()),
            Ok(Some(status)) => return Err(Error::Program(format!("failed ({status})"))),
            Ok(None) if since.elapsed() < TIMEOUT => std::thread::sleep(PAUSE),
            ended => {
                let _ = child.kill();
                let _ = child.wait();
                return Err(Error::Program(match ended {
                    Err(cause) => format!("is lost: {cause}"),
                    Ok(_) => format!("took more than {} seconds", TIMEOUT.as_secs()),
                }));
            }
        }
    }
}
