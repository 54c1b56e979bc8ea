//! Tests DDL webhooks: the events that are delivered, and the handling of misbehaving receivers.

use axum::http::{HeaderMap, StatusCode, Uri};
use ring::hmac;
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};

use super::slow_build;
use crate::support::{Server, error, job, rows, run, value, within};

struct ReceivedWebhookCall {
    uri: Uri,
    headers: HeaderMap,
    body: String,
    answer: oneshot::Sender<StatusCode>,
}

struct Receiver {
    calls: mpsc::UnboundedReceiver<ReceivedWebhookCall>,
    /// The ids of events that this receiver has answered with a final response, and that the server should
    /// therefore not deliver again.
    settled: Vec<Value>,
}

impl Receiver {
    async fn of(server: &Server) -> Receiver {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
            .await
            .expect("a free port");
        let address = listener.local_addr().expect("an address");
        let (called, calls) = mpsc::unbounded_channel();
        let handler = move |uri: Uri, headers: HeaderMap, body: String| async move {
            let (answer, status) = oneshot::channel();
            let _ = called.send(ReceivedWebhookCall {
                uri,
                headers,
                body,
                answer,
            });
            (
                status.await.unwrap_or(StatusCode::OK),
                [("location", "/elsewhere")],
            )
        };
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(handler)).into_future());
        let set =
            format!("SET GLOBAL ilmenite_ddl_webhook_url = 'http://{address}/hush?signing-key=hush2&a=b'");
        run(&mut server.connect().await, &set).await;
        Receiver {
            calls,
            settled: Vec::new(),
        }
    }

    /// Receives the next event and asserts that it has the type `event` and a valid signature. Returns the
    /// event and the channel for its response.
    async fn next(&mut self, event: &str) -> (Value, oneshot::Sender<StatusCode>) {
        loop {
            let call = within(90, event, self.calls.recv())
                .await
                .expect("the endpoint is listening");
            assert_eq!(call.uri, "/hush?a=b");
            let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, b"hush2"), call.body.as_bytes());
            assert_eq!(
                call.headers["x-ilmenite-signature"],
                format!("sha256={}", hex::encode(signature))
            );
            let message: Value = serde_json::from_str(&call.body).expect("JSON");
            // On a busy machine a response may reach the server too late and cause a redelivery, so skip
            // events that already got a final response.
            if !self.settled.contains(&message["id"]) {
                assert_eq!(message["event"], event, "{message}");
                return (message, call.answer);
            }
        }
    }

    async fn answer(&mut self, event: &str, status: StatusCode) -> Value {
        let (message, answer) = self.next(event).await;
        let _ = answer.send(status);
        if !status.is_server_error() {
            self.settled.push(message["id"].clone());
        }
        message
    }

    /// Acknowledges the next event, which must have the type `event`, and returns its `reason` field.
    async fn reason(&mut self, event: &str) -> String {
        self.answer(event, StatusCode::OK).await["reason"].to_string()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn webhook_receives_job_lifecycle_events() {
    let server = Server::with_small_slots().await;
    let (mut conn, mut other) = (server.connect().await, server.connect().await);
    let mut hook = Receiver::of(&server).await;
    let (id, hold) = slow_build(&server, &mut conn).await;
    hook.reason("queued").await;
    assert_eq!(
        hook.answer("done", StatusCode::OK).await["job"]["job_type"],
        "create table"
    );
    assert_eq!(hook.answer("queued", StatusCode::OK).await["job"]["job_id"], id);
    run(&mut conn, "SET GLOBAL ilmenite_ddl_max_time_percent = 50").await;
    assert!(hook.reason("throttled").await.contains("throttled to"));
    run(&mut conn, "SET GLOBAL ilmenite_ddl_max_time_percent = 100").await;
    run(&mut conn, &format!("ADMIN PAUSE DDL JOBS {id}")).await;
    assert!(hook.reason("paused").await.contains("ADMIN PAUSE"));
    run(&mut conn, &format!("ADMIN CANCEL DDL JOBS {id}")).await;
    assert!(hook.reason("failed").await.contains("ancelled"));

    drop(hold);
    run(&mut conn, "SET GLOBAL tidb_ddl_reorg_max_write_speed = 0").await;
    run(&mut conn, "SET ilmenite_ddl_postpone_publish = ON").await;
    // Table locks run as jobs but are not schema changes, so they must not produce events.
    for sql in [
        "LOCK TABLES w READ",
        "UNLOCK TABLES",
        "BEGIN",
        "DELETE FROM w WHERE id = 1",
    ] {
        run(&mut other, sql).await;
    }
    let id = value(&mut conn, "ALTER TABLE w ADD INDEX i (k)").await;
    hook.reason("queued").await;
    assert!(
        hook.reason("blocked")
            .await
            .contains(&format!("connection {}", other.id()))
    );
    run(&mut other, "COMMIT").await;
    hook.reason("postponed").await;
    run(&mut conn, &format!("ADMIN COMPLETE DDL JOBS {id}")).await;
    hook.reason("done").await;
}

/// Guards against webhook events that are lost in a server restart, and against one hanging webhook call that
/// blocks all later events.
#[tokio::test(flavor = "multi_thread")]
async fn events_are_redelivered_after_a_receiver_hang_or_a_server_crash() {
    let mut server = Server::start().await;
    let mut conn = server.connect().await;
    let mut hook = Receiver::of(&server).await;
    run(&mut conn, "CREATE TABLE t (a INT)").await;
    assert_eq!(
        job::newest(&mut conn).await.state,
        "synced",
        "the job must not wait for the webhook"
    );
    let (first, _unanswered) = hook.next("queued").await;
    assert_eq!(
        hook.answer("queued", StatusCode::BAD_GATEWAY).await["id"],
        first["id"]
    );
    let _unanswered = hook.next("queued").await;
    server.kill();
    server.restart().await;
    assert_eq!(hook.answer("queued", StatusCode::OK).await["id"], first["id"]);
    hook.reason("done").await;
}

/// Guards against server-side request forgery through link-local addresses or redirects, and against leaks of
/// the URL's secrets.
#[tokio::test(flavor = "multi_thread")]
async fn webhook_rejects_invalid_urls_ignores_redirects_and_hides_secrets() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    for url in ["http://[/hush", "ftp://127.0.0.1/"] {
        let set = format!("SET GLOBAL ilmenite_ddl_webhook_url = '{url}'");
        assert_eq!(error(&mut conn, &set).await.code, 1231, "{url}");
    }
    let mut hook = Receiver::of(&server).await;
    run(&mut conn, "CREATE TABLE t (a INT)").await;
    hook.answer("queued", StatusCode::TEMPORARY_REDIRECT).await;
    hook.reason("done").await;
    let mut seen = server.log();
    assert!(seen.contains("the webhook returned HTTP status 307"));
    for sql in [
        "SELECT @@ilmenite_ddl_webhook_url",
        "SHOW GLOBAL VARIABLES",
        "SELECT * FROM information_schema.variables_info",
        "SELECT * FROM information_schema.statements_summary",
    ] {
        seen += &rows(&mut conn, sql).await.concat().join("\n");
    }
    assert_eq!(seen.lines().find(|line| line.contains("hush")), None);
}
