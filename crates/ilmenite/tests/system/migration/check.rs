//! Tests that the check reports the objects that this server can create, but that would not work here.

use super::fixture::{ServerPair, run_all};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn check_reports_objects_that_would_fail_or_differ_after_the_cut_over() {
    let pair = ServerPair::start(&[
        "--max-prepared-stmt-count=100000",
        "--wait-timeout=600",
        "--persisted-globals-load=OFF",
    ])
    .await;
    run_all(
        &mut pair.connect_mysql().await,
        &[
            "CREATE DATABASE audit",
            "CREATE TABLE audit.trail (id INT)",
            "CREATE DATABASE shop",
            "USE shop",
            "CREATE TABLE t (id INT PRIMARY KEY) PARTITION BY LINEAR KEY (id) PARTITIONS 5",
            "CREATE TABLE notes (id INT PRIMARY KEY, body TEXT, FULLTEXT (body)) ENGINE = MyISAM",
            "CREATE TRIGGER audited AFTER INSERT ON t FOR EACH ROW INSERT audit.trail VALUES (NEW.id)",
            "CREATE VIEW parsed AS SELECT id, STATEMENT_DIGEST(body) AS a FROM notes WITH CHECK OPTION",
            "CREATE PROCEDURE sized() SELECT sys.format_bytes(1), 'a' COLLATE utf8mb4_czech_ci",
            "CREATE FUNCTION fine_one() RETURNS INT NO SQL RETURN 1",
            "CREATE PROCEDURE fine() SELECT fine_one(), IF(1, CURRENT_TIMESTAMP, NOW()), CURRENT_USER, \
             DATE_ADD(CURRENT_DATE, INTERVAL 1 DAY), TIMESTAMPDIFF(DAY, NOW(), NOW()), ROW_COUNT(), \
             COALESCE(LAST_INSERT_ID(), 1), ROW(1, 2) = ROW(1, 2), DEFAULT(body), CHAR(65) \
             FROM notes, information_schema.tables",
            "ALTER DATABASE shop COLLATE utf8mb4_czech_ci",
            "ALTER DATABASE shop READ ONLY = 1",
        ],
    )
    .await;
    run_all(&mut pair.ilmenite.connect().await, &["CREATE USER mover"]).await;
    let found = pair
        .migrate(&["--check", "--follow", "--accounts", "shop"], 1)
        .await;
    for (start, cause) in [
        ("obstacle: shop.audited", "the table audit.trail"),
        ("obstacle: shop.parsed", "the function statement_digest"),
        (
            "obstacle: shop.sized",
            "the collation utf8mb4_czech_ci, the function sys.format_bytes",
        ),
        ("obstacle: shop:", "READ ONLY"),
        ("obstacle: shop:", "default collation utf8mb4_czech_ci"),
        ("warning: shop.t", "other partitions"),
        ("warning: shop.notes", "stopwords"),
        ("warning: max_prepared_stmt_count", "adopts"),
        ("warning: wait_timeout", "adopts"),
        ("warning: shop.notes", "a rollback"),
        ("warning: the source forgets read-only mode", "restarts"),
        ("warning: `mover`", "keeps its own password"),
    ] {
        assert!(
            found
                .lines()
                .any(|line| line.starts_with(start) && line.contains(cause)),
            "{start}: {found}"
        );
    }
    assert!(
        !found.contains("shop.fine") && !found.contains("max_connections"),
        "{found}"
    );
}
