//! The options that training sets and previews have in common.

use clap::{Args, ValueEnum};
use lineate_client::v1::Target;
use lineate_types::{DurationUs, TimestampUs};

use crate::cli;

/// Which rows count as known at a label's time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Mode {
    Known,
    Event,
    Served,
}

impl Mode {
    /// A mode as in requests.
    pub(crate) fn text(mode: Option<Self>) -> String {
        let text = match mode {
            None => "",
            Some(Self::Known) => "known",
            Some(Self::Event) => "event",
            Some(Self::Served) => "served",
        };
        text.to_owned()
    }
}

/// Labels from later rows.
#[derive(Debug, Default, Args)]
pub(crate) struct TargetArguments {
    /// Add a label from later rows, such as `trips=stats.trips_28d+28d`; can be repeated
    #[arg(long = "target", value_name = "NAME=FEATURE+AFTER", value_parser = target)]
    pub(crate) targets: Vec<Target>,
    /// Targets for later times than this are null [default: the snapshot]
    #[arg(long, value_name = "TIME", value_parser = cli::time, requires = "targets")]
    pub(crate) complete_until: Option<TimestampUs>,
}

fn target(text: &str) -> Result<Target, String> {
    let parts = text.split_once('=').and_then(|(name, rest)| Some((name, rest.split_once('+')?)));
    let (name, (feature, after)) =
        parts.ok_or("write NAME=VIEW.FEATURE+AFTER, such as trips=stats.trips_28d+28d")?;
    let after = after.trim().parse::<DurationUs>().map_err(|cause| cause.to_string())?;
    Ok(Target { name: name.trim().to_owned(), feature: feature.trim().to_owned(), after_us: after.0 })
}
