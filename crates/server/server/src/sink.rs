//! Streams result sets to the client row by row, in the text or binary protocol.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_base::memory::LARGE_VALUE_BYTES;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{OkInfo, ProcedureResult, ResultSink, Row, SessionStatus, Spool};
use ilmenite_frontend::Session;
use ilmenite_plan::ResultColumn;
use ilmenite_types::{Collation, Datum};
use mysql_common::constants::{CapabilityFlags, StatusFlags};

use crate::packet::{PacketIo, ReadError, put_lenenc_int};
use crate::reply::{put_end, put_eof, put_ok};
use crate::values::{ResultEncoding, conversion, put_binary_row, put_column, put_text_row};
use crate::vector_text;

/// The initial buffer capacity for a row, which is enough for most rows apart from their large values.
const ROW_BYTES: usize = 256;

pub(crate) struct Sink<'a> {
    io: &'a mut PacketIo,
    capabilities: CapabilityFlags,
    collation: Option<Collation>,
    /// The session's status at the start of the statement.
    session: SessionStatus,
    binary: bool,
    /// The value of `ilmenite_vector_as_text`.
    vector_as_text: bool,
    /// The positions of the vector columns that are sent as text.
    text_vectors: Vec<usize>,
    /// The cursor that receives the rows instead of the client, if any. Column definitions are sent only
    /// after all rows are spooled, so that a failed statement returns an error and no cursor.
    pub cursor: Option<&'a mut Spool>,
    sent: ResultEncoding,
    /// The status flags that mark the result sets of a CALL. They apply until the CALL's own OK packet.
    of_procedure: StatusFlags,
    scratch: Vec<u8>,
    /// Whether the client is still sending a `LOAD DATA LOCAL` file.
    file_goes_on: bool,
    /// The I/O error that broke the connection, if any. `end` returns it so that the connection closes.
    broken: Option<std::io::Error>,
}

impl<'a> Sink<'a> {
    pub(crate) fn new(
        io: &'a mut PacketIo,
        capabilities: CapabilityFlags,
        session: &Session,
        binary: bool,
    ) -> Self {
        Sink {
            io,
            capabilities,
            collation: session.results_collation(),
            session: session.status(),
            binary,
            vector_as_text: session.vector_as_text(),
            text_vectors: Vec::new(),
            cursor: None,
            sent: ResultEncoding::default(),
            of_procedure: StatusFlags::empty(),
            scratch: Vec::new(),
            file_goes_on: false,
            broken: None,
        }
    }

    /// Finishes the statement. A client always sends its whole `LOAD DATA LOCAL` file before it reads the
    /// response, so any remainder of the file is drained here, unless the connection is killed or the server
    /// is shutting down.
    pub(crate) async fn end<F: Future<Output = ()>>(
        mut self,
        close_requested: impl FnOnce() -> F,
    ) -> std::io::Result<()> {
        if !self.file_goes_on {
            return self.broken.map_or(Ok(()), Err);
        }
        let pass_over = async {
            while self.file_goes_on && self.broken.is_none() {
                // The data is discarded, so errors are ignored unless they break the connection.
                _ = self.read_file().await;
            }
        };
        tokio::select! {
            biased;
            () = pass_over => self.broken.map_or(Ok(()), Err),
            () = close_requested() => Err(std::io::ErrorKind::ConnectionAborted.into()),
        }
    }

    fn deprecate_eof(&self) -> bool {
        self.capabilities.contains(CapabilityFlags::CLIENT_DEPRECATE_EOF)
    }

    fn put_columns(&mut self) {
        let (columns, collation) = (&self.sent.columns, self.collation);
        self.io.put(|out| put_lenenc_int(out, columns.len() as u64));
        for column in columns.iter() {
            self.io.put(|out| put_column(out, column, collation));
        }
    }

    /// Records that the connection is broken, and returns the error that interrupts the statement.
    fn broke(&mut self, e: std::io::Error) -> Error {
        self.broken = Some(e);
        Error::query_interrupted()
    }
}

/// Returns the total size in bytes of the row's large values.
fn large_bytes(row: &[Datum]) -> usize {
    let lengths = row.iter().map(|datum| match datum {
        Datum::Bytes(bytes) => bytes.len(),
        Datum::Json(json) => json.as_slice().len(),
        _ => 0,
    });
    lengths.filter(|bytes| *bytes >= LARGE_VALUE_BYTES).sum()
}

#[boxed_async]
impl ResultSink for Sink<'_> {
    async fn columns(&mut self, columns: &Arc<[ResultColumn]>) -> Result<()> {
        self.text_vectors = Vec::from_iter(
            (0..columns.len()).filter(|at| self.vector_as_text && columns[*at].field_type.is_vector()),
        );
        let columns = &vector_text::columns(columns, &self.text_vectors);
        let collation = self.collation;
        let charsets = columns
            .iter()
            .map(|column| conversion(&column.field_type, collation));
        self.sent = ResultEncoding {
            columns: columns.clone(),
            charsets: match charsets.clone().any(|charset| charset.is_some()) {
                true => charsets.collect(),
                false => Vec::new(),
            },
        };
        if self.cursor.is_some() {
            return Ok(());
        }
        self.put_columns();
        if !self.deprecate_eof() {
            let info = OkInfo {
                session: self.session,
                more_results: !self.of_procedure.is_empty(),
                ..Default::default()
            };
            let flags = self.of_procedure;
            self.io.put(|out| put_eof(out, &info, flags));
        }
        Ok(())
    }

    async fn rows(&mut self, rows: &[Row]) -> Result<()> {
        for row in rows {
            let row = &vector_text::row(row, &self.text_vectors);
            // Large values are charged to the connection's memory quota until they have been written.
            let large = large_bytes(row);
            let _held = match large {
                0 => None,
                bytes => Some(self.io.memory.hold(bytes as u64)?),
            };
            if let Some(cursor) = &mut self.cursor {
                let mut kept = Vec::with_capacity(large + ROW_BYTES);
                put_binary_row(&mut kept, row, &self.sent, &mut self.scratch);
                cursor.push(kept)?;
                continue;
            }
            if large > 0 {
                self.io.reserve(large);
            }
            let (sent, scratch, binary) = (&self.sent, &mut self.scratch, self.binary);
            self.io.put(|out| match binary {
                true => put_binary_row(out, row, sent, scratch),
                false => put_text_row(out, row, sent, scratch),
            });
            if let Err(e) = self.io.flush_if_large().await {
                return Err(self.broke(e));
            }
        }
        Ok(())
    }

    async fn finish(&mut self, info: OkInfo) -> Result<()> {
        if self.sent.columns.is_empty() {
            self.of_procedure = StatusFlags::empty();
            let capabilities = self.capabilities;
            self.io.put(|out| put_ok(out, capabilities, &info));
        } else {
            let (capabilities, mut flags) = (self.capabilities, self.of_procedure);
            if let Some(cursor) = &mut self.cursor {
                cursor.finish()?;
                self.put_columns();
                flags = StatusFlags::SERVER_STATUS_CURSOR_EXISTS;
            }
            self.io.put(|out| put_end(out, capabilities, &info, flags));
        }
        self.sent = ResultEncoding::default();
        if info.more_results
            && let Err(e) = self.io.flush_if_large().await
        {
            return Err(self.broke(e));
        }
        Ok(())
    }

    fn expect_procedure_result(&mut self, result: ProcedureResult) -> bool {
        let (capabilities, flags) = match result {
            ProcedureResult::Rows => (
                CapabilityFlags::CLIENT_MULTI_RESULTS | CapabilityFlags::CLIENT_MULTI_STATEMENTS,
                StatusFlags::empty(),
            ),
            ProcedureResult::OutParameters => (
                CapabilityFlags::CLIENT_PS_MULTI_RESULTS,
                StatusFlags::SERVER_PS_OUT_PARAMS,
            ),
        };
        if !self.capabilities.intersects(capabilities) {
            return false;
        }
        // A cursor holds only one result set. The client sees that none was opened, and reads the rows.
        self.cursor = None;
        self.of_procedure = flags | StatusFlags::SERVER_MORE_RESULTS_EXISTS;
        true
    }

    fn is_sending_rows(&self) -> bool {
        !self.sent.columns.is_empty()
    }

    /// Sends a MariaDB progress report, which is an ERR packet with code 65535 that does not end the
    /// statement.
    async fn progress(&mut self, phase: &str, percent: f64) {
        if !self
            .capabilities
            .contains(CapabilityFlags::CLIENT_PROGRESS_OBSOLETE)
            || self.broken.is_some()
        {
            return;
        }
        self.io.put(|out| {
            // The header bytes declare one string (the phase name) and stage 1 of 1. There is only one stage
            // because the percentage covers the whole job.
            out.extend_from_slice(&[0xff, 0xff, 0xff, 1, 1, 1]);
            out.extend_from_slice(&((percent * 1000.0) as u32).to_le_bytes()[..3]);
            put_lenenc_int(out, phase.len() as u64);
            out.extend_from_slice(phase.as_bytes());
        });
        self.broken = self.io.flush().await.err();
    }

    async fn request_file(&mut self, name: &str) -> Result<()> {
        if !self.capabilities.contains(CapabilityFlags::CLIENT_LOCAL_FILES) {
            return Err(Error::local_infile_disabled());
        }
        self.io.put(|out| {
            out.push(0xfb);
            out.extend_from_slice(name.as_bytes());
        });
        match self.io.flush().await {
            Ok(()) => {
                self.file_goes_on = true;
                Ok(())
            }
            Err(e) => Err(self.broke(e)),
        }
    }

    async fn read_file(&mut self) -> Result<Bytes> {
        match self.io.read_next_part().await {
            Ok(part) => {
                self.file_goes_on = !part.is_empty();
                Ok(part)
            }
            Err(ReadError::Io(e)) => Err(self.broke(e)),
            Err(ReadError::TooLarge) => Err(self.broke(std::io::Error::other("packet too large"))),
            Err(ReadError::NoMemory { why, .. }) => Err(why.into()),
            Err(ReadError::Closed | ReadError::OutOfOrder) => {
                Err(self.broke(std::io::ErrorKind::UnexpectedEof.into()))
            }
        }
    }
}
