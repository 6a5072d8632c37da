//! Help that teaches: every command says what it is for and shows how it is used.

use std::{path::Path, process::Command};

use crate::program::{run_command, run_in};

const COMMANDS: [&str; 87] = [
    "demo",
    "tutorial",
    "init",
    "serve",
    "ui",
    "infer",
    "apply",
    "preview",
    "schema",
    "default-project",
    "show",
    "search",
    "ingest",
    "fill",
    "check",
    "model evaluate",
    "refresh",
    "withdraw",
    "push",
    "source",
    "source status",
    "source wait",
    "source pause",
    "source resume",
    "source retry",
    "source replay",
    "export",
    "get",
    "sql",
    "dataset",
    "dataset create",
    "dataset list",
    "dataset show",
    "dataset pull",
    "dataset verify",
    "dataset certify",
    "model",
    "model register",
    "model list",
    "model pull",
    "model promote",
    "model remove-alias",
    "run",
    "run start",
    "run event",
    "run finish",
    "run list",
    "link",
    "trace",
    "diff",
    "recall",
    "approve",
    "erase",
    "rehash",
    "remove",
    "retire",
    "verify",
    "evidence",
    "backup",
    "backup list",
    "backup verify",
    "backup prune",
    "restore",
    "upgrade",
    "ledger",
    "ledger checkpoint",
    "ledger prove",
    "ledger new-key",
    "ledger replace-key",
    "cluster",
    "cluster up",
    "cluster certificates",
    "cluster found",
    "cluster replace",
    "cluster remove",
    "cluster lead",
    "cluster grow",
    "cluster recover",
    "cluster compare",
    "cluster status",
    "health",
    "access",
    "access grant",
    "access list",
    "access revoke",
    "accept-clock",
    "completions",
];

#[test]
fn every_command_has_help_that_fits_a_screen() {
    for command in COMMANDS {
        let arguments: Vec<&str> = command.split(' ').chain(["--help"]).collect();
        let help = run_in(Path::new("."), &arguments, "").text();
        assert!(help.contains("Usage: lineate"), "{command}: {help}");
        let widest = help.lines().map(|line| line.chars().count()).max();
        assert!(widest <= Some(110), "{command}: {help}");
    }
}

#[test]
fn commands_that_take_much_show_examples() {
    for command in [
        "apply",
        "ingest",
        "push",
        "source status",
        "source wait",
        "source resume",
        "get",
        "dataset create",
        "dataset verify",
        "model register",
        "run start",
        "link",
        "trace",
        "verify",
        "evidence",
        "backup",
        "restore",
        "upgrade",
        "serve",
        "access grant",
    ] {
        let arguments: Vec<&str> = command.split(' ').chain(["-h"]).collect();
        let help = run_in(Path::new("."), &arguments, "").text();
        assert!(help.contains(&format!("\n  lineate {command} ")), "{command}: {help}");
    }
}

#[test]
fn help_is_also_a_command() {
    for command in ["", "apply", "dataset create"] {
        let words = || command.split(' ').filter(|word| !word.is_empty());
        let asked: Vec<&str> = ["help"].into_iter().chain(words()).collect();
        let option: Vec<&str> = words().chain(["--help"]).collect();
        let [asked, option] = [asked, option].map(|arguments| run_in(Path::new("."), &arguments, "").text());
        assert_eq!(asked, option, "{command}");
    }
}

#[test]
fn the_first_help_names_every_command_and_the_version_is_told() {
    let help = run_in(Path::new("."), &["--help"], "").text();
    for command in COMMANDS.iter().filter(|command| !command.contains(' ')) {
        assert!(help.contains(&format!("\n  {command} ")), "{command}: {help}");
    }
    assert!(run_in(Path::new("."), &["--version"], "").text().starts_with("lineate "));
}

#[test]
fn every_way_to_the_first_help_shows_the_groups() {
    for arguments in [&["--help"][..], &["-h"], &[]] {
        let run = run_in(Path::new("."), arguments, "");
        let help = run.stdout + &run.stderr;
        assert!(help.contains("\n\nWrite rows:\n  ingest "), "{help}");
    }
}

#[test]
fn shells_complete_commands_and_options() {
    let script = |shell| run_in(Path::new("."), &["completions", shell], "").text();
    for shell in ["zsh", "fish", "powershell", "elvish"] {
        assert!(script(shell).contains("spine-sql"), "{shell}");
    }
    let bash = script("bash");
    for (before, word, expected) in [
        ("", "ing", "ingest"),
        ("dataset create", "--spine-s", "--spine-sql"),
        ("model remove-alias", "--data", "--data-dir"),
    ] {
        let typed = format!("COMP_WORDS=(lineate {before} {word}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))");
        let input = format!("{bash}\n{typed}; _lineate lineate {word}; echo \"${{COMPREPLY[@]}}\"");
        assert_eq!(run_command(&mut Command::new("bash"), &input).text().trim(), expected);
    }
}

#[test]
fn both_ways_to_remove_an_alias_name_each_other() {
    let help = |arguments: &[&str]| run_in(Path::new("."), arguments, "").text();
    assert!(help(&["remove", "--help"]).contains("`lineate model remove-alias`"));
    assert!(help(&["model", "remove-alias", "--help"]).contains("`lineate remove model:late@production`"));
}
