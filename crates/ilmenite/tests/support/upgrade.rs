//! Helpers for the tests of data that older versions wrote.

use std::path::Path;

use mysql_async::Conn;

use super::rows;

pub(crate) fn unpack(archive: &str, into: &Path) {
    let input = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/input")
        .join(archive);
    let file = std::fs::File::open(&input).expect("the archive is there");
    // The archive was compressed with a window as large as the directory, so raise the decoder's window
    // limit.
    let mut decoder = zstd::Decoder::new(file).expect("zstd's format");
    decoder.window_log_max(27).expect("a window of 128 MiB");
    tar::Archive::new(decoder)
        .unpack(into)
        .expect("the archive is whole");
}

pub(crate) async fn texts(conn: &mut Conn, sql: &str) -> Vec<String> {
    let rows = rows(conn, sql).await;
    rows.into_iter().map(|row| row.join("|")).collect()
}
