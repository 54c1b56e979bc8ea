//! The replica's status. The DDL owner stores a report of its in-memory state, so that any node can answer
//! SHOW REPLICA STATUS.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_base::json_codec;
use ilmenite_catalog::OwnerTerm;
use ilmenite_error::Result;
use ilmenite_session::NodeServices;
use ilmenite_store::{CommitOptions, Durability, rows};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::metrics::METRICS;
use crate::position::Position;
use crate::source_info::SourceInfo;
use crate::spool::{Checkpoint, Spool, SpoolMark};
use crate::state::{ChannelConfig, ChannelError, State, StateWrite, read_row, unix_seconds};

const REPORT_KEY: &[u8] = b"i/replica/status";

/// The value of a lag metric while the stream is stopped or disconnected.
pub const UNKNOWN_LAG: i64 = -1;

/// The shortest time between two writes of the report.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReceiverState {
    Stopped,
    #[default]
    Connecting,
    Running,
    /// The receiver is connected, and waits for the applier to make room in the spool.
    SpoolFull,
}

/// The current activity of the receiver and the applier.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Activity {
    /// The `receiver_revision` of the configuration under which the receiver runs.
    pub receiver_revision: u64,
    pub receiver: ReceiverState,
    /// The error after which the receiver is reconnecting.
    pub connect_error: Option<ChannelError>,
    /// The `revision` of the configuration under which the applier has started to read the spool.
    pub applier_revision: u64,
    /// Whether the configuration asks for the applier.
    #[serde(skip)]
    pub is_applier_started: bool,
    /// The commit time of the transaction that is being applied.
    pub applying_since: Option<i64>,
    /// Why the applier cannot continue yet, as the status shows it.
    pub wait_reason: Option<String>,
}

impl Activity {
    fn lag_seconds(&self) -> u64 {
        let age = self.applying_since.map_or(0, |since| unix_seconds() - since);
        age.max(0) as u64
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Report {
    /// The term of the owner that wrote the report.
    epoch: u64,
    activity: Activity,
    received: Checkpoint,
    spool_end: Option<SpoolMark>,
}

json_codec!(Report);

/// Stores the report and updates the metrics whenever `activity` signals a change. It runs until it is
/// dropped, and does nothing while the replica is idle.
pub(crate) async fn keep_reporting(
    engine: Arc<NodeServices>,
    term: OwnerTerm,
    spool: Arc<Spool>,
    mut activity: watch::Receiver<Activity>,
) {
    let mut stored = None;
    loop {
        let tail = spool.tail();
        let report = Report {
            epoch: term.epoch,
            activity: activity.borrow_and_update().clone(),
            received: tail.checkpoint,
            spool_end: Some(SpoolMark {
                id: spool.id().to_owned(),
                offset: tail.offset,
            }),
        };
        let is_connected = matches!(
            report.activity.receiver,
            ReceiverState::Running | ReceiverState::SpoolFull
        );
        METRICS.connected.set(is_connected.into());
        METRICS
            .lag_seconds
            .set(match is_connected && report.activity.is_applier_started {
                true => report.activity.lag_seconds() as i64,
                false => UNKNOWN_LAG,
            });
        METRICS.spool_bytes.set(spool.backlog_bytes() as i64);
        // The lag grows even if nothing else changes.
        let mut repeats = report.activity.applying_since.is_some();
        if stored.as_ref() != Some(&report) {
            match store_report(&engine, &term, &report).await {
                Ok(()) => stored = Some(report),
                Err(error) => {
                    tracing::debug!(%error, "cannot store the replica's status; will retry");
                    repeats = true;
                }
            }
        }
        tokio::time::sleep(REPORT_INTERVAL).await;
        if !repeats && spool.tail().offset == tail.offset && activity.changed().await.is_err() {
            return;
        }
    }
}

async fn store_report(engine: &NodeServices, term: &OwnerTerm, report: &Report) -> Result<()> {
    let write = StateWrite {
        conditions: vec![term.guard()],
        writes: vec![(Bytes::from_static(REPORT_KEY), Some(rows::encode(report)?))],
    };
    let options = CommitOptions {
        durability: Durability::Relaxed,
        ..engine.catalog.commit_options()?
    };
    write.commit(&engine.store, options).await
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Status {
    pub config: ChannelConfig,
    pub applied: Position,
    pub received: Position,
    pub receiver: ReceiverState,
    pub applier_running: bool,
    /// The age of the transaction that is being applied. It is `None` if the applier is stopped, or has
    /// nothing to apply while the source is not connected.
    pub lag_seconds: Option<u64>,
    /// The size of the transactions that have been received but not applied.
    pub spool_bytes: u64,
    pub source: Option<SourceInfo>,
    /// The error that stopped the receiver, or after which it is reconnecting.
    pub receiver_error: Option<ChannelError>,
    pub applier_error: Option<ChannelError>,
    pub(crate) wait_reason: Option<String>,
    pub(crate) skips_next: bool,
}

impl Status {
    /// Reads the status, or returns `None` if no source is configured.
    pub(crate) async fn read(engine: &NodeServices) -> Result<Option<Status>> {
        let ts = engine.store.timestamp().await?;
        let State { config, progress, .. } = State::read_at(&engine.store, ts).await?;
        if !config.has_source() {
            return Ok(None);
        }
        let (report, _) = read_row::<Report>(&engine.store, REPORT_KEY, ts).await?;
        let owner = engine.catalog.owner().await?;
        // The report can be older than the progress, or describe a discarded spool or a former owner.
        let backlog = match (&report.spool_end, &progress.spool) {
            (Some(end), Some(applied)) if end.id == applied.id => {
                Some(end.offset.saturating_sub(applied.offset))
            }
            _ => None,
        };
        let is_current = backlog.is_some() && owner.is_some_and(|owner| owner.epoch == report.epoch);
        let activity = if is_current {
            report.activity
        } else {
            Activity::default()
        };
        let spool_bytes = backlog.unwrap_or(0);
        let received = match spool_bytes {
            0 => progress.applied.clone(),
            _ => report.received,
        };
        let (receiver, receiver_error) = match config.receive {
            false => (ReceiverState::Stopped, config.receiver_error.clone()),
            true if activity.receiver_revision != config.receiver_revision => {
                (ReceiverState::Connecting, None)
            }
            true => (activity.receiver, activity.connect_error.clone()),
        };
        let lag_seconds = match (config.apply, spool_bytes) {
            (false, _) => None,
            (true, 0) => (receiver == ReceiverState::Running).then_some(0),
            (true, _) => (activity.applier_revision == config.revision).then(|| activity.lag_seconds()),
        };
        Ok(Some(Status {
            applied: progress.applied.position,
            received: received.position,
            receiver,
            applier_running: config.apply,
            lag_seconds,
            spool_bytes,
            source: received.source,
            receiver_error,
            applier_error: config.applier_error.clone(),
            wait_reason: activity.wait_reason,
            skips_next: progress.skips_next,
            config,
        }))
    }
}
