//! Parses the spooled events of a transaction, pairs row events with their table maps, and drops the events
//! of tables that the replica does not follow.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_binlog::{EventBody, EventParser, Query, RowsEvent, TableMap};
use ilmenite_error::Result;

use super::scope::Scope;
use crate::errors::{FATAL, invalid_event, permanent};
use crate::spool::{Record, damaged};
use crate::state::ApplyMode;
use crate::statement::StatementKind;

/// What the applier must do for an event.
pub(super) enum Action {
    Nothing,
    Rows(Arc<TableMap>, RowsEvent, ApplyMode),
    Statement {
        query: Box<Query>,
        timestamp: u32,
        /// The statement's number within its transaction.
        number: u32,
    },
}

pub(super) struct EventReader {
    /// The format description that `parser` has read.
    format: Bytes,
    parser: EventParser,
    /// The parser for the events of compressed transactions.
    inner_parser: EventParser,
    /// The tables of the current source statement. A table whose rows are dropped has no mode.
    tables: Vec<(Arc<TableMap>, Option<ApplyMode>)>,
    statements: u32,
    has_rows: bool,
}

impl Default for EventReader {
    fn default() -> Self {
        EventReader {
            format: Bytes::new(),
            parser: EventParser::new(true),
            inner_parser: EventParser::new(false),
            tables: Vec::new(),
            statements: 0,
            has_rows: false,
        }
    }
}

impl EventReader {
    pub(super) fn start_transaction(&mut self) {
        self.tables.clear();
        (self.statements, self.has_rows) = (0, false);
    }

    pub(super) fn read(&mut self, record: Record, scope: &mut Scope<'_>) -> Result<Action> {
        let event = match record {
            Record::Format(format) => {
                if format != self.format {
                    self.parser.parse(format.clone()).map_err(invalid_event)?;
                    self.format = format;
                }
                return Ok(Action::Nothing);
            }
            Record::Event(raw) => self.parser.parse(raw),
            Record::InnerEvent(raw) => self.inner_parser.parse(raw),
            _ => return Err(damaged("a transaction has no end")),
        };
        let event = event.map_err(invalid_event)?;
        match event.body {
            EventBody::TableMap(map) => {
                let mode = scope.rows_mode(&map)?;
                self.tables.retain(|(known, _)| known.table_id != map.table_id);
                self.tables.push((Arc::new(map), mode));
                Ok(Action::Nothing)
            }
            EventBody::Rows(rows) => self.rows(rows),
            EventBody::Query(query) if StatementKind::of(&query.text) == StatementKind::Dml => {
                scope.check_dml(&query).map(|()| Action::Nothing)
            }
            // A schema change cannot be part of the store transaction that holds the rows.
            EventBody::Query(_) if self.has_rows => Err(permanent(
                FATAL,
                "a statement follows row changes in one transaction, which is not supported",
            )),
            EventBody::Query(query) => {
                self.statements += 1;
                Ok(Action::Statement {
                    query: Box::new(query),
                    timestamp: event.header.timestamp,
                    number: self.statements,
                })
            }
            _ => Err(damaged("it holds an unexpected event")),
        }
    }

    fn rows(&mut self, rows: RowsEvent) -> Result<Action> {
        let table = self
            .tables
            .iter()
            .find(|(map, _)| map.table_id == rows.table_id)
            .cloned();
        if rows.is_statement_end() {
            self.tables.clear();
        }
        match table {
            Some((map, Some(mode))) => {
                self.has_rows = true;
                Ok(Action::Rows(map, rows, mode))
            }
            Some((_, None)) => Ok(Action::Nothing),
            // An event without rows only marks the end of a statement.
            None if rows.data_len() == 0 => Ok(Action::Nothing),
            None => Err(invalid_event("a row event has no table map")),
        }
    }
}
