//! The receiver, which corresponds to MySQL's I/O thread. It connects to the source, checks that the source
//! has everything that the replica has, requests the log from the end of the spool on, and reconnects.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::RetryPolicy;
use ilmenite_binlog::{DumpRequest, FilePosition, GtidSet, RegisterReplica, ServerUuid};
use ilmenite_error::{Error, Result};
use ilmenite_session::NodeServices;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::connection::Connection;
use crate::errors::{FATAL, INVALID_EVENT, SOURCE_LOG_UNAVAILABLE, is_retryable, permanent};
use crate::framing::Framer;
use crate::metrics::METRICS;
use crate::position::Position;
use crate::source_info::{Flavor, Queries, SourceInfo, parsed, values};
use crate::spool::{Checkpoint, Record, Spool};
use crate::state::{ChannelConfig, ChannelError, unix_seconds};
use crate::status::{Activity, ReceiverState};

/// The offset of the first event in a file.
const FIRST_OFFSET: u64 = 4;

/// The time after which a connection counts as a success, even if it brought no transaction.
const STABLE_CONNECTION: Duration = Duration::from_secs(10);

/// MySQL sends a transaction shortly before it adds the GTID to `gtid_executed`, so a GTID counts as lost
/// only if it is still missing after these retries.
const MISSING_GTIDS: RetryPolicy = RetryPolicy {
    max_attempts: 6,
    max_elapsed: Duration::from_secs(10),
    base_delay: Duration::from_millis(50),
    max_delay: Duration::from_secs(1),
};

pub(crate) struct Receiver {
    pub engine: Arc<NodeServices>,
    pub config: ChannelConfig,
    /// The GTIDs that the source need not know. See `Progress::inherited`.
    pub inherited: GtidSet,
    pub spool: Arc<Spool>,
    pub activity: watch::Sender<Activity>,
}

impl Receiver {
    /// Receives until an error is permanent or the retries are used up, and returns that error.
    pub(crate) async fn run(&self) -> Error {
        let options = &self.config.options;
        let interval = options.connect_retry_seconds.max(1);
        let policy = RetryPolicy {
            max_attempts: u32::MAX,
            max_elapsed: match options.retry_count {
                0 => Duration::MAX,
                count => Duration::from_secs(count.saturating_mul(interval)),
            },
            base_delay: Duration::from_millis(100),
            max_delay: Duration::from_secs(interval),
        };
        let mut attempts = policy.begin();
        self.show(ReceiverState::Connecting, None);
        loop {
            let (before, mut connected_at) = (self.spool.tail().offset, None);
            let Err(mut error) = self.receive(&mut connected_at).await;
            let tail = self.spool.tail();
            error.message = format!(
                "Cannot receive the log of {}@{}:{} after {}: {}",
                options.user, options.host, options.port, tail.checkpoint.position, error.message
            );
            if tail.offset > before || connected_at.is_some_and(|at| at.elapsed() > STABLE_CONNECTION) {
                attempts = policy.begin();
            }
            if !is_retryable(&error) {
                return error;
            }
            METRICS.connection_failures.inc();
            tracing::warn!(%error, attempt = attempts.number(), "the replica is not connected to its source");
            self.show(ReceiverState::Connecting, Some(ChannelError::new(&error)));
            if !attempts.wait_for_retry().await {
                error.message += "; stopped retrying (SOURCE_RETRY_COUNT)";
                return error;
            }
        }
    }

    fn show(&self, state: ReceiverState, error: Option<ChannelError>) {
        self.activity.send_modify(|activity| {
            activity.receiver_revision = self.config.receiver_revision;
            activity.receiver = state;
            activity.connect_error = error;
        });
    }

    /// Receives over one connection until it fails.
    async fn receive(&self, connected_at: &mut Option<Instant>) -> Result<Infallible> {
        let mut writer = self.spool.writer()?;
        let timeout = Duration::from_secs(self.engine.globals.number("replica_net_timeout"));
        let password = self.config.options.password.reveal(&self.engine).await?;
        let mut conn = Connection::open(&self.config.options, password.as_bytes(), timeout).await?;
        let source = SourceInfo::read(&mut conn).await?;
        let from = writer.checkpoint().clone();
        self.check_source(&mut conn, &source, &from).await?;
        let [clock] = values(&mut conn, "SELECT UNIX_TIMESTAMP()").await?;
        let skew = parsed::<i64>(&clock, "time")? - unix_seconds();
        self.request_dump(&mut conn, &source, &from.position, timeout)
            .await?;
        // A refusal arrives in place of the first event.
        let first = conn.next_event().await?;
        tracing::info!(source = source.identity(), position = %from.position, "the replica is connected");
        *connected_at = Some(Instant::now());
        if from.source.as_ref() != Some(&source) {
            writer.append(&Record::Source(source))?;
        }
        // Clocks that agree can differ by one, because they are read in whole seconds.
        let skew = if skew.abs() > 1 { skew } else { 0 };
        let mut framer = Framer::new(writer, self.config.options.auto_position, skew);
        framer.push(first)?;
        self.show(ReceiverState::Running, None);
        let Err(mut error) = self.stream(&mut conn, &mut framer).await;
        if error.code == INVALID_EVENT {
            error.message += &format!(" (in the event at {})", framer.position());
        }
        // The transactions before the error are whole, and can be applied.
        framer.flush()?;
        Err(error)
    }

    async fn stream(&self, conn: &mut Connection, framer: &mut Framer) -> Result<Infallible> {
        let mut limit = self.spool_limit();
        loop {
            if !conn.has_event() {
                fail::fail_point!("replica::before_spool");
                framer.flush()?;
                fail::fail_point!("replica::after_spool");
                self.activity.send_modify(|_| {});
                limit = self.spool_limit();
            }
            // A transaction may exceed the limit, because the applier cannot start it before it is whole.
            if !framer.is_in_transaction() && self.spool.backlog_bytes() > limit {
                framer.flush()?;
                self.wait_for_room().await;
            }
            let event = conn.next_event().await?;
            METRICS.received_bytes.inc_by(event.len() as u64);
            framer.push(event)?;
        }
    }

    fn spool_limit(&self) -> u64 {
        match self.engine.globals.number("relay_log_space_limit") {
            0 => u64::MAX,
            limit => limit,
        }
    }

    async fn wait_for_room(&self) {
        self.show(ReceiverState::SpoolFull, None);
        while self.spool.backlog_bytes() > self.spool_limit() {
            // The timeout lets a higher limit take effect.
            let _ = tokio::time::timeout(Duration::from_secs(1), self.spool.next_release()).await;
        }
        self.show(ReceiverState::Running, None);
    }

    /// Fails if continuing at `from` could skip or repeat transactions of this source.
    async fn check_source(
        &self,
        conn: &mut Connection,
        source: &SourceInfo,
        from: &Checkpoint,
    ) -> Result<()> {
        let own_uuid = self
            .engine
            .catalog
            .view()
            .binary_log()
            .map(|log| log.server_uuid.clone());
        if own_uuid.as_ref() == Some(&source.uuid) {
            return Err(permanent(
                FATAL,
                "the source has the same server UUID as this server",
            ));
        }
        if self.config.options.auto_position {
            if !source.gtid_mode {
                let message = "SOURCE_AUTO_POSITION = 1 requires gtid_mode = ON on the source (in Ilmenite, \
                               --log-bin); otherwise give SOURCE_LOG_FILE and SOURCE_LOG_POS";
                return Err(permanent(FATAL, message));
            }
        } else if let Some(earlier) = from
            .source
            .as_ref()
            .filter(|it| it.identity() != source.identity())
        {
            let message = format!(
                "the position belongs to the server {}, but the source is now {}; give SOURCE_LOG_FILE and \
                 SOURCE_LOG_POS for the new server",
                earlier.identity(),
                source.identity()
            );
            return Err(permanent(FATAL, message));
        }
        // MariaDB makes the same check itself.
        if source.flavor == Flavor::Mariadb || !source.gtid_mode || from.position.gtids.is_empty() {
            return Ok(());
        }
        let mut attempts = MISSING_GTIDS.begin();
        loop {
            let [executed] = values(conn, "SELECT @@GLOBAL.gtid_executed").await?;
            let (executed, uuid) = (
                parsed(&executed, "gtid_executed")?,
                parsed(&source.uuid, "server_uuid")?,
            );
            let lost = lost_gtids(&from.position.gtids, &self.inherited, &executed, uuid);
            if lost.is_empty() {
                return Ok(());
            }
            if !attempts.wait_for_retry().await {
                let message = format!(
                    "the replica has transactions that the source lacks ({lost}), because the source was \
                     restored, lost them in a crash, or was replaced by a server that lags"
                );
                return Err(permanent(SOURCE_LOG_UNAVAILABLE, message));
            }
        }
    }

    async fn request_dump(
        &self,
        conn: &mut Connection,
        source: &SourceInfo,
        from: &Position,
        timeout: Duration,
    ) -> Result<()> {
        let (options, uuid) = (&self.config.options, self.config.replica_uuid);
        let nanos = Duration::from_millis(options.heartbeat_millis)
            .min(timeout / 2)
            .as_nanos();
        let mut set = format!(
            "SET @master_binlog_checksum = 'CRC32', @source_binlog_checksum = 'CRC32', \
             @master_heartbeat_period = {nanos}, @source_heartbeat_period = {nanos}, \
             @slave_uuid = '{uuid}', @replica_uuid = '{uuid}'"
        );
        if source.flavor == Flavor::Mariadb {
            // Level 4 makes MariaDB send its GTID events unchanged.
            set += ", @mariadb_slave_capability = 4";
            if options.auto_position {
                set += &format!(
                    ", @slave_connect_state = '{}', @slave_gtid_strict_mode = 1",
                    from.mariadb
                );
            }
        }
        conn.first_row(&set).await?;

        // Many servers have the default id, and a source ends the dump of another replica with the same one.
        let server_id = match self.engine.globals.number("server_id") {
            0 | 1 => crc32fast::hash(&uuid.0) | 1 << 30,
            chosen => chosen as u32,
        };
        let registration = RegisterReplica {
            server_id,
            host: String::new(),
            user: String::new(),
            port: self.engine.globals.number("port") as u16,
        };
        conn.run(&registration.encode()).await?;

        let mut position = match options.auto_position {
            true => FilePosition::default(),
            false => from.file_position(),
        };
        position.offset = position.offset.max(FIRST_OFFSET);
        let has_heartbeat_v2 = source.flavor == Flavor::Mysql && source.version >= (8, 0, 28);
        let request = DumpRequest {
            server_id,
            flags: if has_heartbeat_v2 {
                DumpRequest::HEARTBEAT_V2
            } else {
                0
            },
            position,
            gtids: (options.auto_position && source.flavor != Flavor::Mariadb).then(|| from.gtids.clone()),
        };
        conn.send(&request.encode().map_err(|e| permanent(FATAL, e))?)
            .await
    }
}

/// Returns the GTIDs that the replica has `received` and that the source, which has `executed` others and
/// whose UUID is `source`, should have too. An `inherited` GTID is exempt if the source does not know its
/// server at all.
fn lost_gtids(received: &GtidSet, inherited: &GtidSet, executed: &GtidSet, source: ServerUuid) -> GtidSet {
    let mut unrelated = GtidSet::default();
    for (uuid, tag, ranges) in inherited.iter() {
        if uuid != source && executed.iter().all(|(known, ..)| known != uuid) {
            for range in ranges {
                unrelated.insert_range(uuid, tag, range.clone());
            }
        }
    }
    received.subtract(executed).subtract(&unrelated)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_must_have_every_gtid_except_those_inherited_from_unrelated_servers() {
        let set = |counts: &[(u8, u64)]| {
            let sets = counts
                .iter()
                .map(|(id, count)| GtidSet::first(ServerUuid([*id; 16]), *count));
            sets.fold(GtidSet::default(), |all, one| all.union(&one))
        };
        let lost = |received: &[(u8, u64)], inherited: &[(u8, u64)], executed: &[(u8, u64)]| {
            lost_gtids(
                &set(received),
                &set(inherited),
                &set(executed),
                ServerUuid([1; 16]),
            )
            .count()
        };
        assert_eq!(lost(&[(1, 5)], &[], &[(1, 9)]), 0);
        assert_eq!(lost(&[(1, 5)], &[(1, 5)], &[]), 5, "the source was reset");
        assert_eq!(
            lost(&[(2, 5)], &[(2, 5)], &[(1, 1), (2, 3)]),
            2,
            "the new source lags"
        );
        assert_eq!(lost(&[(2, 5)], &[], &[(1, 1)]), 5, "the new source is empty");
        assert_eq!(lost(&[(2, 5)], &[(2, 5)], &[(1, 1)]), 0, "an old dump");
    }
}
