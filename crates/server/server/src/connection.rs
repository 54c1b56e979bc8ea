//! The command loop of one client connection. It reads commands and writes results until the client quits or
//! the connection breaks or is killed.
//!
//! A failure in this module ends only the affected connection.

use std::sync::Arc;

use ahash::AHashMap;
use bytes::{Buf, Bytes};
use ilmenite_base::background;
use ilmenite_base::lanes::{self, Lane};
use ilmenite_base::memory::MemoryExhausted;
use ilmenite_error::Error;
use ilmenite_executor::{OkInfo, Spool, SpoolFiles};
use ilmenite_frontend::Session;
use ilmenite_plan::ResultColumn;
use ilmenite_session::Counter;
use ilmenite_types::{Collation, Datum};
use mysql_common::constants::{CapabilityFlags, StatusFlags};
use tokio_util::sync::CancellationToken;

use crate::client::SharedServerState;
use crate::command;
use crate::cursor::{FetchOutcome, READ_ONLY, send_rows};
use crate::disconnect_monitor::MonitoredClient;
use crate::dump::{self, DumpEnd};
use crate::idle_timer::IdleTimer;
use crate::packet::{MalformedPacket, PacketIo, ReadError, Reader, put_lenenc_bytes};
use crate::prepared_state::{LongData, PreparedStatementState};
use crate::reply::{put_end, put_error, put_ok};
use crate::sink::Sink;
use crate::values::{ParamType, put_column, read_param};

/// The length prefix that stands for NULL.
const NULL_LENGTH: u8 = 0xfb;

pub(crate) struct Connection {
    pub io: PacketIo,
    pub session: Session,
    pub capabilities: CapabilityFlags,
    /// The handle through which a disconnect during a statement is detected.
    pub client: Arc<MonitoredClient>,
    /// Cancelled when the server shuts down. The connection then closes after its current statement and
    /// transaction, or at the latest once `drained` is cancelled.
    pub stopping: CancellationToken,
    drained: CancellationToken,
    prepared: AHashMap<u32, PreparedStatementState>,
    cursor_files: SpoolFiles,
}

/// The reason why the command loop ended. Before the connection is closed, a final error packet may still be
/// buffered for the client.
pub(crate) enum CommandLoopExit {
    /// The client sent `COM_QUIT`, or its binary log dump ended.
    Quit,
    /// The connection broke, timed out or was killed.
    Aborted,
    ChangeUser(Bytes),
}

/// Removes the zero bytes that some clients, such as mysqlslap, send after the SQL text.
fn without_terminator(mut text: &[u8]) -> &[u8] {
    while let [rest @ .., 0] = text {
        text = rest;
    }
    text
}

/// Returns a future that completes when the server shuts down or the connection is killed.
fn close_requested(stopping: &CancellationToken, session: &Session) -> impl Future<Output = ()> + use<> {
    let (stopping, killed) = (stopping.clone(), session.killed());
    async move {
        tokio::select! {
            _ = stopping.cancelled() => {}
            _ = killed.cancelled() => {}
        }
    }
}

impl Connection {
    pub(crate) fn new(
        io: PacketIo,
        session: Session,
        capabilities: CapabilityFlags,
        client: Arc<MonitoredClient>,
        server: &SharedServerState,
    ) -> Self {
        Connection {
            io,
            session,
            capabilities,
            client,
            stopping: server.stop.clone(),
            drained: server.drained.clone(),
            prepared: AHashMap::new(),
            cursor_files: SpoolFiles::default(),
        }
    }

    /// Serves commands until the connection ends or the client sends `COM_CHANGE_USER`.
    pub(crate) async fn serve(&mut self) -> CommandLoopExit {
        // The shutdown future and the idle timer are reused across commands, because creating them costs more
        // than a short command does.
        let (mut closing, mut is_closing) = (
            std::pin::pin!(close_requested(&self.stopping, &self.session)),
            false,
        );
        let mut idle = IdleTimer::new(self.session.wait_timeout());
        loop {
            self.io.reset_sequence();
            self.io.max_allowed_packet = self.session.max_allowed_packet();
            (self.io.read_timeout, self.io.write_timeout) = self.session.net_timeouts();
            if !Arc::ptr_eq(&self.io.memory, self.session.memory()) {
                self.io.memory = self.session.memory().clone();
            }
            self.session.await_command();
            idle.begin(self.session.wait_timeout());
            let in_transaction = self.session.status().in_transaction;
            let closed = async {
                if !is_closing {
                    (&mut closing).await;
                    is_closing = true;
                }
                if in_transaction {
                    close_requested(&self.drained, &self.session).await;
                }
            };
            let payload = tokio::select! {
                biased;
                payload = self.io.read_packet() => payload,
                () = closed => {
                    self.put_err(&Error::server_shutdown());
                    return CommandLoopExit::Aborted;
                }
                _ = idle.timeout() => {
                    tracing::info!(connection = self.session.id(), "closed an idle connection after wait_timeout");
                    return CommandLoopExit::Aborted;
                }
            };
            let payload = match payload {
                Ok(payload) => payload,
                Err(ReadError::Closed) => return CommandLoopExit::Aborted,
                Err(ReadError::TooLarge) => {
                    self.put_err(&Error::packet_too_large());
                    return CommandLoopExit::Aborted;
                }
                Err(ReadError::NoMemory { begin, why }) => {
                    self.passed_over(begin, why);
                    if !self.answer().await {
                        return CommandLoopExit::Aborted;
                    }
                    continue;
                }
                Err(ReadError::OutOfOrder) => {
                    self.put_err(&Error::packets_out_of_order());
                    return CommandLoopExit::Aborted;
                }
                Err(ReadError::Io(e)) => {
                    tracing::debug!(connection = self.session.id(), error = %e, "connection broken");
                    return CommandLoopExit::Aborted;
                }
            };
            self.session.command_came();
            self.count_traffic();
            let exit = match self.dispatch(payload).await {
                Ok(exit) => exit,
                Err(e) => {
                    tracing::debug!(connection = self.session.id(), error = %e, "connection broken");
                    return CommandLoopExit::Aborted;
                }
            };
            // Move this task back to the runtime for short statements, because the next command may be short
            // even if this one was long.
            lanes::change_to(Lane::Short);
            if !self.answer().await {
                return CommandLoopExit::Aborted;
            }
            if let Some(exit) = exit {
                return exit;
            }
        }
    }

    /// Flushes the buffered response and returns whether the connection should continue. A killed connection
    /// does not wait for a client that is not reading, and does not run commands that are already queued.
    async fn answer(&mut self) -> bool {
        let killed = self.session.killed();
        let continues = tokio::select! {
            biased;
            sent = self.io.flush() => sent.is_ok() && !killed.is_cancelled(),
            () = killed.cancelled() => false,
        };
        self.count_traffic();
        continues
    }

    fn count_traffic(&mut self) {
        let (traffic, counters) = (self.io.take_traffic(), self.session.counters());
        counters.add(Counter::Bytes_received, traffic.received);
        counters.add(Counter::Bytes_sent, traffic.sent);
    }

    /// Sends the OK packet that completes a login.
    pub(crate) async fn confirm_login(&mut self) -> std::io::Result<()> {
        self.put_ok();
        self.io.flush().await
    }

    /// Runs one command and buffers its response. Returns `None` if the command loop continues.
    async fn dispatch(&mut self, mut payload: Bytes) -> std::io::Result<Option<CommandLoopExit>> {
        if payload.is_empty() {
            self.put_err(&Error::malformed_packet());
            return Ok(Some(CommandLoopExit::Aborted));
        }
        background::note_statement();
        let command = payload.get_u8();
        if let Some(counter) = command::counter(command) {
            self.session.counters().increment(counter);
        }
        match command {
            command::QUIT => return Ok(Some(CommandLoopExit::Quit)),
            command::CHANGE_USER => {
                self.prepared.clear();
                return Ok(Some(CommandLoopExit::ChangeUser(payload)));
            }
            command::PING => self.put_ok(),
            command::QUERY => self.run_text(without_terminator(&payload)).await?,
            command::INIT_DB => {
                let name = self.text(&payload);
                let result = self.session.init_db(&name).await;
                self.put_result(result);
            }
            command::FIELD_LIST => self.list_fields(payload),
            command::STATISTICS => {
                let text = self.session.statistics();
                self.io.put(|out| out.extend_from_slice(text.as_bytes()));
            }
            command::REFRESH | command::SHUTDOWN | command::PROCESS_INFO | command::PROCESS_KILL => {
                match command::equivalent_statement(command, &payload) {
                    Some(text) => self.run_text(text.as_bytes()).await?,
                    None => self.put_err(&Error::malformed_packet()),
                }
            }
            command::DEBUG => self.put_end(StatusFlags::empty()),
            command::SET_OPTION => match Reader::new(payload).uint(2) {
                Ok(option @ (0 | 1)) => {
                    self.capabilities
                        .set(CapabilityFlags::CLIENT_MULTI_STATEMENTS, option == 0);
                    self.put_end(StatusFlags::empty());
                }
                _ => self.put_err(&Error::malformed_packet()),
            },
            command::RESET_CONNECTION => {
                self.prepared.clear();
                let result = self.session.reset().await;
                self.put_result(result);
            }
            command::REGISTER_REPLICA => {
                let result = self.session.register_replica(&payload);
                self.put_result(result);
            }
            command::BINLOG_DUMP | command::BINLOG_DUMP_GTID => {
                Box::pin(self.dump(command, &payload)).await;
                return Ok(Some(CommandLoopExit::Quit));
            }
            command::STMT_PREPARE => Box::pin(self.prepare(payload)).await,
            command::STMT_EXECUTE => self.execute(payload).await?,
            command::STMT_FETCH => Box::pin(self.fetch(payload)).await?,
            // `COM_STMT_SEND_LONG_DATA` and `COM_STMT_CLOSE` have no response, not even on error.
            command::STMT_SEND_LONG_DATA => self.long_data(payload),
            command::STMT_CLOSE => {
                if let Ok(id) = Reader::new(payload).uint(4) {
                    self.prepared.remove(&(id as u32));
                    self.session.close_prepared(id as u32);
                }
            }
            command::STMT_RESET => match Reader::new(payload).uint(4) {
                Ok(id) => match self.prepared.get_mut(&(id as u32)) {
                    Some(prepared) => {
                        prepared.reset();
                        prepared.cursor = None;
                        self.put_ok();
                    }
                    None => self.put_err(&Error::unknown_statement_handler(id, "mysqld_stmt_reset")),
                },
                Err(MalformedPacket) => self.put_err(&Error::malformed_packet()),
            },
            _ => self.put_err(&Error::unknown_command()),
        }
        Ok(None)
    }

    async fn dump(&mut self, command: u8, payload: &[u8]) {
        let close_requested = close_requested(&self.stopping, &self.session);
        match dump::run(
            &mut self.io,
            &mut self.session,
            (command, payload),
            close_requested,
        )
        .await
        {
            DumpEnd::Complete => return self.put_end(StatusFlags::empty()),
            DumpEnd::Failed(error) => {
                tracing::info!(connection = self.session.id(), %error, "a binary log dump ended");
                self.put_err(&error);
            }
            DumpEnd::Disconnected => {}
        }
        dump::flush_or_discard(&mut self.io).await;
    }

    /// Answers `COM_FIELD_LIST`, whose column definitions end with the column's default value.
    fn list_fields(&mut self, payload: Bytes) {
        let mut r = Reader::new(payload);
        let (table, pattern) = (self.text(&r.zero_terminated()), self.text(&r.zero_terminated()));
        let fields = match self.session.field_list(&table, &pattern) {
            Ok(fields) => fields,
            Err(e) => return self.put_err(&e),
        };
        let collation = self.session.results_collation();
        for (column, default) in &fields {
            self.io.put(|out| {
                put_column(out, column, collation);
                match (default, collation) {
                    (None, _) => out.push(NULL_LENGTH),
                    (Some(text), None) => put_lenenc_bytes(out, text.as_bytes()),
                    (Some(text), Some(of)) => put_lenenc_bytes(out, &of.charset().encode(text.as_bytes())),
                }
            });
        }
        self.put_end(StatusFlags::empty());
    }

    /// Decodes `bytes` from the client's character set.
    fn text(&self, bytes: &[u8]) -> String {
        String::from_utf8_lossy(&self.session.client_charset().decode(bytes)).into_owned()
    }

    /// Runs the SQL statements in `sent`. They are interrupted if the client disconnects.
    async fn run_text(&mut self, mut sent: &[u8]) -> std::io::Result<()> {
        let multi = self
            .capabilities
            .contains(CapabilityFlags::CLIENT_MULTI_STATEMENTS);
        loop {
            let text = self.session.decode_statement(sent);
            let mut sink = Sink::new(&mut self.io, self.capabilities, &self.session, false);
            let result = {
                let _busy = self.client.busy();
                self.session.execute_part(&text, multi, &mut sink).await
            };
            sink.end(|| close_requested(&self.stopping, &self.session))
                .await?;
            let Ok(Some(rest_at)) = result else {
                self.conclude(result.map(drop));
                return Ok(());
            };
            // Find where the statements that have not run yet start in the client's original bytes. `rest_at`
            // is an offset in the decoded text, so map it back by counting semicolons. This is safe because
            // no client character set uses the semicolon byte inside a multi-byte character.
            let semicolons = text[..rest_at].iter().filter(|byte| **byte == b';').count();
            sent = sent
                .splitn(semicolons + 1, |byte| *byte == b';')
                .last()
                .unwrap_or_default();
        }
    }

    fn conclude(&mut self, result: Result<(), Error>) {
        if let Err(e) = result {
            self.put_err(&e);
        }
    }

    async fn prepare(&mut self, payload: Bytes) {
        let text = self.session.decode_statement(without_terminator(&payload));
        let info = match self.session.prepare(&text).await {
            Ok(info) => info,
            Err(e) => {
                self.put_err(&e);
                return;
            }
        };
        self.prepared.insert(
            info.id,
            PreparedStatementState {
                params: info.params.len(),
                ..Default::default()
            },
        );
        self.io.put(|out| {
            out.push(0);
            out.extend_from_slice(&info.id.to_le_bytes());
            out.extend_from_slice(&(info.columns.len() as u16).to_le_bytes());
            out.extend_from_slice(&(info.params.len() as u16).to_le_bytes());
            out.extend_from_slice(&[0, 0, 0]);
        });
        let eof = !self.capabilities.contains(CapabilityFlags::CLIENT_DEPRECATE_EOF);
        for list in [&info.params[..], &info.columns[..]] {
            for column in list {
                self.put_field(column);
            }
            if !list.is_empty() && eof {
                self.put_end(StatusFlags::empty());
            }
        }
    }

    async fn execute(&mut self, payload: Bytes) -> std::io::Result<()> {
        let mut r = Reader::new(payload);
        let (id, wants_cursor, params) = match self.read_execute(&mut r) {
            Ok(parsed) => parsed,
            Err(e) => {
                self.put_err(&e);
                return Ok(());
            }
        };
        let mut cursor = wants_cursor.then(|| {
            let (dir, memory) = (self.session.spill_dir(), self.session.memory());
            Box::new(Spool::new(dir, &self.cursor_files, memory))
        });
        let mut sink = Sink::new(&mut self.io, self.capabilities, &self.session, true);
        sink.cursor = cursor.as_deref_mut();
        let result = {
            let _busy = self.client.busy();
            self.session.execute_prepared(id, &params, &mut sink).await
        };
        sink.end(|| close_requested(&self.stopping, &self.session))
            .await?;
        // A statement that failed or returned no result set leaves no open cursor.
        if let Some(cursor) = cursor.filter(|cursor| cursor.is_finished())
            && let Some(prepared) = self.prepared.get_mut(&id)
        {
            prepared.cursor = Some(cursor);
        }
        self.conclude(result);
        Ok(())
    }

    async fn fetch(&mut self, payload: Bytes) -> std::io::Result<()> {
        let mut r = Reader::new(payload);
        let (Ok(id), Ok(wanted)) = (r.uint(4), r.uint(4)) else {
            self.put_err(&Error::malformed_packet());
            return Ok(());
        };
        let Some(prepared) = self.prepared.get_mut(&(id as u32)) else {
            self.put_err(&Error::unknown_statement_handler(id, "mysqld_stmt_fetch"));
            return Ok(());
        };
        let Some(mut cursor) = prepared.cursor.take() else {
            self.put_err(&Error::no_open_cursor(id));
            return Ok(());
        };
        let killed = self.session.killed();
        let fetched = tokio::select! {
            biased;
            () = killed.cancelled() => FetchOutcome::Failed(Error::query_interrupted()),
            fetched = send_rows(&mut self.io, &mut cursor, wanted) => fetched?,
        };
        let of_cursor = match fetched {
            FetchOutcome::AllWanted => {
                prepared.cursor = Some(cursor);
                StatusFlags::SERVER_STATUS_CURSOR_EXISTS
            }
            FetchOutcome::Fewer => StatusFlags::SERVER_STATUS_LAST_ROW_SENT,
            FetchOutcome::Failed(e) => {
                self.put_err(&e);
                return Ok(());
            }
        };
        self.put_end(of_cursor);
        Ok(())
    }

    /// Parses `COM_STMT_EXECUTE` and returns the statement ID, whether a cursor was requested, and the
    /// parameter values.
    fn read_execute(&mut self, r: &mut Reader) -> Result<(u32, bool, Vec<Datum>), Error> {
        let malformed = |_: MalformedPacket| Error::malformed_packet();
        let id = r.uint(4).map_err(malformed)? as u32;
        let wants_cursor = r.u8().map_err(malformed)? & READ_ONLY != 0;
        let _iterations = r.uint(4).map_err(malformed)?;
        let Some(prepared) = self.prepared.get_mut(&id) else {
            return Err(Error::unknown_statement_handler(id, "mysqld_stmt_execute"));
        };
        prepared.cursor = None;
        if let Some(error) = prepared.long_data_error.take() {
            prepared.reset();
            return Err(error);
        }
        let n = prepared.params;
        if n == 0 {
            return Ok((id, wants_cursor, Vec::new()));
        }
        let nulls = r.bytes(n.div_ceil(8)).map_err(malformed)?;
        if r.u8().map_err(malformed)? == 1 {
            prepared.types.clear();
            for _ in 0..n {
                let code = r.u8().map_err(malformed)?;
                let unsigned = r.u8().map_err(malformed)? & 0x80 != 0;
                prepared.types.push(ParamType { code, unsigned });
            }
        }
        let mut params = Vec::with_capacity(n);
        for i in 0..n {
            let datum = if let Some(data) = prepared.long_data.remove(&(i as u16)) {
                Datum::Bytes(data.held.attach_to(data.bytes.into()))
            } else if nulls[i / 8] & (1 << (i % 8)) != 0 {
                Datum::Null
            } else {
                // Connector/J sends no types as long as all values are NULL.
                let ty = prepared.types.get(i).ok_or_else(Error::malformed_packet)?;
                read_param(r, *ty).map_err(malformed)?
            };
            // Reject NaN and infinity: no column can store them, and they would compare equal to every
            // number.
            if matches!(datum, Datum::Double(n) if !n.is_finite())
                || matches!(datum, Datum::Float(n) if !n.is_finite())
            {
                prepared.reset();
                return Err(Error::value_out_of_range(
                    "DOUBLE",
                    format!("parameter {}", i + 1),
                ));
            }
            params.push(datum);
        }
        self.session.decode_params(&mut params, |at| {
            prepared.types.get(at).is_some_and(|ty| ty.is_text())
        });
        prepared.reset();
        Ok((id, wants_cursor, params))
    }

    fn long_data(&mut self, payload: Bytes) {
        let mut r = Reader::new(payload);
        let (Ok(id), Ok(param)) = (r.uint(4), r.uint(2)) else {
            return;
        };
        let bytes_max = self.session.max_allowed_packet();
        let Some(prepared) = self.prepared.get_mut(&(id as u32)) else {
            return;
        };
        let param = param as u16;
        if usize::from(param) >= prepared.params {
            return prepared.fail(Error::wrong_arguments("mysqld_stmt_send_long_data"));
        }
        if prepared.long_data_error.is_some() {
            return;
        }
        let data = prepared.long_data.entry(param).or_insert_with(|| LongData {
            bytes: Vec::new(),
            held: self.session.memory().empty_reservation(),
        });
        if data.bytes.len() + r.rest.len() > bytes_max {
            return prepared.fail(Error::long_data_too_long());
        }
        match data.held.grow(r.rest.len() as u64) {
            Ok(()) => data.bytes.extend_from_slice(&r.rest),
            Err(exhausted) => prepared.fail(exhausted),
        }
    }

    /// Handles a command that was discarded because there was not enough memory to read it. `begin` holds the
    /// command's first bytes.
    fn passed_over(&mut self, mut begin: Bytes, why: MemoryExhausted) {
        if begin.first() != Some(&command::STMT_SEND_LONG_DATA) {
            return self.put_err(&why.into());
        }
        // `COM_STMT_SEND_LONG_DATA` has no response, so the error is reported when the statement is executed.
        begin.advance(1);
        if let Ok(id) = Reader::new(begin).uint(4)
            && let Some(prepared) = self.prepared.get_mut(&(id as u32))
        {
            prepared.fail(why);
        }
    }

    fn put_result(&mut self, result: Result<(), Error>) {
        match result {
            Ok(()) => self.put_ok(),
            Err(e) => self.put_err(&e),
        }
    }

    fn put_field(&mut self, column: &ResultColumn) {
        let collation = self.session.results_collation();
        self.io.put(|out| put_column(out, column, collation));
    }

    fn put_ok(&mut self) {
        let info = OkInfo {
            session: self.session.status(),
            changes: self.session.take_changes(),
            ..Default::default()
        };
        let capabilities = self.capabilities;
        self.io.put(|out| put_ok(out, capabilities, &info));
    }

    fn put_end(&mut self, of_cursor: StatusFlags) {
        let info = OkInfo {
            session: self.session.status(),
            ..Default::default()
        };
        let capabilities = self.capabilities;
        self.io.put(|out| put_end(out, capabilities, &info, of_cursor));
    }

    fn put_err(&mut self, error: &Error) {
        self.session.counters().count_error(error);
        let capabilities = self.capabilities;
        let charset = self.session.results_collation().map(Collation::charset);
        self.io.put(|out| put_error(out, error, capabilities, charset));
    }
}
