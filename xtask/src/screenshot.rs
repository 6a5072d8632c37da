//! The picture of the console in the README: the page of the demo's model, as Chromium shows it.

use std::{
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use crate::programs;

const PICTURE: &str = "docs/console.png";
const PAGE: &str = "node?name=model:late";
const BROWSER: [&str; 8] = [
    "--headless",
    "--disable-gpu",
    "--disable-background-networking",
    "--no-first-run",
    "--hide-scrollbars",
    "--window-size=1320,900",
    "--force-device-scale-factor=1.5",
    "--virtual-time-budget=5000",
];

/// Runs the demo, and takes the picture. Without a program, builds one.
///
/// # Errors
/// The demo fails, the console does not start, or Chromium is missing.
pub fn make(root: &Path, program: Option<&str>) -> Result<PathBuf, String> {
    let program = match program {
        Some(program) => PathBuf::from(program),
        None => programs::build(root).map_err(|cause| cause.to_string())?.join("lineate"),
    };
    let directory =
        tempfile::tempdir().map_err(|cause| format!("there is no temporary directory: {cause}"))?;
    let lineate = |words: &[&str]| {
        let mut command = Command::new(&program);
        command.arg("--data-dir").arg(directory.path().join("store")).args(words);
        command
    };
    run(&mut lineate(&["demo"]))?;
    let serving = lineate(&["ui", "--port", "0", "--format", "json"]).stdout(Stdio::piped()).spawn();
    let mut server = serving.map_err(|cause| format!("the console does not start: {cause}"))?;
    let mut lines =
        server.stdout.take().into_iter().flat_map(|out| BufReader::new(out).lines().map_while(Result::ok));
    let url = lines.find_map(|line| Some(line.split_once("\"url\": \"")?.1.split_once('"')?.0.to_owned()));
    let picture = root.join(PICTURE);
    let taken = url.ok_or_else(|| "the console printed no address".to_owned()).and_then(|url| {
        let mut browser = Command::new("chromium");
        // Its sandbox does not work for root.
        let is_root = crate::process::capture(root, "id", &["-u"]).is_ok_and(|user| user.trim() == "0");
        browser.args(BROWSER).args(is_root.then_some("--no-sandbox"));
        browser.arg(format!("--user-data-dir={}", directory.path().join("browser").display()));
        run(browser.arg(format!("--screenshot={}", picture.display())).arg(url + PAGE))
    });
    // Its store is thrown away.
    let _ = server.kill().and_then(|()| server.wait());
    taken.map(|()| picture)
}

fn run(command: &mut Command) -> Result<(), String> {
    let name = command.get_program().display().to_string();
    let output = command.output().map_err(|cause| format!("{name} does not start: {cause}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(format!("{name} failed: {}", String::from_utf8_lossy(&output.stderr))),
    }
}
