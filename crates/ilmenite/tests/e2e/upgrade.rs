//! Tests that the oldest data directory still opens, and that its unfinished job finishes. The later fixtures are
//! tested in the `system` target, and `input/README.md` describes them all.

mod dumps;
mod formats;
mod history;
mod rounding;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};

use crate::support::upgrade::{texts, unpack};
use crate::support::{Server, admin_check, job, number, run};

/// An archived data directory in format 1, the first data format. Despite the file's name, it predates
/// release 0.1.0. See `input/README.md`.
const OF_0_1_0: &str = "directory-of-0.1.0.tar.zst";
/// The job id of the paused index build in the archive.
const PAUSED: i64 = 11;

#[tokio::test(flavor = "multi_thread")]
async fn data_directory_of_0_1_0_opens_and_its_paused_job_resumes() {
    let mut server = Server::stopped(None, &[]);
    unpack(OF_0_1_0, server.dir());
    server.restart().await;
    let mut conn = server.connect().await;

    // Check the rows through every existing index.
    assert_eq!(number(&mut conn, "SELECT COUNT(*) FROM orders").await, 3_042);
    let all = "SELECT COUNT(*) FROM orders USE INDEX () WHERE ";
    let wrong = "paid <> (id % 3 = 0) OR id % 100 = 99 OR (id % 50 = 0) <> (note LIKE '%changed')";
    assert_eq!(number(&mut conn, &format!("{all}{wrong}")).await, 0);
    for key in ["PRIMARY", "by_customer", "by_city", "by_price"] {
        let sql = format!("SELECT COUNT(*) FROM orders FORCE INDEX ({key})");
        assert_eq!(number(&mut conn, &sql).await, 3_042, "{key}");
    }
    assert_eq!(
        texts(
            &mut conn,
            "SELECT customer, city, price, placed, tags FROM orders WHERE id <= 3 ORDER BY id"
        )
        .await,
        [
            "7|Oslo|12.25|2026-11-30 12:34:56.789|{\"a\": [1, null]}",
            "8|OSLO|1.50|NULL|NULL",
            "9|NULL|0.01|1999-12-31 23:59:59.999|[]",
        ]
    );
    // The column keeps its case-insensitive collation.
    let folded = "SELECT COUNT(DISTINCT city) FROM orders FORCE INDEX (by_city)";
    assert_eq!(number(&mut conn, folded).await, 1);
    assert_eq!(
        texts(&mut conn, "SELECT * FROM named ORDER BY n").await,
        ["one|1", "two|2", "three|3"]
    );
    admin_check(&mut conn, "orders").await;
    admin_check(&mut conn, "named").await;

    // Check the global variables, accounts and privileges.
    for (variable, expected) in [
        ("tidb_ddl_reorg_worker_cnt", 3),
        ("ilmenite_slow_statement_ms", 1_234),
        ("tidb_ddl_reorg_max_write_speed", 1),
    ] {
        let sql = format!("SELECT @@global.{variable}");
        assert_eq!(number(&mut conn, &sql).await, expected, "{variable}");
    }
    let reader = OptsBuilder::from_opts(server.opts())
        .user(Some("reader"))
        .pass(Some("let me in"));
    let mut reader = Conn::new(reader).await.expect("the user logs in");
    run(&mut reader, "SELECT 1 FROM orders LIMIT 1").await;
    let refused = reader
        .query_drop("DELETE FROM orders")
        .await
        .expect_err("it may only read");
    assert!(refused.to_string().contains("1142"), "{refused}");

    // Check the job history and the paused job, whose write speed was limited to almost zero.
    let history = job::jobs(&mut conn, 20).await;
    let ended: Vec<i64> = history
        .iter()
        .filter(|job| job.state == "synced")
        .map(|job| job.id)
        .collect();
    for id in [9, 8, 6, 5, 3] {
        assert!(ended.contains(&id), "job {id} in {ended:?}");
    }
    let paused = job::by_id(&mut conn, PAUSED).await;
    assert_eq!(
        (paused.state.as_str(), paused.schema_state.as_str()),
        ("paused", "write reorganization")
    );
    // Update indexed values again, so that the resumed job has more changed keys to reconcile.
    run(
        &mut conn,
        "UPDATE orders SET note = CONCAT(note, ' again') WHERE id % 70 = 0",
    )
    .await;
    run(
        &mut conn,
        &format!("ADMIN ALTER DDL JOBS {PAUSED} MAX_WRITE_SPEED = 0"),
    )
    .await;
    run(&mut conn, &format!("ADMIN RESUME DDL JOBS {PAUSED}")).await;
    let done = job::wait_for(&mut conn, PAUSED, 60, "its end", |job| job.is_over()).await;
    assert_eq!(done.state, "synced", "{done:?}");
    admin_check(&mut conn, "orders").await;
    let by_note = "SELECT COUNT(*) FROM orders FORCE INDEX (by_note) WHERE note LIKE 'gift%'";
    assert_eq!(number(&mut conn, by_note).await, 3_042);

    // Columns created in format 1 keep their old collation weights, and new columns use the current weights.
    run(
        &mut conn,
        "INSERT INTO orders (customer, note, city) VALUES (1000000, 'a', 'мой'), (1000001, 'b', 'мои')",
    )
    .await;
    run(
        &mut conn,
        "ALTER TABLE orders ADD COLUMN town VARCHAR(40) COLLATE utf8mb4_general_ci",
    )
    .await;
    run(
        &mut conn,
        "UPDATE orders SET town = city WHERE customer >= 1000000",
    )
    .await;
    let of_mine = "SELECT COUNT(*) FROM orders USE INDEX () WHERE city = 'мой'";
    assert_eq!(number(&mut conn, of_mine).await, 2);
    for (index, column, expected) in [("by_city", "city", 2), ("PRIMARY", "town", 1)] {
        let sql = format!("SELECT COUNT(*) FROM orders FORCE INDEX ({index}) WHERE {column} = 'мой'");
        assert_eq!(number(&mut conn, &sql).await, expected, "{column}");
    }

    // The upgraded directory can be written to and reopened.
    run(
        &mut conn,
        "ALTER TABLE orders ADD COLUMN seen INT, DROP INDEX by_city",
    )
    .await;
    drop((conn, reader));
    server.stop().await;
    server.restart().await;
    let mut conn = server.connect().await;
    admin_check(&mut conn, "orders").await;
    assert_eq!(number(&mut conn, of_mine).await, 2);
}
