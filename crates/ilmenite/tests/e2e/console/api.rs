//! Tests the `/api/v1` REST API: its behaviour, its conformance to its description, and its handling of
//! hostile requests.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::slow_build;
use crate::support::cluster::Cluster;
use crate::support::http::{ConsoleClient, TestHttpResponse, request};
use crate::support::{Server, job, rows, run, value, wait_until};

/// Sends an API request. `account` is `user:password`, or empty for no credentials. `header` replaces the
/// default header of the same name.
async fn send(server: &Server, account: &str, line: &str, header: &str, body: &str) -> TestHttpResponse {
    let basic = format!("Basic {}", STANDARD.encode(account));
    let mut headers = vec![("Content-Type", "application/json")];
    headers.extend((!account.is_empty()).then_some(("Authorization", &*basic)));
    headers.retain(|(name, _)| !header.starts_with(name));
    headers.extend(header.split_once(": "));
    request(
        server.status_address(),
        &line.replacen(" /", " /api/v1/", 1),
        &headers,
        body,
    )
    .await
}

async fn call(server: &Server, line: &str, body: &str) -> Value {
    let answer = send(server, "root:", line, "", body).await;
    assert_eq!(answer.status, 200, "{line} {body}: {answer:?}");
    serde_json::from_str(&answer.body).expect("JSON")
}

#[tokio::test(flavor = "multi_thread")]
async fn api_supports_the_same_actions_as_the_console() {
    let server = Server::with_small_slots().await;
    let mut conn = server.connect().await;
    let get = async |path: &str| call(&server, &format!("GET {path}"), "").await;
    let post =
        async |path: &str, body: Value| call(&server, &format!("POST {path}"), &body.to_string()).await;
    let steer = async |id: i64, act: &str| post(&format!("/jobs/{id}"), json!({ "act": act })).await;
    let (id, hold) = slow_build(&server, &mut conn).await;
    wait_until(60, "a sample", || async {
        get(&format!("/jobs/{id}/samples")).await["rows"][0]["rows_per_second"].is_number()
    })
    .await;
    steer(id, "pause").await;
    job::wait_for(&mut conn, id, 300, "paused", |job| job.state == "paused").await;
    let live = get("/jobs?only=live").await["rows"][0].take();
    assert_eq!(
        json!([live["job_id"], live["state"], live["end_time"]]),
        json!([id, "paused", null])
    );
    live["start_time"]
        .as_str()
        .expect("a text")
        .parse::<jiff::Timestamp>()
        .expect("RFC 3339");

    let spans = get(&format!("/jobs/{id}/trace")).await["resourceSpans"][0]["scopeSpans"][0]["spans"].take();
    let (root, within) = spans
        .as_array()
        .and_then(|spans| spans.split_first())
        .expect("spans");
    assert!(
        within.iter().any(|span| span["name"] == "read-index subtask"),
        "{spans}"
    );
    assert!(
        root["startTimeUnixNano"].as_str() < root["endTimeUnixNano"].as_str(),
        "{root}"
    );
    assert!(
        within.iter().all(|span| span["parentSpanId"] == root["spanId"]),
        "{spans}"
    );

    // Every endpoint in the OpenAPI description exists and requires authentication.
    let description = get("/openapi.json").await;
    let paths = description["paths"].as_object().expect("paths");
    assert!(paths.len() > 15);
    let digest = get("/statements").await["rows"][0]["digest"].take();
    for (path, operations) in paths {
        let path = path
            .replace("{job}", &id.to_string())
            .replace("{database}", "test")
            .replace("{digest}", digest.as_str().expect("a digest"));
        for method in operations.as_object().expect("operations").keys() {
            let line = format!("{} {path}", method.to_uppercase());
            let (body, status) = if method == "get" { ("", 200) } else { ("{}", 400) };
            assert_eq!(send(&server, "", &line, "", body).await.status, 401, "{line}");
            let answer = send(&server, "root:", &line, "", body).await;
            assert_eq!(answer.status, status, "{line}: {answer:?}");
        }
    }

    post(&format!("/jobs/{id}"), json!({ "act": "speed", "threads": 3 })).await;
    steer(id, "resume").await;
    job::wait_for(&mut conn, id, 300, "running", |job| {
        job.state == "running" && job.comments.contains("thread=3")
    })
    .await;
    steer(id, "cancel").await;
    job::wait_for(&mut conn, id, 300, "the job to finish", job::Job::is_over).await;
    drop(hold);

    run(&mut conn, "CREATE TABLE t (a INT)").await;
    let mut change = json!({ "database": "test", "statement": "ALTER TABLE t ADD INDEX i (a)" });
    assert_eq!(
        post("/explain", change.clone()).await["rows"][0]["change"],
        "add index"
    );
    change["postpone"] = true.into();
    let id = post("/jobs", change).await["job_id"].as_i64().expect("a job");
    job::wait_for(&mut conn, id, 300, "built", |job| {
        job.comments.contains("COMPLETE")
    })
    .await;
    for (act, indexes) in [("complete", 1), ("undo", 0)] {
        steer(id, act).await;
        job::wait_for_all(&mut conn, 300).await;
        assert_eq!(rows(&mut conn, "SHOW INDEX FROM t").await.len(), indexes, "{act}");
    }
    post("/kill", json!({ "act": "connection", "connection": conn.id() })).await;
    assert!(
        mysql_async::prelude::Queryable::query_drop(&mut conn, "DO SLEEP(60)")
            .await
            .is_err()
    );
}

/// Hostile requests, one per line: expected status | account | request | header | body. `$DROP` is a request
/// body that would drop the table. The user `ann` may only read a different table.
const HOSTILE: &str = r#"
401 |               | POST /jobs | | $DROP
401 |               | POST /jobs | Cookie: $COOKIE | $DROP
401 |               | POST /jobs | X-Forwarded-User: root | $DROP
401 |               | POST /jobs | Authorization: Basic !!! | $DROP
401 |               | POST /jobs | Authorization: Bearer cm9vdDo= | $DROP
401 |               | GET /jobs?user=root&password= | |
401 | root:wrong    | POST /jobs | | $DROP
401 | root          | POST /jobs | | $DROP
401 | :             | POST /jobs | | $DROP
401 | root' --:     | POST /jobs | | $DROP
401 | ann:          | GET /jobs | |
401 | locked:       | GET /jobs | |
401 | secure:       | GET /jobs | X-Forwarded-Proto: https |
401 | remote:       | GET /jobs | X-Forwarded-For: 10.1.1.1 |
422 | expired:      | GET /jobs | |
421 | root:         | POST /jobs | Host: evil.example | $DROP
421 | root:         | GET /jobs | Host: localhost.evil.example |
403 | root:         | POST /jobs | Origin: http://evil.example | $DROP
403 | root:         | POST /jobs | Origin: null | $DROP
403 | root:         | GET /jobs | Sec-Fetch-Site: cross-site |
405 |               | OPTIONS /jobs | Origin: http://evil.example |
415 | root:         | POST /jobs | Content-Type: text/plain | $DROP
415 | root:         | POST /jobs | Content-Type: application/x-www-form-urlencoded | statement=DROP+TABLE+test.hidden
400 | root:         | GET /jobs/$JOB?act=undo | X-HTTP-Method-Override: POST |
405 | root:         | DELETE /jobs/$JOB | |
404 | root:         | GET /../../etc/passwd | |
403 | ann:right     | POST /jobs | | $DROP
403 | ann:right     | POST /explain | | {"statement": "ALTER TABLE test.hidden DROP INDEX i"}
403 | ann:right     | POST /jobs | | {"statement": "ALTER USER root IDENTIFIED BY 'mine'"}
403 | ann:right     | POST /jobs/$JOB | | {"act": "undo"}
403 | ann:right     | POST /kill | | {"act": "connection", "connection": $CONNECTION}
403 | ann:right     | GET /nodes | |
403 | ann:right     | GET /settings/nodes | |
404 | ann:right     | GET /jobs/$JOB/trace | |
404 | ann:right     | GET /jobs/$JOB | |
400 | root:         | GET /jobs/1%20OR%201 | |
400 | root:         | GET /jobs/99999999999999999999 | |
400 | root:         | GET /jobs?only=1%3D1 | |
400 | root:         | GET /databases/%FF/tables | |
400 | root:         | POST /jobs/1 | | {"act": "undo DDL JOBS $JOB -- "}
400 | root:         | POST /jobs/1 | | {"act": "undo", "job": $JOB}
422 | root:         | POST /jobs/$JOB | | {"act": "speed", "threads": "1', BATCH_SIZE = '32"}
409 | root:         | POST /jobs/$JOB | | {"act": "cancel"}
400 | root:         | POST /kill | | {"act": "connection", "connection": "0 + $CONNECTION"}
400 | root:         | POST /explain | | {"statement": "ANALYZE DELETE FROM test.hidden"}
400 | root:         | POST /jobs | | {"statement": "/* DROP */ DELETE FROM test.hidden"}
422 | root:         | POST /explain | | {"statement": "DROP TABLE test.open; DELETE FROM test.hidden"}
422 | root:         | POST /jobs | | {"statement": "DROP TABLE test.hidden", "window": "', @a = '"}
422 | root:         | POST /jobs | | {"statement": "DROP TABLE hidden", "database": "test`; -- "}
400 | root:         | POST /jobs | | {"statement": "DROP TABLE test.hidden", "postponed": true}
400 | root:         | POST /jobs?postpone=true | | $DROP
400 | root:         | POST /jobs | | {"statement": ["DROP TABLE test.hidden"]}
400 | root:         | POST /jobs | | {"statement": $DEEP
413 | root:         | POST /jobs | | {"statement": "DROP TABLE test.hidden $HUGE"}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn hostile_requests_are_refused_and_change_nothing() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    for sql in [
        "CREATE TABLE open (a INT)",
        "CREATE TABLE hidden (a INT)",
        "INSERT INTO hidden VALUES (1)",
        "ALTER TABLE hidden ADD INDEX i (a)",
        "CREATE USER ann IDENTIFIED BY 'right'",
        "GRANT SELECT ON test.open TO ann",
        "CREATE USER locked ACCOUNT LOCK",
        "CREATE USER secure REQUIRE SSL",
        "CREATE USER expired PASSWORD EXPIRE",
        "CREATE USER remote@'10.1.1.1'",
    ] {
        run(&mut conn, sql).await;
    }
    let newest = job::newest(&mut conn).await.id;
    let drop = r#"{"statement": "DROP TABLE test.hidden"}"#;
    let list = HOSTILE
        .trim()
        .replace("$DROP", drop)
        .replace("$JOB", &newest.to_string())
        .replace("$CONNECTION", &conn.id().to_string())
        .replace(
            "$COOKIE",
            &ConsoleClient::login(server.status_address(), "root", "")
                .await
                .cookie,
        )
        .replace("$DEEP", &"[".repeat(100_000))
        .replace("$HUGE", &" ".repeat(1 << 20));
    let mut wrong = Vec::new();
    for case in list.lines() {
        let cells: Vec<&str> = case.split('|').map(str::trim).collect();
        let answer = send(&server, cells[1], cells[2], cells[3], cells[4]).await;
        if answer.status.to_string() != cells[0] || answer.header("access-control-allow-origin").is_some() {
            wrong.push(format!("{case:.150}: {} {}", answer.status, answer.body));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_eq!(job::newest(&mut conn).await.id, newest);
    assert_eq!(
        value(&mut conn, "SELECT COUNT(*) FROM hidden FORCE INDEX (i)").await,
        "1"
    );
    // The same body succeeds in a valid request, so the requests above were rejected for the intended
    // reasons.
    call(&server, "POST /jobs", drop).await;
    job::wait_for_all(&mut conn, 300).await;
    assert_eq!(rows(&mut conn, "SHOW TABLES").await, [["open"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_credentials_are_bounded_and_sessions_end_with_their_account() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    let (before, long) = (server.log_bytes(), "a".repeat(50_000));
    assert_eq!(
        send(&server, &format!("{long}:x"), "GET /databases", "", "")
            .await
            .status,
        401
    );
    assert!(
        server.log_bytes() - before < 20_000,
        "the user name must not be logged"
    );
    let create = format!("CREATE USER l IDENTIFIED WITH caching_sha2_password BY '{long}'");
    assert_eq!(crate::support::error(&mut conn, &create).await.code, 1210);

    let create = "CREATE USER s IDENTIFIED WITH mysql_native_password BY 'p'";
    run(&mut conn, create).await;
    for change in [
        format!("DROP USER s; {create}"),
        "CREATE USER s@'127.0.0.1' ACCOUNT LOCK".into(),
    ] {
        let visitor = ConsoleClient::login(server.status_address(), "s", "p").await;
        assert_eq!(visitor.get("/tables").await.status, 200);
        run(&mut conn, &change).await;
        assert_ne!(visitor.get("/tables").await.status, 200, "{change}");
    }

    run(&mut conn, "SET GLOBAL sql_select_limit = 0").await;
    assert!(
        call(&server, "GET /databases", "")
            .await
            .to_string()
            .contains("test")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_subcommand_never_executes_statements() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(&mut conn, "CREATE TABLE t (a INT)").await;
    for (statement, exit) in [
        ("ALTER TABLE t ADD INDEX i (a); DROP TABLE t", 1),
        ("ALTER TABLE t ADD INDEX i (a);", 0),
        ("RENAME TABLE t TO u", 0),
        ("TRUNCATE t", 0),
    ] {
        let (mut command, port) = (crate::support::binary(), server.address().port().to_string());
        command.args(["explain", "--port", &port, "--database", "test", statement]);
        let (code, said) = crate::support::output(command, 60).await;
        assert_eq!(code, Some(exit), "{said}");
    }
    run(&mut conn, "SELECT * FROM t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_table_can_be_recovered_from_its_job_page() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    for sql in [
        "CREATE TABLE t (a INT)",
        "INSERT INTO t VALUES (7)",
        "DROP TABLE t",
    ] {
        run(&mut conn, sql).await;
    }
    let id = job::newest(&mut conn).await.id;
    let root = ConsoleClient::login(server.status_address(), "root", "").await;
    let page = root.get(&format!("/jobs/{id}")).await.body;
    assert!(page.contains("Recover the dropped data"), "{page}");
    let kept = "can be recovered for 24 h, 1 table is retained until then and uses about";
    assert!(page.contains(kept), "{page}");
    let recover = format!("RECOVER TABLE BY JOB {id}");
    let fields = |act| [("statement", recover.as_str()), ("act", act)];
    let explained = root.post("/change", &fields("explain")).await.body;
    assert!(
        explained.contains("<strong>recover table</strong> instant"),
        "{explained}"
    );
    assert!(rows(&mut conn, "SHOW TABLES").await.is_empty());
    assert_eq!(root.post("/change", &fields("run")).await.status, 303);
    assert_eq!(value(&mut conn, "SELECT a FROM t").await, "7");
    // The data that is retained for undo now belongs to the second DROP TABLE, so the page of the first DROP
    // TABLE job must not offer recovery.
    run(&mut conn, "DROP TABLE t").await;
    let page = root.get(&format!("/jobs/{id}")).await.body;
    assert!(
        !page.contains("Recover the dropped data") && !page.contains(kept),
        "{page}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn flashback_database_in_the_console_requires_privileges_on_its_tables() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    for sql in [
        "CREATE USER ann IDENTIFIED BY 'a'",
        "GRANT ALL ON hers.* TO ann",
        "CREATE DATABASE d",
        "CREATE TABLE d.t (a INT)",
        "INSERT INTO d.t VALUES (7)",
        "DROP DATABASE d",
    ] {
        run(&mut conn, sql).await;
    }
    let id = job::newest(&mut conn).await.id;
    let ann = ConsoleClient::login(server.status_address(), "ann", "a").await;
    let taking = [("statement", "FLASHBACK DATABASE d TO hers"), ("act", "run")];
    assert_ne!(ann.post("/change", &taking).await.status, 303);
    let root = ConsoleClient::login(server.status_address(), "root", "").await;
    let page = root.get(&format!("/jobs/{id}")).await.body;
    assert!(page.contains(&format!("DATABASE+%60d%60+BY+JOB+{id}")), "{page}");
    let flashback = format!("FLASHBACK DATABASE `d` BY JOB {id}");
    let fields = [("statement", flashback.as_str()), ("act", "run")];
    assert_eq!(root.post("/change", &fields).await.status, 303);
    assert_eq!(value(&mut conn, "SELECT a FROM d.t").await, "7");
}

#[tokio::test(flavor = "multi_thread")]
async fn privileges_on_a_recreated_database_do_not_cover_its_dropped_tables() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    for sql in [
        "CREATE DATABASE d",
        "CREATE TABLE d.salaries (a INT)",
        "INSERT INTO d.salaries VALUES (7)",
        "DROP TABLE d.salaries",
        "DROP DATABASE d",
        "CREATE DATABASE d",
        "CREATE USER ann IDENTIFIED BY 'a'",
        "GRANT ALL ON d.* TO ann",
    ] {
        run(&mut conn, sql).await;
    }
    let recover = [("statement", "RECOVER TABLE d.salaries"), ("act", "run")];
    let ann = ConsoleClient::login(server.status_address(), "ann", "a").await;
    assert!(!ann.get("/").await.body.contains("salaries"));
    assert_ne!(ann.post("/change", &recover).await.status, 303);
    let root = ConsoleClient::login(server.status_address(), "root", "").await;
    assert!(root.get("/").await.body.contains("salaries"));
    assert_eq!(root.post("/change", &recover).await.status, 303);
    assert_eq!(value(&mut conn, "SELECT a FROM d.salaries").await, "7");
}

#[tokio::test(flavor = "multi_thread")]
async fn truncate_job_page_recovers_the_rows_of_that_job_only() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    for sql in ["CREATE TABLE t (a INT)", "INSERT INTO t VALUES (7)", "TRUNCATE t"] {
        run(&mut conn, sql).await;
    }
    let id = job::newest(&mut conn).await.id;
    run(&mut conn, "INSERT INTO t VALUES (8)").await;
    run(&mut conn, "TRUNCATE t").await;
    let later = job::newest(&mut conn).await.id;
    let root = ConsoleClient::login(server.status_address(), "root", "").await;
    let page = root.get(&format!("/jobs/{id}")).await.body;
    assert!(page.contains(&format!("%60t%60+BY+JOB+{id}+TO+")), "{page}");
    run(&mut conn, &format!("FLASHBACK TABLE t BY JOB {id} TO t_before")).await;
    assert_eq!(value(&mut conn, "SELECT a FROM t_before").await, "7");
    // FLASHBACK TABLE checks privileges against the table name in the statement. It must therefore fail if
    // that name is not the name of the table that the given job dropped.
    let other = format!("FLASHBACK TABLE other BY JOB {later} TO u");
    assert_eq!(crate::support::error(&mut conn, &other).await.code, 8292);
}

#[tokio::test(flavor = "multi_thread")]
async fn conflicting_rows_are_shown_only_with_the_select_privilege() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    for sql in [
        "CREATE TABLE t (k VARCHAR(9), p INT, a INT, s TEXT, PRIMARY KEY (k, p)) PARTITION BY HASH (p) PARTITIONS 2",
        "INSERT INTO t VALUES ('x', 0, 7, NULL), ('y', 1, 7, REPEAT('s', 5000))",
        "CREATE USER ann, bob",
        "GRANT SELECT ON test.t TO ann",
        "GRANT SELECT (a), ALTER ON test.t TO bob",
    ] {
        run(&mut conn, sql).await;
    }
    let build = "ALTER TABLE t ADD UNIQUE u (a) GLOBAL";
    assert_eq!(crate::support::error(&mut conn, build).await.code, 1062);
    let line = format!("GET /jobs/{}/conflicts", job::newest(&mut conn).await.id);
    let seen_by = async |account: &str| {
        let answer = send(&server, account, &line, "", "").await;
        let answer: Value = serde_json::from_str(&answer.body).expect("JSON");
        let both = ["first_row", "second_row"].map(|column| answer["rows"][0][column].as_str());
        let mut both: Vec<String> = both.into_iter().flatten().map(str::to_owned).collect();
        both.sort();
        both
    };
    let long = format!("k='y', p=1, a=7, s='{}…'", "s".repeat(100));
    assert_eq!(seen_by("ann:").await, ["k='x', p=0, a=7, s=NULL", long.as_str()]);
    assert!(seen_by("bob:").await.is_empty());
    run(&mut conn, "DELETE FROM t WHERE k = 'y'").await;
    run(&mut conn, "RENAME TABLE t TO hidden").await;
    assert!(seen_by("ann:").await.is_empty());
    assert_eq!(seen_by("root:").await, ["k='x', p=0, a=7, s=NULL"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn check_violation_shows_the_row_as_literals_and_not_as_a_duplicate() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(
        &mut conn,
        "CREATE TABLE t (a INT, s TEXT, b VARBINARY(9), f BIT(9), e ENUM('NULL'))",
    )
    .await;
    run(
        &mut conn,
        r"INSERT INTO t VALUES (7, 'x'', y=\n', 0xFF00, 5, 'NULL')",
    )
    .await;
    let check = "ALTER TABLE t ADD CHECK (a < 7)";
    assert_eq!(crate::support::error(&mut conn, check).await.code, 3819);
    assert_eq!(
        value(
            &mut conn,
            "SELECT FIRST_ROW FROM information_schema.ddl_conflicts"
        )
        .await,
        r"a=7, s='x\', y=\n', b=x'FF00', f=b'101', e='NULL'"
    );
    let id = job::newest(&mut conn).await.id;
    let root = ConsoleClient::login(server.status_address(), "root", "").await;
    let page = root.get(&format!("/jobs/{id}")).await.body;
    assert!(
        page.contains("Conflicting values") && !page.contains("not unique"),
        "{page}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_show_startup_flags_and_differences_between_nodes() {
    let mut cluster = Cluster::start(1, &[], &["--slots", "2"]).await;
    cluster
        .add_node(&["--slots", "2", "--service-scope", "far"])
        .await;
    let near = &cluster.nodes[0];
    let found = async |search: &str| {
        let answer = call(near, &format!("GET /settings/nodes?search={search}"), "").await;
        let rows = answer["rows"].as_array().expect("rows").iter();
        rows.map(|row| json!([row["value"], row["source"], row["differs_by_node"]]))
            .collect::<Vec<_>>()
    };
    assert_eq!(found("slots").await, vec![json!(["2", "flag", "NO"]); 2]);
    assert_eq!(found("service-scope").await, [json!(["far", "flag", "YES"])]);
    assert!(found("version").await.is_empty());
    let root = ConsoleClient::login(near.status_address(), "root", "").await;
    let page = root.get("/settings?search=slots").await.body;
    assert!(page.contains("one per CPU core"), "{page}");
    run(
        &mut near.connect().await,
        "SET GLOBAL tidb_service_scope = 'near'",
    )
    .await;
    let scopes = found("tidb_service_scope").await;
    assert!(scopes.contains(&json!(["near", "variable", "YES"])), "{scopes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn standalone_node_lease_never_expires() {
    let server = Server::start().await;
    let ends = "SELECT COUNT(*), COUNT(LEASE_END) FROM information_schema.cluster_info";
    assert_eq!(rows(&mut server.connect().await, ends).await, [["1", "0"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_subcommand_lists_unfinished_jobs_first() {
    let server = Server::with_small_slots().await;
    let mut conn = server.connect().await;
    let (id, _hold) = slow_build(&server, &mut conn).await;
    run(&mut conn, &format!("ADMIN PAUSE DDL JOBS {id}")).await;
    run(&mut conn, "CREATE TABLE later (a INT)").await;
    let port = server.address().port().to_string();
    let jobs = |flags: &[&str]| {
        let mut command = crate::support::binary();
        command.args(["jobs", "--port", &port]).args(flags);
        crate::support::output(command, 60)
    };
    let (code, said) = jobs(&[]).await;
    let first = said.lines().nth(1).unwrap_or_default();
    assert!(
        code == Some(0) && first.contains("test.w") && first.contains("paus"),
        "{said}"
    );
    let (_, said) = jobs(&["--json", "--last", "1"]).await;
    let listed: Vec<Value> = serde_json::from_str(&said).expect("a list");
    assert_eq!(listed.len(), 2, "{said}");
    assert_eq!(listed[0]["job_id"], id, "{said}");
    assert_eq!(listed[1]["table_name"], "later", "{said}");
}
