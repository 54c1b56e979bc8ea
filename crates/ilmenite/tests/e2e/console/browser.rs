//! Drives the console in Chromium: visits every page and presses every button while three nodes build an
//! index.
//!
//! Each page is inspected at three widths, in light and dark mode. `ILMENITE_AXE` must be the path of the
//! axe-core script, which checks the pages for accessibility. If `ILMENITE_SCREENSHOTS` is a directory, the
//! manual's screenshots are saved there. `scripts/screenshots` sets both. Set `ILMENITE_ALL_SCREENSHOTS` as
//! well to save every page in every view.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ilmenite_testkit::by_tier;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use serde_json::json;
use tokio_util::task::AbortOnDropHandle;

use crate::support::browser::Browser;
use crate::support::cluster::Cluster;
use crate::support::hold::Hold;
use crate::support::{admin_check, job, rows, run, within};

/// The browser's time zone. It never equals UTC, so a time that is not converted is detected.
const TIME_ZONE: &str = "Europe/Berlin";

const AXE: &str = "axe.run({ preload: false, rules: { 'target-size': { enabled: true } } })\
    .then((found) => found.violations.map((rule) => rule.id + ': ' + rule.nodes[0].html + rule.nodes[0].failureSummary))";

/// The screenshots in `docs/console`.
const MANUAL_SCREENSHOTS: [&str; 8] = [
    "overview-1280-light",
    "change-1280-light",
    "job-1280-light",
    "job-1280-dark",
    "job-blocked-1280-light",
    "tables-1280-light",
    "statements-1280-dark",
    "nodes-1280-dark",
];

async fn save_screenshot(browser: &mut Browser, name: &str) {
    let Ok(directory) = std::env::var("ILMENITE_SCREENSHOTS") else {
        return;
    };
    if !MANUAL_SCREENSHOTS.contains(&name) && std::env::var("ILMENITE_ALL_SCREENSHOTS").is_err() {
        return;
    }
    let clip = "({ x: 0, y: 0, scale: 1, width: innerWidth, \
                height: Math.min(1800, Math.ceil(document.body.getBoundingClientRect().bottom + scrollY)) })";
    let clip = browser.evaluate(clip).await;
    let options = json!({ "format": "webp", "quality": 70, "clip": clip, "captureBeyondViewport": true });
    let shot = browser.call("Page.captureScreenshot", options).await;
    let picture = STANDARD.decode(shot["data"].as_str().expect("a picture"));
    std::fs::write(format!("{directory}/{name}.webp"), picture.expect("base64"))
        .expect("the screenshot is written");
}

/// Checks that the current page is at most 100 kB, fits every screen width and has no accessibility
/// violations.
async fn inspect(browser: &mut Browser, name: &str) {
    // Freeze the page by selecting text, which suspends live updates.
    let hold = "window.held = document.querySelector('#live')?.appendChild(document.createTextNode(' ')); \
                held && getSelection().setBaseAndExtent(held, 0, held, 1)";
    browser.evaluate(hold).await;
    browser.until("performance.getEntries().reduce((sum, one) => sum + (one.initiatorType != 'other' && one.decodedBodySize || 0), 0) <= 100000").await;
    let axe = std::env::var("ILMENITE_AXE").expect("this test needs ILMENITE_AXE; see scripts/axe");
    browser
        .evaluate(&std::fs::read_to_string(axe).expect("axe-core's script"))
        .await;
    for width in [360, 1920, 1280] {
        let screen = json!({ "width": width, "height": 1100, "deviceScaleFactor": 1, "mobile": false });
        browser.call("Emulation.setDeviceMetricsOverride", screen).await;
        browser
            .until(&format!(
                "innerWidth == {width} && document.documentElement.scrollWidth <= {width}"
            ))
            .await;
        for scheme in ["dark", "light"] {
            let media = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
            browser.call("Emulation.setEmulatedMedia", media).await;
            // The accessibility checker axe-core is slow, so it runs on only two of the six combinations of
            // screen width and colour scheme, and on one in the fast tier.
            if (width, scheme) == (360, "dark") || by_tier(false, (width, scheme) == (1280, "light")) {
                assert_eq!(
                    browser.evaluate(AXE).await,
                    json!([]),
                    "{name}, {width} px, {scheme}"
                );
            }
            save_screenshot(browser, &format!("{name}-{width}-{scheme}")).await;
        }
    }
    browser.evaluate("getSelection().removeAllRanges()").await;
}

/// A script that returns the milliseconds from the request to the first contentful paint, or null if nothing
/// is painted within a second of loading.
const FIRST_PAINT: &str = "new Promise((say) => { setTimeout(say, 1000, null); new PerformanceObserver((all) => \
    all.getEntriesByName('first-contentful-paint').forEach((paint) => say(paint.startTime)))\
    .observe({ type: 'paint', buffered: true }); })";

/// The time limit for the first paint. A browser on two cores needs about 100 ms for any page, and a debug
/// build needs nearly as much again for a page that queries all nodes.
const PAINTED_MS: f64 = if cfg!(debug_assertions) { 400.0 } else { 200.0 };

/// Checks the time to first paint. The best of many attempts counts, because a busy machine slows some
/// attempts whereas a slow page slows all of them.
async fn paints_in_time(browser: &mut Browser, url: &str) {
    let mut best = f64::INFINITY;
    for tries in 1..=30 {
        browser.open(url).await;
        best = best.min(browser.evaluate(FIRST_PAINT).await.as_f64().unwrap_or(best));
        if best <= PAINTED_MS {
            println!("{url}: first paint after {best:.0} ms, at try {tries}");
            return;
        }
        tokio::time::sleep(Duration::from_millis(50 * tries)).await;
    }
    panic!("{url}: first paint after {best:.0} ms at best");
}

async fn state_is(browser: &mut Browser, state: &str) {
    browser
        .until(&format!(
            "document.querySelector('.state')?.textContent == '{state}'"
        ))
        .await;
}

/// Creates the `orders` table, partitioned so that all nodes get work, and throttles index builds so that
/// they do not finish until the test raises the limit.
async fn create_orders(conn: &mut Conn) {
    for sql in [
        "CREATE TABLE orders (id INT PRIMARY KEY, customer INT, status INT, reference CHAR(64), KEY by_status (status)) \
         PARTITION BY HASH (id) PARTITIONS 6",
        "INSERT INTO orders WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 199) \
         SELECT a.i * 200 + b.i, a.i, b.i % 5, SHA2(a.i * 200 + b.i, 256) FROM n a, n b",
        "ANALYZE TABLE orders",
        "SELECT * FROM orders WHERE customer = 7",
        "SET GLOBAL tidb_ddl_reorg_max_write_speed = 2000",
    ] {
        run(conn, sql).await;
    }
}

/// Submits an ADD INDEX in the console, kills the transaction that blocks it, and waits until all three nodes
/// work on the build.
async fn begin_build(browser: &mut Browser, cluster: &Cluster) {
    let mut blocker = cluster.nodes[2].connect().await;
    run(&mut blocker, "BEGIN").await;
    run(&mut blocker, "UPDATE orders SET status = 2 WHERE id = 1").await;
    browser.press("New change").await;
    browser
        .fill(
            "statement",
            "ALTER TABLE test.orders ADD INDEX by_reference (reference)",
        )
        .await;
    browser.press("Preview").await;
    browser.sees("index by_reference").await;
    browser.sees(&format!("connection {}", blocker.id())).await;
    browser
        .evaluate("document.getElementById('postpone').click()")
        .await;
    inspect(browser, "change").await;
    browser.press("Run").await;
    browser.sees("Blocking transactions").await;
    state_is(browser, "blocked").await;
    inspect(browser, "job-blocked").await;
    browser.press("Kill").await;
    // The page updates automatically and shows times in the browser's time zone.
    browser
        .until("document.querySelectorAll('.node svg').length == 3")
        .await;
    assert!(blocker.query_drop("COMMIT").await.is_err());
    browser
        .until("!!document.querySelector('svg[aria-label^=p99] path')")
        .await;
    browser
        .until("!document.querySelector('time').textContent.includes('UTC')")
        .await;
    browser.sees(&format!("Time ({TIME_ZONE})")).await;
    browser
        .until(&format!(
            "{{ const tick = document.querySelector('.tick'); new Date(tick.dataset.time * 1000)\
             .toLocaleString('sv', {{ timeZone: '{TIME_ZONE}' }}).includes(tick.textContent) }}"
        ))
        .await;
}

async fn visit_other_pages(browser: &mut Browser, cluster: &Cluster) {
    browser.press("Overview").await;
    browser.sees("Total of 3 nodes").await;
    inspect(browser, "overview").await;
    browser.press("Jobs").await;
    inspect(browser, "jobs").await;
    browser.fill("search", "nothing like it").await;
    browser.press("Search").await;
    browser.sees("No jobs match").await;
    browser.press("Nodes").await;
    browser
        .until("document.querySelector('tbody').rows.length == 3")
        .await;
    browser.sees("Store latency").await;
    inspect(browser, "nodes").await;
    browser.press("Settings").await;
    browser.sees("one per CPU core").await;
    browser.fill("search", "_ddl_").await;
    browser.press("Search").await;
    inspect(browser, "settings").await;
    browser.press("Tables").await;
    browser.press("test").await;
    browser.sees("Not used in").await;
    browser.until("!!document.querySelector('.heat rect')").await;
    inspect(browser, "tables").await;
    browser.press("orders").await;
    browser.press("Add an index").await;
    browser
        .until("document.querySelector('textarea').value.includes('`orders` ADD INDEX')")
        .await;

    // All the statements below run on nodes other than the one that serves the console.
    browser.press("Statements").await;
    browser.sees("select status from orders where id = ?").await;
    inspect(browser, "statements").await;
    let mut sleeper = cluster.nodes[2].connect().await;
    run(&mut sleeper, "DO SLEEP(0.4)").await;
    browser.press("Slow").await;
    browser.sees("DO SLEEP(0.4)").await;
    inspect(browser, "slow").await;
    let sleep = tokio::spawn(async move { sleeper.query_drop("DO SLEEP(900)").await });
    browser.press("Running").await;
    browser
        .until("/^[1-9].*SLEEP/s.test(document.querySelector('tbody tr')?.innerText)")
        .await;
    inspect(browser, "running").await;
    browser.press("Stop").await;
    drop(within(90, "the end of the statement", sleep).await);
}

async fn set_speed(browser: &mut Browser, bytes: &str) {
    browser.press("Speed…").await;
    browser.fill("threads", "2").await;
    browser.fill("write-speed", bytes).await;
    browser.press("Set speed").await;
}

/// Opens a statement's page, adds the recommended index with a maintenance window in the future, and cancels
/// the waiting job.
async fn add_recommended_index(browser: &mut Browser) {
    browser.press("Statements").await;
    browser.press("select * from orders where customer = ?").await;
    browser.sees("TableFullScan orders").await;
    inspect(browser, "statement").await;
    browser.press("Recommend an index").await;
    browser.sees("ADD INDEX (`customer`)").await;
    inspect(browser, "recommended").await;
    browser.press("Add this index").await;
    browser.press("Preview").await;
    let hour = (ilmenite_base::clock::wall_ms() / 3_600_000 + 12) % 24;
    browser
        .fill("window", &format!("{hour:02}:00-{hour:02}:30"))
        .await;
    browser.press("Run").await;
    state_is(browser, "paused").await;
    browser.sees("outside the DDL time window").await;
    browser.press("Cancel…").await;
    browser.press("Cancel job").await;
    browser.sees("Finished").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core"]
async fn a_destructive_change_runs_only_after_it_is_confirmed() {
    let browser = &mut Browser::start().await;
    let server = crate::support::Server::start().await;
    let mut conn = server.connect().await;
    run(&mut conn, "CREATE TABLE t (id INT PRIMARY KEY, x INT)").await;
    run(&mut conn, "INSERT INTO t VALUES (1, 7)").await;
    run(&mut conn, "CREATE VIEW v AS SELECT x FROM t").await;
    browser
        .open(&format!("http://{}/change", server.status_address()))
        .await;
    browser.fill("user", "root").await;
    browser.press("Log in").await;
    browser
        .fill("statement", "ALTER TABLE test.t DROP COLUMN x")
        .await;
    browser.press("Preview").await;
    browser
        .sees("discards the values of column x; rows affected: 1")
        .await;
    inspect(browser, "change-destructive").await;
    browser
        .until("document.querySelectorAll('tr.risk').length >= 2")
        .await;
    for id in ["confirm", "confirm-breaks"] {
        let checkbox = format!("document.getElementById('{id}')");
        browser.until(&format!("!{checkbox}.form.checkValidity()")).await;
        browser.evaluate(&format!("{checkbox}.click()")).await;
    }
    browser.press("Run").await;
    browser.sees("can be undone").await;
    assert_eq!(rows(&mut conn, "SELECT * FROM t").await, [["1"]]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium and axe-core"]
async fn every_page_works_in_a_browser_without_third_party_requests() {
    let browser = &mut Browser::start().await;
    let mut cluster = Cluster::start(3, &[], &["--slots", "1"]).await;
    let mut conn = cluster.nodes[0].connect().await;
    create_orders(&mut conn).await;
    let mut application = cluster.nodes[1].connect().await;
    let application = AbortOnDropHandle::new(tokio::spawn(async move {
        for id in 0..u32::MAX {
            run(
                &mut application,
                &format!("SELECT status FROM orders WHERE id = {id}"),
            )
            .await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }));

    let base = format!("http://{}", cluster.nodes[0].status_address());
    browser
        .call(
            "Emulation.setTimezoneOverride",
            json!({ "timezoneId": TIME_ZONE }),
        )
        .await;
    browser.open(&base).await;
    browser.fill("user", "root").await;
    inspect(browser, "login").await;
    browser.press("Log in").await;
    begin_build(browser, &cluster).await;
    let job = browser.evaluate("location.href").await;
    visit_other_pages(browser, &cluster).await;

    browser.open(job.as_str().expect("an address")).await;
    browser.press("Pause").await;
    state_is(browser, "paused").await;
    browser
        .until("!/remaining|[1-9] running/.test(document.querySelector('main').innerText)")
        .await;
    browser.until("!!document.querySelector('rect.pause')").await;
    if std::env::var_os("ILMENITE_SCREENSHOTS").is_some() {
        // A shorter pause would be hard to see in the charts.
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    browser.press("Resume").await;
    state_is(browser, "running").await;
    let hold = Hold::at("verify", &cluster.nodes);
    set_speed(browser, "100KiB").await;
    browser
        .until("document.querySelectorAll('.node rect').length >= 6")
        .await;
    browser.sees("Memory reserved for builds").await;
    inspect(browser, "job").await;
    drop(application);
    browser.sees("thread=2").await;
    drop(hold);
    state_is(browser, "postponed").await;
    browser.press("Make visible").await;
    state_is(browser, "synced").await;
    browser
        .until("document.querySelectorAll('.chart > svg').length == 3")
        .await;
    browser.sees("by_reference: 40000 entries").await;
    admin_check(&mut conn, "orders").await;
    assert_eq!(rows(&mut conn, "SHOW INDEX FROM orders").await.len(), 3);
    browser.press("Undo…").await;
    browser.press("Undo job").await;
    browser.sees("ADMIN UNDO DDL JOBS").await;
    state_is(browser, "synced").await;
    add_recommended_index(browser).await;
    assert_eq!(rows(&mut conn, "SHOW INDEX FROM orders").await.len(), 2);
    browser.press("Log out").await;
    browser.until("location.pathname == '/login'").await;
    assert_eq!(browser.asked.iter().find(|url| !url.starts_with(&base)), None);
    assert!(browser.asked.len() > 30);
    assert!(browser.complaints.is_empty(), "{:?}", browser.complaints);

    // The page reports when its node is down.
    browser.fill("user", "root").await;
    browser.press("Log in").await;
    cluster.nodes[0].kill();
    browser.sees("The server is not responding").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long tier: measures latency, and needs Chromium"]
async fn long_tier_every_page_is_painted_quickly() {
    let browser = &mut Browser::start().await;
    let cluster = Cluster::start(3, &[], &["--slots", "1"]).await;
    let mut conn = cluster.nodes[0].connect().await;
    create_orders(&mut conn).await;
    // The build must last for some seconds, so that its page has charts.
    run(&mut conn, "SET GLOBAL tidb_ddl_reorg_max_write_speed = '100KiB'").await;
    run(&mut conn, "ALTER TABLE orders ADD INDEX by_reference (reference)").await;
    let job_page = format!("/jobs/{}", job::newest(&mut conn).await.id);
    let base = format!("http://{}", cluster.nodes[0].status_address());
    browser.open(&base).await;
    browser.fill("user", "root").await;
    browser.press("Log in").await;
    for page in [
        job_page.as_str(),
        "/",
        "/overview",
        "/change",
        "/tables?database=test",
        "/statements",
        "/nodes",
        "/settings",
    ] {
        paints_in_time(browser, &format!("{base}{page}")).await;
    }
}
