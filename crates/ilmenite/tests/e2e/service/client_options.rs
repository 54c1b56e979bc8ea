//! Tests the connection options of the client subcommands.

use ilmenite_testkit::data_directory;

use super::write_certificate;
use crate::support::{Server, binary, output, run};

#[tokio::test(flavor = "multi_thread")]
async fn client_subcommands_connect_through_the_socket_and_with_tls() {
    let dir = data_directory();
    let (certificate, key) = write_certificate(dir.path(), "server", "127.0.0.1");
    let (client, _) = write_certificate(dir.path(), "client", "client");
    write_certificate(dir.path(), "other", "127.0.0.1");
    let socket = super::path_in(dir.path(), "socket");
    let tls = ["--tls-cert", &certificate, "--tls-key", &key, "--tls-ca", &client];
    let server = Server::with_args(&[&tls[..], &["--socket", &socket]].concat()).await;
    let mut conn = server.connect().await;
    run(&mut conn, "CREATE USER certified REQUIRE X509").await;
    run(&mut conn, "SET GLOBAL require_secure_transport = ON").await;
    for (args, error) in [
        ("", None),
        ("--socket socket", None),
        ("--ssl-mode REQUIRED", None),
        ("--ssl-mode VERIFY_IDENTITY --ssl-ca server.pem", None),
        ("-u certified --ssl-cert client.pem --ssl-key client.key", None),
        ("-u certified", Some("1045")),
        ("--ssl-mode disabled", Some("3159")),
        ("--ssl-mode verify_ca", Some("invalid peer certificate")),
        ("--ssl-ca other.pem", Some("invalid peer certificate")),
        (
            "--ssl-mode required --ssl-ca other.pem",
            Some("invalid peer certificate"),
        ),
        ("--ssl-ca server.pem --host localhost", Some("not valid for name")),
        ("--ssl-ca missing.pem", Some("missing.pem")),
        ("-S socket --ssl-mode required", Some("cannot be combined")),
        ("-S missing", Some("missing: ")),
    ] {
        let mut command = binary();
        command
            .args(["jobs", "-P", &server.address().port().to_string()])
            .args(args.split_whitespace())
            .current_dir(dir.path());
        let (status, text) = output(command, 60).await;
        match error {
            None => assert_eq!(status, Some(0), "{args}: {text}"),
            Some(error) => assert!(status == Some(1) && text.contains(error), "{args}: {text}"),
        }
    }
}
