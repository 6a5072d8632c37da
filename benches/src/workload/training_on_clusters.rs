//! The training set of W1 on clusters. With more nodes than copies of a file, the node that makes it lacks segments. It reads them on other
//! nodes, or lets these join what they hold.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use lineate_client::{Client, UploadSource, v1::CreateDatasetRequest};
use lineate_harness::Cluster;
use tokio::time::sleep;

use super::{Bench, tell};
use crate::{
    Error, Result,
    data::{Job, file, histories::Histories},
    load::{CpuTime, Spread},
    report::{Goal, Section, Table, cell, figure, ratio, whole},
    server,
};

/// Nodes of a cluster, and their settings in the section `cluster`.
const CLUSTERS: [(u16, &str); 5] =
    [(1, ""), (3, ""), (3, "spread_joins: true"), (5, "remote_joins: false"), (5, "")];
/// How long files may take to be on all nodes that are to hold them.
const PATIENCE: Duration = Duration::from_secs(600);
const PAUSE: Duration = Duration::from_millis(100);

/// One training set.
struct Made {
    seconds: f64,
    leader_cpu_s: f64,
    all_cpu_s: f64,
    /// Ranges of all views that other nodes joined.
    elsewhere: usize,
    hashes: Vec<String>,
}

pub(super) async fn run(bench: &Bench) -> Result<Section> {
    let (_, job) = bench.generate("W1", &Histories::W1)?;
    let columns = [
        "nodes",
        "ranges joined elsewhere",
        "seconds",
        "of one node",
        "CPU seconds of the leader",
        "of all nodes",
    ];
    let mut table = Table::new("W1 on clusters", &columns);
    let (mut all_seconds, mut hashes) = (Vec::<Spread>::new(), None::<Vec<Vec<String>>>);
    for (nodes, joins) in CLUSTERS {
        let made = take(bench, &job, nodes, joins).await?;
        let found: Vec<Vec<String>> = made.iter().map(|made| made.hashes.clone()).collect();
        if *hashes.get_or_insert_with(|| found.clone()) != found {
            return Err(Error::Wrong(format!("a cluster of {nodes} nodes made another training set")));
        }
        let spread = |figure: &dyn Fn(&Made) -> f64| Spread::of(made.iter().map(figure));
        let seconds = spread(&|made| made.seconds);
        all_seconds.push(seconds);
        let of_one = all_seconds.first().map_or(0.0, |one| one.median);
        table.row([
            nodes.to_string(),
            whole(made.last().map_or(0, |made| made.elsewhere) as u64),
            cell(seconds),
            ratio(seconds.median, of_one),
            figure(spread(&|made| made.leader_cpu_s).median),
            figure(spread(&|made| made.all_cpu_s).median),
        ]);
    }
    let goal = match all_seconds.as_slice() {
        [one, three, ..] => {
            Some(Goal::at_most(1.0, "x", "W1 on three nodes, times one node", three.over(*one)))
        }
        _ => None,
    };
    Ok(Section {
        title: "Training sets on clusters".into(),
        paragraphs: vec![
            "Creating the set on the node that leads, after its labels were uploaded. Each run has them in another order, so its files are \
             new and must be copied. All nodes are on this machine, and share its \
             processors and its disk. Three of them hold each segment. With three nodes, the leader joins alone, or shares the work \
             (`spread_joins`). With five, it reads the segments that it lacks over the loopback \
             device, or lets the nodes that hold them join their ranges of buckets."
                .into(),
        ],
        goals: goal.into_iter().collect(),
        tables: vec![table],
        ..Section::default()
    })
}

async fn take(bench: &Bench, job: &Job, nodes: u16, joins: &str) -> Result<Vec<Made>> {
    tell(&format!("training sets on {nodes} nodes, loading"));
    let directory = tempfile::tempdir_in(&bench.scratch).map_err(Error::file(&bench.scratch))?;
    let mut cluster = start(bench, directory.path(), nodes, joins)?;
    let client = Client::connect(&cluster.addresses()).await?;
    client.found_cluster().await?;
    server::define(&client, &job.definitions).await?;
    server::ingest(&client, job).await?;
    let leader = let_another_lead(&client).await?;
    let mut made = Vec::new();
    for run in 1..=bench.scale.runs {
        tell(&format!("training sets on {nodes} nodes, run {run}"));
        // Files are named by their content. With the same labels, the other nodes would already have those of the set.
        let labels = directory.path().join("labels.parquet");
        file::rotate(&job.spine, &labels, run)?;
        made.push(make(&client, job, labels, &mut cluster, leader).await?);
    }
    Ok(made)
}

fn start(bench: &Bench, directory: &Path, nodes: u16, joins: &str) -> Result<Cluster> {
    let settings = directory.join("settings.yaml");
    let text = format!("cluster: {{{joins}}}\n");
    fs::write(&settings, text).map_err(Error::file(&settings))?;
    let mut cluster = Cluster::new(&bench.lineate, directory, nodes)?;
    for node in cluster.numbers() {
        cluster.command(node).arg("--config").arg(&settings);
        cluster.start(node)?;
    }
    Ok(cluster)
}

/// Waits until all files are where they belong, and lets another node lead, if there is one: that which loaded them may still have all.
/// Returns the number of the node that leads.
async fn let_another_lead(client: &Client) -> Result<u16> {
    let since = Instant::now();
    loop {
        let members = client.status().await?.members;
        let is_complete = members.iter().all(|member| member.problem.is_none() && member.missing_files == 0);
        let is_alone = members.len() == 1;
        let next = members.iter().find(|member| is_alone || !member.leads);
        if let Some(next) = next.filter(|_| is_complete) {
            let next = next.node as u16;
            client.choose_leader(next).await?;
            return Ok(next);
        }
        if since.elapsed() > PATIENCE {
            return Err(Error::Hangs(PATIENCE));
        }
        sleep(PAUSE).await;
    }
}

async fn make(
    client: &Client,
    job: &Job,
    labels: PathBuf,
    cluster: &mut Cluster,
    leader: u16,
) -> Result<Made> {
    let labels = client.upload(UploadSource::File(labels), |_| ()).await?;
    let mut watched = Vec::new();
    for node in cluster.numbers() {
        let server = cluster.server(node).ok_or_else(|| Error::Wrong(format!("node {node} is gone")))?;
        watched.push((node, CpuTime::watch(server.process.id())?));
    }
    let request = CreateDatasetRequest {
        name: "bench".into(),
        service: job.service.into(),
        ..CreateDatasetRequest::default()
    };
    let start = Instant::now();
    let dataset = client.create_dataset(request, labels, |_| ()).await?;
    let seconds = start.elapsed().as_secs_f64();
    let (mut leader_cpu_s, mut all_cpu_s) = (0.0, 0.0);
    for (node, cpu) in watched {
        let used_s = cpu.used_s()?;
        all_cpu_s += used_s;
        if node == usize::from(leader) {
            leader_cpu_s = used_s;
        }
    }
    Ok(Made {
        seconds,
        leader_cpu_s,
        all_cpu_s,
        elsewhere: dataset.costs.iter().map(|cost| cost.ranges_elsewhere.len()).sum(),
        hashes: dataset.columns.into_iter().map(|column| column.logical_hash).collect(),
    })
}
