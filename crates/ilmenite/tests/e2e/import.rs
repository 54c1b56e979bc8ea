//! Tests IMPORT INTO and `ilmenite import` on a real server process. Crashes are tested in the `system` target.

use crate::support::{Server, binary, error, output, rows, run, value};

#[tokio::test(flavor = "multi_thread")]
async fn imports_preserve_timestamps_in_any_system_time_zone() {
    for (zone, shown, nine_o_clock) in [
        ("Asia/Tokyo", "Asia/Tokyo", "1577836800"),
        ("AAA+3:30", "AAA", "1577881800"),
        ("AAA-9AAA,M3.5.0,M10.5.0", "AAA", "1577836800"),
    ] {
        let mut server = Server::stopped(None, &[]);
        server.set_zone(zone);
        server.restart().await;
        let conn = &mut server.connect().await;
        assert_eq!(value(conn, "SELECT @@system_time_zone").await, shown);
        for statement in [
            "SET ilmenite_load_import_min_bytes = 1",
            "CREATE TABLE s (id INT, v TIMESTAMP NULL)",
            "INSERT INTO s VALUES (1, '2020-01-01 09:00:00')",
            "CREATE TABLE copied SELECT id, v FROM s",
            "CREATE TABLE timeless SELECT id FROM s",
            "CREATE TABLE imported LIKE s",
            "IMPORT INTO imported FROM (SELECT id, v FROM s)",
        ] {
            run(conn, statement).await;
        }
        for table in ["s", "copied", "imported"] {
            let instant = format!("SELECT UNIX_TIMESTAMP(v) FROM {table}");
            assert_eq!(value(conn, &instant).await, nine_o_clock, "{table} in {zone}");
        }
        assert_eq!(rows(conn, "SHOW IMPORT JOBS").await.len(), 3, "{zone}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn client_creates_a_table_from_a_file_and_previews_an_import() {
    let server = Server::start().await;
    let (conn, file) = (&mut server.connect().await, server.dir().join("parts.csv"));
    std::fs::write(&file, "Part No;Weight;Code\n1;0,25;007\n2;;010\n").expect("a file");
    let import = |flags: &[&str]| {
        let mut command = binary();
        command.args([
            "import",
            "test.parts",
            "--port",
            &server.address().port().to_string(),
        ]);
        command.arg(&file).args(flags);
        output(command, 120)
    };
    for flags in [&["--create", "--dry-run"][..], &["--create"]] {
        assert!(rows(conn, "SHOW TABLES").await.is_empty());
        let (status, said) = import(flags).await;
        assert!(
            status == Some(0) && said.contains("`Weight` DECIMAL(10,2),"),
            "{said}"
        );
    }
    let (status, said) = import(&["--dry-run"]).await;
    assert!(
        status == Some(0) && said.contains("row 2: Part No = '2', Weight = NULL"),
        "{said}"
    );
    let (status, said) = import(&["--dry-run", "--with", "skip_rows = 0"]).await;
    assert!(status == Some(1) && said.contains("error 1366"), "{said}");
    assert_eq!(
        rows(conn, "SELECT * FROM parts").await,
        [["1", "0.25", "007"], ["2", "NULL", "010"]]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_line_is_refused_within_the_memory_limit() {
    const LIMIT: u64 = 512 << 20;
    let server = Server::with_args(&["--memory-limit", &LIMIT.to_string()]).await;
    let (conn, file) = (&mut server.connect().await, server.dir().join("long.csv"));
    std::fs::write(&file, format!("1,a\n2,\"{}\"\n", "x".repeat(100_000_000))).expect("a file");
    run(conn, "CREATE TABLE t (id INT PRIMARY KEY, v LONGTEXT)").await;
    let refused = error(conn, &format!("IMPORT INTO t FROM '{}'", file.display())).await;
    assert!(
        refused.message.contains("line 2") && refused.message.contains("size limit"),
        "{refused}"
    );
    assert!(
        server.peak_resident_bytes() < LIMIT,
        "{}",
        server.peak_resident_bytes()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn init_file_may_have_a_byte_order_mark_and_delimiter_commands() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let script = "\u{feff}-- setup\r\nCREATE TABLE test.t (v TEXT);\r\nDELIMITER //\r\n\
                  INSERT INTO test.t VALUES ('a//')//\r\nDELIMITER ;\r\nINSERT INTO test.t VALUES ('b');\r\n";
    std::fs::write(&file, script).expect("a file");
    let server = Server::with_args(&["--init-file", &file.path().display().to_string()]).await;
    assert_eq!(
        rows(&mut server.connect().await, "SELECT v FROM t").await,
        [["a//"], ["b"]]
    );
}
