//! Times a series of ordinary schema changes on a table of orders, whose strings have a Unicode collation.

use jiff::SignedDuration;
use jiff::civil::date;

use super::testbed::{SectionReport, Testbed};
use crate::data::{Table, UNICODE_COLLATION, mix};
use crate::database::{Database, System};
use crate::process;
use crate::report::{Better, Samples, thousands};

const ROWS_PER_CUSTOMER: u64 = 10;
const ROWS_PER_STATEMENT: usize = 1000;
const STATES: [&str; 4] = ["new", "paid", "shipped", "returned"];
const NAMES: [&str; 8] = ["anna", "Ben", "chloé", "david", "emma", "Felix", "grace", "hugo"];
const DOMAINS: [&str; 3] = ["example.com", "example.org", "mail.example.net"];

/// How the table gets its rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// A bulk load in the order of the integer primary key.
    Import,
    /// Inserts and updates in random order of the UUID primary key.
    Dml,
}

struct Change {
    title: &'static str,
    ours: &'static str,
    postgres: &'static [&'static str],
}

/// The titles and keys of the indexes whose definition is the same in both dialects.
const INDEXES: [(&str, &str, &str); 8] = [
    ("Index on `customer`", "", "customer"),
    ("Index on `created`", "", "created"),
    ("Index on `state`", "", "state"),
    (
        "Index on `customer, state, created`",
        "",
        "customer, state, created",
    ),
    ("Unique index on `email`", "UNIQUE", "email"),
    ("Index on `token`", "", "token"),
    ("Index on `total`", "", "total"),
    ("Index on `LOWER(email)`", "", "(LOWER(email))"),
];

/// The changes that follow those indexes, in order. Each one finds the table as the previous one left it.
const CHANGES: [Change; 4] = [
    Change {
        title: "Index on a JSON member",
        ours: "CREATE INDEX built ON orders ((CAST(doc->>'$.sku' AS CHAR(20))))",
        postgres: &["CREATE INDEX built ON orders ((CAST(doc->>'sku' AS VARCHAR(20))))"],
    },
    Change {
        title: "`customer` from `INT` to `VARCHAR(12)`",
        ours: "ALTER TABLE orders MODIFY customer VARCHAR(12) NOT NULL",
        postgres: &["ALTER TABLE orders ALTER customer TYPE VARCHAR(12) COLLATE \"und-x-icu\""],
    },
    Change {
        title: "New primary key `customer, id`",
        ours: "ALTER TABLE orders DROP PRIMARY KEY, ADD PRIMARY KEY (customer, id)",
        postgres: &[
            "ALTER TABLE orders DROP CONSTRAINT orders_pkey, ADD PRIMARY KEY (customer, id)",
            "CLUSTER orders USING orders_pkey",
        ],
    },
    Change {
        title: "`CHECK (total >= 0)`",
        ours: "ALTER TABLE orders ADD CHECK (total >= 0)",
        postgres: &["ALTER TABLE orders ADD CHECK (total >= 0)"],
    },
];

/// Returns the title and the statements of each change.
fn changes(system: System) -> Vec<(&'static str, Vec<String>)> {
    let indexes = INDEXES.map(|(title, kind, key)| {
        (
            title,
            vec![format!("CREATE {kind} INDEX built ON orders ({key})")],
        )
    });
    let others = CHANGES.map(|change| match system {
        System::Postgres => (
            change.title,
            change.postgres.iter().map(|sql| (*sql).into()).collect(),
        ),
        _ => (change.title, vec![change.ours.into()]),
    });
    indexes.into_iter().chain(others).collect()
}

fn columns(primary_key: &str) -> String {
    format!(
        "id BIGINT NOT NULL, customer INT NOT NULL, state VARCHAR(10) {UNICODE_COLLATION} NOT NULL, \
         created DATETIME NOT NULL, email VARCHAR(100) {UNICODE_COLLATION} NOT NULL, \
         token CHAR(36) {UNICODE_COLLATION} NOT NULL, total DECIMAL(10,2) NOT NULL, doc JSON, \
         PRIMARY KEY ({primary_key})"
    )
}

/// Returns the values of a row as text. None of them contains a single quote, a backslash or `|`.
fn values(id: u64, rows: u64) -> [String; 8] {
    let random = |field: u64| mix(id * 16 + field);
    let pick = |field: u64, of: &[&'static str]| of[(random(field) % of.len() as u64) as usize];
    let created = date(2020, 1, 1).at(0, 0, 0, 0) + SignedDuration::from_secs(id as i64 * 30);
    let mut token = format!("{:016x}{:016x}", random(0), random(1));
    [20, 16, 12, 8].into_iter().for_each(|at| token.insert(at, '-'));
    let (name, domain, cents) = (pick(2, &NAMES), pick(3, &DOMAINS), random(4) % 100_000);
    [
        id.to_string(),
        (random(5) % rows.div_ceil(ROWS_PER_CUSTOMER)).to_string(),
        pick(6, &STATES).into(),
        created.strftime("%F %T").to_string(),
        format!("{name}.{}.{id}@{domain}", random(7) % 10_000),
        token,
        format!("{}.{:02}", cents / 100, cents % 100),
        format!(
            r#"{{"sku": "SKU-{:06}", "quantity": {}}}"#,
            random(8) % 500_000,
            random(9) % 9 + 1
        ),
    ]
}

/// Creates the table with the UUID as its primary key, inserts the rows, and then updates a third of them.
async fn fill_by_dml(database: &mut Database, rows: u64) -> Result<(), String> {
    database.create("orders", &columns("token")).await?;
    let ids = Vec::from_iter(1..=rows);
    for batch in ids.chunks(ROWS_PER_STATEMENT) {
        let tuples = Vec::from_iter(
            batch
                .iter()
                .map(|id| format!("('{}')", values(*id, rows).join("', '"))),
        );
        database
            .run(&format!("INSERT INTO orders VALUES {}", tuples.join(", ")))
            .await?;
    }
    for batch in ids[..ids.len() / 3].chunks(ROWS_PER_STATEMENT) {
        let tokens = Vec::from_iter(batch.iter().map(|id| std::mem::take(&mut values(*id, rows)[5])));
        let tokens = tokens.join("', '");
        let update =
            format!("UPDATE orders SET state = 'shipped', total = total + 1 WHERE token IN ('{tokens}')");
        database.run(&update).await?;
    }
    database.analyze("orders").await
}

pub(super) async fn measure(testbed: &mut Testbed, origin: Origin) -> Result<SectionReport, String> {
    let (rows, mut file) = (
        testbed.scaled(if origin == Origin::Import {
            2_000_000
        } else {
            500_000
        }),
        None,
    );
    if origin == Origin::Import {
        let lines = (1..=rows).map(|id| values(id, rows).join("|"));
        file = Some(Table::generate(&testbed.dir, "orders", &columns("id"), lines)?);
    }
    let (mut times, mut cpu) = (Samples::default(), Samples::default());
    for at in testbed.schedule() {
        let database = &mut testbed.databases[at];
        match &file {
            Some(table) => drop(database.load(table).await?),
            None => fill_by_dml(database, rows).await?,
        }
        let (system, name) = (database.system, database.name);
        let (changes, mut logarithms) = (changes(system), 0.0);
        for (title, statements) in &changes {
            let (seconds, cpu_ms) = time_change(testbed.settled(at).await, statements).await?;
            times.add(&format!("{title}, s"), name, seconds);
            // PostgreSQL works in child processes, whose time is not counted.
            if system == System::Ilmenite {
                cpu.add(&format!("{title}, µs"), name, cpu_ms * 1e3 / rows as f64);
            }
            logarithms += seconds.ln();
        }
        times.add(
            "Geometric mean, s",
            name,
            (logarithms / changes.len() as f64).exp(),
        );
    }
    let text = format!(
        "The table has {} rows.\n\n{}\nThe server's CPU time for each row:\n\n{}",
        thousands(rows),
        times.by_measure(Some(Better::Lower)),
        cpu.by_measure(None)
    );
    Ok(SectionReport { text, headline: None })
}

/// Returns the seconds and the CPU milliseconds of a change. Afterwards, it drops the index if it built one.
async fn time_change(database: &mut Database, statements: &[String]) -> Result<(f64, f64), String> {
    let pids = database.pids();
    let (mut seconds, before) = (0.0, process::cpu_ms(&pids));
    for statement in statements {
        seconds += database.run(statement).await?;
    }
    let cpu_ms = process::cpu_ms(&pids) - before;
    if statements[0].starts_with("CREATE") {
        database.drop_index("built", "orders").await?;
    }
    Ok((seconds, cpu_ms))
}
