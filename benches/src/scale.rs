//! How much is measured: sizes and durations, for the report and for a smoke test.

use std::time::Duration;

/// Sizes and durations of all workloads.
#[derive(Debug, Clone)]
pub struct Scale {
    /// Times every figure is taken.
    pub runs: usize,
    /// The generated data.
    pub data: DataScale,
    /// The share of the rows, keys and labels of generated histories and of the entities in memory, and the scale of TPC-H.
    pub histories: f64,
    /// Rows of a pushed batch, one figure each.
    pub push_batch_rows: Vec<usize>,
    /// Writers that push at the same time, each with one batch under way; one figure each.
    pub push_writers: Vec<usize>,
    /// Rows of a batch that is pushed beside lookups, and of one beside pushes of one row.
    pub beside_rows: [u64; 2],
    /// Entities of one lookup, one figure each.
    pub lookup_entities: Vec<usize>,
    /// Connections that carry the lookups, one figure each.
    pub lookup_connections: Vec<usize>,
    /// Rates of lookups, in percent of what the server sustains in a closed loop.
    pub lookup_loads_percent: Vec<u32>,
    /// Lookups under way in the closed loop.
    pub lookup_concurrency: usize,
    /// How long one run of lookups in a closed loop takes. They are many, so it can be short. In an open loop, one pause of the machine of
    /// 10 ms would then decide the 99th percentile.
    pub lookup_time: Duration,
    /// Clients of a cluster, each with one request under way; one figure each.
    pub cluster_clients: Vec<usize>,
    /// Rows of a batch that is pushed to a cluster. A divisor of the number of customers.
    pub cluster_batch_rows: u64,
    /// Nodes of a cluster that answers lookups, one figure each.
    pub cluster_nodes: Vec<u16>,
    /// How long a cluster gets no requests before its idle nodes are watched, and how long they are watched.
    pub idle_times: [Duration; 2],
    /// Times the leader of a cluster is killed. That of a peer is killed half as often.
    pub leader_kills: u16,
    /// Views with a steady stream of rows, the rows of all of them in a second, and for how long they are sent.
    pub stream: (u64, u64, Duration),
    /// Pushes of one row after that, before the server is killed.
    pub pushes_before_kill: u64,
    /// The keys of a production day, a multiple of 800; its lookups in a second; and the quiet time around each of its steps.
    pub day: (u64, f64, Duration),
    /// Rows with 50 features. There are a tenth as many with 1,000, and with a vector.
    pub wide_rows: u64,
    /// Commands that `redis-benchmark` sends in a run. Fewer if they are large.
    pub redis_commands: u64,
    /// How long one run of a closed or open loop takes.
    pub loop_time: Duration,
    /// How long a loop runs before anything is counted.
    pub warm_up: Duration,
    /// Appends of one run of the fsync floor.
    pub fsync_appends: usize,
}

/// Size of the generated data.
#[derive(Debug, Clone, Copy)]
pub struct DataScale {
    /// Rows of the history of each view.
    pub rows_per_view: u64,
    /// Rows of the spine.
    pub labels: u64,
    /// Customers; there are two cards for each.
    pub customers: u64,
    /// Merchants.
    pub merchants: u64,
}

impl Scale {
    /// Times every figure of `REPORT.md` is taken.
    pub const RUNS: u8 = 3;

    /// What `REPORT.md` is made from.
    pub fn report(runs: usize) -> Self {
        Self {
            runs,
            data: DataScale {
                rows_per_view: 1_000_000,
                labels: 500_000,
                customers: 100_000,
                merchants: 20_000,
            },
            histories: 1.0,
            push_batch_rows: vec![1, 100, 1_000],
            push_writers: vec![1, 16, 64],
            beside_rows: [60_000, 8_000],
            lookup_entities: vec![1, 100],
            lookup_connections: vec![16],
            lookup_loads_percent: vec![50],
            lookup_concurrency: 64,
            lookup_time: Duration::from_secs(1),
            cluster_clients: vec![1, 64, 1_000],
            cluster_batch_rows: 1_000,
            cluster_nodes: vec![1, 3, 5],
            // A leader reserves times for ten seconds after the last request.
            idle_times: [Duration::from_secs(12), Duration::from_secs(10)],
            leader_kills: 40,
            stream: (20, 300_000, Duration::from_secs(600)),
            pushes_before_kill: 1_000_000,
            day: (2_000_000, 200.0, Duration::from_secs(20)),
            wide_rows: 100_000,
            redis_commands: 100_000,
            loop_time: Duration::from_secs(3),
            warm_up: Duration::from_millis(500),
            fsync_appends: 500,
        }
    }

    /// Everything once and tiny: whether it works, not how fast.
    pub fn smoke() -> Self {
        Self {
            runs: 1,
            data: DataScale { rows_per_view: 4_000, labels: 1_000, customers: 500, merchants: 100 },
            histories: 0.001,
            push_batch_rows: vec![1, 100],
            push_writers: vec![1, 4],
            beside_rows: [2_000, 1_000],
            lookup_entities: vec![1, 100],
            lookup_connections: vec![1, 2],
            lookup_loads_percent: vec![50],
            lookup_concurrency: 8,
            lookup_time: Duration::from_millis(250),
            cluster_clients: vec![1, 4],
            cluster_batch_rows: 100,
            cluster_nodes: vec![1],
            idle_times: [Duration::ZERO, Duration::from_millis(100)],
            leader_kills: 1,
            stream: (2, 2_000, Duration::from_secs(1)),
            pushes_before_kill: 160,
            day: (1_600, 5.0, Duration::from_millis(300)),
            wide_rows: 1_000,
            redis_commands: 2_000,
            loop_time: Duration::from_millis(250),
            warm_up: Duration::from_millis(50),
            fsync_appends: 20,
        }
    }
}
