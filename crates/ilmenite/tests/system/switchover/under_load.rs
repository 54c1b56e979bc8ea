//! Switches back and forth through HAProxy and MinIO, under writers and index builds.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ilmenite_testkit::{assert_time_limit, data_directory, rounds};

use super::{start_pair, wait_until_ready};
use crate::support::minio::Minio;
use crate::support::shipping::wait_for_standby;
use crate::support::writers::{Writers, wait_for_commits};
use crate::support::{Server, admin_check, job, number, required_program, reserve_port, run, value};

const ROWS: u64 = 20_000;

/// Starts HAProxy with the shipped configuration, in which only the addresses are replaced.
fn start_proxy(directory: &std::path::Path, pair: &[Server; 2]) -> (tokio::process::Child, SocketAddr) {
    let address = SocketAddr::from(([127, 0, 0, 1], reserve_port()));
    let mut config =
        include_str!("../../../../../packaging/haproxy.cfg").replace("127.0.0.1:3306", &address.to_string());
    for (name, server) in ["db1", "db2"].into_iter().zip(pair) {
        let shipped = format!("{name}:4000 port 10080");
        assert!(config.contains(&shipped));
        config = config.replace(
            &shipped,
            &format!("{} port {}", server.address(), server.status_address().port()),
        );
    }
    std::fs::write(directory.join("haproxy.cfg"), config).unwrap();
    let mut command = tokio::process::Command::new(required_program(&["haproxy"]));
    command
        .args(["-q", "-db", "-n", "200", "-f", "haproxy.cfg"])
        .current_dir(directory);
    (command.kill_on_drop(true).spawn().unwrap(), address)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO and HAProxy"]
async fn switchovers_lose_no_write_and_load_no_base_backup() {
    let (minio, directory) = (Minio::start().await, data_directory());
    let pair = start_pair(&["--ship-to", &minio.uri, "--ship-lease=30s"], [&[], &[]]).await;
    let (_proxy, address) = start_proxy(directory.path(), &pair);
    let mut conn = pair[0].connect().await;
    run(&mut conn, &format!("SET cte_max_recursion_depth = {ROWS}")).await;
    let numbers =
        format!("WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {ROWS})");
    run(
        &mut conn,
        &format!("CREATE TABLE t (PRIMARY KEY (i)) {numbers} SELECT i, MD5(i) AS pad FROM n"),
    )
    .await;
    let sort_uri = minio.uri.replace("/prefix?", "/sort?");
    run(
        &mut conn,
        &format!("SET GLOBAL tidb_cloud_storage_uri = '{sort_uri}'"),
    )
    .await;
    // This build is still running at the last switchover.
    run(&mut conn, "SET GLOBAL tidb_ddl_reorg_max_write_speed = 1000").await;
    run(&mut conn, "SET ilmenite_ddl_async = ON").await;
    let build = number(&mut conn, "ALTER TABLE t ADD UNIQUE INDEX (pad)").await;
    let writers = Writers::start(&mut conn, &[address]).await;

    let mut switchovers = Vec::new();
    for round in 0..rounds(4, 50) as usize {
        let (old, new) = (&pair[round % 2], &pair[1 - round % 2]);
        wait_for_standby(old, "following").await;
        let began = Instant::now();
        let successor = value(&mut conn, "ADMIN SWITCHOVER").await;
        assert!(
            successor.ends_with(&format!(":{}", new.address().port())),
            "{successor}"
        );
        wait_until_ready(new).await;
        conn = new.connect().await;
        wait_for_commits(&mut conn).await;
        switchovers.push(began..Instant::now());
    }

    assert!(!job::by_id(&mut conn, build).await.is_over());
    run(
        &mut conn,
        &format!("ADMIN ALTER DDL JOBS {build} MAX_WRITE_SPEED = 0"),
    )
    .await;
    job::wait_for(&mut conn, build, 300, "finished", |job| job.is_over()).await;
    assert_eq!(
        number(
            &mut conn,
            "SELECT COUNT(*) FROM t FORCE INDEX (pad) WHERE pad > ''"
        )
        .await,
        ROWS as i64
    );
    admin_check(&mut conn, "t").await;
    let times = writers.verify(&mut conn).await;
    let logs = pair.each_ref().map(Server::log).concat();
    for once in ["loading a base backup", "base backup written"] {
        assert_eq!(logs.matches(once).count(), 1, "{once}");
    }
    let mut pauses = Vec::from_iter(switchovers.iter().map(|during| {
        let gaps = times.windows(2).filter(|gap| during.contains(&gap[1]));
        gaps.map(|gap| gap[1] - gap[0]).max().unwrap()
    }));
    pauses.sort();
    let median = pauses[pauses.len() / 2];
    println!(
        "writes paused for {median:.2?} in the median, and for at most {:.2?}",
        pauses[pauses.len() - 1]
    );
    assert_time_limit(median, Duration::from_secs(2), "the median pause");
}
