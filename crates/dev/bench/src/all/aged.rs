//! Measures the cost of old row versions: the CPU time of statements on a queue and a hot row after many
//! writes, and the disk space of updates to wide rows.

use std::time::{Duration, Instant};

use super::testbed::{SectionReport, Testbed};
use crate::clients::{self, CLAIM_JOB, NEWEST_JOBS, READ_HOT_ROW, TOP_COUNTERS, UPDATE_HOT_ROW};
use crate::database::Database;
use crate::report::{Better, Samples, mib, thousands};
use crate::{data, process};

const JOBS_PER_BATCH: usize = 100;
const WIDE_ROWS: u64 = 20;
/// The number of 119-byte strings in a wide row, which makes 100 KB.
const STRINGS_PER_WIDE_ROW: u64 = 840;
/// The server's CPU time after which a measurement ends. The kernel reports CPU time in steps of 10 ms.
const SAMPLE_CPU_MS: f64 = 200.0;
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);

enum Operation {
    Query(&'static str),
    Job,
}
use Operation::{Job, Query};

const QUEUE_OPERATIONS: [(&str, Operation); 3] = [
    ("Queue: newest 20 jobs", Query(NEWEST_JOBS)),
    (
        "Queue: oldest job",
        Query("SELECT * FROM queue ORDER BY id LIMIT 1"),
    ),
    ("Queue: insert, claim and delete a job", Job),
];
const HOT_ROW_OPERATIONS: [(&str, Operation); 5] = [
    (
        "Hot row: descending by primary key",
        Query("SELECT * FROM counters ORDER BY id DESC LIMIT 10"),
    ),
    ("Hot row: descending by the updated index", Query(TOP_COUNTERS)),
    (
        "Hot row: ascending by the updated index",
        Query("SELECT * FROM counters WHERE hits > 0 ORDER BY hits LIMIT 5"),
    ),
    ("Hot row: point read", Query(READ_HOT_ROW)),
    (
        "Hot row: table scan",
        Query("SELECT * FROM counters USE INDEX (PRIMARY)"),
    ),
];

pub(super) async fn measure(testbed: &mut Testbed) -> Result<SectionReport, String> {
    // The first statements after the writes matter most. A median of several rounds would hide their cost.
    testbed.rounds = 1;
    let [jobs, updates, wide_updates] = [200_000, 100_000, 4000].map(|size| testbed.scaled(size));
    let mut growth = Samples::default();
    let title = format!("Disk growth after {} updates, MiB", thousands(wide_updates));
    for database in &mut testbed.databases {
        let bytes = wide_row_growth(database, wide_updates).await?;
        growth.add(&title, database.name, mib(bytes));
    }
    let mut text = format!(
        "The figures are the server's CPU milliseconds after {} jobs and {} updates.\n\n",
        thousands(jobs),
        thousands(updates)
    );
    for other_tables in [0, testbed.scaled(1000)] {
        let mut samples = Samples::default();
        for at in testbed.schedule() {
            let database = testbed.settled(at).await;
            create_tables(database, other_tables).await?;
            clients::create_busy_tables(database).await?;
            age_queue(database, jobs).await?;
            measure_cpu(database, &QUEUE_OPERATIONS, &mut samples).await?;
            for _ in 0..updates {
                database.run(UPDATE_HOT_ROW).await?;
            }
            measure_cpu(database, &HOT_ROW_OPERATIONS, &mut samples).await?;
        }
        if other_tables > 0 {
            text += &format!("\nWith {} other tables:\n\n", thousands(other_tables));
        }
        text += &samples.by_measure(Some(Better::Lower));
    }
    text += &format!("\nWith a counter in each of {WIDE_ROWS} rows of 100 KB:\n\n");
    text += &growth.by_measure(None);
    Ok(SectionReport { text, headline: None })
}

async fn create_tables(database: &mut Database, count: u64) -> Result<(), String> {
    for n in 0..count {
        let create = format!("CREATE TABLE other{n} (id INT PRIMARY KEY)");
        database.run(&create).await?;
        database.run(&format!("INSERT INTO other{n} VALUES (1)")).await?;
    }
    Ok(())
}

async fn age_queue(database: &mut Database, jobs: u64) -> Result<(), String> {
    let insert = clients::insert_jobs(JOBS_PER_BATCH);
    let delete = format!("DELETE FROM queue ORDER BY id LIMIT {JOBS_PER_BATCH}");
    for _ in (0..jobs).step_by(JOBS_PER_BATCH) {
        database.run(&insert).await?;
        database.run(&delete).await?;
    }
    Ok(())
}

async fn measure_cpu(
    database: &mut Database,
    operations: &[(&str, Operation)],
    samples: &mut Samples,
) -> Result<(), String> {
    let pids = database.pids();
    for (title, operation) in operations {
        let (began, before) = (Instant::now(), process::cpu_ms(&pids));
        let (mut count, mut used) = (0.0, 0.0);
        while used < SAMPLE_CPU_MS && began.elapsed() < SAMPLE_TIMEOUT {
            match operation {
                Query(sql) => database.run(sql).await?,
                Job => {
                    database.run(&clients::insert_jobs(1)).await?;
                    database.run("BEGIN").await?;
                    let id = database.value(CLAIM_JOB).await?;
                    database
                        .run(&format!("DELETE FROM queue WHERE id = {id}"))
                        .await?;
                    database.run("COMMIT").await?
                }
            };
            count += 1.0;
            used = process::cpu_ms(&pids) - before;
        }
        samples.add(title, database.name, used / count);
    }
    Ok(())
}

/// Returns the bytes by which updates of a counter next to a large value grow the data directory.
async fn wide_row_growth(database: &mut Database, updates: u64) -> Result<u64, String> {
    let create = "CREATE TABLE wide (id INT PRIMARY KEY, hits INT, body MEDIUMTEXT)";
    database.run(create).await?;
    for id in 0..WIDE_ROWS {
        let mut body = Vec::new();
        (0..STRINGS_PER_WIDE_ROW).for_each(|n| data::c(id * STRINGS_PER_WIDE_ROW + n, &mut body));
        let insert = format!("INSERT INTO wide VALUES ({id}, 0, '{}')", body.escape_ascii());
        database.run(&insert).await?;
    }
    let before = process::disk_bytes(&database.data_dir);
    for n in 0..updates {
        let update = format!("UPDATE wide SET hits = hits + 1 WHERE id = {}", n % WIDE_ROWS);
        database.run(&update).await?;
    }
    Ok(process::disk_bytes(&database.data_dir).saturating_sub(before))
}
