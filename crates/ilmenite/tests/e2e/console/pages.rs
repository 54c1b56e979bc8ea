//! Tests the contents of the overview, the job page, the preview and the table list.

use std::time::Duration;

use mysql_async::Conn;
use tokio_util::task::AbortOnDropHandle;

use super::slow_build;
use crate::support::http::ConsoleClient;
use crate::support::migration_files::{control, submit};
use crate::support::{Server, job, rows, run, value, within};

/// Reloads `path` until it contains `part`, and returns the page.
async fn page_with(client: &ConsoleClient, path: &str, part: &str) -> String {
    within(300, part, async {
        loop {
            let page = client.get(path).await.body;
            if page.contains(part) {
                return page;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    })
    .await
}

/// Returns the text between each `start` and the next `end`.
fn between<'a>(page: &'a str, start: &str, end: &str) -> Vec<&'a str> {
    let parts = page.split(start).skip(1);
    parts.filter_map(|rest| Some(rest.split_once(end)?.0)).collect()
}

/// Runs queries until the handle is dropped. Returns once the server has measured their latency.
async fn start_load(server: &Server, conn: &mut Conn) -> AbortOnDropHandle<()> {
    let mut client = server.connect().await;
    let load = AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            run(&mut client, "SELECT 1").await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }));
    let measured = "SELECT COUNT(STATEMENT_P99_SECONDS) FROM information_schema.cluster_info";
    within(60, "a latency measurement", async {
        while value(conn, measured).await == "0" {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    })
    .await;
    load
}

#[tokio::test(flavor = "multi_thread")]
async fn overview_shows_query_rate_latency_connections_and_running_jobs() {
    let server = Server::with_small_slots().await;
    let mut conn = server.connect().await;
    let _load = start_load(&server, &mut conn).await;
    let (id, _hold) = slow_build(&server, &mut conn).await;
    value(&mut conn, "ALTER TABLE w ADD COLUMN later INT").await;
    let root = ConsoleClient::login(server.status_address(), "root", "").await;
    let page = root.get("/overview").await.body;
    let figures = between(&page, "<dd class=\"figure\">", "<");
    let [rate, latency, connections, running] = figures[..] else {
        panic!("{page}");
    };
    assert!(rate.parse::<u32>().is_ok_and(|rate| rate > 0), "{rate}");
    assert!(latency.ends_with('s'), "{latency}");
    assert_eq!([connections, running], ["2", "1"]);
    assert!(page.contains("1 queued, blocked"), "{page}");
    assert!(page.contains(&format!("/jobs/{id}")), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn job_page_has_labelled_charts_and_shows_each_quantity_once() {
    let server = Server::with_small_slots().await;
    let mut conn = server.connect().await;
    let _load = start_load(&server, &mut conn).await;
    let (id, _hold) = slow_build(&server, &mut conn).await;
    let root = ConsoleClient::login(server.status_address(), "root", "").await;
    let path = format!("/jobs/{id}");
    let page = page_with(&root, &path, "Baseline before the build: ").await;
    assert!(!page.contains("class=\"pause\""), "{page}");

    let charts = between(&page, "<figure class=\"chart\">", "</figure>");
    assert_eq!(charts.len(), 3, "{page}");
    for (chart, unit) in charts.iter().zip(["(rows/s)", "iB/s)", "s)"]) {
        assert!(between(chart, "<strong>", "<")[0].ends_with(unit), "{chart}");
        assert!(chart.matches("class=\"value\"").count() >= 2, "{chart}");
        assert!(chart.contains("data-time="), "{chart}");
    }
    assert!(charts[2].contains("class=\"baseline\""), "{}", charts[2]);
    assert!(page.contains("Time (<span class=\"zone\">UTC</span>)"), "{page}");

    let main = between(&page, "<main", "</main>")[0];
    let text = between(main, ">", "<").join("\n");
    for (once, label) in [
        (" rows/s", "the row rate"),
        ("%", "the progress"),
        ("Elapsed time", "the time"),
    ] {
        assert_eq!(text.matches(once).count(), 1, "{label}: {text}");
    }
    assert!(
        !text.contains("Rows per second") && !text.contains("bottleneck:"),
        "{text}"
    );
    assert!(
        text.contains("Rows read") && text.contains("max_write_speed=50000"),
        "{text}"
    );

    // The job's page shows a pause while it lasts, and its charts still mark the pause after the job resumes.
    run(&mut conn, &format!("ADMIN PAUSE DDL JOBS {id}")).await;
    job::wait_for(&mut conn, id, 300, "paused", |job| job.state == "paused").await;
    page_with(&root, &path, "Paused for ").await;
    run(&mut conn, &format!("ADMIN RESUME DDL JOBS {id}")).await;
    job::wait_for(&mut conn, id, 300, "running", |job| job.state == "running").await;
    let page = root.get(&path).await.body;
    assert_eq!(page.matches("<rect class=\"pause\"").count(), 3, "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn submitter_is_shown_to_that_user_and_to_users_with_process() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    for sql in ["CREATE USER ann, bob", "GRANT ALL ON test.* TO ann, bob"] {
        run(&mut conn, sql).await;
    }
    let mut ann = server.connect_with(server.opts().user(Some("ann"))).await;
    run(&mut ann, "CREATE TABLE t (a INT)").await;
    let path = format!("/jobs/{}", job::newest(&mut conn).await.id);
    for (user, is_shown) in [("root", true), ("ann", true), ("bob", false)] {
        let client = ConsoleClient::login(server.status_address(), user, "").await;
        for path in ["/", &path] {
            let page = client.get(path).await.body;
            assert!(page.contains("test.t"), "{user}: {page}");
            assert_eq!(page.contains(">ann@127.0.0.1<"), is_shown, "{user}: {page}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn job_is_shown_as_blocked_by_a_transaction_or_an_earlier_job() {
    let server = Server::start().await;
    let (mut conn, mut blocker) = (server.connect().await, server.connect().await);
    run(&mut conn, "CREATE TABLE t (a INT)").await;
    run(&mut blocker, "BEGIN").await;
    run(&mut blocker, "INSERT INTO t VALUES (1), (2)").await;
    run(&mut conn, "SET ilmenite_ddl_async = ON").await;
    let first = value(&mut conn, "ALTER TABLE t ADD INDEX i (a)").await;
    let second = value(&mut conn, "ALTER TABLE t ADD COLUMN b INT").await;
    let root = ConsoleClient::login(server.status_address(), "root", "").await;
    let page = page_with(&root, &format!("/jobs/{first}"), "Blocking transactions").await;
    assert!(
        page.contains(">blocked<") && !page.contains("blocked by connection"),
        "{page}"
    );
    let page = root.get(&format!("/jobs/{second}")).await.body;
    assert!(
        page.contains(">blocked<") && page.contains(&format!(">job {first}<")),
        "{page}"
    );
    assert_eq!(root.get("/").await.body.matches(">blocked<").count(), 2);
    within(60, "the report of the stall", async {
        let gauge = r#"ilmenite_ddl_job_stalled_seconds{reason="transaction"} "#;
        let is_stalled = |line: &str| line.strip_prefix(gauge).is_some_and(|seconds| seconds != "0");
        while !root.get("/metrics").await.body.lines().any(is_stalled) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
    let path = format!("/jobs/{first}");
    assert!(root.get(&path).await.body.contains(r#"value="force""#));
    assert_eq!(root.post(&path, &[("act", "force")]).await.status, 303);
    run(&mut conn, &format!("ADMIN WAIT FOR DDL JOBS {second}")).await;
    assert_eq!(value(&mut conn, "SELECT COUNT(*) FROM t").await, "0");
    assert!(!root.get("/").await.body.contains(">blocked<"));
}

#[tokio::test(flavor = "multi_thread")]
async fn preview_shows_the_definition_before_and_after() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    let create = "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, KEY i (b))";
    run(&mut conn, create).await;
    let root = ConsoleClient::login(server.status_address(), "root", "").await;
    let changed_lines = async |statement: &str| {
        let fields = [("database", "test"), ("statement", statement), ("act", "explain")];
        let page = root.post("/change", &fields).await.body;
        assert!(page.contains(">Run<"), "{page}");
        [("<del>− ", "</del>"), ("<ins>+ ", "</ins>")].map(|(start, end)| {
            let lines = between(&page, start, end).into_iter();
            lines
                .map(|line| line.trim_matches([' ', ',']).to_owned())
                .collect::<Vec<_>>()
        })
    };
    let [removed, added] = changed_lines("ALTER TABLE t MODIFY a BIGINT, ADD c INT COMMENT '<b>'").await;
    assert_eq!(removed, ["`a` int DEFAULT NULL"]);
    assert_eq!(
        added,
        [
            "`a` bigint DEFAULT NULL",
            "`c` int DEFAULT NULL COMMENT '&lt;b&gt;'"
        ]
    );

    // The schema diff that the console previews for each statement must agree with SHOW CREATE TABLE after
    // the statement has run.
    let definition = async |conn: &mut Conn| {
        let text = rows(conn, "SHOW CREATE TABLE t").await.remove(0).remove(1);
        let lines = text.lines().map(|line| line.trim_matches([' ', ',']).to_owned());
        lines.collect::<Vec<_>>()
    };
    for statement in [
        "ALTER TABLE t DROP COLUMN b, ADD UNIQUE u (a)",
        "ALTER TABLE t ADD CONSTRAINT f FOREIGN KEY (a) REFERENCES t (id)",
        "ALTER TABLE t DROP FOREIGN KEY f, DROP INDEX u",
        "ALTER TABLE t PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (9))",
        "ALTER TABLE t ADD PARTITION (PARTITION p1 VALUES LESS THAN (99))",
    ] {
        let (previewed, before) = (changed_lines(statement).await, definition(&mut conn).await);
        run(&mut conn, statement).await;
        let after = definition(&mut conn).await;
        let actual = [(&before, &after), (&after, &before)]
            .map(|(side, other)| Vec::from_iter(side.iter().filter(|line| !other.contains(line)).cloned()));
        assert_eq!(previewed, actual, "{statement}");
    }
    let [removed, added] = changed_lines("DROP TABLE t").await;
    assert_eq!((removed, added.len()), (definition(&mut conn).await, 0));
    let [removed, added] = changed_lines("CREATE TABLE n (a INT)").await;
    assert_eq!((removed.len(), added.len()), (0, 3));
    let [removed, added] = changed_lines("RENAME TABLE t TO n").await;
    assert_eq!([removed, added], [["CREATE TABLE `t` ("], ["CREATE TABLE `n` ("]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_new_index_is_not_suggested() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(
        &mut conn,
        "CREATE TABLE t (a INT, b INT, KEY i (a), KEY wide (a, b))",
    )
    .await;
    let root = ConsoleClient::login(server.status_address(), "root", "").await;
    let page = root.get("/tables?database=test").await.body;
    assert!(
        page.contains("Redundant: wide") && page.contains("Not used in"),
        "{page}"
    );
    assert!(!page.contains("DROP+INDEX"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn page_of_a_file_lists_its_steps() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(conn, "CREATE TABLE earlier (a INT)").await;
    let id = submit(
        conn,
        "1.sql",
        "CREATE TABLE t (a INT); ALTER TABLE t ADD b INT, ADD c INT",
    )
    .await;
    assert_eq!(control(conn, "WAIT FOR", id).await, "successful");
    let client = ConsoleClient::login(server.status_address(), "root", "").await;
    let page = client.get(&format!("/jobs/{id}")).await.body;
    assert_eq!(
        between(&page, "<strong>", "</strong>"),
        ["test.t", "test.t"],
        "{page}"
    );
    assert_eq!(page.matches("Undo…").count(), 1, "{page}");
}
