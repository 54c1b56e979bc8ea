use std::sync::Arc;
use std::time::{Duration, Instant};

use ilmenite_base::{ErrorClass, RetryPolicy};
use ilmenite_objstore::{Error as StorageError, Op, RetryEvent, StorageErrorKind};
use ilmenite_storage_testing::object_faults::{Fault, Faults, Rule};
use ilmenite_testkit::assert_time_limit;
use parking_lot::Mutex;

use super::*;

const BUDGET: usize = 4 << 20;

/// A long request timeout for tests that count retries, so that a slow disk does not cause extra ones.
const PATIENT: Duration = Duration::from_secs(60);

fn quick() -> RetryPolicy {
    RetryPolicy {
        max_attempts: 6,
        max_elapsed: Duration::from_secs(60),
        base_delay: Duration::from_millis(2),
        max_delay: Duration::from_millis(20),
    }
}

fn faulty() -> (tempfile::TempDir, ObjectStorage, Faults) {
    let (dir, storage) = directory();
    let faults = Faults::new();
    let storage = faults.wrap(&storage).with_retry(quick(), Duration::from_secs(60));
    (dir, storage, faults)
}

fn entries() -> Vec<Entry> {
    let mut rng = rng(11);
    (0..60_000)
        .map(|_| {
            (
                rng.random::<[u8; 16]>().to_vec(),
                rng.random::<[u8; 16]>().to_vec(),
            )
        })
        .collect()
}

/// Sorts, stores, merges and reads back the test entries, and checks the result.
async fn round_trip(storage: &ObjectStorage) -> Result<()> {
    let mut entries = entries();
    let output = sort_all(storage, options(BUDGET, DETECT, false), entries.clone()).await?;
    let SortedRun::Stored(runs) = output.run else {
        panic!()
    };
    let merged = merge_runs(storage, &runs, "7/2/1", 64 << 20).await?;
    let mut merge = Merge::new(
        storage,
        &merged,
        KeyRange::default(),
        &merge_options(64 << 20, DETECT),
        &token(),
    )?;
    entries.sort();
    assert!(read_all(&mut merge).await? == entries);
    Ok(())
}

async fn assert_nothing_left(storage: &ObjectStorage, faults: &Faults) {
    faults.clear();
    storage.delete_prefix("7", &token()).await.unwrap();
    // An abandoned put may still be running, but it must not create an object.
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(storage.list("", &token()).await.unwrap(), vec![]);
}

/// Transient failures are retried until the sort succeeds, and every retry is counted and reported to the
/// observer.
#[tokio::test(flavor = "multi_thread")]
async fn transient_failures_are_retried_and_reported() {
    let (_dir, storage, faults) = faulty();
    let storage = storage.with_retry(quick(), Duration::from_secs(1));
    let seen = Arc::new(Mutex::new(Vec::new()));
    let log = seen.clone();
    let storage = storage.with_observer(Arc::new(move |event: &RetryEvent| log.lock().push(event.clone())));
    for (op, fault) in [
        // Fail the first requests of any kind.
        (None, Fault::Fail(StorageErrorKind::Transient)),
        (Some(Op::Put), Fault::LoseAnswer),
        (Some(Op::Get), Fault::Truncate),
        (Some(Op::Get), Fault::Delay(Duration::from_secs(3600))),
    ] {
        let before = storage.stats().retries;
        faults.add(Rule {
            op,
            skip: 0,
            times: 3,
            fault,
        });
        round_trip(&storage).await.unwrap();
        let retries = storage.stats().retries - before;
        assert!(retries >= 1, "{op:?} {fault:?}: no retry was counted");
    }
    let seen = seen.lock().clone();
    assert_eq!(seen.len() as u64, storage.stats().retries);
    assert!(seen.iter().any(|event| event.error.contains("503 SlowDown")));
    assert!(
        seen.iter()
            .any(|event| event.error.contains("no answer within 1 s"))
    );
    assert!(
        seen.iter()
            .all(|event| event.attempt < 6 && event.next_try_in <= Duration::from_millis(20))
    );
    assert_nothing_left(&storage, &faults).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn persistent_outage_fails_after_bounded_retries() {
    for op in [Op::Put, Op::Get] {
        let (_dir, storage, faults) = faulty();
        faults.add(Rule::always(op, Fault::Fail(StorageErrorKind::Transient)));
        let begun = Instant::now();
        match round_trip(&storage).await {
            Err(error @ Error::Storage(StorageError::Storage { attempts: 6, .. })) => {
                assert_eq!(error.class(), ErrorClass::Transient);
                assert!(error.to_string().contains("503 SlowDown"), "{error}");
            }
            other => panic!("{op}: {other:?}"),
        }
        assert!(begun.elapsed() < Duration::from_secs(120));
        assert_nothing_left(&storage, &faults).await;
    }
    let (_dir, storage, faults) = faulty();
    faults.add(Rule::always(Op::Get, Fault::Truncate));
    let error = round_trip(&storage).await.unwrap_err();
    assert_eq!(error.class(), ErrorClass::Transient);
    assert!(error.to_string().contains("bytes instead of"), "{error}");

    // Simulate a store that never responds.
    let (_dir, storage, faults) = faulty();
    let storage = storage.with_retry(quick(), Duration::from_millis(300));
    faults.add(Rule::always(Op::Put, Fault::Delay(Duration::from_secs(3600))));
    let begun = Instant::now();
    let error = storage
        .put("7/x", Bytes::from_static(b"x"), &token())
        .await
        .unwrap_err();
    assert!(error.to_string().contains("no answer within"), "{error}");
    assert!(begun.elapsed() < Duration::from_secs(60));
}

#[tokio::test(flavor = "multi_thread")]
async fn permanent_and_resource_errors_are_not_retried() {
    for (kind, class) in [
        (StorageErrorKind::OutOfSpace, ErrorClass::Resource),
        (StorageErrorKind::Permission, ErrorClass::Permanent),
        (StorageErrorKind::NotFound, ErrorClass::Permanent),
        (StorageErrorKind::Other, ErrorClass::Permanent),
    ] {
        for op in [Op::Put, Op::Get] {
            let (_dir, storage, faults) = faulty();
            let storage = storage.with_retry(quick(), PATIENT);
            faults.add(Rule::nth(op, 2, Fault::Fail(kind)));
            let error = round_trip(&storage).await.unwrap_err();
            assert_eq!(error.class(), class, "{error}");
            assert_eq!(storage.stats().retries, 0);
            assert_nothing_left(&storage, &faults).await;
        }
    }
    let (_dir, storage, faults) = faulty();
    faults.add(Rule::disk_full_after(Op::Put, 3));
    let error = round_trip(&storage).await.unwrap_err();
    assert!(error.to_string().contains("no space left on device"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn data_corrupted_in_transit_is_read_again() {
    let (_dir, storage, faults) = faulty();
    let storage = storage.with_retry(quick(), PATIENT);
    for nth in 1..4 {
        faults.add(Rule::nth(Op::Get, nth, Fault::FlipBit));
        let before = storage.stats().retries;
        round_trip(&storage).await.unwrap();
        assert_eq!(storage.stats().retries, before + 1);
    }
    // Persistent corruption is reported after a limited number of attempts.
    faults.add(Rule::always(Op::Get, Fault::FlipBit));
    let before = storage.stats().retries;
    let error = round_trip(&storage).await.unwrap_err();
    assert!(matches!(error, Error::Damaged { .. }), "{error}");
    assert_eq!(error.class(), ErrorClass::Permanent);
    assert!(storage.stats().retries >= before + 4);
    assert_nothing_left(&storage, &faults).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn denied_deletes_are_reported() {
    let (_dir, storage, faults) = faulty();
    storage
        .put("7/a", Bytes::from_static(b"a"), &token())
        .await
        .unwrap();
    faults.add(Rule::deny_deletes());
    let error = storage.delete_prefix("7", &token()).await.unwrap_err();
    assert!(
        error.to_string().contains("AccessDenied") && error.class() == ErrorClass::Permanent,
        "{error}"
    );
    let error = storage.probe(&token()).await.unwrap_err();
    assert!(
        matches!(error, StorageError::Storage { op: Op::Delete, .. }),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn probe_reports_the_failing_operation() {
    for op in Op::ALL {
        let (_dir, storage, faults) = faulty();
        faults.add(Rule::nth(op, 1, Fault::Fail(StorageErrorKind::Permission)));
        match storage.probe(&token()).await {
            Err(StorageError::Storage {
                op: failed, detail, ..
            }) => {
                assert_eq!(failed, op);
                assert!(detail.contains("403 AccessDenied"));
            }
            other => panic!("{op}: {other:?}"),
        }
        let asked: Vec<Op> = faults.requests().into_iter().map(|(op, _)| op).collect();
        assert!(asked.contains(&op));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancel_ends_retries_and_hanging_requests() {
    for fault in [
        Fault::Fail(StorageErrorKind::Transient),
        Fault::Delay(Duration::from_secs(3600)),
    ] {
        let (_dir, storage, faults) = faulty();
        let patient = RetryPolicy {
            max_attempts: 1000,
            max_elapsed: Duration::from_secs(3600),
            base_delay: Duration::from_secs(600),
            max_delay: Duration::from_secs(600),
        };
        let storage = storage.with_retry(patient, Duration::from_secs(3600));
        faults.add(Rule {
            op: None,
            skip: 0,
            times: u64::MAX,
            fault,
        });
        let cancel = token();
        let (storage_of_task, cancel_of_task) = (storage.clone(), cancel.clone());
        let get = tokio::spawn(async move {
            storage_of_task
                .get_tail("7/x", 5, |_, _| Ok(()), &cancel_of_task)
                .await
        });
        let (storage_of_task, cancel_of_task) = (storage.clone(), cancel.clone());
        let put = tokio::spawn(async move {
            storage_of_task
                .put("7/x", Bytes::from_static(b"x"), &cancel_of_task)
                .await
        });
        while faults.requests().len() < 2 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let begun = Instant::now();
        cancel.cancel();
        assert!(matches!(get.await.unwrap(), Err(StorageError::Cancelled)));
        assert!(matches!(put.await.unwrap(), Err(StorageError::Cancelled)));
        assert_time_limit(begun.elapsed(), Duration::from_secs(4), "cancelling");
        assert!(matches!(
            storage.list("", &cancel).await,
            Err(StorageError::Cancelled)
        ));
    }
}
