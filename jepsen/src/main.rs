//! Runs of faults from the command line: as many crashes as one has time for.

mod next_release;

use std::{env, io::Write, path::PathBuf, process::ExitCode, time::Duration};

use clap::{Args, Parser, Subcommand};
use lineate_harness::{program, sandbox, until_stopped};
use lineate_jepsen::{
    Error, Result,
    lossyfs::LossyFs,
    matrix::{self, Fault},
    scenario::{Place, cluster, crash, full_disk, say},
};

/// How long a server works before something happens to it, at most, unless something else is asked for.
const LONGEST_LIFE_MS: u64 = 2_500;

/// Breaks a real Lineate server, and holds what comes back against what it promised.
#[derive(Debug, Parser)]
#[command(
    name = "lineate-jepsen",
    version,
    after_help = "docs/testing.md tells what is broken, and what is checked."
)]
struct Cli {
    #[command(subcommand)]
    scenario: Scenario,
}

#[derive(Debug, Subcommand)]
enum Scenario {
    /// Break clusters of three and five nodes in every way, for as long as there is time, and write a report
    Matrix(Matrix),
    /// Kill the server (SIGKILL) at random moments
    Kill(Crashes),
    /// Kill nodes of a cluster (SIGKILL), or cut them off, at random moments
    Cluster(Crashes),
    /// Pause, restart, replace and remove nodes of a cluster, fill a disk, and set a clock (needs root and faketime)
    Operation(Crashes),
    /// Upgrade the nodes of a cluster to the next release in turn, while clients work
    Upgrade {
        /// What decides the workload
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Cut the power, or let every fsync fail, at random moments (needs FUSE)
    Power(Crashes),
    /// Fill the disk, then give the space back (needs root)
    FullDisk {
        /// What decides the workload
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Serve a node with the next release (started by `upgrade`)
    #[command(hide = true)]
    Serve(next_release::Arguments),
}

#[derive(Debug, Clone, Copy, Args)]
struct Crashes {
    /// How many crashes
    #[arg(long, default_value_t = 100)]
    crashes: u32,
    /// What decides when and how
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How long a server works before its crash, at most, in milliseconds
    #[arg(long, default_value_t = LONGEST_LIFE_MS)]
    longest_life_ms: u64,
}

#[derive(Debug, Args)]
struct Matrix {
    /// How long to begin new clusters; 0 ends after the first one
    #[arg(long, default_value_t = 120)]
    minutes: u64,
    /// What decides the first cluster. Each further one has the next seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Where to write the report, after each cluster
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Only clusters of this size
    #[arg(long, value_parser = clap::value_parser!(u8).range(3..=7))]
    nodes: Vec<u8>,
    /// Only this fault; can be repeated
    #[arg(long = "fault", value_name = "FAULT")]
    faults: Vec<Fault>,
    /// How long each cluster is broken
    #[arg(long, default_value_t = 40)]
    seconds: u64,
    /// Do everything to one cluster, once each. This takes about a minute
    #[arg(long)]
    short: bool,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(cause) => return failed(&Error::Harness(cause.to_string())),
    };
    // A node shuts down cleanly by itself.
    let is_node = matches!(cli.scenario, Scenario::Serve(_));
    let work = run(cli.scenario);
    let ended = runtime.block_on(async { if is_node { work.await } else { until_stopped(work).await } });
    ended.unwrap_or_else(|error| failed(&error))
}

async fn run(scenario: Scenario) -> Result<ExitCode> {
    let summary = match scenario {
        Scenario::Matrix(matrix) => return run_matrix(matrix).await,
        Scenario::Kill(crashes) => crash(Place::ordinary()?, crashes).await?,
        Scenario::Cluster(Crashes { crashes: faults, seed, longest_life_ms }) => {
            let summary = cluster::run(cluster::Options { faults, seed, longest_life_ms }).await?;
            format!("{summary:#?}")
        }
        Scenario::Operation(Crashes { crashes: kills, seed, longest_life_ms }) => {
            let summary = cluster::operate(cluster::Options { faults: kills, seed, longest_life_ms }).await?;
            format!("{summary:#?}")
        }
        Scenario::Upgrade { seed } => {
            let next = env::current_exe().map_err(|cause| Error::io("find", "this program", cause))?;
            let options = cluster::Options { faults: 0, seed, longest_life_ms: LONGEST_LIFE_MS };
            format!("{:#?}", cluster::upgrade(options, &next).await?)
        }
        Scenario::Power(crashes) => match LossyFs::refusal() {
            Some(why) => return Err(Error::Unable(why)),
            None => crash(Place::lossy()?, crashes).await?,
        },
        Scenario::FullDisk { seed } => format!("{:#?}", full_disk::run(seed).await?),
        Scenario::Serve(arguments) => {
            next_release::serve(arguments).await?;
            return Ok(ExitCode::SUCCESS);
        }
    };
    let _ = writeln!(std::io::stdout(), "{summary}");
    Ok(ExitCode::SUCCESS)
}

/// Runs the matrix in a sandbox, where each node can have a network of its own, or else here.
async fn run_matrix(matrix: Matrix) -> Result<ExitCode> {
    if !sandbox::is_inside() {
        match sandbox::refusal() {
            None => {
                // Built here, because there is no network inside.
                let ended = sandbox::run_inside(&[("LINEATE_BIN", program()?.as_os_str())]).await?;
                let code = ended.code().and_then(|code| u8::try_from(code).ok());
                return Ok(code.map_or(ExitCode::FAILURE, ExitCode::from));
            }
            Some(why) => {
                say(&format!("all nodes are on loopback, because there can be no network namespaces: {why}"))
            }
        }
    }
    let Matrix { minutes, seed, report, nodes, faults, seconds, short } = matrix;
    let (length, trial) = (Duration::from_secs(60 * minutes), Duration::from_secs(seconds));
    let options = matrix::Options { length, seed, report, nodes, faults, trial, is_short: short };
    let report = matrix::run(&options).await?;
    let _ = writeln!(std::io::stdout(), "{report}");
    Ok(if report.is_clean() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn crash(place: Place, crashes: Crashes) -> Result<String> {
    let Crashes { crashes, seed, longest_life_ms } = crashes;
    let summary = crash::run(place, crash::Options { crashes, seed, longest_life_ms }).await?;
    Ok(format!("{summary:#?}"))
}

fn failed(error: &Error) -> ExitCode {
    let again = std::env::args().skip(1).collect::<Vec<_>>().join(" ");
    let _ = writeln!(
        std::io::stderr(),
        "{}\nagain: cargo run --profile quick -p lineate-jepsen -- {again}",
        error.chain()
    );
    ExitCode::FAILURE
}
