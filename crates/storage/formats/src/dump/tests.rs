//! Tests of the parser for SQL dumps.

use ilmenite_types::Decimal;

use super::*;

/// Parses the dump with several chunk sizes and asserts that all of them give the same result.
fn read(dump: &str) -> Result<(Option<DumpHeader>, Vec<Vec<Datum>>)> {
    let in_pieces = |piece: usize| {
        let (mut reader, mut rows) = (DumpReader::new(1 << 20), Vec::new());
        for piece in dump.as_bytes().chunks(piece).chain([&[][..]]) {
            reader.feed(piece);
            while let Some(row) = reader.next_row()? {
                rows.push(row);
            }
        }
        Ok((reader.heading().cloned(), rows))
    };
    let whole = in_pieces(dump.len().max(1));
    for piece in [1, 2, 3, 7, 50] {
        assert_eq!(in_pieces(piece), whole, "pieces of {piece}");
    }
    whole
}

const DUMP: &str = "/*M!999999\\- a word for the client */\n-- a ' comment\n\
    /*!40103 SET @OLD_TIME_ZONE=@@TIME_ZONE */;\n/*!40103 SET TIME_ZONE='+00:00' */;\n/*!40101 SET NAMES utf8mb4 */;\n\
    /*!40101 SET @OLD=@@SQL_MODE, SQL_MODE='NO_AUTO_VALUE_ON_ZERO' */;\n\
    CREATE TABLE `t` (a text DEFAULT '; INSERT INTO u VALUES (1);');\nLOCK TABLES `t` WRITE;\n\
    INSERT INTO `d`.`t``` (`a`, b) VALUES ('x''\\n\\\\',-1),\n(NULL, 1.50), (0x616, b'101');\n\
    insert ignore into `t``` (`a`, b) values (_binary 'y',1e3),(CONVERT(\"{}\" USING UTF8MB4),18446744073709551615);\n\
    DELIMITER ;;\n/*!50003 CREATE TRIGGER x BEFORE INSERT ON t FOR EACH ROW BEGIN SET @a = 1; DELETE FROM u; END */;;\n\
    DELIMITER ;\n/*!40103 SET TIME_ZONE=@OLD_TIME_ZONE */;\n-- the end";

#[test]
fn parses_rows_and_session_settings() {
    let (heading, rows) = read(DUMP).unwrap();
    let expected = DumpHeader {
        table: "t`".into(),
        columns: vec!["a".into(), "b".into()],
        time_zone: Some("+00:00".into()),
        keeps_zero: true,
        is_binary: false,
    };
    assert_eq!(heading, Some(expected));
    let decimal = Datum::Decimal(Decimal::parse("1.50").unwrap());
    let expected = [
        [Datum::text("x'\n\\"), Datum::Int(-1)],
        [Datum::Null, decimal],
        [Datum::text("\x06\x16"), Datum::UInt(5)],
        [Datum::text("y"), Datum::Double(1000.0)],
        [Datum::text("{}"), Datum::UInt(u64::MAX)],
    ];
    assert_eq!(rows, expected);
    assert_eq!(read("").unwrap(), (None, Vec::new()));
}

#[test]
fn truncated_or_unsupported_dumps_are_rejected() {
    for (dump, said) in [
        ("INSERT INTO t VALUES (1),(2)", "ends within"),
        ("INSERT INTO t VALUES (1),", "ends within"),
        ("INSERT INTO t VALUES ('a", "ends within"),
        ("INSERT INTO t VALUES (NOW());", "'NOW' is not a literal"),
        ("INSERT INTO t VALUES (1+1);", "'1+1' is not a literal"),
        (
            "INSERT INTO t VALUES (1) ON DUPLICATE KEY UPDATE a = 2;",
            "';' is expected",
        ),
        ("INSERT INTO t SELECT 1;", "without VALUES"),
        (
            "INSERT INTO t VALUES (1); INSERT INTO u VALUES (1);",
            "of both 't' and 'u'",
        ),
        (
            "INSERT INTO t (a) VALUES (1); INSERT INTO t (b) VALUES (1);",
            "differ",
        ),
        ("INSERT INTO t VALUES (1); DELETE FROM t;", "DELETE"),
        ("SET NAMES latin1;", "latin1"),
        ("DELIMITER //\nDELETE FROM t//", "DELETE"),
        ("DELIMITER //\nINSERT INTO t VALUES (1)", "ends within"),
        (
            "SET sql_mode = 'NO_BACKSLASH_ESCAPES'; INSERT INTO t VALUES (1);",
            "NO_BACKSLASH_ESCAPES",
        ),
        ("1,2,3\n", "begins with 1"),
    ] {
        let error = read(dump).unwrap_err().0;
        assert!(error.contains(said), "{dump}: {error}");
    }
}

#[test]
fn inserts_are_read_under_any_delimiter_except_within_stored_programs() {
    let dump = "DELIMITER $$\nINSERT INTO t VALUES (1),(2)$$\nSET @a = 1; INSERT INTO t VALUES (3); $$\n\
        CREATE TABLE event (a INT); INSERT INTO t VALUES (4) $$\n\
        CREATE DEFINER = CURRENT_USER() PROCEDURE p() BEGIN DO 1; INSERT INTO t VALUES (0); END$$\n\
        DELIMITER ;;\nSET sql_mode = 'NO_BACKSLASH_ESCAPES' ;; SET sql_mode = @saved ;;\n\
        DELIMITER ;\nINSERT INTO t VALUES (5);";
    assert_eq!(read(dump).unwrap().1, [1, 2, 3, 4, 5].map(|n| [Datum::Int(n)]));
}

#[test]
fn column_names_come_from_the_create_table_of_the_dumped_table() {
    let mut reader = DumpReader::new(1 << 20);
    reader.feed(
        b"SET NAMES binary; CREATE TABLE IF NOT EXISTS d.t (b DECIMAL(5,2), `key` ENUM('x,', ')'), KEY (b), a INT) \
          PARTITION BY KEY (b); CREATE TABLE u (c INT); INSERT INTO `t` VALUES (1, 2, 3);",
    );
    reader.feed(&[]);
    assert!(reader.next_row().unwrap().is_some() && reader.heading().unwrap().is_binary);
    assert_eq!(reader.created_columns().unwrap(), ["b", "key", "a"]);
}

#[test]
fn oversized_rows_are_rejected() {
    let wide = format!("INSERT INTO t VALUES ({}1);", "1,".repeat(MAX_FIELDS));
    let mut reader = DumpReader::new(1 << 20);
    reader.feed(wide.as_bytes());
    assert!(reader.next_row().unwrap_err().0.contains("fields"));
    let mut reader = DumpReader::new(1000);
    reader.feed(b"INSERT INTO t VALUES ('");
    let failed = (0..100).position(|_| {
        reader.feed(&[b'x'; 100]);
        reader.next_row().is_err()
    });
    assert!(matches!(failed, Some(9 | 10)), "{failed:?}");
}
