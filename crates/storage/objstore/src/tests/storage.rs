use super::*;
use crate::uri::{Scheme, StorageUri};

fn refused(uri: &str) -> String {
    match ObjectStorage::from_uri(uri) {
        Err(error @ Error::InvalidUri(_)) => {
            assert_eq!(error.class(), ilmenite_base::ErrorClass::User);
            error.to_string()
        }
        Err(other) => panic!("{uri}: {other}"),
        Ok(_) => panic!("{uri} was taken"),
    }
}

#[test]
fn uris_are_parsed() {
    let uri = StorageUri::parse(
        "s3://bucket/a%20b/c/?Access_Key=id&secret-access-key=a%2Bb%2F&force-path-style=false&region=eu",
    )
    .unwrap();
    assert_eq!(
        (uri.scheme, &*uri.bucket, &*uri.prefix),
        (Scheme::S3, "bucket", "a b/c")
    );
    assert_eq!(uri.get("secret-access-key"), Some("a+b/"));
    assert!(!uri.get_bool("force-path-style", true).unwrap());
    assert!(uri.get_bool("use-accelerate-endpoint", true).unwrap());
    assert_eq!(
        uri.to_string(),
        "s3://bucket/a%20b/c/?Access_Key=xxxxxx&secret-access-key=xxxxxx&force-path-style=false&region=eu"
    );
    assert_eq!(format!("{uri:?}"), format!("StorageUri({uri})"));
    // All characters in a prefix are literal, except the `?` that ends it and valid percent escapes.
    for (text, prefix) in [
        ("~*{}[]^`|", "~*{}[]^`|"),
        ("100%/a%25b%3F#c", "100%/a%b?#c"),
        ("größe/%E6%95%B0", "größe/数"),
    ] {
        let uri = StorageUri::parse(&format!("s3://bucket/{text}?region=eu")).unwrap();
        assert_eq!((&*uri.prefix, uri.get("region")), (prefix, Some("eu")));
    }
    for uri in [
        "gcs://b/p",
        "gs://b",
        "azure://c?account-name=a&account-key=a2V5",
        "azblob://c/p",
        "file:///x/y",
    ] {
        StorageUri::parse(uri).unwrap();
    }
}

#[test]
fn plus_sign_in_a_value_is_literal() {
    let uri = StorageUri::parse("s3://b/a+b?access-key=k&secret-access-key=a+b/c%2B=").unwrap();
    assert_eq!(
        (&*uri.prefix, uri.get("secret-access-key")),
        ("a+b", Some("a+b/c+="))
    );
}

#[test]
fn every_parameter_is_either_shown_or_a_credential() {
    let hidden = [
        "access-key",
        "secret-access-key",
        "session-token",
        "external-id",
        "account-key",
        "sas-token",
    ];
    for name in [Scheme::S3, Scheme::Gcs, Scheme::Azure]
        .iter()
        .flat_map(|scheme| scheme.parameters())
    {
        assert_ne!(
            ilmenite_base::redact::is_public_name(name),
            hidden.contains(name),
            "{name}"
        );
    }
}

#[test]
fn only_credentials_may_differ_for_the_same_location() {
    let parse = |uri: &str| StorageUri::parse(uri).unwrap();
    let old = parse("s3://b/p?region=r&access-key=a&secret-access-key=b&session-token=c");
    for (new, expected) in [
        ("s3://b/p/?profile=other&region=r", true),
        ("s3://b/q?region=r", false),
        ("s3://b/p?region=r&endpoint=http://127.0.0.1:1", false),
        ("s3://b/p?region=r&encryption-key=5a", false),
    ] {
        assert_eq!(old.differs_only_in_credentials(&parse(new)), expected, "{new}");
    }
}

#[test]
fn plus_is_not_a_space_in_a_file_name() {
    let uri = StorageUri::parse("gcs://b?credentials-file=/keys/a+b%20c.json").unwrap();
    assert_eq!(uri.get("credentials-file"), Some("/keys/a+b c.json"));
}

#[test]
fn cloud_clients_open_without_a_request() {
    for uri in [
        "s3://bucket?access-key=a&secret-access-key=b&session-token=t",
        "s3://bucket?access-key=a&secret-access-key=b&sse=aws:kms&sse-kms-key-id=k",
        "s3://bucket?access-key=a&secret-access-key=b&sse=AES256&provider=alibaba",
        "azure://c/p?account-name=a&account-key=a2V5",
        "azblob://c?account-name=a&sas-token=sv%3D2020%26sig%3Dabc",
    ] {
        ObjectStorage::from_uri(&format!("{uri}&endpoint=http://127.0.0.1:1")).unwrap();
    }
}

#[test]
fn unusable_uris_are_refused_without_their_secrets() {
    for (uri, words) in [
        ("", "no scheme"),
        ("no uri", "no scheme"),
        ("ftp://bucket/x?secret-access-key=hidden", "unknown scheme 'ftp'"),
        ("s3://", "bucket is missing"),
        ("s3://bucket/x#secret-access-key=hidden", "must follow a '?'"),
        (
            "s3:///prefix?access-key=hidden&secret-access-key=hidden",
            "bucket is missing",
        ),
        ("s3://bucket?acess-key=x", "unknown parameter 'acess-key'"),
        ("s3://bucket?access-key=hidden", "must be given together"),
        ("s3://bucket?secret-access-key=hidden", "must be given together"),
        ("s3://bucket?region=a&region=b", "given twice"),
        ("s3://user:hidden@bucket/x", "not supported"),
        ("s3://bucket:9000/x", "endpoint"),
        ("gcs://bucket/100%25", "cannot be used on gcs"),
        (
            "s3://bucket?access-key=hidden&secret-access-key=hidden&endpoint=host:9000",
            "http:// or https://",
        ),
        ("s3://bucket?force-path-style=maybe", "true or false"),
        (
            "s3://bucket?secret-acess-key=hidden",
            "unknown parameter 'secret-acess-key'",
        ),
        (
            "s3://bucket?secret-access-key:hidden",
            "unknown parameter 'xxxxxx'",
        ),
        ("s3://bucket&secret-acess-key=hidden", "must follow a '?'"),
        (
            "s3://bucket?region=r;secret=hidden",
            "separate parameters with '&'",
        ),
        ("s3://bucket?session-token=hidden%0A", "control character"),
        ("s3://bucket?external-id=hidden", "requires 'role-arn'"),
        (
            "s3://bucket?profile=p&access-key=hidden&secret-access-key=hidden",
            "cannot be combined",
        ),
        (
            "s3://bucket?sse=AES256&sse-kms-key-id=k",
            "requires 'sse' to be aws:kms",
        ),
        ("file://relative/dir", "three slashes"),
        ("file:///etc/passwd/sub", "Not a directory"),
        ("file:///tmp?x=1", "unknown parameter"),
        ("gcs://bucket?credentials-file=/does/not/exist", "/does/not/exist"),
        (
            "azure://c?account-name=a&account-key=hidden!not-base64",
            "Invalid Access Key",
        ),
    ] {
        let text = refused(uri);
        assert!(
            text.to_lowercase().contains(&words.to_lowercase()),
            "{uri}: {text}"
        );
        assert!(!text.contains("hidden"), "{text}");
    }
}

#[test]
fn secrets_are_redacted_in_every_encoding() {
    let storage = ObjectStorage::from_uri(
        "s3://b?access-key=KEYID&secret-access-key=s%2Fe%20c%26r&endpoint=http://127.0.0.1:1",
    )
    .unwrap();
    let text = storage.scrub("<Id>KEYID</Id> s/e c&r s%2Fe+c%26r s%2Fe%20c%26r s/e c&amp;r");
    assert_eq!(text, "<Id>xxxxxx</Id> xxxxxx xxxxxx xxxxxx xxxxxx");
}

#[tokio::test(flavor = "multi_thread")]
async fn local_directory_works_as_an_object_store() {
    let dir = tempfile::tempdir().unwrap();
    let uri = format!("file://{}/made/when/missing", dir.path().display());
    let storage = ObjectStorage::from_uri(&uri).unwrap();
    assert!(!storage.is_scratch());
    storage.probe(&token()).await.unwrap();
    let made = dir.path().join("made/when/missing");
    assert_eq!(
        std::fs::read_dir(&made).unwrap().count(),
        0,
        "the probe left something"
    );

    let any = |_: &Bytes| Ok(());
    let data = Bytes::from_static(b"0123456789");
    storage.put("1/a/x.run", data.clone(), &token()).await.unwrap();
    storage.put("11/x.run", data.clone(), &token()).await.unwrap();
    assert_eq!(
        storage.get_range("1/a/x.run", 2..5, any, &token()).await.unwrap(),
        "234"
    );
    let none = storage.get_range("1/a/x.run", 5..5, any, &token()).await;
    assert_eq!(none.unwrap(), "");
    let pair = |data, total| Ok((data, total));
    assert_eq!(
        storage.get_tail("1/a/x.run", 3, pair, &token()).await.unwrap(),
        (Bytes::from_static(b"789"), 10)
    );
    assert_eq!(
        storage.get_tail("1/a/x.run", 99, pair, &token()).await.unwrap(),
        (data.clone(), 10)
    );
    let absent = storage
        .get_tail("1/a/y.run", 3, pair, &token())
        .await
        .unwrap_err();
    assert!(
        matches!(
            absent,
            Error::Storage {
                kind: StorageErrorKind::NotFound,
                attempts: 1,
                ..
            }
        ),
        "{absent}"
    );
    let outside = storage
        .put("../escape", data.clone(), &token())
        .await
        .unwrap_err();
    assert!(
        matches!(
            outside,
            Error::Storage {
                kind: StorageErrorKind::Invalid,
                ..
            }
        ),
        "{outside}"
    );

    // An unfinished upload left by a crash is listed and deleted too.
    std::fs::create_dir(made.join("1/b")).unwrap();
    std::fs::write(made.join("1/b/y.run.5e.unfinished"), &data).unwrap();
    let listed = storage.list("1", &token()).await.unwrap();
    assert_eq!(listed.len(), 2);
    assert!(
        listed.iter().any(|object| object.path.ends_with(".unfinished")),
        "{listed:?}"
    );
    assert_eq!(storage.list_directories("1", &token()).await.unwrap().len(), 2);
    assert_eq!(storage.delete_prefix("1", &token()).await.unwrap(), 2);
    assert_eq!(storage.list("", &token()).await.unwrap().len(), 1);
    assert!(
        !made.join("1").exists() && made.exists(),
        "empty directories go, too"
    );
    assert_eq!(
        storage.delete_prefix("/", &token()).await.unwrap_err().class(),
        ilmenite_base::ErrorClass::Bug
    );
    let stats = storage.stats();
    assert_eq!(
        (stats.retries, storage.handle().stats()),
        (0, RequestStats::default())
    );
    assert!(stats.requests() > 10 && stats.bytes_out > 30);
}

#[test]
fn metrics_are_exported() {
    register_metrics();
    let names: Vec<String> = prometheus::gather()
        .iter()
        .map(|family| family.name().to_string())
        .collect();
    for name in [
        "ilmenite_object_requests_total",
        "ilmenite_object_bytes_total",
        "ilmenite_object_retries_total",
    ] {
        assert!(names.iter().any(|known| known == name), "{name} of {names:?}");
    }
}

#[test]
fn full_disk_and_exhausted_quota_are_out_of_space() {
    let io = std::io::Error::from_raw_os_error(28);
    assert_eq!(crate::local::classify_io(&io), StorageErrorKind::OutOfSpace);
    let io = std::io::Error::from_raw_os_error(122);
    assert_eq!(crate::local::classify_io(&io), StorageErrorKind::OutOfSpace);
}
