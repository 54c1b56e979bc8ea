//! Helpers for the tests of log shipping.

use ilmenite_base::clock::wall_ms;
use mysql_async::Conn;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{Server, rows, wait_until};

/// Returns the log checkpoint in wall-clock milliseconds. Every earlier commit has been shipped.
pub(crate) async fn checkpoint_ms(conn: &mut Conn) -> u64 {
    rows(conn, "SHOW BACKUP LOGS STATUS").await[0][6]
        .parse::<u64>()
        .unwrap()
        >> 18
}

pub(crate) async fn wait_for_checkpoint(server: &Server) {
    let now_ms = wall_ms();
    let has_passed = || async { checkpoint_ms(&mut server.connect().await).await > now_ms };
    wait_until(90, "the log is shipped", has_passed).await;
}

/// Starts a server with fixed ports, and does not wait for it.
pub(crate) fn spawn_member(args: &[&str], failpoints: &[String]) -> Server {
    let mut server = Server::stopped(None, args);
    server.fix_ports();
    server.set_failpoints(failpoints);
    server.spawn();
    server
}

/// Returns whether the process at this status address is ready for clients.
pub(crate) async fn is_ready(status_address: std::net::SocketAddr) -> bool {
    // The port closes whenever the process changes its role, so no error is a failure of the test.
    let asking = async {
        let (mut stream, mut response) = (TcpStream::connect(status_address).await?, String::new());
        stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").await?;
        stream.read_to_string(&mut response).await?;
        std::io::Result::Ok(response.ends_with("\r\nok\n"))
    };
    asking.await.unwrap_or(false)
}

/// Waits until the store behind `leader` has exactly one standby, which is in `state`.
pub(crate) async fn wait_for_standby(leader: &Server, state: &str) {
    wait_until(120, &format!("the standby is {state}"), || async {
        let standbys = rows(&mut leader.connect().await, "ADMIN SHOW STANDBYS").await;
        standbys.len() == 1 && standbys[0][1] == state
    })
    .await;
}

pub(crate) async fn wait_until_ready(server: &Server) {
    wait_until(120, "the server is ready", || is_ready(server.status_address())).await;
}

pub(crate) fn archive_uri(directory: &tempfile::TempDir) -> String {
    format!("file://{}", directory.path().display())
}
