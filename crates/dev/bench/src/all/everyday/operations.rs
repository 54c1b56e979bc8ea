//! Defines the twenty everyday operations. Each finds the tables as the earlier ones have left them.

use super::events::{self, Key, ROWS_PER_ACCOUNT};

pub(super) enum Work {
    /// The `mysql` client reads the dump.
    Load,
    /// mysqldump reads the table.
    Dump,
    Statements(Vec<String>),
    /// A statement that Ilmenite runs in batches, with undo data, and that the other systems run as it is.
    Backfill(String),
    /// This number of connections, each of which runs one query.
    Connections(u64),
}

pub(super) struct Operation {
    pub title: &'static str,
    /// The statements that precede the measurement.
    pub preparation: Vec<String>,
    pub work: Work,
}

fn operation(title: &'static str, work: Work) -> Operation {
    Operation {
        title,
        preparation: Vec::new(),
        work,
    }
}

fn statements(title: &'static str, list: impl IntoIterator<Item = impl Into<String>>) -> Operation {
    operation(
        title,
        Work::Statements(list.into_iter().map(Into::into).collect()),
    )
}

impl Operation {
    fn after(mut self, list: &[&str]) -> Operation {
        self.preparation = list.iter().map(|sql| (*sql).to_owned()).collect();
        self
    }
}

const FILL_TWIN: &str = "INSERT INTO twin SELECT * FROM events";
const REFILL_TWIN: [&str; 3] = ["TRUNCATE twin", FILL_TWIN, "ANALYZE TABLE twin"];

/// Returns the operations whose cost depends on the `rows` of the table.
pub(super) fn on_the_table(key: Key, rows: u64) -> Vec<Operation> {
    let (raise, quarter) = ("UPDATE events SET amount = amount + 1", rows / 4);
    let (middle, accounts) = (events::time_of(rows / 2), rows / 10 / ROWS_PER_ACCOUNT);
    let index_read = |n: u64| {
        let (first, end) = (2 * n * accounts, (2 * n + 1) * accounts);
        format!(
            "SELECT SUM(amount), MAX(LENGTH(note)) FROM events FORCE INDEX (by_account) \
             WHERE account >= {first} AND account < {end}"
        )
    };
    let key = key.column();
    vec![
        operation("Load a dump with the `mysql` client", Work::Load),
        operation("`mysqldump`", Work::Dump).after(&["ANALYZE TABLE events"]),
        statements("`INSERT … SELECT` into an empty twin", [FILL_TWIN])
            .after(&["CREATE TABLE twin LIKE events"]),
        statements("Update a plain column of all rows", [raise]),
        statements(
            "Update an indexed column of all rows",
            ["UPDATE events SET account = account + 1"],
        ),
        operation("The plain update as `BATCH`", Work::Backfill(raise.into())),
        statements("Delete every second row", ["DELETE FROM twin WHERE id % 2 = 0"])
            .after(&["ANALYZE TABLE twin"]),
        operation(
            "Delete the older half as `BATCH`",
            Work::Backfill(format!(
                "DELETE FROM twin WHERE at < '{}'",
                middle.strftime("%F %T")
            )),
        )
        .after(&REFILL_TWIN),
        statements(
            "Update all rows, joined to the twin",
            [format!(
                "UPDATE events e JOIN twin t ON t.{key} = e.{key} SET e.amount = t.amount + 1"
            )],
        )
        .after(&REFILL_TWIN),
        statements(
            "Upsert a quarter of the rows from the twin",
            [format!(
                "INSERT INTO events SELECT * FROM twin t WHERE t.id <= {quarter} \
                 ON DUPLICATE KEY UPDATE amount = t.amount + 2"
            )],
        ),
        statements(
            "Update an indexed column in a quarter, and roll back",
            [
                "BEGIN",
                &format!("UPDATE events SET account = account + 1 WHERE id <= {quarter}"),
                "ROLLBACK",
            ],
        ),
        statements(
            "Read a tenth of the rows through an index, five times",
            (0..5).map(index_read),
        ),
        statements(
            "Four reports",
            [
                "SELECT kind, COUNT(DISTINCT account), SUM(amount) FROM events GROUP BY kind",
                "SELECT COUNT(*) FROM events WHERE note LIKE '%refund because%'",
                "SELECT JSON_UNQUOTE(JSON_EXTRACT(meta, '$.plan')) p, COUNT(*), AVG(amount) FROM events GROUP BY p",
                "SELECT MAX(total) FROM (SELECT SUM(amount) OVER (PARTITION BY account ORDER BY at) total \
                 FROM events) running",
            ],
        ),
    ]
}

/// Returns the operations of many short statements. `scaled` converts their published counts.
pub(super) fn short_statements(rows: u64, scaled: impl Fn(u64) -> u64) -> Vec<Operation> {
    let insert = |id: u64| {
        format!(
            "INSERT INTO events VALUES {}",
            events::values(rows + 1 + id, rows)
        )
    };
    let (singles, tables) = (scaled(5000), scaled(100).max(1));
    let in_transaction = (singles..singles + scaled(20_000)).map(insert);
    let create = |n: u64| {
        format!("CREATE TABLE t{n} (id INT PRIMARY KEY, a INT, b VARCHAR(40), c DATETIME, KEY by_a (a))")
    };
    let alters = |n: u64| {
        ["ADD d INT", "ADD INDEX by_b (b)", "MODIFY a BIGINT", "DROP c"]
            .map(|it| format!("ALTER TABLE t{n} {it}"))
    };
    let truncations = |n: u64| {
        let table = n % tables;
        [
            format!("INSERT INTO t{table} (id) VALUES ({n})"),
            format!("TRUNCATE t{table}"),
        ]
    };
    let metadata = |n: u64| {
        let table = n % tables;
        [
            format!("SHOW CREATE TABLE t{table}"),
            format!("SHOW FULL COLUMNS FROM t{table}"),
            format!("SHOW INDEX FROM t{table}"),
            format!(
                "SELECT COLUMN_NAME, COLUMN_TYPE FROM information_schema.COLUMNS \
                 WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = 't{table}'"
            ),
        ]
    };
    vec![
        statements("5,000 single inserts", (0..singles).map(insert)),
        statements(
            "20,000 single inserts in one transaction",
            ["BEGIN".into()]
                .into_iter()
                .chain(in_transaction)
                .chain(["COMMIT".into()]),
        ),
        operation("1,000 connections", Work::Connections(scaled(1000))),
        statements("Create 100 tables", (0..tables).map(create)),
        statements("400 `ALTER`s of empty tables", (0..tables).flat_map(alters)),
        statements(
            "200 inserts and truncations",
            (0..2 * tables).flat_map(truncations),
        ),
        statements("1,200 metadata queries", (0..3 * tables).flat_map(metadata)),
    ]
}
