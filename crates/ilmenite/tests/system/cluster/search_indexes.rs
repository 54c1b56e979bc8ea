//! Tests VECTOR and SPATIAL indexes across processes, which share no model in memory.

use ilmenite_testkit::data_directory;

use super::*;
use crate::support::minio::Minio;

const VECTOR: &str = "CONCAT('[', RAND(), ',', RAND(), ',', RAND(), ']')";
const LINE: &str = "LineString(POINT(RAND(), RAND()), POINT(RAND(), RAND()))";

async fn fill(conn: &mut Conn, indexes: &str) {
    run(
        conn,
        &format!("CREATE TABLE t (id INT PRIMARY KEY, v VECTOR(3), g GEOMETRY NOT NULL SRID 0 {indexes})"),
    )
    .await;
    let numbers = "WITH RECURSIVE h (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM h WHERE n < 49)";
    run(
        conn,
        &format!("INSERT INTO t {numbers} SELECT a.n * 50 + b.n, {VECTOR}, {LINE} FROM h a, h b"),
    )
    .await;
}

async fn is_trained(conn: &mut Conn) -> bool {
    rows(conn, "SHOW INDEX FROM t")
        .await
        .concat()
        .concat()
        .contains("trained for 2500")
}

async fn assert_searchable(conn: &mut Conn) {
    assert!(is_trained(conn).await);
    run(conn, &format!("UPDATE t SET v = {VECTOR} WHERE id = 7")).await;
    admin_check(conn, "t").await;
    let nearest = "SELECT id FROM t ORDER BY VEC_L2_DISTANCE(v, (SELECT v FROM t WHERE id = 7)) LIMIT 1";
    assert_eq!(rows(conn, nearest).await, [["7"]]);
    let count =
        |hint| format!("SELECT COUNT(*) FROM t {hint} INDEX (g) WHERE ST_Distance(g, POINT(0.1, 0.1)) < 0.1");
    assert_eq!(
        rows(conn, &count("FORCE")).await,
        rows(conn, &count("IGNORE")).await
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO"]
async fn both_kinds_are_built_on_three_nodes_through_minio() {
    let minio = Minio::start().await;
    let cluster = Cluster::start(3, &[], &[]).await;
    let (mut conn, mut writer) = (cluster.nodes[1].connect().await, cluster.nodes[2].connect().await);
    fill(&mut conn, "").await;
    let uri = &minio.uri;
    let set = format!("SET GLOBAL tidb_cloud_storage_uri = '{uri}', GLOBAL ilmenite_ddl_shuffle = OFF");
    run(&mut conn, &set).await;
    let is_built = std::cell::Cell::new(false);
    let builds = async {
        run(
            &mut conn,
            "ALTER TABLE t ADD VECTOR INDEX (v), ADD SPATIAL INDEX (g)",
        )
        .await;
        run(
            &mut conn,
            "ALTER TABLE t ALTER INDEX v REBUILD, ALTER INDEX g REBUILD",
        )
        .await;
        is_built.set(true);
    };
    let writes = async {
        for id in (0..50).cycle().take_while(|_| !is_built.get()) {
            run(
                &mut writer,
                &format!("UPDATE t SET v = {VECTOR}, g = {LINE} WHERE id = {id}"),
            )
            .await;
        }
    };
    within(600, "the builds", async { tokio::join!(builds, writes) }).await;
    for node in &cluster.nodes {
        assert_searchable(&mut node.connect().await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_trains_itself_and_its_model_is_restored_with_a_backup() {
    let directory = data_directory();
    let place = directory.path().to_str().unwrap();
    let (first, mut second) = tokio::join!(Server::start(), Server::start());
    let conn = &mut first.connect().await;
    fill(conn, ", VECTOR INDEX (v), SPATIAL INDEX (g)").await;
    wait_until(300, "the index is trained", || async {
        is_trained(&mut first.connect().await).await
    })
    .await;
    run(conn, &format!("BACKUP TABLE t TO 'file://{place}/backup'")).await;
    run(
        &mut second.connect().await,
        &format!("RESTORE TABLE t FROM 'file://{place}/backup'"),
    )
    .await;
    second.kill();
    second.restart().await;
    assert_searchable(&mut second.connect().await).await;
}
