//! What is told of an import before there is a job.

use rand::Rng;

use super::imports::{chance, uri, write};
use super::{fails, ok, rows};
use crate::testing::{Node, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_rows_that_conflict_are_refused_without_a_job() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    let import = format!("IMPORT INTO t FROM {}", uri(files.path(), "f.csv"));
    for (jobs, keys) in ["PRIMARY KEY (id)", "UNIQUE KEY (id)"].into_iter().enumerate() {
        let columns = "id INT AUTO_INCREMENT, name CHAR(1) COLLATE utf8mb4_general_ci";
        ok(
            s,
            &format!("CREATE TABLE t ({columns}, {keys}, UNIQUE KEY u (name))"),
        )
        .await;
        ok(s, "INSERT INTO t VALUES (1, 'a')").await;
        for (text, said) in [
            ("500,b\n500,c", "Duplicate entry '500' for key"),
            ("1,b\n", "Duplicate entry '1' for key"),
            ("0,b\n0,B\n", "Duplicate entry 'B' for key 't.u'"),
            ("0,A\n", "Duplicate entry 'A' for key 't.u'"),
        ] {
            write(files.path(), "f.csv", text);
            let error = run(s, &import).await.map(drop).unwrap_err();
            assert!(error.code == 1062 && error.message.starts_with(said), "{error:?}");
        }
        assert_eq!(rows(s, "SHOW IMPORT JOBS").await.len(), jobs);
        // No number was used up.
        ok(s, "INSERT INTO t (name) VALUES ('z')").await;
        assert_eq!(rows(s, "SELECT MAX(id) FROM t").await, ["2"]);
        // Neither numbers that are yet to be given out nor NULLs are equal.
        write(files.path(), "f.csv", "0,b\n0,NULL\n0,NULL\n");
        assert_eq!(ok(s, &import).await.column("Imported_Rows"), ["3"]);
        ok(s, "DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_there_is_no_room_for_is_refused_without_a_job() {
    let mut rng = chance();
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, pad CHAR(32))").await;
    let text: String = (0..10_000)
        .map(|id| format!("{id},{:032x}\n", rng.random::<u128>()))
        .collect();
    write(files.path(), "f.csv", &text);
    // The rest of it is a hole, which takes no room.
    let free = node.engine.store.usage().unwrap().disk_free_bytes;
    let file = std::fs::File::options()
        .write(true)
        .open(files.path().join("f.csv"));
    if file.unwrap().set_len(8 * free).is_ok() {
        let import = format!(
            "IMPORT INTO t FROM {} WITH thread = 1",
            uri(files.path(), "f.csv")
        );
        assert_eq!(fails(s, &import).await, 8173);
        assert!(rows(s, "SHOW IMPORT JOBS").await.is_empty());
    }
    node.stop().await;
}
