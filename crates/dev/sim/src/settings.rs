//! Derives a simulation's cluster size, workload and faults from its seed.

use std::time::Duration;

use ilmenite_alter::VerifyLevel;
use ilmenite_backfill::BackfillTuning;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::mutation::Mutation;
use crate::node::NodeSettings;
use crate::world::SimFaultRates;

/// The kinds of fault that are enabled for a run, in addition to the per-request faults in `SimFaultRates`.
#[derive(Debug, Clone, Copy, Default)]
pub struct EnabledFaults {
    pub crashes: bool,
    pub freezes: bool,
    pub partitions: bool,
    pub time_jumps: bool,
    pub regions_move: bool,
    /// Enables transient object store outages, which must not fail a job.
    pub object_outages: bool,
    /// Enables object store faults that fail or pause jobs: revoked permissions, a missing bucket and a full
    /// disk.
    pub object_refusals: bool,
    pub listing_lag: bool,
    /// Enables faults in which one node cannot parse table definitions.
    pub garbled_rows: bool,
    /// Enables a simulated newer Ilmenite version that writes table definitions which no node can read.
    pub newer_program: bool,
    /// Enables graceful stops of nodes, and workers that join the cluster.
    pub membership_changes: bool,
}

/// The workload of the DML clients.
#[derive(Debug, Clone, Copy)]
pub struct DmlSettings {
    pub clients: usize,
    /// The maximum number of rows that one client owns in each table.
    pub rows_each: i64,
    /// The exclusive upper bound for values of column `a`. Lower values cause more duplicate keys.
    pub values: i64,
    /// The maximum pause between statements, in milliseconds.
    pub think_ms: u64,
    /// The probability that a transaction stays open for a long time.
    pub lingers: f64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchKind {
    Spatial,
    Vector,
}

impl SearchKind {
    fn of(seed: u64) -> Option<SearchKind> {
        match seed % 13 {
            // A partitioned table cannot have a geometry column.
            6 if seed % 4 != 3 => Some(SearchKind::Spatial),
            9 => Some(SearchKind::Vector),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Settings {
    pub seed: u64,
    /// The initial numbers of SQL nodes and of workers.
    pub nodes: usize,
    pub workers: usize,
    pub node: NodeSettings,
    pub tables: usize,
    /// Whether tables start out partitioned. Rows then move between partitions, and clients repartition the
    /// tables.
    pub divided: bool,
    /// Whether rows have several words, and half of the new indexes are FULLTEXT indexes.
    pub fulltext: bool,
    /// The kind of half of the other new indexes. The tables then have a column for such indexes.
    pub search: Option<SearchKind>,
    /// Whether the clients also write further tables, and exchange them with a partition.
    pub exchanges: bool,
    /// The initial number of rows in each table.
    pub rows_first: i64,
    pub dml: DmlSettings,
    /// The number of DDL clients. `ddl_think_ms` is the maximum pause between a client's statements, in
    /// milliseconds.
    pub ddl_clients: usize,
    pub ddl_think_ms: u64,
    pub cancels: bool,
    pub verify: Option<VerifyLevel>,
    /// The probability that a job sorts through the object store instead of locally on the node.
    pub cloud: f64,
    pub region_bytes: u64,
    pub boundaries: usize,
    /// The duration of the fault injection phase.
    pub chaos: Duration,
    pub rates: SimFaultRates,
    pub enabled_faults: EnabledFaults,
    pub mutation: Option<Mutation>,
}

impl Settings {
    /// Returns settings without random faults, for scripted scenarios.
    pub fn still(nodes: usize, rows: i64) -> Settings {
        let mut settings = Settings::of(0, None);
        settings.nodes = nodes;
        settings.node.lease = Duration::from_secs(6);
        settings.node.slots = 2;
        // A throttled build lasts only if it has several ingests, because its first write does not wait.
        settings.node.tuning = BackfillTuning {
            range_bytes: Some(1500),
            ..BackfillTuning::default()
        };
        settings.tables = 1;
        settings.divided = false;
        settings.rows_first = rows;
        settings.dml.values = 1_000_000;
        settings.verify = Some(VerifyLevel::Full);
        settings.cloud = 1.0;
        settings.region_bytes = 100 << 20;
        settings.boundaries = 20;
        settings.rates = SimFaultRates::default();
        settings.enabled_faults = EnabledFaults::default();
        settings
    }

    pub fn of(seed: u64, mutation: Option<Mutation>) -> Settings {
        let mut rng = StdRng::seed_from_u64(seed);
        let quiet = rng.random_bool(0.1);
        let nodes = if rng.random_bool(0.15) {
            1
        } else {
            rng.random_range(2..=4)
        };
        let mut often = |p: f64| !quiet && rng.random_bool(p);
        let enabled_faults = EnabledFaults {
            crashes: often(0.6),
            freezes: often(0.5),
            partitions: often(0.5),
            time_jumps: often(0.2),
            regions_move: often(0.5),
            object_outages: often(0.3),
            object_refusals: often(0.2),
            listing_lag: often(0.2),
            garbled_rows: false,
            newer_program: false,
            membership_changes: !quiet && !seed.is_multiple_of(3),
        };
        let rates = if quiet {
            SimFaultRates::default()
        } else {
            SimFaultRates {
                slow: [0.0, 0.02, 0.1][rng.random_range(0..3)],
                slow_max_ms: [20, 200, 1000][rng.random_range(0..3)],
                error: [0.0, 0.002, 0.02][rng.random_range(0..3)],
                lost_reply: [0.0, 0.002, 0.01][rng.random_range(0..3)],
                lost_commit: [0.0, 0.005][rng.random_range(0..2)],
                late_commit: [0.0, 0.005][rng.random_range(0..2)],
                partial_ingest: [0.0, 0.1][rng.random_range(0..2)],
                object_slow: [0.0, 0.05][rng.random_range(0..2)],
                object_error: [0.0, 0.03, 0.15][rng.random_range(0..3)],
                object_lost_reply: [0.0, 0.03][rng.random_range(0..2)],
                object_truncated: [0.0, 0.03][rng.random_range(0..2)],
            }
        };
        let clients = rng.random_range(1..=5);
        let mut settings = Settings {
            seed,
            nodes,
            workers: if seed % 3 == 1 { 2 } else { 0 },
            node: NodeSettings {
                lease: Duration::from_secs([3, 6, 15][rng.random_range(0..3)]),
                poll: Duration::from_secs(1),
                follow: Duration::from_millis([100, 250][rng.random_range(0..2)]),
                heartbeat: Duration::from_secs(1),
                wakeups: seed / 4 % 2 == 1,
                worker_scope: "",
                slots: rng.random_range(1..=3),
                memory_bytes: [12 << 20, 64 << 20][rng.random_range(0..2)],
                tuning: BackfillTuning::default(),
                mutation,
            },
            tables: rng.random_range(1..=2),
            divided: seed % 4 == 3,
            fulltext: seed % 4 != 3 && seed % 5 == 3,
            search: SearchKind::of(seed),
            exchanges: matches!(seed % 13, 6 | 10),
            rows_first: [0, 3, 40, 300][rng.random_range(0..4)],
            dml: DmlSettings {
                clients,
                rows_each: rng.random_range(4..40),
                values: [4, 30, 1000, 1_000_000][rng.random_range(0..4)],
                think_ms: [10, 60, 300][rng.random_range(0..3)],
                lingers: [0.0, 0.02, 0.1][rng.random_range(0..3)],
            },
            ddl_clients: rng.random_range(1..=2),
            ddl_think_ms: [200, 1000, 3000][rng.random_range(0..3)],
            cancels: rng.random_bool(0.5),
            verify: [
                None,
                Some(VerifyLevel::Full),
                Some(VerifyLevel::Sort),
                Some(VerifyLevel::Off),
            ][rng.random_range(0..4)],
            cloud: if nodes == 1 { 0.5 } else { 1.0 },
            region_bytes: [1 << 20, 40 << 20, 300 << 20][rng.random_range(0..3)],
            boundaries: rng.random_range(0..20),
            chaos: Duration::from_millis(rng.random_range(2_000..12_000)),
            rates,
            enabled_faults,
            mutation,
        };
        // Draw newly added settings from the RNG last. The earlier draws then stay the same, so seeds that
        // exposed a bug keep their behaviour.
        settings.node.tuning = BackfillTuning {
            max_fan_in: [None, Some(4)][rng.random_range(0..2)],
            range_bytes: [None, Some(1500)][rng.random_range(0..2)],
            checkpoint_interval: [None, Some(Duration::from_millis(2))][rng.random_range(0..2)],
            blocks_during_training: true,
        };
        // A VECTOR index is trained only on 1,000 vectors or more.
        if settings.search == Some(SearchKind::Vector) && settings.rows_first >= 40 {
            (settings.tables, settings.rows_first) = (1, 1200);
        }
        // Derive these faults from the seed's value instead of drawing them from the RNG, so that seeds
        // without these faults keep their behaviour.
        settings.enabled_faults.garbled_rows = !quiet && seed % 5 == 4;
        settings.enabled_faults.newer_program = !quiet && seed % 7 == 2;
        settings
    }
}
