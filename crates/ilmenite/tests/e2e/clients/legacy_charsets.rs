//! Tests clients that use a code page with unassigned codes, or with backslashes inside characters.

use mysql_async::prelude::Queryable;

use crate::support::{Server, run, within};

#[tokio::test(flavor = "multi_thread")]
async fn text_and_binary_literals_survive_in_every_code_page() {
    within(60, "the test", async {
        let server = Server::start().await;
        let mut conn = server.connect().await;
        run(&mut conn, "CREATE TABLE t (t TEXT, b BLOB)").await;
        // Each character set has a sample of text, and bytes that are not valid in it.
        let cases: [(&str, &str, &[u8], &[u8]); 5] = [
            ("sjis", "表＼ｱ", b"\x95\x5c\x81\x5f\xb1", b"\x87\x5c\xfd"),
            ("big5", "功", b"\xa5\x5c", b"\xc8\x5c\x80"),
            ("euckr", "한", b"\xc7\xd1", b"\xc9\xa1"),
            ("cp1251", "я", b"\xff", b"\xff\x98"),
            ("hebrew", "א", b"\xe0", b"\xc3\xa1"),
        ];
        for (charset, text, encoded, invalid) in cases {
            run(&mut conn, "DELETE FROM t").await;
            run(&mut conn, &format!("SET NAMES {charset}")).await;
            let insert = [&b"INSERT INTO t VALUES ('"[..], encoded, b"', '", invalid, b"')"].concat();
            conn.query_drop(&insert[..]).await.expect(charset);
            conn.exec_drop("INSERT INTO t VALUES (?, ?)", (encoded, invalid))
                .await
                .expect(charset);
            let select = "SELECT t, CAST(t AS BINARY), b FROM t";
            let read: Vec<(Vec<u8>, String, Vec<u8>)> = conn.query(select).await.expect(charset);
            let row = (encoded.to_vec(), text.to_owned(), invalid.to_vec());
            assert_eq!(read, [row.clone(), row], "{charset}");
        }
    })
    .await;
}
