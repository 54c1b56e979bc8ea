//! The memory watchdog. When the process is close to its memory limit, the watchdog stops the session that
//! uses the most memory, so that the process itself is not killed.
//!
//! The watchdog polls resident memory instead of relying only on checks at allocation time. Memory mostly
//! grows in small steps, and the session that allocates the last bytes is rarely the largest consumer.

use std::cmp::Reverse;
use std::sync::{Arc, LazyLock, Weak};
use std::time::{Duration, Instant};

use ilmenite_base::memory::{self, SMALL_HOLDER_BYTES};
use ilmenite_base::metrics::{IntCounter, IntGauge, counter, gauge};
use ilmenite_executor::StopReason;
use tokio_util::sync::CancellationToken;

use crate::node_services::NodeServices;
use crate::registry::SessionEntry;

static RESIDENT: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "ilmenite_memory_bytes",
        "Resident memory of the process in bytes, excluding file-backed pages.",
    )
});
static LIMIT: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "ilmenite_memory_limit_bytes",
        "Memory limit of the process in bytes (--memory-limit).",
    )
});
static STOPPED: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "ilmenite_memory_stopped_total",
        "Number of statements and idle connections terminated as the largest consumers when memory ran low.",
    )
});

/// The percentage of the memory limit at which a session is stopped. The remainder is headroom for growth
/// until that session has released its memory.
const FULL_PERCENT: u64 = 85;
/// The assumed maximum rate of memory growth. The next poll is scheduled before the remaining memory could
/// fill at this rate.
const GROWTH_BYTES_PER_MS: u64 = 8 << 20;
const POLL_INTERVAL_MS: std::ops::RangeInclusive<u64> = 5..=200;
/// The time that a session stopped by the memory watchdog has to release memory before the largest consumer
/// is chosen again.
const PATIENCE: Duration = Duration::from_millis(500);
/// If a stopped session still holds its memory after this long, the next largest consumer is stopped too.
const LAST_PATIENCE: Duration = Duration::from_secs(2);
/// The grace period before the connection of an idle session, or of one that is still sending a command, is
/// closed to free its memory.
const IDLE_PATIENCE: Duration = Duration::from_secs(5);

/// A session that was told to stop and has not yet released its memory.
struct StoppingSession {
    session: Arc<SessionEntry>,
    held_bytes: u64,
    since: Instant,
    told_again: Instant,
}

impl StoppingSession {
    /// Returns whether the watchdog should keep tracking this stopped session. Tracking ends when the session
    /// has released half of its memory, or when the watchdog has not had to stop it again for `IDLE_PATIENCE`
    /// because memory pressure has eased.
    fn lasts(&self) -> bool {
        self.session.memory.used_bytes() > self.held_bytes / 2 && self.told_again.elapsed() < IDLE_PATIENCE
    }

    fn is_overdue(&self) -> bool {
        let until_killed = match self.session.awaits_command() {
            true => IDLE_PATIENCE,
            false => Duration::ZERO,
        };
        self.told_again.duration_since(self.since) > until_killed + LAST_PATIENCE
    }
}

/// Runs the memory watchdog until the node shuts down.
pub(crate) async fn watch(engine: Weak<NodeServices>, stop: CancellationToken) {
    let Some(limit) = memory::limit() else { return };
    LIMIT.set(limit as i64);
    let full = limit / 100 * FULL_PERCENT;
    let mut endings: Vec<StoppingSession> = Vec::new();
    while let (Some(engine), Some(resident)) = (engine.upgrade(), memory::resident_bytes()) {
        RESIDENT.set(resident as i64);
        endings.retain(StoppingSession::lasts);
        if resident > full
            && !endings.iter().any(|one| one.told_again.elapsed() < PATIENCE)
            && let Some(resident) = memory::resident_over(full)
        {
            endings = end_largest(engine.sessions(), &endings, Instant::now(), resident, limit);
        }
        drop(engine);
        let pause = full.saturating_sub(resident) / GROWTH_BYTES_PER_MS;
        let pause = Duration::from_millis(pause.clamp(*POLL_INTERVAL_MS.start(), *POLL_INTERVAL_MS.end()));
        if stop
            .run_until_cancelled(tokio::time::sleep(pause))
            .await
            .is_none()
        {
            return;
        }
    }
}

/// Stops the session that holds the most memory. If that session is overdue in releasing it, also stops the
/// next largest, and so on. No session is stopped if all are small, because the memory then belongs to the
/// store and to index builds, which have their own limits.
fn end_largest(
    mut sessions: Vec<Arc<SessionEntry>>,
    before: &[StoppingSession],
    now: Instant,
    resident: u64,
    limit: u64,
) -> Vec<StoppingSession> {
    sessions.retain(|session| session.memory.used_bytes() > SMALL_HOLDER_BYTES);
    // The sort key is cached because memory usage changes during the sort.
    sessions.sort_by_cached_key(|session| Reverse(session.memory.used_bytes()));
    let mut endings = Vec::new();
    for session in sessions {
        let before = before.iter().find(|one| Arc::ptr_eq(&one.session, &session));
        let ending = end(session, before, now, resident, limit);
        let is_overdue = ending.is_overdue();
        endings.push(ending);
        if !is_overdue {
            break;
        }
    }
    endings
}

/// Interrupts the session's statement. If the session is idle and has kept its memory beyond the grace
/// period, also closes its connection.
fn end(
    session: Arc<SessionEntry>,
    before: Option<&StoppingSession>,
    now: Instant,
    resident: u64,
    limit: u64,
) -> StoppingSession {
    let held_bytes = session.memory.used_bytes();
    // Also deny further allocations, such as buffers for packets that the session is about to read or send.
    session.memory.stop();
    session.stop_statement(StopReason::Memory);
    let since = before.map_or(now, |before| before.since);
    let is_idle = session.awaits_command() && now.duration_since(since) > IDLE_PATIENCE;
    if is_idle {
        session.kill();
    }
    if is_idle || before.is_none() {
        STOPPED.inc();
        tracing::warn!(
            connection = session.id,
            user = session.user,
            held_mib = held_bytes >> 20,
            resident_mib = resident >> 20,
            limit_mib = limit >> 20,
            ended = if is_idle { "connection" } else { "statement" },
            "the process is close to its memory limit; stopping the session that uses the most memory"
        );
    }
    StoppingSession {
        session,
        held_bytes,
        since,
        told_again: now,
    }
}

#[cfg(test)]
mod tests {
    use ilmenite_base::memory::MemoryTracker;

    use super::*;

    /// A session that does not release its memory must not keep the watchdog from stopping the next largest
    /// session.
    #[test]
    fn next_largest_session_is_stopped_if_the_largest_keeps_its_memory() {
        let (mut sessions, mut held) = (Vec::new(), Vec::new());
        for (id, more) in [(1, 1), (2, 0), (3, 3), (4, 2)] {
            let memory = Arc::new(MemoryTracker::new(id));
            held.push(memory.hold(SMALL_HOLDER_BYTES + more).unwrap());
            sessions.push(Arc::new(SessionEntry::new("u".into(), "h".into(), memory)));
        }
        // This session is idle, so the watchdog closes its connection before moving on to the next session.
        sessions[3].set_awaits_command(true);
        let (began, mut endings) = (Instant::now(), Vec::new());
        let stopped_at: [(u64, &[u64]); 6] = [
            (0, &[3]),
            (1, &[3]),
            (3, &[3, 4]),
            (9, &[3, 4]),
            (11, &[1, 3, 4]),
            (60, &[1, 3, 4]),
        ];
        for (seconds, expected) in stopped_at {
            let now = began + Duration::from_secs(seconds);
            endings = end_largest(sessions.clone(), &endings, now, 0, 0);
            let stopped = sessions.iter().filter(|one| one.memory.quota_bytes() == 0);
            let stopped: Vec<u64> = stopped.map(|one| one.id).collect();
            assert_eq!(stopped, expected, "after {seconds} s");
        }
    }
}
