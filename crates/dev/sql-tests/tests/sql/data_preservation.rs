//! Tests that loads, exports, backups, recovery and schema changes preserve values and constraints, or report
//! the loss.

use std::time::Duration;

use bytes::Bytes;
use ilmenite_parser::{LexMode, Statement, parse_single};
use ilmenite_session::SessionContext;
use ilmenite_session::statement::run_prepared;
use ilmenite_types::Datum;

use super::{fails, ok, rows};
use crate::testing::{Captured, Node, run_with_file};

async fn all(s: &mut SessionContext, script: &str) {
    for sql in script.split(';') {
        ok(s, sql).await;
    }
}

/// Runs a statement and returns the messages of its warnings and notes, one per line.
async fn warnings_of(s: &mut SessionContext, sql: &str) -> String {
    ok(s, sql).await;
    ok(s, "SHOW WARNINGS").await.column("Message").join("\n")
}

async fn definition(s: &mut SessionContext, table: &str) -> String {
    rows(s, &format!("SHOW CREATE TABLE {table}")).await.remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_check_changes_appear_neither_in_definitions_nor_in_backups() {
    let node = Node::open().await;
    let (s, blocker) = (&mut node.session(), &mut node.session());
    let script =
        "CREATE TABLE t (a INT, CONSTRAINT dormant CHECK (a > 0) NOT ENFORCED); INSERT INTO t VALUES (-1)";
    all(s, script).await;
    let before = definition(s, "t").await;
    all(blocker, "BEGIN; SELECT * FROM t").await;
    ok(s, "SET ilmenite_ddl_async = ON").await;
    let change = "ALTER TABLE t ADD CONSTRAINT added CHECK (a < -5), ALTER CHECK dormant ENFORCED";
    let job = rows(s, change).await.remove(0);
    ok(s, "SET ilmenite_ddl_async = OFF").await;
    let has_begun = || {
        node.engine
            .catalog
            .view()
            .table("test", "t")
            .unwrap()
            .checks
            .list
            .len()
            == 2
    };
    let begins = async {
        while !has_begun() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), begins)
        .await
        .unwrap();

    assert_eq!(definition(s, "t").await, before);
    let listed =
        "SELECT CONSTRAINT_NAME, ENFORCED FROM information_schema.TABLE_CONSTRAINTS WHERE TABLE_NAME = 't'";
    assert_eq!(rows(s, listed).await, ["dormant|NO"]);
    let directory = tempfile::tempdir().unwrap();
    let uri = format!("file://{}", directory.path().display());
    ok(s, &format!("BACKUP TABLE t TO '{uri}'")).await;

    ok(blocker, "COMMIT").await;
    let outcome = rows(s, &format!("ADMIN WAIT FOR DDL JOBS {job}")).await.remove(0);
    assert!(outcome.contains("3819"), "{outcome}");
    assert_eq!(definition(s, "t").await, before);
    all(s, &format!("DROP TABLE t; RESTORE TABLE t FROM '{uri}'")).await;
    assert_eq!(definition(s, "t").await, before);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_keys_among_the_recovered_tables_are_restored() {
    let node = Node::open().await;
    let s = &mut node.session();
    let script = "CREATE TABLE outside (id INT PRIMARY KEY); CREATE DATABASE d;
        CREATE TABLE d.p (id INT PRIMARY KEY, best INT);
        CREATE TABLE d.c (id INT PRIMARY KEY, p INT, o INT,
            FOREIGN KEY (p) REFERENCES d.p (id) ON DELETE CASCADE,
            CONSTRAINT far FOREIGN KEY (o) REFERENCES test.outside (id) ON DELETE SET NULL);
        ALTER TABLE d.p ADD FOREIGN KEY (best) REFERENCES d.c (id);
        INSERT INTO d.p VALUES (1, NULL), (2, NULL); INSERT INTO d.c VALUES (1, 1, NULL), (2, 2, NULL);
        DROP DATABASE d";
    all(s, script).await;
    ok(s, "FLASHBACK DATABASE d TO e").await;
    let clause = "CONSTRAINT `far` FOREIGN KEY (`o`) REFERENCES `test`.`outside` (`id`) ON DELETE SET NULL";
    assert!(definition(s, "e.c").await.contains(clause));
    assert_eq!(fails(s, "INSERT INTO e.c VALUES (3, 3, NULL)").await, 1452);
    assert_eq!(fails(s, "UPDATE e.p SET best = 3").await, 1452);
    ok(s, "DELETE FROM e.p WHERE id = 1").await;
    assert_eq!(rows(s, "SELECT id FROM e.c").await, ["2"]);
    assert!(
        definition(s, "e.c")
            .await
            .contains("REFERENCES `p` (`id`) ON DELETE CASCADE")
    );

    // The truncated table still has the explicit constraint name, so the recovered key needs another.
    let script =
        "CREATE TABLE tree (id INT PRIMARY KEY, up INT, peer INT, FOREIGN KEY (up) REFERENCES tree (id),
            CONSTRAINT of_peer FOREIGN KEY (peer) REFERENCES tree (id));
        INSERT INTO tree VALUES (1, NULL, NULL), (2, 1, NULL); TRUNCATE tree";
    all(s, script).await;
    let notes = warnings_of(s, "FLASHBACK TABLE tree TO old").await;
    assert!(
        notes.contains("of_peer of table old was renamed to old_ibfk_2"),
        "{notes}"
    );
    assert_eq!(fails(s, "DELETE FROM old WHERE id = 1").await, 1451);
    all(
        s,
        "INSERT INTO old VALUES (3, 2, NULL); ADMIN CHECK TABLE old, e.p, e.c",
    )
    .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_from_an_earlier_database_of_the_same_name_is_reported() {
    let node = Node::open().await;
    let s = &mut node.session();
    let script = "CREATE DATABASE d; CREATE TABLE d.t (a INT); DROP DATABASE d;
        CREATE DATABASE d; CREATE TABLE d.u (a INT); DROP TABLE d.u";
    all(s, script).await;
    assert_eq!(warnings_of(s, "RECOVER TABLE d.u").await, "");
    let notes = warnings_of(s, "RECOVER TABLE d.t").await;
    assert!(notes.contains("from an earlier database named 'd'"), "{notes}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn type_change_that_rounds_is_reported() {
    let node = Node::open().await;
    let s = &mut node.session();
    all(s, "CREATE TABLE t (n DECIMAL(6, 2)); INSERT INTO t VALUES (1.27)").await;
    assert_eq!(warnings_of(s, "ALTER TABLE t MODIFY n DECIMAL(8, 3)").await, "");
    let notes = warnings_of(s, "ALTER TABLE t MODIFY n DECIMAL(8, 1)").await;
    assert!(notes.starts_with("Data truncated for column 'n'"), "{notes}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn arithmetic_on_string_parameters_keeps_all_digits_of_a_bigint() {
    let node = Node::open().await;
    let s = &mut node.session();
    all(
        s,
        "CREATE TABLE t (n BIGINT); INSERT INTO t VALUES (9007199254740993)",
    )
    .await;
    let parsed = parse_single(b"UPDATE t SET n = n * ? + ? - 1", LexMode::default()).unwrap();
    let Statement::Query(update) = parsed.statement else {
        panic!("not an UPDATE")
    };
    let params = [Datum::text("3"), Datum::text("5")];
    run_prepared(s, &update, &mut None, &params, &mut Captured::default())
        .await
        .unwrap();
    assert_eq!(rows(s, "SELECT n FROM t").await, ["27021597764222983"]);
    node.stop().await;
}

/// A long VALUES list takes a faster path than a short one, which must not round its literals either.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_values_list_keeps_literals_with_more_than_30_fractional_digits() {
    let node = Node::open().await;
    let s = &mut node.session();
    let number = "0.1234567890123456789012345678901234567891";
    let list = vec![format!("({number})"); 100].join(", ");
    all(
        s,
        &format!("CREATE TABLE t (s VARCHAR(50)); INSERT INTO t VALUES {list}"),
    )
    .await;
    assert_eq!(rows(s, "SELECT DISTINCT s FROM t").await, [number]);
    node.stop().await;
}

/// The check does not wait for the other transaction, so it must fail: that transaction can still roll back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uncommitted_parent_with_a_non_unique_key_does_not_satisfy_a_foreign_key() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    let script = "CREATE TABLE p (k INT, KEY (k)); CREATE TABLE c (k INT, FOREIGN KEY (k) REFERENCES p (k));
        BEGIN; INSERT INTO p VALUES (1)";
    all(a, script).await;
    assert_eq!(fails(b, "INSERT INTO c VALUES (1)").await, 1452);
    ok(a, "COMMIT").await;
    ok(b, "INSERT INTO c VALUES (1)").await;
    node.stop().await;
}

/// Escapes a field as a program that knows nothing about character sets does. Each byte above 127 is escaped
/// too, so that it cannot form a character with a following backslash.
fn escaped(field: &[u8]) -> Vec<u8> {
    let spell = |byte: &u8| match byte {
        b'\\' | b'\t' | b'\n' | 0x80.. => vec![b'\\', *byte],
        _ => vec![*byte],
    };
    field.iter().flat_map(spell).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn load_data_in_a_multibyte_character_set_preserves_binary_fields() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, b BLOB, s VARCHAR(9))").await;
    // Invalid bytes, bytes that are valid UTF-8, and characters that do not survive a round trip.
    let raw: [&[u8]; 5] = [
        b"\xff\xe4\xb8\xad\xa3\xa0\x80",
        b"\xe4\xb8\xad",
        b"\xa2\xe3",
        b"\xf8\x80",
        b"\xd6\xd0",
    ];
    let every_byte = Vec::from_iter(0..=255u8);
    let fields = raw.iter().map(|field| (field.to_vec(), field.to_vec()));
    let fields = Vec::from_iter(fields.chain([(escaped(&every_byte), every_byte)]));
    let mut file = Vec::new();
    for (id, (written, _)) in fields.iter().enumerate() {
        // The second byte of the last character is a backslash.
        file.extend([format!("{id}\t").as_bytes(), written, b"\t\xd6\xd0\x95\x5c\n"].concat());
    }
    let hex = |bytes: &[u8]| String::from_iter(bytes.iter().map(|byte| format!("{byte:02X}")));
    let expected = Vec::from_iter(fields.iter().map(|(_, value)| format!("{}|中昞", hex(value))));
    let load = |charset: &str, columns: &str| {
        format!("LOAD DATA LOCAL INFILE 'f' REPLACE INTO TABLE t CHARACTER SET {charset} {columns}")
    };
    for charset in ["gbk", "gb18030"] {
        run_with_file(s, &load(charset, ""), file.clone().into())
            .await
            .unwrap();
        assert_eq!(
            rows(s, "SELECT HEX(b), s FROM t ORDER BY id").await,
            expected,
            "{charset}"
        );
        ok(s, "DELETE FROM t").await;
    }
    // A user variable holds text in the file's character set, so it rejects other bytes.
    let through_variables = load("gbk", "(id, @b, @s) SET b = @b, s = @s");
    let text = Bytes::from_static(b"1\t\xd6\xd0\t\xd6\xd0\n");
    run_with_file(s, &through_variables, text).await.unwrap();
    assert_eq!(rows(s, "SELECT HEX(b), s FROM t").await, ["D6D0|中"]);
    let unpaired_surrogate = Bytes::from_static(b"\x002\0\t\0a\0\t\xd8\0\0\n");
    for (load, file) in [
        (through_variables, file.into()),
        (load("utf16", ""), unpaired_surrogate),
    ] {
        let refusal = run_with_file(s, &load, file).await.err();
        assert_eq!(refusal.map(|error| error.code), Some(1300), "{load}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn export_distinguishes_an_empty_member_from_no_member() {
    let node = Node::open().await;
    let s = &mut node.session();
    let script = "CREATE TABLE t (id INT PRIMARY KEY, e ENUM('a', ''), s SET('', 'b')); SET sql_mode = '';
        INSERT INTO t VALUES (1, 0, 0), (2, 1, 1), (3, 2, 2), (4, NULL, 3); SET sql_mode = DEFAULT";
    all(s, script).await;
    let expected = ["0|0", "1|1", "2|2", "NULL|3"];
    for format in ["csv", "sql", "parquet"] {
        let directory = tempfile::tempdir().unwrap();
        let uri = format!("file://{}", directory.path().display());
        let script = format!(
            "EXPORT TABLE t TO '{uri}' FORMAT '{format}'; CREATE TABLE copy LIKE t;
             IMPORT INTO copy FROM '{uri}/test.t.0*.{format}'"
        );
        all(s, &script).await;
        assert_eq!(
            rows(s, "SELECT e + 0, s + 0 FROM copy ORDER BY id").await,
            expected,
            "{format}"
        );
        ok(s, "DROP TABLE copy").await;
    }
    // The number would be read as the name of another member.
    all(
        s,
        "CREATE TABLE clash (s SET('', '1')); INSERT INTO clash VALUES (1)",
    )
    .await;
    let directory = tempfile::tempdir().unwrap();
    let export = format!("EXPORT TABLE clash TO 'file://{}'", directory.path().display());
    let error = crate::testing::run(s, &export).await.err().unwrap();
    assert!(error.message.contains("column 's'"), "{error}");
    node.stop().await;
}
