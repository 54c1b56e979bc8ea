//! Runs `history.sql` under concurrent writes, loses the store, and compares the states that a new store
//! restores with those that snapshot reads saw.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ilmenite_testkit::{by_tier, seed};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::{Destination, run_all, status};
use crate::support::cluster::Cluster;
use crate::support::hold::{Hold, INGEST};
use crate::support::{Server, admin_check, job, rows, run, value, within};

const DATABASES: &str = "('shop', 'other')";

/// The rows and definitions that one transaction has read, as the results of its queries.
struct Snapshot {
    step: String,
    ts: u64,
    results: BTreeMap<String, Vec<Vec<String>>>,
    tables: Vec<String>,
}

impl Snapshot {
    async fn read(conn: &mut Conn, step: &str) -> Snapshot {
        run(conn, "START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
        let ts = value(conn, "SELECT @@tidb_current_ts")
            .await
            .parse()
            .expect("a timestamp");
        let catalogs = [
            ("schemata", "schema_name"),
            ("routines", "routine_schema"),
            ("triggers", "trigger_schema"),
            ("events", "event_schema"),
        ];
        let query = |(table, column)| {
            format!("SELECT * FROM information_schema.{table} WHERE {column} IN {DATABASES}")
        };
        let (mut queries, mut tables) = (catalogs.map(query).to_vec(), Vec::new());
        let listing = format!(
            "SELECT CONCAT(table_schema, '.', table_name), table_type FROM information_schema.tables
             WHERE table_schema IN {DATABASES}"
        );
        for row in rows(conn, &listing).await {
            let kind = row[1].trim_start_matches("BASE ");
            queries.push(format!("SHOW CREATE {kind} {}", row[0]));
            if kind == "TABLE" {
                queries.push(format!("SELECT * FROM {}", row[0]));
                tables.push(row[0].clone());
            }
        }
        let mut results = BTreeMap::new();
        for query in queries {
            let mut found = rows(conn, &query).await;
            if query.starts_with("SHOW") {
                // A counter is not part of a snapshot, so `statements` tests it without concurrent writers.
                let words = found[0][1]
                    .split(' ')
                    .filter(|word| !word.starts_with("AUTO_INCREMENT="));
                found[0][1] = words.collect::<Vec<_>>().join(" ");
            }
            found.sort();
            results.insert(query, found);
        }
        run(conn, "COMMIT").await;
        Snapshot {
            step: step.to_owned(),
            ts,
            results,
            tables,
        }
    }
}

/// Commits random transactions until `done` is set, and returns their number.
async fn write(mut conn: Conn, done: &AtomicBool, mut rng: StdRng) -> u64 {
    // The short timeout keeps a blocked writer from delaying the schema changes.
    run_all(&mut conn, "USE shop; SET innodb_lock_wait_timeout = 2").await;
    let mut committed = 0;
    while !done.load(Ordering::Relaxed) {
        let (id, n) = (rng.random_range(0..40), rng.random_range(0..30));
        let mut statements = [
            format!("INSERT IGNORE INTO item (n, u, note) VALUES ({n}, {id}, 'word{n}')"),
            format!("UPDATE IGNORE item SET n = {n}, u = (u + 1) % 40 WHERE u BETWEEN {id} AND {id} + 2"),
            format!("DELETE FROM item WHERE u = {n}"),
            format!("REPLACE INTO child SELECT {n}, id FROM item WHERE u = {id}"),
            format!("INSERT INTO keyless (n, note) VALUES ({n}, 'same'), ({n}, 'same')"),
            format!("DELETE FROM keyless WHERE n = {id} LIMIT 3"),
            format!("REPLACE INTO parts VALUES ({id}, {n})"),
            format!("REPLACE INTO loaded (id, n) VALUES ({id}, {n})"),
        ];
        statements.shuffle(&mut rng);
        let transaction = async {
            for sql in ["BEGIN", &statements[0], &statements[1], "COMMIT"] {
                conn.query_drop(sql).await?;
            }
            Ok(())
        };
        match transaction.await {
            Ok(()) => committed += 1,
            // The transaction has conflicted with another one, or with a schema change.
            Err(Error::Server(error)) if [1205, 1213, 1412, 1452, 8028, 9007].contains(&error.code) => {
                run(&mut conn, "ROLLBACK").await
            }
            Err(error) => panic!("{:?}: {error}", &statements[..2]),
        }
        tokio::time::sleep(Duration::from_millis(rng.random_range(0..by_tier(60, 20)))).await;
    }
    committed
}

/// Runs the steps, and returns a snapshot for each. The first backup is taken during an unfinished job.
async fn change_schema(nodes: &[Server], destination: &Destination, steps: &str) -> Vec<Snapshot> {
    let (mut conn, mut reader) = (nodes[0].connect().await, nodes[0].connect().await);
    let file = nodes[0].dir().join("rows.csv");
    let lines: Vec<String> = (1000..1100).map(|id| format!("{id},{}\n", id % 7)).collect();
    std::fs::write(&file, lines.concat()).expect("a file");
    let mut snapshots = Vec::new();
    run(&mut conn, "USE shop").await;
    for step in [
        "ALTER TABLE item ADD KEY by_n (n), ADD fixed INT DEFAULT 3",
        "ALTER TABLE loaded MODIFY n DECIMAL(9, 2)",
    ] {
        let hold = Hold::at(INGEST, nodes);
        let during = async {
            hold.wait_for_nodes(1).await;
            let snapshot = Snapshot::read(&mut reader, &format!("the middle of {step}")).await;
            drop(hold);
            snapshot
        };
        let ((), during) = tokio::join!(run(&mut conn, step), during);
        if snapshots.is_empty() {
            run(
                &mut conn,
                &format!(
                    "BACKUP DATABASE * TO {} SNAPSHOT = {}",
                    destination.uri, during.ts
                ),
            )
            .await;
        }
        snapshots.extend([during, Snapshot::read(&mut reader, step).await]);
    }
    for step in steps.lines() {
        let script = match step {
            "UNDO" => format!("ADMIN UNDO DDL JOBS {}", job::newest(&mut conn).await.id),
            _ => step
                .replace(" URI", &format!(" {}", destination.uri))
                .replace("'FILE'", &format!("'{}'", file.display())),
        };
        run_all(&mut conn, &script).await;
        snapshots.push(Snapshot::read(&mut reader, step).await);
    }
    let jobs = rows(&mut conn, "ADMIN SHOW DDL JOBS 100").await;
    assert!(
        jobs.iter()
            .any(|job| job[2] == "half" && job[3].contains("import")),
        "INSERT … SELECT was no bulk import: {jobs:?}"
    );
    snapshots
}

/// Runs the history, and returns its snapshots once the archive has reached them without being asked to.
async fn record(nodes: &[Server], destination: &Destination, rng: &mut StdRng) -> Vec<Snapshot> {
    let (setup, steps) = include_str!("history.sql")
        .split_once("\n\n")
        .expect("two paragraphs");
    let mut conn = nodes[0].connect().await;
    for script in setup.lines().skip(1) {
        run_all(&mut conn, script).await;
    }
    run(&mut conn, &format!("BACKUP LOGS TO {}", destination.uri)).await;
    let done = AtomicBool::new(false);
    let changes = async {
        let snapshots = change_schema(nodes, destination, steps).await;
        done.store(true, Ordering::Relaxed);
        snapshots
    };
    let first = write(nodes[0].connect().await, &done, StdRng::from_rng(rng));
    let second = write(
        nodes[nodes.len() - 1].connect().await,
        &done,
        StdRng::from_rng(rng),
    );
    let (snapshots, first, second) = tokio::join!(changes, first, second);
    assert!(first > 0 && second > 0, "a writer committed nothing");
    println!("{} transactions, {} snapshots", first + second, snapshots.len());
    let last = snapshots[snapshots.len() - 1].ts;
    within(300, "the archive", async {
        while status(&mut conn).await["Checkpoint_TS"]
            .parse::<u64>()
            .expect("a timestamp")
            < last
        {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    })
    .await;
    snapshots
}

async fn assert_restored(server: &Server, destination: &Destination, snapshots: &[Snapshot]) {
    let mut conn = server.connect().await;
    for expected in snapshots {
        println!("restoring timestamp {}: {}", expected.ts, expected.step);
        run(
            &mut conn,
            &format!(
                "RESTORE DATABASE * FROM {} UNTIL TIMESTAMP {}",
                destination.uri, expected.ts
            ),
        )
        .await;
        let found = Snapshot::read(&mut conn, &expected.step).await;
        for query in expected.results.keys().chain(found.results.keys()) {
            assert_eq!(found.results.get(query), expected.results.get(query), "{query}");
        }
        for table in &found.tables {
            admin_check(&mut conn, table).await;
        }
        run_all(&mut conn, "DROP DATABASE IF EXISTS other; DROP DATABASE shop").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_snapshot_is_restored_on_a_new_embedded_store() {
    let (destination, mut rng) = (Destination::new(), StdRng::seed_from_u64(seed()));
    let lost = [Server::with_args(&["--log-bin"]).await];
    let snapshots = record(&lost, &destination, &mut rng).await;
    drop(lost);
    assert_restored(&Server::start().await, &destination, &snapshots).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long tier: the fast tier restores the same history on the embedded store"]
async fn long_tier_random_snapshots_are_restored_on_a_new_cluster() {
    let (destination, mut rng) = (Destination::new(), StdRng::seed_from_u64(seed()));
    let lost = Cluster::start(2, &[], &["--log-bin"]).await;
    let mut snapshots = record(&lost.nodes, &destination, &mut rng).await;
    drop(lost);
    snapshots.shuffle(&mut rng);
    let new = Cluster::start(1, &[], &["--log-bin"]).await;
    assert_restored(&new.nodes[0], &destination, &snapshots).await;
}
