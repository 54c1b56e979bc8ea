//! A machine whose processes share one modelled disk, and the comparison of its data with the workload's
//! model.

use std::path::PathBuf;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};

use mysql_async::Conn;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::disk::{CrashImage, Disk};
use super::syscalls::{Call, Operation, Response, intercept};
use super::workload::Workload;
use crate::support::cluster::{StoreProcess, lease_arg};
use crate::support::{Server, binary, output, wait_until};

/// The part of a log line by which a standby or a restore reports a checksum that does not match.
const DIFFERS: &str = "differs from the leader's";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Deployment {
    Embedded,
    /// An embedded store that ships its log synchronously to a directory, which a standby on another disk
    /// follows.
    Shipping,
    /// `ilmenite store` and one SQL node.
    StoreProcess,
}

pub(super) struct Machine {
    pub server: Server,
    pub workload: Workload,
    /// The number of acknowledged steps of the workload.
    pub done: Arc<AtomicUsize>,
    store: Option<StoreProcess>,
    disk: Arc<Mutex<Disk>>,
    archive_uri: Option<String>,
    /// The standby, and the offset at which its log starts.
    standby: Option<(Server, u64)>,
}

impl Machine {
    pub(super) fn new(seed: u64, deployment: Deployment, awaits_gc: bool) -> Machine {
        let store = (deployment == Deployment::StoreProcess).then(|| StoreProcess::stopped(&[]));
        let mut server = Server::stopped(store.as_ref().map(StoreProcess::url), &[]);
        let archive_uri =
            (deployment == Deployment::Shipping).then(|| format!("{}/archive", server.objects_uri()));
        let standby = archive_uri.as_ref().map(|uri| {
            server.set_args(&["--ship-to", uri, "--ship", "sync"]);
            let mut standby = Server::stopped(None, &["--ship-to", uri, "--standby"]);
            let begin = standby.spawn();
            (standby, begin)
        });
        if store.is_some() {
            server.set_args(&[&lease_arg()]);
        }
        let machine = Machine {
            workload: Workload::new(seed, server.dir(), &server.objects_dir(), awaits_gc),
            done: Arc::default(),
            server,
            store,
            disk: Arc::default(),
            archive_uri,
            standby,
        };
        machine
            .roots()
            .iter()
            .for_each(|root| std::fs::create_dir_all(root).unwrap());
        machine
    }

    /// Returns the directories that are on the modelled disk.
    pub(super) fn roots(&self) -> Vec<PathBuf> {
        let of_store = self.store.iter().map(StoreProcess::data_dir);
        of_store
            .chain([self.server.data_dir(), self.server.objects_dir()])
            .collect()
    }

    /// Starts the processes, and returns whether the server becomes ready. `respond` decides each call on the
    /// disk.
    pub(super) async fn start(
        &mut self,
        respond: impl FnMut(&Call, &mut Disk) -> Response + Send + 'static,
    ) -> bool {
        let (roots, disk, respond) = (self.roots(), self.disk.clone(), Arc::new(Mutex::new(respond)));
        let on_call = move |call: &Call| {
            if !roots.iter().any(|root| call.path.starts_with(root)) {
                return Response::Proceed;
            }
            let disk = &mut *disk.lock().unwrap();
            let response = respond.lock().unwrap()(call, disk);
            match (call.operation, response) {
                (Operation::Sync, Response::Proceed | Response::Fail) => {
                    disk.sync(&call.descriptor, response == Response::Proceed);
                }
                (Operation::Write, Response::Proceed) => disk.write(&call.descriptor, call.range.clone()),
                _ => {}
            }
            response
        };
        if let Some(store) = &mut self.store {
            let before = intercept(|| store.spawn(), on_call.clone());
            store.ready(before).await;
        }
        let begin = intercept(|| self.server.spawn(), on_call);
        self.server.try_ready(begin).await.is_ok()
    }

    pub(super) async fn run_workload(&self) -> Result<(), String> {
        let mut conn = Conn::new(self.server.opts()).await.map_err(|e| e.to_string())?;
        self.workload.run(&mut conn, &self.done).await
    }

    pub(super) fn kill(&mut self) {
        self.server.kill();
        self.store.iter_mut().for_each(StoreProcess::kill);
    }

    /// Cuts the power, and verifies the standby and then the machine itself.
    pub(super) async fn crash_and_verify(&mut self, seed: u64, done: usize) {
        self.kill();
        let image = self
            .disk
            .lock()
            .unwrap()
            .crash(&self.roots(), &mut StdRng::seed_from_u64(seed));
        if let Some((mut standby, begin)) = self.standby.take() {
            let is_following = || async { standby.log().contains("standby: following") };
            wait_until(60, "the standby accepts a signal", is_following).await;
            standby.signal("USR1");
            standby.ready(begin).await;
            self.workload.verify(&mut standby.connect().await, done).await;
            assert!(!standby.log().contains(DIFFERS));
        }
        self.verify(&image, done, true).await;
    }

    /// Starts the processes on a crash image, and compares the data with the model. If `restores` is set, it
    /// also compares a restore from the backup, and one from the log.
    pub(super) async fn verify(&mut self, image: &CrashImage, done: usize, restores: bool) {
        self.kill();
        image.restore();
        if let Some(store) = &mut self.store {
            store.restart().await;
        }
        self.server.restart().await;
        let conn = &mut self.server.connect().await;
        self.workload.verify(conn, done).await;
        if !restores {
            return;
        }
        self.workload.verify_backup(conn, done).await;
        if let Some(uri) = &self.archive_uri {
            let (mut copy, mut command) = (Server::stopped(None, &[]), binary());
            command
                .args(["restore-store", uri, "--store"])
                .arg(copy.data_dir());
            let (status, text) = output(command, 300).await;
            assert!(status == Some(0) && !text.contains(DIFFERS), "{text}");
            copy.restart().await;
            self.workload.verify(&mut copy.connect().await, done).await;
        }
    }
}
