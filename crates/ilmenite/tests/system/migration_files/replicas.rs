//! Compares a replica with its source after files, rollbacks and undos.

use ilmenite_oracle::Mysqld;
use ilmenite_testkit::data_root;
use mysql_async::Conn;

use super::fixture::{FAILURES, STEPS, create};
use crate::support::migration_files::{assert_same, control, submit};
use crate::support::replication::{catch_up, follow, start_source};
use crate::support::{Server, mysqld_program, rows, run};

/// Files that widen a foreign key's columns, in both orders, and cascade a change in between.
const WIDENINGS: [&str; 2] = [
    "ALTER TABLE p MODIFY id BIGINT; DELETE FROM p WHERE id = 3; ALTER TABLE c MODIFY p BIGINT",
    "ALTER TABLE c MODIFY p BIGINT; DELETE FROM p WHERE id = 3; ALTER TABLE p MODIFY id BIGINT",
];

/// A file whose rollback gives columns their exact old values, in tables with and without a key.
const CONVERSIONS: &str = "ALTER TABLE p MODIFY d DECIMAL(6,1); ALTER TABLE h MODIFY v DECIMAL(12,2); UPDATE h SET v = v + 0.25; \
                           ALTER TABLE h MODIFY v INT; ALTER TABLE p MODIFY n VARCHAR(9)";

/// Returns the columns, indexes, foreign keys, triggers and rows of the database `shop`.
async fn state(conn: &mut Conn) -> Vec<String> {
    let mut queries = [
        "TABLE_NAME, COLUMN_NAME, DATA_TYPE, IS_NULLABLE FROM information_schema.columns WHERE TABLE_SCHEMA",
        "TABLE_NAME, INDEX_NAME, COLUMN_NAME FROM information_schema.statistics WHERE TABLE_SCHEMA",
        "TABLE_NAME, CONSTRAINT_NAME, DELETE_RULE FROM information_schema.referential_constraints WHERE CONSTRAINT_SCHEMA",
        "TRIGGER_NAME, ACTION_ORDER FROM information_schema.triggers WHERE TRIGGER_SCHEMA",
    ]
    .map(|query| format!("SELECT {query} = 'shop'"))
    .to_vec();
    let tables = rows(conn, "SHOW TABLES FROM shop").await;
    queries.extend(
        tables
            .iter()
            .map(|table| format!("SELECT * FROM shop.{}", table[0])),
    );
    let mut lines = Vec::new();
    for query in queries {
        lines.extend(
            rows(conn, &query)
                .await
                .iter()
                .map(|row| format!("{row:?} from {query}")),
        );
    }
    lines.sort();
    lines
}

async fn check_replica(replica: &mut Conn) {
    let source = start_source(&[]).await;
    let conn = &mut source.connect().await;
    follow(replica, source.address().port()).await;
    create(conn, "shop").await;
    let mixed = [0, 2, 3, 4, 9, 24, 26, 28]
        .map(|group| STEPS[group].join(";"))
        .join(";");
    for text in [&*mixed, CONVERSIONS].into_iter().chain(WIDENINGS) {
        let mut id = 0;
        for ending in [Some(FAILURES[0]), Some(""), None] {
            match ending {
                Some(ending) => id = submit(conn, "f.sql", &format!("{text}; {ending}")).await,
                None => assert_eq!(control(conn, "UNDO", id).await, "successful"),
            }
            let outcome = control(conn, "WAIT FOR", id).await;
            assert_eq!(outcome == "successful", ending != Some(FAILURES[0]), "{outcome}");
            catch_up(conn, replica).await;
            assert_same(
                &state(replica).await,
                &state(conn).await,
                &format!("{text}; {ending:?}"),
            );
        }
    }
    let log = rows(conn, "SHOW BINLOG EVENTS").await.concat().concat();
    assert!(
        log.contains("ALTER TABLE") && !log.contains("TRUNCATE"),
        "a rollback has emptied a table"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_stays_equal_through_a_backfill_a_rollback_and_an_undo() {
    let replica = Server::start().await;
    check_replica(&mut replica.connect().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn mysql_stays_equal_through_a_backfill_a_rollback_and_an_undo() {
    let options = ["--gtid-mode=ON", "--enforce-gtid-consistency=ON"];
    let mysql = Mysqld::start(&mysqld_program(), &data_root(), &options)
        .await
        .unwrap();
    let url = format!("mysql://root@127.0.0.1:{}?prefer_socket=false", mysql.port());
    let replica = &mut Conn::from_url(url).await.unwrap();
    // The account is the definer of the source's view.
    run(
        replica,
        "CREATE DATABASE test; CREATE USER root; GRANT ALL ON *.* TO root",
    )
    .await;
    check_replica(replica).await;
}
