//! Tests of what the parameters of an S3 URI make the client send.

use ilmenite_base::ErrorClass;

use super::mock::{KEYS, MockServer, Request, Response};
use super::*;

const ROLE: &str = "arn:aws:iam::1:role/r";

async fn put(storage: &ObjectStorage) {
    storage.put("x", "abc".into(), &token()).await.unwrap();
}

/// Returns the key id and the region that signed the request.
fn signer(request: &Request) -> (&str, &str) {
    let scope = request
        .header("authorization")
        .split_once("Credential=")
        .unwrap()
        .1;
    let parts: Vec<_> = scope.split('/').collect();
    (parts[0], parts[2])
}

/// Answers `AssumeRole` with credentials that are named after the request's number.
fn issue(number: usize, expiration: &str) -> Response {
    let credentials = format!(
        "<AccessKeyId>ROLE{number}</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
         <SessionToken>token{number}</SessionToken><Expiration>{expiration}</Expiration>"
    );
    Response::new(
        200,
        format!("<AssumeRoleResponse>{credentials}</AssumeRoleResponse>"),
    )
}

#[tokio::test]
async fn uploads_carry_a_checksum_and_signed_options() {
    let server = MockServer::start(|_, _| Response::ok()).await;
    let options =
        "provider=minio&storage-class=STANDARD_IA&acl=private&sse-kms-key-id=k&object-lock-enabled=True";
    let storage = server.open(&format!("s3://b/p?{KEYS}&{options}"), &[]);
    put(&storage).await;
    storage.get_tail("x", 1, |_, _| Ok(()), &token()).await.unwrap();
    let requests = server.requests();
    for (name, value) in [
        (
            "x-amz-checksum-sha256",
            "ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=",
        ),
        ("x-amz-storage-class", "STANDARD_IA"),
        ("x-amz-acl", "private"),
        ("x-amz-server-side-encryption", "aws:kms"),
        ("x-amz-server-side-encryption-aws-kms-key-id", "k"),
    ] {
        assert_eq!((requests[0].header(name), requests[1].header(name)), (value, ""));
        assert!(
            requests[0].header("authorization").contains(name),
            "{name} is not signed"
        );
    }
}

#[tokio::test]
async fn endpoint_of_the_uri_wins_over_the_environment() {
    let server = MockServer::start(|_, _| Response::ok()).await;
    let other = MockServer::start(|_, _| Response::ok()).await;
    let variables = [
        ("AWS_ACCESS_KEY_ID", "ENV"),
        ("AWS_SECRET_ACCESS_KEY", "s"),
        ("AWS_ENDPOINT_URL", &other.url),
        ("AWS_ENDPOINT_URL_S3", &other.url),
    ];
    put(&server.open("s3://b/p?region=r", &variables)).await;
    assert!(other.requests().is_empty());
    assert_eq!(signer(&server.requests()[0]), ("ENV", "r"));
}

#[tokio::test]
async fn region_is_discovered_once_unless_the_uri_determines_it() {
    for (parameters, reported, expected, discoveries) in [
        ("", "eu-west-3", "eu-west-3", 1),
        ("&provider=aws", "", "us-east-1", 1),
        ("&region=given", "eu-west-3", "given", 0),
        ("&provider=ovh", "eu-west-3", "us-east-1", 0),
    ] {
        let server = MockServer::start(move |request, _| match &*request.method {
            "HEAD" => Response::new(301, "").with("x-amz-bucket-region", reported),
            _ => Response::ok(),
        });
        let server = server.await;
        let storage = server.open(&format!("s3://b/p?{KEYS}{parameters}"), &[]);
        put(&storage).await;
        put(&storage).await;
        let requests = server.requests();
        assert_eq!(requests.len(), discoveries + 2, "{parameters}");
        assert_eq!(signer(&requests[discoveries]), ("KEYID", expected));
    }
}

#[tokio::test]
async fn role_is_assumed_cached_and_refreshed() {
    let server = MockServer::start(|request, number| match (&*request.method, number) {
        // The first credentials are due for a refresh immediately, and the second are rejected early.
        ("POST", 0) => issue(number, "2001-01-01T00:00:00Z"),
        ("POST", _) => issue(number, "2999-01-01T00:00:00Z"),
        (_, 4) => Response::error(400, "ExpiredToken"),
        _ => Response::ok(),
    });
    let server = server.await;
    let storage = server.open(
        &format!("s3://b?{KEYS}&region=r&role-arn={ROLE}&external-id=a+b"),
        &[],
    );
    for _ in 0..3 {
        put(&storage).await;
    }
    let requests = server.requests();
    let keys: Vec<_> = requests.iter().map(|request| signer(request).0).collect();
    assert_eq!(
        keys,
        ["KEYID", "ROLE0", "KEYID", "ROLE2", "ROLE2", "KEYID", "ROLE5"]
    );
    assert_eq!(requests[6].header("x-amz-security-token"), "token5");
    let form = String::from_utf8_lossy(&requests[0].body);
    for field in [
        "Action=AssumeRole",
        "RoleArn=arn%3Aaws%3Aiam%3A%3A1%3Arole%2Fr",
        "ExternalId=a%2Bb",
    ] {
        assert!(form.contains(field), "{form}");
    }
}

#[tokio::test]
async fn refused_role_is_named_and_nothing_is_uploaded() {
    let server = MockServer::start(|_, _| Response::ok()).await;
    let sts = MockServer::start(|_, _| Response::error(403, "AccessDenied")).await;
    let uri = format!("s3://b?{KEYS}&region=r&role-arn={ROLE}");
    let storage = server.open(&uri, &[("AWS_ENDPOINT_URL_STS", &sts.url)]);
    let error = storage.put("x", "x".into(), &token()).await.unwrap_err();
    assert!(
        error.class() == ErrorClass::Permanent && error.to_string().contains(ROLE),
        "{error}"
    );
    assert_eq!((server.requests().len(), sts.requests().len()), (0, 1));
}

#[tokio::test]
async fn profile_supplies_keys_region_and_role() {
    let home = tempfile::tempdir().unwrap();
    let aws = home.path().join(".aws");
    std::fs::create_dir(&aws).unwrap();
    let write_key = |id: &str| {
        let text = format!("# comment\n[base]\naws_access_key_id = {id}\naws_secret_access_key=s\n");
        std::fs::write(aws.join("credentials"), text).unwrap();
    };
    write_key("OLD");
    let config = format!(
        "[profile base]\nregion = eu-1\ns3 =\n  region = nested\n\
         [profile role]\nrole_arn = {ROLE}\nsource_profile = base\n\
         [profile sso]\nsso_session = s\n\
         [profile loop]\nrole_arn = {ROLE}\nsource_profile = loop\n"
    );
    std::fs::write(aws.join("config"), config).unwrap();
    let server = MockServer::start(|request, number| match (&*request.method, number) {
        ("POST", _) => issue(number, "2999-01-01T00:00:00Z"),
        (_, 1) => Response::error(400, "ExpiredToken"),
        _ => Response::ok(),
    });
    let server = server.await;
    let variables = [
        ("HOME", home.path().to_str().unwrap()),
        ("AWS_ACCESS_KEY_ID", "ENV"),
        ("AWS_SECRET_ACCESS_KEY", "s"),
    ];
    let open = |name: &str| server.try_open(&format!("s3://b?provider=minio&profile={name}"), &variables);
    let storage = open("base").unwrap();
    put(&storage).await;
    write_key("NEW");
    put(&storage).await;
    put(&open("role").unwrap()).await;
    let requests = server.requests();
    let keys: Vec<_> = requests.iter().map(|request| signer(request).0).collect();
    assert_eq!(keys, ["OLD", "OLD", "NEW", "NEW", "ROLE3"]);
    assert_eq!(signer(&requests[0]).1, "eu-1");
    for (name, reason) in [
        ("absent", "was not found"),
        ("sso", "has no access keys"),
        ("loop", "cycle"),
    ] {
        let error = open(name).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}
