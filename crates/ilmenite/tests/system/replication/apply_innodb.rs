//! Replays a log that MySQL wrote, with the row events that an Ilmenite source never sends: unlogged cascades,
//! minimal images and partial JSON updates.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ilmenite_binlog::{COM_BINLOG_DUMP_GTID, FilePosition, MAGIC, split_events, write_artificial_rotate};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::support::replication::{follow, replica_status, start_source};
use crate::support::{Server, admin_check, rows, run};

/// The number of transactions in `apply_logs/innodb.sql`.
const TRANSACTIONS: u32 = 74;
/// The tables of that script, which ends by copying each table `t` to `final_t`.
const TABLES: [&str; 13] = [
    "parent",
    "child",
    "by_prefix",
    "by_key",
    "keyless",
    "tree",
    "ring",
    "audit",
    "lenient",
    "typed",
    "typed_primary",
    "typed_unique",
    "documents",
];

/// Returns the packets with which a source would send the recorded log.
fn dump(log: &[u8]) -> Vec<u8> {
    let start = FilePosition {
        file: "binlog.000001".into(),
        offset: MAGIC.len() as u64,
    };
    let mut events = Vec::new();
    write_artificial_rotate(&mut events, 1, &start, true);
    events.extend_from_slice(&log[MAGIC.len()..]);
    let mut packets = Vec::new();
    for (at, event) in split_events(events.into()).enumerate() {
        let event = event.unwrap();
        packets.extend_from_slice(&(event.len() as u32 + 1).to_le_bytes()[..3]);
        packets.extend_from_slice(&[(at + 1) as u8, 0]);
        packets.extend_from_slice(&event);
    }
    packets
}

/// Passes a replica's commands on to `source`, except that it answers a dump with the recorded log.
async fn relay(mut replica: TcpStream, source: SocketAddr, log: &[u8]) -> std::io::Result<()> {
    let mut source = TcpStream::connect(source).await?;
    {
        let ((mut commands, mut to_replica), (mut answers, mut to_source)) =
            (replica.split(), source.split());
        let until_dump = async {
            loop {
                let mut header = [0; 4];
                commands.read_exact(&mut header).await?;
                let mut payload = vec![0; u32::from_le_bytes(header) as usize & 0xff_ffff];
                commands.read_exact(&mut payload).await?;
                if header[3] == 0 && payload.first() == Some(&COM_BINLOG_DUMP_GTID) {
                    return Ok::<_, std::io::Error>(());
                }
                to_source.write_all(&[&header[..], &payload].concat()).await?;
            }
        };
        tokio::select! {
            result = until_dump => result?,
            result = tokio::io::copy(&mut answers, &mut to_replica) => return result.map(drop),
        }
    }
    replica.write_all(&dump(log)).await?;
    replica.read_u8().await.map(drop)
}

#[tokio::test]
async fn replayed_innodb_log_leaves_the_rows_that_mysql_had() {
    replay(include_bytes!("apply_logs/mysql84.binlog")).await;
}

#[tokio::test]
async fn cascades_that_mysql_logs_are_not_repeated() {
    replay(include_bytes!("apply_logs/mysql96.binlog")).await;
}

async fn replay(log: &'static [u8]) {
    let (source, replica) = tokio::join!(start_source(&[]), Server::start());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (port, address) = (listener.local_addr().unwrap().port(), source.address());
    tokio::spawn(async move {
        while let Ok((replica, _)) = listener.accept().await {
            tokio::spawn(relay(replica, address, log));
        }
    });
    let mut conn = replica.connect().await;
    run(
        &mut conn,
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_SSL = 0",
    )
    .await;
    follow(&mut conn, port).await;
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        let status = replica_status(&mut conn).await;
        if status["Executed_Gtid_Set"].ends_with(&format!(":1-{TRANSACTIONS}")) {
            break;
        }
        assert!(
            status["Last_SQL_Error"].is_empty() && Instant::now() < deadline,
            "{status:?}"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    for table in TABLES {
        let mut found = rows(&mut conn, &format!("SELECT * FROM d.{table}")).await;
        let mut expected = rows(&mut conn, &format!("SELECT * FROM d.final_{table}")).await;
        found.sort();
        expected.sort();
        assert!(!expected.is_empty(), "{table}");
        assert_eq!(found, expected, "{table}");
        admin_check(&mut conn, &format!("d.{table}")).await;
    }
}
