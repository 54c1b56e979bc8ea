//! Tests the web console over HTTP: page contents, actions and access control.

mod api;
mod browser;
mod job_control;
mod pages;
mod programs;
mod scalability;
mod statements;
mod webhooks;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ilmenite_testkit::assert_time_limit;
use mysql_async::Conn;
use tokio::io::AsyncReadExt;

use crate::support::hold::{Hold, INGEST};
use crate::support::http::{ConsoleClient, TestHttpResponse, form, request, request_from};
use crate::support::load::create;
use crate::support::{Server, job, required_program, rows, run, value, within};

const PAGES: [&str; 14] = [
    "/",
    "/overview",
    "/jobs/1",
    "/change",
    "/tables",
    "/tables?database=test",
    "/statements",
    "/statements/slow",
    "/statements/running",
    "/statements/0",
    "/migrations",
    "/replication",
    "/nodes",
    "/settings",
];

/// Starts a throttled index build. Returns its job id, and a guard that keeps all builds from finishing.
async fn slow_build(server: &Server, conn: &mut Conn) -> (i64, Hold) {
    let hold = Hold::at(INGEST, [server]);
    let uri = server.objects_uri();
    run(conn, &format!("SET GLOBAL tidb_cloud_storage_uri = '{uri}'")).await;
    create(conn, 20_000).await;
    run(conn, "SET GLOBAL tidb_ddl_reorg_max_write_speed = 50000").await;
    run(conn, "SET ilmenite_ddl_async = ON").await;
    let id: i64 = value(conn, "ALTER TABLE w ADD INDEX i_c (c)")
        .await
        .parse()
        .expect("an id");
    let phase = format!("SELECT COUNT(START_TIME) FROM information_schema.ddl_subtasks WHERE JOB_ID = {id}");
    let deadline = Instant::now() + Duration::from_secs(120);
    while value(conn, &phase).await == "0" {
        assert!(Instant::now() < deadline, "the build did not start");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    (id, hold)
}

fn leads_to_login(answer: &TestHttpResponse) -> bool {
    let location = answer.header("location").unwrap_or_default();
    answer.status == 303 && location.starts_with("/login")
}

#[tokio::test(flavor = "multi_thread")]
async fn console_can_explain_run_pause_and_cancel_a_schema_change() {
    within(600, "the test", async {
        let server = Server::with_small_slots().await;
        let mut conn = server.connect().await;
        let root = ConsoleClient::login(server.status_address(), "root", "").await;
        assert!(root.get("/").await.body.contains("There are no jobs yet"));
        let (id, hold) = slow_build(&server, &mut conn).await;

        let list = root.get("/").await.body;
        assert!(
            list.contains(&format!("/jobs/{id}")) && list.contains("test.w"),
            "{list}"
        );
        let path = format!("/jobs/{id}");
        let page = root.get(&path).await.body;
        for part in [
            "<progress",
            "<svg",
            "read-index",
            "Pause",
            "ADD INDEX i_c",
            "data-follow",
        ] {
            assert!(page.contains(part), "{part}: {page}");
        }

        let state = format!("SELECT STATE FROM information_schema.ddl_jobs WHERE JOB_ID = {id}");
        assert_eq!(root.post(&path, &[("act", "pause")]).await.status, 303);
        job::wait_for(&mut conn, id, 300, "paused", |job| job.state == "paused").await;
        let again = root.post(&path, &[("act", "pause")]).await;
        assert_eq!(again.status, 422, "{again:?}");
        assert!(
            again.body.contains("already paused") || again.body.contains("paused"),
            "{again:?}"
        );
        assert!(root.get(&path).await.body.contains("Resume"));
        assert_eq!(root.post(&path, &[("act", "resume")]).await.status, 303);
        job::wait_for(&mut conn, id, 300, "running", |job| job.state == "running").await;
        let speed = [("act", "speed"), ("threads", "2"), ("write_speed", "40000")];
        assert_eq!(root.post(&path, &speed).await.status, 303);
        let comments = job::by_id(&mut conn, id).await.comments;
        assert!(
            comments.contains("thread=2") && comments.contains("max_write_speed=40000"),
            "{comments}"
        );
        assert_eq!(root.post(&path, &[("act", "cancel")]).await.status, 303);
        job::wait_for(&mut conn, id, 300, "the job to finish", job::Job::is_over).await;
        assert_ne!(value(&mut conn, &state).await, "synced");
        drop(hold);
        run(&mut conn, "SET GLOBAL tidb_ddl_reorg_max_write_speed = 0").await;

        // Submit a statement in the console and follow the redirect to its job.
        let change = [
            ("database", "test"),
            ("statement", "ALTER TABLE w ADD INDEX i_new (c)"),
        ];
        let plan = root
            .post("/change", &[&change[..], &[("act", "explain")]].concat())
            .await;
        assert_eq!(plan.status, 200);
        assert!(
            plan.body.contains("index i_new") && plan.body.contains(">Run<"),
            "{}",
            plan.body
        );
        let before = job::newest(&mut conn).await.id;
        let ran = root
            .post("/change", &[&change[..], &[("act", "run")]].concat())
            .await;
        let location = ran.header("location").expect("a redirect to the job").to_owned();
        let new: i64 = location.trim_start_matches("/jobs/").parse().expect("a job");
        assert!(new > before);
        job::wait_for(&mut conn, new, 300, "the job to finish", |job| {
            job.state == "synced"
        })
        .await;
        assert!(root.get(&location).await.body.contains("synced"));
        let tables = root.get("/tables?database=test").await.body;
        assert!(
            tables.contains("i_new") && !tables.contains("varchar"),
            "{tables}"
        );
        let columns = root.get("/tables?database=test&table=w").await.body;
        assert!(
            columns.contains("varchar") && columns.contains("Add an index"),
            "{columns}"
        );
        assert!(root.get(&location).await.body.contains("Undo"));
        assert_eq!(root.post(&location, &[("act", "undo")]).await.status, 303);
        job::wait_for_all(&mut conn, 300).await;
        assert!(root.get(&location).await.body.contains("This change was undone"));
        let tables = root.get("/tables?database=test").await.body;
        assert!(!tables.contains("i_new"), "{tables}");
        for page in PAGES {
            let answer = root.get(page).await;
            assert_eq!(answer.status, 200, "{page}");
            assert!(!answer.body.contains("Error "), "{page}: {}", answer.body);
            assert!(
                answer.body.len() < 100 << 10,
                "{page} has {} bytes",
                answer.body.len()
            );
        }
    })
    .await;
}

/// Reads from `socket` into `seen` until `seen` contains `part`.
async fn read_until(socket: &mut tokio::net::TcpStream, seen: &mut Vec<u8>, part: &str) {
    while !String::from_utf8_lossy(seen).contains(part) {
        let read = socket.read_buf(seen).await.expect("the read succeeds");
        assert!(read > 0, "no {part}: {}", String::from_utf8_lossy(seen));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn live_page_streams_updates_until_logout() {
    within(600, "the test", async {
        let server = Server::with_small_slots().await;
        let mut conn = server.connect().await;
        run(&mut conn, "CREATE TABLE t (a INT PRIMARY KEY, b INT)").await;
        let root = ConsoleClient::login(server.status_address(), "root", "").await;
        let (to, cookie) = (server.status_address(), &root.cookie);
        let mut page = crate::support::raw_client::RawMysqlClient {
            socket: tokio::net::TcpStream::connect(to)
                .await
                .expect("the endpoint is listening"),
        };
        let headers = format!("Host: {to}\r\nCookie: {cookie}\r\nAccept: text/event-stream");
        let get = format!("GET / HTTP/1.1\r\nConnection: close\r\n{headers}\r\n\r\n");
        page.send_bytes(get.as_bytes()).await;
        let mut seen = Vec::new();
        read_until(&mut page.socket, &mut seen, "data:").await;
        run(&mut conn, "ALTER TABLE t ADD INDEX i_followed (b)").await;
        // The job must appear before the periodic refresh, which redraws an idle page after ten seconds.
        let shown = read_until(&mut page.socket, &mut seen, "add index");
        let began = Instant::now();
        within(60, "showing the job", shown).await;
        assert_time_limit(began.elapsed(), Duration::from_secs(8), "showing the job");
        assert_eq!(root.post("/logout", &[]).await.status, 303);
        run(&mut conn, "ALTER TABLE t DROP INDEX i_followed").await;
        let end = within(60, "the stream's end", page.socket.read_to_end(&mut seen)).await;
        end.expect("the read succeeds");
        let events = String::from_utf8_lossy(&seen);
        assert!(events.contains("content-type: text/event-stream\r\n"), "{events}");
        assert!(!events.contains("drop index"), "{events}");
    })
    .await;
}

/// Guards against cross-site request forgery, DNS rebinding to a console on localhost, and pages that respond
/// without a session.
#[tokio::test(flavor = "multi_thread")]
async fn console_rejects_requests_without_a_valid_session() {
    within(600, "the test", async {
        let server = Server::start().await;
        let to = server.status_address();
        let root = ConsoleClient::login(to, "root", "").await;
        let get = async |path: &str, cookie: &str| {
            request(to, &format!("GET {path}"), &[("Cookie", cookie)], "").await
        };
        let (name, secret) = root.cookie.split_once('=').expect("a cookie");
        for page in PAGES {
            for cookie in [
                "",
                "ilmenite=",
                &format!("{name}="),
                &format!("{name}={}", &secret[1..]),
                &format!("other={secret}"),
            ] {
                let answer = get(page, cookie).await;
                assert!(leads_to_login(&answer), "{page} with {cookie}: {answer:?}");
            }
        }
        for path in ["/jobs/1", "/change", "/kill", "/logout"] {
            assert!(
                leads_to_login(&request(to, &format!("POST {path}"), &[], "act=x").await),
                "{path}"
            );
        }
        // A session cookie is valid only from the IP address to which it was issued.
        let headers = [("Cookie", root.cookie.as_str())];
        let elsewhere = request_from([127, 0, 0, 2].into(), to, "GET /", &headers, "").await;
        assert!(leads_to_login(&elsewhere), "{elsewhere:?}");
        assert_eq!(root.get("/").await.status, 200);

        // Reject foreign host names that resolve to this server (DNS rebinding).
        for host in ["evil.example", "127.0.0.1.evil.example", "evil.example:10080", ""] {
            for path in ["/", "/login", "/status", "/metrics", "/api/v1/jobs"] {
                let headers = [("Host", host), ("Cookie", root.cookie.as_str())];
                let answer = request(to, &format!("GET {path}"), &headers, "").await;
                assert_eq!(answer.status, 421, "{path} of {host:?}: {answer:?}");
            }
        }

        // Reject form submissions that do not come from the console's own page (CSRF).
        let act = |token: &str| form(&[("token", token), ("act", "statement"), ("connection", "1")]);
        let other = ConsoleClient::login(to, "root", "").await;
        let origin = format!("http://{to}");
        for (headers, token) in [
            (vec![], ""),
            (vec![], "0"),
            (vec![], other.token.as_str()),
            (vec![("Origin", "http://evil.example")], root.token.as_str()),
            (vec![("Origin", "http://127.0.0.1:1")], root.token.as_str()),
            (vec![("Origin", "null")], root.token.as_str()),
            (vec![("Sec-Fetch-Site", "cross-site")], root.token.as_str()),
            (vec![("Origin", origin.as_str())], ""),
        ] {
            let headers = [&headers[..], &[("Cookie", root.cookie.as_str())]].concat();
            let answer = request(to, "POST /kill", &headers, &act(token)).await;
            assert_eq!(answer.status, 403, "{headers:?} {token}: {answer:?}");
        }
        let foreign = [("Origin", "http://evil.example")];
        let login = form(&[("user", "root"), ("password", "")]);
        assert_eq!(request(to, "POST /login", &foreign, &login).await.status, 403);
        let away = form(&[("user", "root"), ("next", "//evil.example/")]);
        let answer = request(to, "POST /login", &[], &away).await;
        assert_eq!(answer.header("location"), Some("/"));

        // Send oversized and malformed requests.
        let huge = "x".repeat(2 << 20);
        let answer = root.post("/change", &[("statement", &huge)]).await;
        assert_eq!(answer.status, 413, "{}", answer.status);
        assert_eq!(
            root.get(&format!("/?search={}", "x".repeat(60_000))).await.status,
            200
        );
        assert_eq!(
            request(to, "DELETE /jobs/1", &[("Cookie", &root.cookie)], "")
                .await
                .status,
            405
        );
        assert_eq!(root.get("/jobs/1%20OR%201").await.status, 400);
        assert_eq!(root.get("/assets/../status").await.status, 404);

        // Pages are never cached. The stylesheet is cached only under the versioned URL that this build's
        // pages link to.
        let page = root.get("/").await;
        assert_eq!(page.header("cache-control"), Some("no-store"));
        let mut quoted = page.body.split('"');
        let style = quoted.find(|text| text.starts_with("/assets/style.css"));
        let kept = root.get(style.expect("a style")).await;
        assert_eq!(kept.header("cache-control"), Some("max-age=31536000, immutable"));
        let of_another = root.get("/assets/style.css?0123456789abcdef").await;
        assert_eq!(of_another.header("cache-control"), Some("no-store"));

        // The internal endpoints accept only authenticated nodes, so other clients cannot wake this node or
        // send it shuffle data.
        for headers in [
            vec![],
            vec![("Authorization", "Bearer ")],
            vec![("Authorization", "Bearer 00")],
        ] {
            assert_eq!(request(to, "POST /wake/63", &headers, "").await.status, 401);
            assert_eq!(request(to, "POST /shuffle", &headers, "rows").await.status, 401);
        }

        assert_eq!(root.post("/logout", &[]).await.status, 303);
        assert!(leads_to_login(&root.get("/").await), "a cookie from before");
        assert_eq!(other.get("/").await.status, 200);
    })
    .await;
}

/// The console enforces REQUIRE SSL and the same privileges as SQL, including for job actions. A session ends
/// when its account is locked or dropped, or its password changes.
#[tokio::test(flavor = "multi_thread")]
async fn console_enforces_account_privileges() {
    within(600, "the test", async {
        let server = Server::start().await;
        let to = server.status_address();
        let mut conn = server.connect().await;
        for sql in [
            "CREATE TABLE mine (a INT PRIMARY KEY, b INT)",
            "CREATE TABLE secret (a INT PRIMARY KEY, b INT)",
            "ALTER TABLE mine ADD INDEX i (b)",
            "ALTER TABLE secret ADD INDEX i (b)",
            "CREATE USER ann IDENTIFIED WITH caching_sha2_password BY 'right'",
            "GRANT SELECT ON test.mine TO ann",
        ] {
            run(&mut conn, sql).await;
        }
        let wrong = form(&[("user", "ann"), ("password", "wrong")]);
        let answer = request(to, "POST /login", &[], &wrong).await;
        assert_eq!((answer.status, answer.header("set-cookie")), (401, None));
        assert!(answer.body.contains("Access denied"), "{answer:?}");

        run(&mut conn, "CREATE USER bob IDENTIFIED BY '' REQUIRE SSL").await;
        let in_clear = request(to, "POST /login", &[], &form(&[("user", "bob")])).await;
        assert_eq!((in_clear.status, in_clear.header("set-cookie")), (401, None));

        let ann = ConsoleClient::login(to, "ann", "right").await;
        let jobs = ann.get("/").await.body;
        assert!(
            jobs.contains("test.mine") && !jobs.contains("test.secret"),
            "{jobs}"
        );
        assert!(
            ann.get("/nodes")
                .await
                .body
                .contains("Your account lacks the privilege")
        );
        let id = job::newest(&mut conn).await.id;
        assert!(
            ann.get(&format!("/jobs/{id}"))
                .await
                .body
                .contains("This job does not exist")
        );
        let refused = ann.post(&format!("/jobs/{id}"), &[("act", "pause")]).await;
        assert_eq!(refused.status, 422, "{refused:?}");
        let drop = [
            ("database", "test"),
            ("statement", "DROP TABLE mine"),
            ("act", "run"),
        ];
        assert_eq!(ann.post("/change", &drop).await.status, 422);
        assert_eq!(rows(&mut conn, "SHOW TABLES LIKE 'mine'").await.len(), 1);

        // Privilege changes apply to an existing session.
        run(&mut conn, "GRANT PROCESS ON *.* TO ann").await;
        assert!(ann.get("/nodes").await.body.contains("DDL owner"));
        run(&mut conn, "REVOKE PROCESS ON *.* FROM ann").await;
        run(&mut conn, "REVOKE SELECT ON test.mine FROM ann").await;
        assert!(!ann.get("/").await.body.contains("test.mine"));
        run(&mut conn, "ALTER USER ann ACCOUNT LOCK").await;
        assert!(leads_to_login(&ann.get("/").await));
        run(&mut conn, "ALTER USER ann ACCOUNT UNLOCK").await;
        assert!(
            leads_to_login(&ann.get("/").await),
            "unlocking must not restore the session"
        );
        for change in ["ALTER USER ann IDENTIFIED BY 'new'", "DROP USER ann"] {
            run(&mut conn, "ALTER USER ann IDENTIFIED BY 'right'").await;
            let ann = ConsoleClient::login(to, "ann", "right").await;
            run(&mut conn, change).await;
            assert!(leads_to_login(&ann.get("/").await), "{change}");
        }
    })
    .await;
}

/// Guards against cross-site scripting: object names, errors and EXPLAIN output must be HTML-escaped.
#[tokio::test(flavor = "multi_thread")]
async fn console_prevents_html_and_sql_injection() {
    within(600, "the test", async {
        let server = Server::start().await;
        let mut conn = server.connect().await;
        run(&mut conn, "CREATE DATABASE `a&b\"<i>'`").await;
        run(&mut conn, "CREATE TABLE `a&b\"<i>'`.`<script>alert(1)</script>` (a INT PRIMARY KEY, `b``'\\\\` INT)").await;
        run(&mut conn, "ALTER TABLE `a&b\"<i>'`.`<script>alert(1)</script>` ADD INDEX `</td><b>` (`b``'\\\\`), ADD INDEX `x` (`b``'\\\\`)").await;
        let root = ConsoleClient::login(server.status_address(), "root", "").await;
        let id = job::newest(&mut conn).await.id;
        let tables = form(&[("database", "a&b\"<i>'")]);
        for path in [
            "/".to_owned(),
            format!("/jobs/{id}"),
            format!("/tables?{tables}"),
            "/statements".into(),
            "/statements/%3Cscript%3Ealert(1)".into(),
            "/?search=%22%3E%3Cscript%3Ealert(1)%3C%2Fscript%3E".into(),
            "/change?statement=%3C%2Ftextarea%3E%3Cscript%3Ealert(1)".into(),
        ] {
            let page = root.get(&path).await;
            assert_eq!(page.status, 200, "{path}");
            assert!(page.body.contains("&lt;script&gt;alert(1)"), "{path}: {}", page.body);
            for markup in ["<script>", "<b>", "<i>"] {
                assert!(!page.body.contains(markup), "{path}: {markup}");
            }
            let rules = page.header("content-security-policy").expect("a content security policy");
            assert!(rules.starts_with("default-src 'none'") && !rules.contains("unsafe"), "{rules}");
        }

        // User input must not allow SQL injection either.
        assert!(root.get("/?search=%27%20OR%201%3D1%20--%20").await.body.contains("No jobs match"));
        assert!(root.get("/?search=%5C%27%20OR%201%3D1%20--%20").await.body.contains("No jobs match"));
        run(&mut conn, "CREATE TABLE t (a INT PRIMARY KEY)").await;
        run(&mut conn, "INSERT INTO t VALUES (1)").await;
        run(&mut conn, "LOCK TABLES t WRITE").await;
        run(&mut conn, "UNLOCK TABLES").await;
        assert!(!root.get("/").await.body.contains("lock table"));
        assert!(root.get("/?search=lock").await.body.contains("unlock table"));
        for statement in ["ANALYZE DELETE FROM t", "DELETE FROM t", "", "/* ALTER */ DELETE FROM t", "DROP TABLE t; DROP TABLE t"] {
            let fields = [("database", "test"), ("statement", statement), ("act", "run")];
            let answer = root.post("/change", &fields).await;
            assert_eq!(answer.status, 422, "{statement}: {answer:?}");
        }
        let fields = [("act", "statement"), ("connection", "1; DROP TABLE t")];
        root.post("/kill", &fields).await;
        let fields = [("act", "speed"), ("threads", "1, BATCH_SIZE = 32"), ("write_speed", "")];
        assert_eq!(root.post(&format!("/jobs/{id}"), &fields).await.status, 422);
        assert_eq!(value(&mut conn, "SELECT COUNT(*) FROM t").await, "1");
    })
    .await;
}

/// Returns a non-loopback IPv4 address of this machine, if it has one.
pub(crate) fn own_address() -> Option<std::net::IpAddr> {
    let output = std::process::Command::new("hostname").arg("-I").output().ok()?;
    let addresses = String::from_utf8(output.stdout).ok()?;
    let mut parsed = addresses
        .split_whitespace()
        .filter_map(|address| address.parse().ok());
    parsed.find(std::net::IpAddr::is_ipv4)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl and a non-loopback IPv4 address"]
async fn remote_requests_require_tls_and_authentication() {
    let own = own_address().expect("this test needs a non-loopback IPv4 address in `hostname -I`");
    let curl = required_program(&["curl"]);
    within(600, "the test", async {
        const TOKEN: &str = "what-a-scraper-shows";
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), TOKEN).expect("the write succeeds");
        let file_name = file.path().to_str().expect("a plain name");
        let server = Server::with_args(&["--host", "0.0.0.0", "--metrics-token-file", file_name]).await;
        let bearer = format!("Bearer {TOKEN}");
        let mut conn = server.connect().await;
        run(&mut conn, "CREATE USER watcher IDENTIFIED BY 'w'").await;
        let to = SocketAddr::new(own, server.status_address().port());
        for path in ["/", "/login", "/status", "/metrics", "/api/v1/jobs"] {
            let answer =
                request_from(own, to, &format!("GET {path}"), &[("Authorization", &bearer)], "").await;
            assert_eq!(answer.status, 308, "{path}: {answer:?}");
            assert_eq!(answer.header("location"), Some(&*format!("https://{to}{path}")));
        }
        assert_eq!(
            request_from(own, to, "POST /login", &[], "user=root")
                .await
                .status,
            403
        );

        let mut nameless = crate::support::raw_client::RawMysqlClient {
            socket: tokio::net::TcpStream::connect(to)
                .await
                .expect("the endpoint is listening"),
        };
        nameless.send_bytes(b"GET /login HTTP/1.0\r\n\r\n").await;
        let mut head = [0; 12];
        nameless.socket.read_exact(&mut head).await.expect("an answer");
        assert_eq!(
            &head, b"HTTP/1.0 421",
            "an unencrypted request without a Host header"
        );

        let ask = async |path: &str, how: &[&str]| {
            let mut command = std::process::Command::new(&curl);
            command.args(["--insecure", "--silent", "--write-out", " %{http_code}"]);
            command.args(how).arg(format!("https://{to}{path}"));
            crate::support::output(command, 60).await.1
        };
        assert!(ask("/status", &[]).await.ends_with(" 401"));
        for (path, token, status) in [
            ("/metrics", TOKEN, " 200"),
            ("/status", TOKEN, " 200"),
            ("/metrics", &TOKEN[1..], " 401"),
            ("/api/v1/jobs", TOKEN, " 401"),
        ] {
            let header = format!("Authorization: Bearer {token}");
            let seen = ask(path, &["--header", header.as_str()]).await;
            assert!(seen.ends_with(status), "{path} with {token}: {seen}");
        }
        assert!(!server.log().contains(TOKEN));
        let get = async |account: &str| ask("/status", &["--user", account]).await;
        assert!(get("watcher:wrong").await.ends_with(" 401"));
        assert!(get("watcher:w").await.ends_with(" 403"));
        run(&mut conn, "GRANT PROCESS ON *.* TO watcher").await;
        let seen = get("watcher:w").await;
        assert!(
            seen.contains("schema_version") && seen.ends_with(" 200"),
            "{seen}"
        );
    })
    .await;
}

#[tokio::test]
#[ignore = "needs bash"]
async fn bash_completion_completes_flags() {
    let mut bash = std::process::Command::new(required_program(&["bash"]));
    let script = r#"eval "$("$0" completions bash)"; COMP_WORDS=(ilmenite jobs --wa); COMP_CWORD=2
        _ilmenite ilmenite --wa jobs; echo "${COMPREPLY[@]}""#;
    bash.args(["-c", script, env!("CARGO_BIN_EXE_ilmenite")]);
    assert_eq!(crate::support::output(bash, 60).await.1.trim(), "--watch");
}
