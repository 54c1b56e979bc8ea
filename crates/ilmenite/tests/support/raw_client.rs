//! A low-level MySQL protocol client that can send malformed packets, and a proxy whose connection can be
//! cut.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// CLIENT_LONG_PASSWORD, CLIENT_PROTOCOL_41, CLIENT_SECURE_CONNECTION, CLIENT_PLUGIN_AUTH,
/// CLIENT_TRANSACTIONS.
const CAPABILITIES: u32 = 1 | 1 << 9 | 1 << 13 | 1 << 15 | 1 << 19;
const ANSWER: Duration = Duration::from_secs(60);

pub(crate) struct RawMysqlClient {
    pub socket: TcpStream,
}

impl RawMysqlClient {
    /// Connects and reads the server's greeting, without sending anything.
    pub(crate) async fn greeted(address: SocketAddr) -> RawMysqlClient {
        RawMysqlClient::greeted_from(address.ip(), address).await
    }

    /// Like `greeted`, but connects from the local address `from`.
    pub(crate) async fn greeted_from(from: IpAddr, address: SocketAddr) -> RawMysqlClient {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind((from, 0).into()).expect("an address of this machine");
        let socket = socket.connect(address).await.expect("the server listens");
        let mut raw = RawMysqlClient { socket };
        let (sequence, greeting) = raw.read().await.expect("a greeting");
        assert_eq!((sequence, greeting[0]), (0, 10), "protocol version 10");
        raw
    }

    /// Connects and logs in as root, which has no password.
    pub(crate) async fn logged_in(address: SocketAddr) -> RawMysqlClient {
        let (raw, answer) = RawMysqlClient::log_in(address, "root", 0).await;
        assert_eq!(answer[0], 0, "logged in: {answer:?}");
        raw
    }

    /// Logs in as `user` without a password, with the additional capability flags `more`. Returns the client
    /// and the server's response.
    pub(crate) async fn log_in(address: SocketAddr, user: &str, more: u32) -> (RawMysqlClient, Vec<u8>) {
        let mut raw = RawMysqlClient::greeted(address).await;
        let mut hello = Vec::new();
        hello.extend_from_slice(&(CAPABILITIES | more).to_le_bytes());
        hello.extend_from_slice(&(16u32 << 20).to_le_bytes());
        hello.push(45);
        hello.extend_from_slice(&[0; 23]);
        hello.extend_from_slice(user.as_bytes());
        hello.extend_from_slice(&[0, 0]);
        hello.extend_from_slice(b"mysql_native_password\0");
        raw.send(1, &hello).await;
        let (_, answer) = raw.read().await.expect("an answer to the login");
        (raw, answer)
    }

    /// Runs a statement and returns its error code, or 0 if it succeeds.
    pub(crate) async fn query(&mut self, text: &str) -> u16 {
        self.send(0, &[&[3], text.as_bytes()].concat()).await;
        let (_, answer) = self.read().await.expect("an answer");
        match answer[..] {
            [0xff, low, high, ..] => u16::from_le_bytes([low, high]),
            _ => 0,
        }
    }

    pub(crate) async fn send(&mut self, sequence: u8, payload: &[u8]) {
        let mut packet = (payload.len() as u32).to_le_bytes()[..3].to_vec();
        packet.push(sequence);
        packet.extend_from_slice(payload);
        self.send_bytes(&packet).await;
    }

    /// Writes raw bytes. Errors are ignored because the server may already have closed the connection.
    pub(crate) async fn send_bytes(&mut self, bytes: &[u8]) {
        drop(self.socket.write_all(bytes).await);
    }

    /// Returns the next packet's sequence number and payload, or `None` if the server has closed the
    /// connection.
    pub(crate) async fn read(&mut self) -> Option<(u8, Vec<u8>)> {
        let work = async {
            let mut header = [0; 4];
            self.socket.read_exact(&mut header).await.ok()?;
            let length = u32::from_le_bytes([header[0], header[1], header[2], 0]);
            let mut payload = vec![0; length as usize];
            self.socket.read_exact(&mut payload).await.ok()?;
            Some((header[3], payload))
        };
        tokio::time::timeout(ANSWER, work)
            .await
            .expect("an answer or an end in time")
    }

    /// Reads until the server closes the connection. Asserts that it sent only error packets, and returns
    /// their text.
    pub(crate) async fn read_to_end(&mut self) -> Vec<String> {
        let mut said = Vec::new();
        while let Some((_, payload)) = self.read().await {
            assert_eq!(payload.first(), Some(&0xff), "an error packet: {payload:?}");
            said.push(String::from_utf8_lossy(&payload[3..]).into_owned());
        }
        said
    }
}

/// A TCP proxy for one connection, which can be cut to simulate a network failure.
pub(crate) struct CuttableProxy {
    pub address: SocketAddr,
    task: tokio::task::JoinHandle<()>,
}

impl CuttableProxy {
    pub(crate) async fn to(server: SocketAddr) -> CuttableProxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("an address");
        let task = tokio::spawn(async move {
            let (mut client, _) = listener.accept().await.expect("a client");
            let mut server = TcpStream::connect(server).await.expect("the server listens");
            drop(tokio::io::copy_bidirectional(&mut client, &mut server).await);
        });
        CuttableProxy { address, task }
    }

    /// Closes the connection to both the client and the server.
    pub(crate) fn cut(self) {
        self.task.abort();
    }
}
