//! Tests the data directories and backups of the revisions that introduced a format between two releases.

use crate::support::upgrade::{texts, unpack};
use crate::support::{Server, admin_check, connect_as, run};

const ROWS: [&str; 3] = [
    "1|Köln|Köln|Köln|Köln|50",
    "2|KÖLN|KÖLN|KÖLN|KÖLN|50",
    "3|Gießen|Gießen|Gießen|€|50",
];

async fn check_table(server: &Server, table: &str) {
    let conn = &mut server.connect().await;
    assert_eq!(
        texts(conn, &format!("SELECT * FROM {table} ORDER BY id")).await,
        ROWS
    );
    for (column, ids) in [
        ("exact", "1"),
        ("general", "1,2"),
        ("unicode", "1,2"),
        ("latin", "1"),
    ] {
        let lookup = format!(
            "SELECT GROUP_CONCAT(id ORDER BY id) FROM {table} FORCE INDEX ({column}) WHERE {column} = 'Köln'"
        );
        assert_eq!(texts(conn, &lookup).await, [ids], "{column}");
    }
    run(conn, &format!("INSERT INTO {table} (exact) VALUES ('Bonn')")).await;
    admin_check(conn, table).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn data_and_backups_of_intermediate_formats_open() {
    for (revision, has_backup) in [("6d7b1e06", false), ("3f434d1d", true), ("66343a2b", true)] {
        let mut server = Server::stopped(None, &[]);
        unpack(&format!("small-{revision}.tar.zst"), server.dir());
        server.restart().await;
        check_table(&server, "cities").await;
        let reader = &mut connect_as(&server, "reader").await;
        assert_eq!(
            texts(reader, "SELECT COUNT(*), @@collation_server FROM test.cities").await,
            ["4|utf8mb4_bin"]
        );
        if has_backup {
            let backup = server.dir().join("backup");
            let restore = format!(
                "RESTORE TABLE test.cities TO test.restored FROM 'file://{}'",
                backup.display()
            );
            run(&mut server.connect().await, &restore).await;
            check_table(&server, "restored").await;
        }
    }
}
