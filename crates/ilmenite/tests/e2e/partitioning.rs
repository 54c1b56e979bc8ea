//! Differential test of partitioning. A partitioned table `p` and its unpartitioned twin `u` receive the same
//! statements while `p` undergoes every kind of partition change and processes are killed. Both tables must
//! always contain the same rows. `ILMENITE_ROUNDS` sets the number of changes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ilmenite_testkit::{rounds, seed};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Row};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::support::cluster::{Cluster, StoreProcess};
use crate::support::{Server, admin_check, job, rows, run, text, within};

/// The exclusive upper bound of column `a`, by which `p` is partitioned.
const LIMIT: u32 = 40;
/// The number of rounds after which both tables are recreated.
const ROUNDS_OF_TABLES: u64 = 12;
/// The error codes on which a client restarts its transaction: lock wait timeout, deadlock, a changed table
/// definition, and an expired lease.
const PASSING: [u16; 5] = [1205, 1213, 1412, 8027, 8028];

#[derive(Debug, Clone, PartialEq)]
enum TwinPartitioning {
    None,
    /// RANGE partitions, each with its name and exclusive upper bound.
    Ranges(Vec<(String, u32)>),
    Remainders(u32),
    List,
}

#[derive(Debug)]
struct Change {
    sql: String,
    then: TwinPartitioning,
    /// A condition that matches the rows that the partition change removes. Writers are paused during such a
    /// change, because the same rows are deleted from the unpartitioned reference table slightly later.
    gone: Option<String>,
}

/// Generates random partition changes for `p`, and tracks its current partitioning.
struct PartitionChangeGenerator {
    rng: StdRng,
    division: TwinPartitioning,
    /// Whether `p` has a global index.
    global: bool,
    extra_key: bool,
    names: u32,
}

impl PartitionChangeGenerator {
    fn name(&mut self) -> String {
        self.names += 1;
        format!("p{}", self.names)
    }

    /// Splits `low..high` into random RANGE partitions. Returns their list and their SQL definition.
    fn ranges(&mut self, low: u32, high: u32) -> (Vec<(String, u32)>, String) {
        let mut ends: Vec<u32> = (0..self.rng.random_range(0..4))
            .map(|_| self.rng.random_range(low..high))
            .filter(|end| *end > low)
            .collect();
        ends.push(high);
        ends.sort_unstable();
        ends.dedup();
        let parts: Vec<_> = ends.into_iter().map(|end| (self.name(), end)).collect();
        let define = |(name, end): &(String, u32)| format!("PARTITION {name} VALUES LESS THAN ({end})");
        let sql = parts.iter().map(define).collect::<Vec<_>>().join(", ");
        (parts, format!("({sql})"))
    }

    fn divide(&mut self) -> Change {
        let (then, way) = match self.rng.random_range(0..5) {
            0 => {
                let count = self.rng.random_range(1..5);
                let way = ["HASH", "KEY"][self.rng.random_range(0..2)];
                (
                    TwinPartitioning::Remainders(count),
                    format!("{way} (a) PARTITIONS {count}"),
                )
            }
            1 => {
                let way = "LIST (a) (PARTITION l0 VALUES IN (1, 3, 5, 7, 30), PARTITION l1 DEFAULT)";
                (TwinPartitioning::List, way.to_owned())
            }
            _ => {
                let (parts, sql) = self.ranges(0, LIMIT);
                (TwinPartitioning::Ranges(parts), format!("RANGE (a) {sql}"))
            }
        };
        let indexes = match self.global {
            true => format!(
                "UPDATE INDEXES (g GLOBAL, c {})",
                ["GLOBAL", "LOCAL"][self.rng.random_range(0..2)]
            ),
            false => String::new(),
        };
        change(format!("PARTITION BY {way} {indexes}"), then)
    }

    fn next(&mut self) -> Change {
        let division = self.division.clone();
        if let TwinPartitioning::Ranges(parts) = &division
            && parts.last().is_some_and(|(_, end)| *end < LIMIT)
        {
            // The highest RANGE partition was dropped, so add partitions first. Otherwise the partitioned
            // table `p` would reject rows that the unpartitioned reference table accepts.
            return self.change_ranges(parts.clone());
        }
        if self.rng.random_ratio(1, 6) {
            let over_all = self.global && division != TwinPartitioning::None && self.rng.random();
            let what = match (self.extra_key, over_all) {
                (true, _) => "DROP KEY e",
                (false, true) => "ADD UNIQUE KEY e (b, a, id) GLOBAL",
                (false, false) => "ADD UNIQUE KEY e (b, a, id)",
            };
            self.extra_key = !self.extra_key;
            return change(what.to_owned(), division);
        }
        match division {
            TwinPartitioning::None => self.divide(),
            _ if self.rng.random_ratio(1, 5) => self.divide(),
            _ if self.rng.random_ratio(1, 8) => {
                change("REMOVE PARTITIONING".to_owned(), TwinPartitioning::None)
            }
            TwinPartitioning::List => self.divide(),
            TwinPartitioning::Remainders(1) => change(
                "ADD PARTITION PARTITIONS 2".to_owned(),
                TwinPartitioning::Remainders(3),
            ),
            TwinPartitioning::Remainders(count) => match self.rng.random() {
                true => change(
                    "ADD PARTITION PARTITIONS 1".to_owned(),
                    TwinPartitioning::Remainders(count + 1),
                ),
                false => change(
                    "COALESCE PARTITION 1".to_owned(),
                    TwinPartitioning::Remainders(count - 1),
                ),
            },
            TwinPartitioning::Ranges(parts) => self.change_ranges(parts),
        }
    }

    fn change_ranges(&mut self, mut parts: Vec<(String, u32)>) -> Change {
        let last = parts.len() - 1;
        let low_of = |parts: &[(String, u32)], at: usize| if at == 0 { 0 } else { parts[at - 1].1 };
        if parts[last].1 < LIMIT {
            let (new, sql) = self.ranges(parts[last].1, LIMIT);
            parts.extend(new);
            // Setting `gone` pauses the writers. Until the partitions are added, a row that fits no partition
            // would be inserted only into the unpartitioned reference table.
            let gone = Some("FALSE".to_owned());
            return Change {
                gone,
                ..change(format!("ADD PARTITION {sql}"), TwinPartitioning::Ranges(parts))
            };
        }
        let first = self.rng.random_range(0..parts.len());
        let low = low_of(&parts, first);
        let gone = Some(format!("a >= {low} AND a < {}", parts[first].1));
        let name = parts[first].0.clone();
        match self.rng.random_range(0..4) {
            0 => Change {
                gone,
                ..change(
                    format!("TRUNCATE PARTITION {name}"),
                    TwinPartitioning::Ranges(parts),
                )
            },
            1 if last > 0 => {
                parts.remove(first);
                Change {
                    gone,
                    ..change(format!("DROP PARTITION {name}"), TwinPartitioning::Ranges(parts))
                }
            }
            _ => {
                let until = self.rng.random_range(first..parts.len());
                let (new, sql) = self.ranges(low, parts[until].1);
                let old = parts.splice(first..=until, new).map(|(name, _)| name);
                let old = old.collect::<Vec<_>>().join(", ");
                change(
                    format!("REORGANIZE PARTITION {old} INTO {sql}"),
                    TwinPartitioning::Ranges(parts),
                )
            }
        }
    }
}

fn change(what: String, then: TwinPartitioning) -> Change {
    Change {
        sql: format!("ALTER TABLE p {what}"),
        then,
        gone: None,
    }
}

/// Returns a random statement on the table `{t}` whose result does not depend on the scan order.
fn statement(rng: &mut StdRng) -> String {
    let mut number = |below: u32| rng.random_range(0..below);
    let (id, a, b, c) = (number(150), number(LIMIT), number(200), number(5));
    let values = format!(
        "({id}, {a}, {b}, 'c{c}'), ({}, {}, NULL, 'c{}')",
        number(150),
        number(LIMIT),
        number(5)
    );
    let other = a + number(LIMIT - a);
    match number(16) {
        0 => format!("INSERT INTO {{t}} VALUES {values}"),
        1..4 => format!("INSERT IGNORE INTO {{t}} VALUES {values}"),
        4 => format!("REPLACE INTO {{t}} VALUES {values}"),
        5 => format!(
            "INSERT INTO {{t}} VALUES ({id}, {a}, NULL, 'n') ON DUPLICATE KEY UPDATE a = (a + {c}) % {LIMIT}, c = 'd'"
        ),
        6 => format!("UPDATE {{t}} SET a = {a} WHERE id = {id} ORDER BY id, a LIMIT 1"),
        7 => format!("UPDATE IGNORE {{t}} SET a = (a + {a}) % {LIMIT} WHERE c = 'c{c}' ORDER BY id, a"),
        8 => format!("UPDATE {{t}} SET c = 'c{c}' WHERE a BETWEEN {a} AND {other}"),
        9 => format!("DELETE FROM {{t}} WHERE id = {id} AND a > {a}"),
        10 => format!("DELETE FROM {{t}} WHERE c = 'c{c}' ORDER BY id, a LIMIT 2"),
        11 => format!("SELECT * FROM {{t}} WHERE a = {a} ORDER BY id"),
        12 => format!("SELECT id, a FROM {{t}} WHERE b = {b} ORDER BY id, a"),
        13 => format!(
            "SELECT a, COUNT(*), MIN(b) FROM {{t}} WHERE a BETWEEN {a} AND {other} GROUP BY a ORDER BY a"
        ),
        14 => format!("SELECT * FROM {{t}} WHERE c = 'c{c}' ORDER BY b, id, a LIMIT 9"),
        _ => "SELECT * FROM {t} ORDER BY a DESC, id LIMIT 20".to_owned(),
    }
}

/// Runs `sql` and returns its affected row count and rows, or its error code. The outer error is a connection
/// failure.
async fn answer(conn: &mut Conn, sql: &str) -> Result<Result<(u64, Vec<Vec<String>>), u16>, Error> {
    match conn.query::<Row, _>(sql).await {
        Ok(found) => {
            let found = found
                .into_iter()
                .map(|row| row.unwrap().iter().map(text).collect());
            // Ignore the count for REPLACE, because for an unchanged row it depends on the table's other
            // unique keys.
            let affected = match sql.starts_with("REPLACE") {
                true => 0,
                false => conn.affected_rows(),
            };
            Ok(Ok((affected, found.collect())))
        }
        Err(Error::Server(error)) => Ok(Err(error.code)),
        Err(error) => Err(error),
    }
}

/// Runs random statements on both tables in one transaction, so that both commit or roll back together, and
/// compares the results.
async fn transaction(conn: &mut Conn, rng: &mut StdRng) -> Result<(), Error> {
    conn.query_drop("BEGIN").await?;
    // Serialize transactions by locking the row of the table `turn`. A killed node's commit may still be in
    // flight, and could otherwise take effect between running a statement on one table and on the other.
    if answer(conn, "UPDATE turn SET n = n + 1").await?.is_err() {
        return conn.query_drop("ROLLBACK").await;
    }
    for _ in 0..rng.random_range(1..4) {
        let sql = statement(rng);
        let mut answers = Vec::new();
        for table in ["p", "u"] {
            answers.push(answer(conn, &sql.replace("{t}", table)).await?);
        }
        if answers
            .iter()
            .any(|answer| matches!(answer, Err(code) if PASSING.contains(code)))
        {
            return conn.query_drop("ROLLBACK").await;
        }
        assert_eq!(answers[0], answers[1], "{sql}");
    }
    match answer(conn, "COMMIT").await? {
        Ok(_) => Ok(()),
        Err(_) => conn.query_drop("ROLLBACK").await,
    }
}

/// Runs transactions one at a time on randomly chosen nodes, until `done` is set or all connections are lost.
async fn write_until(done: &AtomicBool, mut conns: Vec<Conn>, rng: &mut StdRng) {
    while !done.load(Ordering::Relaxed) && !conns.is_empty() {
        let at = rng.random_range(0..conns.len());
        match transaction(&mut conns[at], rng).await {
            Ok(()) => {}
            Err(Error::Server(error)) => panic!("BEGIN or ROLLBACK: {error}"),
            Err(_) => drop(conns.swap_remove(at)),
        }
    }
}

struct TwinTableFixture<'s> {
    nodes: &'s mut [Server],
    store: Option<&'s mut StoreProcess>,
    rng: StdRng,
    kills: u32,
}

impl TwinTableFixture<'_> {
    async fn connect(&mut self) -> Conn {
        let at = self.rng.random_range(0..self.nodes.len());
        self.nodes[at].connect().await
    }

    /// Applies the schema change, resubmitting it if necessary. Writers run concurrently unless `quiet` is
    /// set. If `kill` is set, a random process is killed and restarted during the change.
    async fn alter(&mut self, sql: &str, quiet: bool, kill: bool) {
        let mut kill = kill;
        loop {
            let mut conn = self.connect().await;
            let before = job::newest(&mut conn).await.id;
            let mut writers = Vec::new();
            for node in self.nodes.iter().filter(|_| !quiet) {
                writers.push(node.connect().await);
            }
            let done = AtomicBool::new(false);
            let mut rng = StdRng::seed_from_u64(self.rng.random());
            let alter = async {
                let altered = conn.query_drop(sql).await;
                done.store(true, Ordering::Relaxed);
                altered
            };
            let (altered, (), ()) =
                tokio::join!(alter, write_until(&done, writers, &mut rng), self.blow(kill));
            let mut conn = self.connect().await;
            let jobs = job::wait_for_all(&mut conn, 300).await;
            match altered {
                Ok(()) => return,
                Err(Error::Io(_) | Error::Driver(_)) => {}
                Err(error) => panic!("{sql}: {error}"),
            }
            if let Some(job) = jobs.iter().find(|job| job.id > before) {
                assert_eq!(job.state, "synced", "{sql}: {job:?}");
                return;
            }
            // The connection was lost before the job was submitted, so retry without a kill.
            kill = false;
        }
    }

    async fn blow(&mut self, kill: bool) {
        if !kill {
            return;
        }
        self.kills += 1;
        tokio::time::sleep(Duration::from_millis(self.rng.random_range(0..600))).await;
        let at = self.rng.random_range(0..self.nodes.len() + 1);
        match &mut self.store {
            Some(store) if at == self.nodes.len() => {
                store.kill();
                store.restart().await;
            }
            _ => {
                let node = &mut self.nodes[at % self.nodes.len()];
                node.kill();
                node.restart().await;
            }
        }
    }

    /// Exchanges a partition with an empty table, checks that this table then holds the same rows as the
    /// unpartitioned reference table has in that range, and exchanges the partition back.
    async fn exchange(&mut self, parts: &[(String, u32)]) {
        let at = self.rng.random_range(0..parts.len());
        let low = if at == 0 { 0 } else { parts[at - 1].1 };
        let mut conn = self.connect().await;
        run(&mut conn, "DROP TABLE IF EXISTS x").await;
        run(&mut conn, "CREATE TABLE x LIKE p").await;
        run(&mut conn, "ALTER TABLE x REMOVE PARTITIONING").await;
        let sql = format!("ALTER TABLE p EXCHANGE PARTITION {} WITH TABLE x", parts[at].0);
        self.alter(&sql, true, true).await;
        let mut conn = self.connect().await;
        let there = rows(&mut conn, "SELECT * FROM x ORDER BY id, a").await;
        let range = format!("a >= {low} AND a < {}", parts[at].1);
        let sql_twin = format!("SELECT * FROM u WHERE {range} ORDER BY id, a");
        assert_eq!(there, rows(&mut conn, &sql_twin).await, "{sql}");
        admin_check(&mut conn, "x").await;
        self.alter(&sql, true, false).await;
    }

    async fn create(&mut self) -> PartitionChangeGenerator {
        let mut conn = self.connect().await;
        let global = self.rng.random();
        let key = if global { ", UNIQUE KEY g (b)" } else { "" };
        run(&mut conn, "DROP TABLE IF EXISTS p, u, x, turn").await;
        run(&mut conn, "CREATE TABLE turn (n INT)").await;
        run(&mut conn, "INSERT INTO turn VALUES (0)").await;
        for table in ["p", "u"] {
            let columns =
                format!("id INT, a INT, b INT, c VARCHAR(9), PRIMARY KEY (id, a), KEY c (c, b){key}");
            run(&mut conn, &format!("CREATE TABLE {table} ({columns})")).await;
            let values: Vec<String> = (0..150)
                .map(|n| format!("({n}, {}, {n}, 'c{}')", n % LIMIT, n % 5))
                .collect();
            run(
                &mut conn,
                &format!("INSERT INTO {table} VALUES {}", values.join(", ")),
            )
            .await;
        }
        PartitionChangeGenerator {
            rng: StdRng::seed_from_u64(self.rng.random()),
            division: TwinPartitioning::None,
            global,
            extra_key: false,
            names: 0,
        }
    }

    /// Asserts that both tables return the same rows through every access path, on every node.
    async fn compare(&mut self, after: &str) {
        for node in &*self.nodes {
            let mut conn = node.connect().await;
            for by in ["USE INDEX ()", "FORCE INDEX (c) WHERE c > ''", "WHERE b >= 0"] {
                let mut both = Vec::new();
                for table in ["p", "u"] {
                    both.push(rows(&mut conn, &format!("SELECT * FROM {table} {by} ORDER BY id, a")).await);
                }
                assert_eq!(both[0], both[1], "{by} after {after}");
            }
            admin_check(&mut conn, "p").await;
            admin_check(&mut conn, "u").await;
        }
    }
}

async fn change_partitions(nodes: &mut [Server], store: Option<&mut StoreProcess>, count: u64, seed: u64) {
    let rng = StdRng::seed_from_u64(seed);
    let mut stand = TwinTableFixture {
        nodes,
        store,
        rng,
        kills: 0,
    };
    let mut maker = stand.create().await;
    for round in 0..count {
        if round % ROUNDS_OF_TABLES == ROUNDS_OF_TABLES - 1 {
            maker = stand.create().await;
        }
        if let TwinPartitioning::Ranges(parts) = &maker.division
            && !maker.global
            && stand.rng.random_ratio(1, 4)
        {
            println!("round {round}: EXCHANGE");
            stand.exchange(parts).await;
            stand.compare("EXCHANGE").await;
        }
        let change = maker.next();
        println!("round {round}: {change:?}");
        // Kill only in some rounds, because on a cluster each kill costs several seconds until the dead
        // node's lease expires.
        let kill = round == 1 || stand.rng.random_ratio(1, 3);
        stand.alter(&change.sql, change.gone.is_some(), kill).await;
        if let Some(gone) = &change.gone {
            let mut conn = stand.connect().await;
            run(&mut conn, &format!("DELETE FROM u WHERE {gone}")).await;
        }
        maker.division = change.then;
        stand.compare(&change.sql).await;
    }
    println!("{count} changes, {} kills", stand.kills);
}

#[tokio::test(flavor = "multi_thread")]
async fn partitioned_table_matches_unpartitioned_on_one_node() {
    let seed = seed();
    let mut node = Server::with_small_slots().await;
    within(
        7200,
        "the rounds",
        change_partitions(std::slice::from_mut(&mut node), None, rounds(3, 10), seed),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitioned_table_matches_unpartitioned_on_three_nodes() {
    let seed = seed();
    let Cluster { nodes, store, .. } = &mut Cluster::start(3, &[], &["--slots", "4"]).await;
    within(
        7200,
        "the rounds",
        change_partitions(nodes, Some(store), rounds(2, 3), seed),
    )
    .await;
}
