//! Clients that keep inserting rows, and reconnect after any error.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::{admin_check, number, run, within};

const WRITERS: u64 = 2;
const PAUSE: Duration = Duration::from_millis(5);
/// The errors with which a server closes a connection, or interrupts its statement, when it stops.
const SHUTDOWN_ERRORS: [u16; 2] = [1053, 1317];

pub(crate) struct Writers {
    stop: CancellationToken,
    tasks: JoinSet<Vec<(u64, Instant)>>,
}

pub(crate) async fn connect(address: SocketAddr) -> mysql_async::Result<Conn> {
    let opts = OptsBuilder::default()
        .ip_or_hostname("127.0.0.1")
        .tcp_port(address.port());
    Conn::new(opts.user(Some("root")).db_name(Some("test")).prefer_socket(false)).await
}

/// Inserts each id in two rows of one transaction. Returns the acknowledged ids, and their times.
async fn write(first_id: u64, addresses: Vec<SocketAddr>, stop: CancellationToken) -> Vec<(u64, Instant)> {
    let (mut acknowledged, mut ids) = (Vec::new(), (first_id..).step_by(WRITERS as usize));
    for &address in addresses.iter().cycle().take_while(|_| !stop.is_cancelled()) {
        let session = async {
            let mut conn = connect(address).await?;
            for id in ids.by_ref().take_while(|_| !stop.is_cancelled()) {
                let insert = |part| format!("INSERT INTO written VALUES ({id}, {part}, MD5({id}))");
                for sql in ["BEGIN", &insert(0), &insert(1), "COMMIT"] {
                    conn.query_drop(sql).await?;
                }
                acknowledged.push((id, Instant::now()));
                tokio::time::sleep(PAUSE).await;
            }
            Ok(())
        };
        if let Err(mysql_async::Error::Server(error)) = session.await {
            assert!(SHUTDOWN_ERRORS.contains(&error.code), "{error}");
        }
        tokio::time::sleep(PAUSE).await;
    }
    acknowledged
}

impl Writers {
    /// Creates the table through `conn`, and starts writers that try the addresses in turn.
    pub(crate) async fn start(conn: &mut Conn, addresses: &[SocketAddr]) -> Writers {
        run(
            conn,
            "CREATE TABLE written (id BIGINT, part INT, pad CHAR(32), PRIMARY KEY (id, part))",
        )
        .await;
        let stop = CancellationToken::new();
        let tasks = (0..WRITERS).map(|first_id| write(first_id, addresses.to_vec(), stop.clone()));
        Writers {
            tasks: tasks.collect(),
            stop,
        }
    }

    /// Stops the writers, and asserts that `conn` finds every acknowledged transaction, and only whole ones. Returns
    /// the times of the acknowledgements, in order.
    pub(crate) async fn verify(self, conn: &mut Conn) -> Vec<Instant> {
        self.stop.cancel();
        let acknowledged = self.tasks.join_all().await.concat();
        let stored: Vec<(u64, u64)> = conn
            .query("SELECT id, COUNT(*) FROM written GROUP BY id")
            .await
            .unwrap();
        assert!(stored.iter().all(|(_, parts)| *parts == 2));
        let stored = BTreeSet::from_iter(stored.into_iter().map(|(id, _)| id));
        let lost = Vec::from_iter(acknowledged.iter().filter(|(id, _)| !stored.contains(id)));
        assert!(lost.is_empty(), "{lost:?}");
        admin_check(conn, "written").await;
        let mut times = Vec::from_iter(acknowledged.into_iter().map(|(_, time)| time));
        times.sort();
        times
    }
}

/// Waits until the writers have committed through the server behind `conn`.
pub(crate) async fn wait_for_commits(conn: &mut Conn) {
    let count = "SELECT COUNT(*) FROM written";
    let before = number(conn, count).await;
    within(120, "some commits", async {
        while number(conn, count).await < before + 20 {
            tokio::time::sleep(4 * PAUSE).await;
        }
    })
    .await;
}
