//! Turns the stored events into the stream that a replication client expects.
//!
//! The stream differs from the files in three ways, all as in MySQL:
//!
//! 1. An artificial ROTATE precedes each file, because no stored event names its own file.
//! 2. A dump that starts in the middle of a file first repeats the file's FORMAT_DESCRIPTION.
//! 3. Heartbeats report the position while the log is idle, and after transactions that the client already
//!    has were skipped.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_binlog::{
    DumpRequest, EventHeader, EventType, FilePosition, MAGIC, RegisterReplica, detach_format_description,
    write_artificial_rotate, write_heartbeat,
};
use ilmenite_error::{Error, Result};
use ilmenite_plan::Privilege;
use ilmenite_session::{ActiveDump, DumpClient, DumpSlot, RegisteredReplica, SessionContext};
use ilmenite_types::Datum;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::error::failpoint;
use crate::semi_sync::SemiSyncReplica;
use crate::{BinaryLog, LogReader};

/// The offset of a file's first event.
pub(super) const FIRST_EVENT: u64 = MAGIC.len() as u64;

const MIN_HEARTBEAT_PERIOD: Duration = Duration::from_millis(1);

/// The length of a UUID in text form. A longer `@replica_uuid` is truncated.
const UUID_CHARS: usize = 36;

/// The state of one dump.
pub struct Dump {
    reader: LogReader,
    server_id: u32,
    /// The events to send before the reader's next one.
    pending: VecDeque<Bytes>,
    /// The position that the client has reached after the events that were returned or are pending.
    position: FilePosition,
    heartbeat_period: Option<Duration>,
    heartbeat_v2: bool,
    /// The time at which the client last received something, or `None` while events are flowing.
    idle_since: Option<Instant>,
    is_blocking: bool,
    /// The reason why the log lacks transactions that committed before a non-blocking dump started.
    incomplete: Option<Error>,
    active: Arc<ActiveDump>,
    semi_sync: Option<SemiSyncReplica>,
}

/// Handles `COM_REGISTER_SLAVE`, which only lists the connection in SHOW REPLICAS.
pub fn register_replica(ctx: &SessionContext, slot: &DumpSlot, payload: &[u8]) -> Result<()> {
    ctx.check(Privilege::ReplicationSlave, "", "")?;
    let replica = RegisterReplica::decode(payload).map_err(|_| Error::malformed_packet())?;
    slot.register(RegisteredReplica {
        client: identity(ctx, replica.server_id),
        host: replica.host,
        port: replica.port,
    });
    Ok(())
}

/// Returns a user variable that clients set under its current name, its name before MySQL 8.0.26, or both.
fn client_setting(ctx: &SessionContext, names: [&str; 2]) -> Option<String> {
    let text = |name| match &ctx.user_vars.get(name)?.value {
        Datum::Bytes(text) => Some(String::from_utf8_lossy(text).into_owned()),
        Datum::Int(number) => Some(number.to_string()),
        Datum::UInt(number) => Some(number.to_string()),
        Datum::Double(number) => Some(number.to_string()),
        Datum::Decimal(number) => Some(number.to_string()),
        _ => None,
    };
    names.into_iter().find_map(text)
}

fn identity(ctx: &SessionContext, server_id: u32) -> DumpClient {
    let uuid = client_setting(ctx, ["replica_uuid", "slave_uuid"]).unwrap_or_default();
    DumpClient {
        server_id,
        uuid: uuid.chars().take(UUID_CHARS).collect(),
    }
}

fn heartbeat_period(ctx: &SessionContext) -> Option<Duration> {
    let nanos = client_setting(ctx, ["source_heartbeat_period", "master_heartbeat_period"])?;
    let nanos = nanos.parse::<f64>().ok().filter(|nanos| *nanos > 0.0)?;
    Some(Duration::from_nanos(nanos as u64).max(MIN_HEARTBEAT_PERIOD))
}

/// Returns whether the first artificial ROTATE needs a checksum. It precedes the FORMAT_DESCRIPTION that
/// announces checksums, so the client parses it according to its own setting.
fn expects_checksum(ctx: &SessionContext) -> Result<bool> {
    match client_setting(ctx, ["source_binlog_checksum", "master_binlog_checksum"]) {
        Some(algorithm) => Ok(algorithm.eq_ignore_ascii_case("CRC32")),
        None => Err(Error::binlog_read(
            "the events have checksums, and the client has not declared that it can handle them; it must \
             set @source_binlog_checksum before the dump",
        )),
    }
}

impl Dump {
    /// Starts the dump that a command requests, and ends the same replica's previous dump. Fails with error
    /// 1236 if the log is off or cannot continue from the client's position.
    pub async fn start(ctx: &SessionContext, slot: &DumpSlot, command: u8, payload: &[u8]) -> Result<Dump> {
        ctx.check(Privilege::ReplicationSlave, "", "")?;
        let request = DumpRequest::decode(command, payload).map_err(|_| Error::malformed_packet())?;
        let log = BinaryLog::of(&ctx.engine.catalog)
            .ok_or_else(|| Error::binlog_read("Binary log is not open; start the server with --log-bin"))?;
        let first_checksum = expects_checksum(ctx)?;
        let is_blocking = request.server_id != 0 && request.flags & DumpRequest::NON_BLOCKING == 0;
        let incomplete = match is_blocking {
            true => None,
            false => log.current().await.err(),
        };
        // As in MySQL, a file name decides where a dump by GTID starts. `mysqlbinlog` sends one, but replicas
        // do not. Some libraries send zero bytes instead of an empty name.
        let file = request.position.file.trim_end_matches('\0');
        let reader = match &request.gtids {
            Some(executed) if file.is_empty() => log.read_from_gtids(executed).await?,
            executed => {
                let mut reader = log.read_from_position(file, request.position.offset).await?;
                reader.skip(executed.clone());
                reader
            }
        };
        let client = identity(ctx, request.server_id);
        ctx.supersede_dumps(&client).await?;
        let acknowledges = client_setting(ctx, ["rpl_semi_sync_replica", "rpl_semi_sync_slave"])
            .is_some_and(|value| value != "0");
        let mut dump = Dump {
            semi_sync: acknowledges.then(|| SemiSyncReplica::new(&ctx.engine)),
            position: position_of(&reader),
            reader,
            server_id: log.info().server_id,
            pending: VecDeque::new(),
            heartbeat_period: heartbeat_period(ctx),
            heartbeat_v2: request.flags & DumpRequest::HEARTBEAT_V2 != 0,
            idle_since: None,
            is_blocking,
            incomplete,
            active: slot.begin(client, request.gtids.is_some()),
        };
        dump.announce_file(first_checksum);
        if dump.position.offset > FIRST_EVENT {
            let mut description = dump.reader.format_description().await?.to_vec();
            detach_format_description(&mut description).map_err(Error::binlog_read)?;
            dump.pending.push_back(description.into());
        }
        tracing::info!(
            connection = ctx.connection_id,
            user = ctx.user,
            server_id = request.server_id,
            from = %dump.position,
            "started a binary log dump"
        );
        Ok(dump)
    }

    /// Returns a token that is cancelled when the same replica starts another dump.
    pub fn superseded(&self) -> CancellationToken {
        self.active.superseded.clone()
    }

    /// Returns the next event, or `None` at the current end of the log. After dropping the future, the caller
    /// must drop the dump too.
    pub async fn next_event(&mut self) -> Result<Option<Bytes>> {
        if self.pending.is_empty() {
            self.read().await?;
        }
        Ok(self.pending.pop_front())
    }

    /// Returns whether the client must acknowledge the event that `next_event` has just returned, or `None` if it
    /// is not a semisynchronous replica. The caller must then call `acknowledged` before it takes another event.
    pub fn needs_acknowledgement(&self) -> Option<bool> {
        let replica = self.semi_sync.as_ref()?;
        Some(
            replica.is_behind
                && self.pending.is_empty()
                && self.reader.checkpoint().is_some()
                && replica.is_enabled(),
        )
    }

    /// Records that the client has all events so far.
    pub fn acknowledged(&mut self) -> Result<()> {
        if let Some((replica, checkpoint)) = self.semi_sync.as_mut().zip(self.reader.checkpoint()) {
            failpoint("source::acknowledged")?;
            replica.acknowledge(checkpoint);
        }
        Ok(())
    }

    /// Waits until `next_event` may have more to return. Returns false if the dump ends instead, because the
    /// client asked not to wait.
    pub async fn wait(&mut self) -> Result<bool> {
        if !self.is_blocking {
            return self.incomplete.take().map_or(Ok(false), Err);
        }
        self.active.set_waiting(true);
        let idle_since = *self.idle_since.get_or_insert_with(Instant::now);
        let Some(period) = self.heartbeat_period else {
            self.reader.wait().await;
            return Ok(true);
        };
        let remaining = period.saturating_sub(idle_since.elapsed());
        if remaining.is_zero() || tokio::time::timeout(remaining, self.reader.wait()).await.is_err() {
            self.queue_heartbeat();
            self.idle_since = Some(Instant::now());
        }
        Ok(true)
    }

    /// Queues the reader's next event, with the artificial events that belong before and after it.
    async fn read(&mut self) -> Result<()> {
        let Some(event) = self.reader.next().await? else {
            let end = position_of(&self.reader);
            // A heartbeat carries the request for an acknowledgement if no event is left to carry it.
            if end != self.position || self.needs_acknowledgement() == Some(true) {
                self.position = end;
                self.queue_heartbeat();
            } else if self.semi_sync.as_ref().is_some_and(|replica| !replica.is_behind) {
                self.acknowledged()?;
            }
            return Ok(());
        };
        failpoint("source::serve")?;
        if let Some(replica) = &mut self.semi_sync {
            replica.is_behind = true;
        }
        self.idle_since = None;
        self.active.set_waiting(false);
        if event.after_skip && event.offset != self.position.offset {
            self.position.offset = event.offset;
            self.queue_heartbeat();
        }
        let header = EventHeader::parse(&event.bytes).map_err(Error::binlog_read)?;
        self.position.offset = event.offset + event.bytes.len() as u64;
        self.pending.push_back(event.bytes);
        if header.event_type == EventType::ROTATE {
            self.position = position_of(&self.reader);
            self.announce_file(true);
        }
        Ok(())
    }

    fn announce_file(&mut self, checksum: bool) {
        let mut event = Vec::new();
        write_artificial_rotate(&mut event, self.server_id, &self.position, checksum);
        self.pending.push_back(event.into());
    }

    fn queue_heartbeat(&mut self) {
        let mut event = Vec::new();
        write_heartbeat(
            &mut event,
            self.server_id,
            &self.position,
            self.heartbeat_v2,
            true,
        );
        self.pending.push_back(event.into());
    }
}

fn position_of(reader: &LogReader) -> FilePosition {
    FilePosition {
        file: reader.file(),
        offset: reader.offset(),
    }
}
