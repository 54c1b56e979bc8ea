//! Checks that batching changes no result. Random statements run on two copies of a schema. One copy has empty
//! triggers, so its rows are written one at a time.

use ilmenite_session::SessionContext;
use ilmenite_testkit::{by_tier, seed};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{ok, rows};
use crate::testing::{Node, run_with_file};

/// `n` is always assigned last, because MySQL's rules postpone its NOT NULL check if there is a BEFORE trigger.
const SCHEMA: [&str; 3] = [
    "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, u INT UNIQUE, s TINYINT, n INT NOT NULL, g INT AS (s + 1), KEY (n), CHECK (s <> 7))",
    "CREATE TABLE c (id INT AUTO_INCREMENT PRIMARY KEY, u INT UNIQUE, s TINYINT, n INT NOT NULL, FOREIGN KEY (n) REFERENCES t (n) ON DELETE CASCADE ON UPDATE CASCADE)",
    "CREATE VIEW v AS SELECT id, u, s, n FROM t WHERE s <> 5 WITH CHECK OPTION",
];

fn pick(rng: &mut StdRng, choices: &[&'static str]) -> &'static str {
    choices[rng.random_range(0..choices.len())]
}

fn random_row(rng: &mut StdRng) -> [String; 4] {
    let mut number = |end: u32, other: &str, share: f64| match rng.random_bool(share) {
        true => other.to_owned(),
        false => rng.random_range(1..end).to_string(),
    };
    [
        number(200, "NULL", 0.8),
        number(25, "NULL", 0.1),
        number(15, "999", 0.15),
        number(5, "NULL", 0.1),
    ]
}

/// Returns a statement, and the file that it may load.
fn random_statement(rng: &mut StdRng) -> (String, String) {
    let values = Vec::from_iter((0..rng.random_range(1..7)).map(|_| random_row(rng)));
    let list = |separator, row_separator| {
        Vec::from_iter(values.iter().map(|row| row.join(separator))).join(row_separator)
    };
    let (table, ignore) = (pick(rng, &["t", "t", "c", "v"]), pick(rng, &["", "IGNORE"]));
    let source = match rng.random_range(0..5) {
        0 => format!("(id, u, s, n) SELECT {}", list(",", " UNION ALL SELECT ")),
        1 => "(u, s) SELECT * FROM (SELECT u + 1, s * 20 FROM t ORDER BY id LIMIT 4) AS d".to_owned(),
        _ => format!("(id, u, s, n) VALUES ({})", list(",", "), (")),
    };
    let set = pick(
        rng,
        &[
            "u = u + 1",
            "s = s + 1",
            "s = s * 20, u = u - 1",
            "n = n + 1",
            "n = NULL",
            "id = id + 1",
            "s = s",
        ],
    );
    let filter = format!("u % 3 = {}", rng.random_range(0..3));
    let order = pick(rng, &["ORDER BY id", "ORDER BY n, id", "ORDER BY u DESC LIMIT 3"]);
    let statement = match rng.random_range(0..14) {
        0..3 => format!("INSERT {ignore} {table} {source}"),
        3..5 => format!("INSERT {ignore} {table} {source} ON DUPLICATE KEY UPDATE {set}"),
        5 => format!("REPLACE {table} {source}"),
        6 => format!(
            "LOAD DATA LOCAL INFILE 'f' {} INTO TABLE t (id, u, s, n)",
            pick(rng, &["", "REPLACE"])
        ),
        7..10 => format!("UPDATE {ignore} {table} SET {set} WHERE NOT {filter} {order}"),
        10 => format!("DELETE {ignore} FROM {table} WHERE {filter} {order}"),
        11 => format!("UPDATE {ignore} t STRAIGHT_JOIN c ON c.n = t.n SET t.s = t.s + 1, c.s = c.s * 20"),
        12 => format!("DELETE t, c FROM t STRAIGHT_JOIN c ON c.n = t.n WHERE t.{filter}"),
        _ => pick(
            rng,
            &["SET sql_mode = ''", "SET sql_mode = DEFAULT", "BEGIN", "COMMIT"],
        )
        .to_owned(),
    };
    (statement, list("\t", "\n").replace("NULL", "\\N"))
}

/// Runs a statement, and returns everything that a client can observe afterwards.
async fn observe(session: &mut SessionContext, (statement, file): &(String, String)) -> String {
    let result = Box::pin(run_with_file(session, statement, file.clone().into())).await;
    let result = result
        .map(|done| done.outcome)
        .map_err(|error| (error.code, error.message));
    let mut observed = format!(
        "{result:?} {:?} {}",
        session.warnings.kept(),
        session.last_insert_id
    );
    for table in ["t", "c"] {
        observed += &rows(session, &format!("SELECT * FROM {table} ORDER BY id"))
            .await
            .join(" ");
    }
    observed
        .replace("`triggered`", "`batched`")
        .replace("'triggered.", "'batched.")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_triggers_change_nothing() {
    let node = Node::open().await;
    let (batched, triggered) = (&mut node.session(), &mut node.session());
    ok(batched, "SET GLOBAL local_infile = ON").await;
    for (session, database) in [(&mut *batched, "batched"), (&mut *triggered, "triggered")] {
        ok(session, &format!("CREATE DATABASE {database}")).await;
        session.database = Some(database.into());
        for statement in SCHEMA {
            ok(session, statement).await;
        }
    }
    let mut rng = StdRng::seed_from_u64(seed());
    let mut successes = 0;
    for timing in ["AFTER", "BEFORE"] {
        ok(batched, "COMMIT").await;
        ok(triggered, "COMMIT").await;
        for table in ["t", "c"] {
            for event in ["INSERT", "UPDATE", "DELETE"] {
                let name = format!("{timing}_{event}_{table}");
                ok(
                    triggered,
                    &format!("CREATE TRIGGER {name} {timing} {event} ON {table} FOR EACH ROW BEGIN END"),
                )
                .await;
            }
        }
        for _ in 0..by_tier(250, 5000) {
            let statement = random_statement(&mut rng);
            // With a BEFORE trigger, a row counts as changed if its NULL is replaced by the value that it had.
            // MySQL does the same, except under IGNORE.
            if timing == "BEFORE" && statement.0.ends_with("UPDATE n = NULL") {
                continue;
            }
            let expected = observe(batched, &statement).await;
            assert_eq!(observe(triggered, &statement).await, expected, "{statement:?}");
            successes += usize::from(expected.starts_with("Ok"));
        }
    }
    assert!(successes > 250, "only {successes} statements succeeded");
    for session in [batched, triggered] {
        ok(session, "COMMIT").await;
        ok(session, "ADMIN CHECK TABLE t, c").await;
    }
    node.stop().await;
}
