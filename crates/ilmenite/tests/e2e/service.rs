//! Tests the conventions that service managers and operators rely on: health checks, readiness notification,
//! the Unix socket, reloads, settings, and the options of the client subcommands.

mod client_options;
mod collation;
mod reload;
mod socket;
mod startup;

use std::path::Path;

use ilmenite_testkit::data_directory;
use tokio::net::UnixDatagram;

use crate::support::cluster::StoreProcess;
use crate::support::{Server, binary, http, output, wait_until, within};

/// Runs `ilmenite` with `args`, and returns its exit code and output.
async fn ilmenite(args: &[&str]) -> (Option<i32>, String) {
    let mut command = binary();
    command.args(args);
    output(command, 120).await
}

fn path_in(dir: &Path, name: &str) -> String {
    dir.join(name).display().to_string()
}

/// Writes a self-signed certificate for `host` and its key to `NAME.pem` and `NAME.key`, and returns the two
/// paths. The files always have the same length.
fn write_certificate(dir: &Path, name: &str, host: &str) -> (String, String) {
    let made = rcgen::generate_simple_self_signed(vec![host.into()]).expect("a certificate");
    let write = |extension: &str, pem: String| {
        let path = path_in(dir, &format!("{name}.{extension}"));
        std::fs::write(&path, pem.clone() + &"\n".repeat(1024 - pem.len())).expect("the file is writable");
        path
    };
    (
        write("pem", made.cert.pem()),
        write("key", made.signing_key.serialize_pem()),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn readiness_fails_while_the_store_is_down_and_liveness_does_not() {
    let mut store = StoreProcess::start(&[]).await;
    let server = Server::on(Some(store.url()), &[]).await;
    // Load balancers use host names that the server does not know, and that the other routes reject.
    let get = async |path: &str| {
        let host = [("Host", "balancer.example")];
        let response = http::request(server.status_address(), &format!("GET {path}"), &host, "").await;
        (response.status, response.body)
    };
    let is_ready = || async { get("/readyz").await == (200, "ok\n".into()) };
    assert_eq!(get("/status").await.0, 421);
    wait_until(60, "the node is ready", is_ready).await;
    store.kill();
    assert_eq!(get("/readyz").await, (503, "not ready\n".into()));
    assert_eq!(get("/healthz").await, (200, "ok\n".into()));
    store.restart().await;
    wait_until(120, "the node is ready again", is_ready).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn server_and_store_notify_the_service_manager() {
    for args in [
        &["server", "--port", "0", "--status-port", "0", "--store"][..],
        &["store", "--listen", "127.0.0.1:0", "--path"],
    ] {
        let dir = data_directory();
        let manager = UnixDatagram::bind(dir.path().join("notify")).expect("a socket");
        let receive = async || {
            let mut message = [0; 256];
            let length = within(60, "a notification", manager.recv(&mut message)).await;
            String::from_utf8_lossy(&message[..length.expect("a message")]).into_owned()
        };
        let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_ilmenite"));
        command
            .args(args)
            .arg(dir.path().join("data"))
            .args(["--log-level", "error"])
            .env("NOTIFY_SOCKET", dir.path().join("notify"))
            .kill_on_drop(true);
        let mut child = command.spawn().expect("the binary runs");
        let ready = receive().await;
        let address = ready.strip_prefix("READY=1\nSTATUS=Listening on ").expect(&ready);
        std::net::TcpStream::connect(address.trim()).expect("the process listens when it is ready");
        // SIGHUP must not end the process, so it still reports its shutdown after SIGTERM.
        let pid = rustix::process::Pid::from_raw(child.id().expect("it runs") as i32).expect("a process id");
        for signal in [rustix::process::Signal::HUP, rustix::process::Signal::TERM] {
            rustix::process::kill_process(pid, signal).expect("the signal is sent");
        }
        assert_eq!(receive().await, "STOPPING=1\n");
        let status = within(60, "the exit", child.wait()).await;
        assert_eq!(status.expect("a child of ours").code(), Some(0));
    }
}

#[tokio::test]
async fn man_pages_describe_the_subcommands() {
    let dir = data_directory();
    let (status, text) = ilmenite(&["man-pages", &path_in(dir.path(), "man1")]).await;
    assert_eq!(status, Some(0), "{text}");
    let page = |name: &str| std::fs::read_to_string(dir.path().join("man1").join(name)).expect(name);
    assert!(page("ilmenite.1").contains("ilmenite\\-server(1)"));
    let server = page("ilmenite-server.1");
    assert!(
        server.contains("ILMENITE_SOCKET") && !server.contains("drain"),
        "{server}"
    );
}
