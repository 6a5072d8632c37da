//! `lineate schema`. Tests derive the schemas from the types that parse the files.

use clap::{Args, ValueEnum};

use super::Outcome;
use crate::{error::Error, output::Output};

const EXAMPLES: &str = "\
Examples:
  lineate schema > lineate.schema.json
  lineate schema settings > settings.schema.json

Editors with the YAML language server complete and check a file that begins with this line:
  # yaml-language-server: $schema=lineate.schema.json

The schema knows keys and types. `lineate apply --plan` also checks references, durations and SQL.";

/// Prints the JSON Schema of definition files, or of a server's settings
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The kind of file
    #[arg(value_enum, ignore_case = true, default_value = "definitions")]
    kind: FileKind,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum FileKind {
    Definitions,
    Settings,
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Outcome, Error> {
    output.text(match arguments.kind {
        FileKind::Definitions => include_str!("../../../../schemas/definitions.json"),
        FileKind::Settings => include_str!("../../../../schemas/settings.json"),
    })?;
    Ok(Outcome::Done)
}
