//! Groups the events of one dump into whole transactions, and writes them to the spool.
//!
//! A transaction ends only at its terminator: XID, COMMIT, ROLLBACK or XA PREPARE, or its only statement if
//! it had no BEGIN. Events that the source rolled back are truncated from the spool, and compressed
//! transactions are expanded, so that the applier needs to know about neither.

#[cfg(test)]
mod tests;

use std::collections::HashMap;

use bytes::Bytes;
use ilmenite_binlog::{Event, EventBody, EventHeader, EventParser, EventType, FilePosition, MariaGtidEvent};
use ilmenite_error::Result;

use crate::errors::{INCIDENT, STATEMENT_FORMAT, invalid_event};
use crate::position::TransactionId;
use crate::spool::{Record, SpoolWriter, TransactionEnd, TransactionOutcome, TransactionStart};
use crate::statement::{StatementKind, xid_name};

pub(crate) struct Framer {
    spool: SpoolWriter,
    parser: EventParser,
    /// The format description event of the current file.
    format: Option<Bytes>,
    /// The position after the last event.
    position: FilePosition,
    /// Whether the dump was requested by GTID.
    by_gtid: bool,
    /// The number of seconds by which the source's clock is ahead of this node's.
    clock_skew: i64,
    open: Option<OpenTransaction>,
}

struct OpenTransaction {
    id: Option<TransactionId>,
    /// Whether a terminator ends the transaction, rather than its first statement.
    has_terminator: bool,
    /// Whether the statement only announces or withdraws a two-phase ALTER of MariaDB.
    ignores_statement: bool,
    /// The spool offset of the first event.
    body: u64,
    /// The spool offset of each savepoint.
    savepoints: HashMap<String, u64>,
    /// The spool offset of the last statement-format DML statement.
    last_dml: Option<u64>,
    /// Whether such a statement was rolled back. The source logs that only if a part of it remains in effect.
    has_partial_rollback: bool,
}

impl Framer {
    /// Creates a framer for a dump that continues at the spool's end. The dump's first event must have a
    /// checksum.
    pub(crate) fn new(spool: SpoolWriter, by_gtid: bool, clock_skew: i64) -> Framer {
        Framer {
            position: spool.checkpoint().position.file_position(),
            spool,
            parser: EventParser::new(true),
            format: None,
            by_gtid,
            clock_skew,
            open: None,
        }
    }

    pub(crate) fn is_in_transaction(&self) -> bool {
        self.open.is_some()
    }

    /// Returns the position after the last event that was accepted.
    pub(crate) fn position(&self) -> &FilePosition {
        &self.position
    }

    /// Makes the whole transactions so far visible to the applier.
    pub(crate) fn flush(&mut self) -> Result<()> {
        // A dump by GTID starts at the beginning of a file, so only a later position is an advance.
        if self.open.is_none() && self.position > self.spool.checkpoint().position.file_position() {
            self.spool.append(&Record::Moved(self.position.clone()))?;
        }
        self.spool.flush()
    }

    /// Takes the next event of the dump. After an error, the framer may only be flushed.
    pub(crate) fn push(&mut self, raw: Bytes) -> Result<()> {
        let event = self.parser.parse(raw.clone()).map_err(invalid_event)?;
        let before = self.position.clone();
        self.position.advance(&event);
        let framed = self.frame(event, raw);
        if framed.is_err() {
            // A flush must not move the position past an event that was refused.
            self.position = before;
        }
        framed
    }

    fn frame(&mut self, event: Event, raw: Bytes) -> Result<()> {
        let header = event.header;
        match &event.body {
            EventBody::FormatDescription(_) => {
                self.format = Some(raw);
                self.discard_unfinished()
            }
            EventBody::Rotate(_) | EventBody::Stop => self.discard_unfinished(),
            EventBody::Gtid(gtid) => {
                let seconds = gtid.commit_micros.map(|micros| (micros / 1_000_000) as i64);
                self.begin(&header, gtid.gtid.map(TransactionId::Mysql), seconds)
                    .map(drop)
            }
            EventBody::MariaGtid(gtid) => self.begin_mariadb(&header, gtid),
            EventBody::Incident { code, message } => {
                if self.open.is_none() {
                    self.begin(&header, None, None)?;
                }
                self.end(TransactionOutcome::Fail {
                    code: INCIDENT,
                    message: format!(
                        "the source reports that its log lacks changes (incident {code}: {message})"
                    ),
                })
            }
            EventBody::Payload(payload) => {
                self.transaction(&header)?;
                let mut parser = EventParser::new(false);
                let mut events = payload.raw_events().map_err(invalid_event)?.peekable();
                // The payload's end is the position after the transaction, so it may be published only when
                // the whole payload has proved to be intact.
                while let Some(raw) = events.next() {
                    let raw = raw.map_err(invalid_event)?;
                    let inner = parser.parse(raw.clone()).map_err(invalid_event)?;
                    if let Some(Err(error)) = events.peek() {
                        return Err(invalid_event(error));
                    }
                    self.transaction(&inner.header)?;
                    self.content(&inner, Record::InnerEvent(raw))?;
                }
                Ok(())
            }
            _ => self.content(&event, Record::Event(raw)),
        }
    }

    /// Handles an event that can be part of a transaction's body. `record` holds the same event.
    fn content(&mut self, event: &Event, record: Record) -> Result<()> {
        let header = &event.header;
        match &event.body {
            EventBody::Query(query) => self.statement(header, StatementKind::of(&query.text), &record),
            EventBody::TableMap(_) | EventBody::Rows(_) => {
                self.transaction(header)?;
                self.spool.append(&record)
            }
            EventBody::Xid(_) | EventBody::XaPrepare { one_phase: true, .. } => {
                self.transaction(header)?;
                self.end(TransactionOutcome::Commit)
            }
            EventBody::XaPrepare { xid, .. } => {
                self.transaction(header)?;
                self.end(TransactionOutcome::Prepare(xid_name(xid.to_string().as_bytes())))
            }
            EventBody::Heartbeat(_)
            | EventBody::PreviousGtids(_)
            | EventBody::MariaGtidList(_)
            | EventBody::RowsQuery(_)
            | EventBody::StatementContext
            | EventBody::Ignorable => Ok(()),
            _ => Err(invalid_event(format!(
                "a compressed transaction contains a {} event",
                header.event_type.name()
            ))),
        }
    }

    fn statement(&mut self, header: &EventHeader, kind: StatementKind, record: &Record) -> Result<()> {
        use StatementKind::*;
        let offset = self.spool.offset();
        let open = self.transaction(header)?;
        let has_terminator = open.has_terminator;
        match kind {
            Begin => {
                open.has_terminator = true;
                return Ok(());
            }
            XaStart => {
                open.has_terminator = true;
                return self.spool.append(&Record::Xa);
            }
            Commit => return self.end(TransactionOutcome::Commit),
            XaCommit(xid) if !has_terminator => return self.end(TransactionOutcome::CommitPrepared(xid)),
            XaRollback(xid) if !has_terminator => return self.end(TransactionOutcome::RollBackPrepared(xid)),
            XaCommit(_) => return self.end(TransactionOutcome::Commit),
            Rollback | XaRollback(_) => {
                let body = open.roll_back_to(open.body);
                self.spool.truncate(body)?;
                return self.end(TransactionOutcome::Commit);
            }
            Savepoint(name) => {
                open.savepoints.insert(name, offset);
            }
            RollbackTo(name) => {
                let Some(&savepoint) = open.savepoints.get(&name) else {
                    return Err(invalid_event(format!(
                        "ROLLBACK TO names the unknown savepoint {name}"
                    )));
                };
                let savepoint = open.roll_back_to(savepoint);
                self.spool.truncate(savepoint)?;
            }
            NoAction => {}
            Dml => {
                open.last_dml = Some(offset);
                self.spool.append(record)?;
            }
            Other if open.ignores_statement => {}
            Other => self.spool.append(record)?,
        }
        match has_terminator {
            true => Ok(()),
            false => self.end(TransactionOutcome::Commit),
        }
    }

    /// Returns the transaction to which an event belongs. Every supported source starts a transaction with a
    /// GTID event, even if it is an anonymous one.
    fn transaction(&mut self, header: &EventHeader) -> Result<&mut OpenTransaction> {
        self.open.as_mut().ok_or_else(|| {
            invalid_event(format!(
                "a {} event is outside a transaction; the starting position must be between two transactions",
                header.event_type.name()
            ))
        })
    }

    fn begin(
        &mut self,
        header: &EventHeader,
        id: Option<TransactionId>,
        commit_seconds: Option<i64>,
    ) -> Result<&mut OpenTransaction> {
        if self.open.is_some() {
            return Err(invalid_event(
                "a transaction begins before the previous one has ended",
            ));
        }
        let Some(format) = self.format.clone() else {
            return Err(invalid_event("a transaction precedes the format description"));
        };
        if self.by_gtid && id.is_none() && header.event_type != EventType::INCIDENT {
            return Err(invalid_event(
                "a transaction has no GTID, which SOURCE_AUTO_POSITION = 1 requires",
            ));
        }
        self.spool.append(&Record::Begin(TransactionStart {
            id,
            position: FilePosition {
                file: self.position.file.clone(),
                offset: self.position.offset.saturating_sub(header.size.into()),
            },
            unix_seconds: commit_seconds.unwrap_or(header.timestamp.into()) - self.clock_skew,
        }))?;
        self.spool.append(&Record::Format(format))?;
        Ok(self.open.insert(OpenTransaction {
            id,
            has_terminator: false,
            ignores_statement: false,
            body: self.spool.offset(),
            savepoints: HashMap::new(),
            last_dml: None,
            has_partial_rollback: false,
        }))
    }

    /// Handles MariaDB's GTID event, which also stands for BEGIN or XA START.
    fn begin_mariadb(&mut self, header: &EventHeader, gtid: &MariaGtidEvent) -> Result<()> {
        let open = self.begin(header, Some(TransactionId::Mariadb(gtid.gtid)), None)?;
        open.has_terminator = !gtid.is_standalone() && !gtid.is_xa_completion();
        open.ignores_statement = gtid.is_start_alter() || gtid.is_rollback_alter();
        match gtid.is_xa_prepare() {
            true => self.spool.append(&Record::Xa),
            false => Ok(()),
        }
    }

    fn end(&mut self, mut outcome: TransactionOutcome) -> Result<()> {
        let open = self.open.take();
        if open.as_ref().is_some_and(|open| open.has_partial_rollback) {
            outcome = TransactionOutcome::Fail {
                code: STATEMENT_FORMAT,
                message:
                    "the source logged a statement that it rolled back only in part; set binlog_format = \
                          ROW on the source"
                        .into(),
            };
        }
        self.spool.append(&Record::End(TransactionEnd {
            id: open.and_then(|open| open.id),
            position: self.position.clone(),
            outcome,
        }))
    }

    /// Discards a transaction that its file does not finish. The source crashed while writing it, and has
    /// rolled it back.
    fn discard_unfinished(&mut self) -> Result<()> {
        if self.open.take().is_none() {
            return Ok(());
        }
        tracing::warn!(position = %self.position, "discarding a transaction that the source did not finish");
        self.spool.discard_unfinished()
    }
}

impl OpenTransaction {
    /// Discards the state recorded after the spool offset `savepoint`, and returns that offset.
    fn roll_back_to(&mut self, savepoint: u64) -> u64 {
        self.has_partial_rollback |= self.last_dml.is_some_and(|dml| dml >= savepoint);
        self.savepoints.retain(|_, offset| *offset <= savepoint);
        savepoint
    }
}
