//! Tests cut-overs and fall-backs.

use ilmenite_oracle::Mysqld;
use ilmenite_testkit::data_root;
use mysql_async::{Conn, OptsBuilder};

use super::fixture::{PASSWORD, ServerPair};
use crate::support::{code, output, rows, run, value, wait_until};

const SHOP: &str = "CREATE DATABASE shop; CREATE TABLE shop.t (id INT AUTO_INCREMENT PRIMARY KEY, n INT); \
    INSERT INTO shop.t VALUES (1, 1)";
const EVENT: &str = "SET NAMES latin1 COLLATE latin1_bin; \
    CREATE EVENT shop.e ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DELETE FROM shop.t; SET NAMES utf8mb4";
const EVENT_STATUS: &str = "SELECT CONCAT(STATUS, ' ', COLLATION_CONNECTION) FROM information_schema.EVENTS";
const WRITE: &str = "INSERT INTO shop.t (n) VALUES (0)";
const FOLLOWER: &str = "REVOKE ALL, GRANT OPTION FROM mover; GRANT SELECT, SHOW VIEW, TRIGGER, EVENT, \
    LOCK TABLES, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO mover";
const CHECK: &[&str] = &["--check", "--follow", "shop"];
const FOLLOW: &[&str] = &["--follow", "shop"];
const CUT_OVER: &[&str] = &["cut-over", "--yes", "--timeout=200"];
const FALL_BACK: &[&str] = &["fall-back", "--yes", "--timeout=200"];

#[track_caller]
pub(super) fn assert_mentions(printed: &str, parts: &[&str]) {
    for part in parts {
        assert!(printed.contains(part), "no '{part}' in: {printed}");
    }
}

async fn wait_for_status(pair: &ServerPair, text: &str) {
    wait_until(120, text, || async {
        let jobs = rows(&mut pair.ilmenite.connect().await, "ADMIN SHOW MIGRATIONS").await;
        jobs[0].join("|").contains(text)
    })
    .await;
}

async fn connect(port: u16, user: &str) -> Conn {
    let opts = OptsBuilder::default().ip_or_hostname("127.0.0.1").tcp_port(port);
    Conn::new(opts.user(Some(user)).prefer_socket(false))
        .await
        .unwrap()
}

/// Runs the script that a cut-over has printed.
async fn reopen(old: &mut Conn, plan: &str) {
    for line in plan.lines().filter_map(|line| line.strip_prefix("recovery: ")) {
        run(old, line).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn switches_check_settings_filters_data_events_and_definers() {
    let mut pair = ServerPair::start(&[
        "--default-time-zone=+09:00",
        "--sql-mode=",
        "--transaction-isolation=READ-COMMITTED",
        "--div-precision-increment=7",
        "--lc-time-names=de_DE",
        "--replicate-wild-ignore-table=shop.t%",
        "--replica-exec-mode=IDEMPOTENT",
    ])
    .await;
    // A command's result must not depend on the monitor's next poll.
    pair.ilmenite.kill();
    pair.ilmenite
        .set_failpoints(&["migrate::monitor::before=sleep(1000)".into()]);
    pair.ilmenite.restart().await;
    let old = &mut pair.connect_mysql().await;
    run(old, &format!("{SHOP}; {EVENT}; {FOLLOWER}; CREATE USER author")).await;
    let obstacles = [
        "obstacle: lc_time_names",
        "replicate-wild-ignore-table = shop.t%",
        "IDEMPOTENT",
        "grant SYSTEM_USER",
        "needs SUPER, RELOAD, PROCESS",
        "time_zone is '+09:00'",
    ];
    assert_mentions(&pair.migrate(CHECK, 1).await, &obstacles);
    pair.migrate(FOLLOW, 0).await;
    assert_mentions(&pair.migrate(CUT_OVER, 1).await, &obstacles[..5]);
    run(
        old,
        "SET GLOBAL lc_time_names = en_US, GLOBAL replica_exec_mode = STRICT; \
         CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = (); \
         GRANT SUPER, RELOAD, PROCESS, SYSTEM_USER ON *.* TO mover",
    )
    .await;

    // The first cut-over verifies the rows, and every one compares the definitions.
    run(old, "SET sql_log_bin = 0; UPDATE shop.t SET n = 2").await;
    assert_mentions(&pair.migrate(CUT_OVER, 1).await, &["shop.t: DIFFERENT"]);
    run(old, "UPDATE shop.t SET n = 1").await;
    pair.migrate(&["verify"], 0).await;
    run(old, "ALTER TABLE shop.t ADD UNIQUE KEY unlogged (n)").await;
    assert_mentions(&pair.migrate(CUT_OVER, 1).await, &["unlogged"]);
    run(old, "ALTER TABLE shop.t DROP KEY unlogged").await;
    pair.migrate(CUT_OVER, 0).await;
    let new = &mut pair.ilmenite.connect().await;
    let settings = "SELECT FROM_UNIXTIME(1), 1 / 3, @@sql_mode, @@transaction_isolation, @@collation_server";
    assert_eq!(rows(new, settings).await, rows(old, settings).await);

    // A write that a filter has skipped is still missing after the filter has been removed.
    let filter = |rule| {
        format!(
            "STOP REPLICA; CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = ({rule}) FOR CHANNEL ''; START REPLICA"
        )
    };
    run(old, &filter("shop.t")).await;
    run(new, "INSERT INTO shop.t VALUES (2, 2)").await;
    run(
        new,
        "CREATE USER author; CREATE TABLE shop.u (id INT PRIMARY KEY); \
         CREATE DEFINER = author TRIGGER shop.g BEFORE INSERT ON shop.u FOR EACH ROW DO 1",
    )
    .await;
    wait_until(120, "the trigger arrives", || async {
        !rows(&mut pair.connect_mysql().await, "SHOW TRIGGERS FROM shop")
            .await
            .is_empty()
    })
    .await;
    assert_mentions(
        &pair.migrate(FALL_BACK, 1).await,
        &["replicate-ignore-table = shop.t"],
    );
    run(old, &filter("")).await;
    assert_mentions(&pair.migrate(FALL_BACK, 1).await, &["shop.t: DIFFERENT"]);
    run(new, "UPDATE shop.t SET n = 3 WHERE id = 2").await;
    wait_for_status(&pair, "Can't find record in 't'").await;
    run(
        old,
        "SET GLOBAL super_read_only = OFF; INSERT INTO shop.t VALUES (2, 2); DROP USER author; \
         SET GLOBAL super_read_only = ON; START REPLICA",
    )
    .await;
    pair.migrate(&["verify"], 0).await;
    assert_mentions(
        &pair.migrate(FALL_BACK, 1).await,
        &["shop.g: its definer author@% does not exist"],
    );
    run(
        new,
        "DROP TRIGGER shop.g; BEGIN; INSERT INTO shop.t VALUES (70000, 0); ROLLBACK",
    )
    .await;
    pair.migrate(&["verify"], 0).await;

    // An event that cannot be enabled stops the fall-back, which can be resumed.
    pair.ilmenite.kill();
    pair.ilmenite
        .set_failpoints(&["migrate::fall_back::following=panic".into()]);
    pair.ilmenite.restart().await;
    run(old, "STOP REPLICA; START REPLICA").await;
    run(
        &mut pair.ilmenite.connect().await,
        "ADMIN FALL BACK MIGRATION WITH timeout = 200",
    )
    .await;
    pair.ilmenite.exit(200).await;
    run(old, "REVOKE SYSTEM_USER ON *.* FROM mover").await;
    pair.ilmenite.set_failpoints(&[]);
    pair.ilmenite.restart().await;
    wait_for_status(&pair, "this event is disabled").await;
    run(old, "GRANT SYSTEM_USER ON *.* TO mover").await;
    pair.migrate(FALL_BACK, 0).await;
    run(old, WRITE).await;
    assert!(old.last_insert_id() > Some(70_000));
    assert_eq!(value(old, EVENT_STATUS).await, "ENABLED latin1_bin");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn cut_over_after_a_failover_closes_the_new_primary_for_every_account() {
    let mut pair = ServerPair::start(&[]).await;
    let options = ["--gtid-mode=ON", "--enforce-gtid-consistency=ON", "--server-id=7"];
    let successor = Mysqld::start(&crate::support::mysqld_program(), &data_root(), &options)
        .await
        .unwrap();
    let (first, port) = (&mut pair.connect_mysql().await, successor.port());
    run(first, SHOP).await;
    pair.migrate(FOLLOW, 0).await;
    let (old, new) = (
        &mut connect(port, "root").await,
        &mut pair.ilmenite.connect().await,
    );
    let executed = value(first, "SELECT @@gtid_executed").await;
    run(old, &format!("SET sql_log_bin = 0; {SHOP}; SET GLOBAL gtid_purged = '+{executed}'; \
             CREATE USER mover IDENTIFIED BY '{PASSWORD}'; {FOLLOWER}; GRANT PROCESS ON *.* TO mover; \
             CREATE ROLE inner_role, outer_role; CREATE USER app; GRANT CONNECTION_ADMIN ON *.* TO inner_role; \
             GRANT inner_role TO outer_role; GRANT outer_role TO app; SET GLOBAL read_only = ON")).await;
    run(
        new,
        &format!("STOP REPLICA; CHANGE REPLICATION SOURCE TO SOURCE_PORT = {port}; START REPLICA"),
    )
    .await;
    assert_mentions(
        &pair.migrate(CUT_OVER, 1).await,
        &["with the URL of the current primary"],
    );
    assert_eq!(value(first, "SELECT @@read_only").await, "0");
    pair.url = format!("mysql://mover:{PASSWORD}@127.0.0.1:{port}");
    pair.migrate(FOLLOW, 0).await;

    // As on a hosted server, the migration's account cannot set super_read_only.
    let hosted = [CUT_OVER, &["--no-reverse", "--trust-accounts=root@localhost"]].concat();
    assert_mentions(&pair.migrate(&hosted, 1).await, &["app@% is not locked"]);
    let app = connect(port, "app").await;
    run(old, "ALTER USER app ACCOUNT LOCK").await;
    assert_mentions(&pair.migrate(&hosted, 1).await, &["app@% has open connections"]);
    run(old, "DROP USER app").await;
    assert_mentions(
        &pair.migrate(&hosted, 1).await,
        &["app is connected to the source but has no account"],
    );
    app.disconnect().await.unwrap();
    run(
        old,
        "REVOKE SELECT ON *.* FROM mover; GRANT SELECT, EXECUTE ON shop.* TO mover",
    )
    .await;
    assert_mentions(
        &pair.migrate(&hosted, 1).await,
        &["cannot prove that read_only stops every account"],
    );
    run(old, "GRANT SELECT ON mysql.* TO mover").await;
    pair.migrate(&hosted, 0).await;
    run(new, WRITE).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn old_server_that_was_reopened_manually_is_the_only_writable_one() {
    let mut pair = ServerPair::start(&[]).await;
    let old = &mut pair.connect_mysql().await;
    run(old, &format!("{SHOP}; {EVENT}")).await;
    // The cut-over adopts the source's value, and its reversal must restore this one.
    run(
        &mut pair.ilmenite.connect().await,
        "SET GLOBAL collation_server = utf8mb4_bin",
    )
    .await;
    pair.migrate(FOLLOW, 0).await;
    let plan = pair.migrate(&["cut-over"], 1).await;
    for point in ["migrate::cut_over::closed", "migrate::cut_over::opening"] {
        pair.ilmenite.kill();
        pair.ilmenite.set_failpoints(&[format!("{point}=panic")]);
        pair.ilmenite.restart().await;
        run(
            &mut pair.ilmenite.connect().await,
            "ADMIN CUT OVER MIGRATION WITH timeout = 200",
        )
        .await;
        pair.ilmenite.exit(200).await;
        assert_eq!(code(old, WRITE).await.0, 1290);
        reopen(old, &plan).await;
        run(old, WRITE).await;
        pair.ilmenite.set_failpoints(&[]);
        pair.ilmenite.restart().await;
        wait_for_status(&pair, "the cut-over was reverted").await;
        let new = &mut pair.ilmenite.connect().await;
        assert_eq!(code(new, WRITE).await.0, 1290);
        assert_eq!(value(new, "SELECT @@collation_server").await, "utf8mb4_bin");
        run(old, WRITE).await;
    }
    pair.migrate(&["verify"], 0).await;
    pair.migrate(CUT_OVER, 0).await;

    pair.ilmenite.kill();
    pair.ilmenite.set_args(&["--log-bin=false"]);
    let (status, printed) = output(pair.ilmenite.command(), 120).await;
    assert!(
        status == Some(1) && printed.contains("start without --log-bin=false"),
        "{printed}"
    );
    pair.ilmenite.set_args(&[]);
    pair.ilmenite.restart().await;

    let new = &mut pair.ilmenite.connect().await;
    run(old, "SET GLOBAL read_only = OFF").await;
    wait_for_status(&pair, "was reopened").await;
    assert_eq!(code(new, WRITE).await.0, 1290);
    run(old, "SET GLOBAL super_read_only = ON").await;
    run(new, "RESET REPLICA ALL").await;
    wait_until(120, "the job is healthy again", || async {
        output(pair.command(&["status"]), 60).await.0 == Some(0)
    })
    .await;
    assert_eq!(value(new, EVENT_STATUS).await, "ENABLED latin1_bin");
    run(new, WRITE).await;
    pair.migrate(&["verify"], 0).await;

    pair.ilmenite.kill();
    reopen(old, &plan).await;
    assert_eq!(value(old, "SELECT COUNT(*) FROM shop.t").await, "6");
    assert_eq!(value(old, EVENT_STATUS).await, "ENABLED latin1_bin");
    assert_eq!(value(old, "SELECT @@event_scheduler").await, "ON");
    let directory = value(old, "SELECT @@datadir").await;
    let persisted = std::fs::read_to_string(directory + "mysqld-auto.cnf").unwrap();
    assert!(!persisted.contains("read_only"), "{persisted}");
    pair.ilmenite.restart().await;
    assert_eq!(code(&mut pair.ilmenite.connect().await, WRITE).await.0, 1290);
    assert_mentions(&pair.migrate(FALL_BACK, 1).await, &["To stay on the old server"]);
    run(old, WRITE).await;
    pair.migrate(&["cancel"], 0).await;
}
