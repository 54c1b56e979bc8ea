//! Tests what revision 9d3efb69 was the first to store: deltas, SPATIAL and VECTOR entries, the undo records
//! of most schema changes, and an archived binary log.

use mysql_async::prelude::Queryable;

use super::released::{
    OF_9D3EFB69, OF_A864B524, assert_recorded_results, expected, fixture, fixture_without_data, resume,
    start, test_each_release, time_between_marks, uri,
};
use crate::support::upgrade::texts;
use crate::support::{admin_check, number, run};

async fn deltas_and_search_indexes_stay_consistent_with_new_writes(release: &str) {
    let mut server = fixture(release, &[]);
    let conn = &mut start(&mut server).await;
    run(conn, "UPDATE atlas.documents SET views = views + 10").await;
    let documents =
        "SELECT views, body = REPEAT('first ', 2000), LOCATE('edited', body) FROM atlas.documents";
    assert_eq!(
        texts(conn, &format!("{documents} ORDER BY id")).await,
        ["11|1|0", "12|0|5000"]
    );
    admin_check(conn, "atlas.documents").await;

    let tables = ["atlas.sites", "postponed_vectors"];
    for table in tables {
        let new_site = "(2000, POINT(20, 10.5), STRING_TO_VECTOR('[3.1, 4, 5]'))";
        run(conn, &format!("INSERT INTO {table} VALUES {new_site}")).await;
        run(conn, &format!("DELETE FROM {table} WHERE id = 420")).await;
    }
    let job = resume(conn, "postponed_vectors").await;
    assert_eq!(job.state, "synced", "{job:?}");

    let nearest = "ORDER BY VEC_DISTANCE_EUCLIDEAN(features, STRING_TO_VECTOR('[3.1, 4, 5]')) LIMIT 2";
    let nearby = "WHERE ST_Distance(place, POINT(20, 10.4)) < 0.7 ORDER BY id";
    for (table, clause, operator, ids) in [
        (tables[0], nearest, "VectorSearch", ["2000", "543"]),
        (tables[1], nearest, "VectorSearch", ["2000", "543"]),
        (tables[0], nearby, "index:by_place", ["460", "2000"]),
    ] {
        let query = format!("SELECT id FROM {table} {clause}");
        let plan = texts(conn, &format!("EXPLAIN FORMAT = ROW {query}"))
            .await
            .concat();
        assert!(plan.contains(operator), "{query}: {plan}");
        assert_eq!(texts(conn, &query).await, ids, "{query}");
        admin_check(conn, table).await;
    }
}

async fn changes_can_be_undone_until_they_expire(release: &str) {
    let mut server = fixture(release, &[]);
    let conn = &mut start(&mut server).await;
    let jobs = expected(&server, "undoable-jobs");
    // The fixture has the longest undo window, which is one year.
    let age = format!(
        "SELECT TIMESTAMPDIFF(HOUR, '{}', UTC_TIMESTAMP())",
        time_between_marks(&server)
    );
    let hours_left = 8760 - number(conn, &age).await;
    for id in jobs.lines() {
        let undone = conn.query_drop(format!("ADMIN UNDO DDL JOBS {id}")).await;
        if hours_left > 2 {
            undone.expect(id);
        }
    }
    if hours_left > 2 {
        assert_recorded_results(&server, conn, "undone").await;
    } else if hours_left < 0 {
        let prices = "SELECT price FROM undoable.rounded_column ORDER BY id";
        assert_eq!(texts(conn, prices).await, ["1", "3"]);
    }
}

async fn archived_binary_log_restores_to_a_time_and_to_its_end(release: &str) {
    let mut server = fixture_without_data(release);
    let conn = &mut start(&mut server).await;
    let (archive, time) = (uri(&server, "archive"), time_between_marks(&server));
    run(
        conn,
        &format!("RESTORE DATABASE ledger FROM '{archive}' UNTIL TIMESTAMP '{time}'"),
    )
    .await;
    assert_recorded_results(&server, conn, "ledger").await;
    run(
        conn,
        &format!("RESTORE TABLE ledger.entries TO test.latest FROM '{archive}' UNTIL END"),
    )
    .await;
    assert_eq!(
        texts(conn, "SELECT * FROM latest ORDER BY id").await,
        ["1|eleven", "3|30"]
    );
}

async fn archived_binary_log_continues_without_a_gap(release: &str) {
    let mut server = fixture(release, &["--log-bin"]);
    let conn = &mut start(&mut server).await;
    run(conn, "INSERT INTO ledger.entries VALUES (4, 'forty')").await;
    run(conn, "STOP BACKUP LOGS").await;
    let archive = uri(&server, "archive");
    run(
        conn,
        &format!("RESTORE TABLE ledger.entries TO test.latest FROM '{archive}' UNTIL END"),
    )
    .await;
    assert_eq!(
        texts(conn, "SELECT * FROM latest ORDER BY id").await,
        ["1|eleven", "3|30", "4|forty"]
    );
    admin_check(conn, "latest").await;
}

test_each_release! {
    { from_9d3efb69: OF_9D3EFB69, from_a864b524: OF_A864B524 }
    deltas_and_search_indexes_stay_consistent_with_new_writes,
    changes_can_be_undone_until_they_expire,
    archived_binary_log_restores_to_a_time_and_to_its_end,
    archived_binary_log_continues_without_a_gap,
}
