//! `ilmenite worker`: joins a cluster, runs subtasks, and leaves on a signal or when it is idle.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_catalog::NodeRole;
use ilmenite_server::WorkerServer;
use ilmenite_session::NodeServices;
use ilmenite_store::StoreRef;
use ilmenite_tikv::TikvOptions;

use crate::config::{ServerArgs, WorkerSettings};
use crate::startup::{self, CheckedInputs, STOP, shutdown_signal};
use crate::{file_permissions, systemd};

/// The time for which a worker that receives SIGTERM continues to start. It may already have claimed
/// subtasks, which it can hand back only after it has started.
const FINISH_START: Duration = Duration::from_secs(2);
/// The maximum number of workers that can share one parent directory.
const MAX_DIRECTORIES: u32 = 4096;

pub(crate) async fn run(settings: WorkerSettings, inputs: CheckedInputs) -> Result<(), String> {
    let mut shutdown_signal = pin!(shutdown_signal()?);
    let mut starting = pin!(Worker::start(&settings.node, inputs));
    let worker = tokio::select! {
        worker = &mut starting => worker?,
        () = &mut shutdown_signal => {
            if let Ok(Ok(worker)) = tokio::time::timeout(FINISH_START, starting).await {
                worker.stop(STOP - FINISH_START).await;
            }
            return Ok(());
        }
    };
    systemd::notify_ready(&format!("Status port on {}", worker.server.status_address()));
    let idle = async {
        match settings.exit_when_idle {
            Some(idle) => worker.engine.node.tasks.until_idle(idle).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = shutdown_signal => {}
        () = idle => {
            tracing::info!("no subtask within the time of --exit-when-idle: stopping");
            systemd::notify_stopping();
        }
    }
    worker.stop(STOP).await;
    Ok(())
}

struct Worker {
    engine: Arc<NodeServices>,
    server: WorkerServer,
    _directory_lock: File,
}

impl Worker {
    async fn start(args: &ServerArgs, inputs: CheckedInputs) -> Result<Worker, String> {
        startup::prepare_process(args);
        inputs.check_addresses(args).await?;
        let parent = args.temp_dir.clone().unwrap_or_else(std::env::temp_dir);
        let (directory, _directory_lock) =
            lock_directory(&parent).map_err(|e| format!("--temp-dir {}: {e}", parent.display()))?;
        let options = TikvOptions {
            // A garbage collection round would be delayed if the worker that runs it left.
            gc: false,
            ..TikvOptions::default()
        };
        let store = startup::connect(args, options).await?;
        let (is_replicated, store): (_, StoreRef) = (store.is_replicated(), store);
        let started = async {
            let (listen, role) = (&inputs.listen, NodeRole::Worker);
            let engine =
                startup::open_engine(args, role, listen, store.clone(), is_replicated, directory).await?;
            match WorkerServer::start(engine.clone(), inputs.status_port(args)).await {
                Ok(server) => Ok(Worker {
                    engine,
                    server,
                    _directory_lock,
                }),
                Err(error) => {
                    engine.shutdown().await;
                    Err(error.to_string())
                }
            }
        };
        let started = started.await;
        if started.is_err() {
            // Closing removes this process's service safe point. The startup error is the one to report.
            let _ = store.close().await;
        }
        started
    }

    /// Hands the running subtasks back and leaves the cluster.
    async fn stop(self, timeout: Duration) {
        let stopping = async {
            self.engine.shutdown().await;
            self.engine.store.close().await
        };
        match tokio::time::timeout(timeout, stopping).await {
            Ok(Ok(())) => tracing::info!("stopped"),
            Ok(Err(error)) => tracing::error!(%error, "error during shutdown"),
            Err(_) => tracing::warn!(
                "shutdown timed out; other nodes will take over this worker's subtasks when its lease expires"
            ),
        }
    }
}

/// Returns the first directory `ilmenite-worker-N` in `parent` that no running worker uses, and the lock that
/// reserves it. Directories are reused so that killed workers do not leave more and more of them.
fn lock_directory(parent: &Path) -> io::Result<(PathBuf, File)> {
    std::fs::create_dir_all(parent)?;
    for number in 1..=MAX_DIRECTORIES {
        let directory = parent.join(format!("ilmenite-worker-{number}"));
        match file_permissions::make_among_others(&directory) {
            Ok(()) => {}
            // The name belongs to another user.
            Err(_) if directory.symlink_metadata().is_ok() => continue,
            Err(error) => return Err(error),
        }
        let lock = File::open(&directory)?;
        match lock.try_lock() {
            Ok(()) => return Ok((directory, lock)),
            Err(TryLockError::WouldBlock) => {}
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
    Err(io::Error::other(format!(
        "all {MAX_DIRECTORIES} worker directories are in use"
    )))
}

#[cfg(test)]
#[test]
fn running_workers_get_separate_directories_which_are_reused() {
    let parent = tempfile::tempdir().unwrap();
    let (first, lock) = lock_directory(parent.path()).unwrap();
    let (second, _lock) = lock_directory(parent.path()).unwrap();
    assert_ne!(first, second);
    lock.unlock().unwrap();
    assert_eq!(lock_directory(parent.path()).unwrap().0, first);
}
