//! Tests the object store failpoints. Failpoints are process-wide, so this test has a binary of its own.

use ilmenite_objstore::{ObjectStorage, Op};
use tokio_util::sync::CancellationToken;

#[tokio::test(flavor = "multi_thread")]
async fn each_operation_has_failpoints_before_and_after_the_request() {
    let scenario = fail::FailScenario::setup();
    let cancel = CancellationToken::new();
    for op in Op::ALL {
        for point in [op.failpoint_before(), op.failpoint_after()] {
            // A permanent failure may leave the access check's test object behind, so use a new directory for
            // each failpoint.
            let (_dir, storage) = directory();
            fail::cfg(point, "return(permission)").unwrap();
            let error = storage.probe(&cancel).await.unwrap_err();
            assert!(
                error.to_string().contains("injected error (Permission)"),
                "{point}: {error}"
            );
            // A single transient failure is retried successfully.
            let (_dir, storage) = directory();
            fail::cfg(point, "1*return(transient)").unwrap();
            storage.probe(&cancel).await.unwrap();
            assert!(storage.stats().retries >= 1, "{point}");
            assert_eq!(storage.list("", &cancel).await.unwrap(), vec![], "{point}");
            fail::remove(point);
        }
    }
    scenario.teardown();
}

/// Creates a storage in a temporary directory, which is deleted on drop.
fn directory() -> (tempfile::TempDir, ObjectStorage) {
    let dir = tempfile::tempdir().unwrap();
    let storage = ObjectStorage::from_uri(&format!("file://{}/objects", dir.path().display())).unwrap();
    (dir, storage)
}
