//! Tests the MySQL protocol: TLS, compression, handshakes, status flags and long data.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use ilmenite_testkit::assert_time_limit;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::support::raw_client::RawMysqlClient;
use crate::support::{Server, connect_as, number, rows, run, wait_until, within};

pub(crate) mod tls {
    use std::sync::Arc;

    use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
    use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
    use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, Error, SignatureScheme};

    /// Accepts any server certificate, because the test server's is self-signed.
    #[derive(Debug)]
    struct TrustAll;

    impl ServerCertVerifier for TrustAll {
        fn verify_server_cert(
            &self,
            _: &CertificateDer<'_>,
            _: &[CertificateDer<'_>],
            _: &ServerName<'_>,
            _: &[u8],
            _: UnixTime,
        ) -> Result<ServerCertVerified, Error> {
            Ok(ServerCertVerified::assertion())
        }

        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Ok(HandshakeSignatureValid::assertion())
        }

        fn verify_tls13_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Ok(HandshakeSignatureValid::assertion())
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            ilmenite_tls::provider()
                .signature_verification_algorithms
                .supported_schemes()
        }
    }

    pub(crate) fn client() -> ClientConnection {
        client_showing(None)
    }

    /// Returns a TLS client that presents `certificate`, if given.
    pub(crate) fn client_showing(
        certificate: Option<(CertificateDer<'static>, PrivateKeyDer<'static>)>,
    ) -> ClientConnection {
        let provider = ilmenite_tls::provider();
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring knows the usual versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(TrustAll));
        let config = match certificate {
            None => builder.with_no_client_auth(),
            Some((certificate, key)) => builder
                .with_client_auth_cert(vec![certificate], key)
                .expect("a certificate with its key"),
        };
        let name = ServerName::try_from("localhost").expect("a name");
        ClientConnection::new(Arc::new(config), name).expect("a client")
    }
}

pub(crate) const CLIENT_SSL: u32 = 1 << 11;
const CLIENT_COMPRESS: u32 = 1 << 5;
/// CLIENT_LONG_PASSWORD, CLIENT_PROTOCOL_41, CLIENT_TRANSACTIONS, CLIENT_SECURE_CONNECTION,
/// CLIENT_PLUGIN_AUTH.
pub(crate) const CAPABILITIES: u32 = 1 | 1 << 9 | 1 << 13 | 1 << 15 | 1 << 19;

pub(crate) fn packet(sequence: u8, payload: &[u8]) -> Vec<u8> {
    let mut packet = (payload.len() as u32).to_le_bytes()[..3].to_vec();
    packet.push(sequence);
    packet.extend_from_slice(payload);
    packet
}

pub(crate) fn hello(capabilities: u32) -> Vec<u8> {
    let mut hello = capabilities.to_le_bytes().to_vec();
    hello.extend_from_slice(&(16u32 << 20).to_le_bytes());
    hello.push(45);
    hello.extend_from_slice(&[0; 23]);
    hello
}

fn login(capabilities: u32) -> Vec<u8> {
    let mut login = hello(capabilities);
    login.extend_from_slice(b"root\0\0mysql_native_password\0");
    login
}

pub(crate) fn read_packet(stream: &mut impl Read) -> Vec<u8> {
    let mut header = [0; 4];
    stream.read_exact(&mut header).expect("a packet's header");
    let mut payload = vec![0; u32::from_le_bytes([header[0], header[1], header[2], 0]) as usize];
    stream.read_exact(&mut payload).expect("a packet's payload");
    payload
}

pub(crate) fn greeted(server: &Server) -> TcpStream {
    let mut tcp = TcpStream::connect(server.address()).expect("the server listens");
    tcp.set_read_timeout(Some(Duration::from_secs(60)))
        .expect("a timeout");
    tcp.set_nodelay(true).expect("no delay");
    assert_eq!(read_packet(&mut tcp)[0], 10);
    tcp
}

/// Logs in over TLS, sending the SSL request packet and the TLS ClientHello as two TCP segments split at byte
/// `cut`.
fn login_by_tls(server: &Server, cut: usize) {
    let mut tcp = greeted(server);
    let mut client = tls::client();
    let mut bytes = packet(1, &hello(CAPABILITIES | CLIENT_SSL));
    client.write_tls(&mut bytes).expect("a ClientHello");
    let (first, second) = bytes.split_at(cut.min(bytes.len()));
    tcp.write_all(first).expect("the first segment");
    if !second.is_empty() {
        std::thread::sleep(Duration::from_millis(1));
        tcp.write_all(second).expect("the second segment");
    }
    let mut stream = rustls::Stream::new(&mut client, &mut tcp);
    stream
        .write_all(&packet(2, &login(CAPABILITIES | CLIENT_SSL)))
        .expect("the login");
    assert_eq!(read_packet(&mut stream)[0], 0, "logged in, cut at {cut}");
    stream.write_all(&packet(0, b"\x0e")).expect("a ping");
    assert_eq!(read_packet(&mut stream)[0], 0, "alive, cut at {cut}");
}

/// Guards against dropping a client whose SSL request and TLS ClientHello arrive in the same TCP segment.
#[tokio::test(flavor = "multi_thread")]
async fn tls_handshake_works_with_any_tcp_segmentation() {
    let server = Server::start().await;
    let cuts = (1..60).step_by(7).chain([36, 37, 41, 100, usize::MAX]);
    for cut in cuts {
        tokio::task::block_in_place(|| login_by_tls(&server, cut));
    }
}

/// Guards against a hang when a client uses protocol compression.
#[tokio::test(flavor = "multi_thread")]
async fn protocol_compression_is_supported() {
    let server = Server::start().await;
    let answers = tokio::task::block_in_place(|| {
        let mut tcp = greeted(&server);
        tcp.write_all(&packet(1, &login(CAPABILITIES | CLIENT_COMPRESS)))
            .expect("the login");
        assert_eq!(read_packet(&mut tcp)[0], 0);
        let query = packet(0, b"\x03SELECT REPEAT('abc', 100000)");
        let mut wire = (query.len() as u32).to_le_bytes()[..3].to_vec();
        wire.extend_from_slice(&[0, 0, 0, 0]);
        wire.extend_from_slice(&query);
        tcp.write_all(&wire).expect("the query");
        // Read until the EOF packet that follows the row.
        let (mut unpacked, mut packed) = (Vec::new(), 0);
        while !unpacked.ends_with(b"\xfe\0\0\x02\0") {
            let mut header = [0; 7];
            tcp.read_exact(&mut header).expect("a compressed packet");
            let length = u32::from_le_bytes([header[0], header[1], header[2], 0]) as usize;
            let mut body = vec![0; length];
            tcp.read_exact(&mut body).expect("its body");
            packed += length;
            match header[4..] {
                [0, 0, 0] => unpacked.extend_from_slice(&body),
                _ => {
                    flate2::read::ZlibDecoder::new(&body[..])
                        .read_to_end(&mut unpacked)
                        .expect("zlib");
                }
            }
        }
        (unpacked, packed)
    });
    let (unpacked, packed) = answers;
    assert_eq!(unpacked[3], 1, "the answer's number, after the query's");
    assert!(unpacked.windows(300).any(|w| w == "abc".repeat(100).as_bytes()));
    assert!(
        unpacked.len() > 300_000 && packed < 30_000,
        "{packed} bytes on the wire"
    );
}

/// Guards against sockets that never log in using up all connection slots.
#[tokio::test(flavor = "multi_thread")]
async fn stalled_handshakes_do_not_block_other_logins() {
    let server = Server::start().await;
    // The stalled handshakes must not time out during the test.
    let mut root = server.connect().await;
    run(&mut root, "SET GLOBAL connect_timeout = 3600").await;
    let mut silent = Vec::new();
    for _ in 0..1200 {
        silent.push(
            tokio::net::TcpStream::connect(server.address())
                .await
                .expect("connected"),
        );
    }
    let began = Instant::now();
    let mut conn = server.connect().await;
    assert_time_limit(began.elapsed(), Duration::from_secs(5), "the login");
    // Connections that have not logged in yet must not be dropped, because they could be a burst of
    // legitimate clients. Even the oldest socket has received its greeting and is still open.
    let mut greeting = [0; 256];
    silent[0].readable().await.expect("a greeting");
    assert!(silent[0].try_read(&mut greeting).is_ok_and(|bytes| bytes > 0));
    let more = silent[0].try_read(&mut greeting).map_err(|e| e.kind());
    assert_eq!(more, Err(std::io::ErrorKind::WouldBlock));
    // An administrator can log in even when `max_connections` is reached.
    run(&mut conn, "CREATE USER plain").await;
    run(&mut conn, "SET GLOBAL max_connections = 4").await;
    let _taken = (
        connect_as(&server, "plain").await,
        connect_as(&server, "plain").await,
    );
    let plain = server.opts().user(Some("plain")).db_name(None::<&str>);
    let refused = Conn::new(mysql_async::Opts::from(plain)).await;
    assert!(refused.is_err_and(|e| e.to_string().contains("Too many connections")));
    run(&mut server.connect().await, "SELECT 1").await;
}

/// Every OK and EOF packet must carry the NO_BACKSLASH_ESCAPES status flag when that mode is on, because
/// drivers use it to escape strings.
#[tokio::test(flavor = "multi_thread")]
async fn status_flags_report_no_backslash_escapes() {
    let server = Server::start().await;
    let mut raw = RawMysqlClient::logged_in(server.address()).await;
    const NO_BACKSLASH_ESCAPES: u16 = 0x200;
    let mut flags = async |text: &str| {
        let mut command = vec![3];
        command.extend_from_slice(text.as_bytes());
        raw.send(0, &command).await;
        let (_, ok) = raw.read().await.expect("an answer");
        assert_eq!(ok[0], 0, "{text}: {ok:?}");
        u16::from_le_bytes([ok[3], ok[4]])
    };
    assert_eq!(flags("SET sql_mode = ''").await & NO_BACKSLASH_ESCAPES, 0);
    assert_ne!(
        flags("SET sql_mode = 'NO_BACKSLASH_ESCAPES'").await & NO_BACKSLASH_ESCAPES,
        0
    );
    assert_ne!(flags("DO 1").await & NO_BACKSLASH_ESCAPES, 0);
    // Check both EOF packets: after the columns and after the rows.
    raw.send(0, b"\x03SELECT 1").await;
    let mut eofs = 0;
    while eofs < 2 {
        let (_, packet) = raw.read().await.expect("an answer");
        if packet[0] == 0xfe && packet.len() == 5 {
            eofs += 1;
            assert_ne!(
                u16::from_le_bytes([packet[3], packet[4]]) & NO_BACKSLASH_ESCAPES,
                0
            );
        }
    }
}

/// Node's mysql2 learns from these reports in which character set it must encode statements.
#[tokio::test(flavor = "multi_thread")]
async fn ok_packets_report_session_changes_to_a_client_that_tracks_them() {
    const CLIENT_SESSION_TRACK: u32 = 1 << 23;
    let server = Server::start().await;
    let (mut tracking, _) = RawMysqlClient::log_in(server.address(), "root", CLIENT_SESSION_TRACK).await;
    let mut other = RawMysqlClient::logged_in(server.address()).await;
    let cases: [(&str, &[u8]); 7] = [
        (
            "SET character_set_client = latin1",
            b"\0\x1e\0\x1c\x14character_set_client\x06latin1",
        ),
        ("DO 1", b""),
        (
            "SET autocommit = 1, sql_notes = 0",
            b"\0\x10\0\x0e\x0aautocommit\x02ON",
        ),
        ("USE test", b"\0\x07\x01\x05\x04test"),
        (
            "SET session_track_system_variables = 'sql_notes', session_track_schema = OFF",
            b"",
        ),
        (
            "SET autocommit = 1, sql_notes = 0",
            b"\0\x10\0\x0e\x09sql_notes\x03OFF",
        ),
        ("USE test", b""),
    ];
    for (text, state) in cases {
        for (raw, state) in [(&mut tracking, state), (&mut other, &[][..])] {
            raw.send(0, &[&[3], text.as_bytes()].concat()).await;
            let (_, ok) = raw.read().await.expect("an answer");
            let is_changed = ok[4] & 0x40 != 0;
            assert_eq!(
                (ok[0], is_changed, &ok[7..]),
                (0, !state.is_empty(), state),
                "{text}"
            );
        }
    }
}

/// Guards against `require_secure_transport` being ignored.
#[tokio::test(flavor = "multi_thread")]
async fn require_secure_transport_is_enforced() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(&mut root, "SET GLOBAL require_secure_transport = ON").await;
    let plain = Conn::new(mysql_async::Opts::from(server.opts())).await;
    assert!(plain.is_err_and(|e| e.to_string().contains("3159")));
    tokio::task::block_in_place(|| login_by_tls(&server, usize::MAX));
    run(&mut root, "SET GLOBAL require_secure_transport = OFF").await;
}

/// Guards against silently dropping a chunk of COM_STMT_SEND_LONG_DATA.
#[tokio::test(flavor = "multi_thread")]
async fn long_data_is_never_silently_truncated() {
    let server = Server::start().await;
    let mut raw = RawMysqlClient::logged_in(server.address()).await;
    raw.send(0, b"\x16SELECT LENGTH(?)").await;
    let (_, prepared) = raw.read().await.expect("prepared");
    let id = prepared[1..5].to_vec();
    for _ in 0..4 {
        raw.read().await.expect("columns and their ends");
    }
    let chunk = vec![b'x'; 15 << 20];
    for chunks in [4, 5] {
        for _ in 0..chunks {
            let mut data = vec![0x18];
            data.extend_from_slice(&id);
            data.extend_from_slice(&[0, 0]);
            data.extend_from_slice(&chunk);
            raw.send(0, &data).await;
        }
        let mut execute = vec![0x17];
        execute.extend_from_slice(&id);
        execute.extend_from_slice(&[0, 1, 0, 0, 0, 0, 1, 0xfc, 0]);
        raw.send(0, &execute).await;
        let (_, answer) = raw.read().await.expect("an answer");
        if chunks == 5 {
            assert_eq!(
                (answer[0], u16::from_le_bytes([answer[1], answer[2]])),
                (0xff, 1105)
            );
            continue;
        }
        assert_eq!(answer[0], 1, "one column: {answer:?}");
        let mut rows = Vec::new();
        for _ in 0..4 {
            rows.push(raw.read().await.expect("a packet").1);
        }
        let length = (4 * chunk.len() as u64).to_le_bytes();
        assert!(
            rows[2].ends_with(&length) || rows[2].ends_with(&length[..4]),
            "{rows:?}"
        );
    }
}

/// Waits until the server has begun to send a long row, without reading any of it.
async fn wait_for_first_row(raw: &RawMysqlClient) {
    // The column definitions are much shorter than this.
    const BYTES: usize = 4096;
    let has_arrived = || async { raw.socket.peek(&mut [0; BYTES]).await.expect("an open socket") == BYTES };
    within(
        120,
        "the first row",
        wait_until(120, "the first row", has_arrived),
    )
    .await;
}

/// If a statement is killed while sending a packet, the packet is still sent in full and the connection stays
/// usable.
#[tokio::test(flavor = "multi_thread")]
async fn killing_a_statement_while_it_sends_rows_keeps_the_connection_usable() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    let mut raw = RawMysqlClient::logged_in(server.address()).await;
    let text = "SELECT REPEAT('a', 10000000) FROM information_schema.collations";
    raw.send(0, format!("\x03{text}").as_bytes()).await;
    // The statement blocks while sending rows, because the client does not read them.
    let of_it = format!("FROM information_schema.processlist WHERE info = \"{text}\"");
    wait_until(60, "it runs", async || {
        let mut conn = server.connect().await;
        number(&mut conn, &format!("SELECT COUNT(*) {of_it}")).await == 1
    })
    .await;
    wait_for_first_row(&raw).await;
    let id = number(&mut root, &format!("SELECT id {of_it}")).await;
    run(&mut root, &format!("KILL QUERY {id}")).await;
    let mut expected = 1_u8;
    loop {
        let (sequence, packet) = raw.read().await.expect("a packet");
        assert_eq!(sequence, expected);
        expected = expected.wrapping_add(1);
        if packet[0] == 0xff {
            break;
        }
    }
    raw.send(0, b"\x03DO 1").await;
    assert_eq!(raw.read().await.expect("an answer").1[0], 0);
}

/// Guards against a connection that survives KILL while it sleeps or sends rows, and then commits or keeps
/// its locks.
#[tokio::test(flavor = "multi_thread")]
async fn killed_connection_rolls_back_and_releases_its_locks() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(&mut root, "CREATE TABLE t (a INT PRIMARY KEY)").await;
    // Only KILL may end the connection that does not read its rows.
    run(&mut root, "SET GLOBAL net_write_timeout = 3600").await;
    let unread = "SELECT REPEAT('a', 10000000) FROM information_schema.collations";
    for text in ["DO SLEEP(600)", unread] {
        let mut raw = RawMysqlClient::logged_in(server.address()).await;
        assert_eq!(raw.query("BEGIN").await, 0);
        assert_eq!(raw.query("INSERT INTO test.t VALUES (1)").await, 0);
        raw.send(0, format!("\x03{text}").as_bytes()).await;
        raw.send(0, b"\x03COMMIT").await;
        let of_it = format!("FROM information_schema.processlist WHERE info = \"{text}\"");
        wait_until(60, "it runs", async || {
            number(&mut server.connect().await, &format!("SELECT COUNT(*) {of_it}")).await == 1
        })
        .await;
        if text == unread {
            wait_for_first_row(&raw).await;
        }
        let id = number(&mut root, &format!("SELECT id {of_it}")).await;
        run(&mut root, &format!("KILL {id}")).await;
        run(&mut root, "SET innodb_lock_wait_timeout = 120").await;
        run(&mut root, "BEGIN; INSERT INTO t VALUES (1); ROLLBACK").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn load_data_local_times_out_if_the_client_sends_no_file() {
    const CLIENT_LOCAL_FILES: u32 = 0x80;
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(&mut root, "CREATE TABLE t (a INT); SET GLOBAL local_infile = ON").await;
    let (mut raw, _) = RawMysqlClient::log_in(server.address(), "root", CLIENT_LOCAL_FILES).await;
    assert_eq!(raw.query("SET net_read_timeout = 1").await, 0);
    raw.send(0, b"\x03LOAD DATA LOCAL INFILE 'f' INTO TABLE test.t")
        .await;
    assert_eq!(raw.read().await.expect("a request").1[0], 0xfb);
    raw.read_to_end().await;
}

/// Guards against a statement's kill flag staying set and interrupting later commands on the connection.
#[tokio::test(flavor = "multi_thread")]
async fn interrupted_statement_does_not_affect_later_commands() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(&mut conn, "CREATE TABLE t (a INT); INSERT INTO t VALUES (1), (2)").await;
    let late = "SELECT /*+ MAX_EXECUTION_TIME(10) */ SLEEP(600) FROM t";
    conn.query_drop(late).await.expect_err("too late");
    conn.prep("SELECT a FROM t WHERE a IN (SELECT a FROM t)")
        .await
        .expect("prepared");
    run(&mut conn, "LOCK TABLES t WRITE").await;
    conn.query_drop(late).await.expect_err("too late");
    assert!(conn.reset().await.expect("reset"));
}

#[tokio::test(flavor = "multi_thread")]
async fn multi_statement_parsing_follows_earlier_charset_and_mode_changes() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(&mut conn, "CREATE TABLE t (id INT PRIMARY KEY, s VARCHAR(9))").await;
    let text = b"SET NAMES latin1; INSERT INTO t VALUES (1, '\xe9;'); SET NAMES utf8mb4; INSERT INTO t VALUES (2, '\xc3\xa9'); \
        SET sql_mode = 'ANSI,NO_BACKSLASH_ESCAPES'; INSERT INTO \"t\" VALUES (3, 'a\\n' || 'b'); SET sql_mode = ''; \
        INSERT INTO t VALUES (4, 'a\\n')";
    conn.query_drop(&text[..]).await.expect("begun");
    let stored = rows(&mut conn, "SELECT HEX(s) FROM t ORDER BY id").await;
    assert_eq!(stored, [["C3A93B"], ["C3A9"], ["615C6E62"], ["610A"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn parameters_keep_their_type_and_precision() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(
        &mut conn,
        "CREATE TABLE t (b VARBINARY(9), at DATETIME, d DOUBLE)",
    )
    .await;
    run(&mut conn, "INSERT INTO t (d) VALUES (1)").await;
    for no_number in [f64::NAN, f64::INFINITY] {
        let refused = conn.exec_drop("DELETE FROM t WHERE d = ?", (no_number,)).await;
        assert!(refused.is_err_and(|e| e.to_string().contains("1690")));
    }
    // A decimal parameter sent as a string keeps its precision inside COALESCE and IFNULL.
    run(
        &mut conn,
        "CREATE TABLE amounts (id BIGINT PRIMARY KEY, m DECIMAL(30,2))",
    )
    .await;
    run(
        &mut conn,
        "INSERT INTO amounts VALUES (9007199254740992, 0), (9007199254740993, 0.01)",
    )
    .await;
    let amount = "12345678901234567.01";
    conn.exec_drop("UPDATE amounts SET m = m + COALESCE(?, 0)", (amount,))
        .await
        .expect("added");
    for (condition, sought) in [
        ("m = IFNULL(?, m)", amount),
        ("id = COALESCE(?, 0)", "9007199254740992"),
    ] {
        let found = conn
            .exec(format!("SELECT m FROM amounts WHERE {condition}"), (sought,))
            .await;
        assert_eq!(found.ok(), Some(vec![amount.to_owned()]), "{condition}");
    }
    let mut raw = RawMysqlClient::logged_in(server.address()).await;
    assert_eq!(raw.query("SET time_zone = '+00:00'").await, 0);
    raw.send(0, b"\x16UPDATE test.t SET b = REVERSE(?), at = ?").await;
    let (_, prepared) = raw.read().await.expect("prepared");
    for _ in 0..3 {
        raw.read().await.expect("parameters and their end");
    }
    // The parameters are a BLOB and a DATETIME with a UTC offset of +02:00.
    let params = b"\0\x01\0\0\0\0\x01\xfc\0\x0c\0\x02\xff\x01\x0d\xe4\x07\x01\x02\x03\x04\x05\0\0\0\0\x78\0";
    raw.send(0, &[b"\x17", &prepared[1..5], params].concat()).await;
    assert_eq!(raw.read().await.expect("an answer").1[0], 0);
    assert_eq!(
        rows(&mut conn, "SELECT HEX(b), at FROM t").await,
        [["01FF", "2020-01-02 01:04:05"]]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_change_user_and_connection_reset_clear_session_state() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    let mut raw = RawMysqlClient::logged_in(server.address()).await;
    assert_eq!(raw.query("DO GET_LOCK('x', 0)").await, 0);
    raw.send(0, b"\x11root\0\x40a").await;
    assert_eq!(number(&mut conn, "SELECT GET_LOCK('x', 30)").await, 1);
    run(&mut conn, "CREATE TABLE t (a INT)").await;
    run(&mut conn, "SET TRANSACTION READ ONLY").await;
    assert!(conn.reset().await.expect("reset"));
    run(&mut conn, "INSERT INTO t VALUES (1)").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_http_requests_do_not_exhaust_file_descriptors() {
    let server = Server::start().await;
    let mut strangers = Vec::new();
    for _ in 0..2200 {
        let mut tcp = TcpStream::connect(server.status_address()).expect("connected");
        tcp.write_all(b"G").expect("begun");
        strangers.push(tcp);
    }
    assert!(server.get("/status").await.contains("version"));
    strangers[0]
        .set_read_timeout(Some(Duration::from_secs(30)))
        .expect("a timeout");
    let ended = strangers[0].read(&mut [0]).map_err(|e| e.kind());
    assert!(
        matches!(ended, Ok(0) | Err(std::io::ErrorKind::ConnectionReset)),
        "{ended:?}"
    );
}
