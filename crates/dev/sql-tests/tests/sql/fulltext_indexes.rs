//! Tests of the entries of FULLTEXT indexes: how writes, schema changes, imports and restores produce them.
//! The tests read the entries from the store, so they do not depend on MATCH.

use bytes::Bytes;
use ilmenite_auth::Grants;
use ilmenite_codec::fulltext::Posting;
use ilmenite_codec::{HandleLayout, index_range};
use ilmenite_session::SessionContext;
use ilmenite_store::{Check, CommitOptions, KeyRange, KvBatch, ScanOptions, Transaction, TxnMode};
use ilmenite_table::handle_layout;

use super::imports::{uri, write};
use super::undo::undo;
use super::{fails, ok, rows};
use crate::testing::Node;

/// Returns the stored entries of the index `f` of the table `t` in the session's database.
async fn entries(ctx: &SessionContext) -> Vec<(Bytes, Bytes)> {
    let view = ctx.engine.catalog.view();
    let table = view.table(ctx.current_database().unwrap(), "t").unwrap();
    let (start, end) = index_range(table.id, table.index("f").unwrap().id);
    let (store, range) = (&ctx.engine.store, KeyRange::new(start, end));
    let ts = store.timestamp().await.unwrap();
    let mut scan = store.scan(range, ts, ScanOptions::default()).unwrap();
    let (mut batch, mut found) = (KvBatch::new(), Vec::new());
    while scan.next_batch(&mut batch).await.unwrap() {
        let pairs = batch.iter();
        found.extend(pairs.map(|(key, value)| (key.to_vec().into(), value.to_vec().into())));
    }
    found
}

/// Checks the table `t`, and returns the entries of its index `f` as `word:frequency`, in key order. The
/// indexed columns must have a `_bin` collation, in which a word is its own key.
async fn words(ctx: &mut SessionContext) -> String {
    ok(ctx, "ADMIN CHECK TABLE t").await;
    let view = ctx.engine.catalog.view();
    let table = view.table(ctx.current_database().unwrap(), "t").unwrap();
    let int_handle = matches!(handle_layout(table).unwrap(), HandleLayout::Int { .. });
    let shown = |(key, value): &(Bytes, Bytes)| {
        let (posting, mut word) = (Posting::decode(key, value, int_handle).unwrap(), Vec::new());
        posting.word_key(&mut word).unwrap();
        format!("{}:{}", String::from_utf8(word).unwrap(), posting.frequency)
    };
    let found = entries(ctx).await;
    found.iter().map(shown).collect::<Vec<_>>().join(" ")
}

/// Returns a session whose tables get the collation that `words` needs.
async fn session(node: &Node) -> SessionContext {
    let mut ctx = node.session();
    ok(&mut ctx, "ALTER DATABASE test COLLATE utf8mb4_bin").await;
    ctx
}

async fn run_all(ctx: &mut SessionContext, statements: &[&str]) {
    for statement in statements {
        ok(ctx, statement).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_and_builds_give_the_same_entries_for_every_kind_of_handle() {
    let node = Node::open().await;
    let a = &mut session(&node).await;
    for key in [
        "PRIMARY KEY (id)",
        "PRIMARY KEY (id) NONCLUSTERED",
        "PRIMARY KEY (a, id) CLUSTERED",
    ] {
        let columns = "id INT, a CHAR(20) NOT NULL, b TEXT, g TEXT AS (REVERSE(b)) STORED";
        ok(
            a,
            &format!("CREATE TABLE t ({columns}, {key}, FULLTEXT f (a, g))"),
        )
        .await;
        let writes = [
            "INSERT INTO t (id, a, b) VALUES (1, 'one one', 'eno'), (2, 'two', NULL), (3, 'the six', '')",
            "UPDATE t SET b = 'eno eno net' WHERE id = 1",
            "UPDATE t SET id = 4 WHERE id = 2",
            "REPLACE INTO t (id, a, b) VALUES (4, 'two', 'owt')",
            "DELETE FROM t WHERE id = 3",
            "BEGIN",
            "UPDATE t SET a = 'lost'",
            "ROLLBACK",
        ];
        run_all(a, &writes).await;
        assert_eq!(words(a).await, "one:4 ten:1 two:2", "{key}");
        ok(a, "ALTER TABLE t DROP INDEX f, ADD FULLTEXT f (a, g)").await;
        assert_eq!(words(a).await, "one:4 ten:1 two:2", "{key}");
        ok(a, "ALTER TABLE t DROP PRIMARY KEY").await;
        ok(a, "INSERT INTO t (id, a) VALUES (5, 'new')").await;
        assert_eq!(words(a).await, "new:1 one:4 ten:1 two:2", "{key}");
        ok(a, "DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn column_changes_cascades_and_undo_keep_the_entries_correct() {
    let node = Node::open().await;
    let a = &mut session(&node).await;
    let setup = [
        "CREATE TABLE p (name VARCHAR(20) PRIMARY KEY)",
        "CREATE TABLE t (id INT PRIMARY KEY, name VARCHAR(20), n INT,
            CONSTRAINT k FOREIGN KEY (name) REFERENCES p (name) ON UPDATE CASCADE ON DELETE CASCADE)",
        "INSERT INTO p VALUES ('red'), ('blue')",
        "INSERT INTO t VALUES (1, 'red', 123), (2, 'blue', 456)",
        "ALTER TABLE t ADD d VARCHAR(20) DEFAULT 'oneµtwo', MODIFY n TEXT, ADD FULLTEXT f (name, n, d)",
        "UPDATE p SET name = 'red red' WHERE name = 'red'",
        "DELETE FROM p WHERE name = 'blue'",
    ];
    run_all(a, &setup).await;
    assert_eq!(words(a).await, "123:1 oneµtwo:1 red:2");
    ok(a, "ALTER TABLE t DROP INDEX f").await;
    ok(a, "UPDATE t SET n = '123 123'").await;
    assert_eq!(undo(a).await, "successful");
    assert_eq!(words(a).await, "123:2 oneµtwo:1 red:2");
    ok(a, "ALTER TABLE t DROP n").await;
    assert_eq!(words(a).await, "oneµtwo:1 red:2");
    assert_eq!(undo(a).await, "successful");
    assert_eq!(words(a).await, "123:2 oneµtwo:1 red:2");
    // The two collations have the same sort keys, but different word characters.
    ok(a, "ALTER TABLE t DROP FOREIGN KEY k").await;
    ok(
        a,
        "ALTER TABLE t CONVERT TO CHARACTER SET latin1 COLLATE latin1_bin",
    )
    .await;
    assert_eq!(words(a).await, "123:2 one:1 red:2 two:1");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_index_keeps_the_settings_that_it_was_created_with() {
    let node = Node::open().await;
    let a = &mut session(&node).await;
    let setup = [
        "CREATE TABLE stop (value VARCHAR(30))",
        "INSERT INTO stop VALUES ('fox'), (NULL)",
        "SET innodb_ft_min_token_size = 2, innodb_ft_max_token_size = 10",
        "SET innodb_ft_user_stopword_table = 'test/stop'",
        "CREATE TABLE t (a TEXT, FULLTEXT f (a)) SELECT 'x the ox fox unbelievable' a",
        "DROP TABLE stop",
    ];
    run_all(a, &setup).await;
    assert_eq!(fails(a, "ALTER TABLE t ADD FULLTEXT g (a)").await, 1231);
    let b = &mut node.session();
    ok(b, "UPDATE t SET a = CONCAT(a, ' ', a)").await;
    ok(b, "ALTER TABLE t MODIFY a CHAR(99)").await;
    assert_eq!(words(b).await, "ox:2 the:2");
    ok(b, "SET innodb_ft_enable_stopword = OFF, ngram_token_size = 3").await;
    ok(b, "UPDATE t SET a = 'java'").await;
    ok(
        b,
        "ALTER TABLE t DROP INDEX f, ADD FULLTEXT f (a) WITH PARSER ngram",
    )
    .await;
    assert_eq!(words(b).await, "ava:1 jav:1");

    ok(b, "CREATE TABLE stop (value VARCHAR(30)) SELECT 'java' value").await;
    let nobody = &mut node.session_of(Grants::default());
    let set = "SET innodb_ft_user_stopword_table = 'test/stop'";
    assert_eq!(fails(nobody, set).await, 1142);
    ok(b, "SET GLOBAL innodb_ft_server_stopword_table = 'test/stop'").await;
    ok(b, "SET innodb_ft_enable_stopword = ON").await;
    ok(b, "UPDATE t SET a = 'the java'").await;
    ok(b, "ALTER TABLE t DROP INDEX f, ADD FULLTEXT f (a)").await;
    assert_eq!(words(b).await, "the:1");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn imports_and_restores_produce_the_entries() {
    let node = Node::open().await;
    let (a, files) = (&mut session(&node).await, tempfile::tempdir().unwrap());
    ok(a, "CREATE TABLE t (id INT PRIMARY KEY, a TEXT, FULLTEXT f (a))").await;
    write(files.path(), "first", "1,one old\n2,two\n");
    ok(a, &format!("IMPORT INTO t FROM {}", uri(files.path(), "first"))).await;
    assert_eq!(words(a).await, "old:1 one:1 two:1");
    // The versions of row 1 have entries with the same key and different frequencies.
    write(files.path(), "second", "1,one one gone\n3,six\n1,one one one\n");
    let from = uri(files.path(), "second");
    ok(
        a,
        &format!("IMPORT INTO t FROM {from} WITH on_duplicate_key = 'replace'"),
    )
    .await;
    assert_eq!(words(a).await, "one:3 six:1 two:1");

    let backup = uri(files.path(), "backup");
    ok(a, &format!("BACKUP DATABASE test TO {backup}")).await;
    ok(a, &format!("RESTORE DATABASE test TO again FROM {backup}")).await;
    a.use_database("again").unwrap();
    ok(a, "UPDATE t SET a = 'two two' WHERE id = 2").await;
    assert_eq!(words(a).await, "one:3 six:1 two:2");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admin_check_finds_a_wrong_frequency_and_updates_write_only_the_difference() {
    let node = Node::open().await;
    let a = &mut session(&node).await;
    ok(
        a,
        "CREATE TABLE t (id INT PRIMARY KEY, n INT, a TEXT, FULLTEXT f (a))",
    )
    .await;
    ok(a, "INSERT INTO t VALUES (1, 0, 'one two')").await;
    let checksum = rows(a, "ADMIN CHECKSUM TABLE t").await;
    let (key, _) = entries(a).await.remove(0);
    let txn = Transaction::begin(&node.engine.store, TxnMode::Optimistic);
    let mut txn = txn.await.unwrap();
    txn.put(key, vec![7], Check::None).unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    assert_ne!(rows(a, "ADMIN CHECKSUM TABLE t").await, checksum);
    // The damage remains as long as no statement writes the entry of "one".
    for update in ["n = 1", "a = 'two two one six'"] {
        ok(a, &format!("UPDATE t SET {update}")).await;
        assert_eq!(fails(a, "ADMIN CHECK TABLE t").await, 8223, "{update}");
    }
    ok(a, "UPDATE t SET a = 'one one'").await;
    assert_eq!(words(a).await, "one:2");
    node.stop().await;
}
