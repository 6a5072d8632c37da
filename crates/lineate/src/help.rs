//! Groups the commands in `lineate --help` by task. clap has one heading for all, so the headings are put into the text that it renders.

use clap::Command;

/// clap adds `help` to the last group.
const GROUPS: [(&str, &[&str]); 9] = [
    ("Get started", &["demo", "tutorial", "init", "serve", "ui"]),
    (
        "Define features",
        &["infer", "preview", "apply", "show", "search", "default-project", "retire", "remove"],
    ),
    ("Write rows", &["ingest", "push", "source", "fill", "refresh", "withdraw", "backdate"]),
    ("Read features", &["get", "sql", "export"]),
    ("Train and monitor models", &["dataset", "model", "run", "check"]),
    ("Follow lineage", &["trace", "diff", "explain", "recall", "link"]),
    ("Audit and erase", &["verify", "approve", "evidence", "ledger", "report", "erase", "rehash"]),
    ("Operate a store", &["cluster", "health", "access", "backup", "restore", "upgrade", "accept-clock"]),
    ("Get help in editors and shells", &["schema", "completions"]),
];

/// The same command line, with groups in its help.
pub(crate) fn grouped(program: Command) -> Command {
    let mut sorted = program.clone().mut_subcommands(|command| {
        let position = names().position(|name| name == command.get_name());
        command.display_order(position.unwrap_or(usize::MAX))
    });
    let (header, literal) = (*program.get_styles().get_header(), *program.get_styles().get_literal());
    let plain = sorted.render_help().ansi().to_string();
    let mut text = plain.replacen(&format!("\n{header}Commands:{header:#}\n"), "", 1);
    for (heading, first) in GROUPS.iter().filter_map(|(heading, names)| Some((heading, names.first()?))) {
        let entry = format!("\n  {literal}{first}{literal:#} ");
        text = text.replacen(&entry, &format!("\n\n{header}{heading}:{header:#}{entry}"), 1);
    }
    program.override_help(text)
}

fn names() -> impl Iterator<Item = &'static str> {
    GROUPS.into_iter().flat_map(|(_, names)| names).copied()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn every_command_is_in_one_group() {
        let program = Cli::command();
        let mut commands: Vec<&str> = program
            .get_subcommands()
            .filter(|command| !command.is_hide_set())
            .map(Command::get_name)
            .collect();
        let mut listed: Vec<&str> = names().collect();
        commands.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, commands, "add a new command to GROUPS");
    }

    #[test]
    fn each_heading_stands_above_its_commands() {
        let help = grouped(Cli::command().term_width(0)).render_help().to_string();
        for (heading, names) in GROUPS {
            let group = help.split("\n\n").find_map(|part| part.strip_prefix(heading)).expect(heading);
            let shown = group.lines().skip(1).filter_map(|line| line.split_whitespace().next());
            assert_eq!(shown.filter(|name| *name != "help").collect::<Vec<_>>(), names, "{help}");
        }
        assert!(!help.contains("Commands:"), "{help}");
    }
}
