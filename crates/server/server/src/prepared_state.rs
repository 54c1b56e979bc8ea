//! The parameter types, long data and cursor of a prepared statement.

use ahash::AHashMap;
use ilmenite_base::memory::MemoryReservation;
use ilmenite_error::Error;
use ilmenite_executor::Spool;

use crate::values::ParamType;

/// The protocol-level state of a prepared statement.
#[derive(Default)]
pub(crate) struct PreparedStatementState {
    pub params: usize,
    /// The most recently bound parameter types. Clients send the types once and then execute many times.
    pub types: Vec<ParamType>,
    pub long_data: AHashMap<u16, LongData>,
    /// An error to report on the next execution, because `COM_STMT_SEND_LONG_DATA` has no response.
    pub long_data_error: Option<Error>,
    /// The rows of the last execution that the client has not fetched yet.
    pub cursor: Option<Box<Spool>>,
}

impl PreparedStatementState {
    /// Discards the parameter values received with `COM_STMT_SEND_LONG_DATA`, and any error from receiving
    /// them. Those values apply to a single execution.
    pub(crate) fn reset(&mut self) {
        self.long_data = AHashMap::new();
        self.long_data_error = None;
    }

    /// Discards the long data received so far, and makes the next execution fail with `error`.
    pub(crate) fn fail(&mut self, error: impl Into<Error>) {
        self.reset();
        self.long_data_error = Some(error.into());
    }
}

/// A parameter value that is sent in chunks with `COM_STMT_SEND_LONG_DATA`.
pub(crate) struct LongData {
    pub bytes: Vec<u8>,
    pub held: MemoryReservation,
}
