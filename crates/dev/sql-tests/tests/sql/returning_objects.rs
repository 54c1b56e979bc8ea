//! Tests the foreign keys, views, sequences, programs and settings that RESTORE, RECOVER and FLASHBACK bring back.

use std::time::Duration;

use futures::FutureExt;
use ilmenite_auth::UserPrivileges;
use ilmenite_base::JsonCodec;
use ilmenite_catalog::{Meta, TableInfo};
use ilmenite_error::Result;
use ilmenite_frontend::Session;
use ilmenite_store::{CommitOptions, run_txn};

use crate::testing::{Captured, Node};

async fn try_sql(session: &mut Session, text: &str) -> Result<Vec<String>> {
    let mut result = Captured::default();
    session.execute(text.as_bytes(), true, &mut result).await?;
    Ok(result.text().into_iter().map(|row| row.join("|")).collect())
}

async fn sql(session: &mut Session, text: &str) -> Vec<String> {
    let rows = try_sql(session, text).await;
    rows.unwrap_or_else(|error| panic!("{text}: {error}"))
}

async fn error_code(session: &mut Session, text: &str) -> u16 {
    try_sql(session, text).await.expect_err(text).code
}

async fn warnings_of(session: &mut Session, text: &str) -> String {
    sql(session, text).await;
    sql(session, "SHOW WARNINGS").await.join("\n")
}

fn uri(directory: &tempfile::TempDir, name: &str) -> String {
    format!("'file://{}/{name}'", directory.path().display())
}

const SHOP: &str = "CREATE DATABASE shop; CREATE DATABASE other; USE shop;
    CREATE TABLE other.region (id INT PRIMARY KEY); INSERT INTO other.region VALUES (1), (2);
    CREATE TABLE other.audit (id INT);
    CREATE SEQUENCE numbers NOCACHE; CREATE SEQUENCE other.tickets NOCACHE;
    CREATE TABLE stock (n INT); INSERT INTO stock VALUES (10);
    CREATE TABLE shop (id INT PRIMARY KEY, name TEXT); INSERT INTO shop VALUES (1, 'main');
    CREATE TABLE orders (id BIGINT PRIMARY KEY DEFAULT (NEXTVAL(numbers)), ticket BIGINT DEFAULT (NEXTVAL(other.tickets)),
        region INT, shop INT, FOREIGN KEY (region) REFERENCES other.region (id), FOREIGN KEY (shop) REFERENCES shop (id));
    INSERT INTO orders (region, shop) VALUES (1, 1), (2, 1);
    CREATE TRIGGER restocks AFTER DELETE ON orders FOR EACH ROW UPDATE `shop` . stock SET n = n + 1;
    CREATE PROCEDURE log_it() INSERT INTO other.audit VALUES (1);
    CREATE TRIGGER audits AFTER UPDATE ON orders FOR EACH ROW CALL log_it();
    CREATE PROCEDURE clear() UPDATE SHOP.stock SET shop.stock.n = 0;
    CREATE PROCEDURE dynamic() BEGIN SET @s = CONCAT('DELETE FROM sh', 'op.stock'); PREPARE s FROM @s; EXECUTE s; END;
    CREATE FUNCTION regions() RETURNS INT RETURN (SELECT COUNT(*) FROM other.region);
    CREATE EVENT sweep ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DELETE FROM shop.stock;
    CREATE VIEW all_orders AS SELECT * FROM shop.orders;
    CREATE VIEW names AS SELECT shop.name FROM shop.shop WHERE shop.id > 0;
    CREATE VIEW other.stock AS SELECT n FROM shop.stock; CREATE VIEW detour AS SELECT n FROM other.stock";

const ORIGINAL: &str = "SELECT (SELECT SUM(n) FROM shop.stock), (SELECT COUNT(*) FROM shop.orders),
    (SELECT COUNT(*) FROM other.audit), NEXTVAL(shop.numbers), NEXTVAL(other.tickets)";

/// Uses the database `copy` in every way that could reach the original.
async fn use_copy(s: &mut Session) {
    assert_eq!(
        sql(s, "SELECT name, copy.regions() FROM copy.names").await,
        ["main|2"]
    );
    sql(
        s,
        "INSERT INTO copy.orders (region, shop) VALUES (7, 1); UPDATE copy.orders SET ticket = 1",
    )
    .await;
    assert_eq!(error_code(s, "DELETE FROM copy.shop").await, 1451);
    assert_eq!(
        sql(s, "DELETE FROM copy.all_orders; SELECT n FROM copy.stock").await,
        ["13"]
    );
    assert_eq!(sql(s, "CALL copy.clear(); SELECT n FROM copy.stock").await, ["0"]);
    assert_eq!(error_code(s, "DELETE FROM copy.detour").await, 1288);
    for procedure in ["log_it", "dynamic"] {
        assert_eq!(error_code(s, &format!("CALL copy.{procedure}()")).await, 1305);
    }
    let event = "SELECT STATUS, EVENT_DEFINITION FROM information_schema.EVENTS WHERE EVENT_SCHEMA = 'copy'";
    assert_eq!(sql(s, event).await, ["DISABLED|DELETE FROM `copy`.stock"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_copies_do_not_change_the_original() {
    let (node, directory) = (Node::open().await, tempfile::tempdir().unwrap());
    let (s, uri) = (&mut Session::internal(&node.engine), uri(&directory, "shop"));
    sql(s, &format!("{SHOP}; BACKUP DATABASE shop TO {uri}")).await;
    let warnings = warnings_of(s, &format!("RESTORE DATABASE shop TO copy FROM {uri}")).await;
    assert!(warnings.contains("trigger copy.audits was omitted"), "{warnings}");
    use_copy(s).await;

    sql(
        s,
        &format!("RESTORE TABLE shop.orders TO shop.orders_old FROM {uri}"),
    )
    .await;
    sql(
        s,
        &format!("RESTORE TABLE shop.all_orders TO shop.all_old FROM {uri}"),
    )
    .await;
    assert_eq!(
        error_code(s, "INSERT INTO orders_old (region) VALUES (1)").await,
        1364
    );
    assert_eq!(error_code(s, "DELETE FROM all_old").await, 1288);
    sql(
        s,
        "UPDATE orders_old SET shop = 9; DELETE FROM orders_old WHERE id = 1",
    )
    .await;
    assert_eq!(sql(s, ORIGINAL).await, ["10|2|0|3|3"]);
    sql(s, "DELETE FROM orders; DELETE FROM other.region").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_lack_views_that_change_other_databases() {
    let (node, directory) = (Node::open().await, tempfile::tempdir().unwrap());
    let (s, uri) = (&mut Session::internal(&node.engine), uri(&directory, "reports"));
    let setup = format!(
        "USE test; CREATE TABLE calls (n INT); CREATE SEQUENCE tickets;
        CREATE FUNCTION counted() RETURNS INT DETERMINISTIC BEGIN INSERT INTO calls VALUES (1); RETURN 1; END;
        CREATE DATABASE reports; USE reports; CREATE TABLE t (a INT);
        CREATE VIEW calling AS SELECT test.counted(); CREATE VIEW counting AS SELECT NEXTVAL(test.tickets);
        CREATE VIEW reading AS SELECT REPLACE(n, 1, 2) AS n FROM test.calls;
        CREATE PROCEDURE lock_out() REVOKE ALL ON reports.* FROM app;
        BACKUP DATABASE reports TO {uri}; RESTORE DATABASE reports TO restored FROM {uri};
        DROP DATABASE reports; CREATE DATABASE reports; FLASHBACK DATABASE reports TO recovered"
    );
    sql(s, &setup).await;
    for copy in ["restored", "recovered"] {
        assert_eq!(
            sql(s, &format!("SHOW TABLES FROM {copy}")).await,
            ["reading", "t"]
        );
        let body = sql(s, &format!("SHOW CREATE PROCEDURE {copy}.lock_out"))
            .await
            .concat();
        assert!(body.contains(&format!("ON `{copy}`.*")), "{body}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn flashed_back_copies_do_not_change_the_original() {
    let node = Node::open().await;
    let s = &mut Session::internal(&node.engine);
    sql(
        s,
        &format!("{SHOP}; DROP DATABASE shop; DROP DATABASE other; {SHOP}"),
    )
    .await;
    sql(s, "FLASHBACK DATABASE shop TO copy").await;
    use_copy(s).await;

    sql(
        s,
        "RENAME TABLE orders TO kept; CREATE TABLE orders LIKE kept; INSERT INTO orders VALUES (1, 1, 1, 1)",
    )
    .await;
    sql(
        s,
        "CREATE TRIGGER again AFTER DELETE ON orders FOR EACH ROW DELETE FROM stock; DROP TABLE orders",
    )
    .await;
    sql(
        s,
        "RENAME TABLE kept TO orders; FLASHBACK TABLE orders TO orders_old; DELETE FROM orders_old",
    )
    .await;
    assert_eq!(
        error_code(s, "INSERT INTO orders_old (region) VALUES (1)").await,
        1364
    );
    assert_eq!(sql(s, ORIGINAL).await, ["10|2|0|3|3"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn flashback_brings_back_all_objects_of_a_database() {
    let node = Node::open().await;
    let s = &mut Session::internal(&node.engine);
    sql(s, SHOP).await;
    sql(
        s,
        "CREATE GLOBAL TEMPORARY TABLE scratch (a INT) ON COMMIT DELETE ROWS",
    )
    .await;
    let objects = sql(s, "SHOW FULL TABLES FROM shop").await;
    assert_eq!(
        warnings_of(s, "DROP DATABASE shop; FLASHBACK DATABASE shop").await,
        ""
    );
    assert_eq!(sql(s, "SHOW FULL TABLES FROM shop").await, objects);
    assert_eq!(
        error_code(s, "INSERT INTO shop.orders VALUES (9, 9, 7, 1)").await,
        1452
    );

    // Without an original, another name only renames the database.
    assert_eq!(
        warnings_of(s, "DROP DATABASE shop; FLASHBACK DATABASE shop TO moved").await,
        ""
    );
    sql(
        s,
        "INSERT INTO moved.orders (region, shop) VALUES (1, 1); CALL moved.log_it()",
    )
    .await;
    assert_eq!(
        sql(s, "SELECT MAX(id), MAX(ticket) FROM moved.all_orders").await,
        ["3|3"]
    );
    assert_eq!(error_code(s, "DELETE FROM other.region").await, 1451);

    sql(
        s,
        "DROP DATABASE moved; CREATE DATABASE moved; RECOVER TABLE moved.shop; RECOVER TABLE moved.orders",
    )
    .await;
    sql(s, "INSERT INTO moved.orders (region) VALUES (1)").await;
    assert_eq!(sql(s, "SELECT MAX(id) FROM moved.orders").await, ["4"]);
    node.stop().await;
}

const FAMILY: &str =
    "CREATE TABLE p (id INT PRIMARY KEY); INSERT INTO p VALUES (1), (2), (3); CREATE DATABASE d;
    CREATE TABLE d.a (p INT, FOREIGN KEY (p) REFERENCES test.p (id)); INSERT INTO d.a VALUES (1);
    CREATE TABLE d.c (p INT, CONSTRAINT up FOREIGN KEY (p) REFERENCES test.p (id) ON DELETE CASCADE);
    INSERT INTO d.c VALUES (2), (3)";

#[tokio::test(flavor = "multi_thread")]
async fn returning_tables_have_validated_foreign_keys() {
    let directory = tempfile::tempdir().unwrap();
    for (at, (loss, recovery)) in [
        ("DROP TABLE d.c", "RECOVER TABLE d.c"),
        ("DROP TABLE d.c", "RESTORE TABLE d.c FROM {}"),
        ("DROP DATABASE d", "FLASHBACK DATABASE d"),
        ("DROP DATABASE d", "RESTORE DATABASE d FROM {}"),
    ]
    .into_iter()
    .enumerate()
    {
        let (node, uri) = (Node::open().await, uri(&directory, &at.to_string()));
        let (s, recovery) = (&mut Session::internal(&node.engine), recovery.replace("{}", &uri));
        sql(
            s,
            &format!("USE test; {FAMILY}; BACKUP DATABASE d TO {uri}; {loss}; DELETE FROM p WHERE id = 3"),
        )
        .await;
        let tables = node.engine.catalog.view().table_count();
        assert_eq!(error_code(s, &recovery).await, 1452, "{recovery}");
        assert_eq!(node.engine.catalog.view().table_count(), tables);
        sql(s, "DELETE FROM p WHERE id = 2; INSERT INTO p VALUES (2), (3)").await;

        assert_eq!(warnings_of(s, &recovery).await, "");
        assert_eq!(error_code(s, "INSERT INTO d.c VALUES (7)").await, 1452);
        assert_eq!(error_code(s, "DELETE FROM p WHERE id = 1").await, 1451);
        assert_eq!(
            sql(s, "DELETE FROM p WHERE id = 3; SELECT * FROM d.c").await,
            ["2"]
        );

        sql(
            s,
            &format!("{loss}; DELETE FROM p WHERE id = 2; SET foreign_key_checks = 0; {recovery}"),
        )
        .await;
        sql(s, "SET foreign_key_checks = 1; ADMIN CHECK TABLE d.c").await;
        assert_eq!(error_code(s, "INSERT INTO d.c VALUES (7)").await, 1452);

        sql(s, &format!("{loss}; DROP TABLE IF EXISTS d.a, p")).await;
        assert_eq!(error_code(s, &recovery).await, 1824);
        sql(
            s,
            &format!("SET foreign_key_checks = 0; {recovery}; SET foreign_key_checks = 1; RECOVER TABLE p"),
        )
        .await;
        assert_eq!(error_code(s, "INSERT INTO d.c VALUES (7)").await, 1452);
        sql(s, "INSERT INTO d.c VALUES (1)").await;
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn recovered_foreign_key_follows_later_changes_of_its_parent() {
    let node = Node::open().await;
    let s = &mut Session::internal(&node.engine);
    sql(
        s,
        &format!("USE test; {FAMILY}; DROP TABLE d.c; RENAME TABLE p TO q"),
    )
    .await;
    sql(
        s,
        "ALTER TABLE d.a ADD CONSTRAINT up FOREIGN KEY (p) REFERENCES test.q (id)",
    )
    .await;
    sql(s, "EXPLAIN RECOVER TABLE d.c; RECOVER TABLE d.c").await;
    let shown = sql(s, "SHOW CREATE TABLE d.c").await.concat();
    assert!(
        shown.contains("`c_ibfk_1` FOREIGN KEY (`p`) REFERENCES `test`.`q`"),
        "{shown}"
    );

    sql(
        s,
        "DROP TABLE d.c; ALTER TABLE q RENAME COLUMN id TO other, ADD id INT UNIQUE; RECOVER TABLE d.c",
    )
    .await;
    let shown = sql(s, "SHOW CREATE TABLE d.c").await.concat();
    assert!(shown.contains("REFERENCES `test`.`q` (`other`)"), "{shown}");

    sql(
        s,
        "DROP TABLE d.c, d.a; ALTER TABLE q DROP PRIMARY KEY; ALTER TABLE q DROP other",
    )
    .await;
    assert_eq!(error_code(s, "RECOVER TABLE d.c").await, 3734);
    let note = warnings_of(s, "SET foreign_key_checks = 0; RECOVER TABLE d.c").await;
    assert!(note.contains("8293"), "{note}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn parent_rows_cannot_vanish_while_a_table_is_recovered() {
    let node = Node::open().await;
    let [mut s, mut open, mut recovering] = [(); 3].map(|()| Session::internal(&node.engine));
    sql(&mut s, &format!("USE test; {FAMILY}; DROP TABLE d.c")).await;
    let id = node.engine.catalog.view().table("test", "p").unwrap().id;
    sql(&mut open, "BEGIN; DELETE FROM test.p WHERE id = 3").await;
    let meanwhile = async {
        while node
            .engine
            .catalog
            .view()
            .table_by_id(id)
            .unwrap()
            .foreign_keys
            .referred_by
            .len()
            < 2
        {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(error_code(&mut s, "DELETE FROM p WHERE id = 2").await, 1451);
        sql(&mut open, "COMMIT").await;
    };
    let (code, ()) = tokio::join!(error_code(&mut recovering, "RECOVER TABLE d.c"), meanwhile);
    assert_eq!(code, 1452);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_table_has_the_sequence_of_its_default() {
    let (node, directory) = (Node::open().await, tempfile::tempdir().unwrap());
    let (s, uri) = (&mut Session::internal(&node.engine), uri(&directory, "t"));
    sql(
        s,
        "USE test; CREATE SEQUENCE s NOCACHE; CREATE TABLE t (a BIGINT DEFAULT (NEXTVAL(s)))",
    )
    .await;
    sql(s, &format!("INSERT INTO t VALUES (); BACKUP TABLE t TO {uri}")).await;
    for loss in ["DROP TABLE t; DROP SEQUENCE s", "DROP TABLE t"] {
        sql(
            s,
            &format!("{loss}; RESTORE TABLE t FROM {uri}; INSERT INTO t VALUES ()"),
        )
        .await;
        assert_eq!(sql(s, "SELECT COUNT(DISTINCT a) FROM t").await, ["2"]);
    }
    node.stop().await;
}

const SETTINGS: &str = "SELECT GROUP_CONCAT(user, IF(authentication_string = '', '', '*') ORDER BY user),
    @@global.group_concat_max_len FROM mysql.user";

#[tokio::test(flavor = "multi_thread")]
async fn accounts_and_settings_return_unless_the_server_is_in_use() {
    let (node, directory) = (Node::open().await, tempfile::tempdir().unwrap());
    let s = &mut Session::internal(&node.engine);
    let [all, bare, rootless] = ["all", "bare", "rootless"].map(|name| uri(&directory, name));
    let root = format!("root@'{}'", node.engine.accounts().iter().next().unwrap().host);
    sql(s, "CREATE TABLE test.t (a INT); SET GLOBAL group_concat_max_len = 4321; CREATE USER app IDENTIFIED BY 'a'").await;
    sql(
        s,
        &format!("ALTER USER {root} IDENTIFIED BY 'r'; BACKUP DATABASE * TO {all}"),
    )
    .await;
    sql(
        s,
        &format!("GRANT BACKUP_ADMIN, FILE ON *.* TO app; RENAME USER {root} TO boss; BACKUP DATABASE * TO {rootless}"),
    )
    .await;
    let accounts = node.engine.accounts();
    s.context().act_as(UserPrivileges::new(
        &accounts,
        accounts.find("app", "%").unwrap(),
        "%",
        Vec::new(),
    ));
    assert_eq!(error_code(s, &format!("BACKUP DATABASE * TO {bare}")).await, 1227);
    sql(s, &format!("BACKUP DATABASE * TO {bare} WITH_SYS_TABLE = FALSE")).await;
    node.stop().await;

    let own_password = format!("ALTER USER {root} IDENTIFIED BY 'own'");
    for (preparation, source, expected, warning) in [
        ("DO 1", all.clone(), "app*,root*|4321", ""),
        ("DO 1", rootless, "app*,boss*|4321", ""),
        ("DO 1", format!("{all} WITH_SYS_TABLE = FALSE"), "root|1024", ""),
        ("DO 1", bare.clone(), "root|1024", "has no accounts"),
        (
            &own_password,
            all.clone(),
            "app*,root*|4321",
            "has a password on this server",
        ),
        (
            "CREATE USER app",
            all.clone(),
            "app,root|1024",
            "were not restored",
        ),
        (
            "CREATE TABLE test.u (a INT)",
            all.clone(),
            "root|1024",
            "were not restored",
        ),
        (
            "CREATE USER app",
            format!("{all} WITH_SYS_TABLE = TRUE"),
            "app*,root*|4321",
            "",
        ),
    ] {
        let node = Node::open().await;
        let s = &mut Session::internal(&node.engine);
        assert_eq!(
            error_code(
                s,
                &format!("RESTORE DATABASE * FROM {bare} WITH_SYS_TABLE = TRUE")
            )
            .await,
            8125
        );
        let warnings = warnings_of(s, &format!("{preparation}; RESTORE DATABASE * FROM {source}")).await;
        assert!(
            warnings.contains(warning) && warnings.is_empty() == warning.is_empty(),
            "{source}: {warnings}"
        );
        assert_eq!(sql(s, SETTINGS).await, [expected], "{preparation}; {source}");
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_and_restore_report_a_damaged_vector_model() {
    let (node, directory) = (Node::open().await, tempfile::tempdir().unwrap());
    let (s, uri) = (&mut Session::internal(&node.engine), uri(&directory, "t"));
    sql(
        s,
        "CREATE TABLE test.t (id INT PRIMARY KEY, v VECTOR(2) NOT NULL, VECTOR INDEX near (v))",
    )
    .await;
    let view = node.engine.catalog.view();
    let (schema, table) = (view.schema("test").unwrap().id, view.table("test", "t").unwrap());
    let stored = String::from_utf8(table.to_json().unwrap()).unwrap();
    let stored = stored.replace(
        r#""trained_rows""#,
        r#""model":{"digest":"missing"},"trained_rows""#,
    );
    let damage = run_txn(&node.engine.store, CommitOptions::default(), |txn| {
        let table = TableInfo::from_json(stored.as_bytes()).unwrap();
        async move { Meta::new(txn).put_table(schema, &table) }.boxed()
    });
    damage.await.unwrap();
    for statement in [
        format!("BACKUP TABLE test.t TO {uri}"),
        format!("RESTORE TABLE test.t TO test.u FROM {uri}"),
    ] {
        let warnings = warnings_of(s, &statement).await;
        assert!(
            warnings.contains("damaged model of its VECTOR index near"),
            "{warnings}"
        );
    }
    node.stop().await;
}
