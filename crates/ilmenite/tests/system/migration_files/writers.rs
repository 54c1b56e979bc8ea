//! Applies random files that fail after an application has written, compares each rollback with `model`, and runs the
//! file again. The two tables reference each other.

use std::collections::BTreeSet;

use ilmenite_testkit::{by_tier, seed};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::model::{RowId, State, TABLES, roll_back};
use crate::support::migration_files::{control, submit, submit_until_gate};
use crate::support::{Server, admin_check, rows, run};

const SCHEMA: &str = "
    CREATE TABLE teams (id INT PRIMARY KEY, other INT, u INT NOT NULL UNIQUE, price BIGINT, views INT);
    CREATE TABLE users LIKE teams;
    ALTER TABLE users ADD FOREIGN KEY (other) REFERENCES teams (id) ON DELETE CASCADE ON UPDATE CASCADE;
    ALTER TABLE teams ADD FOREIGN KEY (other) REFERENCES users (id) ON DELETE SET NULL ON UPDATE CASCADE";
const ROWS: i64 = 12;

async fn reset(conn: &mut Conn, rng: &mut StdRng) {
    run(conn, "SET foreign_key_checks = 0").await;
    for table in TABLES {
        let row = |id| format!("({id}, {}, {}, {id}, 0)", rng.random_range(1..=ROWS), id * 5 % 13);
        let values = Vec::from_iter((1..=ROWS).map(row)).join(", ");
        run(
            conn,
            &format!("DELETE FROM {table}; INSERT INTO {table} VALUES {values}"),
        )
        .await;
    }
    run(conn, "SET foreign_key_checks = 1").await;
}

async fn state(conn: &mut Conn) -> State {
    let mut state = State::new();
    for (at, table) in TABLES.iter().enumerate() {
        let row = |(id, other, unique, price, views)| ((at, id), [other, unique, price, views]);
        state.extend(
            conn.query_map(format!("SELECT * FROM {table}"), row)
                .await
                .unwrap(),
        );
    }
    state
}

/// Returns a statement of a file, and the same without BATCH.
fn file_statement(rng: &mut StdRng, number: i64) -> [String; 2] {
    let (at, id) = (rng.random_range(0..2), rng.random_range(1..=ROWS));
    let (table, other, new) = (TABLES[at], TABLES[1 - at], 100 * (number + 1));
    let (statement, may_batch) = match rng.random_range(0..8) {
        0 | 1 => (
            format!(
                "UPDATE {table} SET price = price * 100 WHERE id % 3 <> {}",
                id % 3
            ),
            true,
        ),
        2 => (format!("DELETE FROM {table} WHERE id % 5 = {}", id % 5), false),
        3 => (format!("UPDATE {table} SET u = u + 1 ORDER BY u DESC"), false),
        4 => (
            format!("UPDATE {table} t JOIN {other} o ON o.id = t.other SET t.price = t.price + o.price"),
            true,
        ),
        5 => (
            format!("UPDATE {table} SET other = (SELECT MIN(id) FROM {other}) WHERE id > {id}"),
            true,
        ),
        6 => (
            format!("INSERT INTO {table} SELECT id + {new}, id, u + {new}, 1, 0 FROM {other} WHERE id < 6"),
            true,
        ),
        _ => (
            format!("UPDATE {table} SET other = NULL, price = -price WHERE id < {id}"),
            true,
        ),
    };
    let prefix = if may_batch && rng.random_bool(0.5) {
        // With batches of one row, a statement whose rows are independent runs in branches.
        ["BATCH LIMIT 4 ", "BATCH LIMIT 1 "][rng.random_range(0..2)]
    } else {
        ""
    };
    [format!("{prefix}{statement}"), statement]
}

/// Makes random writes, of which constraints refuse some. Returns the former keys of the moved rows.
async fn write(conn: &mut Conn, rng: &mut StdRng, applied: &State) -> BTreeSet<RowId> {
    let (ids, mut moved) = (Vec::from_iter(applied.keys()), BTreeSet::new());
    for new in (1000..).take(rng.random_range(0..5)) {
        let (at, id) = *ids[rng.random_range(0..ids.len())];
        let (table, kind) = (TABLES[at], rng.random_range(0..9));
        let statement = match kind {
            0..=2 => format!("UPDATE {table} SET views = views + 1 WHERE id % 2 = {}", id % 2),
            3 => format!("UPDATE {table} SET price = price + 1 WHERE id = {id}"),
            4 => format!("UPDATE {table} SET id = {new} WHERE id = {id}"),
            5 => format!("INSERT INTO {} VALUES ({new}, {id}, {new}, 0, 0)", TABLES[1 - at]),
            6 => format!(
                "INSERT INTO {table} VALUES ({}, NULL, {new}, 0, 0)",
                rng.random_range(1..=ROWS)
            ),
            7 => format!(
                "INSERT INTO {table} VALUES ({new}, NULL, {}, 0, 0)",
                rng.random_range(1..=ROWS)
            ),
            _ => format!("DELETE FROM {table} WHERE id = {id}"),
        };
        let is_done = conn.query_drop(statement).await.is_ok();
        moved.extend((kind == 4 && is_done && conn.affected_rows() > 0).then_some((at, id)));
    }
    moved
}

async fn conflicts(conn: &mut Conn, job: i64) -> BTreeSet<RowId> {
    let query =
        format!("SELECT TABLE_NAME, HANDLES FROM information_schema.ddl_conflicts WHERE JOB_ID = {job}");
    let id = |row: Vec<String>| (usize::from(row[0] == TABLES[1]), row[1].parse().unwrap());
    rows(conn, &query).await.into_iter().map(id).collect()
}

/// Returns whether the file has ended as incomplete.
async fn check_file(conn: &mut Conn, seed: u64) -> bool {
    let (mut rng, name) = (StdRng::seed_from_u64(seed), format!("{seed}.sql"));
    reset(conn, &mut rng).await;
    let statements =
        Vec::from_iter((0..rng.random_range(1..=4)).map(|number| file_statement(&mut rng, number)));
    let text = Vec::from_iter(statements.iter().map(|[statement, _]| &**statement)).join(";\n");
    let before = state(conn).await;
    let job = submit_until_gate(conn, &name, &text, "SELECT nothing").await;
    let applied = state(conn).await;
    let moved = write(conn, &mut rng, &applied).await;
    let written = state(conn).await;
    run(conn, "DO RELEASE_LOCK('gate')").await;
    let context = format!(
        "seed {seed}: {}\n{text}\n{before:?}\n{applied:?}\n{written:?}",
        control(conn, "WAIT FOR", job).await
    );

    let result = state(conn).await;
    let expected = roll_back([&before, &applied, &written, &result], &moved);
    assert_eq!(conflicts(conn, job).await, expected.conflicts, "{context}");
    for id in BTreeSet::from_iter(result.keys().chain(expected.state.keys())) {
        if !expected.conflicts.contains(id) {
            assert_eq!(result.get(id), expected.state.get(id), "{id:?}, {context}");
        } else if let Some(written) = written.get(id) {
            let is_later = |at: &usize| applied.get(id).is_none_or(|applied| applied[*at] != written[*at]);
            let is_kept = |at: usize| result.get(id).is_some_and(|result| result[at] == written[at]);
            assert!(
                (0..written.len()).filter(is_later).all(is_kept),
                "{id:?} is {:?}, {context}",
                result.get(id)
            );
        }
    }

    run(conn, "BEGIN").await;
    let mut runs_again = expected.conflicts.is_empty();
    for [_, plain] in &statements {
        runs_again = runs_again && conn.query_drop(plain).await.is_ok();
    }
    let once = if runs_again { state(conn).await } else { result };
    run(conn, "ROLLBACK").await;
    let second = submit(conn, &name, &text).await;
    let outcome = control(conn, "WAIT FOR", second).await;
    assert_eq!(
        (second == job, outcome == "successful"),
        (!expected.conflicts.is_empty(), runs_again),
        "{outcome}, {context}"
    );
    assert_eq!(state(conn).await, once, "the second run of {context}");
    !expected.conflicts.is_empty()
}

#[tokio::test(flavor = "multi_thread")]
async fn files_end_applied_once_restored_or_incomplete_with_exactly_their_conflicts() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(conn, SCHEMA).await;
    let (count, mut incomplete) = (by_tier(60, 1000), 0);
    for number in 0..count {
        incomplete += u64::from(check_file(conn, seed().wrapping_add(number)).await);
    }
    for table in TABLES {
        admin_check(conn, table).await;
    }
    println!("{count} files, {incomplete} incomplete");
    assert!(0 < incomplete && incomplete < count);
}
