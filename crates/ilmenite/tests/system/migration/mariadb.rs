//! Tests MariaDB's collations, types, sequences and dialect against a real server.

use ilmenite_oracle::Mysqld;
use ilmenite_testkit::data_root;
use ilmenite_types::Collation;
use mysql_async::prelude::Queryable;

use super::fixture::{ServerPair, run_all};
use crate::support::hold::Hold;
use crate::support::replication::{follow, stop_reason};
use crate::support::{error, rows, run, value};

const CONTRACTIONS: &str =
    include_str!("../../../../foundation/types/src/collation/weights/uca_14_0_0_contractions.txt");

/// Starts a MariaDB with the default collation of version 11.8.
pub(super) async fn start() -> ServerPair {
    let options = [
        "--log-bin=binlog",
        "--binlog-format=ROW",
        "--server-id=7",
        "--innodb-flush-log-at-trx-commit=2",
        "--character-set-server=utf8mb4",
        "--collation-server=utf8mb4_uca1400_ai_ci",
        "--skip-name-resolve",
    ];
    let program = Mysqld::find_mariadb().unwrap();
    ServerPair::with_source(Mysqld::start(&program, &data_root(), &options).await.unwrap()).await
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn every_code_point_and_contraction_has_mariadbs_weights() {
    /// The last weights of this suffix are no padding at any level.
    const SUFFIX: &str = "x\u{ff9e}";
    let pair = start().await;
    let mut old = pair.connect_mysql().await;
    let collation = Collation::by_name("utf8mb4_uca1400_as_cs").unwrap();
    let weights =
        |text: &str| format!("WEIGHT_STRING(CONCAT({text}, _utf8mb4 '{SUFFIX}') COLLATE {collation})");
    let character = "CONVERT(CHAR(seq USING utf32) USING utf8mb4)";
    let all = format!(
        "SELECT {character}, {} FROM mysql.seq_0_to_1114111 WHERE seq NOT BETWEEN 0xd800 AND 0xdfff",
        weights(character)
    );
    run(&mut old, "SET NAMES utf8mb4").await;
    let mut expected: Vec<(String, Vec<u8>)> = old.query(all).await.unwrap();
    for text in CONTRACTIONS.lines().map(|line| format!("'{line}'")) {
        expected.extend(
            old.query(format!("SELECT {text}, {}", weights(&text)))
                .await
                .unwrap(),
        );
    }
    assert_eq!(expected.len(), 0x11_0000 - 0x800 + CONTRACTIONS.lines().count());
    let differs = |(text, theirs): &&(String, Vec<u8>)| {
        let mut key = Vec::new();
        collation.sort_key(format!("{text}{SUFFIX}").as_bytes(), &mut key);
        !key.chunks(2)
            .filter(|weight| *weight != [0, 0])
            .eq(theirs.chunks(2))
    };
    assert_eq!(
        Vec::from_iter(expected.iter().filter(differs).take(5)),
        Vec::<&(String, Vec<u8>)>::new()
    );
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn types_and_sequences_make_the_round_trip_and_differences_need_consent() {
    let pair = start().await;
    let (mut old, mut new) = (pair.connect_mysql().await, pair.ilmenite.connect().await);
    run_all(&mut old, &[
        // A server that resolves no names cannot show the privileges of the accounts that it was installed with.
        "DELETE FROM mysql.global_priv WHERE user = '' OR host = @@hostname", "FLUSH PRIVILEGES",
        "CREATE DATABASE shop", "USE shop", "CREATE SEQUENCE s START 5",
        "CREATE TABLE t (id BIGINT PRIMARY KEY DEFAULT NEXTVAL(s), u UUID UNIQUE, a INET4, b INET6, name VARCHAR(9) UNIQUE, \
         j JSON, p POINT, z TEXT COMPRESSED)",
        "INSERT INTO t (u, a, b, name, j, p) VALUES \
         ('ffffffff-0000-1000-8000-000000000000', '9.0.0.0', '1::', 'é', '[1]', ST_GeomFromText('POINT(13.4 52.5)', 4326))",
    ]).await;
    let printed = pair.migrate(&["--check", "--follow", "shop"], 1).await;
    let obstacles = &printed[printed.find("obstacle:").unwrap()..];
    for named in [
        "shop.t.j: this JSON",
        "shop.t.p: MariaDB treats its SRID 4326",
        "shop.t.z: MariaDB cannot read COMPRESSED",
    ] {
        assert!(
            obstacles.contains(named) && !obstacles.contains("warning:"),
            "{printed}"
        );
    }
    run(&mut old, "ALTER TABLE t MODIFY z TEXT").await;
    pair.migrate(&["--follow", "shop"], 0).await;
    run_all(&mut old, &[
        "INSERT INTO t (u, a, b) VALUES ('00000000-0000-1000-8000-000000000001', '10.0.0.0', '::ffff:1.2.3.4')",
        "CREATE TABLE later (name VARCHAR(9) PRIMARY KEY) COLLATE uca1400_as_ci",
    ]).await;
    pair.migrate(&["verify"], 0).await;
    assert!(
        !error(&mut new, "DELETE FROM shop.t")
            .await
            .message
            .contains("RESET")
    );

    let alter = "SET STATEMENT sql_log_bin = 0 FOR ALTER TABLE later MODIFY name VARCHAR(9) COLLATE";
    run(&mut old, &format!("{alter} uca1400_czech_ai_ci")).await;
    assert!(
        pair.migrate(&["recopy", "shop.later"], 1)
            .await
            .contains("keeps its copy")
    );
    run(&mut old, &format!("{alter} uca1400_as_ci")).await;

    let accounts = value(
        &mut old,
        "SELECT GROUP_CONCAT(user, '@', host) FROM mysql.user WHERE super_priv = 'Y'",
    )
    .await;
    let mut cut_over = vec!["cut-over", "--yes", "--trust-accounts", &accounts];
    let printed = pair.migrate(&cut_over, 1).await;
    assert!(printed.contains("2 obstacles"), "{printed}");
    cut_over.push("--accept-differences");
    pair.migrate(&cut_over, 0).await;
    let insert = "INSERT INTO shop.t (u, a, b) VALUES (UUID(), '1.0.0.0', '::') RETURNING id";
    assert_eq!(value(&mut new, insert).await, "1005");
    run(&mut new, "DO SETVAL(shop.s, 7000)").await;
    pair.migrate(&["fall-back", "--yes"], 0).await;
    assert!(value(&mut old, insert).await.parse::<u64>().unwrap() > 7000);
    pair.migrate(&["verify"], 0).await;
    for column in ["u", "a", "b"] {
        let sql = format!("SELECT id, u, a, b, name = 'E' FROM shop.t ORDER BY {column}, id");
        assert_eq!(rows(&mut new, &sql).await, rows(&mut old, &sql).await);
    }
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn geometry_column_that_cannot_be_read_is_not_taken_for_an_empty_one() {
    let pair = start().await;
    let statements = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.t (id INT PRIMARY KEY, p POINT)",
        "ALTER TABLE shop.t DISCARD TABLESPACE",
    ];
    run_all(&mut pair.connect_mysql().await, &statements).await;
    let printed = pair.migrate(&["--check", "--follow", "shop"], 1).await;
    assert!(
        printed.contains("obstacle: shop.t.p: the source does not show"),
        "{printed}"
    );
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn row_change_behind_set_statement_is_judged_by_its_table() {
    let pair = start().await;
    let (mut old, mut new) = (pair.connect_mysql().await, pair.ilmenite.connect().await);
    run_all(
        &mut old,
        &[
            "CREATE TABLE mysql.heartbeat (id INT)",
            "RESET MASTER",
            "SET STATEMENT binlog_format = 'STATEMENT' FOR INSERT INTO mysql.heartbeat VALUES (1)",
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "USE mysql",
            "SET STATEMENT binlog_format = 'STATEMENT' FOR INSERT INTO shop.t VALUES (1)",
        ],
    )
    .await;
    follow(&mut new, pair.mysql.port()).await;
    let reason = stop_reason(&mut new).await;
    assert!(reason.contains("a statement on shop.t"), "{reason}");
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn keys_that_mysql_refuses_do_not_stop_a_migration() {
    let pair = start().await;
    let (mut old, mut new) = (pair.connect_mysql().await, pair.ilmenite.connect().await);
    run_all(&mut old, &[
        "DELETE FROM mysql.global_priv WHERE user = '' OR host = @@hostname", "FLUSH PRIVILEGES",
        "CREATE DATABASE shop", "USE shop",
        "CREATE TABLE early (id INT PRIMARY KEY, url TEXT UNIQUE, code VARCHAR(9), p POINT, UNIQUE (code(4)), KEY (p))",
        "CREATE TABLE altered (id INT PRIMARY KEY, body BLOB, p POINT)",
    ]).await;
    pair.migrate(&["--follow", "shop"], 0).await;
    run_all(
        &mut old,
        &[
            "CREATE TABLE late (id INT PRIMARY KEY, j JSON, p POINT NOT NULL, UNIQUE (id, j), KEY (p))",
            "CREATE TABLE followed (id INT PRIMARY KEY, p POINT NOT NULL, KEY (p))",
            "ALTER TABLE altered ADD KEY (p)",
            "ALTER TABLE altered ADD UNIQUE (body)",
            "INSERT INTO late VALUES (1, '[]', POINT(1, 2))",
            "INSERT INTO altered VALUES (1, 'b', NULL)",
        ],
    )
    .await;
    let counts = "SELECT (SELECT COUNT(*) FROM shop.late) + (SELECT COUNT(*) FROM shop.altered)";
    let is_copied = async || {
        let found = pair.ilmenite.connect().await.query_first::<u64, _>(counts).await;
        found.is_ok_and(|rows| rows == Some(2))
            && pair.command(&["verify"]).output().unwrap().status.success()
    };
    crate::support::wait_until(300, "the tables are copied and equal", is_copied).await;
    let printed = pair.migrate(&["cut-over", "--yes"], 1).await;
    for named in [
        "obstacle: shop.altered.body, shop.early.url, shop.late.id: this unique key",
        "warning: shop.altered.p, shop.early.p, shop.followed.p, shop.late.p: this ordinary key",
    ] {
        assert!(
            printed.contains(named) && !printed.contains("SPATIAL"),
            "{printed}"
        );
    }
    assert!(
        value(
            &mut new,
            "SELECT SUB_PART FROM information_schema.STATISTICS WHERE INDEX_NAME = 'url'"
        )
        .await
            == "768"
    );

    // Any other unique key must still have the same prefix.
    run(
        &mut old,
        "SET STATEMENT sql_log_bin = 0 FOR ALTER TABLE early DROP KEY code, ADD UNIQUE (code)",
    )
    .await;
    let printed = pair.migrate(&["verify"], 1).await;
    assert!(
        printed.contains("the prefixed columns of the index code"),
        "{printed}"
    );
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn rows_with_hidden_hash_columns_are_followed_and_need_a_primary_key_to_return() {
    let pair = start().await;
    let (mut old, mut new) = (pair.connect_mysql().await, pair.ilmenite.connect().await);
    run_all(
        &mut old,
        &[
            "DELETE FROM mysql.global_priv WHERE user = '' OR host = @@hostname",
            "FLUSH PRIVILEGES",
            "CREATE DATABASE shop",
            "USE shop",
            "CREATE TABLE t (id INT PRIMARY KEY, url TEXT UNIQUE, n TEXT, UNIQUE (n(9)))",
            "CREATE TABLE keyless (url TEXT NOT NULL UNIQUE, n INT)",
        ],
    )
    .await;
    pair.migrate(&["--follow", "shop"], 0).await;
    run_all(
        &mut old,
        &[
            "INSERT INTO t VALUES (1, 'a', 1), (2, NULL, NULL), (3, 'c', 3)",
            "INSERT INTO keyless VALUES ('a', 1)",
            "UPDATE t SET url = 'b' WHERE id = 2",
            "DELETE FROM t WHERE id = 3",
            "UPDATE keyless SET n = 2",
        ],
    )
    .await;
    pair.migrate(&["verify"], 0).await;
    assert_eq!(
        value(&mut new, "SELECT GROUP_CONCAT(url ORDER BY id) FROM shop.t").await,
        "a,b"
    );
    let printed = pair
        .migrate(&["cut-over", "--yes", "--accept-differences"], 1)
        .await;
    assert!(
        printed.contains("obstacle: shop.keyless: the old server could not follow"),
        "{printed}"
    );

    // The key that has a prefix on the source too does not account for a further column.
    run(
        &mut old,
        "SET STATEMENT sql_log_bin = 0 FOR ALTER TABLE t ADD more BIGINT",
    )
    .await;
    run(&mut old, "UPDATE t SET more = 1").await;
    let reason = stop_reason(&mut new).await;
    assert!(
        reason.contains("the source logs 5 columns, but the table has 3 (a unique key with USING HASH needs"),
        "{reason}"
    );
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn replica_takes_no_column_of_the_source_for_a_hidden_hash() {
    let pair = start().await;
    let (mut old, mut new) = (pair.connect_mysql().await, pair.ilmenite.connect().await);
    run_all(
        &mut old,
        &[
            "RESET MASTER",
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, url TEXT, UNIQUE (url(768)))",
            "SET STATEMENT sql_log_bin = 0 FOR ALTER TABLE shop.t ADD more BIGINT",
            "INSERT INTO shop.t VALUES (1, 'a', 2)",
        ],
    )
    .await;
    follow(&mut new, pair.mysql.port()).await;
    let reason = stop_reason(&mut new).await;
    assert!(
        reason.contains("the source logs 3 columns, but the table has 2"),
        "{reason}"
    );
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn skipped_index_of_an_earlier_migration_is_no_obstacle() {
    let pair = start().await;
    let mut old = pair.connect_mysql().await;
    run_all(&mut old, &[
        "DELETE FROM mysql.global_priv WHERE user = '' OR host = @@hostname", "FLUSH PRIVILEGES",
        "CREATE DATABASE first", "CREATE TABLE first.t (id INT PRIMARY KEY, body TEXT UNIQUE)",
        "INSERT INTO first.t VALUES (1, CONCAT(REPEAT('x', 800), 'a')), (2, CONCAT(REPEAT('x', 800), 'b'))",
        "CREATE DATABASE second", "CREATE TABLE second.t (id INT PRIMARY KEY)",
    ]).await;
    pair.migrate(&["--follow", "first"], 1).await;
    let printed = pair
        .migrate(&["cut-over", "--yes", "--accept-differences"], 1)
        .await;
    assert!(printed.contains("first.t.body: index was skipped"), "{printed}");
    pair.migrate(&["cancel"], 0).await;
    pair.migrate(&["--follow", "second"], 0).await;
    let trusted = "--trust-accounts=root@127.0.0.1,root@::1,root@localhost";
    pair.migrate(&["cut-over", "--yes", "--no-reverse", trusted], 0)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MariaDB"]
async fn table_that_is_dropped_during_the_check_does_not_fail_it() {
    let pair = start().await;
    let mut old = pair.connect_mysql().await;
    run_all(
        &mut old,
        &["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"],
    )
    .await;
    let hold = Hold::at("check-table", [&pair.ilmenite]);
    let dropping = async {
        hold.wait_for_nodes(1).await;
        run(&mut old, "DROP TABLE shop.t").await;
        drop(hold);
    };
    tokio::join!(pair.migrate(&["--check", "shop"], 0), dropping);
}
