//! Tests index builds while a TiKV store or PD is down for a long time, or while stores are busy.

use std::time::{Duration, Instant};

use ilmenite_proto::ilmenitepb::chaos_request::Action;
use ilmenite_proto::ilmenitepb::{Fault, FaultKind};
use ilmenite_testkit::{assert_time_limit, seed};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio_util::task::AbortOnDropHandle;

use crate::support::changes::{BUILDS, Change};
use crate::support::cluster::{
    Cluster, FAULT_MS, RegionChaos, chaos, clear_faults, elect_without, take_pd_away, take_store_away,
};
use crate::support::load::{TABLE, WorkloadTiming, WriteWorkload, create, passes};
use crate::support::{admin_check, job, rows, run, wait_until, within};

const ROWS: i64 = 3000;
/// The time allowed for a round's jobs to finish after a store goes down or after PD comes back.
const JOBS_END: Duration = Duration::from_secs(180);
/// The time within which a statement that needs PD must fail while PD is down.
const TOLD: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq)]
enum OutageTarget {
    Store(u64),
    Pd,
}

/// A two-node cluster with its workload and a task that randomly splits, merges and moves its regions.
struct OutageFixture {
    name: String,
    cluster: Cluster,
    load: WriteWorkload,
    regions: RegionChaos,
    rng: StdRng,
}

impl OutageFixture {
    async fn begin(name: String, seed: u64, longest: Duration) -> OutageFixture {
        let stores = ["--testing", "--pretend-stores", "3", "--region-bytes", "1048576"];
        let cluster = Cluster::start(2, &stores, &[]).await;
        let mut conn = cluster.nodes[0].connect().await;
        create(&mut conn, ROWS).await;
        let sql = "SELECT TABLE_ID FROM information_schema.ddl_jobs WHERE TABLE_NAME = 'w' LIMIT 1";
        let table_id = rows(&mut conn, sql).await[0][0]
            .parse()
            .expect("a number in TABLE_ID");
        let pace = WorkloadTiming {
            rest: Duration::from_millis(200),
            outage: longest,
        };
        OutageFixture {
            name,
            load: WriteWorkload::new(2, ROWS, seed).at_pace(pace),
            regions: RegionChaos::every(500..5000, cluster.store.address(), table_id, seed),
            cluster,
            rng: StdRng::seed_from_u64(seed),
        }
    }

    /// Takes a store or PD down for `lasts` while two indexes are being built, and checks that both jobs
    /// succeed.
    async fn round(&mut self, away: OutageTarget, lasts: Duration) {
        self.load.start_on(self.cluster.opts()).await;
        let first = self.rng.random_range(0..BUILDS.len());
        let changes = [&BUILDS[first], &BUILDS[(first + 1) % BUILDS.len()]];
        let mut conn = self.cluster.nodes[0].connect().await;
        let last_job = job::newest(&mut conn).await.id;
        let mut alters = Vec::new();
        for (node, change) in self.cluster.nodes.iter().zip(changes) {
            let mut alter = node.connect().await;
            alters.push(tokio::spawn(
                async move { alter.query_drop(change.statement).await },
            ));
        }
        let are_submitted = || async {
            let mut jobs = job::jobs(&mut self.cluster.nodes[0].connect().await, 20).await;
            jobs.dedup_by_key(|job| job.id);
            jobs.iter().filter(|job| job.id > last_job).count() >= changes.len()
        };
        wait_until(60, "both jobs are there", are_submitted).await;
        tokio::time::sleep(Duration::from_millis(self.rng.random_range(0..2000))).await;
        let (began, address) = (Instant::now(), self.cluster.store.address());
        let took = match away {
            OutageTarget::Store(store_id) => {
                self.regions.leave_out(store_id);
                take_store_away(&address, store_id).await;
                let elections =
                    AbortOnDropHandle::new(tokio::spawn(keep_electing(address.clone(), store_id)));
                let ended = self.jobs_end(last_job).await;
                while began.elapsed() < lasts {
                    self.build_again(changes[0]).await;
                    tokio::time::sleep(Duration::from_secs(60).min(lasts)).await;
                }
                drop(elections);
                clear_faults(&address).await;
                self.regions.leave_out(0);
                ended
            }
            OutageTarget::Pd => {
                take_pd_away(&address).await;
                self.is_told(began + lasts).await;
                tokio::time::sleep(lasts.saturating_sub(began.elapsed())).await;
                clear_faults(&address).await;
                let ended = self.jobs_end(last_job).await;
                self.nodes_join_again().await;
                ended
            }
        };
        println!(
            "{}: {away:?} away for {lasts:.0?}: jobs ended after {took:.1?}",
            self.name
        );
        for alter in alters {
            match alter.await.expect("the ALTER's task ends") {
                // While PD is down, the ALTER statement may return a transient error, but its job continues.
                Err(e) if away == OutageTarget::Pd && passes(&e) => {}
                ended => ended.expect("the ALTER goes through"),
            }
        }
        self.load.stop().await;
        let mut conn = self.cluster.nodes[1].connect().await;
        self.load.settle(&mut conn).await;
        self.load.verify(&mut conn).await;
        admin_check(&mut conn, TABLE).await;
        for statement in changes.iter().flat_map(|change| change.after) {
            run(&mut conn, statement).await;
        }
    }

    /// Waits for all jobs newer than `last_job` and asserts that they succeeded. Returns the time waited.
    async fn jobs_end(&self, last_job: i64) -> Duration {
        let began = Instant::now();
        let answers = || async {
            let asked = tokio::time::timeout(Duration::from_secs(5), async {
                let mut conn = Conn::new(self.cluster.nodes[0].opts()).await?;
                conn.query_drop("ADMIN SHOW DDL JOBS").await
            });
            matches!(asked.await, Ok(Ok(())))
        };
        wait_until(60, "the node answers", answers).await;
        let mut conn = self.cluster.nodes[0].connect().await;
        let jobs = job::wait_for_all(&mut conn, JOBS_END.as_secs()).await;
        let of_round: Vec<_> = jobs.iter().filter(|job| job.id > last_job).collect();
        assert!(of_round.len() >= 2, "{of_round:?}");
        for job in of_round {
            assert_eq!(job.state, "synced", "{job:?}");
        }
        began.elapsed()
    }

    /// Waits until every node has rejoined the cluster. Each node rejoins independently and refuses to read
    /// tables until then, so jobs finishing on one node do not imply that the other is ready.
    async fn nodes_join_again(&self) {
        for node in &self.cluster.nodes {
            let reads = || async {
                let asked = async {
                    let mut conn = Conn::new(node.opts()).await?;
                    conn.query_drop("SELECT k FROM w WHERE id = 0").await
                };
                asked.await.inspect_err(|e| assert!(passes(e), "{e}")).is_ok()
            };
            wait_until(60, "the node has joined again", reads).await;
        }
    }

    async fn build_again(&self, change: &Change) {
        let mut conn = self.cluster.nodes[0].connect().await;
        for statement in change.after {
            run(&mut conn, statement).await;
        }
        run(&mut conn, change.statement).await;
    }

    /// Checks that, while PD is down, statements fail promptly with an error that mentions PD.
    async fn is_told(&self, until: Instant) {
        for node in self.cluster.nodes.iter().cycle() {
            let began = Instant::now();
            let asked = async {
                let mut conn = Conn::new(node.opts()).await?;
                conn.query_drop("UPDATE w SET k = k WHERE id = 0").await
            };
            let told = within(120, "a statement without PD", asked).await;
            assert_time_limit(began.elapsed(), TOLD, "a statement without PD");
            println!(
                "{}: without PD, after {:.1?}: {told:?}",
                self.name,
                began.elapsed()
            );
            let error = told.expect_err("there are no timestamps");
            assert!(passes(&error) && error.to_string().contains("PD"), "{error}");
            if Instant::now() + TOLD >= until {
                break;
            }
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
    }
}

/// Periodically moves region leaders off the unavailable store. A region that splits during an election can
/// still be led by that store, and simulated stores have no Raft to elect a new leader.
async fn keep_electing(address: String, store_id: u64) {
    loop {
        tokio::time::sleep(Duration::from_secs(10)).await;
        elect_without(&address, store_id).await;
    }
}

/// Starts a new cluster and runs one round for each outage in `kinds`.
async fn rounds(name: String, seed: u64, kinds: Vec<OutageTarget>, lasts: Duration) {
    let mut trial = OutageFixture::begin(name, seed, lasts).await;
    for away in kinds {
        trial.round(away, lasts).await;
    }
    let moved = trial.regions.stop().await;
    let (acknowledged, retried) = trial.load.totals();
    println!(
        "{}: {acknowledged} writes acknowledged, {retried} given up, {moved} regions split, merged or moved",
        trial.name
    );
}

/// Without PD there are no timestamps, so nodes lose their leases and all writes fail. Running jobs must
/// resume when PD returns.
#[tokio::test(flavor = "multi_thread")]
async fn jobs_resume_after_a_pd_outage() {
    let seed = seed();
    let lasts = Duration::from_secs(35);
    let trial = rounds("PD".into(), seed, vec![OutageTarget::Pd], lasts);
    within(600, "the round", trial).await;
}

/// Checks that an index build backs off from busy stores, and that the job's status shows why it is slow.
#[tokio::test(flavor = "multi_thread")]
async fn index_build_reports_busy_stores() {
    within(600, "the build", async {
        let cluster = Cluster::start(1, &["--testing"], &[]).await;
        let node = &cluster.nodes[0];
        let mut conn = node.connect().await;
        create(&mut conn, 1000).await;
        let busy = Fault {
            kind: FaultKind::ServerIsBusy.into(),
            method: "MultiIngest".into(),
            duration_ms: FAULT_MS,
            ..Fault::default()
        };
        let added = chaos(&cluster.store.address(), Action::AddFault(busy)).await;
        added.expect("a fault");
        let before = job::newest(&mut conn).await.id;
        let mut alter = node.connect().await;
        let alter = tokio::spawn(async move { run(&mut alter, BUILDS[1].statement).await });
        wait_until(300, "the reason is shown", || async {
            let job = job::newest(&mut node.connect().await).await;
            assert!(job.id == before || !job.is_over(), "{job:?}");
            job.comments.contains("server_is_busy")
        })
        .await;
        clear_faults(&cluster.store.address()).await;
        alter.await.expect("the ALTER goes through");
        admin_check(&mut conn, TABLE).await;
    })
    .await;
}

/// Runs on two clusters concurrently, because the rounds spend most of their time waiting.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test (an hour)"]
async fn soak_jobs_survive_twenty_outages_of_five_minutes() {
    let seed = seed();
    let trials = [0, 1].map(|cluster| {
        let away = |round| match round % 4 {
            3 => OutageTarget::Pd,
            _ => OutageTarget::Store((cluster + round) % 3 + 1),
        };
        let kinds = (0..10).map(away).collect();
        let name = format!("cluster {cluster}");
        tokio::spawn(rounds(name, seed + cluster, kinds, Duration::from_secs(300)))
    });
    within(6000, "the rounds", async {
        for trial in trials {
            trial.await.expect("a cluster's rounds");
        }
    })
    .await;
}
