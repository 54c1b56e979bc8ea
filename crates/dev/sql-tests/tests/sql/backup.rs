//! Tests of BACKUP and RESTORE.

use std::path::Path;

use futures::FutureExt;
use ilmenite_backup::{BackupJobRequest, BackupOperation, Backups, Manifest, TableIdMapping};
use ilmenite_session::SessionContext;
use ilmenite_store::{CommitOptions, run_txn};
use ilmenite_task::{TaskSpec, TaskState};

use super::{fails, ok, rows};
use crate::testing::{Node, run};

/// Creates the database `shop`, with tables of every key layout, a sequence and a view.
async fn shop(ctx: &mut SessionContext) {
    for sql in [
        "CREATE DATABASE shop DEFAULT CHARACTER SET latin1",
        "CREATE TABLE shop.client (id INT AUTO_INCREMENT PRIMARY KEY, name VARCHAR(40), UNIQUE KEY (name))",
        "CREATE TABLE shop.orders (client INT, at DATETIME, sum DECIMAL(9,2), PRIMARY KEY (client, at),
            CONSTRAINT of_client FOREIGN KEY (client) REFERENCES shop.client (id) ON DELETE CASCADE)",
        "CREATE TABLE shop.visit (at INT, page VARCHAR(20), n INT, KEY (page DESC, n), UNIQUE KEY g (n) GLOBAL)
            PARTITION BY RANGE (at) (PARTITION a VALUES LESS THAN (10), PARTITION b VALUES LESS THAN MAXVALUE)",
        "CREATE TABLE shop.nothing (a JSON)",
        "CREATE SEQUENCE shop.bill START WITH 100 NOCACHE",
        "INSERT INTO shop.client (name) VALUES ('Ada'), ('Ben'), ('Cleo')",
        "INSERT INTO shop.orders VALUES (1, '2026-01-01', 12.5), (1, '2026-01-02', 30), (3, '2026-01-02', 7)",
        "INSERT INTO shop.visit VALUES (1, 'start', 1), (2, 'end', 2), (11, 'start', 3), (12, NULL, 4), (13, NULL, NULL)",
        "DO NEXTVAL(shop.bill)",
    ] {
        ok(ctx, sql).await;
    }
    // The view uses unqualified table names, so it reads the tables of its own database even after a restore
    // under another name.
    let current = ctx.database.replace("shop".into());
    ok(
        ctx,
        "CREATE VIEW large AS SELECT client, sum FROM orders WHERE sum > 20",
    )
    .await;
    ctx.database = current;
}

const TABLES: [&str; 4] = ["client", "orders", "visit", "nothing"];

/// Returns the rows of `database` as read through each index, followed by the table definitions.
async fn contents(ctx: &mut SessionContext, database: &str) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    for (table, by) in [
        ("client", "id"),
        ("client FORCE INDEX (name)", "name"),
        ("orders", "client, at"),
        ("visit", "at"),
        ("visit FORCE INDEX (page) WHERE page > ''", "at"),
        ("visit FORCE INDEX (g) WHERE n > 0", "at"),
        ("large", "client"),
    ] {
        found.push(rows(ctx, &format!("SELECT * FROM {database}.{table} ORDER BY {by}")).await);
    }
    for table in TABLES {
        let created = rows(ctx, &format!("SHOW CREATE TABLE {database}.{table}")).await;
        let next = created[0]
            .split_whitespace()
            .find(|word| word.starts_with("AUTO_INCREMENT="));
        // Mask the AUTO_INCREMENT value, because a restore skips the ids that nodes had reserved but not
        // used.
        found.push(vec![created[0].replace(next.unwrap_or("-"), "AUTO_INCREMENT=n")]);
    }
    found
}

fn place(directory: &tempfile::TempDir, name: &str) -> String {
    format!("file://{}/{name}", directory.path().display())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_database_matches_the_original() {
    let node = Node::open().await;
    let a = &mut node.session();
    let directory = tempfile::tempdir().unwrap();
    let uri = place(&directory, "one");
    shop(a).await;
    let before = contents(a, "shop").await;
    let said = ok(a, &format!("BACKUP DATABASE shop TO '{uri}'")).await;
    assert_eq!(
        said.names(),
        ["Destination", "Size", "BackupTS", "Queue Time", "Execution Time"]
    );
    assert_eq!(said.column("Destination"), std::slice::from_ref(&uri));
    // Changes made after the backup must not appear in the restored data.
    ok(a, "DELETE FROM shop.client WHERE id = 1").await;
    ok(a, "INSERT INTO shop.visit VALUES (20, 'late', 9)").await;

    assert_eq!(
        fails(a, &format!("RESTORE DATABASE shop FROM '{uri}'")).await,
        1050
    );
    ok(a, &format!("RESTORE DATABASE shop TO again FROM '{uri}'")).await;
    let mut again = contents(a, "again").await;
    for created in &mut again {
        created
            .iter_mut()
            .for_each(|text| *text = text.replace("`again`", "`shop`"));
    }
    assert_eq!(again, before);
    ok(a, "DROP DATABASE shop").await;
    ok(a, &format!("RESTORE DATABASE * FROM '{uri}'")).await;
    assert_eq!(contents(a, "shop").await, before);

    for database in ["shop", "again"] {
        for table in TABLES {
            ok(a, &format!("ADMIN CHECK TABLE {database}.{table}")).await;
        }
        // AUTO_INCREMENT counters and sequences continue from their saved values. Constraints still apply,
        // and foreign keys refer to the restored database.
        ok(
            a,
            &format!("INSERT INTO {database}.client (name) VALUES ('Dora')"),
        )
        .await;
        let ids = format!("SELECT id > 3 FROM {database}.client WHERE name = 'Dora'");
        assert_eq!(rows(a, &ids).await, ["1"]);
        assert_eq!(
            rows(a, &format!("SELECT NEXTVAL({database}.bill)")).await,
            ["101"]
        );
        assert_eq!(
            fails(a, &format!("INSERT INTO {database}.visit VALUES (30, 'x', 3)")).await,
            1062
        );
        assert_eq!(
            fails(a, &format!("INSERT INTO {database}.orders VALUES (99, NOW(), 1)")).await,
            1452
        );
        ok(a, &format!("DELETE FROM {database}.client WHERE id = 1")).await;
        assert_eq!(
            rows(a, &format!("SELECT client FROM {database}.orders")).await,
            ["3"]
        );
        ok(a, &format!("ALTER TABLE {database}.visit DROP PARTITION a")).await;
        ok(a, &format!("ADMIN CHECK TABLE {database}.visit")).await;
    }
    let shown = rows(a, "SHOW RESTORES").await;
    assert_eq!(shown.len(), 2, "{shown:?}");
    assert!(
        shown.iter().all(|row| row.contains("|Finished|100|")),
        "{shown:?}"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_table_is_restored_under_another_name() {
    let node = Node::open().await;
    let a = &mut node.session();
    let directory = tempfile::tempdir().unwrap();
    shop(a).await;
    let all = place(&directory, "all");
    ok(
        a,
        &format!("BACKUP DATABASE * TO '{all}' RATE_LIMIT = 900 MB/SECOND CONCURRENCY = 1"),
    )
    .await;
    ok(a, "DELETE FROM shop.orders").await;
    let restored = ok(a, &format!("RESTORE TABLE shop.orders TO lost FROM '{all}'")).await;
    assert_eq!(restored.rows.len(), 1);
    let warnings: Vec<_> = a
        .warnings
        .kept()
        .iter()
        .map(|warning| warning.message.clone())
        .collect();
    assert!(
        warnings[0].contains("foreign key of_client of test.lost was not restored"),
        "{warnings:?}"
    );
    assert_eq!(
        rows(a, "SELECT client, sum FROM lost ORDER BY sum").await,
        ["3|7.00", "1|12.50", "1|30.00"]
    );
    assert_eq!(
        fails(a, &format!("RESTORE TABLE shop.none FROM '{all}'")).await,
        8125
    );
    assert_eq!(
        fails(
            a,
            &format!("BACKUP TABLE shop.none TO '{}'", place(&directory, "none"))
        )
        .await,
        1146
    );
    node.stop().await;
}

/// Returns the path of the first data object in a backup directory.
fn an_object(directory: &Path) -> std::path::PathBuf {
    let mut at = directory.to_path_buf();
    while at.is_dir() {
        let mut inside: Vec<_> = std::fs::read_dir(&at)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .collect();
        inside.retain(|path| path.is_dir() || path.extension().is_some_and(|end| end == "run"));
        inside.sort();
        at = inside.swap_remove(0);
    }
    at
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_backup_object_is_reported_and_nothing_is_restored() {
    let node = Node::open().await;
    let a = &mut node.session();
    let directory = tempfile::tempdir().unwrap();
    shop(a).await;
    let uri = place(&directory, "b");
    ok(a, &format!("BACKUP DATABASE shop TO '{uri}'")).await;
    assert_eq!(fails(a, &format!("BACKUP DATABASE shop TO '{uri}'")).await, 8124);
    ok(a, "DROP DATABASE shop").await;
    let restore = format!("RESTORE DATABASE shop FROM '{uri}'");

    let object = an_object(&directory.path().join("b"));
    let whole = std::fs::read(&object).unwrap();
    let mut flipped = whole.clone();
    flipped[20] ^= 1;
    for data in [&flipped[..], &whole[..whole.len() / 2]] {
        std::fs::write(&object, data).unwrap();
        let error = run(a, &restore).await.err().unwrap();
        assert_eq!(error.code, 8125);
        let name = object.file_name().unwrap().to_str().unwrap();
        assert!(error.message.contains(name), "{error}");
        assert_eq!(fails(a, "SHOW TABLES FROM shop").await, 1049);
        assert_eq!(node.engine.catalog.private_tables().await.unwrap(), []);
    }
    std::fs::remove_file(&object).unwrap();
    assert_eq!(fails(a, &restore).await, 8125);
    std::fs::write(&object, &whole).unwrap();
    ok(a, &restore).await;
    ok(a, "ADMIN CHECK TABLE shop.visit").await;
    std::fs::remove_file(directory.path().join("b/backup.manifest")).unwrap();
    let error = run(a, &format!("RESTORE DATABASE shop TO other FROM '{uri}'"))
        .await
        .err()
        .unwrap();
    assert!(error.message.contains("there is no backup"), "{error}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_copy_is_independent_of_the_original() {
    let node = Node::open().await;
    let a = &mut node.session();
    let directory = tempfile::tempdir().unwrap();
    let all = place(&directory, "all");
    for statement in [
        "CREATE SEQUENCE s NOCACHE",
        "CREATE TABLE t (id BIGINT DEFAULT NEXTVAL(s) PRIMARY KEY, p BIGINT, CONSTRAINT up FOREIGN KEY (p) REFERENCES t (id))",
        "CREATE TABLE big (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY)",
        "INSERT INTO t (p) VALUES (NULL)",
        "INSERT INTO big VALUES (9223372036854775807), (9223372036854775808)",
        &format!("BACKUP DATABASE test TO '{all}'"),
        &format!("RESTORE DATABASE test TO copy FROM '{all}'"),
        &format!("RESTORE TABLE test.t TO t_then FROM '{all}'"),
        "ALTER TABLE t_then ADD z INT",
        "INSERT INTO copy.t (p) VALUES (1)",
        "INSERT INTO copy.big VALUES ()",
    ] {
        ok(a, statement).await;
    }
    assert_eq!(rows(a, "SELECT NEXTVAL(test.s), NEXTVAL(copy.s)").await, ["2|3"]);
    assert_eq!(
        fails(a, &format!("RESTORE TABLE test.t TO `x ` FROM '{all}'")).await,
        1103
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn row_larger_than_packet_limit_and_memory_budget_is_restored() {
    let node = Node::open().await;
    let a = &mut node.session();
    let directory = tempfile::tempdir().unwrap();
    let uri = place(&directory, "long");
    for statement in [
        "SET GLOBAL ilmenite_ddl_memory_budget = 67108864",
        "CREATE TABLE t (id INT PRIMARY KEY, a LONGBLOB, b LONGBLOB)",
        "INSERT INTO t VALUES (1, REPEAT(REPEAT(_binary'x', 1000), 34000), NULL)",
        "UPDATE t SET b = a",
        &format!("BACKUP TABLE t TO '{uri}'"),
        &format!("RESTORE TABLE t TO again FROM '{uri}'"),
    ] {
        ok(a, statement).await;
    }
    assert_eq!(
        rows(a, "SELECT LENGTH(a) + LENGTH(b) FROM again").await,
        ["68000000"]
    );
    node.stop().await;
}

/// A restore task is reverted if the node that holds its files no longer exists. This happens when the task
/// is recovered from the log after a machine restart or on a standby.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_is_reverted_if_the_node_with_its_files_is_gone() {
    let node = Node::open().await;
    let tasks = &node.engine.node.tasks;
    let spec = TaskSpec {
        key: "backup/elsewhere".into(),
        kind: "restore".into(),
        meta: serde_json::json!({"ids": {"old": [], "first": 1}, "global": []}),
        pinned_node: Some("elsewhere".into()),
        ..TaskSpec::default()
    };
    let submitted = run_txn(&node.engine.store, CommitOptions::default(), |txn| {
        let (tasks, spec) = (tasks.clone(), spec.clone());
        async move { Ok::<_, ilmenite_backup::Error>(tasks.put(txn, spec).await?) }.boxed()
    });
    let id = submitted.await.unwrap();
    tasks.wake();
    let never = tokio_util::sync::CancellationToken::new();
    let task = tasks.watch(id, &never, |_| {}).await.unwrap();
    assert_eq!(task.state, TaskState::Reverted);
    assert_eq!(
        task.error.unwrap().message,
        "the node that holds the task's local files has left the cluster"
    );
    node.stop().await;
}

/// SHOW RESTORES must not report a restore as finished if its data was loaded but its tables were never
/// published.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_is_reported_finished_only_after_its_tables_are_published() {
    let node = Node::open().await;
    let a = &mut node.session();
    let directory = tempfile::tempdir().unwrap();
    let uri = place(&directory, "one");
    for statement in [
        "CREATE TABLE t (a INT)",
        "INSERT INTO t VALUES (1)",
        &format!("BACKUP TABLE t TO '{uri}'"),
        &format!("RESTORE TABLE t TO again FROM '{uri}'"),
        "DROP TABLE again",
    ] {
        ok(a, statement).await;
    }
    // Run only the restore task and do not publish the tables, as if the server had been killed between the
    // two steps.
    let storage = ilmenite_objstore::ObjectStorage::from_uri(&uri).unwrap();
    let manifest = Manifest::read(&storage, None, &a.statement.cancel).await.unwrap();
    let old = TableIdMapping::in_keys_of(manifest.tables().map(|table| &table.info));
    let claimed = a.claim_tables(old.len(), None).await.unwrap();
    let request = BackupJobRequest {
        task_key: Backups::new_task_key(),
        work: BackupOperation::Restore {
            manifest,
            ids: TableIdMapping::new(old, claimed.ids.start),
            copies: Default::default(),
            is_local: false,
            checksum: false,
        },
        uri,
        bytes_per_second: 0,
        concurrency: 0,
        connection: 0,
    };
    let (backups, tasks) = (&node.engine.node.backups, &node.engine.node.tasks);
    let task = backups.submit(tasks, request).await.unwrap();
    Backups::wait(tasks, task, &a.statement.cancel).await.unwrap();
    assert_eq!(
        ok(a, "SHOW RESTORES").await.column("State"),
        ["Running", "Finished"]
    );
    claimed.discard(&node.engine.catalog).await;
    assert_eq!(
        ok(a, "SHOW RESTORES").await.column("State"),
        ["Failed", "Finished"]
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_does_not_wait_for_a_postponed_job_on_another_table() {
    let node = Node::open().await;
    let (a, directory) = (&mut node.session(), tempfile::tempdir().unwrap());
    let place = format!("'file://{}'", directory.path().display());
    for sql in [
        "CREATE TABLE t (a INT)",
        "CREATE TABLE other (a INT)",
        "INSERT INTO t VALUES (1)",
        &format!("BACKUP TABLE t TO {place}"),
        "DROP TABLE t",
        "SET ilmenite_ddl_postpone_publish = ON",
        "ALTER TABLE other ADD INDEX (a)",
    ] {
        ok(a, sql).await;
    }
    let restore = format!("RESTORE TABLE t FROM {place}");
    let patience = std::time::Duration::from_secs(60);
    assert!(
        tokio::time::timeout(patience, ok(a, &restore)).await.is_ok(),
        "the restore waits"
    );
    assert_eq!(rows(a, "SELECT * FROM t").await, ["1"]);
    node.stop().await;
}
