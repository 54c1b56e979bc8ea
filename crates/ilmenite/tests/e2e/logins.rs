//! Tests the authentication exchanges, and that every failed exchange counts as a failed login.

use mysql_async::{Conn, OptsBuilder};

use crate::support::raw_client::RawMysqlClient;
use crate::support::{Server, code, run, value, wait_until};

const NATIVE: &str = "mysql_native_password";
const CACHING_SHA2: &str = "caching_sha2_password";
/// CLIENT_PROTOCOL_41, CLIENT_SECURE_CONNECTION and CLIENT_PLUGIN_AUTH.
const CAPABILITIES: u32 = 1 << 9 | 1 << 15 | 1 << 19;
const PERFORM_FULL_AUTH: [u8; 2] = [1, 4];

fn account(server: &Server, user: &str, password: &str) -> OptsBuilder {
    let opts = server.opts().db_name(None::<&str>);
    opts.user(Some(user)).pass(Some(password))
}

/// Sends a handshake response, and returns the client and the server's reply.
async fn begin(server: &Server, user: &str, plugin: &str, response: &[u8]) -> (RawMysqlClient, Vec<u8>) {
    let mut raw = RawMysqlClient::greeted(server.address()).await;
    let hello = [
        &CAPABILITIES.to_le_bytes()[..],
        &[0, 0, 0, 1, 45],
        &[0; 23],
        user.as_bytes(),
        &[0, response.len() as u8],
        response,
        plugin.as_bytes(),
        &[0],
    ];
    let reply = exchange(&mut raw, 1, &hello.concat()).await;
    (raw, reply)
}

async fn exchange(raw: &mut RawMysqlClient, sequence: u8, payload: &[u8]) -> Vec<u8> {
    raw.send(sequence, payload).await;
    raw.read().await.expect("a reply").1
}

fn is_switch_to(plugin: &str, reply: &[u8]) -> bool {
    reply.starts_with(&[&[0xfe], plugin.as_bytes(), &[0]].concat())
}

async fn login_error(opts: OptsBuilder) -> u16 {
    match Conn::new(opts).await {
        Err(mysql_async::Error::Server(error)) => error.code,
        other => panic!("the login was not refused: {:?}", other.err()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn passwords_longer_than_the_nonce_are_accepted_over_rsa() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    for length in [19, 20, 21, 64] {
        let (user, password) = (format!("user{length}"), "p".repeat(length));
        run(
            &mut root,
            &format!("CREATE USER {user} IDENTIFIED BY '{password}'"),
        )
        .await;
        server.connect_with(account(&server, &user, &password)).await;
    }
}

/// MySQL's clients send an empty response if they do not use the plugin of the greeting.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_starts_with_caching_sha2_is_sent_the_nonce() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(&mut root, "CREATE USER sha IDENTIFIED BY 'x'").await;
    run(
        &mut root,
        &format!("CREATE USER native IDENTIFIED WITH {NATIVE} BY 'x'"),
    )
    .await;
    let (mut raw, reply) = begin(&server, "sha", CACHING_SHA2, &[]).await;
    assert!(is_switch_to(CACHING_SHA2, &reply), "{reply:?}");
    assert_eq!(exchange(&mut raw, 3, &[7; 32]).await, PERFORM_FULL_AUTH);

    // Root has the native plugin, which a client need not have in order to send an empty password.
    let (mut raw, reply) = begin(&server, "root", CACHING_SHA2, &[]).await;
    assert!(is_switch_to(CACHING_SHA2, &reply), "{reply:?}");
    assert_eq!(exchange(&mut raw, 3, &[0]).await[0], 0);

    // Without TLS, full authentication would need an RSA key that clients do not fetch by default.
    let (_, reply) = begin(&server, "native", CACHING_SHA2, &[]).await;
    assert!(is_switch_to(NATIVE, &reply), "{reply:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn undecryptable_and_abandoned_passwords_count_as_failed_logins() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    let create = "CREATE USER ann IDENTIFIED BY 'x' FAILED_LOGIN_ATTEMPTS 2 PASSWORD_LOCK_TIME 1";
    run(&mut root, create).await;
    server.connect_with(account(&server, "ann", "x")).await;

    let (mut raw, reply) = begin(&server, "ann", CACHING_SHA2, &[7; 32]).await;
    assert_eq!(reply, PERFORM_FULL_AUTH);
    let reply = exchange(&mut raw, 3, &[7; 256]).await;
    assert_eq!(reply[..3], [0xff, 0x15, 0x04], "error 1045");

    // The request for full authentication already tells the client that its guess was wrong.
    let (raw, reply) = begin(&server, "ann", CACHING_SHA2, &[7; 32]).await;
    assert_eq!(reply, PERFORM_FULL_AUTH);
    drop(raw);
    wait_until(60, "both failures are counted", || async {
        server.metric("ilmenite_logins_refused_total").await == 2.0
    })
    .await;
    assert_eq!(login_error(account(&server, "ann", "x")).await, 3955);
}

#[tokio::test(flavor = "multi_thread")]
async fn change_user_must_finish_within_connect_timeout() {
    let server = Server::start().await;
    let mut raw = RawMysqlClient::logged_in(server.address()).await;
    assert_eq!(raw.query("SET GLOBAL connect_timeout = 2").await, 0);
    let reply = exchange(&mut raw, 0, b"\x11root\0\0\0\x2d\0mysql_native_password\0").await;
    assert!(is_switch_to(NATIVE, &reply), "{reply:?}");
    assert_eq!(raw.read().await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn replace_requires_the_current_password_of_the_own_account() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    for (user, plugin) in [("sha", CACHING_SHA2), ("native", NATIVE)] {
        run(
            &mut root,
            &format!("CREATE USER {user} IDENTIFIED WITH {plugin} BY 'first'"),
        )
        .await;
        let mut own = server.connect_with(account(&server, user, "first")).await;
        for wrong in [
            "ALTER USER USER() IDENTIFIED BY 'second' REPLACE 'guessed'",
            "SET PASSWORD = 'second' REPLACE ''",
        ] {
            assert_eq!(code(&mut own, wrong).await.0, 3891, "{wrong}");
        }
        let alter = format!("ALTER USER {user} IDENTIFIED BY 'second' REPLACE 'first'");
        assert_eq!(code(&mut root, &alter).await.0, 3893);
        run(&mut own, &alter).await;
        run(&mut own, "SET PASSWORD = 'third' REPLACE 'second'").await;
        let mut again = server.connect_with(account(&server, user, "third")).await;
        assert_eq!(
            value(&mut again, "SELECT CURRENT_USER()").await,
            format!("{user}@%")
        );
    }
    let create = "CREATE USER other IDENTIFIED BY 'a' REPLACE 'b'";
    assert_eq!(code(&mut root, create).await.0, 1064);
    let log = server.log();
    assert!(log.contains("REPLACE") && !log.contains("guessed") && !log.contains("'first'"));
}
