//! Tests against MinIO, Azurite and fake-gcs-server on the loopback interface. An environment variable
//! names the program of each test. `scripts/object-stores` installs the programs and runs the tests.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential};
use object_store::client::{HttpClient, HttpRequest};

use super::mock::{MockServer, Request, Response, gcs_credentials};
use super::*;

/// A server process, which is killed when this value is dropped.
struct Server {
    child: Child,
    url: String,
    directory: tempfile::TempDir,
}

impl Server {
    /// Starts the program that `variable` names, and waits until `ready_path` answers. `{port}` in an
    /// argument is replaced by a free port.
    async fn start(variable: &str, args: &str, env: &[(&str, &str)], ready_path: &str) -> Server {
        let Some(program) = std::env::var_os(variable) else {
            panic!("{variable} must name the server's program; scripts/object-stores installs it");
        };
        ilmenite_tls::install_provider();
        let port = std::net::TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap()
            .port();
        let directory = tempfile::tempdir().unwrap();
        let mut command = Command::new(program);
        command.args(args.replace("{port}", &port.to_string()).split_whitespace());
        command
            .current_dir(directory.path())
            .envs(env.iter().copied())
            .stdout(Stdio::null());
        let server = Server {
            child: command.spawn().unwrap(),
            url: format!("http://127.0.0.1:{port}"),
            directory,
        };
        let client = reqwest::Client::new();
        for _ in 0..1200 {
            let response = client.get(format!("{}{ready_path}", server.url)).send().await;
            if response.is_ok_and(|response| !response.status().is_server_error()) {
                return server;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("the program in {variable} did not start");
    }

    /// Sends a request that the product cannot make, such as one that creates a bucket or a folder marker.
    async fn send(&self, method: &str, target: &str, body: &str, finish: impl Fn(&mut HttpRequest)) {
        let mut request = HttpRequest::new(body.to_owned().into());
        *request.method_mut() = method.parse().unwrap();
        *request.uri_mut() = format!("{}{target}", self.url).parse().unwrap();
        request.headers_mut().insert("content-length", body.len().into());
        finish(&mut request);
        let response = HttpClient::new(reqwest::Client::new())
            .execute(request)
            .await
            .unwrap();
        let status = response.status();
        assert!(
            status.is_success(),
            "{target}: {status} {:?}",
            response.into_body().bytes().await
        );
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Checks every operation, with and without client-side encryption. The location may contain folder markers.
async fn check_operations(uri: &str) {
    let cancel = &token();
    for uri in [
        uri.to_owned(),
        format!("{uri}&encryption-key={}", "5a".repeat(32)),
    ] {
        let storage = ObjectStorage::from_uri(&uri).unwrap();
        storage.probe(cancel).await.unwrap();
        assert!(storage.list("", cancel).await.unwrap().is_empty());

        let large: Bytes = (0..=250).collect::<Vec<u8>>().repeat(20_000).into();
        let tail = async |path: &str, bytes| {
            storage
                .get_tail(path, bytes, |data, total| Ok((data, total)), cancel)
                .await
        };
        let objects = [
            ("d/a b+c&ü~", Bytes::from("abc")),
            ("d/e/large", large.clone()),
            ("d/empty", Bytes::new()),
        ];
        for (path, data) in &objects {
            assert!(
                storage.create(path, data.clone(), cancel).await.unwrap(),
                "{path}"
            );
            assert!(
                storage.create(path, data.clone(), cancel).await.unwrap(),
                "{path}"
            );
            assert!(
                !storage.create(path, "other".into(), cancel).await.unwrap(),
                "{path}"
            );
            assert!(
                tail(path, 1 << 30).await.unwrap() == (data.clone(), data.len() as u64),
                "{path}"
            );
        }
        let range = storage
            .get_range("d/e/large", 70_000..3_000_000, |_| Ok(()), cancel)
            .await;
        assert!(range.unwrap() == large[70_000..3_000_000]);
        assert_eq!(tail("d/e/large", 5).await.unwrap().0, large[large.len() - 5..]);
        let absent = tail("d/absent", 1).await.unwrap_err();
        assert!(
            matches!(
                absent,
                Error::Storage {
                    kind: StorageErrorKind::NotFound,
                    ..
                }
            ),
            "{absent}"
        );

        let mut listed = storage.list("d", cancel).await.unwrap();
        listed.sort_by(|a, b| a.path.cmp(&b.path));
        let listed: Vec<_> = listed
            .iter()
            .map(|entry| (&*entry.path, entry.bytes as usize))
            .collect();
        assert_eq!(listed, objects.map(|(path, data)| (path, data.len())));
        assert_eq!(storage.list_directories("d", cancel).await.unwrap(), ["e"]);
        let version = storage.version("d/empty", cancel).await.unwrap();
        storage.put("d/empty", "replaced".into(), cancel).await.unwrap();
        assert_ne!(storage.version("d/empty", cancel).await.unwrap(), version);
        assert_eq!(tail("d/empty", 100).await.unwrap().0, "replaced");
        storage
            .delete(&["d/absent".into(), "d/empty".into()], cancel)
            .await
            .unwrap();
        assert_eq!(storage.delete_prefix("d", cancel).await.unwrap(), 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO"]
async fn minio_supports_every_operation_with_region_discovery_roles_and_object_lock() {
    const SECRET: &str = "with+plus/secret";
    let env = [
        ("MINIO_ROOT_USER", "KEYID"),
        ("MINIO_ROOT_PASSWORD", SECRET),
        ("MINIO_SITE_REGION", "eu-test-1"),
        ("MINIO_UPDATE", "off"),
        ("MINIO_BROWSER", "off"),
    ];
    let args = "server --quiet --address 127.0.0.1:{port} --certs-dir certs data";
    let server = Server::start("ILMENITE_MINIO", args, &env, "/minio/health/cluster").await;
    let credential = AwsCredential {
        key_id: "KEYID".into(),
        secret_key: SECRET.into(),
        token: None,
    };
    let sign = |request: &mut HttpRequest| {
        AwsAuthorizer::new(&credential, "s3", "eu-test-1")
            .try_authorize(request, None)
            .unwrap();
    };
    for target in ["/plain", "/plain/p/", "/plain/p/folder/"] {
        server.send("PUT", target, "", sign).await;
    }
    let with_lock = |request: &mut HttpRequest| {
        request
            .headers_mut()
            .insert("x-amz-bucket-object-lock-enabled", "true".parse().unwrap());
        sign(request);
    };
    server.send("PUT", "/locked", "", with_lock).await;
    let retention = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
                     <DefaultRetention><Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention>\
                     </Rule></ObjectLockConfiguration>";
    server.send("PUT", "/locked?object-lock", retention, sign).await;

    let access = format!(
        "endpoint={}&access-key=KEYID&secret-access-key={SECRET}",
        server.url
    );
    check_operations(&format!(
        "s3://plain/p?{access}&acl=private&storage-class=REDUCED_REDUNDANCY"
    ))
    .await;
    check_operations(&format!(
        "s3://plain/q?{access}&role-arn=arn:aws:iam::1:role/r&external-id=id42"
    ))
    .await;
    check_operations(&format!("s3://locked/p?{access}")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long tier: Azurite is slow to install"]
async fn long_tier_azurite_supports_every_operation() {
    const KEY: &str = "a2V5+2tleQ==";
    let args = "--blobHost 127.0.0.1 --blobPort {port} --inMemoryPersistence --disableTelemetry \
                --skipApiVersionCheck --silent";
    let accounts = format!("account:{KEY}");
    let server = Server::start("ILMENITE_AZURITE", args, &[("AZURITE_ACCOUNTS", &accounts)], "/").await;
    let credential = AzureCredential::AccessKey(AzureAccessKey::try_new(KEY).unwrap());
    let sign = |request: &mut HttpRequest| {
        request
            .headers_mut()
            .insert("x-ms-blob-type", "BlockBlob".parse().unwrap());
        AzureAuthorizer::new(&credential, "account")
            .try_authorize(request)
            .unwrap();
    };
    for target in ["/account/box?restype=container", "/account/box/p/folder/"] {
        server.send("PUT", target, "", sign).await;
    }
    let uri = format!(
        "azure://box/p?endpoint={}/account&account-name=account",
        server.url
    );
    check_operations(&format!("{uri}&account-key={KEY}&access-tier=Cool")).await;
    let wrong = ObjectStorage::from_uri(&format!("{uri}&account-key=d3Jvbmc=")).unwrap();
    let refused = wrong.probe(&token()).await.unwrap_err();
    assert!(
        matches!(
            refused,
            Error::Storage {
                kind: StorageErrorKind::Permission,
                ..
            }
        ),
        "{refused}"
    );
}

/// Forwards a request to fake-gcs-server. The emulator implements the XML API except for uploads, so an
/// upload is translated to the JSON API.
async fn forward_to_gcs(url: String, request: Request) -> Response {
    let client = reqwest::Client::new();
    let mut forwarded = client.request(
        request.method.parse().unwrap(),
        format!("{url}{}", request.target),
    );
    if request.method == "PUT" {
        let (bucket, name) = request.target[1..].split_once('/').unwrap();
        let mut target = format!("{url}/upload/storage/v1/b/{bucket}/o?uploadType=media&name={name}");
        if let Some(generation) = request.headers.get("x-goog-if-generation-match") {
            target.push_str(&format!("&ifGenerationMatch={generation}"));
        }
        forwarded = client.post(target).body(request.body);
    } else if let Some(range) = request.headers.get("range") {
        forwarded = forwarded.header("range", range);
    }
    let answer = forwarded.send().await.unwrap();
    let (status, headers) = (answer.status().as_u16(), answer.headers().clone());
    let headers = headers.iter().filter(|(name, _)| *name != "transfer-encoding");
    headers.fold(
        Response::new(status, answer.bytes().await.unwrap()),
        |response, (name, value)| response.with(name.as_str(), value.to_str().unwrap()),
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long tier: fake-gcs-server is compiled from source"]
async fn long_tier_fake_gcs_server_supports_every_operation() {
    let args = "-scheme http -host 127.0.0.1 -port {port} -public-host 127.0.0.1:{port} -backend memory \
                -log-level error";
    let server = Server::start("ILMENITE_FAKE_GCS", args, &[], "/storage/v1/b").await;
    server
        .send("POST", "/storage/v1/b", r#"{"name":"box"}"#, |_| {})
        .await;
    server
        .send(
            "POST",
            "/upload/storage/v1/b/box/o?uploadType=media&name=p/",
            "",
            |_| {},
        )
        .await;
    let url = server.url.clone();
    let front = MockServer::with_pause(Duration::ZERO, move |request, _| {
        forward_to_gcs(url.clone(), request)
    })
    .await;
    let credentials = gcs_credentials(&server.directory);
    check_operations(&format!("gcs://box/p?endpoint={}&{credentials}", front.url)).await;
}
