//! Tests of the responses that cloud services give for empty objects, unusual keys and overload.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::{ErrorClass, RetryPolicy};

use super::mock::{KEYS, MockServer, Response, gcs_credentials};
use super::*;
use crate::retry::PATIENT;

const AZURE: &str = "azure://c/p?account-name=a&account-key=a2V5";
const QUICK: RetryPolicy = RetryPolicy {
    max_attempts: 4,
    base_delay: Duration::from_millis(1),
    ..PATIENT
};

#[tokio::test]
async fn empty_object_is_read_whatever_the_service_answers_to_its_range() {
    for status in [416, 200, 206] {
        let server = MockServer::start(move |request, _| match (&*request.method, status) {
            ("HEAD", _) | (_, 200) => Response::ok(),
            (_, 416) => Response::error(416, "InvalidRange"),
            _ => Response::new(206, "").with("content-range", "bytes 0--1/0"),
        });
        let server = server.await;
        let storage = server.s3();
        let read = storage
            .get_tail("x", 8, |data, total| Ok((data, total)), &token())
            .await;
        assert_eq!((read.unwrap(), storage.stats().retries), ((Bytes::new(), 0), 0));
    }
}

#[tokio::test]
async fn listings_skip_folder_markers_and_keys_that_are_not_paths() {
    const OBJECTS: [&str; 8] = [
        "p/",
        "p/a&amp;b",
        "p/d/",
        "p//x",
        "p/../x",
        "p/./x",
        "p/t&#x9;b",
        "p/z",
    ];
    const DIRECTORIES: [&str; 3] = ["p//", "p/../", "p/d/"];
    let server = MockServer::start(|request, _| {
        let (object, directory, all) = match request.target.contains("comp=list") {
            true => (
                "<Blob><Name>@</Name><Properties><Last-Modified>Thu, 01 Jan 2026 00:00:00 GMT</Last-Modified>\
                 <Content-Length>1</Content-Length><Content-Type>t</Content-Type></Properties></Blob>",
                "<BlobPrefix><Name>@</Name></BlobPrefix>",
                "<EnumerationResults><Blobs>@</Blobs></EnumerationResults>",
            ),
            false => (
                "<Contents><Key>@</Key><Size>1</Size>\
                 <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                "<CommonPrefixes><Prefix>@</Prefix></CommonPrefixes>",
                "<ListBucketResult><Prefix>p/</Prefix>@</ListBucketResult>",
            ),
        };
        let objects = OBJECTS.map(|key| object.replace('@', key)).concat();
        let directories = DIRECTORIES.map(|key| directory.replace('@', key)).concat();
        Response::new(200, all.replace('@', &(objects + &directories)))
    });
    let (server, directory) = (server.await, tempfile::tempdir().unwrap());
    let gcs = format!("gcs://b/p?{}", gcs_credentials(&directory));
    for storage in [server.s3(), server.open(&gcs, &[]), server.open(AZURE, &[])] {
        let listed = storage.list("", &token()).await.unwrap();
        let paths: Vec<_> = listed.iter().map(|entry| entry.path.as_str()).collect();
        assert_eq!(paths, ["a&b", "t\u{fffd}b", "z"], "{storage}");
        assert_eq!(storage.list_directories("", &token()).await.unwrap(), ["d"]);
    }
}

#[tokio::test]
async fn error_code_decides_the_class_before_the_status() {
    for (status, code, class, attempts) in [
        (400, "ThrottlingException", ErrorClass::Transient, 4),
        (403, "RequestLimitExceeded", ErrorClass::Transient, 4),
        (400, "BadDigest", ErrorClass::Transient, 4),
        (503, "ServerBusy", ErrorClass::Transient, 4),
        (403, "QuotaExceeded", ErrorClass::Resource, 1),
        (400, "XMinioAdminBucketQuotaExceeded", ErrorClass::Resource, 1),
        (400, "ExpiredToken", ErrorClass::Resource, 3),
        (403, "ExpiredToken", ErrorClass::Resource, 3),
        (403, "InvalidAccessKeyId", ErrorClass::Permanent, 1),
        (400, "InvalidArgument", ErrorClass::Permanent, 1),
    ] {
        let server = MockServer::start(move |_, _| Response::error(status, code)).await;
        let (storage, cancel) = (server.s3().with_retry(QUICK, Duration::from_secs(60)), token());
        // An object's name is not an error code.
        let path = "SlowDown";
        for error in [
            storage.put(path, "x".into(), &cancel).await.unwrap_err(),
            storage
                .get_tail(path, 1, |_, _| Ok(()), &cancel)
                .await
                .unwrap_err(),
            storage.version(path, &cancel).await.unwrap_err(),
            storage.list(path, &cancel).await.unwrap_err(),
            storage.delete(&[path.into()], &cancel).await.unwrap_err(),
        ] {
            assert!(
                error.class() == class && error.to_string().contains(code),
                "{error}"
            );
        }
        assert_eq!(server.requests().len(), 5 * attempts, "{code}");
    }
}

#[tokio::test]
async fn forgotten_temporary_key_counts_as_expired_and_its_token_is_not_shown() {
    let body = "<Error><Code>InvalidAccessKeyId</Code>\
                <CanonicalRequestBytes>54 4f 4b</CanonicalRequestBytes></Error>";
    let server = MockServer::start(move |_, _| Response::new(403, body)).await;
    let storage = server.open(&format!("s3://b?{KEYS}&session-token=TOK&region=r"), &[]);
    let error = storage.put("x", "x".into(), &token()).await.unwrap_err();
    assert_eq!(error.class(), ErrorClass::Resource);
    assert!(!error.to_string().contains("54 4f"), "{error}");
}

#[tokio::test]
async fn retry_waits_as_long_as_the_service_asks() {
    let in_a_minute = jiff::Timestamp::from_millisecond(ilmenite_base::clock::wall_ms() as i64 + 60_000);
    let date = jiff::fmt::rfc2822::DateTimePrinter::new().timestamp_to_rfc9110_string(&in_a_minute.unwrap());
    for (status, code, retry_after, seconds) in [
        (503, "SlowDown", date.unwrap(), 30..=60),
        (429, "SlowDown", "7".into(), 7..=7),
        (403, "QuotaExceeded", "7".into(), 7..=7),
        (503, "SlowDown", u64::MAX.to_string(), 120..=120),
    ] {
        let server =
            MockServer::start(move |_, _| Response::error(status, code).with("retry-after", &retry_after));
        let (server, cancel) = (server.await, token());
        let delay = Arc::new(parking_lot::Mutex::new(Duration::ZERO));
        let (seen, stop) = (delay.clone(), cancel.clone());
        let storage = server.s3().with_observer(Arc::new(move |event: &RetryEvent| {
            *seen.lock() = event.next_try_in;
            stop.cancel();
        }));
        storage.put("x", "x".into(), &cancel).await.unwrap_err();
        assert!(seconds.contains(&delay.lock().as_secs()), "{code}: {delay:?}");
    }
}

#[tokio::test]
async fn hedged_request_limits_the_wait_that_the_service_asks_for() {
    let server = MockServer::start(|_, _| Response::error(503, "SlowDown").with("retry-after", "60")).await;
    let (cancel, delay) = (token(), Arc::new(parking_lot::Mutex::new(Duration::ZERO)));
    let (seen, stop) = (delay.clone(), cancel.clone());
    let storage = server
        .s3()
        .with_hedging(Duration::from_secs(5))
        .with_observer(Arc::new(move |event: &RetryEvent| {
            *seen.lock() = event.next_try_in;
            stop.cancel();
        }));
    storage.create("x", "x".into(), &cancel).await.unwrap_err();
    assert_eq!(*delay.lock(), Duration::from_secs(5));
}

#[tokio::test]
async fn connection_of_a_refused_creation_is_not_reused() {
    let server = MockServer::start(|request, _| match request.method.as_str() {
        "PUT" => Response::error(412, "PreconditionFailed"),
        _ => Response::new(206, "y").with("content-range", "bytes 0-0/1"),
    })
    .await;
    let storage = server.s3();
    assert!(!storage.create("x", "x".into(), &token()).await.unwrap());
    assert_eq!(server.requests()[1].connection, 1);
}

#[tokio::test]
async fn gcs_and_azure_uploads_carry_their_options() {
    let (server, directory) = (
        MockServer::start(|_, _| Response::ok()).await,
        tempfile::tempdir().unwrap(),
    );
    let gcs = format!(
        "gcs://b/p?{}&storage-class=COLDLINE&predefined-acl=projectPrivate&endpoint={}/storage/v1/",
        gcs_credentials(&directory),
        server.url
    );
    let azure = server.open(&format!("{AZURE}&access-tier=Cool"), &[]);
    for storage in [ObjectStorage::from_uri(&gcs).unwrap(), azure] {
        assert!(storage.create("x", "x".into(), &token()).await.unwrap());
    }
    let requests = server.requests();
    let headers = ["x-goog-storage-class", "x-goog-acl", "x-goog-if-generation-match"];
    assert_eq!(
        headers.map(|name| requests[0].header(name)),
        ["COLDLINE", "project-private", "0"]
    );
    assert_eq!(requests[0].target, "/b/p%2Fx");
    assert_eq!(requests[1].header("x-ms-access-tier"), "Cool");
}
