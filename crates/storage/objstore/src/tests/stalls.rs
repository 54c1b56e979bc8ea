//! Tests of slow and stalled requests.

use std::time::Duration;

use ilmenite_base::RetryPolicy;

use super::mock::{MockServer, PIECE_BYTES, Response};
use super::*;
use crate::retry::PATIENT;

const THREE_ATTEMPTS: RetryPolicy = RetryPolicy {
    max_attempts: 3,
    ..PATIENT
};

#[tokio::test(flavor = "multi_thread")]
async fn download_that_makes_progress_outlasts_the_timeout() {
    const BYTES: usize = 30 * PIECE_BYTES;
    let server = MockServer::with_pause(Duration::from_millis(100), |_, _| async {
        Response::new(206, vec![7; BYTES]).with("content-range", &format!("bytes 0-{}/{BYTES}", BYTES - 1))
    });
    let server = server.await;
    let storage = server.s3().with_retry(THREE_ATTEMPTS, Duration::from_secs(2));
    let data = storage
        .get_range("x", 0..BYTES as u64, |_| Ok(()), &token())
        .await;
    assert!(data.unwrap() == vec![7; BYTES]);
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_that_makes_progress_outlasts_the_timeout() {
    let server = MockServer::with_pause(Duration::from_millis(20), |_, _| async { Response::ok() }).await;
    let storage = server.s3().with_retry(THREE_ATTEMPTS, Duration::from_secs(2));
    let data: Bytes = (0..=250).collect::<Vec<u8>>().repeat(PIECE_BYTES).into();
    storage.put("x", data.clone(), &token()).await.unwrap();
    assert!(server.requests().pop().unwrap().body == data);
}

/// Simulates a firewall that has forgotten all open connections, so that only a new one works.
#[tokio::test(flavor = "multi_thread")]
async fn stalled_request_is_repeated_on_a_new_connection() {
    const POOLED: usize = 6;
    for is_hedged in [false, true] {
        let all_open = std::sync::Arc::new(tokio::sync::Barrier::new(POOLED));
        let server = MockServer::with_pause(Duration::ZERO, move |request, number| {
            let all_open = all_open.clone();
            async move {
                if number < POOLED {
                    all_open.wait().await;
                } else if request.connection < POOLED {
                    std::future::pending::<()>().await;
                }
                Response::ok()
            }
        });
        let (server, cancel) = (server.await, token());
        let storage = server.s3();
        let puts = (0..POOLED).map(|_| storage.put("x", "x".into(), &cancel));
        futures::future::try_join_all(puts).await.unwrap();
        let storage = match is_hedged {
            true => storage.with_hedging(Duration::from_millis(500)),
            false => storage.with_retry(THREE_ATTEMPTS, Duration::from_secs(1)),
        };
        assert!(storage.create("y", "y".into(), &cancel).await.unwrap());
        let requests = server.requests().split_off(POOLED);
        assert!(
            requests[0].connection < POOLED && requests[1].connection >= POOLED,
            "{requests:?}"
        );
        assert_eq!(storage.stats().retries == 0, is_hedged);
    }
}

#[tokio::test(start_paused = true)]
async fn hedging_uses_a_slow_first_response_and_ends_at_the_timeout() {
    let limits = crate::attempt::StallLimits {
        timeout: Duration::from_secs(60),
        hedge_after: Some(Duration::from_secs(1)),
    };
    for (latency_ms, expected_seconds, is_ok) in [(2_000, 2, true), (86_400_000, 63 + 60, false)] {
        let began = tokio::time::Instant::now();
        let request = || async move {
            tokio::time::sleep(Duration::from_millis(latency_ms)).await;
            Ok(())
        };
        let result = crate::attempt::Attempt::first().run(limits, request).await;
        assert_eq!(
            (result.is_ok(), began.elapsed().as_secs()),
            (is_ok, expected_seconds)
        );
    }
}
