//! Times `ADD INDEX` and `MODIFY COLUMN` on idle servers.

use super::limit;
use super::testbed::{SectionReport, Testbed};
use crate::data::{TABLE, Table};
use crate::database::{Database, SORT_BYTES, System, file_uri};
use crate::report::{Better, Samples, thousands};

/// The title and column of each index, and the bytes of an entry: its key and a 4-byte row ID.
const INDEXES: [(&str, &str, u64); 2] = [("`INT` key, s", "k", 4 + 4), ("String key, s", "c", 119 + 4)];

/// Returns a system's ways to build an index: a suffix for its name, and the statements. Only the last
/// statement is timed.
fn methods(database: &Database, column: &str) -> Vec<(&'static str, Vec<String>)> {
    let create = |option: &str| format!("CREATE INDEX {option} built ON {TABLE} ({column})");
    let online = || create("") + " ALGORITHM=INPLACE LOCK=NONE";
    let buffer = |bytes: &str| format!("SET innodb_ddl_buffer_size = {bytes}");
    let storage = |uri: &str, shuffle: &str| {
        format!("SET GLOBAL tidb_cloud_storage_uri = {uri}, GLOBAL ilmenite_ddl_shuffle = {shuffle}")
    };
    let objects = file_uri(&database.data_dir.with_extension("objects"));
    match database.system {
        System::Ilmenite => vec![
            ("", vec![storage("''", "ON"), create("")]),
            // With the shuffle, an index that fits in memory would bypass the object store.
            (", through objects", vec![storage(&objects, "OFF"), create("")]),
        ],
        System::Mysql => vec![
            ("", vec![buffer("DEFAULT"), online()]),
            (", large buffer", vec![buffer(&SORT_BYTES.to_string()), online()]),
        ],
        System::Postgres => vec![
            (", blocking writes", vec![create("")]),
            (", `CONCURRENTLY`", vec![create("CONCURRENTLY")]),
        ],
        _ => vec![("", vec![online()])],
    }
}

pub(super) async fn add_index(testbed: &mut Testbed) -> Result<SectionReport, String> {
    let rows = testbed.scaled(3_000_000);
    let table = Table::sysbench(&testbed.dir, rows)?;
    testbed.load(&table).await?;
    let mut samples = Samples::default();
    for (title, column, entry_bytes) in INDEXES {
        for at in testbed.schedule() {
            for (suffix, statements) in methods(&testbed.databases[at], column) {
                let (database, mut seconds) = (testbed.settled(at).await, 0.0);
                for statement in statements {
                    seconds = database.run(&statement).await?;
                }
                samples.add(title, &format!("{}{suffix}", database.name), seconds);
                database.drop_index("built", TABLE).await?;
            }
        }
        limit::measure(testbed, &table, rows * entry_bytes, title, &mut samples).await?;
    }
    let rows = thousands(rows);
    let headline = format!("Adding an `INT` index to {rows} rows, s");
    Ok(SectionReport {
        text: format!("The table has {rows} rows.\n\n{}", samples.by_contender()),
        headline: samples.headline(headline, INDEXES[0].0, Better::Lower),
    })
}

pub(super) async fn modify_column(testbed: &mut Testbed) -> Result<SectionReport, String> {
    const TITLE: &str = "`INT` to `VARCHAR`, s";
    let rows = testbed.scaled(500_000);
    let table = Table::sysbench(&testbed.dir, rows)?;
    let mut samples = Samples::default();
    for at in testbed.schedule() {
        testbed.databases[at].load(&table).await?;
        let database = testbed.settled(at).await;
        let change = match database.system {
            System::Postgres => "ALTER COLUMN k TYPE VARCHAR(12)",
            _ => "MODIFY COLUMN k VARCHAR(12) NOT NULL",
        };
        let seconds = database.run(&format!("ALTER TABLE {TABLE} {change}")).await?;
        samples.add(TITLE, database.name, seconds);
    }
    // The limit must scan the rows as they were before the change.
    for database in &mut testbed.databases {
        if database.system == System::Ilmenite {
            database.load(&table).await?;
        }
    }
    limit::measure(testbed, &table, table.file_bytes()?, TITLE, &mut samples).await?;
    let text = format!(
        "The table has {} rows.\n\n{}",
        thousands(rows),
        samples.by_contender()
    );
    Ok(SectionReport { text, headline: None })
}
