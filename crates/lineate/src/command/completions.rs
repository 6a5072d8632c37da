//! `lineate completions`.

use clap::{Args, CommandFactory};
use clap_complete::Shell;

use super::Outcome;
use crate::{cli::Cli, error::Error, output::Output};

const EXAMPLES: &str = "\
Examples:
  eval \"$(lineate completions bash)\"      in ~/.bashrc
  eval \"$(lineate completions zsh)\"       in ~/.zshrc, after compinit
  lineate completions fish | source       in ~/.config/fish/config.fish

The script completes commands, options and paths, but no names of views or models.";

/// Prints a script that completes commands and options in a shell
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The shell
    #[arg(value_enum, ignore_case = true)]
    shell: Shell,
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Outcome, Error> {
    // The generator panics if it cannot write, as to a closed pipe.
    let mut script: Vec<u8> = Vec::new();
    let mut program = Cli::command().mut_arg("format", |format| format.value_parser(["text", "json"]));
    clap_complete::generate(arguments.shell, &mut program, "lineate", &mut script);
    output.text(&String::from_utf8_lossy(&script))?;
    Ok(Outcome::Done)
}
