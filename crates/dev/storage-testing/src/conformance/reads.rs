//! Conformance tests for the validation of a transaction's reads at its commit.

use super::*;
use ilmenite_store::RangeRead;

fn read(range: KeyRange, ts: Timestamp) -> RangeRead {
    RangeRead {
        range,
        ts,
        predicate: None,
        only_phantoms: false,
    }
}

async fn commit_after(s: &dyn Store, read: RangeRead, mutations: Vec<Mutation>) -> Result<Timestamp> {
    let start_ts = read.ts;
    let request = CommitRequest {
        start_ts,
        mutations,
        reads: vec![read],
        ..CommitRequest::default()
    };
    let outcome = s.commit(request).await;
    s.unlock(start_ts, None).await.unwrap();
    outcome
}

pub async fn commit_fails_only_if_a_read_range_has_changed(s: &StoreRef) {
    let (range, point) = (KeyRange::new("pAb", "pAf"), KeyRange::point("pAd"));
    let cases = [
        (&range, ("pAd", Some("phantom")), false, false),
        (&range, ("pAd", Some("phantom")), true, false),
        (&range, ("pAc", Some("changed")), false, false),
        (&range, ("pAc", Some("changed")), true, true),
        (&range, ("pAc", None), false, false),
        (&range, ("pAf", Some("outside")), false, true),
        (&point, ("pAd", Some("phantom")), false, false),
        (&point, ("pAc", None), false, true),
    ];
    for (round, (range, change, only_phantoms, commits)) in cases.into_iter().enumerate() {
        for writes in [true, false] {
            write(&**s, &[("pAc", Some("1")), ("pAd", None)]).await;
            let read = RangeRead {
                only_phantoms,
                ..read(range.clone(), s.begin_timestamp().await.unwrap())
            };
            write(&**s, &[change]).await;
            // The transaction's own write is inside the range, and must not count as a change.
            let own = format!("pAe{round}");
            let mutations = writes.then(|| mutation(&own, Some("own"), Check::Unchanged));
            let outcome = commit_after(&**s, read, mutations.into_iter().collect()).await;
            match outcome {
                Ok(_) => assert!(commits, "case {round}"),
                Err(Error::SerializationFailure { .. }) => assert!(!commits, "case {round}"),
                Err(error) => panic!("case {round}: {error}"),
            }
            let stored = s.newest(own.as_bytes()).await.unwrap();
            assert_eq!(stored.is_some(), commits, "case {round}");
        }
    }
}

/// Each transaction counts the keys of a range and inserts a new key with that count as its value. In a
/// serial order, no count occurs twice.
pub async fn concurrent_inserts_into_a_validated_range_are_serial(s: &StoreRef) {
    const WORKERS: usize = 4;
    const ROUNDS: usize = 10;
    let workers = (0..WORKERS).map(|_| {
        let s = s.clone();
        tokio::spawn(async move {
            let mut committed = 0;
            while committed < ROUNDS {
                let (range, ts) = (KeyRange::prefix(b"pA"), s.begin_timestamp().await.unwrap());
                let seen = scan_all(&*s, range.clone(), ts, ScanOptions::default()).await;
                let count = format!("{:03}", seen.len());
                let insert = mutation(&format!("pA{ts}"), Some(&count), Check::MustNotExist);
                match commit_after(&*s, read(range, ts), vec![insert]).await {
                    Ok(_) => committed += 1,
                    Err(Error::SerializationFailure { .. }) => {}
                    Err(error) => panic!("{error}"),
                }
            }
        })
    });
    futures::future::try_join_all(workers).await.unwrap();
    let now = s.timestamp().await.unwrap();
    let stored = scan_all(&**s, KeyRange::prefix(b"pA"), now, ScanOptions::default()).await;
    let mut counts: Vec<String> = stored.into_iter().map(|(_, count)| count).collect();
    counts.sort();
    let expected: Vec<String> = (0..WORKERS * ROUNDS).map(|n| format!("{n:03}")).collect();
    assert_eq!(counts, expected);
}
