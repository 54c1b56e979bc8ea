//! Runs an Ilmenite binary as a benchmark system, either with the embedded store or as SQL nodes connected to
//! `ilmenite store`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

use super::mysql::{self, Address};
use super::{BuildMeasurement, DATABASE, Peer, START, TABLE, make_dir, timed};
use crate::process::{self, Server};
use crate::workload::Index;
use crate::{data, machine};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Engine {
    /// The embedded store: `ilmenite server --store DIR`
    Embedded,
    /// A separate store process: `ilmenite store` with `ilmenite server --store tikv://…`
    Store,
}

#[derive(Debug, Clone)]
pub(crate) struct IlmeniteOptions {
    pub binary: PathBuf,
    pub engine: Engine,
    pub cache_bytes: u64,
    pub budget_bytes: u64,
    /// The value of the server's `--memory-limit` flag.
    pub memory_limit: Option<u64>,
    /// The storage URI for builds that sort through S3. These builds are skipped if it is `None`.
    pub s3_uri: Option<String>,
    /// Additional global variables, each as `name=value`.
    pub variables: Vec<String>,
}

pub(crate) struct Ilmenite {
    options: IlmeniteOptions,
    dir: PathBuf,
    running: Option<RunningProcesses>,
}

struct RunningProcesses {
    /// The SQL nodes. Administrative statements and HTTP requests go to the first node.
    nodes: Vec<Node>,
    /// The separate store process, if any, and its URL.
    store: Option<(Server, String)>,
}

struct Node {
    server: Server,
    address: Address,
    status_port: u16,
}

const HALTED: &str = "Ilmenite is not running";
const VERIFIES: [&str; 2] = ["sort", "full"];

impl Ilmenite {
    pub(crate) async fn start(base: &Path, options: IlmeniteOptions) -> Result<Ilmenite, String> {
        let dir = make_dir(base, "ilmenite", None)?;
        make_dir(&dir, "objects", None)?;
        let mut peer = Ilmenite {
            options,
            dir,
            running: None,
        };
        peer.restart().await?;
        peer.set("local_infile", "ON").await?;
        peer.set(
            "ilmenite_ddl_memory_budget",
            &peer.options.budget_bytes.to_string(),
        )
        .await?;
        for setting in &peer.options.variables {
            let (name, value) = setting
                .split_once('=')
                .ok_or("invalid variable setting: expected name=value")?;
            peer.set(name, value).await?;
        }
        peer.address()?
            .run(None, &format!("CREATE DATABASE {DATABASE}"))
            .await?;
        Ok(peer)
    }

    pub(crate) fn engine(&self) -> Engine {
        self.options.engine
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    pub(crate) async fn restart(&mut self) -> Result<(), String> {
        self.halt().await?;
        let store = match self.options.engine {
            Engine::Embedded => None,
            Engine::Store => Some(self.start_store().await?),
        };
        self.running = Some(RunningProcesses {
            nodes: Vec::new(),
            store,
        });
        self.add_node().await
    }

    /// Starts a SQL node. Multiple nodes require a separate store process.
    pub(crate) async fn add_node(&mut self) -> Result<(), String> {
        let (port, status_port) = (process::free_port()?, process::free_port()?);
        let mut command = Command::new(&self.options.binary);
        command.arg("server").arg("--store");
        let number = self.running()?.nodes.len();
        match &self.running()?.store {
            None => command.arg(self.data_dir()).arg(self.cache()),
            Some((_, url)) => command
                .arg(url)
                .arg("--temp-dir")
                .arg(self.dir.join(format!("node-{number}"))),
        };
        command
            .args([
                "--port",
                &port.to_string(),
                "--status-port",
                &status_port.to_string(),
            ])
            .args(["--log-level", "warn"])
            .arg("--secure-file-priv")
            .arg(self.dir.join("objects"));
        if let Some(bytes) = self.options.memory_limit {
            command.arg(format!("--memory-limit={bytes}"));
        }
        let log = self.dir.join(format!("log-{number}"));
        let mut server = Server::spawn("ilmenite server", command, log)?;
        let address = Address { port };
        server.ready(START, || address.answers()).await?;
        let node = Node {
            server,
            address,
            status_port,
        };
        self.running.as_mut().ok_or(HALTED)?.nodes.push(node);
        Ok(())
    }

    fn cache(&self) -> String {
        format!("--cache-bytes={}", self.options.cache_bytes)
    }

    async fn start_store(&self) -> Result<(Server, String), String> {
        let listen = format!("127.0.0.1:{}", process::free_port()?);
        let mut command = Command::new(&self.options.binary);
        command
            .arg("store")
            .arg("--path")
            .arg(self.data_dir())
            .args(["--listen", &listen, "--log-level", "warn"])
            .arg(self.cache());
        let mut store = Server::spawn("ilmenite store", command, self.dir.join("store-log"))?;
        let connects = || async { tokio::net::TcpStream::connect(&listen).await.is_ok() };
        store.ready(START, connects).await?;
        Ok((store, format!("tikv://{listen}")))
    }

    /// Stops all processes and keeps their data.
    pub(crate) async fn halt(&mut self) -> Result<(), String> {
        let Some(running) = self.running.take() else {
            return Ok(());
        };
        for node in running.nodes {
            node.server.stop(Signal::TERM).await?;
        }
        match running.store {
            Some((store, _)) => store.stop(Signal::TERM).await,
            None => Ok(()),
        }
    }

    fn running(&self) -> Result<&RunningProcesses, String> {
        Ok(self.running.as_ref().ok_or(HALTED)?)
    }

    fn node(&self) -> Result<&Node, String> {
        Ok(self.running()?.nodes.first().ok_or(HALTED)?)
    }

    pub(crate) fn address(&self) -> Result<Address, String> {
        Ok(self.node()?.address)
    }

    pub(crate) fn status_port(&self) -> Result<u16, String> {
        Ok(self.node()?.status_port)
    }

    /// Returns the addresses of all nodes.
    pub(crate) fn addresses(&self) -> Vec<Address> {
        let nodes = self.running.iter().flat_map(|running| &running.nodes);
        nodes.map(|node| node.address).collect()
    }

    /// Sends a GET request to the status port and returns the response body.
    pub(crate) async fn get(&self, path: &str) -> Result<String, String> {
        let answer = get(self.status_port()?, path).await;
        let answer = answer.map_err(|e| format!("{path}: {e}"))?;
        let (_, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
        Ok(body.to_owned())
    }

    pub(crate) async fn set(&self, name: &str, value: &str) -> Result<(), String> {
        let quoted = match value.parse::<f64>() {
            Ok(_) => value.to_owned(),
            Err(_) => format!("'{value}'"),
        };
        self.address()?
            .run(None, &format!("SET GLOBAL {name} = {quoted}"))
            .await
    }

    /// Returns the `tidb_cloud_storage_uri` for a storage name: `none`, `file` or `s3`.
    pub(crate) fn uri(&self, storage: &str) -> String {
        match storage {
            "file" => format!("file://{}", self.dir.join("objects").display()),
            "s3" => self.options.s3_uri.clone().unwrap_or_default(),
            _ => String::new(),
        }
    }

    /// Selects the storage for the sorted runs of index builds. With object storage, it also disables the
    /// in-memory shuffle between nodes, so that builds use that storage even if the index fits in memory.
    pub(crate) async fn sort_through(&self, storage: &str) -> Result<(), String> {
        let uri = self.uri(storage);
        self.set("ilmenite_ddl_shuffle", if uri.is_empty() { "ON" } else { "OFF" })
            .await?;
        self.set("tidb_cloud_storage_uri", &uri).await
    }

    /// Returns the object storage request and byte counts since the server started.
    async fn objects(&self) -> Result<BTreeMap<String, u64>, String> {
        Ok(object_metrics(&self.get("/metrics").await?))
    }
}

async fn get(port: u16, path: &str) -> std::io::Result<String> {
    let mut socket = tokio::net::TcpStream::connect(("127.0.0.1", port)).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    socket.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    socket.read_to_string(&mut answer).await?;
    Ok(answer)
}

/// Parses the object storage counters from Prometheus text: requests by operation (`get`, `put`, …) and bytes
/// by direction.
fn object_metrics(text: &str) -> BTreeMap<String, u64> {
    let sample = |line: &str| {
        let rest = ["requests", "bytes"]
            .iter()
            .find_map(|kind| line.strip_prefix(&format!("ilmenite_object_{kind}_total{{")))?;
        let (labels, value) = rest.split_once("} ")?;
        let label = labels.split('"').nth(1)?;
        let name = match line.starts_with("ilmenite_object_bytes") {
            true => format!("bytes_{label}"),
            false => label.to_owned(),
        };
        let value = value.trim().parse::<f64>().ok()? as u64;
        Some((name, value))
    };
    text.lines().filter_map(sample).collect()
}

#[async_trait]
impl Peer for Ilmenite {
    fn name(&self) -> &'static str {
        match self.options.engine {
            Engine::Embedded => "ilmenite",
            Engine::Store => "ilmenite-store",
        }
    }

    fn version(&self) -> String {
        machine::version_of(&self.options.binary, "--version")
    }

    fn settings(&self) -> Vec<String> {
        let engine = match self.options.engine {
            Engine::Embedded => "server --store DIR",
            Engine::Store => "store, server --store tikv://",
        };
        let mut settings = vec![
            engine.into(),
            "--sync=on".into(),
            format!("--cache-bytes={}", self.options.cache_bytes),
            format!("ilmenite_ddl_memory_budget={}", self.options.budget_bytes),
        ];
        let memory = self.options.memory_limit;
        settings.extend(memory.map(|bytes| format!("--memory-limit={bytes}")));
        settings.extend(self.options.variables.iter().cloned());
        settings
    }

    /// Returns one variant for each combination of sort storage and verification level.
    fn variants(&self) -> Vec<String> {
        let mut storages = vec!["none", "file"];
        if self.options.s3_uri.is_some() {
            storages.push("s3");
        }
        let name = self.name();
        let all = storages
            .iter()
            .flat_map(|storage| VERIFIES.map(|verify| format!("{name}-{storage}-{verify}")));
        all.collect()
    }

    fn pids(&self) -> Vec<u32> {
        let servers = self.running.iter().flat_map(|running| {
            let nodes = running.nodes.iter().map(|node| &node.server);
            nodes.chain(running.store.iter().map(|(store, _)| store))
        });
        servers.filter_map(Server::pid).collect()
    }

    fn mysql(&self) -> Option<Address> {
        self.address().ok()
    }

    async fn load(&mut self, rows: u64) -> Result<(), String> {
        let mut conn = self.address()?.connect(Some(DATABASE)).await?;
        mysql::run(&mut conn, &data::create_table(TABLE)).await?;
        mysql::load(&mut conn, TABLE, rows).await
    }

    async fn bulk_load(&mut self, rows: u64) -> Result<f64, String> {
        mysql::bulk_load(self.address()?, rows).await
    }

    async fn build(&mut self, variant: &str, index: Index) -> Result<BuildMeasurement, String> {
        let mut words = variant.rsplit('-');
        let (Some(verify), Some(storage)) = (words.next(), words.next()) else {
            return Err(format!("unknown variant '{variant}'"));
        };
        self.sort_through(storage).await?;
        self.set("ilmenite_ddl_verify", verify).await?;
        let before = self.objects().await?;
        let pids = self.pids();
        pids.iter().copied().for_each(process::reset_peak);
        let sql = index.add_mysql(TABLE, "");
        let (_, seconds) = timed(&sql, self.address()?.run(Some(DATABASE), &sql)).await?;
        // With a separate store process, the two peaks may not have coincided, so their sum is an upper
        // bound.
        let peak_bytes = pids.iter().copied().map(process::peak_bytes).sum();
        let mut objects = self.objects().await?;
        for (name, value) in &mut objects {
            *value = value.saturating_sub(before.get(name).copied().unwrap_or(0));
        }
        objects.retain(|_, value| *value > 0);
        Ok(BuildMeasurement {
            seconds,
            peak_bytes,
            objects,
        })
    }

    async fn drop_indexes(&mut self, index: Index) -> Result<(), String> {
        self.address()?
            .run(Some(DATABASE), &index.drop_mysql(TABLE))
            .await
    }

    async fn snapshot(&mut self, to: &Path) -> Result<bool, String> {
        if self.options.engine != Engine::Embedded {
            return Ok(false);
        }
        self.halt().await?;
        crate::limit::clone_store(&self.data_dir(), to)?;
        self.restart().await?;
        Ok(true)
    }

    async fn stop(mut self: Box<Self>) -> Result<(), String> {
        self.halt().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_storage_metrics_are_parsed() {
        let text = "# TYPE x counter\nilmenite_object_requests_total{op=\"put\"} 12\n\
                    ilmenite_object_bytes_total{direction=\"out\"} 3000\nilmenite_store_x 9\n";
        let found = object_metrics(text);
        let expected = [("bytes_out".to_string(), 3000), ("put".to_string(), 12)];
        assert_eq!(found, expected.into());
    }
}
