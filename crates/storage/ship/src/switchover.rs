//! Hands the leader's role over to a standby, without losing a commit and without waiting for the lease.
//!
//! 1. `prepare` announces the switchover in a segment. The first standby that reports having applied it becomes the
//!    *successor*. Until then, the leader serves as usual, and can refuse.
//! 2. The process lets its clients finish, and calls `Leader::hand_over`.
//! 3. That closes the store, ships the rest of the log, and turns the directory into a replica at the log's end.
//! 4. It then *releases* the log, in a last segment that names the successor.
//! 5. The successor claims the next segment, as in a failover, and the old leader restarts as a standby.
//!
//! A crash before step 3 ends is an ordinary crash. From then on, the old leader has nothing that the archive
//! lacks. It can therefore follow whichever directory claims the next segment, and it claims that segment itself
//! if it finds it free after a restart. The conditional put lets only one of them succeed.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ilmenite_embedded::{ReportRequest, SwitchoverRequest};
use ilmenite_store::{StandbyState, Store, Switchover};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use crate::archive::{Archive, Handover};
use crate::directory::Demotion;
use crate::error::{Error, Result};
use crate::progress::ShippingProgress;
use crate::reports::{Report, StandbyWatch};
use crate::{Leader, blocking};

/// The interval at which both sides poll the archive during a switchover.
pub(crate) const FAST_POLL: Duration = Duration::from_millis(20);
/// The time limit for a standby to apply the announcement, and to claim the released log.
const STANDBY_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit for shipping the end of the log.
const SHIP_TIMEOUT: Duration = Duration::from_secs(30);

/// Passes secret keys that are stored outside the store to the successor. They travel through the archive, so they
/// are encrypted for a private key that exists only in the successor's memory.
pub trait KeyTransfer: Send + Sync {
    /// Returns the standby's public key, which stays the same until the next `import`.
    fn public_key(&self) -> Option<Vec<u8>>;
    /// Returns the leader's keys, encrypted for `public_key`, or `None` if it has no keys.
    fn export(&self, public_key: &[u8]) -> std::result::Result<Option<String>, String>;
    /// Durably stores exported keys.
    fn import(&self, exported: &str) -> std::result::Result<(), String>;
    /// Destroys the keys of a leader whose successor has them.
    fn destroy(&self) -> std::result::Result<(), String>;
}

/// A switchover whose successor has caught up.
pub struct PreparedSwitchover {
    successor: Report,
    outcome: oneshot::Sender<ilmenite_store::Result<()>>,
}

/// Monitors the standbys, and prepares the switchovers that are requested. Never returns.
pub(crate) async fn serve(
    mut requests: mpsc::Receiver<SwitchoverRequest>,
    mut report_requests: mpsc::Receiver<ReportRequest>,
    mut watch: StandbyWatch,
    progress: Arc<ShippingProgress>,
    prepared: mpsc::Sender<PreparedSwitchover>,
) {
    let mut waiting_for_reports: Option<ReportRequest> = None;
    loop {
        let read = watch.refresh().await;
        if let Err(error) = &read {
            tracing::warn!(%error, "cannot read the reports of the standbys");
        }
        if let Some(reply) = waiting_for_reports.take() {
            // The caller may have timed out.
            let _ = reply.send(read.map(drop).map_err(|error| error.to_string()));
        }
        let mut request = tokio::select! {
            Some(request) = requests.recv() => request,
            Some(reply) = report_requests.recv() => {
                waiting_for_reports = Some(reply);
                continue;
            }
            () = sleep(watch.interval()) => continue,
        };
        let successor = tokio::select! {
            successor = prepare(&mut watch, &progress) => successor,
            () = request.closed() => Err("the request was cancelled".into()),
        };
        let (outcome, completion) = oneshot::channel();
        let reply = successor.as_ref().map(|successor| Switchover {
            successor: successor.status.clone(),
            completion: Box::pin(async {
                let stopped =
                    || ilmenite_store::Error::Invalid("the store stopped during the switchover".into());
                completion.await.unwrap_or_else(|_| Err(stopped()))
            }),
        });
        let reply =
            reply.map_err(|reason| ilmenite_store::Error::Invalid(format!("cannot switch over: {reason}")));
        if let (Ok(()), Ok(successor)) = (request.send(reply), successor) {
            tracing::warn!(successor = successor.status.name, "switching over to a standby");
            if watch.settings.sync && !successor.sync {
                tracing::warn!("the new leader runs without --ship sync, so a failover can lose commits");
            }
            if watch.settings.lease_ms.is_some() && !successor.has_lease {
                tracing::warn!("the new leader runs without a lease, so there will be no automatic failover");
            }
            fail::fail_point!("switchover::prepared");
            drop((requests, report_requests));
            // The receiver is gone only if the leader has been dropped.
            let _ = prepared.send(PreparedSwitchover { successor, outcome }).await;
            return std::future::pending().await;
        }
        progress.set_handover(None);
    }
}

/// Announces a switchover, and returns the first standby that is ready for it, or else the reason for a refusal.
async fn prepare(
    watch: &mut StandbyWatch,
    progress: &ShippingProgress,
) -> std::result::Result<Report, String> {
    let (deadline, first) = (
        Instant::now() + STANDBY_TIMEOUT,
        progress.next.load(Ordering::SeqCst),
    );
    progress.set_handover(Some(Handover::Announced));
    loop {
        let reports = timeout(STANDBY_TIMEOUT, watch.refresh()).await;
        let reports = reports.map_err(|_| "the log archive does not respond")?;
        let reports = reports.map_err(|error| error.to_string())?;
        let has_binary_log = watch.options.has_binary_log.load(Ordering::SeqCst);
        let lacks_log_bin = |report: &Report| has_binary_log && !report.log_bin;
        let is_ready = |report: &&Report| report.announced_at >= Some(first) && !lacks_log_bin(report);
        if let Some(ready) = reports.iter().find(is_ready) {
            let reported = timeout(STANDBY_TIMEOUT, watch.report_as_standby()).await;
            let reported = reported.map_err(|_| "the log archive does not respond")?;
            return reported
                .map(|()| ready.clone())
                .map_err(|error| error.to_string());
        }
        if reports.is_empty() {
            return Err("the store has no standby; start one with --standby".into());
        }
        if Instant::now() >= deadline || reports.iter().all(lacks_log_bin) {
            let obstacle = |report: &Report| {
                let (name, error) = (&report.status.name, &report.status.last_error);
                match (report.status.state, error) {
                    _ if lacks_log_bin(report) => {
                        format!("{name} would delete the binary log; restart it with --log-bin")
                    }
                    (StandbyState::Failing, Some(error)) => format!("{name} is failing: {error}"),
                    (StandbyState::Following, _) => {
                        format!("{name} has not caught up within {STANDBY_TIMEOUT:?}")
                    }
                    (state, _) => format!("{name} is {}", state.as_str()),
                }
            };
            return Err(Vec::from_iter(reports.iter().map(obstacle)).join("; "));
        }
        sleep(FAST_POLL).await;
    }
}

impl Leader {
    /// Completes when a switchover has begun. The caller then stops serving, and calls `hand_over`.
    pub async fn switchover_begun(&self) -> PreparedSwitchover {
        match self.switchovers.lock().await.recv().await {
            Some(prepared) => prepared,
            None => std::future::pending().await,
        }
    }

    /// Closes the store, releases the log, and waits until the successor has claimed it. After success or
    /// failure, `Standby::lead` determines the directory's role.
    pub async fn hand_over(self, switchover: PreparedSwitchover) -> Result<()> {
        let PreparedSwitchover { successor, outcome } = switchover;
        let handed_over = async {
            let releasing = self.fenced.run_until_cancelled(self.release(&successor));
            let late = || Error::Refused(format!("cannot ship the end of the log within {SHIP_TIMEOUT:?}"));
            let released = timeout(SHIP_TIMEOUT, releasing).await.map_err(|_| late())?;
            released.ok_or(Error::Fenced)??;
            fail::fail_point!("switchover::released");
            let name = &successor.status.name;
            let late = || Error::Refused(format!("{name} did not take over within {STANDBY_TIMEOUT:?}"));
            timeout(STANDBY_TIMEOUT, self.wait_for_claim(&successor.status.id))
                .await
                .map_err(|_| late())?
        };
        let handed_over = handed_over.await;
        let failed =
            |error: &Error| ilmenite_store::Error::Invalid(format!("the switchover failed: {error}"));
        // The requester may have stopped waiting.
        let _ = outcome.send(handed_over.as_ref().map(|_| ()).map_err(failed));
        handed_over
    }

    async fn release(&self, successor: &Report) -> Result<()> {
        self.store.close().await?;
        fail::fail_point!("switchover::closed");
        let keys = match self.options.keys.as_ref().zip(successor.public_key.as_ref()) {
            Some((keys, public_key)) => keys.export(public_key).map_err(Error::Refused)?,
            None => None,
        };
        while !self.log.seal() {
            sleep(FAST_POLL).await;
        }
        self.log.all_shipped().await;
        let (log, path) = (self.log.clone(), self.path.clone());
        let demotion = Demotion {
            next_segment: self.progress.next.load(Ordering::SeqCst),
            successor: successor.status.name.clone(),
        };
        blocking(move || {
            log.demote()?;
            fail::fail_point!("switchover::demoted");
            demotion.save(&path)
        })
        .await?;
        fail::fail_point!("switchover::recorded");
        let successor = successor.status.id.clone();
        self.progress
            .set_handover(Some(Handover::Released { successor, keys }));
        self.released.cancelled().await;
        Ok(())
    }

    async fn wait_for_claim(&self, successor: &str) -> Result<()> {
        let archive = Archive::new(&self.options.segment_storage(self.settings));
        let claim = loop {
            match archive.segment(self.progress.next.load(Ordering::SeqCst)).await? {
                Some((claim, _)) => break claim,
                None => sleep(FAST_POLL).await,
            }
        };
        if claim.writer != successor {
            return Err(Error::Refused("another standby has taken over".into()));
        }
        if let (Some(Handover::Accepted), Some(keys)) = (claim.handover, &self.options.keys)
            && let Err(error) = keys.destroy()
        {
            tracing::warn!(error, "cannot destroy the keys that the new leader has received");
        }
        Ok(())
    }
}
