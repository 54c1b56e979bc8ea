//! Tests client certificate requirements, cluster TLS, and replacing certificates without a restart.

use std::io::Write;
use std::path::Path;

use ilmenite_testkit::data_directory;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::ClientConnection;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::protocol::tls::{client, client_showing};
use super::protocol::{CAPABILITIES, CLIENT_SSL, greeted, hello, packet, read_packet};
use crate::support::cluster::StoreProcess;
use crate::support::{Server, binary, connect_as, error, output, refused, run, value};

struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl Authority {
    fn new(name: &str) -> Authority {
        let mut params = CertificateParams::new(Vec::new()).expect("parameters");
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let pem = params.self_signed(&key).expect("a certificate").pem();
        let issuer = Issuer::new(params, key);
        Authority { issuer, pem }
    }

    fn certify(&self, name: &str) -> (CertificateDer<'static>, PrivateKeyDer<'static>) {
        let mut params = CertificateParams::new(vec!["localhost".to_string()]).expect("parameters");
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        let key = PrivateKeyDer::try_from(key.serialize_der()).expect("the key");
        (certificate.der().clone(), key)
    }
}

/// Logs in over TLS. Returns the first byte of the response (0 for OK, 0xff for an error) and the server's
/// certificate.
fn log_in(server: &Server, user: &str, mut client: ClientConnection) -> (u8, Vec<u8>) {
    tokio::task::block_in_place(|| {
        let mut tcp = greeted(server);
        tcp.write_all(&packet(1, &hello(CAPABILITIES | CLIENT_SSL)))
            .expect("the wish for TLS");
        let mut stream = rustls::Stream::new(&mut client, &mut tcp);
        let mut login = hello(CAPABILITIES | CLIENT_SSL);
        login.extend_from_slice(user.as_bytes());
        login.extend_from_slice(b"\0\0mysql_native_password\0");
        stream.write_all(&packet(2, &login)).expect("the login");
        let mut answer = read_packet(&mut stream)[0];
        if answer == 0xfe {
            // The server requests another authentication plugin. Reply with an empty password.
            stream.write_all(&packet(4, b"")).expect("the answer");
            answer = read_packet(&mut stream)[0];
        }
        let shown = client.peer_certificates().expect("a certificate")[0].to_vec();
        (answer, shown)
    })
}

/// Checks that an account's REQUIRE SSL, X509, SUBJECT and ISSUER clauses are enforced.
#[tokio::test(flavor = "multi_thread")]
async fn accounts_can_demand_tls_and_certificates() {
    let dir = data_directory();
    let ca = dir.path().join("ca.pem");
    let (ours, theirs) = (Authority::new("ours"), Authority::new("theirs"));
    std::fs::write(&ca, &ours.pem).expect("written");
    let server = Server::with_args(&["--tls-ca", &ca.display().to_string()]).await;
    let mut root = server.connect().await;
    run(&mut root, "CREATE USER plain, tls REQUIRE NONE").await;
    run(&mut root, "ALTER USER tls REQUIRE SSL").await;
    run(&mut root, "CREATE USER known REQUIRE X509").await;
    run(
        &mut root,
        "CREATE USER ann REQUIRE SUBJECT '/CN=ann' AND ISSUER '/CN=ours'",
    )
    .await;
    let shown = value(&mut root, "SHOW CREATE USER ann").await;
    assert!(
        shown.contains("REQUIRE SUBJECT '/CN=ann' ISSUER '/CN=ours'"),
        "{shown}"
    );

    connect_as(&server, "plain").await;
    let in_clear = mysql_async::Conn::new(mysql_async::Opts::from(server.opts().user(Some("tls")))).await;
    assert!(in_clear.is_err_and(|e| e.to_string().contains("1045")));
    let came_in = |user: &str, certified: Option<&str>| {
        let client = client_showing(certified.map(|name| ours.certify(name)));
        log_in(&server, user, client).0 == 0
    };
    assert!(came_in("plain", None) && came_in("tls", None));
    assert!(!came_in("known", None) && came_in("known", Some("bob")));
    assert!(!came_in("ann", None) && !came_in("ann", Some("bob")) && came_in("ann", Some("ann")));
    // A certificate from an untrusted CA fails the TLS handshake itself.
    let stranger = client_showing(Some(theirs.certify("ann")));
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| log_in(&server, "ann", stranger)));
    assert!(result.is_err());

    let unchecked = Server::start().await;
    let refused = error(&mut unchecked.connect().await, "CREATE USER known REQUIRE X509").await;
    assert!(refused.message.contains("certificates"), "{refused}");
}

fn write_pair(dir: &Path, name: &str) -> Vec<u8> {
    let mut params = CertificateParams::new(vec!["localhost".to_string()]).expect("parameters");
    params.distinguished_name.push(DnType::CommonName, name);
    let key = KeyPair::generate().expect("a key");
    let certificate = params.self_signed(&key).expect("a certificate");
    std::fs::write(dir.join("key.pem"), key.serialize_pem()).expect("written");
    std::fs::write(dir.join("cert.pem"), certificate.pem()).expect("written");
    certificate.der().to_vec()
}

/// Certificates expire, so the server must be able to reload them without a restart. It keeps the old
/// certificate if the new one is invalid.
#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_replaced_without_a_restart() {
    let dir = data_directory();
    let first = write_pair(dir.path(), "first");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let args = ["--tls-cert", &path("cert.pem"), "--tls-key", &path("key.pem")];
    let server = Server::with_args(&args).await;
    let mut root = server.connect().await;
    assert_eq!(log_in(&server, "root", client()), (0, first));
    let second = write_pair(dir.path(), "second");
    run(&mut root, "ALTER INSTANCE RELOAD TLS").await;
    assert_eq!(log_in(&server, "root", client()), (0, second.clone()));
    std::fs::write(path("cert.pem"), "none").expect("written");
    let broken = error(&mut root, "ALTER INSTANCE RELOAD TLS").await;
    assert!(broken.message.contains("TLS"), "{broken}");
    assert_eq!(log_in(&server, "root", client()), (0, second));
    run(&mut root, "CREATE USER ann").await;
    let mut ann = connect_as(&server, "ann").await;
    assert_eq!(refused(&mut ann, "ALTER INSTANCE RELOAD TLS").await, 1227);
}

/// Writes the CA, certificate and key files for cluster members, with a certificate signed by `authority`.
fn write_members(dir: &Path, authority: &Authority) {
    let params = CertificateParams::new(vec!["127.0.0.1".to_string()]).expect("parameters");
    let key = KeyPair::generate().expect("a key");
    let certificate = params.signed_by(&key, &authority.issuer).expect("a certificate");
    std::fs::write(dir.join("ca.pem"), &authority.pem).expect("written");
    std::fs::write(dir.join("cert.pem"), certificate.pem()).expect("written");
    std::fs::write(dir.join("key.pem"), key.serialize_pem()).expect("written");
}

/// A store with cluster TLS accepts only clients whose certificate is signed by its CA. After the files are
/// replaced, both client and server use the new files for new connections.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_tls_rejects_clients_without_a_trusted_certificate() {
    let dir = data_directory();
    write_members(dir.path(), &Authority::new("first"));
    let flag = |what| {
        let file = dir.path().join(format!("{what}.pem"));
        [format!("--cluster-ssl-{what}"), file.display().to_string()]
    };
    let all: Vec<String> = ["ca", "cert", "key"].into_iter().flat_map(flag).collect();
    let all: Vec<&str> = all.iter().map(String::as_str).collect();
    let mut store = StoreProcess::start(&all).await;
    let url = store.url();
    let node = Server::on(Some(url.clone()), &all).await;
    let mut conn = node.connect().await;
    run(&mut conn, "CREATE TABLE test.t (a INT PRIMARY KEY)").await;

    let check = |args: &[&str]| {
        let mut command = binary();
        command.args(["check", "--store", &url]).args(args);
        output(command, 60)
    };
    let (known, in_clear, unnamed) = tokio::join!(check(&all), check(&[]), check(&all[..2]));
    assert_eq!(known.0, Some(0), "{}", known.1);
    for (code, text) in [in_clear, unnamed] {
        assert!(code == Some(2) && text.contains("no PD can be reached"), "{text}");
    }

    write_members(dir.path(), &Authority::new("second"));
    let (code, text) = check(&all).await;
    assert_eq!(code, Some(0), "{text}");
    store.kill();
    store.restart().await;
    run(&mut conn, "INSERT INTO test.t VALUES (1)").await;
    assert_eq!(value(&mut conn, "SELECT a FROM test.t").await, "1");
}
