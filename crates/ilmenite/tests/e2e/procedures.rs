//! Tests stored procedures through the wire protocol: result sets, OUT parameters, KILL and security
//! contexts.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};

use crate::support::raw_client::RawMysqlClient;
use crate::support::{Server, code, error, rows, run, value, wait_until, within};

const CLIENT_MULTI_RESULTS: u32 = 1 << 17;
const CLIENT_PS_MULTI_RESULTS: u32 = 1 << 18;
const SERVER_MORE_RESULTS_EXISTS: u16 = 1 << 3;
const SERVER_PS_OUT_PARAMS: u16 = 1 << 12;

/// Reads a whole response, and returns the flags about further results in each of its EOF packets.
async fn eof_flags(client: &mut RawMysqlClient) -> Vec<u16> {
    let (mut flags, mut is_in_result_set) = (Vec::new(), false);
    loop {
        let (_, packet) = client.read().await.expect("a packet");
        match packet[..] {
            [0xff, ..] => panic!("{}", String::from_utf8_lossy(&packet)),
            [0, ..] if !is_in_result_set => return flags,
            [0xfe, _, _, low, high] => {
                let status = u16::from_le_bytes([low, high]);
                flags.push(status & (SERVER_MORE_RESULTS_EXISTS | SERVER_PS_OUT_PARAMS));
                is_in_result_set = flags.len() % 2 == 1;
            }
            _ => is_in_result_set = true,
        }
    }
}

async fn check_result_sets(server: &Server, conn: &mut Conn) {
    let create = "CREATE PROCEDURE p(a INT, OUT b VARCHAR(9), INOUT c DECIMAL(4,1)) \
                  BEGIN SELECT a; SET b = CONCAT('b', a), c = c + 0.5; END";
    run(conn, create).await;
    // The last result set of a prepared CALL has the OUT parameters.
    let mut result = conn.exec_iter("CALL p(?, ?, ?)", (1, 0, 2)).await.unwrap();
    assert_eq!(result.collect::<i32>().await.unwrap(), [1]);
    let outputs: Vec<Row> = result.collect().await.unwrap();
    result.drop_result().await.unwrap();
    assert_eq!(outputs[0].get::<String, _>("b").unwrap(), "b1");
    assert_eq!(outputs[0].get::<String, _>("c").unwrap(), "2.5");

    let flags = CLIENT_MULTI_RESULTS | CLIENT_PS_MULTI_RESULTS;
    let (mut raw, _) = RawMysqlClient::log_in(server.address(), "root", flags).await;
    raw.send(0, b"\x16CALL test.p(1, ?, @c)").await;
    // The response has the statement's ID, one parameter definition and an EOF packet.
    let (_, prepared) = raw.read().await.unwrap();
    raw.read().await.unwrap();
    raw.read().await.unwrap();
    // The request asks for a cursor, which a CALL does not open, and binds the parameter to NULL.
    let execute = [&[0x17], &prepared[1..5], &[1, 1, 0, 0, 0, 1, 1, 6, 0]].concat();
    raw.send(0, &execute).await;
    let (more, out) = (
        SERVER_MORE_RESULTS_EXISTS,
        SERVER_MORE_RESULTS_EXISTS | SERVER_PS_OUT_PARAMS,
    );
    assert_eq!(eof_flags(&mut raw).await, [more, more, out, out]);

    let mut single = RawMysqlClient::logged_in(server.address()).await;
    assert_eq!(single.query("CALL test.p(1, @b, @c)").await, 1312);
    run(conn, "CREATE PROCEDURE quiet() DO 1").await;
    assert_eq!(single.query("CALL test.quiet()").await, 0);

    // A handler ends the result set of a query that fails after it has sent rows.
    run(conn, "CREATE TABLE t (id INT PRIMARY KEY)").await;
    let fill = "INSERT INTO t WITH RECURSIVE r (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM r WHERE n < 99) \
                SELECT a.n * 100 + b.n FROM r a, r b";
    run(conn, fill).await;
    let partial = "CREATE PROCEDURE partial() BEGIN DECLARE CONTINUE HANDLER FOR 1690 SELECT -1; \
                   SELECT 9223372036854765808 + id + 1 FROM t ORDER BY id; END";
    run(conn, partial).await;
    let mut result = conn.query_iter("CALL partial()").await.unwrap();
    assert!(result.collect::<i64>().await.unwrap().len() > 1);
    assert_eq!(result.collect::<i64>().await.unwrap(), [-1]);
    result.drop_result().await.unwrap();

    let signal = "SIGNAL SQLSTATE '45123' SET MYSQL_ERRNO = 30001, MESSAGE_TEXT = 'custom'";
    let signalled = error(conn, signal).await;
    assert_eq!(
        (signalled.code, &*signalled.state, &*signalled.message),
        (30001, "45123", "custom")
    );
}

async fn check_loops_can_be_stopped(server: &Server, conn: &mut Conn) {
    let body = "BEGIN DECLARE CONTINUE HANDLER FOR SQLEXCEPTION, 1317, 3024 BEGIN END; \
                LOOP BEGIN END; END LOOP;";
    run(conn, &format!("CREATE PROCEDURE spin() {body} END")).await;
    let function = format!("CREATE FUNCTION spinning() RETURNS INT NO SQL {body} RETURN 1; END");
    run(conn, &function).await;
    let sleeper = "CREATE PROCEDURE sleeper() BEGIN DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END; \
                   LOOP DO SLEEP(100); END LOOP; END";
    run(conn, sleeper).await;
    // The process list shows the statement that a procedure is running.
    for (statement, shown) in [
        ("CALL spin()", "CALL spin()"),
        ("SELECT spinning()", "SELECT spinning()"),
        ("CALL sleeper()", "DO SLEEP(100)"),
    ] {
        let mut victim = server.connect().await;
        let id = victim.id();
        let running = tokio::spawn(async move {
            assert_eq!(error(&mut victim, statement).await.code, 1317, "{statement}");
            assert_eq!(value(&mut victim, "SELECT 1").await, "1");
        });
        let list = format!("SELECT info FROM information_schema.processlist WHERE id = {id}");
        wait_until(60, shown, || async {
            rows(&mut server.connect().await, &list).await == [[shown]]
        })
        .await;
        run(conn, &format!("KILL QUERY {id}")).await;
        running.await.unwrap();
    }
    let limited = "SELECT /*+ MAX_EXECUTION_TIME(50) */ spinning()";
    assert_eq!(error(conn, limited).await.code, 3024);
}

async fn check_security_contexts(server: &Server, conn: &mut Conn) {
    for statement in [
        "CREATE TABLE secret (a INT)",
        "INSERT INTO secret VALUES (7)",
        "CREATE USER owner, caller",
        "CREATE ROLE reader",
        "GRANT SELECT ON test.secret TO reader",
        "GRANT reader TO owner",
        "SET DEFAULT ROLE reader TO owner",
        "GRANT EXECUTE ON test.* TO owner",
        "CREATE DEFINER = owner PROCEDURE as_definer(fail INT) BEGIN \
         SELECT CONCAT_WS(' ', CURRENT_USER(), a) INTO @seen FROM secret; \
         IF fail THEN SIGNAL SQLSTATE '45000'; END IF; END",
        "CREATE DEFINER = owner PROCEDURE as_invoker() SQL SECURITY INVOKER SELECT a INTO @seen FROM secret",
        "GRANT EXECUTE ON PROCEDURE test.as_invoker TO caller",
    ] {
        run(conn, statement).await;
    }
    let caller = &mut server.connect_with(server.opts().user(Some("caller"))).await;
    assert_eq!(code(caller, "CALL as_definer(0)").await.0, 1370);
    assert_eq!(code(caller, "CALL missing()").await.0, 1370);
    assert_eq!(code(caller, "CALL as_invoker()").await.0, 1142);
    run(conn, "GRANT EXECUTE ON PROCEDURE test.as_definer TO caller").await;
    run(caller, "CALL as_definer(0)").await;
    assert_eq!(value(caller, "SELECT @seen").await, "owner@% 7");
    assert_eq!(code(caller, "CALL as_definer(1)").await.0, 1644);
    assert_eq!(value(caller, "SELECT CURRENT_USER()").await, "caller@%");
    assert_eq!(code(caller, "SELECT * FROM secret").await.0, 1142);
    // The cached program and its plans follow changes of the definer's account.
    run(conn, "REVOKE SELECT ON test.secret FROM reader").await;
    assert_eq!(code(caller, "CALL as_definer(0)").await.0, 1142);
    run(conn, "REVOKE EXECUTE ON test.* FROM owner").await;
    assert_eq!(code(caller, "CALL as_definer(0)").await.0, 1370);
    run(conn, "DROP USER owner").await;
    assert_eq!(code(caller, "CALL as_definer(0)").await.0, 1449);
}

#[tokio::test(flavor = "multi_thread")]
async fn procedures_send_results_stop_when_killed_and_run_as_their_definers() {
    within(600, "the test", async {
        let server = Server::start().await;
        let conn = &mut server.connect().await;
        check_result_sets(&server, conn).await;
        check_loops_can_be_stopped(&server, conn).await;
        check_security_contexts(&server, conn).await;
    })
    .await;
}
