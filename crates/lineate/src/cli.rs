//! The command line: its options, and the errors for invalid ones.

use std::{env, io::Write, path::PathBuf, process::ExitCode};

use clap::{
    Args, CommandFactory, FromArgMatches, Parser,
    builder::styling::{AnsiColor, Styles},
    error::ErrorKind,
};

use lineate_ledger::render::{is_display_control, on_one_line};
use lineate_types::{DurationUs, Name, TimestampUs};

use crate::{
    command::Command,
    help, local_path,
    output::{Format, failure},
    this_build,
};

const STYLES: Styles = Styles::styled()
    .header(AnsiColor::Cyan.on_default().bold())
    .usage(AnsiColor::Cyan.on_default().bold())
    .literal(AnsiColor::Green.on_default())
    .placeholder(AnsiColor::White.on_default().dimmed());

const EXAMPLES: &str = "\
\u{1b}[1;36mA first tour:\u{1b}[0m
  lineate demo                                            the whole workflow, on generated data
  lineate --data-dir store apply features.yaml            define entities, views and services
  lineate --data-dir store ingest weather weather.parquet load history
  lineate --data-dir store get delay_model --entity origin=JFK
  lineate --data-dir store dataset create delays --spine labels.parquet --service delay_model
  lineate --data-dir store trace dataset:delays           what it was made from

With a server (`lineate serve --data-dir store`), use --addr instead of --data-dir, or neither for \
127.0.0.1:7401. Exit codes: 0 success, 1 failed or not verified, 2 wrong usage, 130 interrupted.";

/// A feature store and lineage database: features as they were known at any time, and where they came from
#[derive(Debug, Parser)]
#[command(name = "lineate", version = this_build::VERSION)]
#[command(styles = STYLES, after_help = EXAMPLES, max_term_width = 110)]
#[command(subcommand_required = true, arg_required_else_help = true)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Options that every command takes, before or after its name.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// Open a store without a server; init, apply, serve and demo create it
    #[arg(long, global = true, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Connect to this server, to the nodes of a cluster, or to unix:PATH [env: LINEATE_ADDR] [default: 127.0.0.1:7401]
    #[arg(long, global = true, value_name = "HOST:PORT,...")]
    pub(crate) addr: Option<String>,
    /// Project of names without one; lists show only this one [env: LINEATE_PROJECT] [default: the store's]
    #[arg(long, global = true, value_name = "PROJECT")]
    pub(crate) project: Option<Name>,
    /// Use TLS, and trust this authority [env: LINEATE_TLS_CA]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// Certificate to show, in PEM [env: LINEATE_TLS_CERT]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// Its private key [env: LINEATE_TLS_KEY]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) tls_key: Option<PathBuf>,
    /// Token to send, or @FILE with it [env: LINEATE_TOKEN]
    #[arg(long, global = true, value_name = "TOKEN")]
    pub(crate) token: Option<String>,
    /// How long a request may take, such as 10s [env: LINEATE_TIMEOUT]
    #[arg(long, global = true, value_name = "DURATION")]
    pub(crate) timeout: Option<DurationUs>,
    /// Output format: text or json; `show` and `trace` have more
    #[arg(long, global = true, value_name = "FORMAT", default_value = "text", hide_default_value = true)]
    pub(crate) format: Format,
}

/// Parses the command line of this process.
///
/// # Errors
/// It is invalid or asks for help, or has a URL in the place of a local path. So can the environment.
pub(crate) fn parse() -> Result<Cli, clap::Error> {
    let mut matches = Cli::command().try_get_matches().or_else(|refusal| match refusal.kind() {
        // The help is only laid out if it is shown.
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            help::grouped(Cli::command()).try_get_matches()
        }
        _ => Err(refusal),
    })?;
    local_path::check_arguments(&matches)
        .and_then(|()| local_path::check_environment(env::var_os))
        .map_err(|why| clap::Error::raw(ErrorKind::ValueValidation, format!("{why}\n")))?;
    Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut Cli::command()))
}

/// Parses a time of an option. A date means 00:00 UTC, as in labels.
pub(crate) fn time(text: &str) -> Result<TimestampUs, String> {
    let with = |suffix: &str| format!("{text}{suffix}").parse::<TimestampUs>();
    with("").or_else(|cause| {
        with("T00:00:00Z").map_err(|_| match with("Z") {
            Ok(_) => format!("`{text}` has no zone; add `Z` for UTC, or an offset such as `+02:00`"),
            Err(_) => cause.to_string(),
        })
    })
}

/// Prints why the command line was not run. Help and version are not errors.
pub(crate) fn refuse(refusal: &clap::Error) -> ExitCode {
    let wanted = matches!(
        refusal.kind(),
        ErrorKind::DisplayHelp
            | ErrorKind::DisplayVersion
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    );
    let arguments = || env::args_os().map(|argument| argument.to_string_lossy().into_owned());
    if !wanted && asks_for_json(arguments()) {
        failure::print_usage_json(refusal);
    } else if !wanted && arguments().any(|argument| argument.contains(is_display_control)) {
        // The error quotes arguments as they are.
        let escaped = Cli::try_parse_from(arguments().map(|argument| on_one_line(&argument))).err();
        let text = escaped.as_ref().unwrap_or(refusal).render().to_string();
        let _ = text.lines().try_for_each(|line| writeln!(std::io::stderr(), "{}", on_one_line(line)));
    } else {
        // Nothing can be reported if standard error is closed.
        let _ = refusal.print();
        let _ = std::io::stderr().flush();
    }
    match refusal.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => ExitCode::SUCCESS,
        _ => ExitCode::from(2),
    }
}

/// Whether a command line that does not parse asks for JSON errors.
fn asks_for_json(arguments: impl Iterator<Item = String>) -> bool {
    let mut previous = String::new();
    for argument in arguments {
        if argument == "--format=json" || (previous == "--format" && argument == "json") {
            return true;
        }
        previous = argument;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_action_names_commands_and_options_that_exist() {
        fn takes(command: &clap::Command, option: &str) -> bool {
            command.get_arguments().any(|argument| argument.get_long() == Some(option))
        }
        fn is_taken_anywhere(command: &clap::Command, option: &str) -> bool {
            takes(command, option) || command.get_subcommands().any(|inner| is_taken_anywhere(inner, option))
        }

        let program = Cli::command();
        for action in lineate_types::Action::examples() {
            let text = action.text();
            let words: Vec<&str> = text.trim_matches('`').split(' ').collect();
            let mut options = words.iter().filter_map(|word| word.strip_prefix("--"));
            let ["lineate", names @ ..] = words.as_slice() else {
                assert!(options.all(|option| is_taken_anywhere(&program, option)), "{text}");
                continue;
            };

            // The words after the innermost command are its arguments.
            let mut command = &program;
            for name in names {
                let Some(inner) = command.find_subcommand(name) else { break };
                command = inner;
            }
            assert!(!command.is_subcommand_required_set(), "{text} names no command");
            assert!(options.all(|option| takes(command, option) || takes(&program, option)), "{text}");
        }
    }

    #[test]
    fn every_path_argument_takes_or_refuses_urls() {
        let (mut commands, mut paths) = (vec![(Cli::command(), Vec::new())], 0);
        while let Some((command, mut words)) = commands.pop() {
            words.push(command.get_name().to_owned());
            commands.extend(command.get_subcommands().map(|inner| (inner.clone(), words.clone())));
            for argument in command.get_arguments() {
                let mut names = argument.get_value_names().into_iter().flatten();
                if !names.any(|name| ["FILE", "DIR", "PATH"].contains(&name.as_str())) {
                    continue;
                }
                let before: Vec<String> = match argument.get_long() {
                    Some(long) => vec![format!("--{long}")],
                    None => command
                        .get_positionals()
                        .take_while(|other| *other != argument)
                        .map(|_| "name".into())
                        .collect(),
                };
                let takes_urls = local_path::takes_urls(&words[1..].join(" "), argument.get_id().as_str());
                for (path, is_refused) in [
                    ("s3://bucket/a.csv", !takes_urls),
                    ("s3://key:secret@bucket/a.csv", true),
                    ("https://host/a.csv", true),
                    ("gs:/a.csv", true),
                    ("./s3:/a.csv", false),
                    ("C:/a.csv", false),
                ] {
                    let line = [&words[..], &before, &[path.to_owned()]].concat();
                    // Other required arguments are missing.
                    let matches = Cli::command().ignore_errors(true).get_matches_from(&line);
                    assert_eq!(local_path::check_arguments(&matches).is_err(), is_refused, "{line:?}");
                }
                paths += 1;
            }
        }
        assert!(paths > 30, "{paths}");
    }

    #[test]
    fn global_options_go_before_or_after_the_command() {
        for line in [
            "lineate --data-dir d --format json get s --entity k=v",
            "lineate get --data-dir d s --entity k=v --format json",
            "lineate --format json dataset list --data-dir d",
            "lineate dataset --data-dir d list --format json",
        ] {
            let cli = Cli::try_parse_from(line.split(' ')).expect(line);
            assert_eq!(cli.global.data_dir, Some("d".into()), "{line}");
            assert_eq!(cli.global.format, Format::Json, "{line}");
        }
    }

    #[test]
    fn delete_is_understood_as_remove() {
        let cli = Cli::try_parse_from(["lineate", "delete", "model:m"]).expect("parses");
        assert!(matches!(cli.command, Command::Remove(_)));
    }

    #[test]
    fn a_date_means_its_first_moment_in_utc() {
        assert_eq!(time("2013-06-01").ok(), "2013-06-01T00:00:00Z".parse().ok());
        assert_eq!(time("2013-06-01T14:00:00+02:00"), Ok(TimestampUs(1_370_088_000_000_000)));
        assert!(time("2005-03-15 12:00").is_err_and(|why| why.contains("add `Z`")));
        for text in ["2013-06-01T14:00:00", "2013-06-31", "2013", "yesterday", ""] {
            assert!(time(text).is_err(), "{text}");
        }
    }

    #[test]
    fn json_is_recognised_in_lines_that_do_not_parse() {
        let asks = |line: &str| asks_for_json(line.split(' ').map(str::to_owned));
        assert!(asks("lineate --format json nonsense"));
        assert!(asks("lineate nonsense --format=json"));
        assert!(!asks("lineate json --format text"));
    }
}
