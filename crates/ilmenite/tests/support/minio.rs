//! A MinIO server on the loopback interface.

use std::process::Stdio;

use ilmenite_testkit::data_directory;

use super::{http, reserve_port, wait_until};

pub(crate) struct Minio {
    _process: tokio::process::Child,
    _directory: tempfile::TempDir,
    /// The URI of a prefix in its only bucket, with the endpoint and the credentials.
    pub uri: String,
}

impl Minio {
    pub(crate) async fn start() -> Minio {
        let directory = data_directory();
        std::fs::create_dir_all(directory.path().join("data/bucket")).unwrap();
        let address = std::net::SocketAddr::from(([127, 0, 0, 1], reserve_port()));
        let process =
            tokio::process::Command::new(std::env::var_os("ILMENITE_MINIO").expect("see scripts/minio"))
                .args(["server", "--quiet", "--address", &address.to_string()])
                .args(["--certs-dir", "certs", "data"])
                .envs([
                    ("MINIO_ROOT_USER", "KEYID"),
                    ("MINIO_ROOT_PASSWORD", "password"),
                    ("MINIO_UPDATE", "off"),
                    ("MINIO_BROWSER", "off"),
                ])
                .current_dir(directory.path())
                .stdout(Stdio::null())
                .kill_on_drop(true)
                .spawn()
                .unwrap();
        wait_until(120, "MinIO is ready", || async {
            // MinIO can close a connection without an answer while it starts.
            let health = http::try_request(address.ip(), address, "GET /minio/health/cluster", &[], "").await;
            health.is_ok_and(|health| health.status == 200)
        })
        .await;
        Minio {
            _process: process,
            _directory: directory,
            uri: format!(
                "s3://bucket/prefix?endpoint=http://{address}&access-key=KEYID&secret-access-key=password"
            ),
        }
    }
}
