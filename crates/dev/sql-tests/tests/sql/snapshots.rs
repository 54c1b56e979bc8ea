//! Tests of which data a transaction reads while other transactions commit.

use ilmenite_session::SessionContext;
use ilmenite_testkit::by_tier;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{fails, ok, rows};
use crate::testing::Node;

async fn pair(node: &Node) -> (SessionContext, SessionContext) {
    let mut a = node.session();
    ok(&mut a, "CREATE TABLE t (id INT PRIMARY KEY, v INT, KEY (v))").await;
    ok(&mut a, "INSERT INTO t VALUES (1, 1), (2, 2)").await;
    (a, node.session())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_is_taken_at_the_first_non_locking_table_read() {
    let node = Node::open().await;
    let (a, b) = &mut pair(&node).await;
    let value = "SELECT v FROM t WHERE id = 2";
    for (first, is_snapshot) in [
        ("SELECT v FROM t WHERE id = 1 FOR UPDATE", false),
        ("UPDATE t SET v = v + 1 WHERE id = 1", false),
        ("SAVEPOINT s", false),
        ("SELECT 1", false),
        ("SELECT v FROM t WHERE id = 1", true),
        ("START TRANSACTION WITH CONSISTENT SNAPSHOT", true),
    ] {
        let before = rows(b, value).await;
        ok(a, "BEGIN").await;
        ok(a, first).await;
        ok(a, "SELECT LAST_INSERT_ID()").await;
        ok(b, "UPDATE t SET v = v + 1 WHERE id = 2").await;
        let seen = rows(a, value).await;
        assert_eq!(seen == before, is_snapshot, "{first}");
        ok(b, "UPDATE t SET v = v + 1 WHERE id = 2").await;
        assert_eq!(rows(a, value).await, seen, "{first}");
        ok(a, "COMMIT").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statement_without_tables_does_not_begin_a_transaction() {
    let node = Node::open().await;
    let (a, b) = &mut pair(&node).await;
    ok(a, "SET TRANSACTION READ ONLY").await;
    ok(a, "SELECT 1").await;
    assert_eq!(fails(a, "DELETE FROM t").await, 1792);
    ok(a, "START TRANSACTION READ ONLY").await;
    ok(a, "SELECT * FROM t FOR SHARE").await;
    assert_eq!(fails(a, "SELECT * FROM t FOR UPDATE").await, 1792);
    ok(a, "COMMIT").await;
    ok(a, "SET autocommit = 0").await;
    ok(a, "SELECT @@version").await;
    ok(a, "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").await;
    assert_eq!(rows(a, "SELECT COUNT(*) FROM t").await, ["2"]);
    ok(b, "INSERT INTO t VALUES (3, 3)").await;
    assert_eq!(rows(a, "SELECT COUNT(*) FROM t").await, ["3"]);
    node.stop().await;
}

/// Returns a random statement that changes row `id`. `fresh` is the new value for the unique column. No row
/// may have had that value before, so that row versions never collide in the unique index.
fn change(random: &mut StdRng, id: u64, fresh: u64) -> String {
    let small = random.random_range(0..4);
    match random.random_range(0..7) {
        0 => format!("DELETE FROM o WHERE id = {id}"),
        1 => format!("REPLACE INTO o VALUES ({id}, {small}, {fresh}, 0, '[{small}, 9]')"),
        2 => format!("UPDATE o SET u = {fresh} WHERE id = {id}"),
        3 => format!("UPDATE o SET w = w + 1 WHERE id = {id}"),
        4 => format!("UPDATE o SET j = '[{small}]' WHERE id = {id}"),
        _ => format!("UPDATE o SET v = {small} WHERE id = {id}"),
    }
}

async fn indexes_agree_with_rows(a: &mut SessionContext, story: &[String]) {
    let known = rows(a, "SELECT u FROM o USE INDEX () ORDER BY u LIMIT 1").await;
    let point = format!("u = {}", known.first().map_or("0", String::as_str));
    for (index, columns, condition) in [
        ("v", "id, v", "v >= 0"),
        ("v", "*", "v = 1"),
        ("u", "*", "u >= 0"),
        ("u", "*", &point),
        ("e", "*", "v + w > 1"),
        ("m", "*", "1 MEMBER OF (j)"),
    ] {
        let text = |hint: &str| format!("SELECT {columns} FROM o {hint} WHERE {condition} ORDER BY id + 0");
        let by_index = rows(a, &text(&format!("FORCE INDEX ({index})"))).await;
        assert_eq!(
            by_index,
            rows(a, &text("USE INDEX ()")).await,
            "{condition} after {story:#?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn indexes_agree_after_overwriting_a_row_newer_than_the_snapshot() {
    let node = Node::open().await;
    let (a, b) = &mut (node.session(), node.session());
    let mut random = StdRng::seed_from_u64(1);
    for (global, partitions) in [("", ""), ("GLOBAL", "PARTITION BY HASH (id) PARTITIONS 2")] {
        let keys =
            format!("KEY (v), UNIQUE (u) {global}, KEY e ((v + w)), KEY m ((CAST(j AS SIGNED ARRAY)))");
        let columns = "id INT PRIMARY KEY, v INT, u INT, w INT, j JSON";
        ok(a, &format!("CREATE TABLE o ({columns}, {keys}) {partitions}")).await;
        for round in 0..by_tier(5, 25) {
            let mut story = Vec::new();
            ok(a, "BEGIN").await;
            ok(a, "SELECT * FROM o").await;
            for step in 0..16 {
                let (id, fresh) = (random.random_range(0..3), round * 100 + step);
                // Session `b` makes its changes first, because later it would block on the locks of session
                // `a`.
                let (who, text) = match step {
                    0..6 => (&mut *b, change(&mut random, id, fresh)),
                    6 | 10 => (&mut *a, "SAVEPOINT s".into()),
                    _ if random.random_range(0..6) == 0 => (&mut *a, "ROLLBACK TO s".into()),
                    _ => (&mut *a, change(&mut random, id, fresh)),
                };
                ok(who, &text).await;
                story.push(text);
                if step > 6 && random.random_range(0..2) == 0 {
                    indexes_agree_with_rows(a, &story).await;
                }
            }
            ok(a, "COMMIT").await;
        }
        indexes_agree_with_rows(a, &[]).await;
        ok(a, "DROP TABLE o").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn indexes_agree_after_more_writes_than_the_transaction_can_list() {
    let node = Node::open().await;
    let (a, b) = &mut (node.session(), node.session());
    let columns = "id VARBINARY(3000) PRIMARY KEY, n INT, v INT, w INT, KEY (v)";
    ok(a, &format!("CREATE TABLE o ({columns})")).await;
    let values = (0..100).map(|n| format!("(RPAD('{n}', 3000, 'x'), {n}, {n}, 0)"));
    let values: Vec<String> = values.collect();
    ok(a, &format!("INSERT INTO o VALUES {}", values.join(", "))).await;
    ok(a, "BEGIN").await;
    ok(a, "SELECT COUNT(*) FROM o").await;
    ok(b, "UPDATE o SET v = 1000 WHERE n = 99").await;
    // The keys of these writes exceed the 64 MiB that the transaction lists between two reads.
    for _ in 0..210 {
        ok(a, "UPDATE o SET w = w + 1 WHERE n < 99").await;
    }
    ok(a, "UPDATE o SET v = 2000 WHERE n = 99").await;
    let by_index = rows(a, "SELECT v FROM o FORCE INDEX (v) WHERE v > 97").await;
    assert_eq!(by_index, ["98", "2000"]);
    ok(a, "ROLLBACK").await;
    node.stop().await;
}
