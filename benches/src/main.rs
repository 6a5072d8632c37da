//! `lineate-bench`: makes the report, or tries everything once and tiny.

// The futures of the workloads are deeply nested.
#![recursion_limit = "256"]

use std::{
    collections::BTreeMap,
    env, fs,
    panic::AssertUnwindSafe,
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::{Args, Parser, Subcommand, ValueEnum};
use futures::FutureExt;
use lineate_bench::{
    Error, Result,
    data::{Job, flights, payments},
    floor::echo,
    lineage::{self, Lineage},
    peer::{etcd, python, redis},
    report::{self, Goal, Machine, Part, Results, Steal},
    scale::Scale,
    workload::{Bench, Skip, Workload},
};
use lineate_harness::{program, until_stopped};
use tokio::time::timeout;

const REPORT: &str = "benches/REPORT.md";
/// The results that the report shows.
const RESULTS: &str = "benches/results";
/// The directory for other results, beside this program.
const OTHER_RESULTS: &str = "bench-results";
/// How long the smoke test may take. It takes a few minutes unless something hangs.
const SMOKE_DEADLINE: Duration = Duration::from_secs(900);
/// How long one workload may take, unless it is a script. The longest takes a quarter of an hour unless something hangs.
const WORKLOAD_DEADLINE: Duration = Duration::from_secs(2_700);

const NO_FLIGHTS: Skip = Skip::new("skip[flights-data]: the data is not here; `cargo xtask python` makes it");
const NO_PYTHON: Skip = Skip::new("skip[no-python3]: no python3 of 3.14 or later with the venv module");
const NO_REDIS: Skip = Skip::new("skip[no-redis-server]: redis-server is not installed");
const NO_ETCD: Skip = Skip::new("skip[no-etcd-server]: etcd is not installed");

/// Measures Lineate beside floors and peers.
#[derive(Debug, Parser)]
#[command(name = "lineate-bench", subcommand_required = true, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Measures what was not measured for this program yet, and writes benches/REPORT.md, its chart and the table of the README
    ///
    /// All of it takes several hours on two cores. The page is written after each workload, and can be made in several runs: the last
    /// result of each workload is kept in benches/results. With --output, the checkout is left alone. Goals and whether they are met go to
    /// standard error.
    Report(ReportArguments),
    /// Tries almost everything once and tiny, in a few minutes: whether it works, not how fast
    Smoke(Shared),
    /// Measures a ledger that is kept, and traces in it beside other programs
    Lineage(Lineage),
    /// Answers lookups with prepared replies (the floor; started by the others)
    #[command(hide = true)]
    Echo {
        /// Files with replies
        replies: Vec<PathBuf>,
    },
}

#[derive(Debug, Args)]
struct ReportArguments {
    #[command(flatten)]
    shared: Shared,
    /// Times every figure is taken
    #[arg(long, default_value_t = Scale::RUNS, requires = "output", value_parser = clap::value_parser!(u8).range(1..))]
    runs: u8,
    /// Where the page goes; its chart goes beside it [default: benches/REPORT.md]
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// The share of the rows, keys and labels of generated histories and of the entities in memory, such as 0.1, and the scale of TPC-H
    #[arg(long, value_name = "SHARE", default_value_t = 1.0, requires = "output", value_parser = share)]
    scale: f64,
    /// Keeps generated histories in this directory, for the next report. All of them take 25 GB
    #[arg(long, value_name = "DIR")]
    generated: Option<PathBuf>,
}

#[derive(Debug, Args)]
struct Shared {
    /// The program to measure [default: LINEATE_BIN, or built from this checkout]
    #[arg(long, value_name = "PATH")]
    lineate: Option<PathBuf>,
    /// A directory on the disk to measure [default: the target directory]
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
    /// Only these workloads, and again if they were measured before
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Workload>,
}

/// What a page is made from, and where it goes.
struct Plan {
    scale: Scale,
    flights: std::result::Result<Job, Skip>,
    /// Where generated histories are kept. Otherwise they are removed.
    generated: Option<PathBuf>,
    /// Where results are kept. Otherwise everything is measured.
    results: Option<PathBuf>,
    /// The workloads that run unless others are asked for.
    usual: Vec<Workload>,
    output: PathBuf,
}

fn share(text: &str) -> std::result::Result<f64, String> {
    let share = text.parse::<f64>().ok().filter(|share| *share > 0.0 && *share <= 100.0);
    share.ok_or_else(|| "expected a number above 0".to_owned())
}

impl Shared {
    /// The program to measure.
    fn program(&self) -> Result<PathBuf> {
        match &self.lineate {
            Some(path) => path.canonicalize().map_err(Error::file(path)),
            None => Ok(program()?),
        }
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let work = async {
        match Cli::parse().command {
            Command::Report(arguments) => write_report(arguments).await,
            Command::Smoke(shared) => smoke(&shared).await,
            Command::Lineage(wanted) => lineage::run(&wanted).await,
            Command::Echo { replies } => echo::serve(&replies).await,
        }
    };
    match until_stopped(work).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}", explained(&error));
            ExitCode::FAILURE
        }
    }
}

async fn write_report(arguments: ReportArguments) -> Result<()> {
    let root = xtask::tree::root();
    let kind = Machine::build_kind(&arguments.shared.program()?);
    if kind != "release" {
        let published = root.join(REPORT).canonicalize().ok();
        if arguments.output.as_ref().is_none_or(|output| output.canonicalize().ok() == published) {
            return Err(Error::NoReleaseBuild(kind));
        }
        eprintln!("bench: this is not a release build ({kind}); do not publish its figures");
    }
    // It also makes the flights.
    python::prepare(&root)?;
    let data = env::var_os("LINEATE_FLIGHTS");
    let data = data.map_or_else(|| root.join(xtask::python::FLIGHTS), PathBuf::from);
    let flights = flights::job(&root, &data).ok_or(NO_FLIGHTS);
    if let Err(skip) = &flights {
        eprintln!("{}", skip.report);
    }
    let results = match arguments.output {
        None => root.join(RESULTS),
        Some(_) => {
            // A report also has the workloads of earlier runs, which must be of the same kind of build.
            let of_kind = target()?.join(OTHER_RESULTS).join(&kind);
            of_kind.join(format!("{}-runs-at-{}", arguments.runs, arguments.scale))
        }
    };
    let plan = Plan {
        scale: Scale { histories: arguments.scale, ..Scale::report(arguments.runs.into()) },
        flights,
        generated: arguments.generated,
        results: Some(results),
        usual: Workload::value_variants().to_vec(),
        output: arguments.output.unwrap_or_else(|| root.join(REPORT)),
    };
    run(root, &arguments.shared, plan).await
}

async fn smoke(shared: &Shared) -> Result<()> {
    let plan = Plan {
        scale: Scale::smoke(),
        // They are not tiny data, so they are left out here whether they are there or not.
        flights: Err(Skip::new("left out of the smoke test")),
        generated: None,
        results: None,
        usual: Workload::SMOKE.to_vec(),
        output: target()?.join("bench-smoke.md"),
    };
    let smoke = timeout(SMOKE_DEADLINE, run(xtask::tree::root(), shared, plan)).await;
    smoke.unwrap_or(Err(Error::Hangs(SMOKE_DEADLINE)))
}

/// The directory of this program.
fn target() -> Result<PathBuf> {
    let own_program = env::current_exe().map_err(Error::file("this program"))?;
    Ok(own_program.parent().map_or_else(PathBuf::new, Path::to_owned))
}

/// Runs the workloads that are asked for, and writes the page after each. One that fails does not stop the others.
async fn run(root: PathBuf, shared: &Shared, plan: Plan) -> Result<()> {
    let Plan { scale, flights, generated, results, usual, output } = plan;
    let lineate = shared.program()?;
    let above = shared.scratch.clone().map_or_else(target, Ok)?;
    let scratch =
        tempfile::Builder::new().prefix("bench-").tempdir_in(&above).map_err(Error::file(&above))?;
    let results = Results::open(results.unwrap_or_else(|| scratch.path().join(OTHER_RESULTS)))?;
    let program = report::identify(&lineate)?;
    let mut bench = Bench {
        payments: payments::write(&root, scratch.path(), &scale.data)?,
        flights,
        keeps_generated: generated.is_some(),
        generated: generated.unwrap_or_else(|| scratch.path().join("generated")),
        python: python::prepare(&root)?.ok_or(NO_PYTHON),
        redis: redis::version().ok_or(NO_REDIS),
        etcd: etcd::version().ok_or(NO_ETCD),
        root,
        scratch: scratch.path().to_owned(),
        lineate,
        own_program: env::current_exe().map_err(Error::file("this program"))?,
        scale,
    };
    for skip in [bench.python.as_ref().err(), bench.redis.as_ref().err(), bench.etcd.as_ref().err()] {
        skip.into_iter().for_each(|skip| eprintln!("{}", skip.report));
    }
    let conditions = conditions(&bench);
    let measured =
        Workload::value_variants().iter().map(|workload| (*workload, results.load(&workload.name())));
    let mut parts: BTreeMap<Workload, Part> =
        measured.filter_map(|(workload, part)| Some((workload, part?))).collect();
    let mut failed = Vec::new();
    for workload in Workload::value_variants() {
        let is_wanted = match shared.only.is_empty() {
            true => {
                usual.contains(workload) && parts.get(workload).is_none_or(|part| part.program != program)
            }
            false => shared.only.contains(workload),
        };
        if !is_wanted {
            continue;
        }
        // What it leaves behind is removed before the next one.
        let place = tempfile::tempdir_in(scratch.path()).map_err(Error::file(scratch.path()))?;
        bench.scratch = place.path().to_owned();
        match measure(&bench, *workload, &program, &conditions).await {
            Ok(part) => {
                results.save(&workload.name(), &part)?;
                parts.insert(*workload, part);
            }
            Err(error) => {
                eprintln!("bench: {} failed: {}", workload.name(), explained(&error));
                failed.push(workload.name());
            }
        }
        write_page(&output, &bench, &parts)?;
    }
    write_page(&output, &bench, &parts)?;
    eprintln!("bench: wrote {}", output.display());
    if failed.is_empty() { Ok(()) } else { Err(Error::Workloads(failed.join(", "))) }
}

async fn measure(
    bench: &Bench,
    workload: Workload,
    program: &str,
    conditions: &[(String, String)],
) -> Result<Part> {
    let (steal, began) = (Steal::watch(), Instant::now());
    let mut section =
        match timeout(WORKLOAD_DEADLINE, AssertUnwindSafe(workload.run(bench)).catch_unwind()).await {
            Ok(Ok(ended)) => ended?,
            Ok(Err(_)) => return Err(Error::Wrong("it panicked".into())),
            Err(_) => return Err(Error::Hangs(WORKLOAD_DEADLINE)),
        };
    section.goals.retain(Goal::is_measured);
    if !section.goals.is_empty() {
        eprint!("{}", report::table(&report::goals(&section)));
    }
    let minutes = began.elapsed().as_secs_f64() / 60.0;
    eprintln!("bench: {} took {minutes:.1} minutes", workload.name());
    let (program, mut conditions) = (program.to_owned(), conditions.to_vec());
    conditions.push(("runs".to_owned(), workload.runs(&bench.scale).to_string()));
    Ok(Part { program, conditions, date: report::today(), minutes, steal: steal.share(), section })
}

fn write_page(output: &Path, bench: &Bench, parts: &BTreeMap<Workload, Part>) -> Result<()> {
    let (workloads, chart) = (Workload::with_parts(parts), output.with_extension("svg"));
    fs::write(&chart, report::chart(&workloads)).map_err(Error::file(&chart))?;
    let page = report::render(&chart.file_name().unwrap_or_default().to_string_lossy(), &workloads);
    fs::write(output, page).map_err(Error::file(output))?;
    if output == bench.root.join(REPORT) {
        let path = bench.root.join("README.md");
        let old = fs::read_to_string(&path).map_err(Error::file(&path))?;
        fs::write(&path, report::readme(&old, &workloads)?).map_err(Error::file(&path))?;
    }
    Ok(())
}

/// Facts of the machine and the checkout, and the versions of the peers.
fn conditions(bench: &Bench) -> Vec<(String, String)> {
    let python = bench.python.iter().flat_map(|interpreter| python::versions(interpreter));
    let redis = bench.redis.iter().map(|version| format!("Redis {version}"));
    let etcd = bench.etcd.iter().map(|version| format!("etcd {version}"));
    let peers: Vec<String> = python.chain(redis).chain(etcd).collect();
    let peers = if peers.is_empty() { "none".to_owned() } else { peers.join(", ") };
    let Machine { facts } = Machine::read(&bench.root, &bench.scratch, &bench.lineate);
    facts.into_iter().chain([("peers", peers)]).map(|(name, value)| (name.to_owned(), value)).collect()
}

/// An error with all that caused it.
fn explained(error: &Error) -> String {
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(error) = cause {
        text += &format!(": {error}");
        cause = error.source();
    }
    text
}
