//! Tests of INSERT, REPLACE, UPDATE, DELETE and LOAD DATA.

use bytes::Bytes;

use super::{affected, fails, ok, rows};
use crate::testing::{Node, run_with_file};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn insert_in_all_its_forms() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, u INT UNIQUE, v VARCHAR(5) DEFAULT 'dd', n INT NOT NULL DEFAULT 7)").await;
    let made = ok(s, "INSERT INTO t (u) VALUES (1),(2)").await.outcome;
    assert_eq!((made.affected, made.last_insert_id), (2, 1));
    assert_eq!(made.info, "Records: 2  Duplicates: 0  Warnings: 0");
    assert_eq!(rows(s, "SELECT LAST_INSERT_ID()").await, ["1"]);
    assert_eq!(rows(s, "SELECT * FROM t").await, ["1|1|dd|7", "2|2|dd|7"]);
    assert_eq!(fails(s, "INSERT INTO t (u) VALUES (2)").await, 1062);
    assert_eq!(affected(s, "INSERT IGNORE INTO t (u) VALUES (2),(3)").await, 1);
    assert_eq!(s.warnings.count(), 1);
    assert_eq!(
        affected(
            s,
            "INSERT INTO t (u,v) VALUES (2,'b') ON DUPLICATE KEY UPDATE v = VALUES(v), n = n + 1"
        )
        .await,
        2
    );
    assert_eq!(
        affected(
            s,
            "INSERT INTO t (u,v) VALUES (2,'b') ON DUPLICATE KEY UPDATE v = 'b'"
        )
        .await,
        0
    );
    assert_eq!(
        affected(
            s,
            "INSERT INTO t (u,v) VALUES (2,'n') AS new ON DUPLICATE KEY UPDATE v = new.v"
        )
        .await,
        2
    );
    assert_eq!(rows(s, "SELECT v, n FROM t WHERE u = 2").await, ["n|8"]);
    let subquery = "INSERT INTO t (u) VALUES (2) ON DUPLICATE KEY UPDATE n = (SELECT MAX(x.u) FROM t x) + 6";
    assert_eq!(affected(s, subquery).await, 2);
    assert_eq!(rows(s, "SELECT n FROM t WHERE u = 2").await, ["9"]);
    assert_eq!(affected(s, "REPLACE INTO t (id,u,v) VALUES (1,3,'r')").await, 3);
    assert_eq!(
        rows(s, "SELECT id,u,v FROM t ORDER BY id").await,
        ["1|3|r", "2|2|n"]
    );
    assert_eq!(affected(s, "INSERT INTO t SET id = 100, u = 100").await, 1);
    assert_eq!(
        ok(s, "INSERT INTO t (u) VALUES (101)")
            .await
            .outcome
            .last_insert_id,
        101
    );
    assert_eq!(affected(s, "INSERT INTO t (u) SELECT u + 1000 FROM t").await, 4);
    assert_eq!(fails(s, "INSERT INTO t (n) VALUES (NULL)").await, 1048);
    assert_eq!(fails(s, "INSERT INTO t (v) VALUES ('too long')").await, 1406);
    assert_eq!(fails(s, "INSERT INTO t (u) VALUES (1,2)").await, 1136);
    assert_eq!(fails(s, "INSERT INTO t (u,u) VALUES (1,2)").await, 1110);
    assert_eq!(fails(s, "INSERT INTO t (x) VALUES (1)").await, 1054);
    ok(s, "CREATE TABLE strict (a INT NOT NULL, b INT)").await;
    assert_eq!(fails(s, "INSERT INTO strict (b) VALUES (1)").await, 1364);
    assert_eq!(
        fails(s, "INSERT INTO strict (b, a) VALUES (1, DEFAULT(b))").await,
        1048
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn null_on_duplicate_key_is_refused_also_outside_strict_mode() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "SET sql_mode = ''").await;
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, a INT NOT NULL)").await;
    ok(s, "INSERT INTO t VALUES (1, 1), (2, 2)").await;
    let null = "ON DUPLICATE KEY UPDATE a = NULL";
    for rows in ["VALUES (1, 1)", "SELECT 1, 1 UNION SELECT 2, 2"] {
        assert_eq!(fails(s, &format!("INSERT INTO t {rows} {null}")).await, 1048);
    }
    // With INSERT IGNORE or a multi-row INSERT, a NULL assigned to the NOT NULL column is stored as 0.
    assert_eq!(
        affected(s, &format!("INSERT IGNORE INTO t VALUES (1, 1) {null}")).await,
        2
    );
    assert_eq!(
        affected(s, &format!("INSERT INTO t VALUES (2, 1), (3, 3) {null}")).await,
        3
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn update_and_delete() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(
        s,
        "CREATE TABLE t (id INT PRIMARY KEY, k INT, c VARCHAR(10), KEY (k), UNIQUE (c))",
    )
    .await;
    ok(s, "INSERT INTO t VALUES (1,1,'a'),(2,2,'b'),(3,3,'c'),(4,4,'d')").await;
    let done = ok(s, "UPDATE t SET k = k + 10 WHERE id <= 2").await.outcome;
    assert_eq!(
        (done.affected, done.info.as_str()),
        (2, "Rows matched: 2  Changed: 2  Warnings: 0")
    );
    assert_eq!(affected(s, "UPDATE t SET k = 11 WHERE id = 1").await, 0);
    assert_eq!(fails(s, "UPDATE t SET c = 'b' WHERE id = 1").await, 1062);
    assert_eq!(
        affected(s, "UPDATE t SET id = id + 100 ORDER BY id DESC LIMIT 2").await,
        2
    );
    assert_eq!(
        rows(s, "SELECT id FROM t ORDER BY id").await,
        ["1", "2", "103", "104"]
    );
    assert_eq!(
        rows(s, "SELECT id FROM t FORCE INDEX (k) WHERE k >= 3 ORDER BY k").await,
        ["103", "104", "1", "2"]
    );
    assert_eq!(affected(s, "UPDATE t SET k = k + 1, c = k WHERE id = 1").await, 1);
    assert_eq!(rows(s, "SELECT k, c FROM t WHERE id = 1").await, ["12|12"]);
    ok(s, "CREATE TABLE o (id INT PRIMARY KEY, v INT)").await;
    ok(s, "INSERT INTO o VALUES (1,500),(2,600)").await;
    assert_eq!(
        affected(
            s,
            "UPDATE t JOIN o ON t.id = o.id SET t.k = o.v, o.v = 0 WHERE o.id = 2"
        )
        .await,
        2
    );
    assert_eq!(rows(s, "SELECT k FROM t WHERE id = 2").await, ["600"]);
    assert_eq!(rows(s, "SELECT v FROM o ORDER BY id").await, ["500", "0"]);
    assert_eq!(affected(s, "DELETE FROM t WHERE k = 600").await, 1);
    assert_eq!(affected(s, "DELETE t FROM t JOIN o ON t.id = o.id").await, 1);
    assert_eq!(affected(s, "DELETE FROM t ORDER BY id DESC LIMIT 1").await, 1);
    assert_eq!(rows(s, "SELECT id FROM t").await, ["103"]);
    assert_eq!(affected(s, "UPDATE t SET k = (SELECT MAX(v) FROM o)").await, 1);
    assert_eq!(rows(s, "SELECT k FROM t").await, ["500"]);
    ok(s, "ADMIN CHECK TABLE t").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dml_works_with_composite_unsigned_prefix_and_missing_keys() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE c (a VARCHAR(10), b BIGINT UNSIGNED, t TIMESTAMP NULL, x INT, PRIMARY KEY (a, b), KEY (t), KEY p (a(2)))").await;
    ok(s, "INSERT INTO c VALUES ('Abc', 18446744073709551615, '2024-01-02 03:04:05', 1), ('Abd', 2, NULL, 2), ('b', 0, '2024-06-01 00:00:00', 3)").await;
    assert_eq!(
        rows(s, "SELECT x FROM c WHERE a = 'Abc' AND b = 18446744073709551615").await,
        ["1"]
    );
    assert_eq!(
        rows(s, "SELECT x FROM c WHERE a >= 'Abd' ORDER BY a, b").await,
        ["2", "3"]
    );
    assert_eq!(
        rows(s, "SELECT x FROM c FORCE INDEX (p) WHERE a LIKE 'Ab%' ORDER BY x").await,
        ["1", "2"]
    );
    assert_eq!(
        rows(s, "SELECT x FROM c FORCE INDEX (t) WHERE t > '2024-03-01'").await,
        ["3"]
    );
    ok(s, "UPDATE c SET b = b - 1, x = x + 10 WHERE a = 'Abc'").await;
    assert_eq!(
        rows(s, "SELECT b, t, x FROM c WHERE a = 'Abc'").await,
        ["18446744073709551614|2024-01-02 03:04:05|11"]
    );
    ok(s, "CREATE TABLE u (id BIGINT UNSIGNED PRIMARY KEY, v INT)").await;
    ok(
        s,
        "INSERT INTO u VALUES (1,1),(9223372036854775807,2),(9223372036854775808,3),(18446744073709551615,4)",
    )
    .await;
    assert_eq!(rows(s, "SELECT v FROM u ORDER BY id").await, ["1", "2", "3", "4"]);
    assert_eq!(
        rows(s, "SELECT v FROM u ORDER BY id DESC LIMIT 2").await,
        ["4", "3"]
    );
    assert_eq!(
        rows(s, "SELECT v FROM u WHERE id > 1 ORDER BY id").await,
        ["2", "3", "4"]
    );
    assert_eq!(
        rows(s, "SELECT v FROM u WHERE id >= 9223372036854775808").await,
        ["3", "4"]
    );
    assert_eq!(
        rows(s, "SELECT v FROM u WHERE id < 9223372036854775808").await,
        ["1", "2"]
    );
    assert_eq!(
        rows(s, "SELECT v FROM u WHERE id > -1").await,
        ["1", "2", "3", "4"]
    );
    ok(s, "CREATE TABLE none (a INT, b INT, KEY (a))").await;
    ok(s, "INSERT INTO none VALUES (1,1),(1,2),(NULL,3)").await;
    assert_eq!(affected(s, "DELETE FROM none WHERE a = 1 LIMIT 1").await, 1);
    assert_eq!(affected(s, "UPDATE none SET a = 5 WHERE a IS NULL").await, 1);
    assert_eq!(rows(s, "SELECT b FROM none ORDER BY b").await, ["2", "3"]);
    for table in ["c", "u", "none"] {
        ok(s, &format!("ADMIN CHECK TABLE {table}")).await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn load_data_from_the_client() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, a VARCHAR(20), b INT)").await;
    let mut file = String::from("id,a,b\n");
    for id in 0..3000 {
        file.push_str(&format!("{id},\"name, {id}\",{}\n", id * 2));
    }
    file.push_str("7,again,\\N\n");
    let load = "LOAD DATA LOCAL INFILE 'x.csv' INTO TABLE t FIELDS TERMINATED BY ',' OPTIONALLY ENCLOSED BY '\"' \
                LINES TERMINATED BY '\\n' IGNORE 1 LINES (id, @name, b) SET a = UPPER(@name)";
    let done = run_with_file(s, load, Bytes::from(file)).await.unwrap().outcome;
    assert_eq!(done.affected, 3000);
    assert_eq!(done.info, "Records: 3001  Deleted: 0  Skipped: 1  Warnings: 1");
    assert_eq!(
        rows(s, "SELECT a, b FROM t WHERE id = 2999").await,
        ["NAME, 2999|5998"]
    );
    ok(s, "CREATE TABLE u (n INT DEFAULT 7)").await;
    let load = "LOAD DATA LOCAL INFILE 'x' INTO TABLE u (@more) SET n = n + @more";
    run_with_file(s, load, Bytes::from("5\n")).await.unwrap();
    assert_eq!(rows(s, "SELECT n FROM u").await, ["12"]);
    // Columns missing from a short line get zero or NULL values instead of their declared defaults.
    let short = "CREATE TABLE short (n INT, a INT DEFAULT 5, b INT, c VARCHAR(5) NOT NULL DEFAULT 'x', \
                 d INT DEFAULT (1 + 1), e DATE DEFAULT '2020-01-01', id INT AUTO_INCREMENT PRIMARY KEY)";
    ok(s, short).await;
    let load = "LOAD DATA LOCAL INFILE 'x' INTO TABLE short";
    run_with_file(s, load, Bytes::from("7\n")).await.unwrap();
    assert_eq!(
        rows(s, "SELECT * FROM short").await,
        ["7|0|NULL||NULL|0000-00-00|1"]
    );
    node.stop().await;
}

#[test]
fn invalid_utf8_is_rejected_in_queries_stored_as_text() {
    for head in ["CREATE TABLE t AS", "CREATE VIEW v AS", "IMPORT INTO t FROM"] {
        let text = [head.as_bytes(), b" SELECT _binary'\xff'"].concat();
        let parsed = ilmenite_parser::parse_single(&text, Default::default());
        assert_eq!(parsed.err().map(|error| error.code), Some(1235), "{head}");
    }
}

/// Checks both the value of LAST_INSERT_ID() and the insert id that is reported to the client.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_insert_id_is_reported_for_every_kind_of_write() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(
        s,
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, u INT UNIQUE, v INT)",
    )
    .await;
    for (statement, told, last) in [
        ("INSERT INTO t (u, v) VALUES (1, 1), (2, 2)", 1, "1"),
        // `LAST_INSERT_ID(id)` in the UPDATE clause reports the id of the existing row.
        (
            "INSERT INTO t (u) VALUES (2) ON DUPLICATE KEY UPDATE id = LAST_INSERT_ID(id), v = 3",
            2,
            "2",
        ),
        (
            "INSERT INTO t (u) VALUES (2) ON DUPLICATE KEY UPDATE id = LAST_INSERT_ID(id)",
            2,
            "2",
        ),
        // Without `LAST_INSERT_ID(id)` in the UPDATE clause, the client gets the existing row's id only if
        // the row changed, and LAST_INSERT_ID() is unchanged.
        (
            "INSERT INTO t (u) VALUES (1) ON DUPLICATE KEY UPDATE v = 9",
            1,
            "2",
        ),
        (
            "INSERT INTO t (u) VALUES (1) ON DUPLICATE KEY UPDATE v = 9",
            0,
            "2",
        ),
        // An id that was generated for an ignored row is not reported.
        ("INSERT IGNORE INTO t (u) VALUES (1)", 0, "2"),
        ("INSERT INTO t (id, u) VALUES (50, 50), (40, 40)", 40, "2"),
        ("REPLACE INTO t (id, u) VALUES (50, 51)", 50, "2"),
        ("INSERT INTO t (id, u) VALUES (60, LAST_INSERT_ID(7))", 7, "7"),
        ("UPDATE t SET v = LAST_INSERT_ID(v + 1) WHERE id = 1", 10, "10"),
        ("DELETE FROM t WHERE id = 60", 0, "10"),
    ] {
        let outcome = ok(s, statement).await.outcome;
        assert_eq!(outcome.last_insert_id, told, "{statement}");
        assert_eq!(rows(s, "SELECT LAST_INSERT_ID()").await, [last], "{statement}");
    }
    let made = ok(s, "INSERT IGNORE INTO t (u) VALUES (1), (70)").await.outcome;
    let id = made.last_insert_id.to_string();
    assert_eq!(
        rows(s, "SELECT id FROM t WHERE u = 70").await,
        std::slice::from_ref(&id)
    );
    assert_eq!(rows(s, "SELECT LAST_INSERT_ID()").await, [id]);
    ok(s, "SELECT LAST_INSERT_ID(18446744073709551615)").await;
    assert_eq!(rows(s, "SELECT LAST_INSERT_ID()").await, ["18446744073709551615"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_duplicate_key_update_can_read_source_columns_and_row_aliases() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(
        s,
        "CREATE TABLE t (id INT PRIMARY KEY, a INT, b VARCHAR(20), changed INT)",
    )
    .await;
    ok(s, "CREATE TABLE src (k INT PRIMARY KEY, c VARCHAR(20), n INT)").await;
    ok(s, "INSERT INTO t VALUES (1, 10, 'old', 0), (2, 20, 'old', 0)").await;
    ok(
        s,
        "INSERT INTO src VALUES (1, 'one', 5), (2, 'two', 6), (3, 'three', 7)",
    )
    .await;
    let update = "INSERT INTO t (id, a) SELECT k, 0 FROM src \
                  ON DUPLICATE KEY UPDATE b = src.c, a = a + n, changed = VALUES(id)";
    assert_eq!(affected(s, update).await, 5);
    assert_eq!(
        rows(s, "SELECT * FROM t").await,
        ["1|15|one|1", "2|26|two|2", "3|0|NULL|NULL"]
    );
    // ON DUPLICATE KEY UPDATE can also read the aliased tables of a join in the SELECT, here inside an
    // explicit transaction.
    ok(s, "BEGIN").await;
    ok(s, "UPDATE src SET c = 'new' WHERE k = 3").await;
    let join = "INSERT INTO t (id) SELECT x.k FROM src x JOIN src y ON x.k = y.k WHERE y.k > 2 \
                ON DUPLICATE KEY UPDATE b = CONCAT(x.c, '!', y.n)";
    assert_eq!(affected(s, join).await, 2);
    ok(s, "COMMIT").await;
    assert_eq!(rows(s, "SELECT b FROM t WHERE id = 3").await, ["new!7"]);
    let unknown = "INSERT INTO t (id) SELECT k FROM src ON DUPLICATE KEY UPDATE b = src.nothing";
    assert_eq!(fails(s, unknown).await, 1054);
    // The new row can have column aliases.
    ok(
        s,
        "INSERT INTO t (id, b) VALUES (1, 'x') AS new(i, word) ON DUPLICATE KEY UPDATE b = word, a = new.i",
    )
    .await;
    assert_eq!(rows(s, "SELECT a, b FROM t WHERE id = 1").await, ["1|x"]);
    let short = "INSERT INTO t (id, b) VALUES (1, 'x') AS new(i) ON DUPLICATE KEY UPDATE b = i";
    assert_eq!(fails(s, short).await, 1353);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn updates_and_deletes_in_all_their_forms() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, u INT UNIQUE)").await;
    ok(s, "CREATE TABLE w (id INT PRIMARY KEY, t_id INT)").await;
    ok(s, "INSERT INTO t VALUES (1,1),(2,2),(3,3),(4,4),(5,5)").await;
    ok(s, "INSERT INTO w VALUES (1,1),(2,2),(3,3),(4,4)").await;
    assert_eq!(
        affected(s, "UPDATE LOW_PRIORITY IGNORE t SET u = 1 WHERE id = 2").await,
        0
    );
    assert_eq!(
        affected(s, "DELETE LOW_PRIORITY QUICK IGNORE FROM t WHERE id = 5").await,
        1
    );
    for (delete, deleted) in [
        ("DELETE t.*, w.* FROM t JOIN w ON t.id = w.t_id WHERE t.id = 1", 2),
        (
            "DELETE FROM t.*, w.* USING t JOIN w ON t.id = w.t_id WHERE t.id = 2",
            2,
        ),
        (
            "DELETE IGNORE x FROM t AS x JOIN w ON x.id = w.t_id WHERE x.id = 3",
            1,
        ),
        ("DELETE FROM w AS y WHERE y.id = (SELECT COUNT(*) + 2 FROM t)", 1),
    ] {
        assert_eq!(affected(s, delete).await, deleted, "{delete}");
    }
    assert_eq!(rows(s, "SELECT id FROM t").await, ["4"]);
    assert_eq!(rows(s, "SELECT id FROM w").await, ["4"]);
    node.stop().await;
}

/// Distinct keys can equal one value of another type or collation, and a part of a key can repeat.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_updates_a_row_once_if_a_unique_key_matches_it_twice() {
    let node = Node::open().await;
    let s = &mut node.session();
    for statement in [
        "CREATE TABLE t (id INT PRIMARY KEY, name VARCHAR(5), n INT)",
        "INSERT INTO t VALUES (1, 'a', 0)",
        "CREATE TABLE u (digits VARCHAR(5) PRIMARY KEY, name VARCHAR(5) COLLATE utf8mb4_bin NOT NULL UNIQUE, \
         a INT NOT NULL, b INT NOT NULL, c INT UNIQUE, UNIQUE (a, b))",
        "INSERT INTO u VALUES ('1', 'a', 1, 1, NULL), ('01', 'A', 1, 2, NULL)",
    ] {
        ok(s, statement).await;
    }
    for on in [
        "u.digits = t.id",
        "u.name = t.name COLLATE utf8mb4_0900_ai_ci",
        "u.a = t.id",
        "u.c <=> NULLIF(t.id, 1)",
    ] {
        for tables in ["t STRAIGHT_JOIN u", "u STRAIGHT_JOIN t"] {
            for method in ["HASH_JOIN", "MERGE_JOIN", "INL_JOIN"] {
                let update = format!("UPDATE /*+ {method}(t, u) */ {tables} ON {on} SET t.n = t.n + 1");
                assert_eq!(affected(s, &update).await, 1, "{update}");
            }
        }
    }
    assert_eq!(rows(s, "SELECT n FROM t").await, ["24"]);
    node.stop().await;
}
