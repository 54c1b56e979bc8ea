//! Determines the health of the replication stream that a job depends on, in either direction.

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_replica::{Channel, ReceiverState, Status};
use ilmenite_session::NodeServices;

use crate::job::{MigrationJob, Phase};

/// The applier's errors that a new copy of the table resolves: a missing or duplicate row, a missing table, a
/// change in statement format, and other columns.
const TABLE_ERRORS: [u16; 5] = [1032, 1062, 1146, 1666, 1677];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamState {
    Running,
    /// The first attempt to connect has not ended yet.
    Connecting,
    /// The job applies nothing in its current phase, such as the copy.
    Paused,
    /// The connection has failed, and is being retried.
    Disconnected,
    Stopped,
}

impl StreamState {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            StreamState::Running => "running",
            StreamState::Connecting => "connecting",
            StreamState::Paused => "paused",
            StreamState::Disconnected => "disconnected",
            StreamState::Stopped => "stopped",
        }
    }
}

#[derive(Default)]
pub(super) struct StreamStatus {
    /// `None` if the job has no stream, or is not observing the reverse stream.
    pub state: Option<StreamState>,
    /// `forward` from the source to this server, or `reverse`.
    pub direction: Option<&'static str>,
    /// The lag, which is known only while the stream runs.
    pub lag_seconds: Option<u64>,
    pub spool_bytes: Option<u64>,
    /// The reason why the stream is stopped or disconnected.
    pub error: Option<String>,
}

impl StreamStatus {
    pub(super) async fn read(services: &Arc<NodeServices>, job: &MigrationJob) -> Result<StreamStatus> {
        Ok(match job.phase {
            phase if !job.uses_replication() || phase < Phase::Copying || job.is_cancelling => {
                StreamStatus::default()
            }
            Phase::CutOver | Phase::FallingBack => reverse(job),
            Phase::Verifying if job.switch.is_reversed => reverse(job),
            phase => forward(phase, Channel::new(services).status().await?),
        })
    }
}

fn reverse(job: &MigrationJob) -> StreamStatus {
    // The stored lag is current only while the job monitors the old server.
    let is_monitored = job.phase == Phase::CutOver && !job.is_stopped;
    let lag_seconds = job.switch.reverse_lag.filter(|_| is_monitored);
    let error = job.switch.reverse_error.clone();
    let state = match (&error, lag_seconds) {
        (Some(_), _) => Some(StreamState::Stopped),
        (None, Some(_)) => Some(StreamState::Running),
        (None, None) => is_monitored.then_some(StreamState::Connecting),
    };
    StreamStatus {
        state,
        direction: Some("reverse"),
        lag_seconds,
        spool_bytes: None,
        error,
    }
}

fn forward(phase: Phase, status: Option<Status>) -> StreamStatus {
    let (state, error) = forward_state(phase, status.as_ref());
    let lag_seconds = status.as_ref().and_then(|status| status.lag_seconds);
    StreamStatus {
        state: Some(state),
        direction: Some("forward"),
        lag_seconds: lag_seconds.filter(|_| state == StreamState::Running),
        spool_bytes: status.map(|status| status.spool_bytes),
        error,
    }
}

fn forward_state(phase: Phase, status: Option<&Status>) -> (StreamState, Option<String>) {
    // In the other phases, the job stops and starts the replica's threads itself.
    let needs_applier = matches!(phase, Phase::Following | Phase::Verifying);
    let needs_receiver = needs_applier || matches!(phase, Phase::Copying | Phase::Indexing);
    let stopped = |reason: &str| (StreamState::Stopped, Some(reason.to_owned()));
    let status = match status {
        Some(status) => status,
        None if needs_applier => return stopped("the replica was reset"),
        None => return (StreamState::Paused, None),
    };
    let (receives, applies) = (status.config.receive, status.config.apply);
    match (&status.applier_error, &status.receiver_error) {
        (Some(error), _) if TABLE_ERRORS.contains(&error.code) => stopped(&format!(
            "{}; to copy the table again, run ilmenite migrate recopy DB.TABLE",
            error.message
        )),
        (Some(error), _) => stopped(&error.message),
        (_, Some(error)) if !receives => stopped(&error.message),
        _ if (needs_receiver && !receives) || (needs_applier && !applies) => {
            stopped("the replica is stopped; run START REPLICA")
        }
        (_, Some(error)) => (StreamState::Disconnected, Some(error.message.clone())),
        _ if !receives || !applies => (StreamState::Paused, None),
        _ if status.receiver == ReceiverState::Connecting => (StreamState::Connecting, None),
        _ => (StreamState::Running, None),
    }
}
