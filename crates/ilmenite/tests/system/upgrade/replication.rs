//! Tests that the binary log, the paused FULLTEXT build, the event and the unfinished migrations of revisions
//! 4ed2b29b and 9d3efb69 continue. `scripts/released-data` wrote the fixtures.

use std::sync::Arc;

use ilmenite_codec::key::partition_prefix_len;
use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore};
use ilmenite_store::{Check, CommitOptions, StoreRef, run_txn};
use ilmenite_testkit::data_directory;

use super::paused_builds::assert_not_restarted;
use super::released::{
    OF_4ED2B29B, OF_9D3EFB69, OF_A864B524, assert_recorded_results, fixture, resume, start, test_each_release,
};
use crate::support::replication::{assert_same_rows, catch_up, follow};
use crate::support::upgrade::{texts, unpack};
use crate::support::{
    Server, admin_check, binary, code, files_below, job, number, output, rows, run, wait_until,
};

/// The tables of the database `library` that both the main data directory and the migration's source have.
const TABLES: [&str; 4] = ["books", "branches", "audit", "ticks"];

async fn binary_log_is_served_and_continues_with_the_paused_fulltext_build(archive: &str) {
    let mut server = fixture(archive, &["--log-bin"]);
    let (mut conn, replica) = tokio::join!(start(&mut server), Server::start());
    let (conn, on_replica) = (&mut conn, &mut replica.connect().await);
    assert_recorded_results(&server, conn, "binary-log").await;

    run(conn, "USE library").await;
    run(
        conn,
        "UPDATE articles SET body = 'revised afterwards' WHERE id = 3",
    )
    .await;
    let job = resume(conn, "articles").await;
    assert_eq!(job.state, "synced", "{job:?}");
    assert_not_restarted(&server, &job);
    admin_check(conn, "articles").await;

    // Revision 4ed2b29b stored a SPATIAL index without entries.
    let near = "SELECT id FROM branches FORCE INDEX (place) WHERE ST_Distance(place, ST_GeomFromText('POINT(52.5 13.4)', 4326)) < 9000";
    for is_built in [archive != OF_4ED2B29B, true] {
        assert_eq!(rows(conn, near).await, [["1"]]);
        assert_eq!(
            format!("{:?}", rows(conn, "SHOW WARNINGS").await).contains("REBUILD"),
            !is_built
        );
        assert_eq!(
            format!("{:?}", rows(conn, &format!("EXPLAIN FORMAT = ROW {near}")).await)
                .contains("index:place"),
            is_built
        );
        admin_check(conn, "branches").await;
        run(conn, "ALTER TABLE branches ALTER INDEX place REBUILD").await;
    }

    assert_eq!(number(conn, "SELECT COUNT(*) FROM ticks").await, 0);
    run(conn, "SET GLOBAL event_scheduler = ON").await;
    wait_until(120, "the stored event runs", || async {
        number(&mut server.connect().await, "SELECT COUNT(*) FROM library.ticks").await == 1
    })
    .await;
    run(conn, "SET GLOBAL event_scheduler = OFF").await;

    // The replica starts empty, so it needs the events of both versions.
    run(
        on_replica,
        "CHANGE REPLICATION FILTER REPLICATE_DO_DB = (library)",
    )
    .await;
    follow(on_replica, server.address().port()).await;
    catch_up(conn, on_replica).await;
    run(on_replica, "USE library").await;
    for table in TABLES.into_iter().chain(["articles"]) {
        assert_same_rows(conn, on_replica, table).await;
    }
    // The replica builds a non-unique index in the background.
    job::wait_for_all(on_replica, 120).await;
    for (words, found) in [
        ("revised", &["1", "3", "200"][..]),
        (
            "article1 article2 article3 article4 article199 article200",
            &["4", "199"],
        ),
    ] {
        let search = format!("SELECT id FROM articles WHERE MATCH (body) AGAINST ('{words}') ORDER BY id");
        assert_eq!(texts(conn, &search).await, found, "{words}");
        assert_eq!(texts(on_replica, &search).await, found, "{words} on the replica");
    }
}

/// Replaces the source's port in the two rows from which a stopped target connects. No statement can move a
/// migration to another address, and the recorded port may be in use on this machine.
async fn set_source_port(target: &Server, port: u16) {
    const URL: &[u8] = b"i/migration/url/00000000000000000001";
    const CHANNEL: &[u8] = b"i/replica/channel";
    let options = EmbeddedOptions {
        partition: partition_prefix_len,
        ..EmbeddedOptions::default()
    };
    let store: StoreRef = Arc::new(EmbeddedStore::open(target.data_dir(), options).expect("the store opens"));
    let changed = run_txn(&store, CommitOptions::default(), |txn| {
        Box::pin(async move {
            // Revision 9d3efb69 encrypts the whole URL, so it is replaced. The channel's password stays encrypted.
            assert!(txn.get(URL).await?.is_some(), "the source's URL is missing");
            txn.put(
                URL,
                format!("mysql://mover:secret@127.0.0.1:{port}"),
                Check::Unchanged,
            )?;
            let channel = txn.get(CHANNEL).await?.expect("the replica's configuration");
            let mut channel: serde_json::Value = serde_json::from_slice(&channel).expect("JSON");
            *channel.pointer_mut("/options/port").expect("a port") = port.into();
            txn.put(CHANNEL, channel.to_string(), Check::Unchanged)
        })
    });
    changed.await.expect("the rows are written");
    store.close().await.expect("the store closes");
}

/// Starts the migration's source, and the target that was stopped in `state`.
async fn start_migration(archive: &str, state: &str) -> (Server, Server) {
    let unpacked = data_directory();
    unpack(archive, unpacked.path());
    let [mut source, mut target] = ["source", state].map(|name| {
        let mut server = Server::stopped(None, &["--log-bin"]);
        server.set_zone("UTC");
        let recorded = unpacked.path().join("migration").join(name);
        std::fs::rename(recorded, server.data_dir()).expect("the fixture has the directory");
        server
    });
    source.restart().await;
    set_source_port(&target, source.address().port()).await;
    target.restart().await;
    (source, target)
}

/// Runs an action of `ilmenite migrate` that must succeed, and returns its output.
async fn migrate(target: &Server, args: &[&str]) -> String {
    let mut command = binary();
    command.arg("migrate").args(args);
    command.args(["--port", &target.address().port().to_string()]);
    let (status, text) = output(command, 300).await;
    assert_eq!(status, Some(0), "{args:?}: {text}");
    text
}

async fn migration_state(target: &Server) -> String {
    rows(&mut target.connect().await, "ADMIN SHOW MIGRATIONS").await[0][1].clone()
}

async fn finish_migration(archive: &str, state: &str) {
    let (source, target) = start_migration(archive, state).await;
    let keys = files_below(&target.data_dir().join("secret-keys"));
    for kind in ["migration-", "replica-"] {
        let has_key = keys
            .iter()
            .any(|key| key.file_name().unwrap().to_string_lossy().starts_with(kind));
        assert!(has_key, "the password is in clear: {keys:?}");
    }
    let (old, new) = (&mut source.connect().await, &mut target.connect().await);
    run(old, "USE library").await;
    run(new, "USE library").await;
    let add_book = |id: u32| format!("INSERT INTO books (id, title) VALUES ({id}, 'Added later')");
    assert_eq!(code(new, &add_book(6)).await.0, 1290);
    run(old, &add_book(6)).await;
    wait_until(120, "the migration follows its source", || async {
        migration_state(&target).await == "following"
    })
    .await;
    catch_up(old, new).await;
    let verified = migrate(&target, &["verify"]).await;
    assert_eq!(
        verified.matches(": equal").count(),
        TABLES.len() + 1,
        "{verified}"
    );

    migrate(&target, &["cut-over", "--yes", "--timeout", "120"]).await;
    assert_eq!(code(old, &add_book(7)).await.0, 1290);
    run(new, &add_book(7)).await;
    wait_until(120, "the former source receives the write", || async {
        number(&mut source.connect().await, "SELECT MAX(id) FROM library.books").await == 7
    })
    .await;
    for table in TABLES.into_iter().chain(["volumes"]) {
        assert_same_rows(old, new, table).await;
        admin_check(new, table).await;
    }
    // The trigger has run once for each book, and the indexes that the copy deferred exist.
    assert_eq!(number(new, "SELECT COUNT(*) FROM audit").await, 7);
    let search = "SELECT id FROM books WHERE MATCH (title, summary) AGAINST ('added') ORDER BY id";
    assert_eq!(texts(new, search).await, ["4", "5", "6", "7"]);
    assert_eq!(
        code(new, "INSERT INTO volumes VALUES (201, -1, '')").await.0,
        1062
    );

    migrate(&target, &["cancel"]).await;
    assert_eq!(migration_state(&target).await, "finished");
}

async fn migration_that_was_copying_verifies_and_cuts_over(archive: &str) {
    finish_migration(archive, "copying").await;
}

async fn migration_that_was_following_verifies_and_cuts_over(archive: &str) {
    finish_migration(archive, "following").await;
}

test_each_release! {
    { from_4ed2b29b: OF_4ED2B29B, from_9d3efb69: OF_9D3EFB69, from_a864b524: OF_A864B524 }
    binary_log_is_served_and_continues_with_the_paused_fulltext_build,
    migration_that_was_copying_verifies_and_cuts_over,
    migration_that_was_following_verifies_and_cuts_over,
}
