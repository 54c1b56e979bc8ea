//! Tests the console with many jobs, many tables and many concurrent viewers.

use std::time::{Duration, Instant};

use ilmenite_testkit::assert_time_limit;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::read_until;
use crate::support::http::ConsoleClient;
use crate::support::{Server, error, rows, run, value, within};

#[tokio::test(flavor = "multi_thread")]
async fn job_lookup_by_id_matches_the_full_job_list() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(&mut conn, "CREATE TABLE t (id INT PRIMARY KEY, a INT)").await;
    run(&mut conn, "INSERT INTO t VALUES (1, 7), (2, 7)").await;
    let twice = "ALTER TABLE t ADD UNIQUE u_twice (a), ADD INDEX i (a, id)";
    assert_eq!(error(&mut conn, twice).await.code, 1062);
    let id = value(&mut conn, "SELECT MAX(JOB_ID) FROM information_schema.ddl_jobs").await;
    let by_number = format!("SELECT JOB_TYPE, STATE FROM information_schema.ddl_jobs WHERE JOB_ID = {id}");
    let listed = format!("SELECT JOB_TYPE, STATE FROM information_schema.ddl_jobs WHERE JOB_ID + 0 = {id}");
    let with_its_parts = rows(&mut conn, &listed).await;
    assert_eq!(with_its_parts.len(), 3);
    assert_eq!(rows(&mut conn, &by_number).await, with_its_parts);
    let none = "SELECT * FROM information_schema.ddl_jobs WHERE JOB_ID = -1";
    assert!(rows(&mut conn, none).await.is_empty());
    let root = ConsoleClient::login(server.status_address(), "root", "").await;
    let page = root.get(&format!("/jobs/{id}")).await.body;
    assert!(page.contains("Conflicting values"), "{page}");
    assert!(page.contains("id=1, a=7") && page.contains("id=2, a=7"), "{page}");
}

/// Opens the server-sent event stream for `path`, as the script of an open page does.
async fn follow(server: &Server, visitor: &ConsoleClient, path: &str) -> TcpStream {
    let (to, cookie) = (server.status_address(), &visitor.cookie);
    let get =
        format!("GET {path} HTTP/1.1\r\nHost: {to}\r\nCookie: {cookie}\r\nAccept: text/event-stream\r\n\r\n");
    let mut page = TcpStream::connect(to).await.expect("the endpoint is listening");
    page.write_all(get.as_bytes()).await.expect("the write succeeds");
    page
}

#[tokio::test(flavor = "multi_thread")]
async fn viewers_share_page_rendering_but_not_tokens_or_privileges() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(&mut conn, "CREATE TABLE t (id INT PRIMARY KEY, a INT)").await;
    run(&mut conn, "ALTER TABLE t ADD INDEX i_seen (a)").await;
    run(&mut conn, "CREATE USER ann IDENTIFIED BY 'a'").await;
    let id = value(&mut conn, "SELECT MAX(JOB_ID) FROM information_schema.ddl_jobs").await;
    let (to, path) = (server.status_address(), format!("/jobs/{id}"));
    let roots = [
        ConsoleClient::login(to, "root", "").await,
        ConsoleClient::login(to, "root", "").await,
    ];
    let ann = ConsoleClient::login(to, "ann", "a").await;
    let mut pages = Vec::new();
    for nth in 0..200 {
        pages.push(follow(&server, &roots[nth % 2], &path).await);
    }
    let mut hers = follow(&server, &ann, &path).await;
    let began = Instant::now();
    within(300, "all pages", async {
        for (nth, page) in pages.iter_mut().enumerate() {
            let mut seen = Vec::new();
            read_until(page, &mut seen, &roots[nth % 2].token).await;
            assert!(!String::from_utf8_lossy(&seen).contains(&roots[1 - nth % 2].token));
        }
        let mut seen = Vec::new();
        read_until(&mut hers, &mut seen, "This job does not exist").await;
        assert!(!String::from_utf8_lossy(&seen).contains("i_seen"));
    })
    .await;
    // Rendering the page separately for each of the 200 viewers would take at least fifty seconds.
    assert_time_limit(began.elapsed(), Duration::from_secs(45), "updating all pages");
}

#[tokio::test(flavor = "multi_thread")]
async fn live_page_honours_revoke_and_ends_when_the_account_is_locked() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    for sql in [
        "CREATE TABLE mine (a INT)",
        "CREATE USER ann IDENTIFIED BY 'a'",
        "GRANT SELECT ON test.mine TO ann",
    ] {
        run(&mut conn, sql).await;
    }
    let ann = ConsoleClient::login(server.status_address(), "ann", "a").await;
    let mut page = follow(&server, &ann, "/?search=mine").await;
    within(90, "the pages", async {
        let mut seen = Vec::new();
        read_until(&mut page, &mut seen, "test.mine").await;
        // Each schema change makes the open page refresh early, so the test need not wait for the periodic
        // refresh to see the effect of an account change.
        run(&mut conn, "REVOKE SELECT ON test.mine FROM ann").await;
        run(&mut conn, "ALTER TABLE mine ADD b INT").await;
        read_until(&mut page, &mut seen, "No jobs match").await;
        run(&mut conn, "ALTER USER ann ACCOUNT LOCK").await;
        run(&mut conn, "ALTER TABLE mine ADD c INT").await;
        // The zero-length HTTP chunk marks the end of the stream.
        read_until(&mut page, &mut seen, "\r\n0\r\n\r\n").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rendering_of_different_live_pages_is_rate_limited() {
    let server = Server::start().await;
    let root = ConsoleClient::login(server.status_address(), "root", "").await;
    let began = Instant::now();
    let mut pages = Vec::new();
    for nth in 0..6 {
        pages.push(follow(&server, &root, &format!("/?search={nth}")).await);
    }
    for page in &mut pages {
        let mut seen = Vec::new();
        within(90, "the first rendering", read_until(page, &mut seen, "data:")).await;
    }
    // The console renders live pages two at a time, with a pause of at least half a second between pairs, so
    // six pages take at least one second.
    assert!(began.elapsed() >= Duration::from_secs(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn truncated_table_list_shows_complete_indexes_and_supports_search() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    // In total, the tables have more index columns than the console's row limit for one query.
    let columns: Vec<String> = (0..16).map(|n| format!("c{n}")).collect();
    let (defined, all) = (columns.join(" INT, "), columns.join(", "));
    for n in 100..230 {
        run(
            &mut conn,
            &format!("CREATE TABLE t{n} ({defined} INT, KEY k{n} ({all}))"),
        )
        .await;
    }
    let root = ConsoleClient::login(server.status_address(), "root", "").await;
    let page = root.get("/tables?database=test").await.body;
    assert!(page.len() < 100_000, "{} bytes", page.len());
    assert!(
        page.contains("largest tables are shown") && !page.contains("Some indexes are not shown"),
        "{page}"
    );
    for n in 100..230 {
        assert_eq!(
            page.contains(&format!(">t{n}<")),
            page.contains(&format!(">k{n} ")),
            "t{n}"
        );
    }
    let found = root.get("/tables?database=test&search=T229").await.body;
    assert!(found.contains(">k229 ") && !found.contains(">t100<"), "{found}");
}
