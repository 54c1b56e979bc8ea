//! Regression tests for online DDL bugs that are known from other databases.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ilmenite_alter::{IndexSpec, JobChange, JobId, JobSettings};
use ilmenite_catalog::{SchemaState, TransactionPins};
use ilmenite_codec::Handle;
use ilmenite_codec::key::{index_range, record_range};
use ilmenite_ddl::*;
use ilmenite_store::{KeyRange, Transaction, TxnMode};
use ilmenite_table::{Row, RowChange, RowOutcome, TableWriter, WriteOptions};
use ilmenite_types::{Collation, DateFlags, Datum, FieldType, Time, TimeKind, TypeCode};
use jiff::tz::TimeZone;

use crate::common::*;

/// Returns settings with a write speed so low that a test can observe a build of a few thousand rows in
/// progress.
fn slow() -> JobSettings {
    JobSettings {
        max_write_speed_bytes: 1024,
        ..Default::default()
    }
}

async fn until(node: &Node, id: JobId, what: &str, holds: impl Fn(&Job) -> bool) -> Job {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let job = node.ddl.job_details(id).await.unwrap().unwrap();
        if holds(&job) {
            return job;
        }
        assert!(
            Instant::now() < deadline,
            "{what}: {:?} at {:?}",
            job.state,
            job.stage
        );
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn comments_with(node: &Node, id: JobId, words: &str) -> JobRow {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let row = node.ddl.job(id).await.unwrap().unwrap();
        if row.comments.contains(words) {
            return row;
        }
        assert!(Instant::now() < deadline, "no '{words}' in {row:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Simulates an open transaction that holds metadata locks on the current versions of the tables.
fn pin(node: &Node, connection: u64, tables: &[&str]) -> TransactionPins {
    let mut pins = node.catalog.pins(connection, "root");
    let view = node.catalog.view();
    for table in tables {
        pins.pin(&view, node.table(table).id, true);
    }
    pins
}

async fn fill(node: &Node, table: &str, rows: i64) {
    node.create(plain(table)).await;
    let rows: Vec<_> = (0..rows)
        .map(|i| row(i, Some(i), "some text to be read"))
        .collect();
    node.insert(table, &rows).await;
}

async fn lift_the_limit(node: &Node, id: JobId) {
    let change = JobChange {
        max_write_speed_bytes: Some(0),
        ..Default::default()
    };
    node.ddl.alter(id, change).await.unwrap();
}

/// A build that was paused midway can be cancelled even while the maximum number of concurrent builds are
/// running and blocked.
#[tokio::test(flavor = "multi_thread")]
async fn paused_build_can_be_cancelled_at_the_concurrent_build_limit() {
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    fill(&node, "paused", 20_000).await;
    let paused = node
        .submit(alter("paused", vec![add(unique("u", &["a"]))]), slow())
        .await;
    until(&node, paused, "a build", |job| job.stage == JobStage::Backfill).await;
    assert!(node.ddl.pause(&[paused]).await[0].1.is_ok());
    until(&node, paused, "paused", |job| job.state == JobState::Paused).await;

    let names: Vec<String> = (0..10).map(|n| format!("t{n}")).collect();
    for name in &names {
        node.create(plain(name)).await;
    }
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut blocker = pin(&node, 7, &names);
    let mut others = Vec::new();
    for name in &names {
        others.push(
            node.submit(alter(name, vec![add(key("k", &["a"]))]), JobSettings::default())
                .await,
        );
    }
    for &id in &others {
        comments_with(&node, id, "connection 7").await;
    }
    assert!(node.ddl.cancel(&[paused]).await[0].1.is_ok());
    assert_eq!(node.wait(paused).await.unwrap_err().code(), 8214);
    blocker.clear();
    for id in others {
        node.wait(id).await.unwrap();
    }
    node.assert_nothing_left(dir.path()).await;
    node.stop().await;
}

/// A build fails if a transaction blocks it for longer than `lock_wait_timeout`. The client gets the error
/// immediately, and the index is rolled back after the transaction ends.
#[tokio::test(flavor = "multi_thread")]
async fn build_rolls_back_after_lock_wait_timeout() {
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    fill(&node, "t", 20_000).await;
    let settings = JobSettings {
        lock_wait_seconds: Some(1),
        ..slow()
    };
    let id = node
        .submit(alter("t", vec![add(unique("u", &["a"]))]), settings)
        .await;
    until(&node, id, "a build", |job| job.stage == JobStage::Backfill).await;
    let mut blocker = pin(&node, 7, &["t"]);
    lift_the_limit(&node, id).await;
    assert_eq!(node.wait(id).await.unwrap_err().code(), 1205);
    assert_ne!(node.table("t").index("u").unwrap().state, SchemaState::Public);
    blocker.clear();
    until(&node, id, "undone", |job| job.state == JobState::RollbackDone).await;
    node.assert_nothing_left(dir.path()).await;
    node.stop().await;
}

/// Cancelling a queued ADD INDEX whose name is already in use must not affect the existing index.
#[tokio::test(flavor = "multi_thread")]
async fn cancelling_a_queued_duplicate_add_index_keeps_the_existing_index() {
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    fill(&node, "t", 100).await;
    node.alter("t", vec![add(key("k", &["a"]))]).await.unwrap();
    let before = node.table("t").index("k").unwrap().clone();
    let mut blocker = pin(&node, 7, &["t"]);
    let first = node
        .submit(
            alter("t", vec![add(key("other", &["b"]))]),
            JobSettings::default(),
        )
        .await;
    comments_with(&node, first, "connection 7").await;
    for if_not_exists in [false, true] {
        let again = IndexSpec {
            if_not_exists,
            ..key("k", &["b"])
        };
        let queued = node
            .submit(alter("t", vec![add(again)]), JobSettings::default())
            .await;
        assert_eq!(node.ddl.job(queued).await.unwrap().unwrap().state, "queueing");
        assert!(node.ddl.cancel(&[queued]).await[0].1.is_ok());
        assert_eq!(node.wait(queued).await.unwrap_err().code(), 8214);
    }
    blocker.clear();
    node.wait(first).await.unwrap();
    let table = node.table("t");
    let after = table.index("k").unwrap();
    assert_eq!((after.id, after.state), (before.id, SchemaState::Public));
    assert_eq!(node.entries(table.id, after.id).await, 100);
    node.check("t").await;
    node.assert_nothing_left(dir.path()).await;
    node.stop().await;
}

/// A client that lost its connection sends its ALTER TABLE again. The second statement waits for the first,
/// and reports a duplicate key name only after the index is public.
#[tokio::test(flavor = "multi_thread")]
async fn repeated_add_index_fails_with_1061_only_after_the_first_finishes() {
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    fill(&node, "t", 20_000).await;
    let first = node.submit(alter("t", vec![add(key("k", &["a"]))]), slow()).await;
    until(&node, first, "a build", |job| job.stage == JobStage::Backfill).await;
    let second = node
        .submit(alter("t", vec![add(key("k", &["a"]))]), JobSettings::default())
        .await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(node.ddl.job(second).await.unwrap().unwrap().state, "queueing");
    lift_the_limit(&node, first).await;
    assert_eq!(node.wait(second).await.unwrap_err().code(), 1061);
    let table = node.table("t");
    assert_eq!(table.index("k").unwrap().state, SchemaState::Public);
    assert_eq!(node.entries(table.id, table.index("k").unwrap().id).await, 20_000);
    node.wait(first).await.unwrap();
    node.assert_nothing_left(dir.path()).await;
    node.stop().await;
}

/// A job that is cancelled after its first schema state must still wait for transactions that use an older
/// state, and it must report the blocking connection.
#[tokio::test(flavor = "multi_thread")]
async fn cancelling_job_still_reports_the_blocking_connection() {
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    fill(&node, "t", 10).await;
    let mut first = pin(&node, 42, &["t"]);
    let id = node
        .submit(alter("t", vec![add(unique("u", &["a"]))]), JobSettings::default())
        .await;
    comments_with(&node, id, "connection 42").await;
    // This transaction sees the index as delete-only, so it blocks every state after write-only.
    let mut second = pin(&node, 43, &["t"]);
    first.clear();
    comments_with(&node, id, "connection 43").await;
    assert!(node.ddl.cancel(&[id]).await[0].1.is_ok());
    until(&node, id, "rolling back", |job| {
        job.state == JobState::RollingBack
    })
    .await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    let row = comments_with(&node, id, "connection 43").await;
    assert_eq!(row.state, "rollingback");
    assert_eq!(node.ddl.blockers().await.unwrap()[0].blocker.connection_id, 43);
    second.clear();
    assert_eq!(node.wait(id).await.unwrap_err().code(), 8214);
    assert!(node.ddl.blockers().await.unwrap().is_empty());
    node.assert_nothing_left(dir.path()).await;
    node.stop().await;
}

/// An insert duplicates a row that is not in the index yet. The build must fail once, with the duplicate
/// value in readable form. The same applies if both rows existed before the build.
#[tokio::test(flavor = "multi_thread")]
async fn duplicate_inserted_during_the_build_is_reported_with_its_value() {
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    fill(&node, "t", 20_000).await;
    for also_before in [false, true] {
        if also_before {
            node.insert("t", &[row(70_000, Some(5), "some text to be read")])
                .await;
        }
        let actions = vec![add(key("ok", &["b"])), add(unique("u", &["a", "b"]))];
        let id = node.submit(alter("t", actions), slow()).await;
        until(&node, id, "a build", |job| {
            job.stage == JobStage::Backfill || job.state.is_finished()
        })
        .await;
        let insert = Op::Insert(row(
            60_000 + i64::from(also_before),
            Some(19_999),
            "some text to be read",
        ));
        let outcomes = node.write("t", vec![insert]).await.unwrap();
        if !also_before {
            assert_eq!(
                outcomes,
                [RowOutcome::Written],
                "the other row is not in the index yet"
            );
            lift_the_limit(&node, id).await;
        }
        let error = node.wait(id).await.unwrap_err();
        assert_eq!(error.code(), 1062);
        let value = if also_before { 5 } else { 19_999 };
        assert_eq!(
            error.to_string(),
            format!("Duplicate entry '{value}-some text to be read' for key 't.u'")
        );
        let conflicts = node.ddl.conflicts(10).await.unwrap();
        assert!(
            conflicts
                .iter()
                .any(|c| c.job_id == id && c.entry.starts_with(&value.to_string())),
            "{conflicts:?}"
        );
        assert!(node.table("t").indexes.is_empty());
        node.assert_nothing_left(dir.path()).await;
        node.write("t", vec![Op::Delete(Handle::Int(60_000))])
            .await
            .unwrap();
    }
    node.stop().await;
}

fn timestamp(fields: [u16; 6]) -> Datum {
    Datum::Time(Time::from_fields(TimeKind::Timestamp, fields, 0, 0, DateFlags::STRICT).unwrap())
}

/// A backfilled index must be byte-for-byte identical to an index that DML has maintained from the start. The
/// test covers TIMESTAMP values written in different time zones and around daylight saving changes, and
/// clustered key columns with a non-binary collation.
#[tokio::test(flavor = "multi_thread")]
async fn backfilled_index_is_identical_to_an_index_maintained_by_dml() {
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    let folded = |name: &str| {
        let mut column = not_null(varchar(name, 20));
        column.field_type.collation = Collation::UTF8MB4_GENERAL_CI;
        column
    };
    let columns = || {
        vec![
            folded("name"),
            not_null(int("n")),
            column(
                "at",
                FieldType {
                    decimal: 0,
                    ..FieldType::new(TypeCode::Timestamp)
                },
            ),
            folded("text"),
        ]
    };
    let kinds = || {
        vec![
            key("at", &["at"]),
            key("at_text", &["at", "text(3)"]),
            key("text", &["text", "name"]),
            key("name", &["name"]),
            unique("u_at", &["at", "text", "n"]),
            unique("u_name", &["name", "n"]),
            unique("u_null", &["at", "n"]),
        ]
    };
    let mut keys = vec![primary(&["name", "n"])];
    keys.extend(kinds());
    node.create(create("t", columns(), keys)).await;
    let table = node.table("t");
    let writer = TableWriter::new(table.clone()).unwrap();
    let zones = [
        None,
        Some(TimeZone::get("Europe/Berlin").unwrap()),
        Some(TimeZone::get("America/New_York").unwrap()),
        Some(TimeZone::get("Asia/Kolkata").unwrap()),
    ];
    for (number, zone) in (0u16..).zip(&zones) {
        let mut pins = node.catalog.pins(1, "root");
        pins.pin(&node.catalog.view(), table.id, true);
        let mut txn = Transaction::begin(&node.store, TxnMode::Pessimistic)
            .await
            .unwrap();
        let rows: Vec<(Handle, Vec<Datum>)> = (0..80u16)
            .map(|i| {
                // March 31 and November 3, 2024, are the days of a daylight saving change, on which a local
                // hour is skipped or repeated.
                let (month, day) = if i % 2 == 0 { (3, 31) } else { (11, 3) };
                let at = match i % 9 {
                    0 => Datum::Null,
                    _ => timestamp([2024, month, day, 3 + i % 5, i % 60, 0]),
                };
                let name = ["Ärger ", "ärger", "ARGER", "zebra  "][usize::from(i % 4)];
                let datums = vec![
                    Datum::text(name),
                    Datum::Int(i64::from(number * 100 + i)),
                    at,
                    Datum::text(["Straße", "STRASSE ", "x", ""][usize::from(i / 20)]),
                ];
                (handle_of(&table, &datums), datums)
            })
            .collect();
        let changes: Vec<RowChange<'_>> = rows
            .iter()
            .map(|(handle, datums)| RowChange {
                old: None,
                new: Some(Row { handle, datums }),
            })
            .collect();
        let options = WriteOptions {
            zone: zone.as_ref(),
            ..crate::write_options::write_options(
                node.store.timestamp().await.unwrap(),
                Duration::from_secs(5),
            )
        };
        let outcomes = writer.apply(&mut txn, &changes, options).await.unwrap();
        assert!(outcomes.iter().all(|o| *o == RowOutcome::Written), "{outcomes:?}");
        txn.commit(node.catalog.commit_options().unwrap()).await.unwrap();
    }
    let added = kinds().into_iter().map(|mut spec| {
        spec.name = spec
            .name
            .map(|n| ilmenite_catalog::Name::new(format!("{n}_added")));
        add(spec)
    });
    node.alter("t", added.collect()).await.unwrap();
    let table = node.table("t");
    for spec in kinds() {
        let name = spec.name.unwrap().original;
        let mut entries = Vec::new();
        for name in [name.clone(), format!("{name}_added")] {
            let (start, end) = index_range(table.id, table.index(&name).unwrap().id);
            let own = start.len();
            let found = node.scan(KeyRange::new(start, end)).await;
            entries.push(
                found
                    .into_iter()
                    .map(|(k, v)| (k[own..].to_vec(), v))
                    .collect::<Vec<_>>(),
            );
        }
        assert_eq!(entries[0].len(), 320, "{name}");
        assert!(entries[0] == entries[1], "the entries of {name} differ");
    }
    node.check("t").await;
    node.stop().await;
}

/// The index must contain the rows with the lowest and highest possible handles, and rows that are deleted
/// and reinserted during the build.
#[tokio::test(flavor = "multi_thread")]
async fn extreme_handles_and_reinserted_rows_are_indexed() {
    let dir = data_directory();
    let node = Node::open(dir.path()).await;
    let bigint = |name: &str| column(name, FieldType::new(TypeCode::LongLong));
    let table = create(
        "t",
        vec![bigint("id"), bigint("a"), varchar("b", 20)],
        vec![primary(&["id"])],
    );
    node.create(table).await;
    let ends = [i64::MIN, i64::MIN + 1, -1, 0, 1, i64::MAX - 1, i64::MAX];
    let mut rows: Vec<_> = ends.iter().map(|&n| row(n, Some(n), "at the end")).collect();
    rows.extend((100..20_000).map(|n| row(n, Some(n), "in the middle")));
    node.insert("t", &rows).await;
    let actions = vec![add(unique("u", &["a"])), add(key("k", &["b", "a"]))];
    let id = node.submit(alter("t", actions), slow()).await;
    until(&node, id, "a build", |job| job.stage == JobStage::Backfill).await;
    for n in [i64::MIN, 100, 10_000, i64::MAX] {
        node.write("t", vec![Op::Delete(Handle::Int(n))]).await.unwrap();
        node.write("t", vec![Op::Insert(row(n, Some(n), "again"))])
            .await
            .unwrap();
        // Change the indexed values, and then restore the unique one.
        node.write("t", vec![Op::Update(Handle::Int(n), row(n, None, "moved"))])
            .await
            .unwrap();
        node.write("t", vec![Op::Update(Handle::Int(n), row(n, Some(n), "back"))])
            .await
            .unwrap();
    }
    lift_the_limit(&node, id).await;
    node.wait(id).await.unwrap();
    let table = node.table("t");
    let (start, end) = record_range(table.id);
    assert_eq!(node.scan(KeyRange::new(start, end)).await.len(), rows.len());
    for name in ["u", "k"] {
        let entries = node.entries(table.id, table.index(name).unwrap().id).await;
        assert_eq!(entries, rows.len(), "{name}");
    }
    node.check("t").await;
    node.assert_nothing_left(dir.path()).await;
    node.stop().await;
}

/// One ALTER TABLE adds the maximum number of indexes with a memory budget that suffices for only a few. The
/// build must scan the table several times instead of exceeding the budget.
#[tokio::test(flavor = "multi_thread")]
async fn sixty_four_indexes_in_one_alter_stay_within_the_memory_budget() {
    let dir = data_directory();
    let bucket = dir.path().join("bucket");
    std::fs::create_dir_all(&bucket).unwrap();
    let options = Options {
        memory_bytes: 24 << 20,
        ..Default::default()
    };
    let node = Node::open_with(dir.path(), options).await;
    fill(&node, "t", 2_000).await;
    let actions = (0..64).map(|n| match n % 4 {
        0 => add(key(&format!("i{n}"), &["a"])),
        1 => add(unique(&format!("i{n}"), &["a"])),
        2 => add(key(&format!("i{n}"), &["b(5)", "a"])),
        _ => add(unique(&format!("i{n}"), &["b", "a"])),
    });
    let settings = JobSettings {
        cloud_storage_uri: format!("file://{}", bucket.display()),
        ..Default::default()
    };
    node.run_with(alter("t", actions.collect()), settings)
        .await
        .unwrap();
    let table = node.table("t");
    assert_eq!(table.indexes.len(), 64);
    for index in &table.indexes {
        assert_eq!(
            node.entries(table.id, index.id).await,
            2_000,
            "{}",
            index.name.original
        );
    }
    let memory = node.memory.status();
    assert!(
        memory.peak_bytes > 0 && memory.peak_bytes <= 24 << 20,
        "{memory:?}"
    );
    let one_more = vec![add(key("one_more", &["a"]))];
    assert_eq!(node.alter("t", one_more).await.unwrap_err().code(), 1069);
    node.check("t").await;
    node.assert_nothing_left(dir.path()).await;
    node.stop().await;
}

/// The row of an ingest subtask must not grow with the number or the contents of the runs that it reads.
#[tokio::test(flavor = "multi_thread")]
async fn run_metadata_in_ingest_subtasks_stays_small() {
    let dir = data_directory();
    let bucket = dir.path().join("bucket");
    std::fs::create_dir_all(&bucket).unwrap();
    let options = Options {
        memory_bytes: 12 << 20,
        ..Default::default()
    };
    let node = Arc::new(Node::open_with(dir.path(), options).await);
    fill(&node, "t", 60_000).await;
    let settings = JobSettings {
        cloud_storage_uri: format!("file://{}", bucket.display()),
        ..slow()
    };
    let id = node
        .submit(alter("t", vec![add(key("k", &["b", "a"]))]), settings)
        .await;
    let deadline = Instant::now() + Duration::from_secs(60);
    let ingest = loop {
        let subtasks = node.ddl.subtasks().await.unwrap();
        if let Some(row) = subtasks.into_iter().find(|row| row.step == "write&ingest") {
            break row.subtask;
        }
        assert!(Instant::now() < deadline, "nothing is ingested");
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    let text = ingest.meta.to_string();
    assert!(text.len() < 600 && !text.contains(".run"), "{text}");
    lift_the_limit(&node, id).await;
    node.wait(id).await.unwrap();
    node.check("t").await;
    node.assert_nothing_left(dir.path()).await;
    Arc::try_unwrap(node).ok().expect("nobody else").stop().await;
}
