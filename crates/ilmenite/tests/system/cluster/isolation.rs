//! Runs seeded concurrent transactions through real connections, and checks that the recorded history is
//! serializable. The same check must find anomalies under REPEATABLE READ.

mod history;

use futures::future::join_all;
use ilmenite_testkit::{rounds, seed};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::support::cluster::Cluster;
use crate::support::{Server, code, rows, run, value, within};
use history::{History, Object, Record};

const CLIENTS: u64 = 6;
const TRANSACTIONS: u64 = 12;
/// The number of lists, and of sets.
const OBJECTS: u64 = 3;
/// The distance between the element numbers of two transactions.
const STRIDE: u64 = 10;

#[derive(Debug, Clone, Copy)]
enum Workload {
    /// Reads a list, and writes it back with one more element.
    LostUpdate,
    /// Reads a list, and appends to another list.
    WriteSkew,
    /// Reads the rows that match a predicate, and inserts a row that matches another.
    Phantom,
    /// All operations, also in read-only transactions and autocommit statements.
    Mixed,
}

#[derive(Debug, Clone, Copy)]
enum Operation {
    Read(Object, &'static str),
    Add(Object),
    Rewrite(u64),
}

fn elements(text: &str) -> Vec<u64> {
    let parts = text.split(',').filter(|part| !part.is_empty());
    parts.map(|part| part.parse().expect("an element")).collect()
}

async fn read(conn: &mut Conn, object: Object, lock: &str) -> Result<Vec<u64>, Error> {
    let sql = match object {
        Object::List(id) => format!("SELECT items FROM lists WHERE id = {id} {lock}"),
        // One set is read without an index, so that only the scan's filter selects its rows.
        Object::Set(0) => format!("SELECT id FROM members USE INDEX () WHERE grp = 0 {lock}"),
        Object::Set(id) => format!("SELECT id FROM members FORCE INDEX (grp) WHERE grp = {id} {lock}"),
    };
    let found: Vec<String> = conn.query(sql).await?;
    Ok(elements(&found.join(",")))
}

/// Runs the operations in one transaction, whose new elements are numbered from `first`.
async fn transaction(conn: &mut Conn, operations: &[Operation], first: u64) -> Result<Record, Error> {
    let mut record = Record::default();
    conn.query_drop("BEGIN").await?;
    for (operation, element) in operations.iter().zip(first..) {
        let (object, sql) = match *operation {
            Operation::Read(object, lock) => {
                record.reads.push((object, read(conn, object, lock).await?));
                continue;
            }
            Operation::Add(list @ Object::List(id)) => {
                let sql = format!("UPDATE lists SET items = CONCAT(items, ',{element}') WHERE id = {id}");
                (list, sql)
            }
            Operation::Add(set @ Object::Set(id)) => {
                (set, format!("INSERT INTO members VALUES ({element}, {id}, '')"))
            }
            Operation::Rewrite(id) => {
                let seen = read(conn, Object::List(id), "").await?;
                let items: Vec<String> = seen.iter().chain([&element]).map(u64::to_string).collect();
                record.reads.push((Object::List(id), seen));
                let sql = format!("UPDATE lists SET items = '{}' WHERE id = {id}", items.join(","));
                (Object::List(id), sql)
            }
        };
        conn.query_drop(sql).await?;
        record.writes.push((object, element));
    }
    conn.query_drop("COMMIT").await?;
    Ok(record)
}

/// Runs one autocommit statement that reads the set `from` and adds to the set `to`. The new row stores what
/// the statement has read.
async fn autocommit(conn: &mut Conn, from: u64, to: u64, element: u64) -> Result<Record, Error> {
    let seen = "COALESCE(GROUP_CONCAT(id), '')";
    let sql = format!("INSERT INTO members SELECT {element}, {to}, {seen} FROM members WHERE grp = {from}");
    conn.query_drop(sql).await?;
    let seen = value(conn, &format!("SELECT seen FROM members WHERE id = {element}")).await;
    Ok(Record {
        reads: vec![(Object::Set(from), elements(&seen))],
        writes: vec![(Object::Set(to), element)],
    })
}

fn random_operation(rng: &mut StdRng, read_only: bool) -> Operation {
    let id = rng.random_range(0..OBJECTS);
    let object = [Object::List(id), Object::Set(id)][rng.random_range(0..2)];
    match rng.random_range(0..8) {
        _ if read_only => Operation::Read(object, ""),
        0..3 => Operation::Read(object, ""),
        3 => Operation::Read(object, ["FOR UPDATE", "FOR SHARE"][rng.random_range(0..2)]),
        4 => Operation::Rewrite(id),
        _ => Operation::Add(object),
    }
}

/// Returns the records of the transactions that committed.
async fn client(conn: &mut Conn, workload: Workload, number: u64, seed: u64) -> Vec<Record> {
    let mut rng = StdRng::seed_from_u64(seed.wrapping_mul(CLIENTS).wrapping_add(number));
    let mut records = Vec::new();
    for turn in 0..TRANSACTIONS {
        let first = (number * TRANSACTIONS + turn) * STRIDE;
        let from = rng.random_range(0..OBJECTS);
        let to = (from + rng.random_range(1..OBJECTS)) % OBJECTS;
        let skew = |of: fn(u64) -> Object| vec![Operation::Read(of(from), ""), Operation::Add(of(to))];
        let kind = rng.random_range(0..5);
        let read_only = matches!(workload, Workload::Mixed) && kind == 0;
        let operations = match workload {
            Workload::LostUpdate => vec![Operation::Rewrite(from)],
            Workload::WriteSkew => skew(Object::List),
            Workload::Phantom => skew(Object::Set),
            Workload::Mixed if kind == 1 => Vec::new(),
            Workload::Mixed => (0..3).map(|_| random_operation(&mut rng, read_only)).collect(),
        };
        let outcome = match operations.is_empty() {
            true => autocommit(conn, from, to, first).await,
            false => transaction(conn, &operations, first).await,
        };
        match outcome {
            Ok(record) => records.push(record),
            Err(Error::Server(error)) if error.code == 1213 => {}
            // A node on an overloaded machine can lose its lease.
            Err(Error::Server(error)) if error.code == 8027 => run(conn, "ROLLBACK").await,
            Err(error) => panic!("{operations:?}: {error}"),
        }
    }
    records
}

async fn record_history(conns: &mut [Conn], workload: Workload, seed: u64) -> History {
    run(&mut conns[0], "DELETE FROM members").await;
    for id in 0..OBJECTS {
        run(&mut conns[0], &format!("REPLACE INTO lists VALUES ({id}, '')")).await;
    }
    let clients = conns.iter_mut().zip(0..);
    let clients = clients.map(|(conn, number)| client(conn, workload, number, seed));
    let mut history = History {
        committed: join_all(clients).await.into_iter().flatten().collect(),
        ..History::default()
    };
    for object in (0..OBJECTS).flat_map(|id| [Object::List(id), Object::Set(id)]) {
        let found = read(&mut conns[0], object, "").await.expect("the final state");
        history.last.insert(object, found);
    }
    history
}

async fn check_both_levels(servers: &[Server]) {
    let mut conns = Vec::new();
    for server in servers.iter().cycle().take(CLIENTS as usize) {
        conns.push(server.connect().await);
    }
    run(
        &mut conns[0],
        "CREATE TABLE lists (id INT PRIMARY KEY, items TEXT)",
    )
    .await;
    let members = "CREATE TABLE members (id INT PRIMARY KEY, grp INT, seen TEXT, KEY (grp))";
    run(&mut conns[0], members).await;
    let seed = seed();
    let anomalous = [Workload::LostUpdate, Workload::WriteSkew, Workload::Phantom];
    for workload in anomalous {
        // An anomaly needs transactions that overlap, so an unlucky history is repeated.
        for round in 0.. {
            assert!(round < 20, "no {workload:?} was found under REPEATABLE READ");
            let history = record_history(&mut conns, workload, seed + round).await;
            if let Some(anomaly) = history.anomaly() {
                println!("REPEATABLE READ, {workload:?}: {anomaly}");
                break;
            }
        }
    }
    for conn in &mut conns {
        run(conn, "SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE").await;
    }
    for round in 0..rounds(1, 30) {
        for workload in anomalous.into_iter().chain([Workload::Mixed]) {
            let history = record_history(&mut conns, workload, seed + round).await;
            let committed = history.committed.len() as u64;
            println!(
                "SERIALIZABLE, {workload:?}: {committed} of {} committed",
                CLIENTS * TRANSACTIONS
            );
            assert_eq!(history.anomaly(), None, "{workload:?}, round {round}");
            // A transaction fails only because another has committed, so the clients cannot all starve.
            assert!(committed >= TRANSACTIONS / 2, "{workload:?}, round {round}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_serializable_histories_are_free_of_anomalies_on_one_node() {
    let servers = [Server::start().await];
    within(3600, "the histories", check_both_levels(&servers)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_serializable_histories_are_free_of_anomalies_on_two_nodes() {
    let cluster = Cluster::start(2, &[], &[]).await;
    within(3600, "the histories", check_both_levels(&cluster.nodes)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeatable_read_protects_locked_and_copied_ranges_on_two_nodes() {
    let cluster = Cluster::start(2, &[], &[]).await;
    let (a, b) = &mut (cluster.nodes[0].connect().await, cluster.nodes[1].connect().await);
    run(a, "CREATE TABLE src (id INT PRIMARY KEY, v INT)").await;
    run(a, "CREATE TABLE archive LIKE src").await;

    run(a, "BEGIN").await;
    assert_eq!(value(a, "SELECT COUNT(*) FROM src FOR SHARE").await, "0");
    assert_eq!(value(b, "SELECT COUNT(*) FROM src FOR SHARE").await, "0");

    run(b, "INSERT INTO src VALUES (1, 0)").await;
    run(a, "INSERT INTO src VALUES (2, 0)").await;
    assert_eq!(code(a, "COMMIT").await.0, 1213);

    run(a, "BEGIN").await;
    run(a, "INSERT INTO archive SELECT * FROM src").await;
    run(b, "INSERT INTO src VALUES (2, 0)").await;
    run(a, "DELETE FROM src").await;
    assert_eq!(code(a, "COMMIT").await.0, 1213);
    assert_eq!(rows(b, "SELECT id FROM src").await, [["1"], ["2"]]);

    run(a, "BEGIN").await;
    run(a, "INSERT INTO archive SELECT * FROM src").await;
    run(b, "SET innodb_lock_wait_timeout = 1").await;
    assert_eq!(code(b, "UPDATE src SET v = 1").await.0, 1205);
    run(a, "DELETE FROM src").await;
    run(a, "COMMIT").await;
    assert_eq!(rows(b, "SELECT * FROM archive").await, [["1", "0"], ["2", "0"]]);
}
