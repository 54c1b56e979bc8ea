//! Tests clients whose character set differs from the one in which text is stored.

use mysql_async::prelude::Queryable;
use mysql_async::{Row, Value};

use crate::support::{Server, code, run, within};

#[tokio::test(flavor = "multi_thread")]
async fn clients_write_and_read_in_their_character_sets() {
    within(60, "the test", async {
        let server = Server::start().await;
        let mut conn = server.connect().await;
        run(
            &mut conn,
            "CREATE TABLE s (id INT PRIMARY KEY, t VARCHAR(10), l VARCHAR(10) CHARACTER SET latin1, b VARBINARY(10))",
        )
        .await;
        run(&mut conn, "SET NAMES latin1").await;
        let insert = b"INSERT INTO s VALUES (1, '\xe9', '\xe9', '\xe9'), (2, '\x80', '\x80', _binary'\xff\x00')";
        conn.query_drop(&insert[..]).await.expect("in latin1");
        let params = (&b"\xe9\xe8"[..], &b"\xe9\xe8"[..], &b"\x80\xff"[..]);
        conn.exec_drop("INSERT INTO s VALUES (3, ?, ?, ?)", params).await.expect("in latin1");
        run(&mut conn, "SET NAMES gbk").await;
        // The second byte of the GBK character has the value of a backslash, and the final `\xff` is not a
        // valid character.
        conn.query_drop(&b"INSERT INTO s VALUES (4, '\x95\x5c', 'a', '\xff')"[..]).await.expect("in gbk");
        // Send bytes that are not valid GBK, both as literals and as parameters.
        run(&mut conn, "CREATE TABLE raw (id INT PRIMARY KEY, b VARBINARY(10))").await;
        conn.query_drop(&b"INSERT INTO raw VALUES (1, '\xa1\x5c'), (2, '\\\xbf\\'')"[..]).await.expect("in gbk");
        let params = (&b"\xa3\xa0"[..], &b"\xe4\x80\x80"[..]);
        conn.exec_drop("INSERT INTO raw VALUES (3, ?), (4, ?)", params).await.expect("in gbk");
        let stored: Vec<String> = conn.query("SELECT HEX(b) FROM raw ORDER BY id").await.expect("rows");
        assert_eq!(stored, ["A15C", "BF27", "A3A0", "E48080"]);
        // Literals that are not valid GBK still behave as strings. Unlike `x'…'` literals, they are not
        // treated as binary numbers.
        let select = b"SELECT CONCAT_WS(' ', '12\xff' + 0, '\xff' = 255, '12\xff' | 0, HEX('a' '\xff' 'b'), _binary'1\xff' + 0)";
        let computed: Vec<String> = conn.query(&select[..]).await.expect("in gbk");
        assert_eq!(computed, ["12 0 12 61FF62 1"]);

        let bytes = |parts: [&[u8]; 3]| parts.map(Value::from).to_vec();
        let expected: [(&str, [[&[u8]; 3]; 4]); 4] = [
            ("utf8mb4", [
                ["é".as_bytes(), "é".as_bytes(), b"\xe9"],
                ["€".as_bytes(), "€".as_bytes(), b"\xff\x00"],
                ["éè".as_bytes(), "éè".as_bytes(), b"\x80\xff"],
                ["昞".as_bytes(), b"a", b"\xff"],
            ]),
            ("latin1", [
                [b"\xe9", b"\xe9", b"\xe9"],
                [b"\x80", b"\x80", b"\xff\x00"],
                [b"\xe9\xe8", b"\xe9\xe8", b"\x80\xff"],
                [b"?", b"a", b"\xff"],
            ]),
            ("utf16", [
                [b"\x00\xe9", b"\x00\xe9", b"\xe9"],
                [b"\x20\xac", b"\x20\xac", b"\xff\x00"],
                [b"\x00\xe9\x00\xe8", b"\x00\xe9\x00\xe8", b"\x80\xff"],
                [b"\x66\x1e", b"\x00a", b"\xff"],
            ]),
            // With `character_set_results = NULL`, each column is returned in its own character set.
            ("NULL", [
                ["é".as_bytes(), b"\xe9", b"\xe9"],
                ["€".as_bytes(), b"\x80", b"\xff\x00"],
                ["éè".as_bytes(), b"\xe9\xe8", b"\x80\xff"],
                ["昞".as_bytes(), b"a", b"\xff"],
            ]),
        ];
        for (charset, expected) in expected {
            run(&mut conn, &format!("SET character_set_results = {charset}")).await;
            for prepared in [false, true] {
                let select = "SELECT t, l, b FROM s ORDER BY id";
                let found: Vec<Row> = match prepared {
                    false => conn.query(select).await.expect("rows"),
                    true => conn.exec(select, ()).await.expect("rows"),
                };
                let found: Vec<Vec<Value>> = found.into_iter().map(Row::unwrap).collect();
                assert_eq!(found, expected.map(bytes), "{charset}, prepared: {prepared}");
            }
        }
        assert_eq!(code(&mut conn, "SET NAMES klingon").await.0, 1115);
        assert_eq!(code(&mut conn, "SET NAMES utf16").await.0, 1231);
    })
    .await;
}
